//! Reports how the mounted stores differ from Amazon S3.

use crate::{FileSystem, Result};
use proto::admin::{ListStoreQuirksRequest, StoreQuirksEntry};
use types::Quirks;

/// The quirks that one store's responses have revealed.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct StoreQuirks {
    /// The mount point.
    pub path: String,
    pub ufs_uri: String,
    pub quirks: Quirks,
}

impl FileSystem {
    /// Lists the stores with recorded quirks. Errors: as [`FileSystem::check_stores`].
    pub async fn store_quirks(&self) -> Result<Vec<StoreQuirks>> {
        let response = self.shared.master.call("list", "the quirks of stores", ListStoreQuirksRequest {}).await?;
        let convert = |StoreQuirksEntry { path, ufs_uri, quirks }| StoreQuirks {
            path,
            ufs_uri,
            quirks: Quirks::from_bits(quirks),
        };
        Ok(response.stores.into_iter().map(convert).collect())
    }
}
