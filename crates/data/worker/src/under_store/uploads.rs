//! Resources of uploads to under stores: buffer memory, spill files, and records for crash recovery.
//!
//! Uploads share a fixed part of the memory budget and spill to the work directory beyond it, so they
//! never make a reader wait.
//!
//! Each multipart upload is recorded in a file that stays locked while the upload runs. An unlocked
//! record therefore belongs to a crashed worker or to a failed abort, and the cleanup task aborts that
//! upload by its id. Uploads of other workers and programs are never listed or touched.

mod cleanup;
#[cfg(test)]
mod tests;

use crate::budget::Budget;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::sync::{Notify, Semaphore};
use tokio::task::spawn_blocking;
use types::MountId;
use ufs::{Key, Reservation, UploadBuffers, UploadLog, WriteOptions};

/// Eighths of the memory budget that uploads may hold. Prefetch and queued reads may hold two each.
const BUDGET_EIGHTHS: u64 = 3;
/// File name prefix of upload records.
const RECORD_PREFIX: &str = "upload-";

/// The resources that all uploads of a worker share.
pub struct Uploads {
    dir: PathBuf,
    budget: Arc<Budget>,
    share_bytes: Arc<Semaphore>,
    /// Mounts written since the worker started.
    written: Mutex<BTreeSet<MountId>>,
    new_mount: Notify,
}

/// A multipart upload in progress, as stored on disk.
#[derive(Serialize, Deserialize)]
struct Record {
    mount: u64,
    key: String,
    id: String,
}

/// The records of one writer.
struct Recorder {
    dir: PathBuf,
    mount: MountId,
    /// Locked record files by upload id.
    open: Mutex<BTreeMap<String, (File, PathBuf)>>,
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
        let recorder = Recorder { dir: self.dir.clone(), mount, open: Mutex::default() };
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

#[tonic::async_trait]
impl UploadLog for Recorder {
    /// Never fails: a write-through must succeed even if the worker's disk is broken.
    async fn begun(&self, key: &Key, id: &str) -> io::Result<()> {
        let (dir, record) = (self.dir.clone(), Record { mount: self.mount.0, key: key.as_str().into(), id: id.into() });
        match spawn_blocking(move || record.save(&dir)).await? {
            Ok(file) => drop(self.open.lock().insert(id.to_owned(), file)),
            Err(error) => tracing::warn!(
                %key, id, dir = %self.dir.display(), %error,
                "cannot record a multipart upload; if the worker crashes, abort it in the store"
            ),
        }
        Ok(())
    }

    async fn ended(&self, _key: &Key, id: &str) {
        let Some((_lock, path)) = self.open.lock().remove(id) else { return };
        // A record that stays is removed by the next cleanup.
        let _ = tokio::fs::remove_file(path).await;
    }
}

impl Record {
    /// Writes the record durably and returns its locked file. Blocking.
    fn save(&self, dir: &Path) -> io::Result<(File, PathBuf)> {
        fs::create_dir_all(dir)?;
        let mut file = tempfile::Builder::new().prefix(RECORD_PREFIX).tempfile_in(dir)?;
        file.as_file().lock()?;
        file.write_all(&serde_json::to_vec(self)?)?;
        file.as_file().sync_all()?;
        File::open(dir)?.sync_all()?;
        Ok(file.keep()?)
    }
}
