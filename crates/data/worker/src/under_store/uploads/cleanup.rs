//! Removes the leftovers of interrupted uploads: multipart uploads in object stores, and temporary
//! files in local stores.

use super::Uploads;
use crate::error::WorkerError;
use crate::under_store::mounts::{Mounts, parse_key};
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::task::spawn_blocking;
use tokio::time::timeout;
use tracing::{info, warn};
use types::{Clock, ErrorKind, MountId, UnixMs};
use ufs::{CleanupSchedule, UploadRecord};

/// Temporary files modified within this time may belong to a running upload of any worker.
const SWEEP_AGE_MS: i64 = 24 * 60 * 60 * 1000;
/// File name prefix of the empty files that remember, across restarts, which mounts were written.
const MOUNT_PREFIX: &str = "mount-";

enum Leftover {
    Upload(UploadRecord),
    TemporaryFiles(MountId),
}

impl Uploads {
    /// Cleans up now and then periodically, until the future is dropped.
    pub async fn run_cleanup(self: Arc<Uploads>, mounts: Arc<Mounts>, clock: Arc<dyn Clock>) {
        let mut schedule = CleanupSchedule::default();
        loop {
            let is_done = self.clean(&mounts, clock.unix()).await;
            let _ = timeout(schedule.next_delay(is_done), self.new_mount.notified()).await;
        }
    }

    /// Runs one cleanup. Returns false if part of it must be retried.
    pub(super) async fn clean(&self, mounts: &Mounts, now: UnixMs) -> bool {
        let (dir, written) = (self.dir.clone(), self.written.lock().clone());
        let leftovers = match spawn_blocking(move || scan(&dir, &written)).await.map_err(io::Error::from).flatten() {
            Ok(leftovers) => leftovers,
            Err(error) => {
                warn!(dir = %self.dir.display(), %error, "cannot read the records of interrupted uploads");
                return false;
            }
        };
        let mut is_done = true;
        for (path, leftover) in leftovers {
            match leftover.remove(mounts, now).await {
                Ok(true) => is_done &= tokio::fs::remove_file(path).await.is_ok(),
                Ok(false) => {}
                Err(error) if error.is_transient_cluster_error() => return false,
                Err(error) => {
                    warn!(record = %path.display(), error = %error.sentence(), "cannot clean up an interrupted upload; will retry");
                    is_done = false;
                }
            }
        }
        is_done
    }
}

impl Leftover {
    /// Removes the leftover from its store. Returns whether its record is obsolete now.
    async fn remove(&self, mounts: &Mounts, now: UnixMs) -> Result<bool, WorkerError> {
        let mount = match self {
            Leftover::Upload(record) => MountId(record.mount),
            Leftover::TemporaryFiles(mount) => *mount,
        };
        let mounted = match mounts.get(mount).await {
            Err(WorkerError::Master { kind: ErrorKind::NotFound, .. }) => {
                if let Leftover::Upload(UploadRecord { key, id, .. }) = self {
                    warn!(%mount, key, id, "the namespace of an interrupted upload was deleted; abort it in the store");
                }
                return Ok(true);
            }
            mounted => mounted?,
        };
        let failed = |source| WorkerError::StoreOpen { mount: mount.0, source };
        match self {
            _ if mounted.read_only() => Ok(false),
            Leftover::Upload(UploadRecord { key, id, .. }) => {
                mounted.store.abort_upload(&parse_key(key)?, id).await.map_err(failed)?;
                info!(%mount, key, id, "aborted an interrupted multipart upload");
                Ok(true)
            }
            Leftover::TemporaryFiles(_) => {
                let files = mounted.store.sweep(UnixMs(now.0 - SWEEP_AGE_MS)).await.map_err(failed)?;
                if files > 0 {
                    info!(%mount, files, "removed temporary files of interrupted uploads");
                }
                Ok(false)
            }
        }
    }
}

/// Records the `written` mounts in `dir`, and lists the leftovers with their record files. Blocking.
fn scan(dir: &Path, written: &BTreeSet<MountId>) -> io::Result<Vec<(PathBuf, Leftover)>> {
    fs::create_dir_all(dir)?;
    for mount in written {
        File::create(dir.join(format!("{MOUNT_PREFIX}{}", mount.0)))?;
    }
    let uploads = UploadRecord::find_abandoned(dir)?;
    let mut leftovers: Vec<_> = uploads.into_iter().map(|(path, record)| (path, Leftover::Upload(record))).collect();
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        if let Some(mount) = name.strip_prefix(MOUNT_PREFIX).and_then(|id| id.parse().ok()) {
            leftovers.push((path, Leftover::TemporaryFiles(MountId(mount))));
        }
    }
    Ok(leftovers)
}
