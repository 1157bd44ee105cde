//! The renames and deletes that their callers have asked to stop.
//!
//! A request can arrive before its operation has opened an intent, so it names the id. The table is not
//! replicated: a client repeats its request until the operation has ended.

use parking_lot::Mutex;
use types::{OperationId, RecentMap};

const REQUESTS_MAX: usize = 1_000;

/// Operation ids are chosen by clients, so the user is part of the key.
#[derive(Clone, PartialEq, Eq, Hash)]
struct Request {
    user: String,
    operation: OperationId,
}

pub struct StopRequests(Mutex<RecentMap<Request, ()>>);

impl Default for StopRequests {
    fn default() -> StopRequests {
        StopRequests(Mutex::new(RecentMap::new(REQUESTS_MAX)))
    }
}

impl StopRequests {
    pub fn record(&self, user: &str, operation: OperationId) {
        self.0.lock().insert(Request { user: user.to_owned(), operation }, ());
    }

    /// Returns whether the user of `tree` has asked to stop it. An operation without an id cannot be named.
    pub fn contains(&self, tree: &meta::TreeOperation, operation: Option<OperationId>) -> bool {
        let request = operation.map(|operation| Request { user: tree.user.to_string(), operation });
        request.is_some_and(|request| self.0.lock().peek(&request).is_some())
    }
}
