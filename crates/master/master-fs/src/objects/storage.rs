//! Reports how a bucket stores objects: their storage classes, and the KMS key of new ones. It sends no request.

use crate::FileSystem;
use master_shared::error::Error;
use meta::{Headers, Status};

impl FileSystem {
    /// Returns the storage class and restore status that the store last reported for a file, as S3's headers.
    pub fn storage_headers(&self, status: &Status) -> Option<Headers> {
        let version = status.spot.inode.file()?.fingerprint.as_ref()?;
        let store = self.stores.get(status.spot.mount).ok()?;
        store.as_object_store()?.storage_headers(&status.spot.key, version)
    }

    /// Returns whether the mount of an entry encrypts new objects with this KMS key.
    pub fn uses_kms_key(&self, status: &Status, key_id: &str) -> Result<bool, Error> {
        let store = self.stores.get(status.spot.mount)?;
        Ok(store.as_object_store().is_some_and(|bucket| bucket.uses_kms_key(key_id)))
    }
}
