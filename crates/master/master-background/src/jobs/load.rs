//! Loads files into the cache, and frees them.

use super::dispatcher::Dispatcher;
use super::failure::{Cause, Failure};
use super::pool::{Holders, Pool};
use super::runner::{Context, Outcome, is_persisted, length};
use futures::future::{join_all, try_join_all};
use futures::stream::{FuturesUnordered, TryStreamExt};
use master_shared::Shared;
use master_shared::error::Error;
use meta::{CommitLocation, JobWork, Op, Status};
use proto::internal::{BlockSource, ObjectHeaders, job_task::Action};
use std::sync::Arc;
use std::time::Duration;
use types::{BlockId, MountId, Principal, ReadPolicy, Right, WorkerId};

/// How long after its start a master waits for the workers that are recorded in the log.
const REGISTRATION_WAIT: Duration = Duration::from_secs(10);
/// How long a job waits for workers to catch up with frees and block reports.
const REPORT_WAIT: Duration = Duration::from_secs(3);
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// Returns the pools that each get their own copies of a persisted file: the zones that a load names, or all zones if
/// each caches for itself. Otherwise, the whole cluster is one pool.
pub fn pools(context: &Context<'_>) -> Vec<Arc<Pool>> {
    let all = context.dispatcher.pool();
    let work = &context.spec.work;
    if !work.zones().is_empty() {
        work.zones().iter().map(|name| all.zone(name)).collect()
    } else if work.is_load() && context.fs.shared().config.caches_per_zone && !all.zones.is_empty() {
        all.zones.values().cloned().collect()
    } else {
        vec![all]
    }
}

/// Like [`pools`], for any file. All zones share the copies of unpersisted data, because those cannot be evicted.
pub fn pools_of(context: &Context<'_>, status: &Status) -> Vec<Arc<Pool>> {
    if is_persisted(status) { pools(context) } else { vec![context.dispatcher.pool()] }
}

/// Caches every block of a file on at least `replicas` workers of each pool. A load job also records the headers.
pub async fn file(context: &Context<'_>, status: &Status, replicas: u32) -> Result<Outcome, Failure> {
    let (shared, resolved) = (context.fs.shared(), &status.spot);
    context.fs.caller(&context.principal).check(Right::READ, &resolved.inode, &resolved.path)?;
    if !is_cacheable(status) {
        record_headers(context, status, None).await?;
        return Ok(Outcome::Skipped);
    }
    shared.access_tracker.record(resolved.inode.container);
    let pools = pools_of(context, status);
    let tables: Vec<_> = pools.iter().map(|pool| pool.replicas(shared, resolved.inode.container)).collect();
    let (mut loads, mut outcome) = (FuturesUnordered::new(), Outcome::Skipped);
    let mut headers = None;
    for block in status.blocks() {
        let mut copies = Vec::new();
        for (pool, table) in pools.iter().zip(&tables) {
            let holders = table.of(block.id, block.length);
            let target_count = pool.attainable(replicas);
            if holders.complete.len() < target_count {
                copies.push(add_replicas(context, pool, status, block.clone(), holders, target_count));
            }
        }
        if copies.is_empty() {
            context.tasks.add_processed(block.length);
            continue;
        }
        outcome = Outcome::Done;
        loads.push(async move {
            let reported = try_join_all(copies).await?;
            context.tasks.add_processed(block.length);
            Ok::<_, Failure>(reported.into_iter().flatten().next())
        });
        if loads.len() >= context.window_blocks() as usize {
            headers = loads.try_next().await?.flatten().or(headers);
        }
    }
    while let Some(reported) = loads.try_next().await? {
        headers = reported.or(headers);
    }
    record_headers(context, status, headers).await?;
    Ok(outcome)
}

async fn record_headers(context: &Context<'_>, status: &Status, reported: Option<ObjectHeaders>) -> Result<(), Error> {
    if context.spec.work.is_load() && allows_caching(status) {
        context.headers.add(status, reported).await?;
    }
    Ok(())
}

/// Copies a block until it has `target_count` replicas. Returns the object's headers if a worker has reported them.
async fn add_replicas(
    context: &Context<'_>,
    pool: &Pool,
    status: &Status,
    block: meta::Block<'_>,
    holders: Holders,
    target_count: usize,
) -> Result<Option<ObjectHeaders>, Failure> {
    let mut source = source(pool, status, block.id, &holders)?;
    let mut taken = holders.complete;
    let mut headers = None;
    while taken.len() < target_count {
        // Readers try a worker that has part of a block before they follow the ring.
        let demand = (block.id, status.spot.mount, block.length);
        let worker = context.budget.lock().place(&pool.ring, demand, &holders.partial, &taken).ok_or_else(no_worker)?;
        let reservation = Reservation { context, worker, mount: status.spot.mount, bytes: block.length };
        let near: Vec<_> =
            holders.departing.iter().chain(&taken).filter_map(|id| pool.near(worker).address(*id)).collect();
        source.peers.sort_by_key(|peer| !near.contains(peer));
        headers = copy_block(context, status, &block, source.clone(), worker).await?.or(headers);
        reservation.keep();
        taken.push(worker);
    }
    Ok(headers)
}

/// Returns space to the load's budget if a copy fails or is cancelled.
struct Reservation<'a, 'b> {
    context: &'a Context<'b>,
    worker: WorkerId,
    mount: MountId,
    bytes: u64,
}

impl Reservation<'_, '_> {
    fn keep(mut self) {
        self.bytes = 0;
    }
}

impl Drop for Reservation<'_, '_> {
    fn drop(&mut self) {
        self.context.budget.lock().refund(self.worker, self.mount, self.bytes);
    }
}

/// Makes `worker` cache a block. Returns the object's headers if they arrived with the data.
pub async fn copy_block(
    context: &Context<'_>,
    status: &Status,
    block: &meta::Block<'_>,
    source: BlockSource,
    worker: WorkerId,
) -> Result<Option<ObjectHeaders>, Failure> {
    let result = context.on_worker(worker, Action::Cache(source), block.length).await?;
    if !is_persisted(status) {
        Box::pin(journal_location(context, status, block.id, worker)).await?;
    }
    Ok(result.headers)
}

async fn journal_location(
    context: &Context<'_>,
    status: &Status,
    block: BlockId,
    worker: WorkerId,
) -> Result<(), Error> {
    let (path, file) = (status.spot.path.clone(), Some(block.container().file()));
    let op = CommitLocation { path, file, locations: vec![(block, vec![worker])] };
    context.fs.submit(&Principal::system(), None, Op::CommitLocation(op)).await.map(drop)
}

/// Returns where a worker should read a block: from its holders if the file is not persisted, and otherwise from a
/// departing worker or the store.
pub fn source(pool: &Pool, status: &Status, block: BlockId, holders: &Holders) -> Result<BlockSource, Failure> {
    let mut source = BlockSource { block: block.to_wire().cast_unsigned(), peers: Vec::new() };
    source.peers.extend(holders.departing.iter().filter_map(|worker| pool.address(*worker)));
    if !is_persisted(status) {
        source.peers.extend(holders.complete.iter().filter_map(|worker| pool.address(*worker)));
        if source.peers.is_empty() {
            let reason = format!("{block} is in no under store and on no live worker; restart the worker that held it");
            return Err(Failure::new(Cause::Transient, reason));
        }
    }
    Ok(source)
}

pub fn no_worker() -> Failure {
    Failure::new(Cause::Cluster, "no worker is available")
}

/// Returns whether a file has data that workers would cache.
pub fn is_cacheable(status: &Status) -> bool {
    length(status) > 0 && (allows_caching(status) || !is_persisted(status))
}

fn allows_caching(status: &Status) -> bool {
    status.mount.allows_caching(&status.spot.path) && status.mount.read_policy != Some(ReadPolicy::NoCache)
}

/// Drops the cached blocks of a file, unless they are pinned or its only copy.
pub async fn free(context: &Context<'_>, status: &Status, forced: bool) -> Result<Outcome, Failure> {
    let (fs, resolved) = (context.fs, &status.spot);
    fs.caller(&context.principal).check(Right::READ, &resolved.inode, &resolved.path)?;
    if !is_persisted(status)
        || fs.shared().locations.holders(resolved.inode.container).is_empty()
        || (!forced && fs.handle.read(|read| meta::pins(read)?.covers(read, resolved.inode.id)).await?)
    {
        return Ok(Outcome::Skipped);
    }
    if forced {
        let caller = fs.caller(&context.principal);
        fs.handle.read(|read| meta::check_forced_free(read, &caller, &resolved.inode, &resolved.path)).await??;
    }
    fs.drop_blocks(resolved.inode.container);
    Ok(Outcome::Done)
}

/// Returns whether this master has just started and still lacks the block reports of some workers.
pub fn awaits_registrations(shared: &Shared, dispatcher: &Dispatcher) -> bool {
    let is_starting = shared.clock.monotonic() - shared.started < REGISTRATION_WAIT;
    is_starting && {
        let available = dispatcher.refresh_pool(shared).members.len();
        let registry = shared.registry.lock();
        available < registry.live_count() + registry.expected_count()
    }
}

/// Waits until the location table can be trusted, and until a load has a worker.
pub async fn wait_for_workers(context: &Context<'_>) {
    let (shared, spec) = (context.fs.shared(), &context.spec);
    if matches!(spec.work, JobWork::SetAttributes(_) | JobWork::SetAcl(_) | JobWork::Persist) {
        return;
    }
    let needs_worker = spec.work.is_load() && !spec.dry_run;
    while awaits_registrations(shared, context.dispatcher)
        || (needs_worker && !context.dispatcher.refresh_pool(shared).has_owners())
    {
        shared.sleep(CHECK_INTERVAL).await;
    }
    // A free that is still queued would drop the blocks that this job loads.
    shared.timeout(REPORT_WAIT, frees_delivered(context)).await;
}

/// Waits until listings and reports show the job's effect on the cache.
pub async fn wait_for_reports(context: &Context<'_>) {
    let shared = context.fs.shared();
    if matches!(context.spec.work, JobWork::Free { .. }) {
        shared.timeout(REPORT_WAIT, frees_delivered(context)).await;
    }
    if matches!(
        context.spec.work,
        JobWork::Load { .. } | JobWork::LoadZones { .. } | JobWork::Free { .. } | JobWork::Replicate
    ) {
        let workers: Vec<WorkerId> = context.dispatcher.pool().members.keys().copied().collect();
        request_reports(context, &workers).await;
    }
}

/// Waits briefly until the location table has the current blocks of `workers`. Returns whether all have reported.
pub async fn request_reports(context: &Context<'_>, workers: &[WorkerId]) -> bool {
    let reports = workers.iter().map(|worker| context.on_worker(*worker, Action::ReportBlocks(true), 0));
    let results = context.fs.shared().timeout(REPORT_WAIT, join_all(reports)).await;
    results.is_some_and(|results| results.iter().all(Result::is_ok))
}

async fn frees_delivered(context: &Context<'_>) {
    let shared = context.fs.shared();
    while context.dispatcher.pool().members.keys().any(|worker| shared.registry.lock().has_queued_frees(*worker)) {
        shared.sleep(CHECK_INTERVAL).await;
    }
}
