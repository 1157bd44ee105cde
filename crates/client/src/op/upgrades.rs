//! Shows and ends the hold on the feature level, for `fsadmin`. These calls are not part of the stable API.

use crate::{FileSystem, Result};
use proto::admin::{FinalizeUpgradeRequest, GetUpgradeRequest, GetUpgradeResponse};

impl FileSystem {
    #[doc(hidden)]
    pub async fn upgrade_status(&self) -> Result<GetUpgradeResponse> {
        self.shared.master.call("read", "the feature level", GetUpgradeRequest {}).await
    }

    /// Returns the new feature level.
    #[doc(hidden)]
    pub async fn finalize_upgrade(&self) -> Result<u32> {
        Ok(self.shared.master.call("finalize", "the upgrade", FinalizeUpgradeRequest {}).await?.feature_level)
    }
}
