//! Rate limit for background IO.

use tokio::time::{Instant, sleep_until};
use types::{Monotonic, Pacer};

/// A limit on the average transfer rate.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RateLimit {
    /// `None` means unlimited.
    pub bytes_per_s: Option<u64>,
}

impl RateLimit {
    /// Returns a limiter that starts counting now.
    pub(super) fn limiter(self) -> RateLimiter {
        RateLimiter { limit: self, started: Instant::now(), pacer: Pacer::default() }
    }
}

/// Enforces a [`RateLimit`] on one transfer.
pub(super) struct RateLimiter {
    limit: RateLimit,
    started: Instant,
    pacer: Pacer,
}

impl RateLimiter {
    /// Accounts for `bytes` that were just transferred, and waits until the next transfer may start.
    pub(super) async fn throttle(&mut self, bytes: u64) {
        if let Some(rate) = self.limit.bytes_per_s.filter(|_| bytes > 0) {
            let now = Monotonic(self.started.elapsed());
            self.pacer.spend(bytes, rate, now);
            sleep_until(self.started + now.0 + self.pacer.backlog(now)).await;
        }
    }
}
