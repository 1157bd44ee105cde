//! Manual compaction of this master's metastore.
//!
//! One compaction runs at a time, in the background, and can be cancelled between steps. Reads and writes continue.

use master_shared::Shared;
use master_shared::error::Error;
use proto::admin::CompactMetastoreResponse;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tonic::Status;

/// Capacity of the channel that carries reports to the client.
const REPORT_QUEUE_LEN: usize = 4;
const REPORT_INTERVAL: Duration = Duration::from_secs(1);

pub type Reports = mpsc::Receiver<Result<CompactMetastoreResponse, Status>>;

#[derive(Default)]
pub struct Compactions {
    running: Arc<AtomicBool>,
}

/// Marks a compaction as running until it is dropped.
struct RunningGuard(Arc<AtomicBool>);

impl Drop for RunningGuard {
    fn drop(&mut self) {
        self.0.store(false, Ordering::Release);
    }
}

impl Compactions {
    /// Starts a compaction and returns its progress reports. The last report has `done` set. Dropping the receiver
    /// cancels the compaction. Fails immediately if another compaction is running.
    pub fn begin(&self, shared: &Arc<Shared>) -> Result<Reports, Error> {
        if self.running.swap(true, Ordering::AcqRel) {
            return Err(Error::Refused("another compaction is running; wait for it to finish".to_owned()));
        }
        let running = RunningGuard(self.running.clone());
        let (reports, receiver) = mpsc::channel(REPORT_QUEUE_LEN);
        let (outcome_sender, outcome_receiver) = oneshot::channel();
        let (shared, listener) = (shared.clone(), reports.clone());
        let bytes_before = disk_bytes(&shared);
        let store = shared.state.store().clone();
        tokio::task::spawn_blocking(move || {
            let outcome = store.compact(&mut || !listener.is_closed());
            drop(running);
            // The reporting task may have exited already.
            let _ = outcome_sender.send(outcome);
        });
        tokio::spawn(report(shared, bytes_before, reports, outcome_receiver));
        Ok(receiver)
    }
}

async fn report(
    shared: Arc<Shared>,
    bytes_before: u64,
    reports: mpsc::Sender<Result<CompactMetastoreResponse, Status>>,
    mut outcome_receiver: oneshot::Receiver<Result<bool, meta::StoreError>>,
) {
    let response = |done| CompactMetastoreResponse { bytes_before, bytes: disk_bytes(&shared), done };
    loop {
        let report = tokio::select! {
            outcome = &mut outcome_receiver => match outcome {
                Ok(Ok(true)) => {
                    let done = response(true);
                    tracing::info!(before = bytes_before, now = done.bytes, "metastore compacted");
                    Ok(done)
                }
                Ok(Ok(false)) | Err(_) => Err(Status::from(Error::Stopping)),
                Ok(Err(error)) => {
                    tracing::warn!(%error, "compaction did not finish");
                    Err(Status::from(Error::from(error)))
                }
            },
            () = tokio::time::sleep(REPORT_INTERVAL) => Ok(response(false)),
        };
        let is_last = report.as_ref().map_or(true, |report| report.done);
        if reports.send(report).await.is_err() || is_last {
            return;
        }
    }
}

fn disk_bytes(shared: &Shared) -> u64 {
    shared.state.store().usage().disk_bytes()
}
