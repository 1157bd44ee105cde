//! Counts the recently accessed bytes of each directory.
//!
//! The caller supplies the time, which is divided into buckets of ten minutes. Each block records the bucket of its
//! last access, and each directory the bytes per bucket. Every call is O(1).

use super::{Entry, Tiers};
use std::time::Duration;
use types::{BlockId, DirIndex, Monotonic};

/// Duration of one bucket.
const BUCKET_DURATION: Duration = Duration::from_secs(10 * 60);
/// Buckets in one hour, plus the current one.
const HOUR_BUCKETS: u32 = 7;
/// Buckets in one day, plus the current one.
const DAY_BUCKETS: u32 = 145;

/// A bucket number, starting at 1. The value 0 means no access since startup.
pub(super) type Bucket = u32;

/// A directory's bytes by the time of their last access.
pub(super) struct AccessHistogram {
    now: Bucket,
    /// The bucket in which the time was first set.
    first: Option<Bucket>,
    /// A ring with the bytes of each bucket of the last day, indexed by bucket number modulo its length.
    bytes: Vec<u64>,
}

impl Default for AccessHistogram {
    fn default() -> AccessHistogram {
        AccessHistogram { now: 1, first: None, bytes: (0..DAY_BUCKETS).map(|_| 0).collect() }
    }
}

fn ring_index(bucket: Bucket) -> usize {
    usize::try_from(bucket % DAY_BUCKETS).expect("a ring index fits in usize")
}

impl AccessHistogram {
    /// Returns an empty histogram with the same current time.
    pub fn empty_copy(&self) -> AccessHistogram {
        AccessHistogram { now: self.now, ..AccessHistogram::default() }
    }

    fn advance(&mut self, now: Bucket) {
        self.first.get_or_insert(now);
        let first = (self.now + 1).max(now.saturating_sub(DAY_BUCKETS - 1));
        (first..=now).for_each(|bucket| self.bytes[ring_index(bucket)] = 0);
        self.now = self.now.max(now);
    }

    /// Returns the counter of `bucket`, or `None` if it is 0 or more than a day old.
    pub fn bytes_mut(&mut self, bucket: Bucket) -> Option<&mut u64> {
        let is_in_range = bucket > 0 && self.now - bucket < DAY_BUCKETS;
        is_in_range.then(|| &mut self.bytes[ring_index(bucket)])
    }

    fn sum_recent(&self, buckets: u32) -> u64 {
        (self.now.saturating_sub(buckets - 1).max(1)..=self.now).map(|bucket| self.bytes[ring_index(bucket)]).sum()
    }
}

/// The bytes of a directory that clients accessed recently.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct RecentUsage {
    /// Bytes accessed in the last hour, or up to ten minutes earlier.
    pub hour_bytes: u64,
    /// Bytes accessed in the last day, or up to ten minutes earlier.
    pub day_bytes: u64,
}

impl Tiers {
    /// Sets the time of subsequent accesses. Call it at least every few minutes. An earlier time is ignored.
    pub fn advance_time(&mut self, now: Monotonic) {
        let bucket = Bucket::try_from(now.0.as_secs() / BUCKET_DURATION.as_secs()).unwrap_or(Bucket::MAX - 1) + 1;
        self.histograms.iter_mut().for_each(|histogram| histogram.advance(bucket));
        self.adaptive.set_seconds(now.0.as_secs());
        self.extra.now_seconds = self.extra.now_seconds.max(now.0.as_secs());
    }

    /// Records a client's access to `block`. Fills, migrations and scrubs do not count.
    pub fn record_client_access(&mut self, block: BlockId) {
        let Some(entry) = self.blocks.get_mut(&block) else { return };
        let histogram = &mut self.histograms[usize::from(entry.info.dir.0)];
        if entry.access_bucket != histogram.now {
            let bytes = entry.info.resident_bytes;
            if let Some(old_bucket_bytes) = histogram.bytes_mut(entry.access_bucket) {
                *old_bucket_bytes -= bytes;
            }
            entry.access_bucket = histogram.now;
            histogram.bytes[ring_index(histogram.now)] += bytes;
        }
    }

    /// Returns whether no client has accessed a block for an hour. The time before startup does not count.
    pub(super) fn is_idle_for_an_hour(&self, entry: &Entry) -> bool {
        let histogram = &self.histograms[usize::from(entry.info.dir.0)];
        histogram.first.is_some_and(|first| histogram.now - entry.access_bucket.max(first) >= HOUR_BUCKETS)
    }

    /// Returns the recently accessed bytes of `dir`. Only accesses since startup are known.
    pub fn recent_usage(&self, dir: DirIndex) -> RecentUsage {
        let histogram = &self.histograms[usize::from(dir.0)];
        RecentUsage { hour_bytes: histogram.sum_recent(HOUR_BUCKETS), day_bytes: histogram.sum_recent(DAY_BUCKETS) }
    }

    /// Recomputes [`Tiers::recent_usage`] from the blocks.
    #[cfg(test)]
    pub(super) fn recount_recent_usage(&self, dir: DirIndex) -> RecentUsage {
        let now = self.histograms[usize::from(dir.0)].now;
        let sum_recent = |buckets: u32| {
            let is_recent = |bucket: Bucket| bucket > 0 && now - bucket < buckets;
            let recent = self.blocks.values().filter(|entry| entry.info.dir == dir && is_recent(entry.access_bucket));
            recent.map(|entry| entry.info.resident_bytes).sum()
        };
        RecentUsage { hour_bytes: sum_recent(HOUR_BUCKETS), day_bytes: sum_recent(DAY_BUCKETS) }
    }
}
