//! Checks that a load fits into the cache before it starts, and that its files are cached when it ends.

use super::load::{self, is_cacheable};
use super::pool::Pool;
use super::runner::{Context, is_persisted};
use super::walk::{Visit, Walker};
use futures::stream::{BoxStream, StreamExt};
use master_fs::Freshness;
use master_shared::error::Error;
use master_shared::workers::registry::Worker;
use meta::{JobPhase, JobProgress, Status};
use placement::{Budget, Room, Shortfall};
use proto::internal::{BlockSource, job_task::Action};
use types::{ContainerId, GfsPath, size};

/// Files that are loaded again at a time.
const PARALLEL_RELOADS: usize = 64;

/// Returns an unused budget for the workers that receive blocks.
pub fn budget(context: &Context<'_>) -> Result<Budget, Error> {
    let (shared, dispatcher) = (context.fs.shared(), context.dispatcher);
    let mounts = shared.read_any(meta::mounts)?;
    let shares = mounts.iter().filter_map(|mount| {
        mount.share.map(|share| (mount.id, (mount.path.to_string(), u32::from(share.most_percent))))
    });
    let room = |worker: &Worker, usable_bytes| {
        let working = worker.directories.iter().filter(|directory| directory.failure.is_empty());
        Room {
            address: worker.address(),
            usable_bytes,
            evictable_bytes: worker.capacity_bytes().saturating_sub(worker.persist_used_bytes),
            directory_bytes: working.map(|directory| directory.capacity_bytes).max().unwrap_or(0),
        }
    };
    dispatcher.refresh_pool(shared);
    let pools = load::pools(context);
    let rooms = pools.iter().flat_map(|pool| pool.ring.owners()).filter_map(|id| {
        let usable_bytes = dispatcher.capacity_bytes(*id);
        Some((*id, room(shared.registry.lock().get(*id)?, usable_bytes)))
    });
    Ok(Budget::new(rooms, shares))
}

/// Adds the cache space of one file to the totals of a load, and places its blocks in `plan`. The blocks that are
/// cached already are also counted against the budget of the load itself.
pub fn estimate(context: &Context<'_>, status: &Status, progress: &mut JobProgress, plan: &mut Budget) {
    for pool in load::pools_of(context, status) {
        estimate_in(&pool, context, status, progress, plan);
    }
}

fn estimate_in(pool: &Pool, context: &Context<'_>, status: &Status, progress: &mut JobProgress, plan: &mut Budget) {
    let Some(replicas) = context.spec.work.load_replicas().filter(|_| is_cacheable(status)) else { return };
    let mount = status.spot.mount;
    let replica_table = pool.replicas(context.fs.shared(), status.spot.inode.container);
    let target_count = pool.attainable(replicas);
    for block in status.blocks() {
        let mut holders = replica_table.of(block.id, block.length).complete;
        holders.truncate(target_count);
        progress.missing_bytes += block.length * (target_count - holders.len()) as u64;
        // Unpersisted blocks have been subtracted from the capacity already.
        let mut taken = if is_persisted(status) { Vec::new() } else { std::mem::take(&mut holders) };
        holders.iter().for_each(|holder| context.budget.lock().add(*holder, mount, block.length));
        for _ in taken.len()..target_count {
            progress.required_bytes += block.length;
            taken.extend(plan.place(&pool.ring, (block.id, mount, block.length), &holders, &taken));
        }
    }
}

/// Counts the blocks that a resumed load has cached already against its budget.
pub async fn recount(context: &Context<'_>) {
    let (mut visits, mut progress) = (loaded_files(context), JobProgress::default());
    while let Some(visit) = visits.next().await {
        visit.status.iter().for_each(|status| estimate(context, status, &mut progress, &mut Budget::default()));
    }
}

/// Tells the workers that the cached blocks belong to a user's load, so that the missing ones do not replace them.
pub async fn protect_cached_blocks(context: &Context<'_>, progress: &JobProgress) {
    let shared = context.fs.shared();
    let pool = &context.dispatcher.pool();
    let may_evict = |it: &Worker| Budget::may_evict(it.used_bytes() + progress.missing_bytes, it.capacity_bytes());
    let is_full = pool.members.keys().any(|id| shared.registry.lock().get(*id).is_some_and(may_evict));
    if !is_full || context.spec.automatic || progress.required_bytes <= progress.missing_bytes {
        return;
    }
    let protect = |visit: Visit| async move {
        let Some(status) = visit.status.ok().filter(|it| is_cacheable(it) && is_persisted(it)) else { return };
        let replica_table = pool.replicas(shared, status.spot.inode.container);
        for block in status.blocks() {
            for holder in replica_table.of(block.id, block.length).complete {
                let source = BlockSource { block: block.id.to_wire().cast_unsigned(), peers: Vec::new() };
                // After a failure, the block is loaded again if it has left the cache.
                context.on_worker(holder, Action::Cache(source), 0).await.ok();
            }
        }
    };
    loaded_files(context).for_each_concurrent(PARALLEL_RELOADS, protect).await;
}

/// Walks the job's paths without a request to a store.
fn loaded_files<'a>(context: &'a Context<'_>) -> BoxStream<'a, Visit> {
    Walker { demand: context.fs.demand(Freshness::Never), ..context.walker(JobPhase::Main) }.walk(&context.roots, None)
}

/// Records the cache space that a load may use, and returns the reason if it must not start.
pub async fn check(context: &Context<'_>, progress: &mut JobProgress, plan: &Budget) -> Result<Option<String>, Error> {
    if !context.spec.work.is_load() {
        return Ok(None);
    }
    let mounts = context.fs.handle.read(meta::mounts).await?;
    let holds_all = |mount: &&meta::Mount| context.roots.iter().all(|root| root.is_within(&mount.path));
    let percent = mounts.iter().filter(holds_all).find_map(|mount| mount.share).map_or(100, |share| share.most_percent);
    let capacity = plan.usable_bytes() / 100 * u64::from(percent);
    progress.capacity_bytes = Some(capacity);
    let shortfalls = plan.shortfalls();
    // After a failover the plan lacks the files that the earlier leader had visited, but the total includes them.
    let fits = shortfalls.is_empty() && progress.required_bytes <= plan.usable_bytes();
    if fits || progress.missing_bytes == 0 || context.spec.ignore_capacity {
        return Ok(None);
    }
    let required = size(progress.required_bytes);
    let cause = match progress.required_bytes > capacity {
        true => format!("but the cache holds {}", size(capacity)),
        false => format!("and {}", Shortfall::describe_all(&shortfalls)),
    };
    Ok(Some(format!("the load needs {required}, {cause}; load less, add workers, or pass -ignoreCap")))
}

/// Loads once more the files that have left the cache since the load visited them. Returns the reason if some are still
/// missing afterwards. Files from container `newer` on were created during the load, and are ignored.
pub async fn verify(context: &Context<'_>, newer: ContainerId) -> Option<String> {
    let replicas = context.spec.work.load_replicas()?;
    if context.spec.automatic || context.spec.ignore_capacity {
        return None;
    }
    find_uncached(context, newer, replicas, true).await?;
    load::wait_for_reports(context).await;
    let (count, first) = find_uncached(context, newer, replicas, false).await?;
    Some(format!(
        "{count} files, such as {first}, left the cache before the load finished; load less, or when the cache is less busy"
    ))
}

/// Returns the number of files that are not wholly cached, and the first of them.
async fn find_uncached(
    context: &Context<'_>,
    newer: ContainerId,
    replicas: u32,
    reload: bool,
) -> Option<(u64, GfsPath)> {
    let is_uncached = |status: &Status| {
        load::pools_of(context, status).iter().any(|pool| {
            let table = pool.replicas(context.fs.shared(), status.spot.inode.container);
            let mut holders = status.blocks().map(|block| table.of(block.id, block.length));
            holders.any(|holders| holders.complete.len() + holders.departing.len() + holders.restarting == 0)
        })
    };
    let check = |status: Option<Status>| async move {
        let status = status.filter(|it| it.spot.inode.container < newer && is_cacheable(it) && is_uncached(it))?;
        if reload {
            // A failure leaves the file uncached, which the second check reports.
            load::file(context, &status, replicas).await.ok();
        }
        Some(status.spot.path)
    };
    let mut results = loaded_files(context).map(|visit| check(visit.status.ok())).buffered(PARALLEL_RELOADS).boxed();
    let mut uncached: Option<(u64, GfsPath)> = None;
    while let Some(result) = results.next().await {
        if let Some(path) = result {
            uncached.get_or_insert((0, path)).0 += 1;
        }
    }
    uncached
}
