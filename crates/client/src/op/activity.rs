//! Fetches the recent reads by directory and user.

use crate::{FileSystem, Result};
use proto::admin::{GetActivityReportRequest, GetActivityReportResponse, GetActivityRequest, GetActivityResponse};
use std::time::Duration;
use types::ErrorKind;

impl FileSystem {
    /// Returns the activity in the period that ends now, or in the leader's whole history. Only a superuser gets that
    /// of other users. Errors: Invalid above five minutes; Unimplemented by a master before 0.5.0.
    #[doc(hidden)]
    pub async fn activity(&self, period: Option<Duration>) -> Result<GetActivityResponse> {
        self.shared.master.call("report", "recent reads", GetActivityRequest { period_ms: period_ms(period) }).await
    }

    /// Works like [`FileSystem::activity`], and adds the reads that waited unless the leader is older than 0.7.0.
    #[doc(hidden)]
    pub async fn activity_report(&self, period: Option<Duration>) -> Result<GetActivityReportResponse> {
        let request = GetActivityReportRequest { period_ms: period_ms(period) };
        match self.shared.master.call("report", "recent reads", request).await {
            Err(error) if error.kind() == ErrorKind::Unimplemented => {
                let activity = Some(self.activity(period).await?);
                Ok(GetActivityReportResponse { activity, ..GetActivityReportResponse::default() })
            }
            response => response,
        }
    }
}

fn period_ms(period: Option<Duration>) -> u64 {
    period.map_or(0, |period| u64::try_from(period.as_millis()).unwrap_or(u64::MAX).max(1))
}
