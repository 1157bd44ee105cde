//! Fetches the rate limits in force, with their usage.

use crate::{FileSystem, Result};
use proto::admin::{GetRatesRequest, RateRow};
use std::time::Duration;

/// One rate limit and its usage since the limit was set or the leader changed. Amounts are bytes or requests.
#[derive(Clone, PartialEq, Debug)]
#[non_exhaustive]
pub struct RateStatus {
    /// The namespace's path, or `None` for a limit of the whole cluster.
    pub path: Option<String>,
    /// `bandwidth`, `requests`, `store-bandwidth` or `store-requests`.
    pub kind: String,
    /// The limit.
    pub limit_per_second: u64,
    /// The average of the last five seconds.
    pub current_per_second: f64,
    /// The amount that the limit has admitted.
    pub total: u64,
    /// The time during which the limit delayed at least one caller.
    pub throttled: Duration,
}

impl FileSystem {
    /// Returns the rate limits in force. Errors: Unimplemented if the master is older than rate limits.
    pub async fn rates(&self) -> Result<Vec<RateStatus>> {
        let response = self.shared.master.call("report", "rates", GetRatesRequest {}).await?;
        Ok(response.rates.into_iter().map(from_wire).collect())
    }
}

fn from_wire(row: RateRow) -> RateStatus {
    let RateRow { path, kind, limit_per_second, current_per_second, total, throttled_ms } = row;
    let throttled = Duration::from_millis(throttled_ms);
    RateStatus { path, kind, limit_per_second, current_per_second, total, throttled }
}
