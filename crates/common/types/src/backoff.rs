//! Exponential backoff. Computes delays only: the caller sleeps and decides when to give up.

use std::time::Duration;

/// A delay that starts at `first` and doubles with each retry, up to `max`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Backoff {
    first: Duration,
    max: Duration,
}

impl Backoff {
    pub const fn new(first: Duration, max: Duration) -> Backoff {
        Backoff { first, max }
    }

    /// Returns `min(first * 2^retry, max)`. Retries count from 0; the factor saturates at `u32::MAX`.
    pub fn delay(self, retry: u32) -> Duration {
        self.first.saturating_mul(2u32.saturating_pow(retry)).min(self.max)
    }

    /// Returns between half and all of [`Backoff::delay`], chosen by `random`. 0 gives the full delay.
    pub fn jittered(self, retry: u32, random: u64) -> Duration {
        let full = self.delay(retry);
        let half_ns = u64::try_from(full.as_nanos() / 2).unwrap_or(u64::MAX);
        full - Duration::from_nanos(random % half_ns.saturating_add(1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_millis(300));

    #[test]
    fn delay_doubles_up_to_the_maximum() {
        let delays = [0, 1, 2, 3, 32, u32::MAX].map(|retry| BACKOFF.delay(retry).as_millis());
        assert_eq!(delays, [50, 100, 200, 300, 300, 300]);
    }

    #[test]
    fn jitter_removes_at_most_half_of_the_delay() {
        let delays = [0, 25_000_000, 50_000_000, 50_000_001].map(|random| BACKOFF.jittered(1, random).as_millis());
        assert_eq!(delays, [100, 75, 50, 100]);
    }

    #[test]
    fn extreme_durations_do_not_overflow() {
        assert_eq!(Backoff::new(Duration::ZERO, Duration::ZERO).jittered(9, u64::MAX), Duration::ZERO);
        assert_eq!(Backoff::new(Duration::MAX, Duration::MAX).jittered(u32::MAX, 0), Duration::MAX);
    }
}
