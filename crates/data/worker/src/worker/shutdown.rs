//! The first stage of a graceful shutdown: the worker keeps serving until the leader says that nobody needs it.

use super::Worker;
use crate::error::WorkerError;
use proto::internal::{StopWorkerRequest, StopWorkerResponse};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};
use tracing::{info, warn};
use types::ErrorKind;

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long the worker waits without a response from a leader. This is longer than an election.
const LEADER_TIMEOUT: Duration = Duration::from_secs(5);

impl Worker {
    /// Leaves the worker list, and waits until pending uploads have finished and clients have fetched a new list, for
    /// at most `limit`. Returns at once if this is the last worker. Call [`Worker::stop`] afterwards.
    pub async fn leave(&self, limit: Duration) {
        if !self.is_registered() {
            return;
        }
        let mut remaining = None;
        match timeout(limit, self.wait_until_unneeded(&mut remaining)).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => return warn!(error = %error.sentence(), "stopping without the leader's consent"),
            Err(_) => warn!(?remaining, "stopping after goosefs.worker.shutdown.timeout, with work remaining"),
        }
        if let Err(error) = self.announce(true).await {
            warn!(error = %error.sentence(), "the masters consider this worker live until it times out");
        }
    }

    async fn wait_until_unneeded(
        &self,
        remaining: &mut Option<proto::admin::DrainProgress>,
    ) -> Result<(), WorkerError> {
        let mut last_response = Instant::now();
        loop {
            match self.announce(false).await {
                Ok(response) if response.may_stop => return Ok(()),
                Ok(response) => {
                    if std::mem::replace(remaining, response.progress).is_none() {
                        info!("finishing uploads, and serving clients until they have a new worker list");
                    }
                    last_response = Instant::now();
                }
                // A new leader may not have this worker's registration yet.
                Err(error)
                    if (error.kind().is_transient() || error.kind() == ErrorKind::NotFound)
                        && last_response.elapsed() < LEADER_TIMEOUT => {}
                Err(error) => return Err(error),
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn announce(&self, stopped: bool) -> Result<StopWorkerResponse, WorkerError> {
        let worker = self.id().map_or(0, |worker| worker.0);
        let call = self.link.stop_worker(StopWorkerRequest { worker, started_unix_ms: self.started.0, stopped });
        timeout(LEADER_TIMEOUT, call).await.unwrap_or_else(|_| {
            Err(WorkerError::NoMaster { verb: "announce the shutdown", words: "no leader responded".to_owned() })
        })
    }
}
