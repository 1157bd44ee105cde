//! Counts the bytes that this worker exchanges with callers in other zones.
//!
//! Only the server of a request counts, so a copy between two workers is counted once.

use futures::{StreamExt, TryStreamExt};
use prometheus_client::metrics::counter::Counter;
use rpc::Parts;

#[derive(Clone)]
pub struct CrossZone {
    /// This worker's zone. Empty if it has none.
    pub zone: String,
    pub bytes: Counter,
}

/// Counts the bytes of one request, if it crosses zones.
pub struct Meter(Option<Counter>);

impl CrossZone {
    /// Returns the meter for a caller in `zone`. It counts nothing unless both zones are known.
    pub fn meter(&self, zone: &str) -> Meter {
        let crosses = !zone.is_empty() && !self.zone.is_empty() && zone != self.zone;
        Meter(crosses.then(|| self.bytes.clone()))
    }
}

impl Meter {
    pub fn count(&self, bytes: usize) {
        if let Some(counter) = &self.0 {
            counter.inc_by(bytes as u64);
        }
    }

    pub fn count_parts(self, parts: Parts) -> Parts {
        if self.0.is_none() { parts } else { parts.inspect_ok(move |part| self.count(part.data.len())).boxed() }
    }
}
