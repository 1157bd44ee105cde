//! Gives extra copies to the blocks that workers report as hot. See `design/workers.md`.
//!
//! Nothing here is journaled or retried: a worker reports a block again for as long as it stays hot.

use super::Jobs;
use super::dispatcher::TaskSubmitter;
use super::failure::Failure;
use super::load::{awaits_registrations, is_cacheable};
use super::pool::{Holders, Pool};
use super::runner::is_persisted;
use futures::future::join_all;
use futures::stream::{FuturesUnordered, StreamExt};
use meta::{JobId, JobSpec, JobWork};
use parking_lot::Mutex;
use proto::internal::{BlockSource, HotBlock, JobTask, job_task::Action};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::Notify;
use types::{BlockId, WorkerId};

/// The dispatcher's id for these tasks. Jobs count up from 1, and drains count down from this id.
const JOB: JobId = JobId(u64::MAX);
/// A block gains one copy for this many waiting readers.
const READERS_PER_COPY: u32 = 2;
/// The leader handles one block per live worker at once, but at least this many.
const ACTIVE_BLOCKS_MIN: usize = 32;
const QUEUED_BLOCKS_MAX: usize = 10_000;
/// How long reports of a block are ignored after it was copied, so that readers can find the copies first.
const SETTLE_TIME: Duration = Duration::from_secs(3);
/// Interval between checks for silent workers while copies are in progress.
const POOL_INTERVAL: Duration = Duration::from_secs(1);

/// The blocks that wait for the leader's decision.
#[derive(Default)]
pub struct HotBlocks {
    queue: Mutex<BTreeMap<BlockId, Need>>,
    changed: Notify,
}

#[derive(Clone, Copy)]
enum Need {
    /// This many readers wait for the block on `source`.
    Copies { source: WorkerId, readers: u32 },
    /// The block is pinned, which protects only ordinary copies.
    OrdinaryCopy,
}

impl HotBlocks {
    /// Queues the hot blocks of a heartbeat.
    pub fn report(&self, source: WorkerId, blocks: &[HotBlock]) {
        for hot in blocks {
            if let Some(block) = BlockId::from_wire(hot.block.cast_signed()) {
                self.enqueue(block, Need::Copies { source, readers: hot.readers });
            }
        }
    }

    /// Promotes an extra copy of a pinned block, unless the block has an ordinary one.
    pub fn require_ordinary_copy(&self, block: BlockId) {
        self.enqueue(block, Need::OrdinaryCopy);
    }

    fn enqueue(&self, block: BlockId, need: Need) {
        let mut queue = self.queue.lock();
        if queue.len() < QUEUED_BLOCKS_MAX {
            queue.entry(block).or_insert(need);
            self.changed.notify_one();
        }
    }

    /// Takes the next block that is not `active`, and drops the reports of active blocks.
    fn take(&self, active: &BTreeSet<BlockId>) -> Option<(BlockId, Need)> {
        let mut queue = self.queue.lock();
        queue.retain(|block, need| matches!(need, Need::OrdinaryCopy) || !active.contains(block));
        let block = *queue.keys().find(|block| !active.contains(block))?;
        queue.remove_entry(&block)
    }
}

/// Handles queued blocks for as long as it is polled.
pub async fn run(jobs: &Jobs) {
    let shared = jobs.fs.shared();
    let (mut active, mut runs) = (BTreeSet::new(), FuturesUnordered::new());
    // Workers poll for tasks while a submitter exists, so it lives only as long as the runs that share it.
    let mut submitter = Weak::new();
    loop {
        while active.len() < ACTIVE_BLOCKS_MIN.max(shared.addresses.live_count())
            && let Some((block, need)) = jobs.hot_blocks.take(&active)
        {
            let spec = JobSpec { priority: 1, ..JobSpec::automatic(JobWork::Replicate) };
            let tasks = submitter.upgrade().unwrap_or_else(|| Arc::new(jobs.dispatcher.open(JOB, &spec)));
            submitter = Arc::downgrade(&tasks);
            active.insert(block);
            runs.push(BlockRun { jobs, tasks, block }.handle(need));
        }
        if runs.is_empty() {
            jobs.hot_blocks.changed.notified().await;
            continue;
        }
        tokio::select! {
            biased;
            Some(block) = runs.next() => { active.remove(&block); }
            _ = shared.timeout(POOL_INTERVAL, jobs.hot_blocks.changed.notified()) => {
                jobs.dispatcher.refresh_pool(shared);
            }
        }
    }
}

/// The work on one block.
struct BlockRun<'a> {
    jobs: &'a Jobs,
    tasks: Arc<TaskSubmitter<'a>>,
    block: BlockId,
}

impl BlockRun<'_> {
    async fn handle(self, need: Need) -> BlockId {
        let shared = self.jobs.fs.shared();
        while awaits_registrations(shared, &self.jobs.dispatcher) {
            shared.sleep(POOL_INTERVAL).await;
        }
        let pool = self.jobs.dispatcher.refresh_pool(shared);
        let pool = match need {
            Need::Copies { source, .. } => pool.cache_of(shared, source),
            Need::OrdinaryCopy => &*pool,
        };
        let Some(holders) = self.holders(pool) else { return self.block };
        match need {
            Need::Copies { source, readers } => {
                let extra_max = shared.config.hot_block_copies_max.unwrap_or(default_extra_max(pool.members.len()));
                let targets = targets(pool, self.block, &holders, readers, extra_max);
                if holders.has_whole_copy(source) && !targets.is_empty() {
                    let copies: Vec<_> = targets.into_iter().map(|target| self.copy(pool, source, target)).collect();
                    join_all(copies).await;
                    shared.sleep(SETTLE_TIME).await;
                }
            }
            Need::OrdinaryCopy => {
                if let (None, Some(worker)) = (holders.complete.first(), holders.extra.first()) {
                    self.run_task(*worker, Action::Cache(self.source(Vec::new()))).await;
                }
            }
        }
        self.block
    }

    /// Returns the holders of the block, or `None` if it may have no extra copies.
    fn holders(&self, pool: &Pool) -> Option<Holders> {
        let (shared, container) = (self.jobs.fs.shared(), self.block.container());
        let status = shared.read_any(|read| meta::by_container(read, container)).ok()??;
        let length = status.block(self.block.index())?.length;
        let is_eligible = is_persisted(&status) && is_cacheable(&status);
        is_eligible.then(|| pool.holders(shared, self.block, length))
    }

    async fn copy(&self, pool: &Pool, source: WorkerId, target: WorkerId) {
        let peers = pool.address(source).into_iter().collect();
        self.run_task(target, Action::CacheExtra(self.source(peers))).await;
        // A `free` during the transfer did not reach the target, which held nothing yet.
        let is_source_live = self.jobs.fs.shared().registry.lock().is_live(source);
        let is_wanted = |holders: Holders| holders.has_whole_copy(source) || !holders.complete.is_empty();
        if is_source_live && !self.holders(pool).is_some_and(is_wanted) {
            self.run_task(target, Action::Evict(self.block.to_wire().cast_unsigned())).await;
        }
    }

    fn source(&self, peers: Vec<String>) -> BlockSource {
        BlockSource { block: self.block.to_wire().cast_unsigned(), peers }
    }

    async fn run_task(&self, worker: WorkerId, action: Action) {
        let task = JobTask { id: self.jobs.fs.shared().entropy.next_u64(), action: Some(action), ..JobTask::default() };
        if let Err(Failure { reason, .. }) = self.tasks.run(worker, task, 0).await {
            tracing::debug!(block = %self.block, %reason, "a task for an extra copy failed");
        }
    }
}

/// Returns the default limit of extra copies, with which half of a large cluster can serve one block.
fn default_extra_max(workers: usize) -> usize {
    (workers / 2).max(7)
}

/// Chooses the workers that receive new copies, so that the block has at most `extra_max` extra ones.
fn targets(pool: &Pool, block: BlockId, holders: &Holders, readers: u32, extra_max: usize) -> Vec<WorkerId> {
    let wanted = usize::try_from(readers / READERS_PER_COPY).unwrap_or(usize::MAX);
    let count = wanted.min(extra_max.saturating_sub(holders.extra.len()));
    let taken: Vec<WorkerId> = holders.complete.iter().chain(&holders.extra).copied().collect();
    pool.place(block, &taken, taken.len() + count).split_off(taken.len())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::jobs::pool::PoolMember;
    use types::ContainerId;

    #[test]
    fn copies_follow_the_readers_up_to_the_limit_and_avoid_holders() {
        let member = |id: u64| PoolMember {
            zone: None,
            host: format!("h{id}"),
            port: 1,
            virtual_nodes: 50,
            is_departing: false,
        };
        let pool = Pool::new((1..=6).map(|id| (WorkerId(id), member(id))).collect());
        let block = ContainerId(7).block(0).expect("a small index");
        let holders = Holders { complete: vec![WorkerId(1)], extra: vec![WorkerId(2)], ..Holders::default() };
        for (readers, extra_max, expected) in [(4, 7, 2), (100, 7, 4), (100, 2, 1), (100, 0, 0)] {
            let chosen = targets(&pool, block, &holders, readers, extra_max);
            assert_eq!(chosen.len(), expected, "{readers} readers, at most {extra_max}");
            assert!(chosen.iter().all(|worker| !holders.has_whole_copy(*worker)));
        }
    }
}
