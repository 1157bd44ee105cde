//! Ends a read that waits for a silent store after one request timeout.
//!
//! The stream, the positioned read that follows it and each worker that they try would all wait for the store anew. So
//! would the kernel, which ignores a failure of its read-ahead and requests the page again.

use super::Vfs;
use crate::error::Result;
use crate::handle::Handle;
use client::FileStatus;
use fuser::Errno;
use std::ops::Range;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The time for a last attempt: at another worker after one was silent, or for the kernel's second request.
const LAST_CHANCE: Duration = Duration::from_secs(2);
/// The kernel repeats a request well within this time.
const REPEAT_WINDOW: Duration = Duration::from_secs(1);

/// The outcomes of a handle's latest reads.
#[derive(Default)]
pub(crate) struct RecentReads {
    succeeded_at: Option<Instant>,
    timed_out: Option<TimedOutReads>,
}

/// The reads that have last failed after a whole request timeout.
struct TimedOutReads {
    range: Range<u64>,
    failed_at: Instant,
}

impl TimedOutReads {
    fn is_recent(&self) -> bool {
        self.failed_at.elapsed() < REPEAT_WINDOW
    }
}

impl Vfs {
    /// Runs `read`, which is cancel-safe and reads this range of `file`.
    pub(super) async fn with_read_timeout<T>(
        &self,
        handle: &Handle,
        file: &FileStatus,
        range: Range<u64>,
        read: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        let started = Instant::now();
        let timeout = self.config.timeout;
        let is_repeated = |earlier: &TimedOutReads| earlier.is_recent() && earlier.range.contains(&range.start);
        let is_repeat = handle.recent_reads.lock().timed_out.as_ref().is_some_and(is_repeated);
        let expiry = async {
            sleep(LAST_CHANCE).await;
            if !is_repeat {
                handle.fs.wait_for_silent_store(file, timeout).await;
                // The store is silent too while cached data crosses a slow link, and this read awaits its turn.
                let remaining = || timeout.checked_sub(handle.recent_reads.lock().succeeded_at?.elapsed());
                while let Some(remaining) = remaining().filter(|remaining| !remaining.is_zero()) {
                    sleep(remaining).await;
                }
            }
        };
        let outcome = tokio::select! {
            biased;
            outcome = read => outcome,
            () = expiry, if !self.config.options.hard => {
                tracing::warn!(path = %file.path, "a read has failed because no data arrives from the under store");
                handle.node.invalidate();
                Err(Errno::EIO)
            }
        };
        if outcome.is_ok() {
            handle.recent_reads.lock().succeeded_at = Some(Instant::now());
        } else if started.elapsed() >= timeout {
            // The requests of one read-ahead fail together.
            let slot = &mut handle.recent_reads.lock().timed_out;
            let earlier = slot.take().filter(TimedOutReads::is_recent).map_or(range.clone(), |earlier| earlier.range);
            let range = range.start.min(earlier.start)..range.end.max(earlier.end);
            *slot = Some(TimedOutReads { range, failed_at: Instant::now() });
        }
        outcome
    }
}
