//! Counts fallback reads and reports them to the leader, for the savings report.
//!
//! A client that never falls back starts no task and sends nothing.

use crate::file_system::Shared;
use crate::{FileSystem, Result};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use proto::admin::ReportFallbackRequest;
use proto::convert::usage;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;
use types::{MountId, Usage, UsageMeter};

const REPORT_INTERVAL: Duration = Duration::from_secs(2);
/// Timeout for one report, which must not keep a search for the leader running.
const REPORT_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) struct FallbackUsage {
    client: Weak<Shared>,
    /// The meter of each mount that this client has read, with its total at the last report.
    meters: Mutex<BTreeMap<MountId, (Arc<UsageMeter>, Usage)>>,
    /// A report that was not acknowledged. It is sent again unchanged, so the leader can recognise a repeat.
    unacknowledged: tokio::sync::Mutex<Option<ReportFallbackRequest>>,
    task: std::sync::Once,
}

impl FallbackUsage {
    pub fn new(client: Weak<Shared>) -> FallbackUsage {
        let (meters, unacknowledged) = Default::default();
        FallbackUsage { client, meters, unacknowledged, task: std::sync::Once::new() }
    }

    pub fn meter(&self, mount: MountId) -> Arc<UsageMeter> {
        self.meters.lock().entry(mount).or_default().0.clone()
    }

    /// Starts to report periodically, until the client is dropped.
    pub fn start_reporting(&self) {
        self.task.call_once(|| drop(tokio::spawn(report_periodically(self.client.clone()))));
    }

    fn take(&self, fs: &FileSystem) -> Option<ReportFallbackRequest> {
        let mut mounts = Vec::new();
        for (mount, (meter, reported)) in self.meters.lock().iter_mut() {
            let total = meter.total();
            mounts.extend(usage::of_mount(*mount, total - *reported));
            *reported = total;
        }
        (!mounts.is_empty()).then(|| ReportFallbackRequest { operation: fs.new_operation(), mounts })
    }
}

async fn report_periodically(client: Weak<Shared>) {
    loop {
        tokio::time::sleep(REPORT_INTERVAL).await;
        let Some(shared) = client.upgrade() else { return };
        FileSystem::of(shared).report_fallback_reads().await;
    }
}

impl FileSystem {
    /// Reports this client's direct reads of under stores to the leader, for the savings report.
    ///
    /// The client does this every two seconds; call it before the process exits to include the last reads. It returns
    /// within a second, and at once if there is nothing to report. After a failure the counts are kept.
    pub async fn report_fallback_reads(&self) {
        if let Ok(Err(error)) = tokio::time::timeout(REPORT_TIMEOUT, self.send_fallback_usage()).await {
            tracing::debug!(%error, "cannot report fallback reads");
        }
    }

    fn send_fallback_usage(&self) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let usage = &self.shared.fallbacks.usage;
            let mut unacknowledged = usage.unacknowledged.lock().await;
            // This sends at most an unacknowledged report and a new one.
            for _ in 0..2 {
                let Some(request) = unacknowledged.take().or_else(|| usage.take(self)) else { break };
                *unacknowledged = Some(request.clone());
                self.shared.master.call("report", "fallback reads", request).await?;
                *unacknowledged = None;
            }
            Ok(())
        })
    }
}
