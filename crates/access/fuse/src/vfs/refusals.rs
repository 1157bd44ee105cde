//! Tells whether the kernel's retry after `ESTALE` has looked the file up again, or names the same node.

use super::reopen::REOPEN_WITHIN;
use crate::process::Caller;
use fuser::INodeNo;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::time::Instant;
use types::GfsPath;

/// The last outdated node that each thread was refused.
#[derive(Default)]
pub(super) struct Refusals(Mutex<HashMap<Key, Refusal>>);

#[derive(PartialEq, Eq, Hash)]
enum Key {
    Thread(u32),
    /// For all threads that the mount cannot see.
    Node(INodeNo),
}

struct Refusal {
    retry: Retry,
    /// The refused request was an `open`, or may have been the permission check of one.
    may_be_open: bool,
    since: Instant,
}

/// The node that a retry is about to use.
enum Retry {
    Same(INodeNo),
    LookedUp { path: GfsPath, found: Option<INodeNo> },
}

impl Refusal {
    fn has_found(&self, node: INodeNo) -> bool {
        matches!(self.retry, Retry::LookedUp { found, .. } if found == Some(node))
    }
}

impl Refusals {
    pub fn add(&self, caller: Caller, id: INodeNo, may_be_open: bool) {
        self.0.lock().insert(key(caller, id), Refusal { retry: Retry::Same(id), may_be_open, since: Instant::now() });
    }

    pub fn is_repeated(&self, caller: Caller, id: INodeNo) -> bool {
        matches!(self.0.lock().get(&key(caller, id)), Some(Refusal { retry: Retry::Same(same), .. }) if *same == id)
    }

    /// Returns whether the caller's last lookup has found this node, and may belong to a retry.
    pub fn has_found(&self, caller: Caller, id: INodeNo) -> bool {
        self.0.lock().get(&Key::Thread(caller.pid)).is_some_and(|refusal| refusal.has_found(id))
    }

    /// Returns whether [`Refusals::has_found`] holds for any caller. The kernel must then not cache the node's name,
    /// so that a later call, which cannot be told from the retry, also starts with a lookup.
    pub fn has_anyone_found(&self, id: INodeNo) -> bool {
        self.0.lock().values().any(|refusal| refusal.has_found(id))
    }

    /// Notes the file that a lookup has found, or ends the refusal.
    ///
    /// One retry can look its path up several times, and another host can remove or create the file in between.
    pub fn note_lookup(&self, caller: Caller, path: &GfsPath, found: Option<INodeNo>) {
        let mut refusals = self.0.lock();
        if let Some(mut refusal) = refusals.remove(&Key::Thread(caller.pid))
            && refusal.may_be_open
            && !matches!(&refusal.retry, Retry::LookedUp { path: earlier, .. } if earlier != path)
        {
            refusal.retry = Retry::LookedUp { path: path.clone(), found };
            refusals.insert(Key::Thread(caller.pid), refusal);
        }
    }

    pub fn remove(&self, caller: Caller, id: INodeNo) {
        self.0.lock().remove(&key(caller, id));
    }

    pub fn expire(&self) {
        self.0.lock().retain(|_, refusal| refusal.since.elapsed() < REOPEN_WITHIN);
    }
}

fn key(caller: Caller, id: INodeNo) -> Key {
    if caller.pid == 0 { Key::Node(id) } else { Key::Thread(caller.pid) }
}
