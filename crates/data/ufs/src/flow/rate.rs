//! Estimates the rate of one connection from the bodies that have arrived last.
//!
//! A sample of the controller lasts several response times, which is too long for the first file from a late store.

use std::time::Duration;

/// Fewer bytes may arrive in one burst on any link.
const BYTES_MIN: u64 = 128 << 10;
/// Beyond this many bytes, the earlier ones lose half of their weight. A new connection doubles its rate with each
/// round trip, so a longer memory would lag far behind it.
const BYTES_MAX: u64 = 512 << 10;
/// A shorter time says only that the bytes were already in the socket.
const TIME_MIN: Duration = Duration::from_millis(1);

#[derive(Default)]
pub(super) struct ConnectionRate {
    bytes: u64,
    time: Duration,
}

impl ConnectionRate {
    /// Records a chunk that came `time` after the previous one of its body. That includes any wait for the consumer,
    /// because the socket fills meanwhile.
    pub fn record(&mut self, bytes: u64, time: Duration) {
        self.bytes += bytes;
        self.time += time;
        while self.bytes > BYTES_MAX {
            self.bytes /= 2;
            self.time /= 2;
        }
    }

    /// Returns the rate, or zero if it is unknown.
    pub fn bytes_per_s(&self) -> f64 {
        if self.bytes < BYTES_MIN {
            return 0.0;
        }
        self.bytes as f64 / self.time.max(TIME_MIN).as_secs_f64()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rate_ignores_a_first_burst_and_follows_a_change() {
        let mut rate = ConnectionRate::default();
        rate.record(100_000, Duration::ZERO);
        assert!(rate.bytes_per_s() < 1.0);
        for milliseconds in [1, 100, 10] {
            for _ in 0..50 {
                rate.record(100_000, Duration::from_millis(milliseconds));
            }
            let ratio = rate.bytes_per_s() / (1e8 / milliseconds as f64);
            assert!((0.99..1.01).contains(&ratio), "{ratio} times the rate at {milliseconds} ms a chunk");
        }
    }
}
