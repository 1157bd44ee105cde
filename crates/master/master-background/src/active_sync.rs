//! Active sync: keeps the namespace below each sync point equal to its under store.
//!
//! The leader runs three loops per sync point. One polls the store with a recursive listing, one looks up the paths
//! that event notifications name, and one prefetches new files. Only the sync points are journaled: a new leader starts
//! with a poll, which makes up for lost notifications. See `design/freshness.md`.

mod check;
mod events;
mod scan;
mod watch;

pub use check::{ConsistencyCheck, Inconsistency};
pub use events::parse_events;
pub use watch::SyncStatus;

use crate::jobs::Jobs;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use master_fs::{FileSystem, Freshness};
use master_shared::error::Error;
use meta::{ActiveSyncOp, Op, SyncPoint};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::{Notify, Semaphore};
use types::{GfsPath, MountId, OperationId, Principal};
use watch::SyncPointWatcher;

/// Maximum number of sync points of one store that are polled at the same time.
const CONCURRENT_POLLS: usize = 8;
/// Interval for reloading the sync points. It catches changes that raise no notification, such as an unmount.
const RELOAD_INTERVAL: Duration = Duration::from_secs(5);

pub struct ActiveSync {
    fs: FileSystem,
    jobs: Arc<Jobs>,
    /// The running sync points. An entry is valid only while its loops run.
    watches: Mutex<Vec<Weak<SyncPointWatcher>>>,
    points_changed: Notify,
    pub totals: Totals,
}

/// Counts over all sync points, since this master started.
#[derive(Default)]
pub struct Totals {
    pub changes: AtomicU64,
    pub errors: AtomicU64,
    pub events: AtomicU64,
    pub dropped: AtomicU64,
}

impl ActiveSync {
    pub fn new(fs: FileSystem, jobs: Arc<Jobs>) -> ActiveSync {
        ActiveSync { fs, jobs, watches: Mutex::default(), points_changed: Notify::new(), totals: Totals::default() }
    }

    /// Runs the loops of all sync points. Never returns.
    pub async fn run(&self) {
        let shared = self.fs.shared();
        let mut poll_slots = BTreeMap::<MountId, Arc<Semaphore>>::new();
        let (mut watches, mut running) = (BTreeMap::<GfsPath, Arc<SyncPointWatcher>>::new(), FuturesUnordered::new());
        loop {
            if let Ok(points) = shared.read_any(meta::sync_points) {
                watches.extract_if(.., |_, watch| !points.contains(&watch.point)).for_each(|(_, watch)| watch.stop());
                poll_slots.retain(|mount, _| points.iter().any(|point| point.mount == *mount));
                for point in points {
                    if !watches.contains_key(&point.path)
                        && let Ok(Some(mount)) = shared.read_any(|read| meta::mount(read, point.mount))
                    {
                        let polls =
                            poll_slots.entry(point.mount).or_insert_with(|| Arc::new(Semaphore::new(CONCURRENT_POLLS)));
                        let watch = Arc::new(SyncPointWatcher::new(point, mount, shared.clock.monotonic()));
                        running.push(watch.clone().run(self, Arc::clone(polls)));
                        watches.insert(watch.point.path.clone(), watch);
                    }
                }
                *self.watches.lock() = watches.values().map(Arc::downgrade).collect();
            }
            tokio::select! {
                biased;
                _ = shared.timeout(RELOAD_INTERVAL, self.points_changed.notified()) => {}
                Some(()) = running.next() => {}
            }
        }
    }

    /// Queues a lookup of each object that lies below a sync point, and returns their number.
    pub fn notify(&self, objects: &[events::Object]) -> usize {
        count(&self.totals.events, objects.len());
        self.watches().iter().map(|watch| watch.notify(objects, &self.totals)).sum()
    }

    /// Returns the status of each sync point that this master watches.
    pub fn statuses(&self) -> Vec<SyncStatus> {
        let now = self.fs.shared().clock.monotonic();
        self.watches().iter().map(|watch| watch.status(now)).collect()
    }

    fn watches(&self) -> Vec<Arc<SyncPointWatcher>> {
        self.watches.lock().iter().filter_map(Weak::upgrade).collect()
    }

    /// Starts or stops a sync point.
    pub async fn change_sync_point(
        &self,
        principal: &Principal,
        operation: Option<OperationId>,
        op: ActiveSyncOp,
    ) -> Result<(), Error> {
        self.fs.caller(principal).check_superuser("start or stop active sync")?;
        if let ActiveSyncOp::Start { path, .. } = &op {
            self.fs.status(principal, path, Freshness::Once).await?;
        }
        self.fs.submit(principal, operation, Op::ActiveSync(op)).await?;
        self.points_changed.notify_one();
        Ok(())
    }

    pub async fn sync_points(&self, principal: &Principal) -> Result<Vec<(SyncPoint, SyncStatus)>, Error> {
        self.fs.caller(principal).check_superuser("list the sync points")?;
        let points = self.fs.handle.read(meta::sync_points).await?;
        let (watches, now) = (self.watches(), self.fs.shared().clock.monotonic());
        let with_status = |point| {
            let status = watches.iter().find(|watch| watch.point == point).map(|watch| watch.status(now));
            (point, status.unwrap_or_default())
        };
        Ok(points.into_iter().map(with_status).collect())
    }
}

fn count(counter: &AtomicU64, amount: usize) {
    counter.fetch_add(amount as u64, Ordering::Relaxed);
}
