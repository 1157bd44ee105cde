//! Keeps a process that was served an outdated version of a file from destroying the newer object.
//!
//! `mv` between file systems reads a file and unlinks it, and `sed -i` renames its output over the file that it read.
//! The mount sees only separate calls, so it remembers which version each process opened, and checks that one in the
//! store before the same process removes the name.

use super::Vfs;
use super::attributes::now;
use crate::error::Result;
use crate::process::Caller;
use client::files::Entry;
use fuser::Errno;
use parking_lot::Mutex;
use std::hash::{BuildHasher, RandomState};
use types::{GfsPath, InodeId, PersistenceState, RecentMap, UnixMs};

/// At least this many opens are remembered, and at most twice as many.
const REMEMBERED_OPENS: usize = 100_000;
/// How far the store's clock may be ahead of this host's.
const CLOCK_SKEW_MS: i64 = 5_000;

/// The versions that processes opened for reading. Paths and fingerprints are kept as hashes.
pub(super) struct OpenedVersions {
    hasher: RandomState,
    versions: Mutex<RecentMap<u64, Version>>,
}

impl Default for OpenedVersions {
    fn default() -> OpenedVersions {
        OpenedVersions { hasher: RandomState::new(), versions: Mutex::new(RecentMap::new(REMEMBERED_OPENS)) }
    }
}

#[derive(Clone, Copy)]
struct Version {
    inode: InodeId,
    fingerprint: u64,
    opened: UnixMs,
}

impl OpenedVersions {
    pub fn record(&self, caller: Caller, Entry { inode, status, .. }: &Entry) {
        if status.persistence != PersistenceState::Persisted {
            return;
        }
        let version = Version { inode: *inode, fingerprint: self.hasher.hash_one(&status.fingerprint), opened: now() };
        self.versions.lock().insert(self.key(caller, &status.path), version);
    }

    fn get(&self, caller: Caller, path: &GfsPath) -> Option<Version> {
        self.versions.lock().peek(&self.key(caller, path)).copied()
    }

    fn key(&self, caller: Caller, path: &GfsPath) -> u64 {
        self.hasher.hash_one((caller.pid, path.as_str()))
    }
}

impl Vfs {
    /// Checks that the caller may remove or replace `path`. Errors: `ESTALE` if another program had already replaced
    /// the object when the caller last opened `path`.
    pub(super) async fn verify_for_removal(&self, caller: Caller, path: &GfsPath) -> Result<()> {
        let Some(read) = self.opened_versions.get(caller, path) else { return Ok(()) };
        let Ok(Entry { inode, status: current, .. }) = self.current_entry(caller, path).await else { return Ok(()) };
        // No `open` can have missed a change through GooseFS: a rename changes the inode, and a write sets a checksum.
        let is_unseen = inode == read.inode
            && self.opened_versions.hasher.hash_one(&current.fingerprint) != read.fingerprint
            && current.crc32c().is_none()
            && current.modified.0 <= read.opened.0 + CLOCK_SKEW_MS;
        if is_unseen {
            tracing::warn!(%path, "keeping a file that was replaced in the store; the caller has read an older version");
            return Err(Errno::ESTALE);
        }
        Ok(())
    }
}
