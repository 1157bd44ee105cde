//! Rolls warming through an epoch that does not fit: files that it has read make way for files that it has yet to read.
//!
//! The store sends the same bytes as for a fixed part of the tree, but before they are needed. Nothing is journaled.

use super::followed::{Followed, ROLL_TIMEOUT};
use super::{CHECK_INTERVAL, tree};
use crate::jobs::Jobs;
use crate::jobs::dispatcher::TaskSubmitter;
use crate::jobs::pool::Pool;
use crate::jobs::runner::{length, task_of};
use futures::stream::{self, FuturesUnordered, StreamExt};
use master_shared::timers::yield_now;
use meta::{JobId, JobSpec, JobWork, Status};
use proto::internal::{RollTask, WarmOutcome, job_task::Action};
use std::sync::{Arc, Weak};
use std::task::Poll;
use std::time::Duration;
use types::{ContainerId, Principal, Right, WorkerId};

/// The id under which the dispatcher knows the tasks. Journaled jobs count up from 1.
const JOB: JobId = JobId(0);
/// Maximum tasks of one tree that are queued or running, for each worker.
const TASKS_PER_WORKER: usize = 32;
/// How often idle trees are checked while nothing is read.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(60);

/// Rolls the followed trees for as long as it is polled.
pub async fn run(jobs: &Jobs) {
    let shared = jobs.fs.shared();
    let trees = &jobs.warming.followed;
    let mut active: Vec<Arc<Followed>> = Vec::new();
    let mut runs = FuturesUnordered::new();
    // Workers poll for tasks while a submitter exists, so it lives only as long as the runs that share it.
    let mut submitter = Weak::new();
    loop {
        let now = shared.clock.monotonic();
        trees.expire(now);
        for tree in trees.all() {
            if tree.state.lock().may_roll(now) && !active.iter().any(|other| Arc::ptr_eq(other, &tree)) {
                let spec = JobSpec { priority: super::PRIORITY, ..JobSpec::automatic(JobWork::load(1, Vec::new())) };
                let tasks = submitter.upgrade().unwrap_or_else(|| Arc::new(jobs.dispatcher.open(JOB, &spec)));
                submitter = Arc::downgrade(&tasks);
                active.push(Arc::clone(&tree));
                runs.push(Roll { jobs, tasks, tree }.run());
            }
        }
        if !runs.is_empty() {
            // This also fails the tasks of a worker that has fallen silent.
            jobs.dispatcher.refresh_pool(shared);
        }
        let interval = if runs.is_empty() { EXPIRY_INTERVAL } else { ROLL_TIMEOUT };
        let next_check = async {
            shared.sleep(CHECK_INTERVAL).await;
            shared.timeout(interval, trees.changed.notified()).await;
        };
        tokio::select! {
            biased;
            Some(ended) = runs.next() => active.retain(|tree| !Arc::ptr_eq(tree, &ended)),
            () = next_check => {}
        }
    }
}

struct Roll<'a> {
    jobs: &'a Jobs,
    tasks: Arc<TaskSubmitter<'a>>,
    tree: Arc<Followed>,
}

impl Roll<'_> {
    /// Replaces spent files until the tree stops rolling, and returns the tree.
    async fn run(self) -> Arc<Followed> {
        let tasks_max = TASKS_PER_WORKER * self.jobs.dispatcher.pool_of(self.tree.zone.as_deref()).attainable(u32::MAX);
        let spent = stream::unfold(&self, |roll| async move { Some((roll.next_spent().await?, roll)) });
        spent.for_each_concurrent(tasks_max, |file| self.replace(file)).await;
        self.tree
    }

    fn may_roll(&self) -> bool {
        self.tree.state.lock().may_roll(self.jobs.fs.shared().clock.monotonic())
    }

    /// Waits for the next hit. Returns `None` once the tree stops rolling.
    async fn next_spent(&self) -> Option<ContainerId> {
        yield_now().await;
        while self.may_roll() {
            if let Some(file) = self.tree.state.lock().passes.take_spent() {
                return Some(file);
            }
            self.jobs.fs.shared().timeout(ROLL_TIMEOUT, self.tree.has_spent.notified()).await;
        }
        None
    }

    /// Gives the place of `spent` to as many due files of the same worker as it can hold.
    async fn replace(&self, spent: ContainerId) {
        let shared = self.jobs.fs.shared();
        let Some(block) = spent.block(0) else { return };
        let pool = self.jobs.dispatcher.pool_of(self.tree.zone.as_deref());
        let Some(worker) = pool.place(block, &pool.holders(shared, block, 1).complete, 1).pop() else { return };
        while let Some(due) = self.next_due(&pool, worker).await {
            if self.fetch(worker, due, spent).await.is_none() {
                return;
            }
        }
    }

    /// Returns an uncached file that readers would request from `worker`.
    async fn next_due(&self, pool: &Pool, worker: WorkerId) -> Option<ContainerId> {
        let shared = self.jobs.fs.shared();
        let place = |file: ContainerId| {
            let block = file.block(0).filter(|block| pool.holders(shared, *block, 1).complete.is_empty())?;
            pool.place(block, &[], 1).pop()
        };
        while self.may_roll() {
            if let Poll::Ready(file) = self.tree.state.lock().passes.take_due(worker, place) {
                return file;
            }
            yield_now().await;
        }
        None
    }

    /// Runs one task, and returns `Some` if `spent` still has its place to give. A failure leaves `due` to its reader.
    async fn fetch(&self, worker: WorkerId, due: ContainerId, spent: ContainerId) -> Option<()> {
        let fs = &self.jobs.fs;
        let reader = self.tree.state.lock().reader.clone();
        // A mount can report any id, but must not displace the files of others.
        if self.readable(&reader, spent).is_none() {
            self.tree.state.lock().passes.put_back(worker, due);
            return None;
        }
        let Some(status) = self.readable(&reader, due) else {
            yield_now().await;
            return Some(());
        };
        let bytes = length(&status);
        let wire_id = |file: ContainerId| Some(file.block(0)?.to_wire().cast_unsigned());
        let task = task_of(fs, &reader, Action::Roll(RollTask { due: wire_id(due)?, spent: wire_id(spent)? })).await;
        let _window = self.tree.window.enter(fs.shared(), status.spot.mount, bytes).await?;
        if !self.may_roll() {
            return None;
        }
        // A task that fails may have fetched its bytes.
        self.tree.state.lock().passes.charge(due, bytes);
        let result = self.tasks.run(worker, task, bytes).await;
        let result = result.inspect_err(|it| tracing::debug!(%due, why = %it.reason, "cannot roll a file in")).ok()?;
        let passes = &mut self.tree.state.lock().passes;
        let outcome = result.warm_outcome();
        passes.record_offer(outcome == WarmOutcome::Full && result.keeps_spent);
        if outcome != WarmOutcome::Loaded {
            passes.refund(due, bytes);
        }
        if outcome == WarmOutcome::Full {
            passes.put_back(worker, due);
            return None;
        }
        result.keeps_spent.then_some(())
    }

    /// Returns a file of the tree, if warming may load it and `reader` may read it.
    fn readable(&self, reader: &Principal, file: ContainerId) -> Option<Status> {
        let fs = &self.jobs.fs;
        let caller = fs.caller(reader);
        let path = fs.shared().read_any(|read| meta::by_container(read, file)).ok()??.spot.path;
        // The walk checks the directories above the file. A worker may still remember an earlier permission.
        let status = fs.shared().read_any(|read| meta::status(read, &caller, &path)).ok()?.ok()?;
        let resolved = &status.spot;
        caller.check(Right::READ, &resolved.inode, &resolved.path).ok()?;
        let is_current = resolved.inode.container == file && resolved.path.is_within(&self.tree.root);
        (is_current && tree::is_eligible(&status)).then_some(status)
    }
}
