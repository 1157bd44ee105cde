//! The counters of one mount and the state of its cluster, which commands read from attributes of the mount's root.

use client::FileSystem;
use std::collections::BTreeMap;
use std::time::Duration;

/// Holds [`Statistics`]. They cover all users of the mount, so only root and the user who mounted may read them.
pub(crate) const STATISTICS_XATTR: &str = "system.goosefs.statistics";
/// Holds the result of [`probe_cluster`].
pub(crate) const STATE_XATTR: &str = "system.goosefs.state";
/// Shorter than the time for which a command waits for the daemon.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// The traffic of a daemon since it started. Reads that the kernel serves from its page cache do not reach it.
#[derive(Clone, PartialEq, prost::Message)]
#[non_exhaustive]
pub struct Statistics {
    #[prost(uint32, tag = "1")]
    pub pid: u32,
    /// The time that the counts cover.
    #[prost(uint64, tag = "2")]
    pub period_us: u64,
    #[prost(uint64, tag = "3")]
    pub read_bytes: u64,
    #[prost(uint64, tag = "4")]
    pub written_bytes: u64,
    /// Received bytes that were cache hits, including the mount's read-ahead.
    #[prost(uint64, tag = "5")]
    pub hit_bytes: u64,
    /// Received bytes that the under store had to send, on demand or in advance.
    #[prost(uint64, tag = "6")]
    pub missed_bytes: u64,
    #[prost(btree_map = "string, message", tag = "7")]
    pub operations: BTreeMap<String, Latencies>,
}

/// The durations of the finished requests of one kind.
#[derive(Clone, PartialEq, prost::Message)]
#[non_exhaustive]
pub struct Latencies {
    #[prost(uint64, tag = "1")]
    pub sum_us: u64,
    /// The number of requests by upper bound in microseconds. The counts are not cumulative.
    #[prost(btree_map = "uint64, uint64", tag = "2")]
    pub buckets: BTreeMap<u64, u64>,
}

impl Statistics {
    /// Returns the traffic since `earlier`, or all of it if the daemon has been replaced meanwhile.
    pub fn since(&self, earlier: &Statistics) -> Statistics {
        if self.pid != earlier.pid {
            return self.clone();
        }
        let mut operations = self.operations.clone();
        operations.retain(|name, latencies| {
            if let Some(earlier) = earlier.operations.get(name) {
                latencies.subtract(earlier);
            }
            latencies.count() > 0
        });
        Statistics {
            pid: self.pid,
            period_us: self.period_us.saturating_sub(earlier.period_us),
            read_bytes: self.read_bytes.saturating_sub(earlier.read_bytes),
            written_bytes: self.written_bytes.saturating_sub(earlier.written_bytes),
            hit_bytes: self.hit_bytes.saturating_sub(earlier.hit_bytes),
            missed_bytes: self.missed_bytes.saturating_sub(earlier.missed_bytes),
            operations,
        }
    }

    /// Returns the hits' share of the received bytes, from 0 to 1, or `None` if there were none.
    pub fn hit_ratio(&self) -> Option<f64> {
        let bytes = self.hit_bytes.saturating_add(self.missed_bytes);
        (bytes > 0).then(|| self.hit_bytes as f64 / bytes as f64)
    }

    /// Returns the time that programs have waited for the mount. Concurrent requests add up.
    pub fn wait_us(&self) -> u64 {
        self.operations.values().map(|latencies| latencies.sum_us).fold(0, u64::saturating_add)
    }
}

impl Latencies {
    pub(crate) fn of(timings: &types::Timings) -> Latencies {
        let sum_us = types::Activity::micros(timings.sum());
        let used = timings.histogram().buckets.into_iter().filter(|(_, count)| *count > 0);
        Latencies { sum_us, buckets: used.map(|(seconds, count)| ((seconds * 1e6).round() as u64, count)).collect() }
    }

    pub fn count(&self) -> u64 {
        self.buckets.values().sum()
    }

    pub fn mean_us(&self) -> u64 {
        self.sum_us / self.count().max(1)
    }

    /// Returns a duration that 99% of the requests did not exceed. It can be up to twice the exact value.
    pub fn p99_us(&self) -> u64 {
        let rank = self.count() - self.count() / 100;
        let mut seen = 0;
        let bucket = self.buckets.iter().find(|(_, count)| {
            seen += **count;
            seen >= rank
        });
        // The last bucket has no upper bound.
        bucket.map_or(0, |(bound_us, _)| self.sum_us.min(*bound_us))
    }

    fn subtract(&mut self, earlier: &Latencies) {
        self.sum_us = self.sum_us.saturating_sub(earlier.sum_us);
        for (bound_us, count) in &mut self.buckets {
            *count = count.saturating_sub(earlier.buckets.get(bound_us).copied().unwrap_or(0));
        }
    }
}

/// Calls the leader, because an idle mount would not notice an outage. Returns the state for `goosefs fuse stat`.
pub(crate) async fn probe_cluster(fs: &FileSystem) -> &'static str {
    match tokio::time::timeout(PROBE_TIMEOUT, Box::pin(fs.master_info())).await {
        Ok(Ok(info)) if info.live_workers == 0 => "no-workers",
        Ok(Ok(_)) => "running",
        Ok(Err(_)) | Err(_) => "disconnected",
    }
}
