//! Checks the workers that an unfinished write depends on, for a caller that can repeat the write elsewhere.

use super::{DataWriter, OpenBlock};
use crate::write::worker_stream::LAST_PROBE_TIMEOUT;
use crate::{Location, WorkerStatus};
use futures::future::{BoxFuture, join_all};
use std::collections::{BTreeMap, BTreeSet};
use tokio::time::timeout;
use types::WorkerId;

impl DataWriter {
    /// Returns whether the write uses a worker that is draining, stopping or lost, and an active one could replace it.
    pub fn uses_departing_worker(&self) -> BoxFuture<'static, bool> {
        let mut used: BTreeSet<WorkerId> = self.unpersisted_blocks().flatten().map(|at| at.worker).collect();
        used.extend(self.uploader());
        if let Some(OpenBlock::Streamed(block)) = &self.block {
            used.extend(block.locations().iter().map(|at| at.worker));
        }
        let shared = self.fs.shared.clone();
        let path = self.status.path.clone();
        Box::pin(async move {
            let Ok(live) = shared.workers.live(&shared.master, "write", path.as_str()).await else { return false };
            let is_active = |worker: &WorkerStatus| worker.virtual_nodes > 0;
            used.iter().any(|id| !live.get(*id).is_some_and(is_active))
                && live.members.iter().any(|worker| is_active(worker) && !shared.workers.is_avoided(worker.worker))
        })
    }

    /// Returns whether a finished block exists only on workers that do not respond. Cost: one probe of each holder.
    pub fn has_lost_block(&self) -> BoxFuture<'static, bool> {
        let blocks: Vec<Vec<Location>> = self.unpersisted_blocks().cloned().collect();
        let holders: BTreeMap<WorkerId, WorkerStatus> =
            blocks.iter().flatten().map(|at| (at.worker, WorkerStatus::unlisted(at))).collect();
        let shared = self.fs.shared.clone();
        Box::pin(async move {
            let mut probes = Vec::new();
            for holder in holders.values() {
                probes.push(timeout(LAST_PROBE_TIMEOUT, shared.workers.probe(holder)));
            }
            let outcomes = join_all(probes).await;
            let responds: BTreeMap<WorkerId, _> = holders.keys().copied().zip(outcomes).collect();
            blocks.iter().any(|replicas| replicas.iter().all(|at| responds[&at.worker] != Ok(true)))
        })
    }

    /// Returns the replicas of each finished block, unless the file goes to the under store.
    fn unpersisted_blocks(&self) -> impl Iterator<Item = &Vec<Location>> {
        self.replay.committed.iter().map(|block| &block.locations)
    }
}
