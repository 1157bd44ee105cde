//! Records file accesses for metadata expiry in a bounded, sharded bitmap, once per file and period.
//!
//! Accesses are dropped when the bitmap is full, or if leadership ends before they are logged. The file's metadata may
//! then expire early and is reloaded from its store.

use hashbrown::HashMap;
use meta::{ACCESS_BITMAP_WORDS, AccessBit};
use parking_lot::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use types::ContainerId;

/// Number of bitmap shards, which reduces lock contention between readers.
const SHARDS: usize = 16;
/// Maximum chunks in a shard. All shards together hold 64 MiB, enough for half a billion files.
const CHUNKS_PER_SHARD: usize = 16_384;
/// Maximum number of accesses that wait to be journaled.
const PENDING_MAX: usize = 1_000_000;

type Shard = HashMap<u64, Box<[u64; ACCESS_BITMAP_WORDS]>>;

#[derive(Default)]
pub struct AccessTracker {
    /// Whether accesses are recorded.
    is_enabled: AtomicBool,
    shards: [Mutex<Shard>; SHARDS],
    pending: Mutex<Vec<ContainerId>>,
}

impl AccessTracker {
    /// Enables or disables tracking, and discards the accesses recorded so far.
    pub fn reset(&self, is_enabled: bool) {
        self.is_enabled.store(is_enabled, Ordering::Relaxed);
        self.pending.lock().clear();
        self.start_period();
    }

    /// Starts a new period, in which the first access to each file is recorded again.
    pub fn start_period(&self) {
        self.shards.iter().for_each(|shard| shard.lock().clear());
    }

    /// Records an access to a file. Costs one lock and one bit test, and nothing while tracking is disabled.
    pub fn record(&self, container: ContainerId) {
        if !self.is_enabled.load(Ordering::Relaxed) {
            return;
        }
        let AccessBit { chunk, word, bit } = AccessBit::of(container);
        let mut shard = self.shard(chunk).lock();
        if shard.len() >= CHUNKS_PER_SHARD && !shard.contains_key(&chunk) {
            return;
        }
        let words = shard.entry(chunk).or_insert_with(|| Box::new([0; ACCESS_BITMAP_WORDS]));
        if words[word] & bit != 0 {
            return;
        }
        let mut pending = self.pending.lock();
        if pending.len() < PENDING_MAX {
            pending.push(container);
            words[word] |= bit;
        }
    }

    /// Returns whether an access to the file was recorded in the current period.
    pub fn was_accessed(&self, container: ContainerId) -> bool {
        let AccessBit { chunk, word, bit } = AccessBit::of(container);
        self.shard(chunk).lock().get(&chunk).is_some_and(|words| words[word] & bit != 0)
    }

    /// Returns the number of accesses that wait to be journaled.
    pub fn pending_count(&self) -> usize {
        self.pending.lock().len()
    }

    /// Removes and returns up to `limit` accesses to journal.
    pub fn take_pending(&self, limit: usize) -> Vec<ContainerId> {
        let mut pending = self.pending.lock();
        let from = pending.len().saturating_sub(limit);
        pending.split_off(from)
    }

    fn shard(&self, chunk: u64) -> &Mutex<Shard> {
        &self.shards[usize::try_from(chunk & 0xFFFF).expect("16 bits fit in usize") % SHARDS]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn access_is_recorded_once_per_period() {
        let tracker = AccessTracker::default();
        tracker.record(ContainerId(1));
        assert!(tracker.take_pending(10).is_empty() && !tracker.was_accessed(ContainerId(1)), "tracking is disabled");
        tracker.reset(true);
        for container in [1, 2, 1, 5_000, 2] {
            tracker.record(ContainerId(container));
        }
        assert!(tracker.was_accessed(ContainerId(5_000)) && !tracker.was_accessed(ContainerId(5_001)));
        assert_eq!((tracker.take_pending(2).len(), tracker.pending_count()), (2, 1));
        assert_eq!(tracker.take_pending(10).len(), 1);
        tracker.record(ContainerId(1));
        assert_eq!(tracker.take_pending(10), [], "the access was already recorded in this period");
        tracker.start_period();
        tracker.record(ContainerId(1));
        assert_eq!(tracker.take_pending(10), [ContainerId(1)]);
        tracker.reset(false);
        tracker.record(ContainerId(7));
        assert_eq!(tracker.take_pending(10), []);
    }

    #[test]
    fn accesses_are_dropped_when_the_bitmap_is_full() {
        let tracker = AccessTracker::default();
        tracker.reset(true);
        let in_chunk =
            |n: u64| ContainerId(n * u64::try_from(ACCESS_BITMAP_WORDS).expect("the word count fits in u64") * 64);
        let chunks = u64::try_from(CHUNKS_PER_SHARD * SHARDS).expect("the chunk count fits in u64");
        (0..chunks + 100).for_each(|n| tracker.record(in_chunk(n)));
        assert!(tracker.was_accessed(in_chunk(chunks - 1)) && !tracker.was_accessed(in_chunk(chunks + 1)));
    }
}
