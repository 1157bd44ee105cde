//! Buffers block accesses for the cache advisor, to keep its work off the read path.

use crate::sharded::Sharded;
use parking_lot::Mutex;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use tier::{AccessEvent, Advisor, CacheCapacity, HitRatioEstimates, Mode};

/// Maximum number of buffered events, which take 5 MB. Further events are dropped until the next maintenance run.
const EVENTS_MAX: u64 = 1 << 16;

pub(super) struct AccessLog {
    /// Events with their sequence numbers.
    events: Sharded<Vec<(u64, AccessEvent)>>,
    next_sequence: AtomicU64,
    /// The value of `next_sequence` at the last flush.
    flushed: AtomicU64,
    advisor: Mutex<Advisor>,
}

impl AccessLog {
    pub fn new(advisor: Advisor) -> AccessLog {
        AccessLog {
            events: Sharded::default(),
            next_sequence: AtomicU64::new(0),
            flushed: AtomicU64::new(0),
            advisor: Mutex::new(advisor),
        }
    }

    /// Buffers an event without waiting for the advisor. Returns whether it is time to flush.
    pub fn record(&self, event: AccessEvent) -> bool {
        let sequence = self.next_sequence.fetch_add(1, Relaxed);
        let buffered = sequence.saturating_sub(self.flushed.load(Relaxed));
        if buffered < EVENTS_MAX {
            self.events.lock(sequence).push((sequence, event));
        }
        buffered + 1 == EVENTS_MAX / 2
    }

    /// Passes the buffered events to the advisor, and returns the mode that it chooses. Costs at most a few
    /// microseconds per event.
    pub fn flush(&self, capacity: CacheCapacity) -> Mode {
        let mut advisor = self.advisor.lock();
        self.flushed.store(self.next_sequence.load(Relaxed), Relaxed);
        let mut events: Vec<_> = self.events.shards().flat_map(|shard| std::mem::take(&mut *shard.lock())).collect();
        events.sort_by_key(|(sequence, _)| *sequence);
        advisor.resize(capacity);
        events.into_iter().for_each(|(_, event)| advisor.record(event));
        advisor.mode()
    }

    pub fn try_estimates(&self) -> Option<HitRatioEstimates> {
        self.advisor.try_lock().map(|advisor| advisor.estimates())
    }

    pub fn estimates(&self) -> HitRatioEstimates {
        self.advisor.lock().estimates()
    }
}
