//! Rechecks metadata in the background: entries in use shortly before they expire, and those of a failing store.
//!
//! Each store has a [`StoreQueue`] that decides which tasks are due, and a loop of its own that runs them.

mod queue;
mod stale_log;

use super::bound::{Bound, Freshness};
use super::cover::ListPlan;
use super::spans::TreeKey;
use crate::FileSystem;
use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt};
use master_shared::error::Error;
use master_shared::timers::yield_now;
use master_ufs::stores::store_error;
use meta::Status;
use parking_lot::Mutex;
use queue::{StoreQueue, Task};
use stale_log::StaleLog;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::Notify;
use types::{InodeId, MountId};

/// How long a call waits for a slow store before it uses the last known state.
const RECHECK_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a call waits while the store responds promptly, so that the delay lies in this master's queues and limits.
const QUEUED_TIMEOUT: Duration = Duration::from_secs(10);
/// How often a store's loop checks for due retries and for a change of its namespace.
const TICK: Duration = Duration::from_millis(250);

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Renewal {
    /// The page of a directory that starts at a position.
    Range(InodeId, String),
    Inode(InodeId),
    /// The span of a tree that starts after a key, if it has enough lookups.
    Span(TreeKey),
    /// The recursive page that starts after a key.
    Page(TreeKey),
}

/// The reason why a call has no result of its recheck.
enum Unanswered {
    KnownOutage,
    SlowStore,
    Queued,
}

#[derive(Default)]
pub struct Renewals {
    stores: Mutex<BTreeMap<MountId, Arc<StoreState>>>,
    store_added: Notify,
}

#[derive(Default)]
struct StoreState {
    queue: Mutex<StoreQueue>,
    changed: Notify,
    task_finished: Notify,
}

impl Renewals {
    pub fn push(&self, mount: MountId, renewal: Renewal) {
        let store = self.store(mount);
        if store.queue.lock().push(renewal) {
            store.changed.notify_one();
        }
    }

    /// Starts a renewal that a call will wait for, unless too many are running.
    pub fn push_urgent(&self, mount: MountId, renewal: Renewal) {
        let store = self.store(mount);
        if store.queue.lock().push_urgent(renewal) {
            store.changed.notify_one();
        }
    }

    /// Waits while a renewal is pending, and returns whether it was. The caller needs a timeout, because a cancelled
    /// renewal never finishes. Cancel-safe.
    pub async fn wait_for(&self, mount: MountId, renewal: &Renewal) -> bool {
        let store = self.store(mount);
        let mut was_pending = false;
        loop {
            let finished = store.task_finished.notified();
            if !store.queue.lock().is_pending(renewal) {
                return was_pending;
            }
            was_pending = true;
            finished.await;
        }
    }

    /// Records that the store has answered a request.
    pub fn record_success(&self, mount: MountId) {
        if let Some(store) = self.stores.lock().get(&mount) {
            store.queue.lock().record_success();
        }
    }

    fn store(&self, mount: MountId) -> Arc<StoreState> {
        let mut stores = self.stores.lock();
        let store = stores.entry(mount).or_insert_with(|| {
            self.store_added.notify_one();
            Arc::default()
        });
        Arc::clone(store)
    }
}

/// Processes the renewal queues of all stores. Never returns.
pub async fn run(fs: &FileSystem) {
    let renewals = &fs.checks.renewals;
    renewals.stores.lock().clear();
    fs.checks.begin_term(fs.shared());
    let mut started = BTreeSet::new();
    let mut loops = FuturesUnordered::new();
    loop {
        let mounts: Vec<MountId> = renewals.stores.lock().keys().copied().collect();
        for mount in mounts {
            if started.insert(mount) {
                loops.push(async move {
                    run_store(fs, mount).await;
                    mount
                });
            }
        }
        tokio::select! {
            biased;
            Some(mount) = loops.next() => {
                started.remove(&mount);
                renewals.stores.lock().remove(&mount);
            }
            () = renewals.store_added.notified() => {}
        }
    }
}

/// Runs the tasks of one store until its namespace is updated or removed. The running tasks are then cancelled, because
/// they use the old endpoint and credential.
async fn run_store(fs: &FileSystem, id: MountId) {
    let shared = fs.shared();
    let read_mount = || shared.read_any(|read| meta::mount(read, id)).ok().flatten();
    let Some(mount) = read_mount() else { return };
    let store = fs.checks.renewals.store(id);
    let mut log = StaleLog::default();
    let mut running = FuturesUnordered::new();
    while read_mount().as_ref() == Some(&mount) {
        let now = shared.clock.monotonic();
        let cause = store.queue.lock().stale_cause().map(str::to_owned);
        log.update(now, &mount.path, cause.as_deref());
        let tasks = store.queue.lock().start_due(now);
        for task in tasks {
            running.push(run_task(fs, id, &store, task));
        }
        tokio::select! {
            biased;
            Some(()) = running.next() => {}
            _ = shared.timeout(TICK, store.changed.notified()) => {}
        }
        // Tasks that need no request finish at once, and must not starve the other stores.
        yield_now().await;
    }
    log.update(shared.clock.monotonic(), &mount.path, None);
}

fn run_task<'a>(fs: &'a FileSystem, mount: MountId, store: &'a StoreState, task: Task) -> BoxFuture<'a, ()> {
    Box::pin(async move {
        let result = match &task {
            Task::Renew(renewal) => fs.renew(renewal).await,
            Task::Probe => probe(fs, mount).await,
        };
        if let Err(error) = &result {
            tracing::debug!(%mount, ?task, %error, "cannot renew metadata");
        }
        // Other final errors mean that nothing is left to renew, for example because the directory is gone.
        let failure = result.err().filter(|error| matches!(error, Error::UnderStore { .. }) || !error.is_final());
        store.queue.lock().finish(task, failure.map(|error| error.to_string()));
        store.task_finished.notify_waiters();
    })
}

async fn probe(fs: &FileSystem, mount: MountId) -> Result<(), Error> {
    let store = fs.stores.get(mount)?;
    fs.with_request_timeout(store.check()).await?.map_err(store_error)?;
    Ok(())
}

impl FileSystem {
    /// Returns the mounts for which this master serves stale metadata, each with the cause.
    pub fn stale_stores(&self) -> BTreeMap<MountId, String> {
        if !self.shared().leads() {
            return BTreeMap::new();
        }
        let stores = self.checks.renewals.stores.lock();
        stores
            .iter()
            .filter_map(|(mount, store)| Some((*mount, store.queue.lock().stale_cause()?.to_owned())))
            .collect()
    }

    /// Runs a recheck of known metadata. Returns `None` if the store is slow or failing, so that the caller serves the
    /// last known state.
    pub(super) async fn recheck_or_serve_stale<T>(
        &self,
        status: &Status,
        renewal: Renewal,
        recheck: impl Future<Output = Result<T, Error>>,
    ) -> Result<Option<T>, Error> {
        let mount = status.spot.mount;
        let store = self.checks.renewals.store(mount);
        let has_outage = store.queue.lock().has_outage();
        let outcome = if has_outage {
            Err(Unanswered::KnownOutage)
        } else {
            tokio::select! {
                biased;
                result = recheck => Ok(result),
                reason = self.recheck_timeout(mount) => Err(reason),
            }
        };
        let now = self.shared().clock.monotonic();
        let mut queue = store.queue.lock();
        match outcome {
            Ok(Ok(fresh)) => return Ok(Some(fresh)),
            Ok(Err(error @ Error::UnderStore { .. })) if error.is_final() => {
                queue.record_refusal(now, renewal, error.to_string());
            }
            Ok(Err(error @ Error::UnderStore { .. })) => queue.record_failure(now, renewal, error.to_string()),
            Ok(Err(error)) if error.is_final() || matches!(error, Error::NotLeader | Error::Stopping) => {
                return Err(error);
            }
            Err(Unanswered::SlowStore) => {
                queue.record_failure(now, renewal, format!("no response within {RECHECK_TIMEOUT:?}"))
            }
            // The master is busy, or the outage is already known.
            Ok(Err(_)) | Err(Unanswered::Queued | Unanswered::KnownOutage) => queue.defer(now, renewal),
        }
        store.changed.notify_one();
        self.shared().metrics.stale_answers.fetch_add(1, Ordering::Relaxed);
        Ok(None)
    }

    /// Completes when a call has waited long enough for its recheck.
    async fn recheck_timeout(&self, mount: MountId) -> Unanswered {
        let clock = &self.shared().clock;
        let began = clock.monotonic();
        while clock.monotonic() < began + QUEUED_TIMEOUT {
            self.shared().sleep(RECHECK_TIMEOUT).await;
            if !self.stores.is_responsive(mount, began, RECHECK_TIMEOUT / 2) {
                return Unanswered::SlowStore;
            }
        }
        Unanswered::Queued
    }

    async fn renew(&self, renewal: &Renewal) -> Result<(), Error> {
        let inode = match renewal {
            Renewal::Range(inode, _) | Renewal::Inode(inode) => inode,
            Renewal::Span(after) | Renewal::Page(after) => &after.root,
        };
        let Some(status) = self.handle.read(|read| meta::by_inode(read, *inode)).await? else { return Ok(()) };
        let demand = self.demand(Freshness::Once);
        let bound = match renewal {
            Renewal::Range(..) => self.listing_bound(&status, demand),
            Renewal::Inode(_) => self.entry_bound(&status, demand),
            Renewal::Span(_) | Renewal::Page(_) => self.bound(&status.mount, demand),
        };
        let Some(due) = bound.renew_before else { return Ok(()) };
        match renewal {
            Renewal::Range(_, position) => {
                self.cover(&status, position, ListPlan::plain(Bound::since(due))).await.map(drop)
            }
            Renewal::Inode(_) => self.recheck(&status, Bound::since(due)).await.map(drop),
            Renewal::Span(after) => self.renew_span(&status, after, Bound::since(due)).await,
            Renewal::Page(after) => self.renew_page(&status, after, Bound::since(due)).await,
        }
    }
}
