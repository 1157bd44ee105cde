//! Lets a caller or a network thread run the core itself, which saves waking the state thread.

use super::round::{Driver, Thread};
use super::{Handle, Message};
use parking_lot::{Mutex, MutexGuard};
use std::cell::Cell;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

/// A thread that has served more reads than this since its last call to the core is too busy to wait for a disk.
const IDLE_READS_MAX: u32 = 16;

thread_local! {
    /// The reads that this thread has served since its last call to the core.
    static READS: Cell<u32> = const { Cell::new(0) };
}

pub(super) fn count_read() {
    READS.set(READS.get().saturating_add(1));
}

/// Holds the driver for the thread that runs it next, and counts the calls to it.
#[derive(Default)]
pub(super) struct DriverSlot {
    next_ticket: AtomicU64,
    pending_calls: AtomicUsize,
    /// Empty before the state thread starts and after it ends. It also stays empty if a round panics, so that no thread
    /// uses a core in an unknown state.
    driver: Mutex<Option<Box<Driver>>>,
}

/// Exclusive access to the driver.
pub(super) struct DriverGuard<'a>(pub MutexGuard<'a, Option<Box<Driver>>>);

/// Counts one call as pending until it is dropped.
pub(super) struct PendingCall<'a>(&'a AtomicUsize);

impl DriverSlot {
    /// Returns the first of `count` unused ticket numbers.
    pub fn reserve_tickets(&self, count: u64) -> u64 {
        self.next_ticket.fetch_add(count, Ordering::Relaxed)
    }

    pub fn begin_call(&self) -> PendingCall<'_> {
        self.pending_calls.fetch_add(1, Ordering::Relaxed);
        PendingCall(&self.pending_calls)
    }

    pub fn pending_calls(&self) -> usize {
        self.pending_calls.load(Ordering::Relaxed)
    }

    pub fn lock(&self) -> DriverGuard<'_> {
        DriverGuard(self.driver.lock())
    }

    /// Returns `None` if another thread is running the driver, or if the driver is stopping or gone.
    fn try_lock(&self) -> Option<DriverGuard<'_>> {
        let guard = self.driver.try_lock()?;
        guard.as_ref().is_some_and(|driver| driver.is_running()).then_some(DriverGuard(guard))
    }
}

impl DriverGuard<'_> {
    /// Runs `work` on the driver, or returns `None` if the slot is empty. If `work` panics, the driver is dropped.
    pub fn run<R>(&mut self, work: impl FnOnce(&mut Driver) -> R) -> Option<R> {
        let mut driver = self.0.take()?;
        let result = work(&mut driver);
        *self.0 = Some(driver);
        Some(result)
    }
}

impl Drop for PendingCall<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Handle {
    /// Processes the messages in the peers' inbox on this thread if the driver is idle, and otherwise wakes the state
    /// thread. Every such message has a request waiting for it, and a wake-up is a large part of its latency. Blocks
    /// for at most one fdatasync of a fast disk.
    ///
    /// Returns true if the core has more work. The caller should call again once the outgoing messages have been sent.
    pub fn process_peer_messages(&self) -> bool {
        let has_more = self.slot.try_lock().and_then(|mut guard| {
            guard.run(|driver| {
                driver.round(None, Thread::Other);
                driver.is_running().then_some(driver.core.has_pending_work())
            })
        });
        has_more.flatten().unwrap_or_else(|| {
            self.queue.wake();
            false
        })
    }

    /// Processes `message` on the caller's thread. Returns the message for the queue if other calls are pending, the
    /// driver is in use, or this thread has other calls to serve. Blocks for at most one fdatasync of a fast disk.
    pub(super) fn try_run_inline(&self, message: Message) -> Option<Message> {
        let is_busy = READS.take() > IDLE_READS_MAX || rpc::active_calls_on_thread() > 1;
        if is_busy || self.slot.pending_calls() > 1 {
            return Some(message);
        }
        let Some(mut guard) = self.slot.try_lock() else { return Some(message) };
        let is_idle = guard.run(|driver| {
            driver.round(Some(message), Thread::Caller);
            // A second round applies the entries that the first has committed.
            if driver.core.has_pending_work() {
                driver.round(None, Thread::Caller);
            }
            !driver.core.has_pending_work() && driver.is_running()
        });
        if is_idle == Some(false) {
            self.queue.wake();
        }
        None
    }
}
