//! Receives the rate limits from the leader, and reserves from its buckets.

use super::MasterLink;
use proto::internal::{RateTable, ReserveRateRequest};
use std::time::Duration;
use tokio::time::timeout;
use types::{MountId, RateKind};
use ufs::{RateCoordinator, RateKey, RateLimits};

/// How long limited traffic waits for the leader before it continues at this worker's share. It outlasts a failover.
const RESERVE_TIMEOUT: Duration = Duration::from_secs(3);

#[tonic::async_trait]
impl RateCoordinator for MasterLink {
    async fn reserve(&self, key: RateKey, amount: u64) -> Option<Duration> {
        let verb = "reserve a part of a rate limit";
        let mount = key.mount.map(|mount| mount.0);
        let message = ReserveRateRequest { mount, kind: key.kind.name().to_owned(), amount };
        let call = self.call(verb, &message, |mut client, request| async move { client.reserve_rate(request).await });
        let response = timeout(RESERVE_TIMEOUT, Box::pin(call)).await.ok()?.ok()?;
        Some(Duration::from_micros(response.delay_us))
    }
}

/// Applies the limits of a heartbeat response. Kinds that only a later release knows are ignored.
pub fn apply_table(rates: &RateLimits, table: &RateTable) {
    let limits = table.limits.iter().filter_map(|limit| {
        let key = RateKey { mount: limit.mount.map(MountId), kind: RateKind::from_name(&limit.kind)? };
        Some((key, limit.per_second))
    });
    rates.set(&limits.collect(), table.worker_count);
}
