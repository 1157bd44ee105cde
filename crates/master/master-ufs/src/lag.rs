//! Corrects a lagging listing for recently changed keys, by looking up single objects.

use super::stores::{Stores, store_error};
use futures::{StreamExt, TryStreamExt, stream};
use master_shared::ufs_task::TaskError;
use types::{Fingerprint, MountId};
use ufs::{FOLDER_SUFFIX, Key, ObjectInfo, ObjectVersion, UnderStore};

pub const CONCURRENT_LOOKUPS: usize = 32;
/// Maximum objects that are looked up to decide whether a deleted directory has been written again.
const SAMPLED_OBJECTS: usize = 64;

enum ListingCheck {
    AsListed,
    Deleted,
    Replaced(ObjectVersion),
}

impl Stores {
    /// Like [`UnderStore::stat`], but corrects the result for a directory, which is based on a listing.
    pub async fn stat(&self, mount: MountId, key: &Key) -> Result<Option<ObjectInfo>, TaskError> {
        self.stat_as(mount, key, false).await
    }

    /// Like [`Stores::stat`], with the requests of [`UnderStore::stat_unlisted`] even if no listing has lacked the name.
    pub async fn stat_unlisted(&self, mount: MountId, key: &Key) -> Result<Option<ObjectInfo>, TaskError> {
        self.stat_as(mount, key, true).await
    }

    async fn stat_as(&self, mount: MountId, key: &Key, expects_absence: bool) -> Result<Option<ObjectInfo>, TaskError> {
        let renames = self.renames.with_target(mount, key.as_str());
        let store = self.get(mount)?;
        let (inode, is_unlisted) = self.namespace_state(mount, key);
        let found = if is_unlisted || expects_absence { store.stat_unlisted(key).await } else { store.stat(key).await };
        let found = found.map_err(store_error).inspect_err(|error| self.record_failure(mount, error.kind))?;
        renames.iter().for_each(|rename| rename.record_target(found.is_none(), self.shared.clock.monotonic()));
        if !store.capabilities().lagging_listings {
            return Ok(found);
        }
        match found {
            Some(directory) if directory.key.is_dir() => {
                let check = self.check_listed(mount, &*store, directory.key.as_str(), None).await?;
                Ok((!matches!(check, ListingCheck::Deleted)).then_some(directory))
            }
            // The marker of a new directory may not be listed yet.
            None if inode.is_some_and(|inode| inode.is_directory() && inode.is_in_store()) => {
                let marker = store.stat_version(key.to_dir().as_str()).await.map_err(store_error)?;
                Ok(marker.map(|_| ObjectInfo::dir(key.clone())))
            }
            found => Ok(found),
        }
    }

    /// Removes the entries of a listing that no longer exist, and corrects those that were written again since their
    /// delete.
    pub async fn drop_deleted<T: ListingEntry>(&self, mount: MountId, entries: &mut Vec<T>) -> Result<(), TaskError> {
        let store = self.get(mount)?;
        if !store.capabilities().lagging_listings || !entries.iter().any(|it| self.was_vacated(mount, it.key())) {
            return Ok(());
        }
        let lookups: Vec<_> =
            entries.iter().map(|it| self.check_listed(mount, &*store, it.key(), it.fingerprint())).collect();
        let checks: Vec<ListingCheck> = stream::iter(lookups).buffered(CONCURRENT_LOOKUPS).try_collect().await?;
        let mut checks = checks.into_iter();
        entries.retain_mut(|entry| match checks.next() {
            Some(ListingCheck::Deleted) => false,
            Some(ListingCheck::Replaced(current)) => {
                entry.replace(current);
                true
            }
            Some(ListingCheck::AsListed) | None => true,
        });
        Ok(())
    }

    pub fn was_vacated(&self, mount: MountId, key: &str) -> bool {
        let key = key.strip_suffix(FOLDER_SUFFIX).unwrap_or(key);
        self.shared.store_changes.lock().was_vacated(mount, key, self.shared.clock.monotonic())
    }

    /// Checks whether a listed key is only a remnant of a recent delete. A key without a fingerprint represents a
    /// prefix.
    async fn check_listed(
        &self,
        mount: MountId,
        store: &dyn UnderStore,
        key: &str,
        fingerprint: Option<&Fingerprint>,
    ) -> Result<ListingCheck, TaskError> {
        if !self.was_vacated(mount, key) {
            return Ok(ListingCheck::AsListed);
        }
        let current = self.shared.read_any(|read| meta::settled_at(read, mount, key)).ok().flatten();
        let is_rewritten = |inode: &meta::Inode| {
            let version = inode.file().map(|file| file.fingerprint.as_ref());
            inode.is_in_store()
                && version.map_or(key.ends_with('/') && fingerprint.is_none(), |current| current == fingerprint)
        };
        if current.is_some_and(|current| is_rewritten(&current.spot.inode)) {
            return Ok(ListingCheck::AsListed);
        }
        let (None, Ok(directory)) = (fingerprint, Key::parse(key)) else {
            return Ok(match store.stat_version(key).await.map_err(store_error)? {
                None => ListingCheck::Deleted,
                Some(current) if current.fingerprint.as_ref() == fingerprint => ListingCheck::AsListed,
                Some(current) => ListingCheck::Replaced(current),
            });
        };
        let listed = store.list_versions(&directory, None, SAMPLED_OBJECTS).await.map_err(store_error)?.objects;
        let folder_marker = format!("{}{FOLDER_SUFFIX}", directory.to_file());
        let keys = listed.iter().map(|object| object.key.as_str()).chain([folder_marker.as_str()]);
        let lookups: Vec<_> = keys.map(|key| store.stat_version(key)).collect();
        let exists = stream::iter(lookups).buffered(CONCURRENT_LOOKUPS).try_any(|found| async move { found.is_some() });
        Ok(if exists.await.map_err(store_error)? { ListingCheck::AsListed } else { ListingCheck::Deleted })
    }

    /// Returns the inode at a key, and whether the key lies in a fully loaded directory that lacks it.
    fn namespace_state(&self, mount: MountId, key: &Key) -> (Option<std::sync::Arc<meta::Inode>>, bool) {
        let resolve = |read: &dyn meta::Read| {
            let root = meta::mount(read, mount)?.map(|mount| mount.path.clone());
            let path = root.and_then(|root| types::GfsPath::parse(&format!("{root}/{key}")).ok());
            Ok(path.map(|path| meta::resolve(read, &meta::Caller::system(), &path)).transpose()?.and_then(Result::ok))
        };
        let Ok(Some(resolved)) = self.shared.read_any(resolve) else { return (None, false) };
        let last = &resolved.last().inode;
        match resolved.missing.is_empty() {
            true => (Some(last.clone()), false),
            false => (None, last.directory().is_some_and(|directory| directory.loaded)),
        }
    }
}

/// An entry of a listing.
pub trait ListingEntry: Sync {
    fn key(&self) -> &str;
    fn fingerprint(&self) -> Option<&Fingerprint>;
    fn replace(&mut self, current: ObjectVersion);
}

impl ListingEntry for ObjectInfo {
    fn key(&self) -> &str {
        self.key.as_str()
    }
    fn fingerprint(&self) -> Option<&Fingerprint> {
        self.fingerprint.as_ref()
    }
    fn replace(&mut self, current: ObjectVersion) {
        self.length = current.length;
        self.mtime_ns = current.mtime_ns;
        self.fingerprint = current.fingerprint;
    }
}

impl ListingEntry for ObjectVersion {
    fn key(&self) -> &str {
        &self.key
    }
    fn fingerprint(&self) -> Option<&Fingerprint> {
        self.fingerprint.as_ref()
    }
    fn replace(&mut self, current: ObjectVersion) {
        *self = current;
    }
}
