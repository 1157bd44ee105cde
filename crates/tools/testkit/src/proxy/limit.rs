//! A bandwidth limit, for one connection or for all together.

use parking_lot::Mutex;
use std::time::Duration;
use tokio::time::Instant;

/// Maximum idle time that a sender may make up for with a burst. Timers have millisecond resolution, and oversleeping
/// must not reduce the bandwidth.
const CREDIT: Duration = Duration::from_millis(5);
/// The longest oversleeping that a link makes up for. A real link keeps sending while this process waits for a core.
const OVERSLEEP_MAX: Duration = Duration::from_millis(200);

/// The amount to send at a time under a limit: the data of `time_slice`, within the given sizes.
pub(super) struct Chunks {
    time_slice: Duration,
    bytes_min: usize,
    bytes_max: usize,
}

/// Connections take turns on a shared link. Short turns let a small request pass many large ones.
pub(super) const LINK_CHUNKS: Chunks =
    Chunks { time_slice: Duration::from_millis(1), bytes_min: 4 << 10, bytes_max: usize::MAX };
/// A connection's own limit delays no other. Large chunks save CPU time with hundreds of connections.
pub(super) const CONNECTION_CHUNKS: Chunks =
    Chunks { time_slice: Duration::from_millis(16), bytes_min: 16 << 10, bytes_max: 64 << 10 };

/// A rate limiter. In any period `t`, all senders together send at most `rate × (t + CREDIT)` bytes, apart from
/// those with which a link makes up for oversleeping.
pub(super) struct Limit(Mutex<State>);

struct State {
    bytes_per_s: Option<u64>,
    /// The time at which all bytes accepted so far will have been sent.
    free_at: Instant,
    /// Further credit, until a sender has to wait again.
    overslept: Duration,
    oversleep_max: Duration,
}

impl Limit {
    pub(super) fn new(bytes_per_s: Option<u64>) -> Limit {
        Limit(Mutex::new(State::new(bytes_per_s, Instant::now())))
    }

    /// Like [`Limit::new`], but keeps its rate on a busy machine.
    pub(super) fn link(bytes_per_s: u64) -> Limit {
        Limit(Mutex::new(State { oversleep_max: OVERSLEEP_MAX, ..State::new(Some(bytes_per_s), Instant::now()) }))
    }

    pub(super) fn set(&self, bytes_per_s: Option<u64>) {
        self.0.lock().bytes_per_s = bytes_per_s;
    }

    /// Returns the number of bytes to send at a time, which is `usize::MAX` without a limit.
    pub(super) fn chunk_bytes(&self, chunks: &Chunks) -> usize {
        let Some(bytes_per_s) = self.0.lock().bytes_per_s else { return usize::MAX };
        let slice_bytes = u128::from(bytes_per_s) * chunks.time_slice.as_micros() / 1_000_000;
        usize::try_from(slice_bytes).unwrap_or(usize::MAX).clamp(chunks.bytes_min, chunks.bytes_max)
    }

    /// Waits until the limit allows `bytes` to be sent.
    pub(super) async fn throttle(&self, bytes: usize) {
        let now = Instant::now();
        let wait = self.0.lock().reserve(bytes, now);
        if !wait.is_zero() {
            tokio::time::sleep(wait).await;
            let mut state = self.0.lock();
            state.overslept = now.elapsed().saturating_sub(wait).min(state.oversleep_max);
        }
    }
}

impl State {
    fn new(bytes_per_s: Option<u64>, now: Instant) -> State {
        State { bytes_per_s, free_at: now, overslept: Duration::ZERO, oversleep_max: Duration::ZERO }
    }

    fn reserve(&mut self, bytes: usize, now: Instant) -> Duration {
        let Some(bytes_per_s) = self.bytes_per_s else { return Duration::ZERO };
        let credit = CREDIT + self.overslept;
        let start = now.checked_sub(credit).map_or(self.free_at, |earliest| self.free_at.max(earliest));
        self.free_at = start + transfer_time(bytes as u64, bytes_per_s);
        if self.free_at > now {
            self.overslept = Duration::ZERO;
        }
        self.free_at.saturating_duration_since(now)
    }
}

pub(super) fn transfer_time(bytes: u64, bytes_per_s: u64) -> Duration {
    let duration_ns = (u128::from(bytes) * 1_000_000_000).div_ceil(u128::from(bytes_per_s.max(1)));
    Duration::from_nanos(u64::try_from(duration_ns).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn throughput_matches_the_rate() {
        let start = Instant::now();
        let mut state = State::new(Some(1_000_000), start);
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
        let mut state = State::new(Some(1_000_000), start);
        let later = start + Duration::from_secs(60);
        assert_eq!(state.reserve(5000, later), Duration::ZERO);
        assert_eq!(state.reserve(5000, later), Duration::from_millis(5));
    }
}
