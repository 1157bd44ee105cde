//! Latency histograms of a server's calls, by method, for both protocols.

use parking_lot::RwLock;
use proto::Unary;
use proto::admin::WaitForLockRequest;
use std::collections::BTreeMap;
use std::sync::Arc;
use types::{Histogram, Timings};

/// Maximum number of methods, which is more than any server has. Further methods are not exported.
const MAX_METHODS: usize = 512;

/// The time from the start of a call to its response; for a stream, to the start of the response.
#[derive(Debug, Default)]
pub struct CallLatencies(RwLock<BTreeMap<String, Arc<Timings>>>);

impl CallLatencies {
    /// Returns the histogram of each method that was called, by its path: `/package.Service/Method`.
    pub fn histograms(&self) -> Vec<(String, Histogram)> {
        let methods = self.0.read();
        let called = methods.iter().filter(|(_, timings)| timings.count() > 0);
        called.map(|(path, timings)| (path.clone(), timings.histogram())).collect()
    }

    pub(crate) fn for_method(&self, path: &str) -> Arc<Timings> {
        if let Some(timings) = self.0.read().get(path) {
            return timings.clone();
        }
        let mut methods = self.0.write();
        // The duration of a long poll says nothing about the server's speed.
        if methods.len() >= MAX_METHODS || path == WaitForLockRequest::PATH {
            return Arc::default();
        }
        methods.entry(path.to_owned()).or_default().clone()
    }
}
