//! Bounds the warming tasks in flight under a rate limit on the store, because readers' misses queue behind them.

use master_shared::Shared;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::task::coop::unconstrained;
use types::{MountId, RateKind};

/// The tasks in flight need at most this long of the limit.
const WINDOW_US: u32 = 100_000;

/// Has one permit for each microsecond of [`WINDOW_US`] that no task has taken.
pub struct StoreWindow(Semaphore);

impl Default for StoreWindow {
    fn default() -> StoreWindow {
        StoreWindow(Semaphore::new(WINDOW_US as usize))
    }
}

impl StoreWindow {
    /// Waits until a fetch of `bytes` fits into the window. Callers keep their order. Cancel-safe.
    pub async fn enter(&self, shared: &Shared, mount: MountId, bytes: u64) -> Option<SemaphorePermit<'_>> {
        let cost_us = |kind: RateKind, amount: u64| {
            let per_second = shared.rates.limits.per_second(mount, kind);
            per_second.map_or(0, |per_second| amount.saturating_mul(1_000_000) / per_second.max(1))
        };
        let longest_us = cost_us(RateKind::StoreBandwidth, bytes).max(cost_us(RateKind::StoreRequests, 1));
        let permits = u32::try_from(longest_us).unwrap_or(WINDOW_US).min(WINDOW_US);
        unconstrained(self.0.acquire_many(permits)).await.ok()
    }
}
