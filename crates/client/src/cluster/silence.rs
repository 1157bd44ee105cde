//! Ends the wait for a worker that is silent, but not for one that waits for a slow under store.
//!
//! A stream cannot show that difference: a worker accepts no data while it uploads earlier parts, and sends none while
//! its fetch is queued. So when the data timeout is about to end, the client asks the worker when its transfers with
//! that store last advanced. The worker itself gives up a request that stays silent beside others that advance.

use super::workers::Workers;
use crate::WorkerStatus;
use futures::future::{BoxFuture, join_all};
use proto::admin::worker_admin_client::WorkerAdminClient;
use proto::admin::{StoreProgressRequest, StoreProgressResponse};
use std::time::Duration;
use tokio::time::{sleep, timeout};
use tonic::Status;
use types::ErrorKind;

/// How long a worker may take to report its progress, unless the data timeout is shorter.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);

/// The transfers for which a request to a worker may have to wait.
#[derive(Clone, Copy)]
pub(crate) enum StoreTraffic {
    None,
    Download { mount_id: i64 },
    Upload { mount_id: i64 },
}

impl Workers {
    /// Runs `work`, which waits for `worker`. Fails if neither it ends nor `traffic` advances within the data timeout.
    ///
    /// Pass a large future by pinned reference, because an async function reserves space for its arguments twice.
    pub(crate) async fn unless_silent<T>(
        &self,
        worker: &WorkerStatus,
        traffic: StoreTraffic,
        work: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Status> {
        let limit = self.data_timeout();
        let silence = async {
            let mut remaining = limit;
            while !remaining.is_zero() {
                sleep(remaining).await;
                let Some(report) = self.store_progress(worker, traffic).await else {
                    return "the worker did not respond";
                };
                remaining = limit.saturating_sub(silence_of(&report));
            }
            "the worker responds, but its under store has been silent"
        };
        tokio::select! {
            biased;
            outcome = work => outcome,
            cause = silence => Err(rpc::transport_error(ErrorKind::Unavailable, format!("{cause} for {} s", limit.as_secs()))),
        }
    }

    /// Returns how long `traffic` has not advanced, or `None` if the worker cannot tell. Workers before 0.6.0 cannot.
    pub(crate) async fn store_silence(&self, worker: &WorkerStatus, traffic: StoreTraffic) -> Option<Duration> {
        self.store_progress(worker, traffic).await?.silent_ms.map(Duration::from_millis)
    }

    /// Returns once the workers report that `traffic` has advanced on none of them for `limit`. They are first asked
    /// after that time. Never returns while no worker responds.
    pub(crate) async fn wait_for_standstill(&self, traffic: StoreTraffic, limit: Duration) {
        let mut remaining = limit;
        while !remaining.is_zero() {
            sleep(remaining).await;
            let live = self.last_list();
            let workers = live.iter().flat_map(|live| &live.members);
            let requests: Vec<_> = workers.map(|worker| self.store_progress(worker, traffic)).collect();
            let reports = join_all(requests).await.into_iter().flatten();
            let silence = reports.map(|report| silence_of(&report)).min();
            remaining = limit.saturating_sub(silence.unwrap_or_default());
        }
    }

    fn store_progress<'a>(
        &'a self,
        worker: &'a WorkerStatus,
        traffic: StoreTraffic,
    ) -> BoxFuture<'a, Option<StoreProgressResponse>> {
        Box::pin(async move {
            let request = match traffic {
                StoreTraffic::None => return None,
                StoreTraffic::Download { mount_id } => {
                    StoreProgressRequest { mount: mount_id.cast_unsigned(), is_upload: false }
                }
                StoreTraffic::Upload { mount_id } => {
                    StoreProgressRequest { mount: mount_id.cast_unsigned(), is_upload: true }
                }
            };
            // A worker rejects a connection from before its restart, or whose credential has ended.
            let ask = async {
                for _ in 0..2 {
                    let connection = self.grpc_connection(worker).await.ok()?;
                    match WorkerAdminClient::new(connection.service()).store_progress(request).await {
                        Ok(response) => return Some(response.into_inner()),
                        Err(status) => self.record_failure(worker, Some(&connection), &status),
                    }
                }
                None
            };
            timeout(REPORT_TIMEOUT.min(self.data_timeout()), ask).await.ok()?
        })
    }
}

/// A store with which no transfer has ever advanced counts as silent without limit.
fn silence_of(report: &StoreProgressResponse) -> Duration {
    report.silent_ms.map_or(Duration::MAX, Duration::from_millis)
}
