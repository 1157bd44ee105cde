//! One rate limit on one server: its bucket, the server's reserved credit and the queue of callers.

use super::{RateCoordinator, RateKey};
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};
use types::{Monotonic, Pacer};

/// How far the traffic may run ahead of its limit. This absorbs the round trip to the leader and late timers.
const BURST: Duration = Duration::from_millis(100);
/// The smallest reservation is this fraction of a second's amount, which bounds the calls to the leader.
const RESERVATIONS_PER_SECOND: u64 = 50;
/// How long a server uses its own bucket after the coordinator has not responded.
const COORDINATOR_RETRY: Duration = Duration::from_secs(5);
/// The period over which the current rate is averaged.
const RATE_WINDOW: Duration = Duration::from_secs(5);

/// Enforces one value of a limit. A new value gets a new limiter.
pub struct RateLimiter {
    key: RateKey,
    per_second: u64,
    coordinator: Option<Arc<dyn RateCoordinator>>,
    server_count: AtomicU64,
    created_at: Instant,
    bucket: Mutex<Bucket>,
    /// The fair lock is the queue. Only its holder reserves and sleeps.
    credit: tokio::sync::Mutex<Credit>,
    is_retired: watch::Sender<bool>,
    /// The end of the latest delay that this limit has imposed.
    delayed_until: Mutex<Option<Instant>>,
}

/// The reservations from a bucket since its limit was set.
#[derive(Clone, Copy, Default, PartialEq, Debug)]
pub struct RateUsage {
    pub total: u64,
    pub current_per_second: f64,
    /// The time during which at least one caller had to wait.
    pub throttled: Duration,
}

#[derive(Default)]
struct Bucket {
    pacer: Pacer,
    total: u64,
    throttled: Duration,
    /// The reservations of the last [`RATE_WINDOW`], and those that are not due yet.
    recent: VecDeque<Reservation>,
}

struct Reservation {
    due: Monotonic,
    amount: u64,
}

struct Credit {
    amount: u64,
    usable_at: Instant,
    next_coordinator_call: Instant,
}

impl RateLimiter {
    pub(super) fn new(key: RateKey, per_second: u64, coordinator: Option<Arc<dyn RateCoordinator>>) -> RateLimiter {
        let now = Instant::now();
        RateLimiter {
            key,
            per_second,
            coordinator,
            server_count: AtomicU64::new(1),
            created_at: now,
            bucket: Mutex::default(),
            credit: tokio::sync::Mutex::new(Credit { amount: 0, usable_at: now, next_coordinator_call: now }),
            is_retired: watch::Sender::new(false),
            delayed_until: Mutex::default(),
        }
    }

    pub fn key(&self) -> RateKey {
        self.key
    }

    pub fn per_second(&self) -> u64 {
        self.per_second
    }

    /// Takes `amount` from this server's bucket, and returns the delay before it may be used.
    pub fn reserve(&self, amount: u64) -> Duration {
        // A single request passes at once, however low the limit is.
        let burst = BURST.max(Duration::from_nanos(1_000_000_000 / self.per_second.max(1)));
        let mut bucket = self.bucket.lock();
        let now = Monotonic(self.created_at.elapsed());
        let earlier_delay = bucket.pacer.backlog(now).saturating_sub(burst);
        bucket.pacer.spend(amount, self.per_second, now);
        let delay = bucket.pacer.backlog(now).saturating_sub(burst);
        bucket.total = bucket.total.saturating_add(amount);
        bucket.throttled = bucket.throttled.saturating_add(delay.saturating_sub(earlier_delay));
        while bucket.recent.front().is_some_and(|oldest| now - oldest.due >= RATE_WINDOW) {
            bucket.recent.pop_front();
        }
        bucket.recent.push_back(Reservation { due: now + delay, amount });
        self.record_delay(delay);
        delay
    }

    /// Returns whether this limit has delayed a caller in the `period` that ends now.
    pub fn has_delayed_within(&self, period: Duration) -> bool {
        self.delayed_until.lock().is_some_and(|until| until.elapsed() <= period)
    }

    fn record_delay(&self, delay: Duration) {
        if !delay.is_zero() {
            *self.delayed_until.lock() = Instant::now().checked_add(delay);
        }
    }

    pub fn usage(&self) -> RateUsage {
        let bucket = self.bucket.lock();
        let now = Monotonic(self.created_at.elapsed());
        let recent = bucket.recent.iter().filter(|it| it.due <= now && now - it.due < RATE_WINDOW);
        let amount = recent.map(|it| it.amount).fold(0, u64::saturating_add);
        let current_per_second = amount as f64 / RATE_WINDOW.as_secs_f64();
        RateUsage { total: bucket.total, current_per_second, throttled: bucket.throttled }
    }

    pub(super) fn set_server_count(&self, server_count: u64) {
        self.server_count.store(server_count.max(1), Ordering::Relaxed);
    }

    pub(super) fn retire(&self) {
        self.is_retired.send_replace(true);
    }

    /// Waits for `amount`. Returns false if the limit is changed or lifted first.
    pub(super) async fn acquire(&self, amount: u64) -> bool {
        let mut is_retired = self.is_retired.subscribe();
        let retired = async move { is_retired.wait_for(|is_retired| *is_retired).await.is_ok() };
        tokio::select! {
            biased;
            () = self.take_credit(amount) => true,
            _ = retired => false,
        }
    }

    /// A cancelled caller leaves its reservation to the next one.
    async fn take_credit(&self, amount: u64) {
        let mut credit = self.credit.lock().await;
        if credit.amount < amount {
            let wanted = (amount - credit.amount).max(self.per_second / RESERVATIONS_PER_SECOND);
            let delay = self.reserve_in_cluster(&mut credit, wanted).await;
            self.record_delay(delay);
            credit.amount += wanted;
            credit.usable_at = Instant::now() + delay;
        }
        if credit.usable_at > Instant::now() {
            sleep_until(credit.usable_at).await;
        }
        credit.amount -= amount;
    }

    async fn reserve_in_cluster(&self, credit: &mut Credit, amount: u64) -> Duration {
        if let Some(coordinator) = &self.coordinator
            && credit.next_coordinator_call <= Instant::now()
        {
            if let Some(delay) = coordinator.reserve(self.key, amount).await {
                return delay;
            }
            credit.next_coordinator_call = Instant::now() + COORDINATOR_RETRY;
        }
        self.reserve(amount.saturating_mul(self.server_count.load(Ordering::Relaxed)))
    }
}
