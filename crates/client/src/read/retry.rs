//! The one rule for repeating a read after all of its sources have failed.

use crate::resumable::policy::RETRY;
use crate::{Error, FileSystem, Result};
use rpc::SystemEntropy;
use std::sync::OnceLock;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use types::Entropy;

impl FileSystem {
    /// Returns a handle whose readers outlast a worker's restart, an election or an overload. They repeat a read that
    /// fails as Busy, Timeout or Unavailable for up to [`crate::ClientConfig::polling_timeout`]. Other readers fail
    /// after they have tried each source once.
    pub fn with_read_retries(&self) -> FileSystem {
        let is_unlimited = self.shared.master.waits_out_outages();
        let read_retry_time = if is_unlimited { Duration::MAX } else { self.config().polling_timeout };
        FileSystem { read_retry_time, ..self.clone() }
    }

    #[doc(hidden)]
    pub fn read_retry(&self) -> ReadRetry {
        ReadRetry { time: self.read_retry_time, failing_since: OnceLock::new() }
    }
}

/// The retry time of one call. The reads of a batch share it, so that they do not wait one after another.
#[doc(hidden)]
pub struct ReadRetry {
    time: Duration,
    /// The start of the first attempt that failed.
    failing_since: OnceLock<Instant>,
}

impl ReadRetry {
    /// Calls `read` until it succeeds or its error is final.
    pub async fn run<T, F: Future<Output = Result<T>>>(&self, mut read: impl FnMut() -> F) -> Result<T> {
        let started = Instant::now();
        let mut retries = 0;
        loop {
            let error = match read().await {
                Ok(data) => return Ok(data),
                Err(error) => error,
            };
            self.wait(error, started, retries).await?;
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
}
