//! Keeps an `open` in the directory where its path starts, after another client has renamed that directory.
//!
//! A lookup uses its directory's last known path, which another directory may have taken. That is right if the caller
//! named the directory, but wrong for a bind mount, a working directory or a descriptor. Only the kernel's retry after
//! `ESTALE` tells them apart: it looks up every name again, so its first lookup is in the directory where it starts.

use crate::process::Caller;
use parking_lot::Mutex;
use types::{GfsPath, RecentMap};

const REMEMBERED_THREADS: usize = 4096;

/// The path walks that need a check, by thread id. Threads that the mount cannot see have none.
pub(super) struct Walks(Mutex<RecentMap<u32, Walk>>);

enum Walk {
    /// The lookup of this path has found an entry of another directory than the kernel named.
    Diverted(GfsPath),
    /// The thread's next lookup is the first of a retry.
    Restarted,
}

impl Default for Walks {
    fn default() -> Walks {
        Walks(Mutex::new(RecentMap::new(REMEMBERED_THREADS)))
    }
}

impl Walks {
    /// Notes a lookup of `path`. Returns whether it is the first of a retry.
    pub fn note_lookup(&self, caller: Caller, path: &GfsPath, is_diverted: bool) -> bool {
        let mut walks = self.0.lock();
        match walks.remove(&caller.pid) {
            Some(Walk::Restarted) => return true,
            _ if is_diverted && caller.pid != 0 => walks.insert(caller.pid, Walk::Diverted(path.clone())),
            Some(Walk::Diverted(earlier)) if earlier != *path => walks.insert(caller.pid, Walk::Diverted(earlier)),
            Some(Walk::Diverted(_)) | None => {}
        }
        false
    }

    /// Returns whether the caller may have reached `path` through the wrong directory.
    pub fn is_diverted(&self, caller: Caller, path: &GfsPath) -> bool {
        matches!(self.0.lock().peek(&caller.pid), Some(Walk::Diverted(start)) if path.is_within(start))
    }

    /// Notes that the caller gets `ESTALE`, and will walk its path again.
    pub fn restart(&self, caller: Caller) {
        if caller.pid != 0 {
            self.0.lock().insert(caller.pid, Walk::Restarted);
        }
    }

    pub fn end(&self, caller: Caller) {
        self.0.lock().remove(&caller.pid);
    }
}
