//! Active sync under faults. Another program changes a synced directory, and its notifications are lost, duplicated and
//! reordered. Meanwhile a client deletes objects there and creates files that exist only in the cache.
//!
//! At all times, no acknowledged delete is undone and no cache-only file is removed. After the faults, the namespace
//! must converge to the store, although no client lists the directory.

use crate::calls::{Call, Response, TestDir, perform};
use crate::checker::{Failure, Kind};
use crate::rng::Rng;
use crate::under_store::SimUnderStore;
use crate::{Plan, outside_writer};
use futures::FutureExt;
use futures::future::LocalBoxFuture;
use master::harness::Harness;
use meta::{Caller, Read, StoreError};
use std::collections::BTreeMap;
use types::{Entropy, GfsPath, LogIndex, OperationId, PersistenceState, Term};

pub const DIRECTORY: &str = "synced";
const SUBDIRECTORIES: [&str; 4] = ["", "a/", "a/b/", "c/"];

/// Object versions by key.
type Versions = BTreeMap<String, Option<String>>;

pub struct SyncWorkload {
    under_store: SimUnderStore,
    rng: Rng,
    directories: Vec<&'static str>,
    undelivered: Vec<String>,
    /// The client's request in the current term. On success it returns the key that it changed and whether that key now
    /// exists.
    request: Option<LocalBoxFuture<'static, Option<(String, bool)>>>,
    term: Term,
    /// Paths whose existence is fixed by an acknowledged call: the path, whether it must exist, and the log index from
    /// which that holds.
    pub settled: Vec<(GfsPath, bool, LogIndex)>,
}

impl SyncWorkload {
    pub fn new(plan: &Plan, under_store: &SimUnderStore) -> SyncWorkload {
        under_store.put(&format!("{DIRECTORY}/"), "");
        SyncWorkload {
            under_store: under_store.clone(),
            rng: Rng::new(plan.seed, "active sync"),
            // The outside writer's directory adds renames and deletes of whole trees.
            directories: [DIRECTORY]
                .into_iter()
                .chain(plan.outside_writer.then_some(outside_writer::DIRECTORY))
                .collect(),
            undelivered: Vec::new(),
            request: None,
            term: Term(0),
            settled: Vec::new(),
        }
    }

    /// Advances the writer and the client, and checks the invariants.
    pub fn step(&mut self, leader: Option<&Harness>, is_writing: bool) -> Result<(), Failure> {
        if is_writing {
            self.write();
        }
        let Some(leader) = leader else {
            self.request = None;
            return Ok(());
        };
        self.deliver(leader);
        if std::mem::replace(&mut self.term, leader.term()) != leader.term() || self.request.is_none() {
            self.request = self.start_sync(leader).or_else(|| is_writing.then(|| self.next_request(leader)));
        }
        if let Some(outcome) = self.request.as_mut().and_then(FutureExt::now_or_never) {
            self.request = None;
            self.settled.extend(outcome.map(|(key, exists)| (path(&key), exists, leader.applied())));
        }
        self.check(leader)
    }

    fn write(&mut self) {
        let key = format!("{DIRECTORY}/{}f{}", self.rng.pick(&SUBDIRECTORIES), self.rng.below(3));
        match self.rng.one_in(2) {
            true => self.under_store.put(&key, "x".repeat(self.rng.index(3))),
            false => self.under_store.remove(&key),
        }
        self.undelivered.extend(std::iter::repeat_n(key, self.rng.index(3)));
    }

    fn deliver(&mut self, leader: &Harness) {
        while !self.undelivered.is_empty() && !self.rng.one_in(3) {
            let key = self.undelivered.swap_remove(self.rng.index(self.undelivered.len()));
            let event = r#"{"Records":[{"s3":{"bucket":{"name":"root"},"object":{"key":"KEY"}}}]}"#;
            leader.notify(event.replace("KEY", &key).as_bytes()).expect("a valid event");
        }
    }

    fn start_sync(&self, leader: &Harness) -> Option<LocalBoxFuture<'static, Option<(String, bool)>>> {
        let started = leader.read_local(meta::sync_points).ok()?.len();
        Some(leader.start_sync(path(self.directories.get(started)?)).map(|_| None).boxed_local())
    }

    fn next_request(&mut self, leader: &Harness) -> LocalBoxFuture<'static, Option<(String, bool)>> {
        let (operation, creates) = (OperationId(self.rng.next_u128()), self.rng.one_in(4));
        let path = format!("{}{:x}", self.rng.pick(&SUBDIRECTORIES), operation.0);
        let key = format!("{DIRECTORY}/{path}");
        if !creates {
            self.under_store.put(&key, "written once");
        }
        self.undelivered.extend([key.clone(), key.clone()]);
        let call = if creates { Call::Create { path } } else { Call::Remove { path, unchecked: true } };
        let test_dir = TestDir { name: DIRECTORY.to_owned(), is_store_backed: true };
        let response = perform((leader.file_system(), leader.batches()), test_dir, call, operation, 0);
        async move { matches!(response.await, Ok(Response::Done | Response::Created(_))).then_some((key, creates)) }
            .boxed_local()
    }

    fn check(&self, master: &Harness) -> Result<(), Failure> {
        for (path, exists, _) in self.settled.iter().filter(|(_, _, from)| *from <= master.applied()) {
            if master
                .read_local(|read| meta::status(read, &Caller::system(), path))
                .is_ok_and(|it| it.is_ok() != *exists)
            {
                let violation = if *exists { "removed the cache-only" } else { "brought back the deleted" };
                return Err(Failure::new(Kind::Store, format!("active sync {violation} file {path}")));
            }
        }
        Ok(())
    }

    /// Describes a difference between the namespace and the store, if there is one.
    pub fn disagreement(&self, leader: &Harness) -> Option<String> {
        let is_synced = |key: &String| !key.ends_with('/') && self.directories.iter().any(|root| key.starts_with(root));
        let stored: Versions = self
            .under_store
            .keys()
            .into_iter()
            .filter(is_synced)
            .map(|key| (key.clone(), self.under_store.version(&key)))
            .collect();
        let in_namespace = leader.read_local(|read| self.persisted_files(read)).unwrap_or_default();
        let key = stored.keys().chain(in_namespace.keys()).find(|key| stored.get(*key) != in_namespace.get(*key))?;
        Some(format!("{key} is {:?} in the store but {:?} in the namespace", stored.get(key), in_namespace.get(key)))
    }

    fn persisted_files(&self, read: &dyn Read) -> Result<Versions, StoreError> {
        let (mut files, mut directories) =
            (Versions::new(), Vec::from_iter(self.directories.iter().map(|root| path(root))));
        while let Some(directory) = directories.pop() {
            let page = meta::list(read, &Caller::system(), &directory, None, ufs::LIST_LIMIT_MAX)?;
            for resolved in page.into_iter().flat_map(|page| page.entries).map(|entry| entry.spot) {
                match resolved.inode.file() {
                    Some(file) if file.persistence == PersistenceState::Persisted => {
                        files.insert(resolved.key.to_string(), file.fingerprint.as_ref().map(ToString::to_string));
                    }
                    Some(_) => {}
                    None => directories.push(resolved.path),
                }
            }
        }
        Ok(files)
    }
}

fn path(key: &str) -> GfsPath {
    GfsPath::parse(&format!("/{key}")).expect("the workload uses valid names")
}
