//! One check of a departing worker's files: starts their uploads, and copies the blocks that must not leave with it.

use crate::jobs::failure::{Cause, Failure};
use crate::jobs::load::{copy_block, is_cacheable};
use crate::jobs::runner::{Context, is_persisted};
use futures::stream::{self, StreamExt};
use master_shared::error::Error;
use master_shared::timers::yield_now;
use master_shared::workers::registry::{CheckStart, Departure, Worker};
use master_shared::yielding::ENTRIES_PER_STEP;
use meta::{Op, Orders, Status, WorkerOp};
use proto::admin::DrainProgress;
use proto::internal::{BlockSource, CopyRangesTask, ReadFileTask, job_task::Action};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use types::{Attempt, BlockId, ContainerId, Principal, WorkerId};

/// Blocks that are copied from one worker at a time.
const PARALLEL_COPIES: usize = 16;
/// Workers that are offered a block before its copy counts as failed.
const TARGETS_MAX: usize = 3;

#[derive(Default)]
pub struct Evacuation {
    /// How long the last check took, without its copies.
    pub scan_time: Duration,
    /// The cache is handed over once at the start, and once more after the last client has left. Further rounds could
    /// go on for ever, if the copies evict each other.
    has_handed_over: bool,
    has_handed_over_finally: bool,
    /// The uploads that have been made due, and may still be waiting for their turn.
    expedited: BTreeSet<ContainerId>,
    /// The unpersisted blocks of which an active worker has read its whole copy, and that worker.
    verified: BTreeSet<(BlockId, WorkerId)>,
    /// The partly cached blocks that have been copied, with their bytes at that time.
    handed_over: BTreeMap<BlockId, u64>,
    progress: DrainProgress,
}

/// A block to copy.
struct Move {
    block: BlockId,
    /// The cached bytes, which may be only a part of a persisted block.
    bytes: u64,
    is_partial: bool,
    /// An active worker that has the block already, and need only verify it.
    holder: Option<WorkerId>,
}

/// The work that a scan has found.
#[derive(Default)]
struct Work {
    moves: Vec<Move>,
    has_only_copies: bool,
    /// Uploads that have not been attempted yet.
    waiting_uploads: Vec<ContainerId>,
}

impl Evacuation {
    /// Returns the work that remains afterwards, and whether the scan found any block that only departing workers hold
    /// and no store does. `is_final` says that the worker receives no more blocks.
    pub async fn run(
        &mut self,
        context: &Context<'_>,
        start: &CheckStart,
        is_final: bool,
    ) -> Result<(DrainProgress, bool), Error> {
        let shared = context.fs.shared();
        let DrainProgress { copied_blocks, copied_bytes, .. } = self.progress;
        self.progress = DrainProgress { copied_blocks, copied_bytes, ..DrainProgress::default() };
        let is_due = !self.has_handed_over || (is_final && !self.has_handed_over_finally);
        let has_successor = shared.registry.lock().list().any(|worker| worker.is_active());
        let hands_over = start.orders.drain.is_some() && is_due && has_successor;

        let started = shared.clock.monotonic();
        let work = self.scan(context, start, hands_over).await?;
        self.scan_time = shared.clock.monotonic() - started;
        let waiting: BTreeSet<ContainerId> = work.waiting_uploads.into_iter().collect();
        for containers in waiting.difference(&self.expedited).copied().collect::<Vec<_>>().chunks(ENTRIES_PER_STEP) {
            let op = Op::Worker(WorkerOp::ExpediteUploads(containers.to_vec()));
            context.fs.submit(&Principal::system(), None, op).await?;
        }
        self.expedited = waiting;
        if has_successor {
            self.copy_all(context, start, work.moves).await;
        }
        self.has_handed_over |= hands_over;
        self.has_handed_over_finally |= hands_over && is_final;
        Ok((self.progress.clone(), work.has_only_copies))
    }

    async fn scan(&mut self, context: &Context<'_>, start: &CheckStart, hands_over: bool) -> Result<Work, Error> {
        let (shared, orders) = (context.fs.shared(), start.orders);
        // A restart waits only for uploads, and their blocks are not evictable.
        let has_unevictable = shared.registry.lock().get(start.worker).is_some_and(|it| it.persist_used_bytes > 0);
        let needs_scan = orders.drain.is_some() || has_unevictable;
        let containers = if needs_scan { shared.locations.containers_of(start.session) } else { Vec::new() };
        let (mut work, pins) = (Work::default(), shared.read_any(meta::pins)?);
        // Pinned files stay cached even without the option.
        let is_handed_over = |status: &Status| match orders.drain {
            Some(drain) if hands_over && is_cacheable(status) => {
                Ok(drain.hand_over || shared.read_any(|read| pins.covers(read, status.spot.inode.id))?)
            }
            _ => Ok::<_, Error>(false),
        };
        for page in containers.chunks(ENTRIES_PER_STEP) {
            for &container in page {
                let (status, upload) = shared
                    .read_any(|read| Ok((meta::by_container(read, container)?, meta::persist(read, container)?)))?;
                let Some(status) = status.filter(|status| status.spot.inode.extension().retired.is_none()) else {
                    continue;
                };
                match (upload.filter(|upload| is_under_way(upload, orders)), status.spot.inode.file()) {
                    (Some(upload), _) => {
                        self.progress.uploads += 1;
                        work.waiting_uploads.extend((upload.attempt == Attempt(0)).then_some(container));
                    }
                    (None, _) if orders.drain.is_none() => {}
                    (None, Some(file)) if !file.complete && !file.write_type.is_through() => {
                        self.progress.open_files += 1;
                        self.progress.obstacle = format!("{} is still being written", status.spot.path);
                    }
                    (None, _) if !is_persisted(&status) || is_handed_over(&status)? => {
                        self.add_moves(context, start.worker, &status, &mut work);
                    }
                    (None, _) => {}
                }
            }
            yield_now().await;
        }
        Ok(work)
    }

    /// Adds the blocks of a file that this worker holds, unless active workers make them redundant.
    fn add_moves(&mut self, context: &Context<'_>, worker: WorkerId, status: &Status, work: &mut Work) {
        let (shared, container) = (context.fs.shared(), status.spot.inode.container);
        let (pool, mut copies) = (context.dispatcher.pool(), shared.locations.of(container));
        let pool = if is_persisted(status) { pool.cache_of(shared, worker) } else { &*pool };
        // An extra copy is neither worth moving nor a replacement for an ordinary one.
        let extra = shared.locations.extra_copies(container);
        copies.retain(|(index, holder, _)| !extra.contains(&(*index, *holder)));
        for block in status.blocks() {
            let first = copies.partition_point(|(index, ..)| *index < block.id.index());
            let of_block = copies[first..].iter().take_while(|(index, ..)| *index == block.id.index());
            let Some(bytes) = of_block.clone().find(|copy| copy.1 == worker).map(|copy| copy.2.min(block.length))
            else {
                continue;
            };
            let is_useless = bytes < block.length && !is_persisted(status);
            if is_useless {
                continue;
            }
            // Another partial copy may have different ranges, so only a whole one counts.
            let holders: Vec<WorkerId> = of_block.filter(|copy| copy.2 >= block.length).map(|copy| copy.1).collect();
            // The pool drops a silent worker long before it counts as lost.
            let is_safe = |id: &WorkerId| {
                let registry = shared.registry.lock();
                let holder = registry.get(*id).filter(|_| pool.members.contains_key(id));
                holder.is_some_and(|holder| holder.is_active() && !holder.damaged().contains_key(&block.id))
            };
            let safe: Vec<WorkerId> = holders.iter().copied().filter(is_safe).collect();
            // A replica may have been corrupted without anyone noticing.
            let is_trusted = |holder: &WorkerId| is_persisted(status) || self.verified.contains(&(block.id, *holder));
            if self.handed_over.get(&block.id) != Some(&bytes) && !safe.iter().any(is_trusted) {
                work.has_only_copies |= !is_persisted(status);
                work.moves.push(Move {
                    block: block.id,
                    bytes,
                    is_partial: bytes < block.length,
                    holder: safe.first().copied(),
                });
                self.progress.blocks += 1;
                self.progress.bytes += bytes;
            }
        }
    }

    async fn copy_all(&mut self, context: &Context<'_>, start: &CheckStart, moves: Vec<Move>) {
        let (worker, shared) = (start.worker, context.fs.shared());
        let secure = |it: Move| async move {
            let result = match it.holder {
                Some(holder) => verify(context, holder, &it).await.map(|()| Some(holder)),
                None => copy(context, worker, &it).await,
            };
            (it, result)
        };
        let mut results = stream::iter(moves).map(secure).buffer_unordered(PARALLEL_COPIES).boxed();
        while let Some((it, result)) = results.next().await {
            match result {
                Ok(holder) => {
                    self.verified.extend(holder.map(|holder| (it.block, holder)));
                    self.progress.blocks -= 1;
                    self.progress.bytes -= it.bytes;
                    if holder.is_some() && it.holder.is_none() {
                        self.handed_over.extend(it.is_partial.then_some((it.block, it.bytes)));
                        self.progress.copied_blocks += 1;
                        self.progress.copied_bytes += it.bytes;
                    }
                }
                Err(failure) => self.progress.obstacle = failure.reason,
            }
            let departure = Departure { progress: self.progress.clone(), is_complete: false };
            shared.registry.lock().set_departure(start, departure);
        }
    }
}

/// Returns whether a departure waits for this upload. After a failure, a drain copies the blocks instead.
fn is_under_way(upload: &meta::Persist, orders: Orders) -> bool {
    !upload.is_parked() && (upload.failures == 0 || orders.drain.is_none())
}

/// Makes `holder` read its copy of a block. If that fails, the worker reports the copy as corrupt and repairs it.
async fn verify(context: &Context<'_>, holder: WorkerId, it: &Move) -> Result<(), Failure> {
    let blocks = vec![BlockSource { block: it.block.to_wire().cast_unsigned(), peers: Vec::new() }];
    let read = Action::ReadFile(ReadFileTask { blocks, length: it.bytes, target: None });
    context.on_worker(holder, read, it.bytes).await.map(drop)
}

/// Copies a block to the next worker that accepts it, and returns that worker. Returns `None` if the block can be given
/// up: its file has been deleted, or no worker accepts it and the store has it.
async fn copy(context: &Context<'_>, from: WorkerId, it: &Move) -> Result<Option<WorkerId>, Failure> {
    let status = context.fs.shared().read_any(|read| meta::by_container(read, it.block.container()))?;
    let Some(status) = status else { return Ok(None) };
    let Some(block) = status.block(it.block.index()) else { return Ok(None) };
    let pool = context.dispatcher.pool();
    let source =
        BlockSource { block: block.id.to_wire().cast_unsigned(), peers: pool.address(from).into_iter().collect() };
    let reason = if source.peers.is_empty() { "this worker does not respond" } else { "no other worker is available" };
    let (mut tried, mut failure) = (Vec::new(), Failure::new(Cause::Cluster, reason));
    let can_hold = |worker: &Worker| worker.is_active() && !worker.damaged().contains_key(&block.id);
    let next_target = |tried: &[WorkerId]| {
        let is_candidate =
            |id| !tried.contains(&id) && context.fs.shared().registry.lock().get(id).is_some_and(can_hold);
        // A worker without room is still tried last, because its refusal explains the obstacle.
        let has_room = |id| is_candidate(id) && context.dispatcher.capacity_bytes(id) >= it.bytes;
        // An unpersisted block stays in its zone too, so that its copies remain in different ones.
        let own = if is_persisted(&status) { pool.cache_of(context.fs.shared(), from) } else { pool.near(from) };
        let with_room = [own, &*pool].into_iter().find_map(|pool| pool.ring.next_owner(block.id, &[], has_room));
        with_room.or_else(|| pool.ring.next_owner(block.id, &[], is_candidate))
    };
    while tried.len() < TARGETS_MAX
        && !source.peers.is_empty()
        && let Some(target) = next_target(&tried)
    {
        let copied = if it.is_partial {
            Box::pin(copy_ranges(context, from, &source, target, it.bytes)).await
        } else {
            copy_block(context, &status, &block, source.clone(), target).await.map(drop)
        };
        match copied {
            Ok(()) => return Ok(Some(target)),
            Err(error) => failure = error,
        }
        tried.push(target);
    }
    if is_persisted(&status) {
        tracing::info!(path = %status.spot.path, reason = failure.reason, "cannot hand a cached block over");
        return Ok(None);
    }
    Err(Failure::new(failure.cause, format!("cannot copy {}: {}", status.spot.path, failure.reason)))
}

/// Copies the ranges of a block that `from` has cached. `source` names that worker.
async fn copy_ranges(
    context: &Context<'_>,
    from: WorkerId,
    source: &BlockSource,
    target: WorkerId,
    bytes: u64,
) -> Result<(), Failure> {
    let ranges = context.on_worker(from, Action::ListRanges(source.block), 0).await?.ranges;
    let task = CopyRangesTask { block: source.block, peer: source.peers[0].clone(), ranges };
    context.on_worker(target, Action::CopyRanges(task), bytes).await.map(drop)
}
