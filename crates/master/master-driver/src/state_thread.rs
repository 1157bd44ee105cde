//! The state thread: runs rounds whenever messages arrive or a tick is due, and shuts the driver down.

use super::round::{Driver, State, Thread};
use super::{Inbox, ROUND_MESSAGES_MAX, TICK};
use master_shared::Leadership;
use std::time::Duration;
use types::Monotonic;

/// How long a failed leader tries to transfer leadership. Its followers would start an election after about this long.
const TRANSFER_TIMEOUT: Duration = Duration::from_millis(500);

impl Driver {
    /// Runs until the master is stopped or fails.
    pub fn run(self, inbox: Inbox) {
        let handle = self.handle.clone();
        *handle.slot.lock().0 = Some(Box::new(self));
        let mut timeout = TICK;
        loop {
            inbox.0.wait(timeout);
            let is_running = handle.slot.lock().run(|driver| {
                driver.round(None, Thread::Other);
                timeout = if driver.core.has_pending_work() { Duration::ZERO } else { TICK };
                driver.is_running()
            });
            if is_running != Some(true) {
                break;
            }
        }
        let driver = handle.slot.lock().0.take();
        handle.shared.set_leadership(Leadership { leads: false, lease_until: Monotonic::default() });
        if let Some(driver) = driver {
            driver.shut_down(inbox);
        }
    }

    fn shut_down(mut self: Box<Self>, inbox: Inbox) {
        if matches!(self.progress.state, State::Failed(_)) {
            self.transfer_after_failure(&inbox);
        }
        // Closing the queue fails the calls that are still in it.
        drop(inbox);
        if let State::Failed(why) = self.progress.state {
            tracing::error!(%why, "this master is stopping after a fatal error");
            self.fatal.send_replace(Some(why));
        }
        // No peer thread may use the metastore while the process closes it.
        self.peers.stop();
    }

    /// Transfers leadership without writing to the local disk: the followers already have the entries that they need.
    fn transfer_after_failure(&mut self, inbox: &Inbox) {
        let started = self.now().mono;
        let mut is_requested = false;
        while let Some(messages) = self.core.step_down(is_requested) {
            is_requested = true;
            for (message, replicated_index) in messages {
                self.peers.send(message, replicated_index);
            }
            if self.now().mono - started > TRANSFER_TIMEOUT {
                return tracing::warn!("no other master took over leadership after the fatal error");
            }
            // Dropping a request fails it, so its client retries on another master.
            inbox.0.wait(TICK);
            drop(inbox.0.take(ROUND_MESSAGES_MAX));
            let now = self.now();
            for event in self.peers.take_events() {
                self.core.step(now, event);
            }
        }
        if is_requested {
            tracing::warn!(took = ?(self.now().mono - started), "transferred leadership after the fatal error");
        }
    }
}
