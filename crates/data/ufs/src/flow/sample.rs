//! What a flow measured during a short period.

use std::time::Duration;

const DURATION_MIN: Duration = Duration::from_millis(250);
const DURATION_MAX: Duration = Duration::from_secs(4);
/// A sample lasts this many response times, so that new connections reach their speed within one.
const LATENCIES_MIN: u32 = 4;
/// Uploads advance in steps of half of this size, so a shorter sample would mostly measure their rounding.
const BYTES_PER_REQUEST_MIN: f64 = 128.0 * 1024.0;
/// A connection that moves fewer bytes per second probably waits behind others. Stores allow each far more.
const QUEUEING_RATE: f64 = 1024.0 * 1024.0;
/// At this rate, a connection is close to being taken for silent.
const STARVING_RATE: f64 = 64.0 * 1024.0;
/// The rate of a connection counts only if bodies take this many times as long as responses. Short bodies are slow
/// because of round trips.
const BODY_DOMINANCE: u32 = 4;
/// Stores refuse an occasional request at any rate. Throttling means more than one, and more than 1/N of them.
const THROTTLED_SHARE: u32 = 32;

/// The waits are sums over all requests.
#[derive(Clone, Default, Debug)]
pub(super) struct Sample {
    pub duration: Duration,
    pub bytes: u64,
    pub responses: u32,
    pub throttles: u32,
    /// Time spent waiting for responses to begin.
    pub response_wait: Duration,
    /// Time spent waiting for the network to move a body.
    pub body_wait: Duration,
    /// Time in which a body waited for this process: its reader, CPU, disk or rate limit.
    pub local_wait: Duration,
    /// More requests would have run with a greater width.
    pub was_limited: bool,
}

impl Sample {
    /// Returns whether the sample is long enough for a store with this response time.
    pub fn is_complete(&self, latency: Duration) -> bool {
        if self.duration < (latency * LATENCIES_MIN).clamp(DURATION_MIN, DURATION_MAX) {
            return false;
        }
        let steps = self.bytes as f64 / BYTES_PER_REQUEST_MIN + f64::from(self.responses);
        steps >= self.concurrency() || self.duration >= DURATION_MAX
    }

    /// Returns the mean number of requests that were waiting for the store.
    pub fn concurrency(&self) -> f64 {
        (self.response_wait + self.body_wait).div_duration_f64(self.duration)
    }

    /// Returns the bytes per second. A response counts as one, so that empty objects have a rate too.
    pub fn rate(&self) -> f64 {
        (self.bytes as f64 + f64::from(self.responses)) / self.duration.as_secs_f64()
    }

    pub fn is_bounded_locally(&self) -> bool {
        self.local_wait > self.response_wait + self.body_wait
    }

    pub fn is_throttled(&self) -> bool {
        self.throttles > 1 && self.throttles > self.responses / THROTTLED_SHARE
    }

    pub fn is_queueing(&self) -> bool {
        self.has_connections_below(QUEUEING_RATE)
    }

    pub fn is_starving(&self) -> bool {
        self.has_connections_below(STARVING_RATE)
    }

    fn has_connections_below(&self, rate: f64) -> bool {
        self.body_wait > self.response_wait * BODY_DOMINANCE
            && (self.bytes as f64) < rate * self.body_wait.as_secs_f64()
    }
}
