//! Reports a completed upload to the master, retrying across master restarts.
//!
//! If the file was removed meanwhile, the object is deleted, unless it has been replaced or belongs to another file.

use crate::error::WorkerError;
use crate::master_client::MasterLink;
use proto::internal::{Access, ResolveRequest};
use std::future::Future;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use types::{Backoff, ErrorKind, Fingerprint, MountId};
use ufs::{Key, UnderStore};

/// How long a report is retried while no master accepts it.
const REPORT_TIMEOUT: Duration = Duration::from_secs(120);
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(2));

/// Retries `report` until a master accepts or rejects it, or [`REPORT_TIMEOUT`] expires. Returns whether it was
/// accepted.
pub async fn report_with_retries<F>(report: impl Fn() -> F) -> Result<bool, WorkerError>
where
    F: Future<Output = Result<bool, WorkerError>>,
{
    let deadline = Instant::now() + REPORT_TIMEOUT;
    let mut retry = 0;
    loop {
        let delay = BACKOFF.delay(retry);
        match report().await {
            Err(error) if error.kind().is_transient() && Instant::now() + delay < deadline => {
                tracing::debug!(error = %error.sentence(), "retrying a report to the master");
            }
            outcome => return outcome,
        }
        sleep(delay).await;
        retry += 1;
    }
}

/// Deletes an uploaded object whose file was removed before the upload was reported. The object is kept if another file
/// now has its key, because that file's upload replaces it or already has. Parent directories that the store created
/// for it are deleted too, unless the master knows them or they are not empty.
pub async fn roll_back_upload(
    link: &MasterLink,
    store: &dyn UnderStore,
    mount: MountId,
    key: &Key,
    written: Option<&Fingerprint>,
) {
    match key_owner(link, mount, key).await {
        Ok(None) => {}
        // A cache-only file cannot own an object with the uploaded version.
        Ok(Some(KeyOwner::InCache)) if written.is_some() => {}
        // The object may belong to the other file, because equal content can have the same fingerprint.
        Ok(Some(_)) => return,
        Err(error) => {
            tracing::warn!(%mount, %key, error = %error.sentence(), "cannot delete the object of a removed file; it remains in the under store");
            return;
        }
    }
    match store.delete(key, written).await {
        Ok(_) => tracing::info!(%mount, %key, "deleted an object whose file was removed during the upload"),
        Err(error) if error.is_not_found() || error.is_changed() => {}
        Err(error) => {
            tracing::warn!(%mount, %key, %error, "cannot delete the object of a removed file; it remains in the under store")
        }
    }
    if store.detect_capabilities().await.is_ok_and(|capabilities| capabilities.directories) {
        roll_back_directories(link, store, mount, key).await;
    }
}

/// Deletes parent directories that had been moved or removed and that the upload recreated. They would block later
/// renames to their names.
async fn roll_back_directories(link: &MasterLink, store: &dyn UnderStore, mount: MountId, key: &Key) {
    let mut parent = key.parent();
    while let Some(directory) = parent.filter(|directory| !directory.is_root()) {
        if !matches!(key_owner(link, mount, &directory).await, Ok(None)) {
            return;
        }
        if let Err(error) = store.delete_dir(&directory).await {
            tracing::debug!(%mount, key = %directory, %error, "cannot delete the directory created for a rolled-back upload");
            return;
        }
        parent = directory.parent();
    }
}

/// The kind of entry that the master has at a key.
enum KeyOwner {
    /// An entry that is or will be in the under store.
    InStore,
    /// A file that stays only in the cache.
    InCache,
}

async fn key_owner(link: &MasterLink, mount: MountId, key: &Key) -> Result<Option<KeyOwner>, WorkerError> {
    let request = ResolveRequest {
        mount: mount.0,
        key: key.as_str().to_owned(),
        access: Access::Read.into(),
        ..ResolveRequest::default()
    };
    match link.resolve(request).await {
        Ok(file) => Ok(Some(if file.stays_in_cache { KeyOwner::InCache } else { KeyOwner::InStore })),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}
