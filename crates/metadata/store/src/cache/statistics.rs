//! Cache counters.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The categories in which cache statistics are reported.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub(crate) enum Kind {
    Inode,
    Edge,
    Other,
    Listing,
}

impl Kind {
    pub(crate) const ALL: [Kind; 4] = [Kind::Inode, Kind::Edge, Kind::Other, Kind::Listing];
}

/// Cumulative counters and current usage for one category.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct KindStatistics {
    pub hits: u64,
    pub misses: u64,
    /// Total time spent reading missed values from the store.
    pub loading: Duration,
    /// Number of entries evicted to free capacity.
    pub evictions: u64,
    /// Total time spent choosing and removing victims.
    pub evicting: Duration,
    /// Number of cached records or, for listings, page entries.
    pub entries: u64,
}

/// Cumulative counters and current usage of the cache.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct CacheStatistics {
    /// Locations of inodes, keyed by inode id.
    pub inodes: KindStatistics,
    /// Inodes, keyed by parent and name.
    pub edges: KindStatistics,
    /// Pages of directory listings.
    pub listings: KindStatistics,
    /// Counters, containers and mounts.
    pub others: KindStatistics,
    /// Values that were read from the store but not cached, because they changed in the meantime.
    pub fills_dropped: u64,
    /// Estimated memory use. It never exceeds `capacity_bytes`.
    pub bytes: usize,
    pub capacity_bytes: usize,
    pub capacity_entries: usize,
}

impl CacheStatistics {
    /// Returns the sum over all categories.
    pub fn total(&self) -> KindStatistics {
        let kinds = [self.inodes, self.edges, self.listings, self.others];
        kinds.into_iter().fold(KindStatistics::default(), |sum, kind| KindStatistics {
            hits: sum.hits + kind.hits,
            misses: sum.misses + kind.misses,
            loading: sum.loading + kind.loading,
            evictions: sum.evictions + kind.evictions,
            evicting: sum.evicting + kind.evicting,
            entries: sum.entries + kind.entries,
        })
    }

    pub(super) fn kind_mut(&mut self, kind: Kind) -> &mut KindStatistics {
        match kind {
            Kind::Inode => &mut self.inodes,
            Kind::Edge => &mut self.edges,
            Kind::Other => &mut self.others,
            Kind::Listing => &mut self.listings,
        }
    }
}

/// The counters of one segment.
#[derive(Default)]
pub(super) struct Counters {
    kinds: [KindCounters; Kind::ALL.len()],
    fills_dropped: AtomicU64,
}

#[derive(Default)]
struct KindCounters {
    hits: AtomicU64,
    misses: AtomicU64,
    loading_ns: AtomicU64,
    evictions: AtomicU64,
    evicting_ns: AtomicU64,
}

impl Counters {
    fn for_kind(&self, kind: Kind) -> &KindCounters {
        &self.kinds[kind as usize]
    }
    pub(super) fn record_lookup(&self, kind: Kind, is_hit: bool) {
        let counts = self.for_kind(kind);
        let count = if is_hit { &counts.hits } else { &counts.misses };
        count.fetch_add(1, Ordering::Relaxed);
    }
    pub(super) fn record_load(&self, kind: Kind, elapsed: Duration) {
        self.for_kind(kind).loading_ns.fetch_add(nanos(elapsed), Ordering::Relaxed);
    }
    pub(super) fn record_eviction(&self, kind: Kind, elapsed: Duration) {
        self.for_kind(kind).evictions.fetch_add(1, Ordering::Relaxed);
        self.for_kind(kind).evicting_ns.fetch_add(nanos(elapsed), Ordering::Relaxed);
    }
    pub(super) fn record_dropped_fill(&self) {
        self.fills_dropped.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn add_to(&self, total: &mut CacheStatistics) {
        let load = |count: &AtomicU64| count.load(Ordering::Relaxed);
        for kind in Kind::ALL {
            let (statistics, counts) = (total.kind_mut(kind), self.for_kind(kind));
            statistics.hits += load(&counts.hits);
            statistics.misses += load(&counts.misses);
            statistics.loading += Duration::from_nanos(load(&counts.loading_ns));
            statistics.evictions += load(&counts.evictions);
            statistics.evicting += Duration::from_nanos(load(&counts.evicting_ns));
        }
        total.fills_dropped += load(&self.fills_dropped);
    }
}

fn nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}
