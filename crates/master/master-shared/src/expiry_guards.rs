//! Keeps metadata from expiring between a request's lookup and its mutation.
//!
//! An inode that expired in between would look absent, so its object could be overwritten or reported missing. The
//! leader keeps disjoint sets of guarded and expiring containers. A guarded one is left for the next scan; a request
//! for an expiring one waits only for the entries in flight. Guards are skipped while expiry is off.

use crate::Shared;
use hashbrown::{HashMap, HashSet};
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use tokio::sync::Notify;
use tokio::sync::futures::Notified;
use types::ContainerId;

#[derive(Default)]
pub struct ExpiryGuards {
    /// Whether metadata expiry is enabled.
    is_enabled: AtomicBool,
    sets: Mutex<Sets>,
    finished: Notify,
    /// The number of applied batches that contained an expiry entry, proposed by any master.
    expiry_count: AtomicU64,
}

#[derive(Default)]
struct Sets {
    /// The number of requests that guard each container.
    guarded: HashMap<ContainerId, u32>,
    /// Containers with an expiry entry in flight.
    expiring: HashSet<ContainerId>,
}

impl ExpiryGuards {
    /// Resets the state when leadership starts or ends. No expiry that this master proposed is in flight then.
    pub fn reset(&self, is_enabled: bool) {
        self.is_enabled.store(is_enabled, Ordering::Release);
        self.sets.lock().expiring.clear();
        self.finished.notify_waiters();
    }

    /// Returns whether requests must guard the inodes that they look up.
    pub fn is_enabled(&self) -> bool {
        self.is_enabled.load(Ordering::Acquire)
    }

    /// Marks a container as expiring. Returns false, without marking it, if it is guarded or already expiring. A marked
    /// container cannot be guarded until [`ExpiryGuards::finish_expiry`] is called for it.
    pub fn try_begin_expiry(&self, container: ContainerId) -> bool {
        let mut sets = self.sets.lock();
        !sets.guarded.contains_key(&container) && sets.expiring.insert(container)
    }

    /// Unmarks containers whose expiry entry has finished, whether or not they expired.
    pub fn finish_expiry(&self, containers: &[ContainerId]) {
        let mut sets = self.sets.lock();
        for container in containers {
            sets.expiring.remove(container);
        }
        drop(sets);
        self.finished.notify_waiters();
    }

    /// Counts an expiry. Call it before the expiry becomes visible to readers.
    pub fn record_expiry(&self) {
        self.expiry_count.fetch_add(1, Ordering::Release);
    }

    /// Returns the expiry counter. A name that is missing both before and after a store lookup is absent from the store
    /// only if this counter did not change in between. Otherwise the name may have been loaded and then expired.
    pub fn expiry_count(&self) -> u64 {
        self.expiry_count.load(Ordering::Acquire)
    }

    /// Returns a future that completes when the next in-flight expiry finishes.
    pub fn expiry_finished(&self) -> Notified<'_> {
        self.finished.notified()
    }
}

/// Keeps the inode of a container from expiring until the guard is dropped.
pub struct ExpiryGuard(Option<(Arc<Shared>, ContainerId)>);

impl ExpiryGuard {
    /// Returns a guard that protects nothing.
    pub fn none() -> ExpiryGuard {
        ExpiryGuard(None)
    }

    /// Guards a container. Returns `None` if it is about to expire.
    pub fn try_acquire(shared: &Arc<Shared>, container: ContainerId) -> Option<ExpiryGuard> {
        let mut sets = shared.expiry_guards.sets.lock();
        if sets.expiring.contains(&container) {
            return None;
        }
        *sets.guarded.entry(container).or_default() += 1;
        drop(sets);
        Some(ExpiryGuard(Some((shared.clone(), container))))
    }
}

impl Drop for ExpiryGuard {
    fn drop(&mut self) {
        let Some((shared, container)) = &self.0 else { return };
        let mut sets = shared.expiry_guards.sets.lock();
        if let Some(count) = sets.guarded.get_mut(container) {
            *count -= 1;
            if *count == 0 {
                sets.guarded.remove(container);
            }
        }
    }
}
