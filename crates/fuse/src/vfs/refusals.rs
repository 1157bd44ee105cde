//! Tells whether the kernel's retry after `ESTALE` has looked the file up again, or names the same node.

use super::reopen::REOPEN_WITHIN;
use crate::process::Caller;
use fuser::INodeNo;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::time::Instant;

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
    since: Instant,
}

/// The node that a retry is about to use.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Retry {
    Same(INodeNo),
    LookedUp(INodeNo),
}

impl Refusals {
    pub fn add(&self, caller: Caller, id: INodeNo) {
        self.0.lock().insert(key(caller, id), Refusal { retry: Retry::Same(id), since: Instant::now() });
    }

    pub fn retry(&self, caller: Caller, id: INodeNo) -> Option<Retry> {
        self.0.lock().get(&key(caller, id)).map(|refusal| refusal.retry)
    }

    pub fn is_repeated(&self, caller: Caller, id: INodeNo) -> bool {
        self.retry(caller, id) == Some(Retry::Same(id))
    }

    /// Notes the file that a lookup has found, if any. Returns whether that is the first lookup since a refusal.
    pub fn note_lookup(&self, caller: Caller, found: Option<INodeNo>) -> bool {
        let mut refusals = self.0.lock();
        let Some(Refusal { retry: Retry::Same(_), since }) = refusals.remove(&Key::Thread(caller.pid)) else {
            return false;
        };
        refusals.extend(found.map(|id| (Key::Thread(caller.pid), Refusal { retry: Retry::LookedUp(id), since })));
        true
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
