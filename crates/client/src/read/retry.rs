//! The one rule for repeating a read after all of its sources have failed.

use crate::cluster::silence::StoreTraffic;
use crate::resumable::policy::RETRY;
use crate::{Error, FileStatus, FileSystem, Result};
use futures::future::BoxFuture;
use rpc::SystemEntropy;
use std::cell::Cell;
use std::pin::pin;
use std::sync::OnceLock;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use types::Entropy;

tokio::task_local! {
    /// When the current attempt of [`ReadRetry::run`] last received data.
    static LAST_PROGRESS: Cell<Instant>;
}

/// Makes the retry time of the caller's read start now, if this attempt is the first to fail.
pub(super) fn record_progress() {
    LAST_PROGRESS.try_with(|time| time.set(Instant::now())).ok();
}

impl FileSystem {
    /// Returns a handle whose readers outlast a worker's restart, an election or an overload. They repeat a read that
    /// fails as Busy, Timeout or Unavailable, until [`crate::ClientConfig::polling_timeout`] after it last advanced.
    /// Other readers fail after they have tried each source once.
    pub fn with_read_retries(&self) -> FileSystem {
        let is_unlimited = self.shared.master.waits_out_outages();
        let read_retry_time = if is_unlimited { Duration::MAX } else { self.config().polling_timeout };
        FileSystem { read_retry_time, ..self.clone() }
    }

    #[doc(hidden)]
    pub fn read_retry(&self) -> ReadRetry {
        ReadRetry { time: self.read_retry_time, failing_since: OnceLock::new() }
    }

    /// Returns once no worker has received anything from the store of `file` for `limit`, and not before that time.
    /// Never returns under a rate limit, where a read may advance for any length of time while the store is idle.
    #[doc(hidden)]
    pub fn wait_for_silent_store(&self, file: &FileStatus, limit: Duration) -> BoxFuture<'_, ()> {
        if file.is_rate_limited() {
            return Box::pin(std::future::pending());
        }
        Box::pin(self.shared.workers.wait_for_standstill(StoreTraffic::Download { mount_id: file.mount_id }, limit))
    }
}

/// The retry time of one call. The reads of a batch share it, so that they do not wait one after another.
#[doc(hidden)]
pub struct ReadRetry {
    time: Duration,
    /// The last progress of the first attempt that failed. Later attempts only receive the same bytes again.
    failing_since: OnceLock<Instant>,
}

struct Failure {
    error: Error,
    /// The last progress before the error.
    since: Instant,
}

impl ReadRetry {
    /// Calls `read` until it succeeds or its error is final.
    pub async fn run<T, F: Future<Output = Result<T>>>(&self, mut read: impl FnMut() -> F) -> Result<T> {
        let mut retries = 0;
        loop {
            let reading = pin!(read());
            let attempt =
                async { reading.await.map_err(|error| Failure { error, since: LAST_PROGRESS.with(Cell::get) }) };
            let failure = match LAST_PROGRESS.scope(Cell::new(Instant::now()), attempt).await {
                Ok(data) => return Ok(data),
                Err(failure) => failure,
            };
            self.wait(failure.error, failure.since, retries).await?;
            retries += 1;
        }
    }

    /// Waits for the next attempt of a read, or returns `error` if there is none.
    pub(super) async fn wait(&self, error: Error, started: Instant, retries: u32) -> Result<()> {
        let may_recover = error.kind().is_transient() && !error.is_stale();
        if !may_recover || self.failing_since.get_or_init(|| started).elapsed() >= self.time {
            return Err(error);
        }
        tracing::debug!(%error, retries, "repeating a read");
        sleep(RETRY.jittered(retries, SystemEntropy.next_u64())).await;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use crate::{ClientConfig, Error, FileSystem, ReadRetry};
    use std::future::ready;
    use types::ErrorKind;

    async fn attempts(retry: &ReadRetry, kind: ErrorKind) -> u32 {
        let mut count = 0;
        let failing = || {
            count += 1;
            ready(Err::<(), _>(Error::Refused { verb: "read", subject: "/f".into(), kind, message: "no".into() }))
        };
        assert_eq!(retry.run(failing).await.expect_err("every attempt fails").kind(), kind);
        count
    }

    #[tokio::test(start_paused = true)]
    async fn only_transient_errors_are_retried_and_a_batch_waits_once() {
        let plain = FileSystem::lazy(ClientConfig::default());
        let fs = plain.with_read_retries().as_user("reader");
        for kind in [ErrorKind::Busy, ErrorKind::Timeout, ErrorKind::Unavailable] {
            assert_eq!(attempts(&plain.as_user("reader").read_retry(), kind).await, 1);
            let batch = fs.read_retry();
            assert!(attempts(&batch, kind).await > 30);
            assert_eq!(attempts(&batch, kind).await, 1);
        }
        for kind in [ErrorKind::Denied, ErrorKind::NotFound, ErrorKind::Corrupt] {
            assert_eq!(attempts(&fs.read_retry(), kind).await, 1);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_read_that_fails_is_retried_for_the_whole_time_but_not_forever() {
        let fs = FileSystem::lazy(ClientConfig::default()).with_read_retries();
        let count = std::cell::Cell::new(0);
        let slow = || async {
            count.set(count.get() + 1);
            tokio::time::advance(2 * fs.config().polling_timeout).await;
            super::record_progress();
            let kind = ErrorKind::Unavailable;
            Err::<(), _>(Error::Refused { verb: "read", subject: "/f".into(), kind, message: "no".into() })
        };
        fs.read_retry().run(slow).await.expect_err("every attempt fails");
        assert_eq!(count.get(), 2);
    }
}
