//! The renewal queue, backoff and failure state of one store. Performs no I/O.
//!
//! A slow or failed recheck starts an *outage*, in which calls do not wait for the store. A refusal may concern a
//! single path, so repeated refusals start an outage only if a *probe*, which lists the store's root, fails too. Any
//! successful recheck or probe ends the outage.

use super::Renewal;
use hashbrown::HashSet;
use std::collections::VecDeque;
use std::time::Duration;
use types::{Backoff, Monotonic};

/// Maximum number of queued renewals. Further ones are dropped, and the next reader of that metadata rechecks it.
const QUEUED_MAX: usize = 10_000;
const CONCURRENCY: usize = 16;
/// Maximum number of urgent renewals. Further callers send lookups instead of waiting.
const URGENT_MAX: usize = 8;
const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(5));
const REFUSALS_BEFORE_PROBE: u32 = 3;
/// A failure is forgotten after this time without a stale answer, so that an unused store is not retried forever.
const IDLE_TIMEOUT: Duration = Duration::from_secs(300);

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Task {
    Renew(Renewal),
    Probe,
}

#[derive(Default)]
pub(super) struct StoreQueue {
    queue: VecDeque<Renewal>,
    /// The queued and the running renewals.
    pending: HashSet<Renewal>,
    /// The pending renewals that calls wait for. They have slots of their own, because other renewals wait for them too.
    urgent: HashSet<Renewal>,
    is_probing: bool,

    /// The cause of the current outage.
    outage: Option<String>,
    /// The latest refusal. It is retried and reported even while other paths work.
    refusal: Option<Refusal>,
    consecutive_refusals: u32,
    last_stale_answer: Monotonic,

    /// A task has failed since the last successful recheck, so each retry starts only one renewal.
    is_backing_off: bool,
    retries: u32,
    retry_at: Monotonic,
}

struct Refusal {
    renewal: Renewal,
    cause: String,
}

impl StoreQueue {
    /// Queues a renewal. Returns false if it is already pending or the queue is full.
    pub fn push(&mut self, renewal: Renewal) -> bool {
        let is_added = self.queue.len() < QUEUED_MAX && self.pending.insert(renewal.clone());
        if is_added {
            self.queue.push_back(renewal);
        }
        is_added
    }

    /// Like [`StoreQueue::push`], for a renewal that starts at once.
    pub fn push_urgent(&mut self, renewal: Renewal) -> bool {
        let is_added = !self.is_backing_off && self.urgent.len() < URGENT_MAX && self.pending.insert(renewal.clone());
        if is_added {
            self.urgent.insert(renewal.clone());
            self.queue.push_front(renewal);
        }
        is_added
    }

    pub fn is_pending(&self, renewal: &Renewal) -> bool {
        self.pending.contains(renewal)
    }

    pub fn has_outage(&self) -> bool {
        self.outage.is_some()
    }

    /// Returns the reason why calls get stale answers, if they do.
    pub fn stale_cause(&self) -> Option<&str> {
        self.outage.as_deref().or(self.refusal.as_ref().map(|refusal| refusal.cause.as_str()))
    }

    pub fn record_success(&mut self) {
        self.outage = None;
        self.consecutive_refusals = 0;
        self.is_backing_off = false;
    }

    /// Records that a call left its recheck to the background.
    pub fn defer(&mut self, now: Monotonic, renewal: Renewal) {
        self.last_stale_answer = now;
        self.push(renewal);
    }

    /// Records that a call's recheck timed out or failed with a transient error.
    pub fn record_failure(&mut self, now: Monotonic, renewal: Renewal, cause: String) {
        self.outage = Some(cause);
        self.defer(now, renewal);
    }

    /// Records that the store refused a call's recheck.
    pub fn record_refusal(&mut self, now: Monotonic, renewal: Renewal, cause: String) {
        self.last_stale_answer = now;
        self.refusal = Some(Refusal { renewal, cause });
        self.consecutive_refusals = self.consecutive_refusals.saturating_add(1);
        // The first probe does not wait, because every call sends a request until it has failed.
        if self.consecutive_refusals == REFUSALS_BEFORE_PROBE && self.retries <= 1 {
            self.retry_at = now;
        }
    }

    /// Returns the tasks to start now. The caller passes each of them to [`StoreQueue::finish`] when it ends.
    pub fn start_due(&mut self, now: Monotonic) -> Vec<Task> {
        if self.stale_cause().is_some() && now - self.last_stale_answer >= IDLE_TIMEOUT {
            self.forget_failure();
        }
        let mut tasks = Vec::new();
        if self.stale_cause().is_none() && !self.is_backing_off && self.consecutive_refusals == 0 {
            self.retries = 0;
            self.retry_at = now;
        } else if now >= self.retry_at {
            tasks = self.retry(now);
        }
        if !self.is_backing_off {
            tasks.extend(std::iter::from_fn(|| self.start_renewal()));
        }
        tasks
    }

    /// Records the end of a task, with the store's error if it failed. The next reader repeats a failed renewal.
    pub fn finish(&mut self, task: Task, failure: Option<String>) {
        match task {
            Task::Renew(renewal) => self.finish_renewal(&renewal, failure.is_some()),
            Task::Probe => self.finish_probe(failure),
        }
    }

    /// A renewal can complete without a store request, so its end does not end an outage.
    fn finish_renewal(&mut self, renewal: &Renewal, has_failed: bool) {
        self.pending.remove(renewal);
        self.urgent.remove(renewal);
        let was_refused = self.refusal.as_ref().is_some_and(|refusal| refusal.renewal == *renewal);
        if has_failed {
            // The retries of a refused path must not delay the renewals of other paths.
            self.is_backing_off |= !was_refused || self.has_outage();
        } else if was_refused {
            self.refusal = None;
        }
    }

    fn finish_probe(&mut self, failure: Option<String>) {
        self.is_probing = false;
        if failure.is_none() {
            self.outage = None;
            self.consecutive_refusals = 0;
        } else if self.has_outage() || self.is_refusing() {
            self.outage = failure;
            self.is_backing_off = true;
        }
    }

    fn is_refusing(&self) -> bool {
        self.consecutive_refusals >= REFUSALS_BEFORE_PROBE
    }

    /// Starts a probe and one renewal, where needed. Either may succeed alone: a credential may deny the queued paths,
    /// or allow lookups but no listing.
    fn retry(&mut self, now: Monotonic) -> Vec<Task> {
        let mut tasks = Vec::new();
        let is_stalled = self.has_outage() && (self.is_backing_off || self.pending.is_empty());
        if !self.is_probing && (is_stalled || self.is_refusing()) {
            self.is_probing = true;
            tasks.push(Task::Probe);
        }
        if let Some(renewal) = self.refusal.as_ref().map(|refusal| refusal.renewal.clone()) {
            self.push(renewal);
        }
        tasks.extend(self.start_renewal());
        if !tasks.is_empty() {
            self.retry_at = now + RETRY_BACKOFF.delay(self.retries);
            self.retries = self.retries.saturating_add(1);
        }
        tasks
    }

    fn start_renewal(&mut self) -> Option<Task> {
        let running = self.pending.len() - self.queue.len();
        if running < CONCURRENCY + self.urgent.len() { self.queue.pop_front().map(Task::Renew) } else { None }
    }

    fn forget_failure(&mut self) {
        self.record_success();
        self.refusal = None;
        for renewal in self.queue.drain(..) {
            self.pending.remove(&renewal);
            self.urgent.remove(&renewal);
        }
    }
}

#[cfg(test)]
mod tests;
