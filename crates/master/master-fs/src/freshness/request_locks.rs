//! Lets concurrent callers share a store request: one sends it, and the others then find its result in the soft state.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::OwnedMutexGuard;
use types::GfsPath;

/// Identifies the store requests that can share a result.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum RequestKey {
    Lookup(GfsPath),
    Preview(GfsPath),
    /// The page of a directory that starts at a position.
    Page(GfsPath, String),
    /// Any page that is listed ahead of a walk below this directory.
    Walk(GfsPath),
}

/// One lock for each request key that has callers.
#[derive(Default)]
pub struct RequestLocks(Mutex<BTreeMap<RequestKey, Queue>>);

#[derive(Default)]
struct Queue {
    lock: Arc<tokio::sync::Mutex<()>>,
    callers: usize,
}

/// The exclusive right to send the store request for a key.
pub struct RequestPermit<'a> {
    locks: &'a RequestLocks,
    key: RequestKey,
    guard: Option<OwnedMutexGuard<()>>,
}

impl RequestLocks {
    /// Returns whether some caller is sending the request for `key`.
    pub fn is_held(&self, key: &RequestKey) -> bool {
        self.0.lock().contains_key(key)
    }

    /// Returns the permit for `key`, unless another caller holds it or waits for it.
    pub fn try_acquire(&self, key: RequestKey) -> Option<RequestPermit<'_>> {
        let mut queues = self.0.lock();
        let queue = queues.entry(key.clone()).or_default();
        let guard = queue.lock.clone().try_lock_owned().ok()?;
        queue.callers += 1;
        Some(RequestPermit { locks: self, key, guard: Some(guard) })
    }

    /// Waits until the earlier callers for `key` have finished. Cancel-safe.
    pub async fn acquire(&self, key: RequestKey) -> RequestPermit<'_> {
        let lock = {
            let mut queues = self.0.lock();
            let queue = queues.entry(key.clone()).or_default();
            queue.callers += 1;
            queue.lock.clone()
        };
        let mut permit = RequestPermit { locks: self, key, guard: None };
        permit.guard = Some(lock.lock_owned().await);
        permit
    }
}

impl Drop for RequestPermit<'_> {
    fn drop(&mut self) {
        let mut queues = self.locks.0.lock();
        let Some(queue) = queues.get_mut(&self.key) else { return };
        queue.callers -= 1;
        if queue.callers == 0 {
            queues.remove(&self.key);
        }
    }
}
