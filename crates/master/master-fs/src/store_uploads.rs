//! Multipart uploads in object stores that belong to a staging directory.
//!
//! The directory records its upload in an extended attribute, so the upload outlives gateways, workers and leaders.
//! Users can write that attribute. It is therefore sealed with the cluster key and bound to the directory, and nobody
//! can make a server act on an upload that it did not create for them.

use crate::FileSystem;
use master_shared::error::Error;
use master_shared::staging::{UPLOAD_XATTR, is_expired, owns_upload};
use master_shared::yielding::ENTRIES_PER_STEP;
use meta::{Caller, DeleteMount, Done, Inode, NativeOp, Op, Remove, SetXattr, SystemDirectory, XattrMode};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use types::{ContainerId, ErrorKind, GfsPath, InodeId, MountId, Name, OperationId, Principal, WriteType};
use ufs::{Failure, Key, UfsError, UnderStore};

/// The feature level from which workers are asked for transfers.
pub const LEVEL_TRANSFERS: u32 = meta::LEVEL_SESSIONS;
const EXPIRY_INTERVAL: Duration = Duration::from_secs(20);
/// How often a master checks whether the journal has recorded an upload, after that entry's outcome was unknown.
const OWNER_CHECK_INTERVAL: Duration = Duration::from_secs(2);
const OWNER_CHECKS_MAX: u32 = 900;
/// How long the deletion of a namespace waits for one abort.
const ABORT_TIMEOUT: Duration = Duration::from_secs(10);

/// The sealed content of [`UPLOAD_XATTR`], in JSON.
#[derive(Serialize, Deserialize)]
pub struct StoreUpload {
    pub path: GfsPath,
    pub mount: u64,
    pub key: String,
    /// The store's upload id.
    pub id: String,
    /// Whether the write type lets workers cache the parts.
    pub is_cached: bool,
}

impl FileSystem {
    /// Creates an upload to the key of `draft`, with its headers, and gives it to `directory`. The draft proves the
    /// permission to write that key. Returns false if the draft is not written to a store that has multipart uploads.
    pub async fn create_store_upload(
        &self,
        principal: &Principal,
        draft: ContainerId,
        directory: &GfsPath,
        tagging: &str,
    ) -> Result<bool, Error> {
        let owner = self.staged_directory(principal, directory).await?;
        if owns_upload(&owner) {
            return Ok(true);
        }
        let not_a_draft = || Error::NotFound(format!("{} is not being written", draft.file()));
        let hidden = self.handle.read(|read| meta::by_container(read, draft)).await?.ok_or_else(not_a_draft)?.spot;
        let extension = hidden.inode.extension();
        let (record, file) = extension.draft.as_ref().zip(hidden.inode.file()).ok_or_else(not_a_draft)?;
        self.caller(principal).check_owner("content", &hidden.inode, &hidden.path)?;
        if !file.write_type.is_through() || self.shared().feature_level() < LEVEL_TRANSFERS {
            return Ok(false);
        }
        let meta::Placement { path, mount, key } = record.placement.clone();
        let (store, headers) = (self.store_of(mount)?, extension.headers.clone().unwrap_or_default());
        let Some(bucket) = store.as_object_store() else { return Ok(false) };
        let id = match bucket.create_upload(&parse_key(&key)?, &headers, tagging).await {
            Err(error) if matches!(error.failure(), Failure::Unsupported { .. }) => return Ok(false),
            created => created.map_err(store_error)?,
        };
        let is_cached = file.write_type != WriteType::Through;
        let upload = StoreUpload { path, mount: mount.0, key, id, is_cached };
        let sealed = self.key.seal(&serde_json::to_vec(&upload).expect("a record is valid JSON"), &context(&owner));
        let set = SetXattr { path: directory.clone(), name: UPLOAD_XATTR.to_owned(), value: Some(sealed) };
        match self.submit(principal, None, Op::Native(NativeOp::SetXattr(set, XattrMode::Create))).await {
            Ok(_) => Ok(true),
            // The directory is gone, or a repetition of this call was faster.
            Err(Error::Rejected(reject)) => {
                self.abort_in_store(&upload).await?;
                let owner = self.staged_directory(principal, directory).await?;
                if owns_upload(&owner) { Ok(true) } else { Err(reject.into()) }
            }
            // The entry may still be applied.
            Err(error) => {
                tokio::spawn(self.clone().abort_unless_recorded(owner.id, upload));
                Err(error)
            }
        }
    }

    /// Aborts `upload` once its directory is gone or owns another one. Both are final, so a standby can tell too.
    async fn abort_unless_recorded(self, directory: InodeId, upload: StoreUpload) {
        for _ in 0..OWNER_CHECKS_MAX {
            self.shared().sleep(OWNER_CHECK_INTERVAL).await;
            let Ok(found) = self.shared().read_any(|read| meta::by_inode(read, directory)) else { continue };
            if let Some(status) = found {
                let Some(recorded) = self.unseal_upload(&status.spot.inode) else { continue };
                if recorded.id == upload.id {
                    return;
                }
            }
            if self.abort_in_store(&upload).await.is_ok() {
                return;
            }
        }
        tracing::warn!(path = %upload.path, id = upload.id, "an empty multipart upload may be left in the store");
    }

    /// Returns the upload of the caller's staging directory.
    pub async fn store_upload(&self, principal: &Principal, directory: &GfsPath) -> Result<StoreUpload, Error> {
        let owner = self.staged_directory(principal, directory).await?;
        self.unseal_upload(&owner)
            .ok_or_else(|| Error::NotFound(format!("{directory} has no upload in an under store")))
    }

    /// Aborts an upload. Succeeds if it has ended, or if its namespace is gone.
    pub async fn abort_in_store(&self, upload: &StoreUpload) -> Result<(), Error> {
        match self.store_of(MountId(upload.mount)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            store => store?.abort_upload(&parse_key(&upload.key)?, &upload.id).await.map_err(store_error),
        }
    }

    /// Deletes a namespace unless `checked` is an error, and then aborts its uploads. Their expiry would come too late,
    /// because the store's credentials go with the namespace.
    pub async fn delete_mount(
        &self,
        checked: Result<(), Error>,
        principal: &Principal,
        operation: Option<OperationId>,
        name: Name,
    ) -> Result<(), Error> {
        let mount = self.mount_named(name.as_str()).await.ok().map(|mount| mount.id);
        let store = mount.and_then(|mount| self.store_of(mount).ok());
        let done = self.submit_after(checked, principal, operation, Op::DeleteMount(DeleteMount { name })).await?;
        // A repeated request may find a new namespace of that name.
        if let Done::Mount(deleted) = done
            && let Some(store) = store.filter(|_| mount == Some(deleted))
            && let Err(error) = Box::pin(self.abort_all(deleted, store.as_ref())).await
        {
            tracing::warn!(mount = %deleted, %error, "cannot find the multipart uploads of a deleted namespace");
        }
        Ok(())
    }

    async fn abort_all(&self, mount: MountId, store: &dyn UnderStore) -> Result<(), Error> {
        let mut after: Option<Name> = None;
        let mut is_working = true;
        loop {
            let page = self.staged_page(after.as_ref()).await?;
            let Some((last, _)) = page.last() else { return Ok(()) };
            after = Some(last.clone());
            for (_, inode) in page {
                let Some(upload) = self.unseal_upload(&inode).filter(|upload| upload.mount == mount.0) else {
                    continue;
                };
                if is_working {
                    let key = parse_key(&upload.key)?;
                    let aborted = self.shared().timeout(ABORT_TIMEOUT, store.abort_upload(&key, &upload.id)).await;
                    is_working = matches!(aborted, Some(Ok(())));
                }
                if !is_working {
                    tracing::warn!(
                        key = upload.key,
                        id = upload.id,
                        "a deleted namespace leaves a multipart upload; abort it in the store"
                    );
                }
            }
        }
    }

    /// Returns the next entries of the staging directory.
    async fn staged_page(&self, after: Option<&Name>) -> Result<Vec<(Name, Inode)>, Error> {
        let staging = SystemDirectory::Staging.path();
        let found = self.handle.read(|read| meta::status(read, &Caller::system(), &staging)).await?;
        let Some(parent) = found.ok().map(|status| status.spot.inode).filter(|inode| inode.extension().hidden) else {
            return Ok(Vec::new());
        };
        self.handle.read(|read| meta::children(read, parent.id, after, ENTRIES_PER_STEP)).await
    }

    /// Finds an entry of the staging directory that the caller owns.
    async fn staged_directory(&self, principal: &Principal, path: &GfsPath) -> Result<Arc<Inode>, Error> {
        let caller = self.caller(principal);
        let found = self.handle.read(|read| meta::status(read, &caller, path)).await??.spot;
        caller.check_owner("upload", &found.inode, path)?;
        if !found.inode.is_directory() || path.parent() != Some(SystemDirectory::Staging.path()) {
            return Err(Error::Invalid(format!("{path} is not a directory directly below the staging directory")));
        }
        Ok(found.inode)
    }

    fn unseal_upload(&self, owner: &Inode) -> Option<StoreUpload> {
        serde_json::from_slice(self.key.open(owner.xattrs.get(UPLOAD_XATTR)?, &context(owner)).ok()?.expose()).ok()
    }

    fn store_of(&self, mount: MountId) -> Result<Arc<dyn UnderStore>, Error> {
        self.stores.get(mount).map_err(|error| Error::UnderStore {
            kind: error.kind,
            reason: error.reason,
            message: error.message,
        })
    }
}

/// Aborts the uploads of abandoned staging directories, and then removes the directories. Never returns.
pub async fn run(fs: &FileSystem) {
    loop {
        fs.shared().sleep(EXPIRY_INTERVAL).await;
        if let Err(error) = expire_all(fs).await {
            tracing::warn!(%error, "the check for abandoned uploads failed and will run again");
        }
    }
}

async fn expire_all(fs: &FileSystem) -> Result<(), Error> {
    let (shared, staging) = (fs.shared(), SystemDirectory::Staging.path());
    let mut after: Option<Name> = None;
    // One failed abort per round is enough for a store that is unavailable.
    let mut failed_mounts = Vec::new();
    loop {
        let page = fs.staged_page(after.as_ref()).await?;
        let Some((last, _)) = page.last() else { return Ok(()) };
        after = Some(last.clone());
        let lifetime = shared.config.staging_lifetime;
        if !page.iter().any(|(_, inode)| owns_upload(inode) && is_expired(inode, shared.clock.unix(), lifetime)) {
            continue;
        }
        fs.journal_time().await?;
        let now = fs.deletion_time(u64::try_from(lifetime.as_millis()).unwrap_or(u64::MAX)).await?;
        for (name, inode) in page {
            if !owns_upload(&inode) || !is_expired(&inode, now, lifetime) {
                continue;
            }
            if let Some(upload) = fs.unseal_upload(&inode) {
                if failed_mounts.contains(&upload.mount) {
                    continue;
                }
                if let Err(error) = fs.abort_in_store(&upload).await {
                    let retries = error.kind().is_transient();
                    tracing::warn!(path = %upload.path, id = upload.id, retries, %error, "cannot abort an abandoned multipart upload");
                    if retries {
                        failed_mounts.push(upload.mount);
                        continue;
                    }
                }
            }
            let remove = Remove { path: staging.child(&name), recursive: true, goosefs_only: false };
            match fs.submit(&Principal::system(), None, Op::Remove(remove)).await {
                Ok(_) | Err(Error::Rejected(_)) => {}
                Err(error) => return Err(error),
            }
        }
    }
}

fn context(owner: &Inode) -> Vec<u8> {
    format!("store-upload {}", owner.id.0).into_bytes()
}

fn parse_key(key: &str) -> Result<Key, Error> {
    Key::parse(key).map_err(|error| Error::invalid_key(error.reason(), format!("invalid key {key:?}: {error}")))
}

fn store_error(error: UfsError) -> Error {
    Error::UnderStore { kind: error.kind(), reason: error.reason(), message: error.to_string() }
}
