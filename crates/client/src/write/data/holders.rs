//! Checks the workers that an unfinished write depends on, for a caller that can repeat the write elsewhere.

use super::{DataWriter, OpenBlock};
use crate::WorkerStatus;
use crate::op::load::BLOCKS_PER_CHECK;
use crate::status::BlockStatus;
use futures::future::{BoxFuture, join_all};
use std::collections::{BTreeMap, BTreeSet};
use types::{BlockId, WorkerId};

/// A worker, and the finished blocks that were written to it.
struct Holder {
    worker: WorkerStatus,
    blocks: Vec<BlockId>,
}

impl DataWriter {
    /// Returns whether the write uses a worker that is draining, stopping or lost, and an active one could replace it.
    pub fn uses_departing_worker(&self) -> BoxFuture<'static, bool> {
        let mut used: BTreeSet<WorkerId> =
            self.unpersisted_blocks().iter().flat_map(|block| &block.locations).map(|at| at.worker).collect();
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

    /// Returns whether a finished block is confirmed by none of its workers. Cost: one request to each holder.
    pub fn has_lost_block(&self) -> BoxFuture<'static, bool> {
        let mut missing = BTreeSet::new();
        let mut holders: BTreeMap<WorkerId, Holder> = BTreeMap::new();
        for block in self.unpersisted_blocks() {
            missing.insert(block.block);
            for at in &block.locations {
                let new_holder = || Holder { worker: WorkerStatus::unlisted(at), blocks: Vec::new() };
                holders.entry(at.worker).or_insert_with(new_holder).blocks.push(block.block);
            }
        }
        let fs = self.fs.clone();
        Box::pin(async move {
            let mut checks = Vec::new();
            for holder in holders.values() {
                for page in holder.blocks.chunks(BLOCKS_PER_CHECK) {
                    checks.push(fs.cached_blocks_at(&holder.worker, page));
                }
            }
            let responses = join_all(checks).await;
            for (block, _) in responses.iter().flatten() {
                missing.remove(block);
            }
            !missing.is_empty()
        })
    }

    /// Returns the finished blocks, unless the file goes to the under store.
    fn unpersisted_blocks(&self) -> &[BlockStatus] {
        if self.uploads() { &[] } else { self.replay.committed.as_slice() }
    }
}
