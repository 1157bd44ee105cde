//! Proves that this worker reaches a store, and that a local store is the directory that the masters see.
//!
//! If each host has a directory of its own under the store's path, a write succeeds on the worker. The leader then
//! misses the file in its next listing, and forgets it. So the worker creates a [`Marker`] and asks the leader for it.

use super::{Mounted, Mounts};
use crate::error::WorkerError;
use crate::master_client::MasterLink;
use futures::future::join_all;
use proto::admin::ProveStoreResponse;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;
use types::{ErrorKind, MountId, Reason};
use ufs::{Key, Marker, UfsError};

/// How long writes rely on one comparison with the leader.
const COMPARISON_TTL: Duration = Duration::from_secs(30);
const STORE_TIMEOUT: Duration = Duration::from_secs(10);
const MASTER_TIMEOUT: Duration = Duration::from_secs(4);
const REMEDY: &str = "mount one shared file system at the store's path on all masters and workers, or use a bucket";

impl Mounts {
    /// Fails as `Refused` if the store is a local directory and the leader has another one under its path.
    pub async fn check_shared(&self, mount: MountId, mounted: &Mounted) -> Result<(), WorkerError> {
        let now = self.clock.monotonic();
        if mounted.compared_at.lock().is_some_and(|compared_at| now < compared_at + COMPARISON_TTL) {
            return Ok(());
        }
        let Some(directory) = Marker::directory_of(&mounted.info.uri) else { return Ok(()) };
        // The write creates its temporary file in the same place, so it meets the same error and reports it.
        let Ok(marker) = Marker::create(&directory).await else { return Ok(()) };
        match self.link.find_marker(mount, marker.id()).await {
            Ok(response) if response.is_missing => Err(WorkerError::Refused(format!(
                "the store of {} is a local directory that this worker does not share with the master, so the file \
                 would be lost; {REMEDY}",
                mounted.info.path
            ))),
            Err(error) if error.kind() != ErrorKind::Unimplemented => Err(error),
            // A leader that cannot tell, or runs an earlier release, does not stop writes.
            Ok(_) | Err(_) => {
                *mounted.compared_at.lock() = Some(now);
                Ok(())
            }
        }
    }

    /// Remembers an object for [`Mounts::prove`] to try again. A policy or an encryption key may deny only some objects.
    pub fn record_refused_read(&self, mount: MountId, key: &Key) {
        if let Some(mounted) = self.open.lock().get(&mount) {
            *mounted.refused_key.lock() = Some(key.clone());
        }
    }

    /// Lists a store, reads a byte of a bucket, and compares a writable local store with that of every master.
    pub async fn prove(&self, mount: MountId) -> ProveStoreResponse {
        let mut response = ProveStoreResponse::default();
        let mounted = match self.reach(mount).await {
            Ok(mounted) => mounted,
            Err(problem) => {
                response.problems.push(problem);
                return response;
            }
        };
        if let Ok(Some(refusal)) = timeout(STORE_TIMEOUT, refused_read(&mounted)).await {
            // A policy may deny just this object, so the refusal does not prove a problem.
            response.warnings.push(format!(
                "the store can be listed, but refuses a read; check the permissions to get and to decrypt: {refusal}"
            ));
        }
        let directory = Marker::directory_of(&mounted.info.uri).filter(|_| !mounted.read_only());
        let Some(directory) = directory else { return response };
        match Marker::create(&directory).await {
            Ok(marker) => self.compare_with_masters(mount, &marker, &mut response).await,
            // No write can be lost there. The Helm chart uses such a directory in place of a root store.
            Err(error) if error.kind() == std::io::ErrorKind::ReadOnlyFilesystem => {}
            Err(error) => response.warnings.push(format!("cannot write in {}: {error}", directory.display())),
        }
        response
    }

    async fn reach(&self, mount: MountId) -> Result<Mounted, String> {
        let mounted = self.get_unchecked(mount).await.map_err(|error| error.sentence())?;
        // Without retries, the first error names the cause.
        let checked = timeout(STORE_TIMEOUT, mounted.direct.check()).await;
        match checked {
            Ok(Ok(())) => Ok(mounted),
            Ok(Err(error)) => Err(error.to_string()),
            Err(_) => Err(format!("the store did not respond within {} s", STORE_TIMEOUT.as_secs())),
        }
    }

    async fn compare_with_masters(&self, mount: MountId, marker: &Marker, response: &mut ProveStoreResponse) {
        let id = marker.id();
        let find = |link: Arc<MasterLink>| async move {
            let address = link.address().filter(|_| !link.has_left())?;
            Some((address, timeout(MASTER_TIMEOUT, link.find_marker(mount, id)).await))
        };
        for (master, found) in join_all(self.link.links_from(0).into_iter().map(find)).await.into_iter().flatten() {
            let cause = match found {
                Ok(Ok(found)) if found.is_missing => {
                    response.problems.push(format!("master {master} sees another directory; {REMEDY}"));
                    continue;
                }
                Ok(Ok(found)) if found.error.is_empty() => continue,
                Ok(Ok(found)) => found.error,
                Ok(Err(error)) if error.kind() == ErrorKind::Unimplemented => "it runs an earlier release".to_owned(),
                Ok(Err(WorkerError::NoMaster { .. })) | Err(_) => "it does not respond".to_owned(),
                Ok(Err(error)) => error.sentence(),
            };
            response.warnings.push(format!("the directory was not compared with master {master}: {cause}"));
        }
    }
}

/// Reads one byte of the object that was refused last, and one of a sample. Returns the error if the store denies that.
async fn refused_read(mounted: &Mounted) -> Option<UfsError> {
    let store = &*mounted.direct;
    let refusal =
        async |key: &Key| store.read(key, 0..1, None).await.err().filter(|error| error.reason() == Reason::StoreDenied);
    let refused_key = mounted.refused_key.lock().clone();
    if let Some(key) = refused_key
        && let Some(error) = refusal(&key).await
    {
        return Some(error);
    }
    store.as_object_store()?;
    let file = ufs::sample_files(store).await.ok()?.pop()?;
    refusal(&file.key).await
}
