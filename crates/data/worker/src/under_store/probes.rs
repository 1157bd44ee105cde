//! Probes the under stores that do not respond to this worker, and those that the leader asks about.
//!
//! A worker cannot tell its own fault from an outage of the store. It only reports its results, and the leader compares
//! them with those of other workers. No probe is sent while all stores respond.
//!
//! The cache disks are reported like one more store.

use super::mounts::{Mounted, Mounts};
use crate::block_store::BlockStore;
use futures::stream::{FuturesUnordered, StreamExt};
use parking_lot::Mutex;
use proto::internal::{ProbeResult, StoreOrders, StoreProbe, StoreProbes};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};
use types::{ErrorKind, MountId};
use ufs::{Scheme, StoreUri};

/// A store that is silent for this long is probed, and a probe that takes this long has failed.
const TIMEOUT: Duration = Duration::from_secs(3);
/// The limit for a quick response. The gap to [`TIMEOUT`] keeps a slow store from dividing the workers by chance.
const QUICK: Duration = Duration::from_secs(1);
/// The delay between two probes of one store.
const INTERVAL: Duration = Duration::from_secs(2);
/// How long a result must last to be steady. It covers an interval, a timeout and the delay of a heartbeat.
const STEADY_AFTER: Duration = Duration::from_secs(8);
const CACHE_DISKS: MountId = MountId(proto::CACHE_DISKS);

pub struct StoreProber {
    mounts: Arc<Mounts>,
    cache: BlockStore,
    orders: Mutex<StoreOrders>,
    ordered: Notify,
    streaks: Mutex<BTreeMap<MountId, Streak>>,
}

/// Consecutive probes with the same result.
struct Streak {
    report: StoreProbe,
    since: Instant,
}

impl StoreProber {
    pub fn new(mounts: Arc<Mounts>, cache: BlockStore) -> StoreProber {
        StoreProber { mounts, cache, orders: Mutex::default(), ordered: Notify::new(), streaks: Mutex::default() }
    }

    pub fn set_orders(&self, orders: StoreOrders) {
        *self.orders.lock() = orders;
        self.ordered.notify_one();
    }

    pub fn report(&self) -> StoreProbes {
        StoreProbes { probes: self.streaks.lock().values().map(|streak| streak.report.clone()).collect() }
    }

    /// Starts the probes that are due after each of the leader's heartbeat responses. Never returns.
    pub async fn run(self: Arc<Self>) {
        let mut watched: BTreeSet<MountId> = BTreeSet::new();
        let mut watches = FuturesUnordered::new();
        loop {
            for mount in self.due() {
                if watched.insert(mount) {
                    watches.push(self.watch(mount));
                }
            }
            tokio::select! {
                biased;
                Some(mount) = watches.next() => {
                    watched.remove(&mount);
                }
                () = self.ordered.notified() => {}
            }
        }
    }

    fn due(&self) -> BTreeSet<MountId> {
        let orders = self.orders.lock().clone();
        let silent = if orders.has_peers { self.mounts.silent_for(TIMEOUT) } else { Vec::new() };
        let disks = (orders.has_peers && self.cache.needs_probe()).then_some(CACHE_DISKS);
        orders.probe.into_iter().map(MountId).chain(silent).chain(disks).collect()
    }

    /// Probes a store until it responds and the leader no longer asks about it. Returns `mount`.
    async fn watch(&self, mount: MountId) -> MountId {
        loop {
            let is_failing =
                if mount == CACHE_DISKS { self.probe_cache().await } else { self.probe_store(mount).await };
            sleep(INTERVAL).await;
            if !is_failing && !self.orders.lock().probe.contains(&mount.0) {
                self.streaks.lock().remove(&mount);
                return mount;
            }
        }
    }

    /// Returns whether the cache disks are failing their probes.
    async fn probe_cache(&self) -> bool {
        let result = self.cache.probe().await;
        self.extend_streak(CACHE_DISKS, "", result);
        result == ProbeResult::Failed
    }

    /// Returns whether the store is failing its probes.
    async fn probe_store(&self, mount: MountId) -> bool {
        match Box::pin(self.mounts.get_unchecked(mount)).await {
            Ok(mounted) => self.probe(mount, &mounted).await == ProbeResult::Failed,
            Err(error) if error.kind() == ErrorKind::NotFound => {
                self.mounts.forget(mount);
                self.streaks.lock().remove(&mount);
                false
            }
            Err(error) => {
                tracing::debug!(%mount, error = %error.sentence(), "cannot open an under store to probe it");
                // Only a later probe can end the refusal that an earlier one has started.
                self.streaks.lock().contains_key(&mount)
            }
        }
    }

    async fn probe(&self, mount: MountId, mounted: &Mounted) -> ProbeResult {
        let is_local = StoreUri::parse(mounted.direct.uri()).is_ok_and(|uri| uri.scheme == Scheme::Local);
        let started = Instant::now();
        let mut check = mounted.direct.check();
        loop {
            let outcome = timeout(TIMEOUT, &mut check).await;
            let result = match &outcome {
                Ok(Ok(())) if started.elapsed() <= QUICK => ProbeResult::Quick,
                Ok(Ok(())) => ProbeResult::Slow,
                Ok(Err(error)) if error.kind() == ErrorKind::Busy => ProbeResult::Slow,
                // The probe waits behind this worker's own transfers.
                Err(_) if mounted.has_advanced_within(QUICK) => ProbeResult::Slow,
                Ok(Err(_)) | Err(_) => ProbeResult::Failed,
            };
            if self.record(mount, mounted, result) && result == ProbeResult::Failed {
                let error = if let Ok(Err(error)) = &outcome { error.to_string() } else { "no response".to_owned() };
                tracing::warn!(%mount, %error, "a probe of an under store failed");
            }
            // A call into a hung file system cannot be cancelled, so each new probe would block another thread.
            if outcome.is_ok() || !is_local {
                return result;
            }
        }
    }

    /// Records a result, and starts or ends the refusal of work. Returns whether the result begins a streak.
    fn record(&self, mount: MountId, mounted: &Mounted, result: ProbeResult) -> bool {
        let has_failed = result == ProbeResult::Failed;
        mounted.reachability.set_cut_off(has_failed && self.orders.lock().cut_off.contains(&mount.0));
        if !has_failed {
            mounted.reachability.record_response();
        }
        self.extend_streak(mount, &mounted.info.path, result)
    }

    /// Returns whether the result begins a new streak instead.
    fn extend_streak(&self, mount: MountId, path: &str, result: ProbeResult) -> bool {
        let mut streaks = self.streaks.lock();
        if let Some(streak) = streaks.get_mut(&mount).filter(|streak| streak.report.result() == result) {
            streak.report.is_steady = streak.since.elapsed() >= STEADY_AFTER;
            return false;
        }
        let report = StoreProbe { mount: mount.0, path: path.to_owned(), result: result.into(), is_steady: false };
        streaks.insert(mount, Streak { report, since: Instant::now() });
        true
    }
}
