//! The requests that are in progress: how they are interrupted, and how a handover waits for them.

use crate::Config;
use crate::process::{Caller, Status};
use futures::future::BoxFuture;
use parking_lot::{Condvar, Mutex};
use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// The kernel reports only a request's first signal, so later ones are looked for at this interval.
const SIGNAL_CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// How long a query runs before SIGINT ends it in a process that handles the signal.
const STALLED_AFTER: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(crate) struct Requests {
    /// At most one per calling thread, plus the kernel's background requests.
    pub(super) unfinished: TaskTracker,
    /// The unfinished requests that may change something. The daemon finishes them after an unmount.
    pub(super) changes: TaskTracker,
    is_paused: AtomicBool,
    gate: Mutex<()>,
    resumed: Condvar,
}

/// Holds back the threads that receive requests, until it is dropped.
pub(crate) struct Pause<'a>(&'a Requests);

impl Requests {
    pub fn pause(&self) -> Pause<'_> {
        self.is_paused.store(true, Relaxed);
        self.unfinished.close();
        Pause(self)
    }

    /// Blocks a thread that has started a request from receiving another one during a pause.
    pub(super) fn wait_while_paused(&self) {
        if self.is_paused.load(Relaxed) {
            self.resumed.wait_while(&mut self.gate.lock(), |()| self.is_paused.load(Relaxed));
        }
    }
}

impl Pause<'_> {
    pub async fn drained(&self) {
        self.0.unfinished.wait().await;
    }
}

impl Drop for Pause<'_> {
    fn drop(&mut self) {
        let _gate = self.0.gate.lock();
        self.0.is_paused.store(false, Relaxed);
        self.0.resumed.notify_all();
    }
}

/// The signals of the requests that are waiting, by request id.
#[derive(Default)]
pub(crate) struct Interrupts(Mutex<HashMap<u64, Waiting>>);

#[derive(Default)]
struct Waiting {
    signal: CancellationToken,
    abandonment: CancellationToken,
}

/// What a request does, which decides how it can be interrupted.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Effect {
    /// It changes nothing, so a process that lives on can repeat it after `EINTR`.
    Query,
    /// It changes nothing, but an error may be fatal, as in a page fault.
    Read,
    Change,
}

impl Effect {
    pub fn of(operation: &str) -> Effect {
        match operation {
            "lookup" | "getattr" | "access" | "readlink" | "opendir" | "readdir" | "statfs" | "getxattr"
            | "listxattr" => Effect::Query,
            "read" | "test_lock" => Effect::Read,
            _ => Effect::Change,
        }
    }
}

impl Interrupts {
    /// Returns a token that is cancelled when the caller of a waiting request gets any signal.
    pub fn signal(&self, caller: Caller) -> CancellationToken {
        self.0.lock().entry(caller.request).or_default().signal.clone()
    }

    /// Returns whether the caller has got `EINTR` already, and will never learn the result.
    pub fn is_abandoned(&self, caller: Caller) -> bool {
        self.0.lock().get(&caller.request).is_some_and(|waiting| waiting.abandonment.is_cancelled())
    }

    /// Completes when [`Interrupts::is_abandoned`] becomes true.
    pub fn until_abandoned(&self, caller: Caller) -> BoxFuture<'_, ()> {
        Box::pin(async move { self.abandonment(caller).cancelled_owned().await })
    }

    fn abandonment(&self, caller: Caller) -> CancellationToken {
        self.0.lock().entry(caller.request).or_default().abandonment.clone()
    }

    /// Returns false if the request is not waiting.
    pub(super) fn deliver(&self, request: u64) -> bool {
        self.0.lock().get(&request).map(|waiting| waiting.signal.cancel()).is_some()
    }

    pub(super) fn forget(&self, caller: Caller) {
        self.0.lock().remove(&caller.request);
    }

    /// Waits until the caller should get `EINTR`. Programs do not expect that from a file system, so signals such as
    /// SIGCHLD and SIGALRM are ignored.
    pub(super) async fn abandoned(&self, caller: Caller, effect: Effect, config: &Config) {
        let started = Instant::now();
        let signal = self.signal(caller);
        // The kernel reports no signal for a read with O_DIRECT, or for the `flush` of a process that is exiting.
        if effect == Effect::Read || config.options.hard {
            tokio::time::timeout(STALLED_AFTER, signal.cancelled()).await.ok();
        } else {
            signal.cancelled().await;
        }
        loop {
            let is_stalled = effect == Effect::Query && started.elapsed() > STALLED_AFTER;
            let is_overdue = config.options.hard && started.elapsed() > config.timeout;
            match Status::of(caller.pid) {
                Some(status) if status.is_dying() || (is_stalled && status.is_pending(libc::SIGINT)) => break,
                // The signal of a process in another namespace may be fatal.
                None if signal.is_cancelled() && (is_stalled || is_overdue) => break,
                _ => tokio::time::sleep(SIGNAL_CHECK_INTERVAL).await,
            }
        }
        self.abandonment(caller).cancel();
    }
}
