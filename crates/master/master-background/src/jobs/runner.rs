//! Runs one job: walks its paths once per phase, works on many files at a time, and journals the progress.
//!
//! Results are counted in walk order, so the cursor never passes an unfinished file and no file is counted twice.

use super::concurrency;
use super::dispatcher::{Dispatcher, TaskSubmitter};
use super::failure::{Cause, Failure, retrying};
use super::headers::HeaderBatch;
use super::walk::{Visit, Walker};
use super::warming::{self, Tree};
use super::{Jobs, attributes, capacity, copy, current_principal, load, persist, replication};
use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt};
use master_fs::{FileSystem, Freshness};
use master_shared::error::Error;
use master_shared::timers::yield_now;
use master_shared::yielding::ENTRIES_PER_STEP;
use meta::{JOB_FAILURES_MAX, Job, JobEnd, JobFailure, JobId, JobOp, JobPhase, JobSpec, JobState, JobWork, Op, Status};
use parking_lot::Mutex;
use placement::Budget;
use proto::internal::{AssertedGroups, JobTask, TaskResult, job_task::Action};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use types::{GfsPath, Principal, WorkerId};

const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(1);
const REASON_CHARS_MAX: usize = 500;

/// The state of a job that is shared by the work on all of its files.
pub struct Context<'a> {
    pub fs: &'a FileSystem,
    pub dispatcher: &'a Dispatcher,
    pub spec: JobSpec,
    pub principal: Principal,
    pub roots: Vec<GfsPath>,
    pub tasks: TaskSubmitter<'a>,
    /// The cache space that a load has used on each worker. Other jobs have no limits.
    pub budget: Mutex<Budget>,
    pub headers: HeaderBatch<'a>,
    /// The readers' demand, if this is a warming job that still has readers.
    tree: Option<Arc<Tree>>,
}

/// How an entry is counted.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    Done,
    /// A file that needed no work.
    Skipped,
    /// A directory, or a file that belongs to another phase.
    Uncounted,
}

/// The phase in which an entry is visited.
#[derive(Clone, Copy)]
pub struct Pass {
    pub phase: JobPhase,
    /// Whether any file had failed when this pass began.
    pub follows_failures: bool,
}

struct Runner<'a> {
    context: &'a Context<'a>,
    /// The job record. Its `failures` are only those that have not been journaled yet.
    job: Job,
    is_dirty: bool,
    /// The placement that the scan of a load tries out.
    plan: Budget,
}

/// Runs a job to its end. Fails if a checkpoint cannot be committed, or if the job must resume with other groups.
pub async fn run(jobs: &Jobs, id: JobId) -> Result<(), Error> {
    let fs = &jobs.fs;
    let (job, roots) = fs.handle.read(|read| Ok((meta::job(read, id)?, meta::job_paths(read, id)?))).await?;
    let job = job.ok_or_else(|| Error::NotFound(format!("{id} does not exist")))?;
    let shared = fs.shared();
    let age_ms = u64::try_from(shared.clock.unix().0 - job.queued.0).unwrap_or(0);
    let lifetime = Duration::from_millis(job.spec.lifetime_ms.unwrap_or(u64::MAX));
    let time_left = lifetime.saturating_sub(Duration::from_millis(age_ms));
    let users = shared.groups.table();
    let principal = current_principal(fs, &job.submitter).await;
    let context = Context::new(jobs, id, job.spec.clone(), principal, roots);
    if !job.spec.automatic {
        context.tasks.set_user(&job.submitter.user);
    }
    context.tasks.add_processed(job.progress.done.bytes + job.progress.skipped.bytes + job.progress.failed.bytes);
    let job = Job { failures: Vec::new(), ..job };
    let mut runner = Runner { context: &context, job, is_dirty: false, plan: Budget::default() };
    let end = if time_left.is_zero() {
        None
    } else {
        tokio::select! {
            biased;
            () = shared.groups.changed(&context.principal.user, &users) => {
                return Err(Error::Refused("the submitter's groups have changed".to_owned()));
            }
            () = warming::stopped(shared, context.tree.as_deref()), if warming::is_warming(&context.spec) => {
                Some(Ok(JobEnd::Finished))
            }
            end = shared.timeout(time_left, runner.run_phases()) => end,
        }
    };
    let expired = || JobEnd::Aborted(format!("it did not finish within its --expire-time of {lifetime:?}"));
    let end = end.transpose()?.unwrap_or_else(expired);
    runner.checkpoint(Some(end.clone())).await?;
    let progress = &runner.job.progress;
    tracing::info!(job = id.0, ?end, done = progress.done.files, failed = progress.failed.files, "job ended");
    Ok(())
}

fn phases_after_scan(work: &JobWork) -> &'static [JobPhase] {
    match work {
        JobWork::Load { .. }
        | JobWork::LoadZones { .. }
        | JobWork::Free { .. }
        | JobWork::Persist
        | JobWork::SetAttributes(_)
        | JobWork::SetAcl(_) => &[JobPhase::Main],
        JobWork::Replicate => &[JobPhase::Unpersisted, JobPhase::Main],
        JobWork::Copy(_) => &[JobPhase::Main, JobPhase::CommitMarkers],
        JobWork::Move(_) => &[JobPhase::Main, JobPhase::CommitMarkers, JobPhase::Cleanup],
    }
}

impl Runner<'_> {
    async fn run_phases(&mut self) -> Result<JobEnd, Error> {
        let context = self.context;
        if self.job.state == JobState::Created {
            self.checkpoint(None).await?;
        }
        load::wait_for_workers(context).await;
        if context.tree.is_some() {
            // A scan would list the whole tree, however little of it is read.
            self.job.progress.phase = JobPhase::Main;
        } else if context.spec.work.is_load() {
            self.plan = capacity::budget(context)?;
            *context.budget.lock() = self.plan.clone();
            if self.job.progress.phase > JobPhase::Scan {
                capacity::recount(context).await;
            }
        }
        if self.job.progress.phase == JobPhase::Scan {
            self.run_phase().await?;
            let refusal = capacity::check(context, &mut self.job.progress, &self.plan).await?;
            load::wait_for_workers(context).await;
            if context.spec.dry_run {
                return Ok(JobEnd::Finished);
            }
            if let Some(reason) = refusal {
                return Ok(JobEnd::Aborted(reason));
            }
            capacity::protect_cached_blocks(context, &self.job.progress).boxed().await;
        }
        let newer = context.fs.shared().counters().map(|counters| counters.next_container).unwrap_or_default();
        for &phase in phases_after_scan(&context.spec.work) {
            if phase > self.job.progress.phase {
                (self.job.progress.phase, self.job.progress.cursor) = (phase, None);
                self.checkpoint(None).await?;
            }
            if phase == self.job.progress.phase {
                self.run_phase().await?;
            }
        }
        load::wait_for_reports(context).await;
        let has_failed = self.job.progress.failed.files > 0;
        let eviction = if has_failed { None } else { capacity::verify(context, newer).await };
        Ok(eviction.map_or(JobEnd::Finished, JobEnd::Aborted))
    }

    async fn run_phase(&mut self) -> Result<(), Error> {
        let (context, progress) = (self.context, &self.job.progress);
        let pass = Pass { phase: progress.phase, follows_failures: progress.failed.files > 0 };
        let window_blocks = context.window_blocks();
        let window = &Semaphore::new(window_blocks as usize);
        let visits = context.walker(pass.phase).walk(&context.roots, progress.cursor.as_ref());
        let mut results = visits
            .map(|visit| async move {
                if let Some(tree) = &context.tree {
                    let outcome = tree.load(context, &visit).boxed().await;
                    return (visit, Ok(outcome));
                }
                let _permit = window.acquire_many(weight(&visit).min(window_blocks)).await;
                let result = context.process(pass, &visit).await;
                (visit, result)
            })
            .buffered(context.files_max(pass.phase))
            .ready_chunks(ENTRIES_PER_STEP)
            .boxed();
        let mut timer = context.fs.shared().sleep(CHECKPOINT_INTERVAL).boxed();
        loop {
            tokio::select! {
                biased;
                () = &mut timer => {
                    if self.is_dirty {
                        self.checkpoint(None).await?;
                    }
                    timer = context.fs.shared().sleep(CHECKPOINT_INTERVAL).boxed();
                }
                chunk = results.next() => {
                    let Some(chunk) = chunk else { return Ok(()) };
                    chunk.into_iter().for_each(|(visit, result)| self.count(visit, result));
                    if context.headers.is_full() {
                        context.headers.flush().await?;
                    }
                    yield_now().await;
                }
            }
        }
    }

    fn count(&mut self, visit: Visit, result: Result<Outcome, Failure>) {
        let progress = &mut self.job.progress;
        let file = visit.status.as_ref().ok().filter(|status| !status.spot.inode.is_directory());
        let bytes = file.map_or(0, length);
        if let Some(file) = file.filter(|_| progress.phase == JobPhase::Scan) {
            progress.total.add_file(bytes);
            capacity::estimate(self.context, file, progress, &mut self.plan);
        } else if file.is_some() && self.context.tree.is_some() {
            progress.total.add_file(bytes);
        }
        match result {
            Ok(Outcome::Done) => progress.done.add_file(bytes),
            Ok(Outcome::Skipped) => progress.skipped.add_file(bytes),
            Ok(Outcome::Uncounted) => {}
            Err(failure) => {
                progress.failed.add_file(bytes);
                if progress.failed.files <= JOB_FAILURES_MAX as u64 {
                    let reason = failure.reason.chars().take(REASON_CHARS_MAX).collect();
                    self.job.failures.push(JobFailure { path: visit.cursor.path.clone(), reason });
                }
            }
        }
        (progress.cursor, self.is_dirty) = (Some(visit.cursor), true);
    }

    async fn checkpoint(&mut self, end: Option<JobEnd>) -> Result<(), Error> {
        // A resumed job does not return to the files before its cursor.
        self.context.headers.flush().await?;
        let job = &mut self.job;
        let (progress, failures) = (job.progress.clone(), job.failures.clone());
        let op = JobOp::Checkpoint { job: job.id, version: job.version, progress, failures, end };
        self.context.fs.submit(&Principal::system(), None, Op::Job(Box::new(op))).await?;
        job.version += 1;
        job.failures.clear();
        self.is_dirty = false;
        Ok(())
    }
}

impl<'a> Context<'a> {
    pub fn new(jobs: &'a Jobs, id: JobId, spec: JobSpec, principal: Principal, roots: Vec<GfsPath>) -> Context<'a> {
        let (Jobs { fs, dispatcher, .. }, tasks) = (jobs, jobs.dispatcher.open(id, &spec));
        let target = if let JobWork::Copy(copy) | JobWork::Move(copy) = &spec.work { Some(&copy.target) } else { None };
        dispatcher.set_paths(id, roots.iter().chain(target));
        Context {
            tree: jobs.warming.tree_of(&spec, &principal, &roots),
            fs,
            dispatcher,
            spec,
            principal,
            roots,
            tasks,
            budget: Mutex::default(),
            headers: HeaderBatch::new(fs),
        }
    }
}

/// Returns a task that runs with the permissions of `principal`.
pub async fn task_of(fs: &FileSystem, principal: &Principal, action: Action) -> JobTask {
    let groups = asserted_groups(fs, principal).await;
    JobTask {
        // Random, so that a result meant for an earlier leader matches no task.
        id: fs.shared().entropy.next_u64(),
        user: principal.user.clone(),
        groups,
        bytes_per_second: None,
        action: Some(action),
    }
}

/// Returns a user's groups if they differ from this master's mapping, as those of an OIDC token do.
async fn asserted_groups(fs: &FileSystem, Principal { user, groups, .. }: &Principal) -> Option<AssertedGroups> {
    if user.is_empty() {
        return None;
    }
    let mapped = fs.shared().groups.lookup(user).await;
    (mapped[..] != groups[..]).then(|| AssertedGroups { names: groups.clone() })
}

impl Context<'_> {
    /// Runs a task on a worker, with the permissions of the user who submitted the job.
    pub async fn on_worker(&self, worker: WorkerId, action: Action, bytes: u64) -> Result<TaskResult, Failure> {
        let task = task_of(self.fs, &self.principal, action).await;
        let bytes_per_second = self.spec.bytes_per_second.filter(|_| bytes > 0);
        self.tasks.run(worker, JobTask { bytes_per_second, ..task }, bytes).await
    }

    /// Proposes a log entry on behalf of the user who submitted the job.
    pub async fn submit(&self, op: JobOp) -> Result<(), Error> {
        self.fs.submit(&self.principal, None, Op::Job(Box::new(op))).await.map(drop)
    }

    pub fn walker(&self, phase: JobPhase) -> Walker<'_> {
        let work = &self.spec.work;
        let refreshes = phase == JobPhase::Scan && !self.spec.automatic;
        let freshness = match work {
            JobWork::Load { .. } | JobWork::LoadZones { .. } | JobWork::Copy(_) | JobWork::Move(_) if refreshes => {
                Freshness::Always
            }
            JobWork::Load { .. }
            | JobWork::LoadZones { .. }
            | JobWork::Copy(_)
            | JobWork::Move(_)
            | JobWork::SetAttributes(_)
            | JobWork::SetAcl(_) => Freshness::Once,
            JobWork::Free { .. } | JobWork::Persist | JobWork::Replicate => Freshness::Never,
        };
        let owner_overrides = matches!(work, JobWork::SetAttributes(_) | JobWork::SetAcl(_));
        let demand = self.fs.demand(freshness);
        let crosses_mounts = !owner_overrides && self.tree.is_none();
        Walker { fs: self.fs, principal: &self.principal, demand, crosses_mounts, owner_overrides }
    }

    pub fn window_blocks(&self) -> u32 {
        concurrency::window_blocks(self.fs.shared().addresses.live_count())
    }

    fn files_max(&self, phase: JobPhase) -> usize {
        let default = concurrency::default_files(&self.spec.work, self.fs.shared().addresses.live_count());
        // A directory can be removed only after its subdirectories.
        let is_serial = matches!(phase, JobPhase::Scan | JobPhase::Cleanup);
        if is_serial { 1 } else { self.spec.files_max.unwrap_or(default).clamp(1, self.window_blocks()) as usize }
    }

    async fn process(&self, pass: Pass, visit: &Visit) -> Result<Outcome, Failure> {
        match &visit.status {
            Ok(_) if pass.phase == JobPhase::Scan => visit.stale.clone().map_or(Ok(Outcome::Uncounted), Err),
            Ok(status) => {
                let attempt = |earlier_calls| match earlier_calls {
                    0 => self.work(pass, status),
                    _ => self.work_again(pass, &visit.cursor.path).boxed(),
                };
                retrying(self.fs.shared(), attempt).await
            }
            Err(failure) if self.reports_walk_failure(pass, visit, failure.cause) => Err(failure.clone()),
            Err(_) => Ok(Outcome::Uncounted),
        }
    }

    /// Returns whether this phase reports a path that cannot be walked. Every phase meets the path, but only one
    /// reports it.
    fn reports_walk_failure(&self, pass: Pass, visit: &Visit, cause: Cause) -> bool {
        if cause == Cause::Missing {
            let was_named = !self.spec.automatic && self.roots[visit.cursor.root] == visit.cursor.path;
            // A resumed move may have removed its path itself.
            let must_remain = !pass.follows_failures && !matches!(self.spec.work, JobWork::Move(_));
            return was_named && (pass.phase == JobPhase::Scan || must_remain);
        }
        match pass.phase {
            JobPhase::Scan | JobPhase::Unpersisted => self.spec.dry_run,
            JobPhase::Main => true,
            JobPhase::CommitMarkers | JobPhase::Cleanup => !pass.follows_failures,
        }
    }

    /// Retries the work on a path. Looks the path up again first, because the file may have been replaced or removed.
    async fn work_again(&self, pass: Pass, path: &GfsPath) -> Result<Outcome, Failure> {
        match self.walker(pass.phase).status(path).await {
            Err(Failure { cause: Cause::Missing, .. }) => Ok(Outcome::Skipped),
            status => self.work(pass, &status?).await,
        }
    }

    fn work<'a>(&'a self, pass: Pass, status: &'a Status) -> BoxFuture<'a, Result<Outcome, Failure>> {
        match &self.spec.work {
            JobWork::SetAcl(change) => attributes::change_acl(self, status, change).boxed(),
            JobWork::SetAttributes(change) => attributes::change(self, status, change).boxed(),
            JobWork::Copy(work) | JobWork::Move(work) => copy::entry(self, pass, status, work).boxed(),
            _ if status.spot.inode.is_directory() => std::future::ready(Ok(Outcome::Uncounted)).boxed(),
            JobWork::Load { replicas } | JobWork::LoadZones { replicas, .. } => {
                load::file(self, status, *replicas).boxed()
            }
            JobWork::Free { forced } => load::free(self, status, *forced).boxed(),
            JobWork::Persist => persist::file(self, status).boxed(),
            JobWork::Replicate => replication::file(self, pass.phase, status).boxed(),
        }
    }
}

fn weight(visit: &Visit) -> u32 {
    let file = visit.status.as_ref().ok().and_then(|status| status.spot.inode.file());
    let blocks = file.map_or(0, |file| file.length.div_ceil(file.block_bytes.max(1)));
    u32::try_from(blocks).unwrap_or(u32::MAX).max(1)
}

/// Returns the bytes of data in an entry.
pub fn length(status: &Status) -> u64 {
    let inode = &status.spot.inode;
    inode.file().filter(|_| inode.extension().symlink.is_none()).map_or(0, |file| file.length)
}

pub fn is_persisted(status: &Status) -> bool {
    status.spot.inode.file().is_some_and(|file| file.persistence == types::PersistenceState::Persisted)
}
