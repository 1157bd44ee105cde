//! When a resumable write streams, retries and publishes.

use crate::files::{FileError, Reason};
use std::time::Duration;
use types::Backoff;

/// Uncommitted sequential data starts to stream at this length.
pub const STREAM_AFTER_BYTES: u64 = 4 << 20;
/// After a stream has failed, data goes to the spool for this long before another one starts.
pub const STREAM_RETRY_DELAY: Duration = Duration::from_secs(5);
/// The delay between attempts to commit.
pub const RETRY: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(1));

/// An early commit starts this long before its interval ends, so that it is visible by then.
const EARLY_COMMIT_LEAD: Duration = Duration::from_millis(1500);
/// Each commit makes the store copy the whole file, so this length adds one more interval between early commits.
const BYTES_PER_INTERVAL: u64 = 256 << 20;

/// Returns how long the changes of an open file of `length` bytes wait for their commit.
pub fn commit_delay(interval: Duration, length: u64) -> Duration {
    let intervals = u32::try_from(1 + length / BYTES_PER_INTERVAL).unwrap_or(u32::MAX);
    interval.saturating_mul(intervals) - EARLY_COMMIT_LEAD.min(interval / 4)
}

/// Returns whether another draft with the same data may succeed without anybody's intervention.
pub fn is_transient(error: &FileError) -> bool {
    error.reason() == Reason::WriteExpired || error.kind().is_transient()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_commit_starts_before_its_interval_ends_and_later_for_a_long_file() {
        let delay_ms = |seconds, length| commit_delay(Duration::from_secs(seconds), length).as_millis();
        assert_eq!(delay_ms(30, BYTES_PER_INTERVAL - 1), 28_500);
        assert_eq!(delay_ms(30, BYTES_PER_INTERVAL), 58_500);
        assert_eq!(delay_ms(1, 0), 750);
        assert_eq!(delay_ms(0, u64::MAX), 0);
    }
}
