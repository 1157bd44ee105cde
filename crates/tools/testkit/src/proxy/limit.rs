//! A bandwidth limit, for one connection or for all together.

use parking_lot::Mutex;
use std::time::Duration;
use tokio::time::Instant;

/// Maximum idle time that a sender may make up for with a burst. Timers have millisecond resolution, and oversleeping
/// must not reduce the bandwidth.
const CREDIT: Duration = Duration::from_millis(5);

/// How long one connection may send before the next gets its turn.
const TIME_SLICE: Duration = Duration::from_millis(1);
const CHUNK_BYTES_MIN: usize = 16 << 10;

/// A rate limiter. In any period `t`, all senders together send at most `rate × (t + CREDIT)` bytes.
pub(super) struct Limit(Mutex<State>);

struct State {
    bytes_per_s: Option<u64>,
    /// The time at which all bytes accepted so far will have been sent.
    free_at: Instant,
}

impl Limit {
    pub(super) fn new(bytes_per_s: Option<u64>) -> Limit {
        Limit(Mutex::new(State { bytes_per_s, free_at: Instant::now() }))
    }

    pub(super) fn set(&self, bytes_per_s: Option<u64>) {
        self.0.lock().bytes_per_s = bytes_per_s;
    }

    /// Returns the number of bytes to send at a time. Without a limit, that is `largest`. With one, it is about one
    /// [`TIME_SLICE`] of data, so that connections alternate and each sleep is long enough to justify a timer.
    pub(super) fn chunk_bytes(&self, largest: usize) -> usize {
        let Some(bytes_per_s) = self.0.lock().bytes_per_s else { return largest };
        let slice_bytes = u128::from(bytes_per_s) * TIME_SLICE.as_micros() / 1_000_000;
        usize::try_from(slice_bytes).map_or(largest, |slice_bytes| slice_bytes.clamp(CHUNK_BYTES_MIN, largest))
    }

    /// Waits until the limit allows `bytes` to be sent.
    pub(super) async fn throttle(&self, bytes: usize) {
        let wait = self.0.lock().reserve(bytes, Instant::now());
        if !wait.is_zero() {
            tokio::time::sleep(wait).await;
        }
    }
}

impl State {
    fn reserve(&mut self, bytes: usize, now: Instant) -> Duration {
        let Some(bytes_per_s) = self.bytes_per_s else { return Duration::ZERO };
        let duration_ns = (bytes as u128 * 1_000_000_000).div_ceil(u128::from(bytes_per_s.max(1)));
        let duration = Duration::from_nanos(u64::try_from(duration_ns).unwrap_or(u64::MAX));
        let start = now.checked_sub(CREDIT).map_or(self.free_at, |earliest| self.free_at.max(earliest));
        self.free_at = start + duration;
        self.free_at.saturating_duration_since(now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn throughput_matches_the_rate() {
        let start = Instant::now();
        let mut state = State { bytes_per_s: Some(1_000_000), free_at: start };
        // Three senders each oversleep by a millisecond, and their total still matches the rate.
        let mut clocks = [start; 3];
        for turn in 0..3000 {
            let sender = turn % 3;
            clocks[sender] += state.reserve(1000, clocks[sender]) + Duration::from_millis(1);
        }
        let took = clocks.iter().max().expect("three senders").duration_since(start).as_secs_f64();
        assert!((2.99..3.02).contains(&took), "3 MB at 1 MB/s took {took} s");
    }

    #[test]
    fn burst_after_idle_time_is_limited_to_the_credit() {
        let start = Instant::now();
        let mut state = State { bytes_per_s: Some(1_000_000), free_at: start };
        let later = start + Duration::from_secs(60);
        assert_eq!(state.reserve(5000, later), Duration::ZERO);
        assert_eq!(state.reserve(5000, later), Duration::from_millis(5));
    }
}
