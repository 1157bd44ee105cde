//! Lets a request wait until heartbeats have reported the worker's block changes to the masters.

use parking_lot::Mutex;
use std::time::Duration;
use tokio::sync::oneshot;

#[derive(Default)]
pub struct ReportWaiters(Mutex<Vec<oneshot::Sender<()>>>);

impl ReportWaiters {
    /// Waits until the masters have acknowledged all block changes. The timeout covers the case that no master is up.
    pub async fn wait_until_reported(&self, timeout: Duration) {
        let (sender, reported) = oneshot::channel();
        self.0.lock().push(sender);
        let _ = tokio::time::timeout(timeout, reported).await;
    }

    pub fn has_waiters(&self) -> bool {
        !self.0.lock().is_empty()
    }

    /// Wakes all waiters if `is_reported` holds. It is evaluated under the lock, so no waiter can arrive between the
    /// check and the wake-up.
    pub fn wake_if(&self, is_reported: impl FnOnce() -> bool) {
        let mut waiters = self.0.lock();
        if !waiters.is_empty() && is_reported() {
            for waiter in waiters.drain(..) {
                let _ = waiter.send(());
            }
        }
    }
}
