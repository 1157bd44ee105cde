//! Reuses the lookups of cached files on the mount of a store, so that a warm `open` or `stat` needs no call.
//!
//! The mount's own master counts its changes in a memory file. While that count stays the same, and the entry's
//! `stable_for` lasts, the master would repeat its response. The kernel learns nothing of this, because a name that it
//! has cached cannot be revoked before Linux 6.2.

use client::files::Entry;
use parking_lot::Mutex;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::time::Instant;
use types::{GfsPath, PersistenceState, RecentMap, Right};

/// The variable with the number of the descriptor that has the master's change count. The daemon inherits both.
pub const CHANGE_COUNTER_VARIABLE: &str = "_GOOSEFS_FUSE_CHANGE_COUNTER";
/// Up to twice this many entries are kept, with about a kilobyte each.
const REMEMBERED_LOOKUPS: usize = 8_192;

pub(crate) struct RecentLookups {
    counter: File,
    responses: Mutex<RecentMap<GfsPath, Arc<Response>>>,
}

/// The state of the master before a lookup was sent.
#[derive(Clone, Copy)]
pub(crate) struct Sent {
    change_count: u64,
    at: Instant,
}

struct Response {
    sent: Sent,
    /// The permission that the master has checked.
    access: Option<Right>,
    entry: Entry,
}

impl RecentLookups {
    /// Returns `None` unless the supervisor runs the master.
    pub fn inherited() -> io::Result<Option<RecentLookups>> {
        let Ok(descriptor) = std::env::var(CHANGE_COUNTER_VARIABLE) else { return Ok(None) };
        let counter = File::open(format!("/proc/self/fd/{descriptor}"))?;
        Ok(Some(RecentLookups::new(counter)))
    }

    fn new(counter: File) -> RecentLookups {
        RecentLookups { counter, responses: Mutex::new(RecentMap::new(REMEMBERED_LOOKUPS)) }
    }

    /// Call this before the lookup is sent, so that a change during the call ends the reuse of its response.
    pub fn begin(&self) -> Option<Sent> {
        Some(Sent { change_count: self.change_count()?, at: Instant::now() })
    }

    pub fn record(&self, sent: Sent, path: &GfsPath, access: Option<Right>, entry: &Entry) {
        let status = &entry.status;
        // The count does not follow new blocks, so only an entry with all of them stays true. A file of several blocks
        // needs more memory, and the call is a small part of its reading.
        let is_reusable = !entry.stable_for.is_zero()
            && !status.folder
            && status.persistence == PersistenceState::Persisted
            && (status.length == 0 || status.cached_percent == 100)
            && status.blocks.len() <= 1;
        if is_reusable {
            self.responses.lock().insert(path.clone(), Arc::new(Response { sent, access, entry: entry.clone() }));
        }
    }

    /// Returns the entry that the master would return now, if that is known.
    pub fn get(&self, path: &GfsPath, access: Option<Right>) -> Option<Entry> {
        let response = self.responses.lock().get(path)?;
        let is_current = (access.is_none() || access == response.access)
            && response.sent.at.elapsed() < response.entry.stable_for
            && self.change_count() == Some(response.sent.change_count);
        is_current.then(|| response.entry.clone())
    }

    fn change_count(&self) -> Option<u64> {
        let mut bytes = [0; size_of::<u64>()];
        self.counter.read_exact_at(&mut bytes, 0).ok()?;
        Some(u64::from_ne_bytes(bytes))
    }
}
