//! Resources of uploads to under stores: buffer memory, spill files, and records for crash recovery.
//!
//! Uploads share a fixed part of the memory budget and spill to the work directory beyond it, so they
//! never make a reader wait.
//!
//! Each multipart upload is recorded on the local disk, and the cleanup task aborts those that a crash
//! has left open.

mod cleanup;
#[cfg(test)]
mod tests;

use crate::budget::Budget;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::sync::{Notify, Semaphore};
use types::MountId;
use ufs::{Reservation, UploadBuffers, UploadRecorder, WriteOptions};

/// Eighths of the memory budget that uploads may hold. Prefetch and queued reads may hold two each.
const BUDGET_EIGHTHS: u64 = 3;

/// The resources that all uploads of a worker share.
pub struct Uploads {
    dir: PathBuf,
    budget: Arc<Budget>,
    share_bytes: Arc<Semaphore>,
    /// Mounts written since the worker started.
    written: Mutex<BTreeSet<MountId>>,
    new_mount: Notify,
}

impl Uploads {
    /// Creates the shared state without touching the disk. The directory is created on first use.
    pub fn new(work_dir: &Path, budget: Arc<Budget>) -> Uploads {
        let share = usize::try_from(budget.total_bytes() / 8 * BUDGET_EIGHTHS).expect("a budget is below a TiB");
        let (dir, share_bytes) = (work_dir.join("uploads"), Arc::new(Semaphore::new(share)));
        Uploads { dir, budget, share_bytes, written: Mutex::default(), new_mount: Notify::new() }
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
}
