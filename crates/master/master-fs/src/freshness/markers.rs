//! Tracks which directories have a marker.
//!
//! In a bucket, the marker of a stored directory is the object `dir/`. The leader learns of it from listings and
//! lookups, and keeps that knowledge only in memory. Any other directory has a marker unless it is implicit.

use super::bound::Bound;
use super::renew::Renewal;
use crate::FileSystem;
use master_shared::error::Error;
use master_ufs::stores::store_error;
use meta::{Headers, Mount, Status};
use std::sync::Arc;
use types::{InodeId, Monotonic};
use ufs::{Key, UnderStore};

/// The state of one directory's marker in the store.
#[derive(Clone, Default)]
pub struct Marker {
    /// The time at which the request was sent to the store.
    pub(super) at: Monotonic,
    /// `None` if a listing, which can lag, has contradicted the previous state.
    pub(super) exists: Option<bool>,
    /// Known only from a lookup.
    pub(super) headers: Option<Arc<Headers>>,
}

impl FileSystem {
    /// Returns the store of a mount, unless it has real directories.
    pub async fn bucket(&self, mount: &Mount) -> Result<Option<Arc<dyn UnderStore>>, Error> {
        if mount.has_modes() {
            return Ok(None);
        }
        let store = self.stores.get(mount.id)?;
        let has_directories = store.detect_capabilities().await.map_err(store_error)?.directories;
        Ok((!has_directories).then_some(store))
    }

    /// Returns the bucket that can hold the marker of a directory. The root of a mount has no key there.
    pub async fn marker_store(&self, directory: &Status) -> Result<Option<Arc<dyn UnderStore>>, Error> {
        let is_stored = directory.spot.inode.is_in_store() && directory.spot.path != directory.mount.path;
        if is_stored { self.bucket(&directory.mount).await } else { Ok(None) }
    }

    /// Returns whether the store has the marker of a directory, if that is known within the bound.
    pub fn known_marker(&self, directory: InodeId, bound: Bound) -> Option<bool> {
        self.checks.marker(directory).filter(|marker| bound.accepts(marker.at))?.exists
    }

    /// Returns the headers of a directory's marker, or `None` if it has no marker. They may be empty unless the caller
    /// `needs_headers`. Cost: one lookup in the store, unless the answer is known within the bound.
    pub async fn marker(
        &self,
        directory: &Status,
        bound: Bound,
        needs_headers: bool,
    ) -> Result<Option<Headers>, Error> {
        let (inode, extension) = (directory.spot.inode.id, directory.spot.inode.extension());
        if extension.headers.is_some() {
            return Ok(extension.headers.clone());
        }
        let Some(store) = self.marker_store(directory).await? else {
            return Ok((!extension.implicit).then(Headers::new));
        };
        let known = self.checks.marker(inode).unwrap_or_default();
        let is_complete = known.exists.is_some_and(|exists| !exists || !needs_headers || known.headers.is_some());
        let last_known = || {
            let exists = known.exists.unwrap_or(!extension.implicit);
            exists.then(|| known.headers.as_deref().cloned().unwrap_or_default())
        };
        if is_complete && bound.accepts(known.at) {
            return Ok(last_known());
        }
        let lookup = self.look_up_marker(&*store, directory);
        if bound.since.is_some() && !bound.tolerates_failure() {
            return lookup.await;
        }
        let found = self.recheck_or_serve_stale(directory, Renewal::Inode(inode), lookup).await?;
        Ok(found.unwrap_or_else(last_known))
    }

    /// Records that this master has just written or deleted a marker, or changed its tags.
    pub fn record_marker(&self, directory: InodeId, exists: bool) {
        let marker = Marker { at: self.checks.now(self.shared()), exists: Some(exists), headers: None };
        self.checks.update_marker(directory, marker.at, |_| marker);
    }

    pub(super) fn record_listed_marker(&self, directory: InodeId, exists: bool, at: Monotonic, may_lag: bool) {
        self.checks.update_marker(directory, at, |known| {
            let is_in_doubt = may_lag && known.is_some_and(|known| known.exists != Some(exists));
            Marker { at, exists: (!is_in_doubt).then_some(exists), headers: None }
        });
    }

    async fn look_up_marker(&self, store: &dyn UnderStore, directory: &Status) -> Result<Option<Headers>, Error> {
        let key =
            Key::parse(&directory.spot.key).map_err(|error| Error::invalid_key(error.reason(), error.to_string()))?;
        let at = self.checks.now(self.shared());
        let headers = match store.headers(&key, None).await {
            Err(error) if error.is_not_found() => None,
            headers => Some(headers.map_err(store_error)?),
        };
        let marker = Marker { at, exists: Some(headers.is_some()), headers: headers.clone().map(Arc::new) };
        self.checks.update_marker(directory.spot.inode.id, at, |_| marker);
        Ok(headers)
    }
}
