//! Starts a load job for a tree in which a user keeps missing small files. See `design/prefetching.md`.
//!
//! Only the job is journaled. A new leader ends it, and the readers' next misses start another.

mod misses;
mod tree;

pub use tree::Tree;

use super::{Jobs, PRIORITY_MAX};
use master_shared::Shared;
use master_shared::error::Error;
use master_shared::timers::yield_now;
use master_shared::yielding::ENTRIES_PER_STEP;
use meta::{JobSpec, JobWork, LEVEL_WARMING, Limit};
use misses::{Miss, Misses};
use parking_lot::Mutex;
use proto::internal::FirstReads;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use types::{ContainerId, GfsPath, MountId, OperationId, Principal, WorkerId};

/// No other automatic job has this priority, so it identifies a warming job.
const PRIORITY: i32 = -PRIORITY_MAX;
/// Maximum unfinished warming jobs, in all and of one user.
const JOBS_MAX: usize = 16;
const JOBS_PER_USER_MAX: usize = 4;
/// Maximum remembered trees, including those whose job has ended.
const TREES_MAX: usize = 256;
/// Maximum number of [`Reader`]s whose misses are remembered.
const READERS_MAX: usize = 256;
const QUEUED_REPORTS_MAX: usize = 4_096;
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Default)]
pub struct Warming {
    reports: Mutex<Vec<Report>>,
    reported: Notify,
    trees: Mutex<Vec<Arc<Tree>>>,
}

struct Report {
    worker: WorkerId,
    principal: Principal,
    reads: FirstReads,
}

/// One user in one namespace, on any number of hosts.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Reader {
    user: String,
    mount: MountId,
    /// The zone that serves the reads, if each zone caches for itself.
    zone: Option<String>,
}

impl Warming {
    /// Queues the reads that a worker has served to `principal`.
    pub fn report(&self, worker: WorkerId, principal: Principal, reads: FirstReads) {
        let mut reports = self.reports.lock();
        if reports.len() < QUEUED_REPORTS_MAX {
            reports.push(Report { worker, principal, reads });
            self.reported.notify_one();
        }
    }

    /// Returns the tree of a warming job.
    pub(super) fn tree_of(&self, spec: &JobSpec, principal: &Principal, roots: &[GfsPath]) -> Option<Arc<Tree>> {
        let root = roots.first().filter(|_| is_warming(spec))?;
        let is_submitter =
            |reader: &Reader| reader.user == principal.user && reader.zone.as_slice() == spec.work.zones();
        self.trees.lock().iter().find(|tree| is_submitter(&tree.reader) && tree.root == *root).cloned()
    }

    /// Returns the reader's deepest tree that contains `path`.
    fn tree_above(&self, reader: &Reader, path: &GfsPath) -> Option<Arc<Tree>> {
        let trees = self.trees.lock();
        let above = trees.iter().filter(|tree| tree.reader == *reader && path.is_within(&tree.root));
        above.max_by_key(|tree| tree.root.depth()).cloned()
    }
}

pub fn is_warming(spec: &JobSpec) -> bool {
    spec.automatic && spec.priority == PRIORITY
}

/// Waits until a warming job must end. A job without a tree ends at once.
pub async fn stopped(shared: &Shared, tree: Option<&Tree>) {
    while tree.is_some_and(|tree| !tree.is_stopped()) {
        shared.sleep(CHECK_INTERVAL).await;
    }
}

/// Handles reports for as long as it is polled.
pub async fn run(jobs: &Jobs) {
    let warming = &jobs.warming;
    warming.trees.lock().clear();
    warming.reports.lock().clear();
    let mut detector = Detector { jobs, misses: BTreeMap::new() };
    loop {
        if warming.trees.lock().is_empty() {
            warming.reported.notified().await;
        }
        detector.expire();
        let reports = std::mem::take(&mut *warming.reports.lock());
        for report in reports {
            if let Err(error) = detector.handle(&report).await {
                tracing::debug!(%error, "cannot start a warming job");
            }
        }
        jobs.fs.shared().sleep(CHECK_INTERVAL).await;
    }
}

struct Detector<'a> {
    jobs: &'a Jobs,
    /// The recent misses outside all trees.
    misses: BTreeMap<Reader, Misses>,
}

impl Detector<'_> {
    /// Forgets old misses, and the trees that are no longer read.
    fn expire(&mut self) {
        let shared = self.jobs.fs.shared();
        let now = shared.clock.monotonic();
        self.misses.retain(|_, misses| misses.expire(now));
        let active = shared.read_any(meta::job_table).unwrap_or_default().active;
        self.jobs.warming.trees.lock().retain(|tree| {
            let is_expired = tree.is_expired(now);
            if is_expired || active.iter().all(|row| row.token != tree.token) {
                tree.stop(now);
            }
            !is_expired
        });
    }

    async fn handle(&mut self, Report { worker, principal, reads }: &Report) -> Result<(), Error> {
        if self.jobs.fs.shared().feature_level() < LEVEL_WARMING {
            return Ok(());
        }
        let zone = self.zone_to_warm(*worker);
        let mut readers = BTreeSet::new();
        for (containers, is_miss) in [(&reads.warmed, false), (&reads.missed, true)] {
            for batch in containers.chunks(ENTRIES_PER_STEP) {
                for container in batch {
                    readers.extend(self.record(&principal.user, zone.as_deref(), ContainerId(*container), is_miss));
                }
                yield_now().await;
            }
        }
        for reader in readers {
            while let Some(root) = self.misses.get(&reader).and_then(Misses::find_tree)
                && self.may_start(principal)?
            {
                self.start(principal, &reader, root).await?;
            }
        }
        Ok(())
    }

    fn zone_to_warm(&self, worker: WorkerId) -> Option<String> {
        let shared = self.jobs.fs.shared();
        if !shared.config.caches_per_zone || shared.feature_level() < meta::LEVEL_ZONES {
            return None;
        }
        shared.registry.lock().get(worker)?.zone().map(str::to_owned)
    }

    /// Credits a read to its tree. Returns the reader if the read was remembered as a miss instead.
    fn record(&mut self, user: &str, zone: Option<&str>, container: ContainerId, is_miss: bool) -> Option<Reader> {
        let shared = self.jobs.fs.shared();
        let status = shared.read_any(|read| meta::by_container(read, container)).ok()??;
        if !tree::is_eligible(&status) {
            return None;
        }
        let at = shared.clock.monotonic();
        let bytes = super::runner::length(&status);
        let reader = Reader { user: user.to_owned(), mount: status.spot.mount, zone: zone.map(str::to_owned) };
        if let Some(tree) = self.jobs.warming.tree_above(&reader, &status.spot.path) {
            tree.credit(bytes, at);
            return None;
        }
        if !is_miss || (self.misses.len() >= READERS_MAX && !self.misses.contains_key(&reader)) {
            return None;
        }
        let directory = status.spot.path.parent()?;
        self.misses.entry(reader.clone()).or_default().add(Miss { container, directory, bytes, at });
        Some(reader)
    }

    /// Returns whether the limits on jobs allow this user another one.
    fn may_start(&self, principal: &Principal) -> Result<bool, Error> {
        let shared = self.jobs.fs.shared();
        let active = shared.read_any(meta::job_table)?.active;
        let total = active.iter().filter(|row| row.automatic && row.priority == PRIORITY).count();
        let trees = self.jobs.warming.trees.lock();
        let own = trees.iter().filter(|tree| tree.reader.user == principal.user && !tree.is_stopped()).count();
        if total >= JOBS_MAX || own >= JOBS_PER_USER_MAX || trees.len() >= TREES_MAX {
            return Ok(false);
        }
        drop(trees);
        let limit = shared.read_any(meta::limits)?.of_user(&self.jobs.fs.caller(principal), Limit::Jobs);
        let submitted = shared.read_any(meta::active_job_counts)?.get(&principal.user).copied().unwrap_or(0);
        Ok(limit.is_none_or(|limit| limit > submitted + own as u64))
    }

    async fn start(&mut self, principal: &Principal, reader: &Reader, root: GfsPath) -> Result<(), Error> {
        let shared = self.jobs.fs.shared();
        let token = OperationId(shared.entropy.next_u128());
        let tree = Tree::new(reader.clone(), root.clone(), token);
        for miss in self.misses.get_mut(reader).map(|misses| misses.take(&root)).unwrap_or_default() {
            tree.credit(miss.bytes, miss.at);
        }
        self.jobs.warming.trees.lock().push(Arc::new(tree));
        let work = JobWork::load(1, reader.zone.as_slice().to_vec());
        let spec = JobSpec { priority: PRIORITY, ..JobSpec::automatic(work) };
        Box::pin(self.jobs.submit_job(principal, Some(token), spec, vec![root])).await.map(drop)
    }
}
