//! Records multipart uploads on the local disk, so that a server can abort its own after a crash.
//!
//! Each record is a file that stays locked while its upload runs. An unlocked record therefore belongs to a crashed
//! server or to a failed abort. Uploads of other servers and programs are never listed or touched.

use super::UploadLog;
use crate::key::Key;
use async_trait::async_trait;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::task::spawn_blocking;
use types::{Backoff, MountId};

const FILE_PREFIX: &str = "upload-";
const CLEANUP_INTERVAL: Duration = Duration::from_secs(600);
const CLEANUP_BACKOFF: Backoff = Backoff::new(Duration::from_millis(500), CLEANUP_INTERVAL);

/// A multipart upload in progress, as stored on disk.
#[derive(Serialize, Deserialize)]
#[non_exhaustive]
pub struct UploadRecord {
    pub mount: u64,
    pub key: String,
    pub id: String,
}

/// Keeps the records of uploads to one mount. The directory is created on first use.
pub struct UploadRecorder {
    dir: PathBuf,
    mount: MountId,
    /// The records of running uploads, by upload id.
    open: Mutex<BTreeMap<String, LockedFile>>,
}

struct LockedFile {
    _file: File,
    path: PathBuf,
}

impl UploadRecorder {
    pub fn new(dir: PathBuf, mount: MountId) -> UploadRecorder {
        UploadRecorder { dir, mount, open: Mutex::default() }
    }
}

#[async_trait]
impl UploadLog for UploadRecorder {
    /// Never fails: an upload must succeed even if the server's disk is broken.
    async fn begun(&self, key: &Key, id: &str) -> io::Result<()> {
        let dir = self.dir.clone();
        let record = UploadRecord { mount: self.mount.0, key: key.as_str().into(), id: id.into() };
        match spawn_blocking(move || record.save(&dir)).await? {
            Ok(file) => drop(self.open.lock().insert(id.to_owned(), file)),
            Err(error) => tracing::warn!(
                %key, id, dir = %self.dir.display(), %error,
                "cannot record a multipart upload; if this server crashes, abort it in the store"
            ),
        }
        Ok(())
    }

    async fn ended(&self, _key: &Key, id: &str) {
        let Some(file) = self.open.lock().remove(id) else { return };
        // A record that stays is removed by the next cleanup.
        let _ = tokio::fs::remove_file(&file.path).await;
    }
}

impl UploadRecord {
    /// Returns the records in `dir` whose uploads are not running, by their paths. Blocking.
    pub fn find_abandoned(dir: &Path) -> io::Result<BTreeMap<PathBuf, UploadRecord>> {
        let paths = fs::read_dir(dir)?.flatten().map(|entry| entry.path());
        Ok(paths.filter_map(|path| UploadRecord::read_abandoned(&path).map(|record| (path, record))).collect())
    }

    fn read_abandoned(path: &Path) -> Option<UploadRecord> {
        path.file_name()?.to_str()?.strip_prefix(FILE_PREFIX)?;
        let file = File::options().read(true).write(true).open(path).ok()?;
        file.try_lock().ok()?;
        // A record that is not locked yet is still empty.
        serde_json::from_reader(io::BufReader::new(file)).ok()
    }

    /// Writes the record durably. Blocking.
    fn save(&self, dir: &Path) -> io::Result<LockedFile> {
        fs::create_dir_all(dir)?;
        let mut file = tempfile::Builder::new().prefix(FILE_PREFIX).tempfile_in(dir)?;
        file.as_file().lock()?;
        file.write_all(&serde_json::to_vec(self)?)?;
        file.as_file().sync_all()?;
        File::open(dir)?.sync_all()?;
        let (file, path) = file.keep()?;
        Ok(LockedFile { _file: file, path })
    }
}

/// Decides when a server next looks for abandoned uploads.
#[derive(Default)]
pub struct CleanupSchedule {
    failures: u32,
}

impl CleanupSchedule {
    /// Returns the delay after a cleanup. It is shorter if part of the cleanup must be retried.
    pub fn next_delay(&mut self, is_done: bool) -> Duration {
        let delay = if is_done { CLEANUP_INTERVAL } else { CLEANUP_BACKOFF.delay(self.failures) };
        self.failures = if is_done { 0 } else { self.failures.saturating_add(1) };
        delay
    }
}
