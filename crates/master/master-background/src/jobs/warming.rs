//! Finds the trees in which a user keeps missing small files. See `design/prefetching.md`.
//!
//! A load job fetches the rest of such a tree. If it does not fit, [`rolling`] fetches ahead of later epochs. Only the
//! job is journaled. A new leader ends it, and the readers' next misses start another.

mod followed;
mod misses;
mod passes;
mod rolling;
mod tree;
mod window;

pub use tree::Tree;

use super::{Jobs, PRIORITY_MAX};
use followed::{Followed, FollowedTrees};
use master_shared::Shared;
use master_shared::error::Error;
use master_shared::timers::yield_now;
use master_shared::yielding::ENTRIES_PER_STEP;
use meta::{JobSpec, JobWork, LEVEL_WARMING, Limit};
use misses::{Miss, Misses};
use parking_lot::Mutex;
use proto::admin::ReportOpensRequest;
use proto::internal::FirstReads;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use types::{ContainerId, GfsPath, Monotonic, MountId, OperationId, Principal, Right, WorkerId};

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
    followed: FollowedTrees,
}

struct Report {
    worker: WorkerId,
    principal: Principal,
    reads: FirstReads,
    /// The time of its arrival. Reports that have waited in the queue must not make a reader look active.
    at: Monotonic,
}

/// The lists of [`FirstReads`] whose files are looked up.
#[derive(Clone, Copy, PartialEq, Eq)]
enum FirstRead {
    Warmed,
    Missed,
    MissedWithoutSpace,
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

impl Jobs {
    /// Queues the reads that a worker has served to `principal`.
    pub fn report_reads(&self, worker: WorkerId, principal: Principal, reads: FirstReads) {
        let mut reports = self.warming.reports.lock();
        if reports.len() < QUEUED_REPORTS_MAX {
            reports.push(Report { worker, principal, reads, at: self.fs.shared().clock.monotonic() });
            self.warming.reported.notify_one();
        }
    }

    /// Returns the roots of the trees whose hits `worker` should report.
    pub fn followed_trees(&self, worker: WorkerId) -> Vec<String> {
        let zone = zone_to_warm(self.fs.shared(), worker);
        self.warming.followed.roots(zone.as_deref()).iter().map(GfsPath::to_string).collect()
    }

    /// Records a mount's opens. If there are none, returns the followed trees that `principal` may read.
    pub async fn report_opens(&self, principal: &Principal, request: &ReportOpensRequest) -> Vec<String> {
        let shared = self.fs.shared();
        let followed = &self.warming.followed;
        let zone = request.zone.as_deref().filter(|_| has_zone_caches(shared));
        let caller = self.fs.caller(principal);
        let may_read = |root: &GfsPath| {
            let Ok(Ok(status)) = shared.read_any(|read| meta::status(read, &caller, root)) else { return false };
            caller.check(Right::READ, &status.spot.inode, root).is_ok()
        };
        if request.opens.is_empty() {
            return followed.roots(zone).into_iter().filter(may_read).map(|root| root.to_string()).collect();
        }
        for hits in &request.opens {
            if let Some(tree) = followed.at(&hits.root, zone).filter(|tree| may_read(&tree.root)) {
                tree.record_hits(principal, &hits.containers, shared.clock.monotonic()).await;
            }
        }
        followed.changed.notify_one();
        Vec::new()
    }
}

fn has_zone_caches(shared: &Shared) -> bool {
    shared.config.caches_per_zone && shared.feature_level() >= meta::LEVEL_ZONES
}

fn zone_to_warm(shared: &Shared, worker: WorkerId) -> Option<String> {
    if !has_zone_caches(shared) {
        return None;
    }
    shared.registry.lock().get(worker)?.zone().map(str::to_owned)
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

/// Warms trees for as long as it is polled.
pub async fn run(jobs: &Jobs) {
    let warming = &jobs.warming;
    warming.trees.lock().clear();
    warming.reports.lock().clear();
    warming.followed.clear();
    futures::join!(handle_reports(jobs), rolling::run(jobs));
}

async fn handle_reports(jobs: &Jobs) {
    let warming = &jobs.warming;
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

    async fn handle(&mut self, report: &Report) -> Result<(), Error> {
        let Report { worker, principal, reads, at } = report;
        if self.jobs.fs.shared().feature_level() < LEVEL_WARMING {
            return Ok(());
        }
        let shared = self.jobs.fs.shared();
        let followed = &self.jobs.warming.followed;
        let zone = zone_to_warm(shared, *worker);
        // An epoch ends with hits and the next begins mostly with misses, so this order keeps the two apart.
        for hits in &reads.hits {
            if let Some(tree) = followed.at(&hits.root, zone.as_deref()) {
                tree.record_hits(principal, &hits.containers, *at).await;
            }
        }
        let lists = [
            (&reads.warmed, FirstRead::Warmed),
            (&reads.missed, FirstRead::Missed),
            (&reads.missed_without_space, FirstRead::MissedWithoutSpace),
        ];
        let mut readers = BTreeSet::new();
        for (containers, read) in lists {
            for batch in containers.chunks(ENTRIES_PER_STEP) {
                for container in batch {
                    readers.extend(self.record(report, zone.as_deref(), ContainerId(*container), read));
                }
                yield_now().await;
            }
        }
        followed.changed.notify_one();
        for reader in readers {
            while let Some(misses) = self.misses.get_mut(&reader)
                && let Some(root) = misses.find_tree()
            {
                let misses = misses.take(&root);
                self.follow(principal, &reader, &root, &misses);
                let has_space = 2 * misses.iter().filter(|miss| miss.has_space).count() > misses.len();
                if has_space && self.may_start(principal)? {
                    self.start(principal, &reader, root, &misses).await?;
                }
            }
        }
        Ok(())
    }

    /// Credits a read to its trees. Returns the reader if the read was remembered as a miss outside a job's tree.
    fn record(
        &mut self,
        &Report { ref principal, at, .. }: &Report,
        zone: Option<&str>,
        container: ContainerId,
        read: FirstRead,
    ) -> Option<Reader> {
        let shared = self.jobs.fs.shared();
        let warming = &self.jobs.warming;
        let status = shared.read_any(|read| meta::by_container(read, container)).ok()??;
        if !tree::is_eligible(&status) {
            return None;
        }
        let bytes = super::runner::length(&status);
        let is_miss = read != FirstRead::Warmed;
        let has_space = read != FirstRead::MissedWithoutSpace;
        if is_miss && let Some(tree) = warming.followed.above(&status.spot.path, zone) {
            tree.state.lock().read_by(principal, at).record_miss(container, bytes, at);
        }
        let reader = Reader { user: principal.user.clone(), mount: status.spot.mount, zone: zone.map(str::to_owned) };
        if let Some(tree) = warming.tree_above(&reader, &status.spot.path) {
            if has_space {
                tree.credit(bytes, at);
            }
            return None;
        }
        if !is_miss || (self.misses.len() >= READERS_MAX && !self.misses.contains_key(&reader)) {
            return None;
        }
        let directory = status.spot.path.parent()?;
        self.misses.entry(reader.clone()).or_default().add(Miss { container, directory, bytes, at, has_space });
        Some(reader)
    }

    /// Starts to follow the passes over a tree. The misses that revealed it are the beginning of the first pass.
    fn follow(&self, principal: &Principal, reader: &Reader, root: &GfsPath, misses: &[Miss]) {
        let followed = &self.jobs.warming.followed;
        // The misses of an epoch can gather in one subdirectory by chance, which must not split its tree.
        let includes_root = |tree: Arc<Followed>| tree.root == *root || tree.state.lock().passes.follows_epoch();
        if !followed.above(root, reader.zone.as_deref()).is_some_and(includes_root) {
            let now = self.jobs.fs.shared().clock.monotonic();
            let tree = followed.add(root.clone(), reader.zone.clone(), principal, now);
            let passes = &mut tree.state.lock().passes;
            misses.iter().for_each(|miss| passes.record_miss(miss.container, miss.bytes, now));
        }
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

    async fn start(&self, principal: &Principal, reader: &Reader, root: GfsPath, misses: &[Miss]) -> Result<(), Error> {
        let shared = self.jobs.fs.shared();
        let token = OperationId(shared.entropy.next_u128());
        let tree = Tree::new(reader.clone(), root.clone(), token);
        for miss in misses {
            tree.credit(miss.bytes, miss.at);
        }
        self.jobs.warming.trees.lock().push(Arc::new(tree));
        let work = JobWork::load(1, reader.zone.as_slice().to_vec());
        let spec = JobSpec { priority: PRIORITY, ..JobSpec::automatic(work) };
        Box::pin(self.jobs.submit_job(principal, Some(token), spec, vec![root])).await.map(drop)
    }
}
