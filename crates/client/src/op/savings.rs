//! Fetches the savings report.

use crate::{FileSystem, Result};
use proto::admin::{GetZonesRequest, GetZonesResponse, SavingsRequest, SavingsResponse};
use std::time::Duration;

impl FileSystem {
    /// Returns usage and estimated costs for the period that ends now. Errors: Invalid above 366 days.
    pub async fn savings(&self, period: Duration) -> Result<SavingsResponse> {
        let period_ms = u64::try_from(period.as_millis()).unwrap_or(u64::MAX).max(1);
        self.shared.master.call("report", "savings", SavingsRequest { period_ms }).await
    }

    /// Returns the zones, and the bytes that crossed them in the period that ends now.
    #[doc(hidden)]
    pub async fn zones(&self, period: Duration) -> Result<GetZonesResponse> {
        let period_ms = u64::try_from(period.as_millis()).unwrap_or(u64::MAX).max(1);
        self.shared.master.call("report", "zones", GetZonesRequest { period_ms }).await
    }
}
