//! Resources of uploads to under stores: buffer memory, spill files, and records for crash recovery.
//!
//! Uploads share a fixed part of the memory budget and spill to the work directory beyond it, so they
//! never make a reader wait. On a link that carries more parts than fit that memory, further parts overflow to the same
//! directory. If its disk is nearly full, a writer waits for the parts that are being sent.
//!
//! Each multipart upload is recorded on the local disk, and the cleanup task aborts those that a crash
//! has left open.

mod cleanup;
#[cfg(test)]
mod tests;

use crate::budget::Budget;
use parking_lot::Mutex;
use rustix::fs::{FallocateFlags, fallocate, fstatvfs};
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, Semaphore};
use tokio::time::Instant;
use types::MountId;
use ufs::{Reservation, SpillFile, UploadBuffers, UploadRecorder, WriteOptions};

/// Eighths of the memory budget that uploads may hold. Prefetch and queued reads may hold two each.
const BUDGET_EIGHTHS: u64 = 3;
/// Parts that overflow may take this multiple of the budget on the disk. The bound follows the budget, because each of
/// them also needs a connection and its buffers.
const OVERFLOW_BUDGETS: u64 = 2;
/// Parts that overflow leave this much of their disk free, because a journal or a spool may share it.
const FREE_DISK_BYTES_MIN: u64 = 2 << 30;
/// How long a part that may use the disk's reserve has to become complete, before another one may use it too. Its
/// writer may be idle, or may even wait for that other one.
const RESERVE_TURN: Duration = Duration::from_secs(5);

/// The resources that all uploads of a worker share.
pub struct Uploads {
    dir: PathBuf,
    budget: Arc<Budget>,
    share_bytes: Arc<Semaphore>,
    overflow_bytes: Arc<Semaphore>,
    /// Has one more reference for each complete part, whose buffers the store's response will free.
    sending: Arc<()>,
    /// When an incomplete part was last allowed to use the disk's reserve.
    reserve_granted_at: Mutex<Option<Instant>>,
    /// Mounts written since the worker started.
    written: Mutex<BTreeSet<MountId>>,
    new_mount: Notify,
}

impl Uploads {
    /// Creates the shared state without touching the disk. The directory is created on first use.
    pub fn new(work_dir: &Path, budget: Arc<Budget>) -> Uploads {
        let semaphore = |bytes| Arc::new(Semaphore::new(usize::try_from(bytes).expect("a budget is at most a TiB")));
        Uploads {
            dir: work_dir.join("uploads"),
            share_bytes: semaphore(budget.total_bytes() / 8 * BUDGET_EIGHTHS),
            overflow_bytes: semaphore(budget.total_bytes() * OVERFLOW_BUDGETS),
            budget,
            sending: Arc::default(),
            reserve_granted_at: Mutex::default(),
            written: Mutex::default(),
            new_mount: Notify::new(),
        }
    }

    /// Returns the options that every upload to `mount` starts from.
    pub fn options(self: &Arc<Uploads>, mount: MountId) -> WriteOptions {
        if self.written.lock().insert(mount) {
            self.new_mount.notify_one();
        }
        let recorder = UploadRecorder::new(self.dir.clone(), mount);
        WriteOptions { buffers: Some(self.clone()), log: Some(Arc::new(recorder)), ..WriteOptions::default() }
    }
}

impl UploadBuffers for Uploads {
    fn try_reserve(&self, bytes: u64) -> Option<Reservation> {
        let share = Arc::clone(&self.share_bytes).try_acquire_many_owned(u32::try_from(bytes).ok()?).ok()?;
        Some(Box::new((self.budget.try_acquire(bytes)?, share)))
    }

    fn spill_file(&self) -> io::Result<File> {
        fs::create_dir_all(&self.dir)?;
        tempfile::tempfile_in(&self.dir)
    }

    fn spill_dir(&self) -> &Path {
        &self.dir
    }

    fn can_spare(&self, file: &File, bytes: u64) -> bool {
        // Some file systems report no size. Only a failed write shows their limit.
        let Some(space) = fstatvfs(file).ok().filter(|space| space.f_blocks > 0) else { return true };
        let reserve_bytes = types::disk_reserve_bytes(space.f_blocks.saturating_mul(space.f_frsize));
        space.f_bavail.saturating_mul(space.f_frsize) >= reserve_bytes + bytes
    }

    fn begin_sending(&self) -> Reservation {
        let sending = Arc::clone(&self.sending);
        *self.reserve_granted_at.lock() = None;
        Box::new(sending)
    }

    fn try_use_reserve(&self) -> bool {
        let mut granted_at = self.reserve_granted_at.lock();
        if Arc::strong_count(&self.sending) > 1 || granted_at.is_some_and(|time| time.elapsed() < RESERVE_TURN) {
            return false;
        }
        *granted_at = Some(Instant::now());
        true
    }

    fn overflow_file(&self, bytes: u64) -> Option<SpillFile> {
        let share = Arc::clone(&self.overflow_bytes).try_acquire_many_owned(u32::try_from(bytes).ok()?).ok()?;
        let file = self.spill_file().ok()?;
        let space = fstatvfs(&file).ok()?;
        // A file in a tmpfs would be memory beyond the budget.
        if rpc::is_in_memory(&file) || space.f_bavail.saturating_mul(space.f_frsize) < bytes + FREE_DISK_BYTES_MIN {
            return None;
        }
        fallocate(&file, FallocateFlags::empty(), 0, bytes).ok()?;
        Some(SpillFile::new(file, Box::new(share)))
    }
}
