//! Rechecks metadata in the background: entries in use shortly before they expire, and those of a failing store.
//!
//! Each store has a [`StoreQueue`] that decides which tasks are due, and a loop of its own that runs them.

mod queue;
mod stale_log;

use super::bound::{Bound, Freshness};
use super::cover::ListPlan;
use crate::FileSystem;
use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt};
use master_shared::error::Error;
use master_shared::timers::yield_now;
use master_ufs::stores::store_error;
use parking_lot::Mutex;
use queue::{StoreQueue, Task};
use stale_log::StaleLog;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::Notify;
use types::{InodeId, MountId};

/// How long a call waits for a recheck before it uses the last known state.
const RECHECK_TIMEOUT: Duration = Duration::from_secs(2);
/// How often a store's loop checks for due retries and for a change of its namespace.
const TICK: Duration = Duration::from_millis(250);

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Renewal {
    /// The page of a directory that starts at a position.
    Range(InodeId, String),
    Inode(InodeId),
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
}

impl Renewals {
    pub fn push(&self, mount: MountId, renewal: Renewal) {
        let store = self.store(mount);
        if store.queue.lock().push(renewal) {
            store.changed.notify_one();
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
        mount: MountId,
        renewal: Renewal,
        recheck: impl Future<Output = Result<T, Error>>,
    ) -> Result<Option<T>, Error> {
        let store = self.checks.renewals.store(mount);
        let has_outage = store.queue.lock().has_outage();
        let outcome = if has_outage { None } else { self.shared().timeout(RECHECK_TIMEOUT, recheck).await };
        let now = self.shared().clock.monotonic();
        let mut queue = store.queue.lock();
        match outcome {
            Some(Ok(fresh)) => return Ok(Some(fresh)),
            Some(Err(error @ Error::UnderStore { .. })) if error.is_final() => {
                queue.record_refusal(now, renewal, error.to_string());
            }
            Some(Err(error @ Error::UnderStore { .. })) => queue.record_failure(now, renewal, error.to_string()),
            Some(Err(error)) if error.is_final() || matches!(error, Error::NotLeader | Error::Stopping) => {
                return Err(error);
            }
            None if !has_outage => {
                queue.record_failure(now, renewal, format!("no response within {RECHECK_TIMEOUT:?}"))
            }
            // The master is busy, or the outage is already known.
            Some(Err(_)) | None => queue.defer(now, renewal),
        }
        store.changed.notify_one();
        self.shared().metrics.stale_answers.fetch_add(1, Ordering::Relaxed);
        Ok(None)
    }

    async fn renew(&self, renewal: &Renewal) -> Result<(), Error> {
        let (Renewal::Range(inode, _) | Renewal::Inode(inode)) = renewal;
        let Some(status) = self.handle.read(|read| meta::by_inode(read, *inode)).await? else { return Ok(()) };
        let demand = self.demand(Freshness::Once);
        let bound = match renewal {
            Renewal::Range(..) => self.listing_bound(&status, demand),
            Renewal::Inode(_) => self.entry_bound(&status, demand),
        };
        let Some(due) = bound.renew_before else { return Ok(()) };
        match renewal {
            Renewal::Range(_, position) => {
                self.cover(&status, position, ListPlan::plain(Bound::since(due))).await.map(drop)
            }
            Renewal::Inode(_) => self.recheck(&status, Bound::since(due)).await.map(drop),
        }
    }
}
