//! Timers on the master's own clock, fired by the core's tick.
//!
//! Unlike `Handle::pause`, a timer does not count as a waiting request, so it affects neither load shedding nor the
//! fast path of a lone caller.

use crate::Shared;
use parking_lot::Mutex;
use std::task::Poll;
use std::time::Duration;
use tokio::sync::oneshot;
use types::Monotonic;

#[derive(Default)]
pub struct Timers(Mutex<Vec<(Monotonic, oneshot::Sender<()>)>>);

impl Timers {
    /// Wakes the sleepers that are due, by dropping their senders, and forgets the cancelled ones.
    pub fn fire(&self, now: Monotonic) {
        self.0.lock().retain(|(due, sleeper)| now < *due && !sleeper.is_closed());
    }
}

impl Shared {
    /// Waits for the first tick after `duration` has passed. Cancel-safe.
    pub async fn sleep(&self, duration: Duration) {
        let (sleeper, fired) = oneshot::channel();
        self.timers.0.lock().push((self.clock.monotonic() + duration, sleeper));
        fired.await.ok();
    }

    /// Returns the output of `work`, or None if it takes longer than `limit`.
    pub async fn timeout<T>(&self, limit: Duration, work: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            output = work => Some(output),
            () = self.sleep(limit) => None,
        }
    }
}

/// Lets other futures run. Needs no runtime.
pub async fn yield_now() {
    let mut has_yielded = false;
    std::future::poll_fn(|context| {
        if std::mem::replace(&mut has_yielded, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}
