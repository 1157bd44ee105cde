//! When a resumable write streams, retries and publishes. The model of a mount's edits checks these decisions.

use crate::files::{FileError, Reason};
use std::time::{Duration, Instant};
use types::{Backoff, FileId};

/// Uncommitted sequential data starts to stream at this length.
pub const STREAM_AFTER_BYTES: u64 = 4 << 20;
/// After a stream has failed, data goes to the spool for this long before another one starts.
pub const STREAM_RETRY_DELAY: Duration = Duration::from_secs(5);
/// The delay between attempts to commit or to read.
pub const RETRY: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(1));

const CONFLICT_RETRY: Backoff = Backoff::new(Duration::from_millis(2), Duration::from_millis(100));
/// A conflict means that another writer has made progress. This many in a row with the same generation do not.
const FUTILE_CONFLICTS_MAX: u32 = 5;
const UNEXPLAINED_RETRIES_MAX: u32 = 2;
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

/// Why a draft has failed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Cause {
    /// The file is not the generation that the draft expected.
    Conflict,
    Transient,
    /// An old stream, upload or session can fail in many ways, and a new one may work.
    Unexplained,
    /// A new draft would be refused too.
    Refusal,
}

impl Cause {
    pub fn of(error: &FileError) -> Cause {
        match error.reason() {
            Reason::ConditionFailed => Cause::Conflict,
            _ if is_transient(error) => Cause::Transient,
            Reason::Other | Reason::NotFound | Reason::Stale | Reason::SessionEnded => Cause::Unexplained,
            _ => Cause::Refusal,
        }
    }

    /// Returns whether a failed commit may have taken effect, so that its [`Outcome`] must be settled first.
    pub fn may_have_committed(self) -> bool {
        self != Cause::Conflict
    }

    pub(super) fn may_recover(self) -> bool {
        matches!(self, Cause::Conflict | Cause::Transient)
    }
}

/// How much of a writer's data an interrupted commit has published. Only the rest may be sent again.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Outcome {
    Rejected,
    Partial,
    Complete,
}

impl Outcome {
    pub fn of(was_committed: bool, sent_bytes: u64, accepted_bytes: u64) -> Outcome {
        match was_committed {
            false => Outcome::Rejected,
            true if sent_bytes < accepted_bytes => Outcome::Partial,
            true => Outcome::Complete,
        }
    }
}

/// The failures of one commit so far.
#[derive(Default)]
pub struct Retries {
    /// The generation that the current attempt is to replace. The caller sets it.
    pub target: Option<FileId>,
    timeout: Duration,
    count: u32,
    first_transient: Option<Instant>,
    last_conflict: Option<FileId>,
    futile_conflicts: u32,
    unexplained: u32,
}

impl Retries {
    /// Allows transient failures until `timeout` has passed since the first.
    pub fn new(timeout: Duration) -> Retries {
        Retries { timeout, ..Retries::default() }
    }

    /// Counts a failure. Returns the delay before the next attempt, or `None` to give up.
    pub fn next_delay(&mut self, cause: Cause, now: Instant, random: u64) -> Option<Duration> {
        let backoff = match cause {
            Cause::Conflict => {
                self.futile_conflicts = if self.last_conflict == self.target { self.futile_conflicts + 1 } else { 0 };
                self.last_conflict = self.target;
                (self.futile_conflicts < FUTILE_CONFLICTS_MAX).then_some(CONFLICT_RETRY)
            }
            Cause::Transient => (now - *self.first_transient.get_or_insert(now) < self.timeout).then_some(RETRY),
            Cause::Unexplained => {
                self.unexplained += 1;
                (self.unexplained <= UNEXPLAINED_RETRIES_MAX).then_some(RETRY)
            }
            Cause::Refusal => None,
        };
        self.count += 1;
        Some(backoff?.jittered(self.count - 1, random))
    }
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
