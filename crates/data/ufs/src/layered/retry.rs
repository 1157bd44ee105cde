//! Retry policy: attempt limits, retry budget and backoff.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::OwnedRwLockWriteGuard;
use tokio::time::Instant;
use types::Entropy;

/// Cost of one retry in tokens, where a success earns one token. Once the budget is exhausted, this allows one retry
/// per ten successes.
const RETRY_COST: u64 = 10;
/// Capacity of the budget: 100 consecutive retries.
const BUDGET_MAX: u64 = 100 * RETRY_COST;
/// The longest `Retry-After` that is honoured.
const REQUESTED_PAUSE_MAX: Duration = Duration::from_secs(10);

/// The attempts made so far at one request.
pub(super) struct Attempts {
    /// The attempts of the retry period, including the current one.
    pub count: u32,
    /// The start of the retry period.
    pub started: Instant,
    /// The attempts that timed out and were cancelled.
    pub timeouts: u32,
    /// The attempts at a part that advanced for a long time, and then lost their connection.
    pub resets: u32,
    /// The link, if the part is sent alone. It is kept after a reset, when the next one is furthest away.
    pub link: Option<OwnedRwLockWriteGuard<()>>,
    /// The sum of the waits that ended in a timeout.
    pub silence: Duration,
    /// The most bytes that an attempt has sent.
    pub sent_bytes: u64,
    /// The `Retry-After` of the last response, or zero.
    pub requested_pause: Duration,
}

impl Attempts {
    /// Starts the first attempt.
    pub fn begin() -> Attempts {
        Attempts {
            count: 1,
            started: Instant::now(),
            timeouts: 0,
            resets: 0,
            link: None,
            silence: Duration::ZERO,
            sent_bytes: 0,
            requested_pause: Duration::ZERO,
        }
    }
}

/// A token bucket that keeps retries from multiplying the load on a failing store.
pub(super) struct RetryBudget(AtomicU64);

impl Default for RetryBudget {
    fn default() -> RetryBudget {
        RetryBudget(AtomicU64::new(BUDGET_MAX))
    }
}

impl RetryBudget {
    pub fn earn(&self) {
        self.update(|tokens| Some((tokens + 1).min(BUDGET_MAX)));
    }
    /// Pays for one retry. Returns false if the budget is exhausted.
    pub fn spend(&self) -> bool {
        self.update(|tokens| tokens.checked_sub(RETRY_COST))
    }
    fn update(&self, step: impl FnMut(u64) -> Option<u64>) -> bool {
        self.0.try_update(Ordering::Relaxed, Ordering::Relaxed, step).is_ok()
    }
}

/// The limit on retrying an operation.
#[derive(Clone, Copy, Debug)]
pub(super) enum RetryLimit {
    /// At most this many attempts, including the first. Retries stop when the budget is exhausted.
    Attempts(u32),
    /// Attempts may start within this time of the first. When the budget is exhausted, they use the maximum backoff.
    Within(Duration),
}

impl RetryLimit {
    /// Shortens the pause that a store has asked for, so that the next attempt still starts within the limit.
    pub fn bound_pause(self, requested: Duration, elapsed: Duration) -> Duration {
        let remaining = match self {
            RetryLimit::Attempts(_) => Duration::MAX,
            RetryLimit::Within(limit) => limit.saturating_sub(elapsed),
        };
        requested.min(REQUESTED_PAUSE_MAX).min(remaining)
    }
}

pub(super) struct Backoff {
    pub first: Duration,
    pub max: Duration,
    pub entropy: Arc<dyn Entropy>,
}

impl Backoff {
    /// Returns the delay before the next attempt, or `None` to stop retrying. `attempts` is the number made so far, at
    /// least 1, and `elapsed` is the time since the first one began.
    pub fn next_delay(
        &self,
        retry_limit: RetryLimit,
        attempts: u32,
        elapsed: Duration,
        budget: &RetryBudget,
    ) -> Option<Duration> {
        match retry_limit {
            RetryLimit::Attempts(max) => (attempts < max && budget.spend()).then(|| self.delay(attempts)),
            RetryLimit::Within(limit) => {
                // The caller of a read or an upload has no alternative, so an empty budget only slows its retries.
                let delay = self.delay(if budget.spend() { attempts } else { u32::MAX });
                (elapsed + delay < limit).then_some(delay)
            }
        }
    }

    /// Returns the exponential delay after `attempts` attempts, with jitter between half and all of it.
    fn delay(&self, attempts: u32) -> Duration {
        types::Backoff::new(self.first, self.max).jittered(attempts.saturating_sub(1), self.entropy.next_u64())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Fixed(u64);
    impl Entropy for Fixed {
        fn next_u64(&self) -> u64 {
            self.0
        }
    }

    #[test]
    fn delays_double_up_to_a_limit_and_are_jittered() {
        let delays = |random| {
            let (first, max) = (Duration::from_millis(100), Duration::from_millis(350));
            let backoff = Backoff { first, max, entropy: Arc::new(Fixed(random)) };
            [1, 2, 3, 40].map(|attempts| backoff.delay(attempts).as_millis())
        };
        assert_eq!(delays(0), [100, 200, 350, 350]);
        let jittered = delays(u64::MAX / 3);
        assert!(
            jittered.iter().zip(delays(0)).all(|(delay, full)| *delay >= full / 2 && *delay <= full),
            "{jittered:?}"
        );
    }

    #[test]
    fn exhausted_budget_stops_counted_retries_and_slows_timed_ones() {
        let (first, max) = (Duration::from_millis(100), Duration::from_secs(2));
        let backoff = Backoff { first, max, entropy: Arc::new(Fixed(0)) };
        let budget = RetryBudget::default();
        let next = |retry_limit, attempts, elapsed_s| {
            backoff
                .next_delay(retry_limit, attempts, Duration::from_secs(elapsed_s), &budget)
                .map(|delay| delay.as_millis())
        };
        let (counted, timed) = (RetryLimit::Attempts(4), RetryLimit::Within(Duration::from_secs(40)));
        assert_eq!((next(counted, 3, 100), next(counted, 4, 0)), (Some(400), None));
        assert_eq!((next(timed, 1, 0), next(timed, 100, 37), next(timed, 1, 40)), (Some(100), Some(2000), None));
        while budget.spend() {}
        assert_eq!((next(counted, 1, 0), next(timed, 1, 0), next(timed, 1, 39)), (None, Some(2000), None));
    }

    #[test]
    fn budget_is_exhausted_by_retries_and_refilled_by_successes() {
        let budget = RetryBudget::default();
        assert_eq!((0..1000).filter(|_| budget.spend()).count(), 100);
        (0..RETRY_COST).for_each(|_| budget.earn());
        assert!(budget.spend() && !budget.spend());
    }
}
