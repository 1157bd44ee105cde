//! Keeps the number of cached copies within the bounds that `setReplication` has set.
//!
//! The checker reads only the leader's own state. It submits a job when it finds a block that can be repaired.

use super::Jobs;
use super::control::outermost;
use super::failure::Failure;
use super::pool::Pool;
use super::runner::{Context, Outcome, is_persisted};
use super::walk::Walker;
use super::{PRIORITY_MAX, load};
use futures::StreamExt;
use master_fs::Freshness;
use master_shared::Shared;
use master_shared::error::Error;
use meta::{Caller, JobOp, JobPhase, JobSpec, JobWork, Op, Replication, ReplicationRules, Status};
use proto::internal::job_task::Action;
use std::collections::BTreeSet;
use std::time::Duration;
use types::{BlockId, GfsPath, OperationId, Principal, WorkerId};

/// How often the checker wakes up to see whether a check is due.
const WAKE_INTERVAL: Duration = Duration::from_secs(1);

impl Jobs {
    /// Changes the bounds that are given, and returns the bounds in effect.
    pub async fn set_replication_bounds(
        &self,
        principal: &Principal,
        operation: Option<OperationId>,
        path: &GfsPath,
        (min, max): (Option<u32>, Option<Option<u32>>),
        recursive: bool,
    ) -> Result<Replication, Error> {
        let _guard = self.fs.prepare(principal, operation, path).await?;
        let status = self.fs.status(principal, path, Freshness::Never).await?;
        if min.is_some() || max.is_some() {
            if status.spot.inode.is_directory() && !recursive {
                return Err(Error::Refused(format!("{path} is a directory; pass -R to set the bounds of its files")));
            }
            let op = JobOp::SetReplication { path: path.clone(), min, max };
            self.fs.submit(principal, operation, Op::Job(Box::new(op))).await?;
            self.dispatcher.bounds_changed.notify_one();
        }
        bounds(self.fs.shared(), &self.fs.handle.read(meta::replication_rules).await?, path)
    }
}

/// Runs the replication check periodically, and whenever the bounds or the number of workers change.
pub async fn check_forever(jobs: &Jobs) {
    let shared = jobs.fs.shared();
    let mut last_check = None;
    loop {
        if shared.timeout(WAKE_INTERVAL, jobs.dispatcher.bounds_changed.notified()).await.is_some() {
            last_check = None;
        }
        let workers = {
            let registry = shared.registry.lock();
            (registry.list().filter(|worker| worker.is_active()).count(), registry.lost_count())
        };
        let is_recent =
            |at| shared.config.replication_check.is_none_or(|interval| shared.clock.monotonic() - at < interval);
        if last_check.is_some_and(|(at, last_workers)| last_workers == workers && is_recent(at)) {
            continue;
        }
        match check(jobs).await {
            Ok(true) => last_check = Some((shared.clock.monotonic(), workers)),
            Ok(false) => last_check = None,
            Err(error) => tracing::debug!(%error, "the replication check failed and will be repeated"),
        }
    }
}

/// Submits a repair if one is needed. Returns false if the check has to wait.
async fn check(jobs: &Jobs) -> Result<bool, Error> {
    let fs = &jobs.fs;
    let (shared, principal) = (fs.shared(), Principal::system());
    let rules = shared.read_any(meta::replication_rules)?;
    if rules.0.is_empty() {
        return Ok(true);
    }
    let spec = JobSpec { priority: PRIORITY_MAX, ..JobSpec::automatic(JobWork::Replicate) };
    let active = shared.read_any(meta::job_table)?.active;
    if load::awaits_registrations(shared, &jobs.dispatcher)
        || active.iter().any(|row| row.automatic && row.priority == spec.priority)
    {
        return Ok(false);
    }
    let mut roots = Vec::new();
    for inode in rules.0.keys() {
        roots.extend(shared.read_any(|read| meta::by_inode(read, *inode))?.map(|status| status.spot.path));
    }
    let (roots, pool) = (outermost(roots), jobs.dispatcher.refresh_pool(shared));
    let walker = Walker {
        fs,
        principal: &principal,
        demand: fs.demand(Freshness::Never),
        crosses_mounts: true,
        owner_overrides: false,
    };
    let mut visits = walker.walk(&roots, None);
    while let Some(visit) = visits.next().await {
        let Some(status) = visit.status.ok().filter(load::is_cacheable) else { continue };
        let bounds = bounds(shared, &rules, &visit.cursor.path)?;
        if bounds.min > 0 {
            // Expiring the file's metadata would drop its blocks.
            shared.access_tracker.record(status.spot.inode.container);
        }
        if needs_repair(shared, &pool, &status, bounds) {
            jobs.submit_job(&principal, None, spec, roots.clone()).await?;
            break;
        }
    }
    Ok(true)
}

fn bounds(shared: &Shared, rules: &ReplicationRules, path: &GfsPath) -> Result<Replication, Error> {
    let resolved = shared.read_any(|read| meta::resolve(read, &Caller::system(), path))??;
    let mut bounds = rules.along(&resolved.spots);
    // Pinned blocks are never evicted.
    if bounds.max.is_some() && shared.read_any(|read| meta::pins(read)?.covers(read, resolved.last().inode.id))? {
        bounds.max = None;
    }
    Ok(bounds)
}

fn needs_repair(shared: &Shared, pool: &Pool, status: &Status, bounds: Replication) -> bool {
    let replicas = pool.replicas(shared, status.spot.inode.container);
    let min = if pool.has_owners() { pool.attainable(bounds.min) } else { 0 };
    status.blocks().any(|block| {
        let holders = replicas.of(block.id, block.length);
        // A restart moves no blocks.
        let (count, is_short) = (holders.complete.len(), holders.complete.len() + holders.restarting < min);
        match is_persisted(status) {
            true => {
                is_short || bounds.max.is_some_and(|max| !surplus(pool, block.id, holders.complete, max).is_empty())
            }
            false => is_short && count + holders.departing.len() > 0,
        }
    })
}

/// Returns the `holders` whose copies exceed `max`. Each zone keeps one copy, unless `max` allows none at all.
fn surplus(pool: &Pool, block: BlockId, mut holders: Vec<WorkerId>, max: u32) -> Vec<WorkerId> {
    let max = max as usize;
    if holders.len() <= max {
        return Vec::new();
    }
    let preferred = pool.place(block, &[], max.max(pool.zones.len()));
    holders.sort_by_key(|worker| !preferred.contains(worker));
    let mut zones = BTreeSet::new();
    if max > 0 {
        holders.retain(|worker| !pool.ring.zone_of(*worker).is_some_and(|zone| zones.insert(zone)));
    }
    holders.split_off(max.saturating_sub(zones.len()))
}

/// Adds and removes copies of one file. Copies of unpersisted data are never removed.
pub async fn file(context: &Context<'_>, phase: JobPhase, status: &Status) -> Result<Outcome, Failure> {
    if is_persisted(status) == (phase == JobPhase::Unpersisted) {
        return Ok(Outcome::Uncounted);
    }
    let shared = context.fs.shared();
    let bounds = bounds(shared, &shared.read_any(meta::replication_rules)?, &status.spot.path)?;
    let mut outcome = load::file(context, status, bounds.min).await?;
    let Some(max) = bounds.max.filter(|_| is_persisted(status)) else { return Ok(outcome) };
    let pool = context.dispatcher.pool();
    let replicas = pool.replicas(shared, status.spot.inode.container);
    for block in status.blocks() {
        for worker in surplus(&pool, block.id, replicas.of(block.id, block.length).complete, max) {
            context.on_worker(worker, Action::Evict(block.id.to_wire().cast_unsigned()), 0).await?;
            outcome = Outcome::Done;
        }
    }
    Ok(outcome)
}
