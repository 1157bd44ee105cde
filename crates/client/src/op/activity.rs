//! Fetches the recent reads by directory and user.

use crate::{FileSystem, Result};
use proto::admin::{GetActivityRequest, GetActivityResponse};
use std::time::Duration;

impl FileSystem {
    /// Returns the activity in the period that ends now, or in the leader's whole history. Only a superuser gets that
    /// of other users. Errors: Invalid above five minutes; Unimplemented by a master before 0.5.0.
    #[doc(hidden)]
    pub async fn activity(&self, period: Option<Duration>) -> Result<GetActivityResponse> {
        let period_ms = period.map_or(0, |period| u64::try_from(period.as_millis()).unwrap_or(u64::MAX).max(1));
        self.shared.master.call("report", "recent reads", GetActivityRequest { period_ms }).await
    }
}
