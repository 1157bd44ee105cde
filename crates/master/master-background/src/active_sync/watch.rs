//! Watches one sync point: polls its store, looks up notified paths, prefetches new files and records its status.

use super::Totals;
use super::events::Object;
use super::scan::Scan;
use super::{ActiveSync, count};
use futures::future::join3;
use master_fs::freshness::Reconciler;
use master_shared::error::Error;
use meta::{JobSpec, JobWork, Mount, Observation, SyncPoint};
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, Semaphore};
use types::{GfsPath, Monotonic, UnixMs};
use ufs::StoreUri;

/// Maximum length of the lookup queue and of the prefetch queue. Further paths are dropped and counted.
const QUEUED_MAX: usize = 100_000;
const HINT_BATCH: usize = 128;
/// Paths per prefetch job. A batch of the longest paths still stays within the size limit of a job.
const PREFETCH_BATCH: usize = 500;
const JOB_CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// A sync point is overdue after three polling periods plus this time.
const OVERDUE_MARGIN: Duration = Duration::from_secs(60);

/// The state of a sync point under the current leader.
#[derive(Clone, Default)]
pub struct SyncStatus {
    /// The start of the last successful poll.
    pub synced: Option<UnixMs>,
    /// The time since `synced`, or since polling began.
    pub lag: Duration,
    /// Cleared by the next successful poll.
    pub last_error: Option<String>,
    pub polls: u64,
    pub changes: u64,
    lag_from: Monotonic,
    poll_duration: Duration,
}

impl SyncStatus {
    /// Returns whether the sync point lags too far. The first poll is never overdue, because the size of the tree is
    /// unknown.
    pub fn is_overdue(&self, interval: Duration) -> bool {
        self.polls > 0 && self.lag > 3 * interval.max(self.poll_duration) + OVERDUE_MARGIN
    }
}

pub(super) struct SyncPointWatcher {
    pub point: SyncPoint,
    mount: Arc<Mount>,
    status: Mutex<SyncStatus>,
    hints: PathQueue,
    new_files: PathQueue,
    stopped: Notify,
}

impl SyncPointWatcher {
    pub fn new(point: SyncPoint, mount: Arc<Mount>, now: Monotonic) -> SyncPointWatcher {
        let status = Mutex::new(SyncStatus { lag_from: now, ..SyncStatus::default() });
        SyncPointWatcher {
            point,
            mount,
            status,
            hints: PathQueue::default(),
            new_files: PathQueue::default(),
            stopped: Notify::new(),
        }
    }

    pub fn status(&self, now: Monotonic) -> SyncStatus {
        let status = self.status.lock().clone();
        SyncStatus { lag: now.max(status.lag_from) - status.lag_from, ..status }
    }

    pub fn stop(&self) {
        self.stopped.notify_one();
    }

    /// Queues the objects that lie below this sync point, and returns their number.
    pub fn notify(&self, objects: &[Object], totals: &Totals) -> usize {
        let Ok(store) = StoreUri::parse(&self.mount.uri) else { return 0 };
        let paths = objects.iter().filter_map(|object| object.path(&store, &self.mount.path));
        self.hints.push(paths.filter(|path| path.is_within(&self.point.path)), totals)
    }

    /// Runs the three loops until [`SyncPointWatcher::stop`] is called.
    pub async fn run(self: Arc<Self>, sync: &ActiveSync, polls: Arc<Semaphore>) {
        let reconciler = Reconciler::new(sync.fs.clone(), self.mount.clone());
        tokio::select! {
            biased;
            () = self.stopped.notified() => {}
            _ = join3(self.poll_regularly(sync, &reconciler, &polls), self.follow_hints(sync, &reconciler), self.prefetch_new_files(sync)) => {}
        }
    }

    async fn poll_regularly(&self, sync: &ActiveSync, reconciler: &Reconciler, polls: &Semaphore) {
        let shared = reconciler.fs.shared();
        loop {
            let permit = polls.acquire().await;
            let (started, wall) = (shared.clock.monotonic(), shared.clock.unix());
            let polled = self.poll(sync, reconciler).await;
            drop(permit);
            let elapsed = shared.clock.monotonic() - started;
            match polled {
                Ok(()) => {
                    let mut status = self.status.lock();
                    (status.synced, status.lag_from, status.poll_duration) = (Some(wall), started, elapsed);
                    status.last_error = None;
                    status.polls += 1;
                }
                Err(error) => self.record_error(sync, "polling", &error),
            }
            shared.sleep(shared.config.active_sync_interval.saturating_sub(elapsed)).await;
        }
    }

    /// Compares the whole tree with the store.
    async fn poll(&self, sync: &ActiveSync, reconciler: &Reconciler) -> Result<(), Error> {
        // The first poll also finds the files that predate the sync point.
        let new_from = (self.status.lock().polls == 0).then_some(self.point.created);
        // A client may have removed the directory.
        if reconciler.directory(&self.point.path).await?.is_none() {
            reconciler.refresh(vec![self.point.path.clone()]).await?;
        }
        let mut scan = Scan::new(reconciler.clone(), &self.point.path).await?;
        while let Some(mut page) = scan.next().await? {
            page.load(Some(&mut |applied| self.record_changes(sync, applied, new_from))).await?;
        }
        Ok(())
    }

    /// Looks up the paths that notifications name. The current state comes from the store, so the order of events is
    /// irrelevant.
    async fn follow_hints(&self, sync: &ActiveSync, reconciler: &Reconciler) {
        loop {
            match reconciler.refresh(self.hints.take(HINT_BATCH).await).await {
                Ok(outcome) => self.record_changes(sync, outcome.applied, None),
                Err(error) => self.record_error(sync, "following a notification", &error),
            }
        }
    }

    /// Prefetches the queued files. Runs one job at a time, so that a busy bucket cannot fill the job queue.
    async fn prefetch_new_files(&self, sync: &ActiveSync) {
        loop {
            let paths = self.new_files.take(PREFETCH_BATCH).await;
            if let Err(error) = self.prefetch(sync, paths.clone()).await {
                self.record_error(sync, "prefetching", &error);
                self.new_files.push(paths.into_iter(), &sync.totals);
                sync.fs.shared().sleep(sync.fs.shared().config.active_sync_interval).await;
            }
        }
    }

    async fn prefetch(&self, sync: &ActiveSync, paths: Vec<GfsPath>) -> Result<(), Error> {
        let owner = crate::jobs::current_principal(&sync.fs, &self.point.owner).await;
        let id = sync.jobs.submit_job(&owner, None, JobSpec::automatic(JobWork::Load { replicas: 1 }), paths).await?;
        while sync.jobs.job(&owner, id).await.is_ok_and(|job| !job.state.is_finished()) {
            sync.fs.shared().sleep(JOB_CHECK_INTERVAL).await;
        }
        Ok(())
    }

    fn record_changes(&self, sync: &ActiveSync, applied: Vec<Observation>, new_from: Option<UnixMs>) {
        let totals = &sync.totals;
        count(&totals.changes, applied.len());
        self.status.lock().changes += applied.len() as u64;
        if self.point.prefetch {
            let is_new_file = |it: &Observation| {
                it.found.as_ref().is_some_and(|found| !found.directory && found.modified >= new_from)
            };
            self.new_files.push(applied.into_iter().filter(is_new_file).map(|it| it.path), totals);
        }
    }

    fn record_error(&self, sync: &ActiveSync, activity: &str, error: &Error) {
        count(&sync.totals.errors, 1);
        if self.status.lock().last_error.replace(format!("{activity}: {error}")).is_none() {
            tracing::warn!(path = ?self.point.path.as_str(), activity, %error, "active sync failed and will try again");
        }
    }
}

/// A bounded queue with one consumer.
#[derive(Default)]
struct PathQueue {
    paths: Mutex<VecDeque<GfsPath>>,
    filled: Notify,
}

impl PathQueue {
    /// Queues `paths` and returns the number that fit.
    fn push(&self, mut paths: impl Iterator<Item = GfsPath>, totals: &Totals) -> usize {
        let mut queued = self.paths.lock();
        let before = queued.len();
        queued.extend(paths.by_ref().take(QUEUED_MAX - before));
        count(&totals.dropped, paths.count());
        self.filled.notify_one();
        queued.len() - before
    }

    /// Waits for a path, and returns up to `limit` distinct ones.
    async fn take(&self, limit: usize) -> Vec<GfsPath> {
        while self.paths.lock().is_empty() {
            self.filled.notified().await;
        }
        let mut batch: Vec<GfsPath> = std::iter::from_fn(|| self.paths.lock().pop_front()).take(limit).collect();
        batch.sort();
        batch.dedup();
        batch
    }
}
