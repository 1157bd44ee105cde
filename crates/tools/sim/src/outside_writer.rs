//! Another program that writes to the bucket while clients rename and delete through the cluster.
//!
//! It writes a job's output, has a client publish or delete it, and writes to the same keys again as soon as the call
//! has returned. Two invariants are checked: an object written after a call returned is never removed or replaced, and
//! an acknowledged rename is never undone.

use crate::calls::{Call, Response};
use crate::checker::{Failure, Kind};
use crate::rng::Rng;
use crate::under_store::SimUnderStore;
use std::collections::{BTreeMap, BTreeSet};

/// The top-level directory that the writer works in.
pub const DIRECTORY: &str = "outside";
const OUTPUT: [&str; 3] = ["_SUCCESS", "a", "b"];

pub struct OutsideWriter {
    under_store: SimUnderStore,
    jobs: u64,
    /// Objects that no call may touch any more, with their versions.
    protected: BTreeMap<String, Option<String>>,
    /// The targets of acknowledged renames.
    published: Vec<String>,
    violations: Vec<String>,
}

impl OutsideWriter {
    pub fn new(under_store: SimUnderStore) -> OutsideWriter {
        under_store.put(&format!("{DIRECTORY}/"), "");
        OutsideWriter {
            under_store,
            jobs: 0,
            protected: BTreeMap::new(),
            published: Vec::new(),
            violations: Vec::new(),
        }
    }

    /// Writes the output of a new job, and returns the call that a client makes on it.
    pub fn next_call(&mut self, rng: &Rng) -> Call {
        self.jobs += 1;
        let path = format!("job-{}", self.jobs);
        OUTPUT.iter().for_each(|name| self.under_store.put(&key(&path, name), *name));
        match rng.one_in(2) {
            true => Call::Rename { from: path, to: format!("out-{}", self.jobs) },
            false => Call::Remove { path, unchecked: true },
        }
    }

    /// Checks that the store has done the work of a call that has just returned, then reruns the job.
    pub fn on_return(&mut self, call: &Call, response: &Response) {
        let (Call::Rename { from: source, .. } | Call::Remove { path: source, .. }) = call else { return };
        if *response != Response::Done
            || OUTPUT.iter().any(|name| self.under_store.version(&key(source, name)).is_some())
        {
            self.violations.push(format!("{call:?} returned {response:?} with objects left at its source"));
        }
        for name in ["a", "new"] {
            self.under_store.put(&key(source, name), name);
            self.protect(key(source, name));
        }
        let Call::Rename { to, .. } = call else { return };
        if OUTPUT.iter().any(|name| self.under_store.content(&key(to, name)).is_none_or(|content| content != name)) {
            self.violations.push(format!("{call:?} returned before its target was complete"));
        }
        self.under_store.put(&key(to, "b"), "newer");
        OUTPUT.iter().for_each(|name| self.protect(key(to, name)));
        self.published.push(to.clone());
    }

    fn protect(&mut self, key: String) {
        self.protected.insert(key.clone(), self.under_store.version(&key));
    }

    /// Checks the invariants at the end of a run, and returns the number of acknowledged renames.
    ///
    /// - `listed`: the paths below [`DIRECTORY`] that the final listings showed.
    pub fn check(&self, listed: &BTreeSet<String>) -> Result<usize, Failure> {
        let touched = self.protected.iter().filter(|(key, version)| self.under_store.version(key) != **version);
        let touched = touched.map(|(key, _)| format!("{key} was removed or replaced after its call had returned"));
        let undone =
            self.published.iter().filter(|to| OUTPUT.iter().any(|name| !listed.contains(&format!("{to}/{name}"))));
        let undone = undone.map(|to| format!("the acknowledged rename to {to} was undone"));
        match touched.chain(undone).chain(self.violations.iter().cloned()).next() {
            Some(message) => Err(Failure::new(Kind::OutsideWriter, message)),
            None => Ok(self.published.len()),
        }
    }
}

fn key(directory: &str, name: &str) -> String {
    format!("{DIRECTORY}/{directory}/{name}")
}
