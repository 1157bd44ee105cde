//! The free space that the cache leaves on its file systems.
//!
//! The accounting plans for the whole reserve, but the disk lags behind it: an evicted block stays until its file is
//! deleted and closed, or its pack is compacted. So a write to a nearly full disk also measures the free space, and
//! never takes the second half of the reserve.

use super::io::FileSystemSpace;
use super::layout::Dir;
use super::{BlockStore, Inner};
use crate::error::WorkerError;
use std::io::ErrorKind as IoKind;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use tier::{Class, Medium};
use types::DirIndex;

/// The cache leaves 1/N of its file system free, whatever its quota.
const RESERVE_DIVISOR: u64 = 20;
/// The configured minimum takes at most 1/N of a small file system.
const MINIMUM_DIVISOR: u64 = 4;
/// With this much more free space, writes cannot reach the reserve before maintenance measures again.
const AMPLE_BYTES: u64 = 8 << 30;

impl BlockStore {
    /// Sets the smallest reserve of each disk. Blocking.
    pub fn set_reserve_bytes_min(&self, bytes: u64) {
        let inner = &self.inner;
        if inner.reserve_bytes_min.swap(bytes, Relaxed) != bytes {
            inner.working_directories().into_iter().for_each(|dir| inner.measure_space(inner.dir(dir)));
        }
    }
}

impl Inner {
    /// Returns the reserve of a directory, and tells its writers what to leave. `spare_bytes` is the free space plus
    /// the evictable blocks.
    pub(super) fn update_reserve(&self, dir: &Dir, medium: Medium, space: FileSystemSpace, spare_bytes: u64) -> u64 {
        // If other files have almost filled the disk, the cache still gets half of the rest.
        let share_bytes = (space.total_bytes / RESERVE_DIVISOR).min(spare_bytes / 2);
        let bytes_min = if medium.is_volatile() { 0 } else { self.reserve_bytes_min.load(Relaxed) };
        let reserve_bytes = share_bytes.max(bytes_min.min(space.total_bytes / MINIMUM_DIVISOR));
        let is_near = space.free_bytes < reserve_bytes + AMPLE_BYTES;
        dir.guarded_bytes.store(if is_near { reserve_bytes / 2 } else { 0 }, Relaxed);
        reserve_bytes
    }

    /// Deletes the files of removed blocks if `bytes` more would take the guarded space. Blocking.
    ///
    /// Errors: `DiskFull` if that is not enough, and the data is only a copy.
    pub(super) fn guard_reserve(&self, index: DirIndex, bytes: u64, class: Class) -> Result<(), WorkerError> {
        let dir = self.dir(index);
        let guarded_bytes = dir.guarded_bytes.load(Relaxed);
        while guarded_bytes > 0 && self.io.space(&dir.root).is_ok_and(|it| it.free_bytes < guarded_bytes + bytes) {
            let trash = self.state.lock().take_trash(index);
            if trash.is_empty() {
                self.wake.notify_one();
                let full =
                    WorkerError::DiskFull { path: dir.root.clone(), source: Arc::new(IoKind::StorageFull.into()) };
                return if class == Class::Evictable { Err(full) } else { Ok(()) };
            }
            self.delete_trash(trash);
        }
        Ok(())
    }
}
