//! Tracks whether a store responds to this process, and lets its owner fail the requests that wait for it in vain.

use crate::error::{Failure, UfsError};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use tokio::sync::watch;
use types::Monotonic;

/// The state of the path from this process to one store.
#[derive(Default)]
pub struct Reachability {
    silent_since: Mutex<Option<Monotonic>>,
    is_cut_off: watch::Sender<bool>,
    queries: Mutex<Queries>,
}

/// The lookups and listings that have left this process's queues.
#[derive(Default)]
struct Queries {
    next_number: u64,
    /// The start of each unanswered query, by number.
    in_flight: BTreeMap<u64, Monotonic>,
    last_success: Option<Monotonic>,
}

/// Counts a query as in flight until it is dropped.
pub(super) struct Query<'a> {
    queries: &'a Mutex<Queries>,
    number: u64,
}

impl Query<'_> {
    pub(super) fn succeed(self, now: Monotonic) {
        self.queries.lock().last_success = Some(now);
    }
}

impl Drop for Query<'_> {
    fn drop(&mut self) {
        self.queries.lock().in_flight.remove(&self.number);
    }
}

impl Reachability {
    /// Returns when the store last answered a lookup or a listing.
    pub fn last_answered_query(&self) -> Option<Monotonic> {
        self.queries.lock().last_success
    }

    /// Returns when the oldest unanswered lookup or listing was sent.
    pub fn oldest_open_query(&self) -> Option<Monotonic> {
        self.queries.lock().in_flight.values().next().copied()
    }

    pub(super) fn begin_query(&self, now: Monotonic) -> Query<'_> {
        let mut queries = self.queries.lock();
        let number = queries.next_number;
        queries.next_number += 1;
        queries.in_flight.insert(number, now);
        Query { queries: &self.queries, number }
    }

    /// Returns the start of the first request since the store's last useful response, if there is such a request.
    pub fn silent_since(&self) -> Option<Monotonic> {
        *self.silent_since.lock()
    }

    pub fn record_response(&self) {
        *self.silent_since.lock() = None;
    }

    /// While this is set, pending and new requests fail at once and are not retried.
    pub fn set_cut_off(&self, is_cut_off: bool) {
        self.is_cut_off.send_if_modified(|current| std::mem::replace(current, is_cut_off) != is_cut_off);
    }

    /// Returns the failure of every request, if this process is cut off.
    pub fn refusal(&self) -> Option<Failure> {
        self.is_cut_off.borrow().then(cut_off_failure)
    }

    pub(super) async fn wait_for_refusal(&self) -> Failure {
        // The channel stays open, because `self` owns the sender.
        let _ = self.is_cut_off.subscribe().wait_for(|is_cut_off| *is_cut_off).await;
        cut_off_failure()
    }

    pub(super) fn record_request(&self, now: Monotonic) {
        self.silent_since.lock().get_or_insert(now);
    }

    pub(super) fn record_outcome(&self, error: Option<&UfsError>) {
        let may_be_local_fault = matches!(
            error.map(UfsError::failure),
            Some(
                Failure::Unreachable { .. }
                    | Failure::TimedOut { .. }
                    | Failure::BadCredential { .. }
                    | Failure::NoStore { .. }
            )
        );
        if !may_be_local_fault {
            self.record_response();
        }
    }
}

fn cut_off_failure() -> Failure {
    Failure::Unreachable { words: "this worker is cut off from it, but others are not; retry".to_owned() }
}
