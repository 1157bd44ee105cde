//! A fair semaphore that takes no lock while it has enough permits.
//!
//! Tokio's semaphore locks its queue for every release. Released permits therefore collect in an atomic counter, and
//! return to the semaphore only when it runs short.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::SeqCst};
use tokio::sync::Semaphore;
use tokio::task::coop::consume_budget;

pub(super) struct Permits {
    semaphore: Semaphore,
    released: AtomicU32,
    /// A waiter counts itself before it flushes `released`, and a release adds to `released` before it reads this.
    /// One of the two therefore always sees the other.
    waiters: AtomicU32,
}

pub(super) struct Permit {
    permits: Arc<Permits>,
    count: u32,
}

struct Waiter<'a>(&'a Permits);

impl Permits {
    pub fn new(count: usize) -> Permits {
        Permits { semaphore: Semaphore::new(count), released: AtomicU32::new(0), waiters: AtomicU32::new(0) }
    }

    pub fn available(&self) -> usize {
        self.semaphore.available_permits() + self.released.load(SeqCst) as usize
    }

    /// Cancel-safe.
    pub async fn acquire(self: &Arc<Permits>, count: u32) -> Permit {
        consume_budget().await;
        if let Some(permit) = self.try_acquire(count) {
            return permit;
        }
        self.waiters.fetch_add(1, SeqCst);
        let _waiter = Waiter(self);
        self.flush();
        self.semaphore.acquire_many(count).await.expect("the semaphore is never closed").forget();
        Permit { permits: Arc::clone(self), count }
    }

    pub fn try_acquire(self: &Arc<Permits>, count: u32) -> Option<Permit> {
        if self.released.try_update(SeqCst, SeqCst, |released| released.checked_sub(count)).is_err() {
            if self.semaphore.available_permits() < count as usize {
                self.flush();
            }
            self.semaphore.try_acquire_many(count).ok()?.forget();
        }
        Some(Permit { permits: Arc::clone(self), count })
    }

    fn flush(&self) {
        self.semaphore.add_permits(self.released.swap(0, SeqCst) as usize);
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.permits.released.fetch_add(self.count, SeqCst);
        if self.permits.waiters.load(SeqCst) > 0 {
            self.permits.flush();
        }
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        self.0.waiters.fetch_sub(1, SeqCst);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    #[tokio::test]
    async fn released_permits_bypass_the_semaphore_unless_a_task_waits() {
        let permits = Arc::new(Permits::new(10));
        for _ in 0..5 {
            drop(permits.acquire(3).await);
            assert_eq!(permits.semaphore.available_permits(), 7);
        }
        let held = permits.acquire(9).await;
        assert!(permits.acquire(2).now_or_never().is_none());
        let mut waiting = Box::pin(permits.acquire(10));
        assert!(waiting.as_mut().now_or_never().is_none());
        drop(held);
        assert!(permits.try_acquire(1).is_none(), "the waiter comes first");
        drop(waiting.await);
        assert_eq!(permits.available(), 10);
        assert_eq!(permits.waiters.load(SeqCst), 0);
    }
}
