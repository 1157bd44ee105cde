//! A read cache in front of the metastore, bounded in entries and bytes.
//!
//! Each segment has its own eviction [`Policy`]. Entries are never dirty. The caller reads the metastore and confirms
//! that a value is still current when inserting it (see [`Cache::fill`]).

mod access_buffer;
mod lru;
mod page;
mod policy;
mod random;
mod rings;
mod s3fifo;
mod segment;
mod statistics;

pub use lru::Lru;
pub(crate) use page::{Page, RecentPages, page_key};
pub use policy::{Eviction, Policy};
pub use random::Random;
pub use s3fifo::S3Fifo;
pub use statistics::{CacheStatistics, KindStatistics};

use bytes::Bytes;
use foldhash::fast::FixedState;
use meta::Family;
use segment::{Entry, Segment};
use statistics::Kind;
use std::hash::BuildHasher;
use std::sync::Arc;
use std::time::Duration;
use types::{Clock, Monotonic};

/// Memory overhead of an entry besides its key and value: the slot, the index and policy entries, the reference count
/// and allocator rounding. Measured with the master's `scale` example, then rounded up.
const ENTRY_BYTES: usize = 128;
/// Minimum capacity of a segment. A cache that is too small for this uses fewer segments.
const SEGMENT_ENTRIES_MIN: usize = 64;
const SEGMENT_BYTES_MIN: usize = 16 << 10;

/// The capacity and eviction policy of a cache.
#[derive(Clone, Copy, Debug)]
pub struct CacheConfig {
    /// Maximum number of records and page entries. 0 disables the cache.
    pub entries: usize,
    /// Maximum memory use in bytes. 0 disables the cache.
    pub bytes: usize,
    pub eviction: Eviction,
}

impl CacheConfig {
    /// Returns an LRU configuration that limits only the bytes.
    pub fn of_bytes(bytes: usize) -> CacheConfig {
        CacheConfig { entries: usize::MAX, bytes, eviction: Eviction::LRU }
    }

    pub(crate) fn is_enabled(&self) -> bool {
        self.entries > 0 && self.bytes > 0
    }

    /// Scales both limits by `numerator / denominator`.
    pub(crate) fn fraction(&self, numerator: usize, denominator: usize) -> CacheConfig {
        let scale = |bound: usize| bound / denominator * numerator + bound % denominator * numerator / denominator;
        CacheConfig { entries: scale(self.entries), bytes: scale(self.bytes), eviction: self.eviction }
    }
}

/// A value that a [`Cache`] can store.
pub(crate) trait Cacheable: Sized {
    /// The in-memory form of the value, including its family and key.
    type Stored;
    /// Converts the value to its stored form. The result must own its bytes, so that it does not keep a larger source
    /// buffer alive.
    fn into_stored(self, family: Family, key: &[u8]) -> Self::Stored;
    fn family(stored: &Self::Stored) -> Family;
    fn key(stored: &Self::Stored) -> &[u8];
    /// Returns the stored value. Cost: one reference count increment.
    fn from_stored(stored: &Self::Stored) -> Self;
    /// Returns the size of the key and value in bytes.
    fn bytes(stored: &Self::Stored) -> usize;
    /// Returns how many entries the value counts as against the entry limit.
    fn entries(stored: &Self::Stored) -> usize;
    /// Returns the statistics category for values of `family`.
    fn kind(family: Family) -> Kind;
}

/// A cached lookup result. `None` means that the record does not exist.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct CachedRecord(pub(crate) Option<Bytes>);

/// A key followed by its value, in one buffer.
pub(crate) struct StoredRecord {
    buffer: Bytes,
    key_length: u16,
    family: Family,
    is_present: bool,
}

impl Cacheable for CachedRecord {
    type Stored = StoredRecord;

    fn into_stored(self, family: Family, key: &[u8]) -> StoredRecord {
        let value = self.0.as_deref().unwrap_or_default();
        let buffer = Bytes::from([key, value].concat());
        let key_length = u16::try_from(key.len()).expect("ids and names are short");
        StoredRecord { buffer, key_length, family, is_present: self.0.is_some() }
    }
    fn family(stored: &StoredRecord) -> Family {
        stored.family
    }
    fn key(stored: &StoredRecord) -> &[u8] {
        &stored.buffer[..usize::from(stored.key_length)]
    }
    fn from_stored(stored: &StoredRecord) -> CachedRecord {
        CachedRecord(stored.is_present.then(|| stored.buffer.slice(usize::from(stored.key_length)..)))
    }
    fn bytes(stored: &StoredRecord) -> usize {
        stored.buffer.len()
    }
    fn entries(_: &StoredRecord) -> usize {
        1
    }
    fn kind(family: Family) -> Kind {
        match family {
            Family::Inodes => Kind::Inode,
            Family::Edges => Kind::Edge,
            Family::State
            | Family::Containers
            | Family::Operations
            | Family::Mounts
            | Family::Intents
            | Family::Detached
            | Family::Loads
            | Family::Persists
            | Family::Workers
            | Family::Incomplete => Kind::Other,
        }
    }
}

/// Returns whether records of `family` are cached. Only the families that every operation looks up by key are.
pub(crate) fn is_cacheable(family: Family) -> bool {
    match family {
        Family::State | Family::Edges | Family::Inodes | Family::Containers | Family::Mounts => true,
        Family::Operations
        | Family::Intents
        | Family::Detached
        | Family::Loads
        | Family::Persists
        | Family::Workers
        | Family::Incomplete => false,
    }
}

/// A sharded cache of records or listing pages.
pub(crate) struct Cache<V: Cacheable> {
    hasher: FixedState,
    segments: Box<[Segment<V>]>,
    bounds: Bounds,
    clock: Arc<dyn Clock>,
}

/// Converts a slot number to a vector index.
fn slot_index(slot: u32) -> usize {
    usize::try_from(slot).expect("a u32 fits in usize")
}

/// The capacity of one segment.
#[derive(Clone, Copy)]
struct Bounds {
    entries: usize,
    bytes: usize,
}

impl<V: Cacheable> Cache<V> {
    /// Creates an empty cache.
    ///
    /// - `clock`: measures how long evictions take.
    /// - `seed`: seeds the hasher and random eviction. It must be secret, or users could choose names that collide.
    pub(crate) fn new(config: &CacheConfig, clock: Arc<dyn Clock>, seed: u64) -> Cache<V> {
        let max_segments = (config.entries / SEGMENT_ENTRIES_MIN).min(config.bytes / SEGMENT_BYTES_MIN);
        let count = config.eviction.segments.min(max_segments.max(1).next_power_of_two());
        // Round down to a power of two, so that no segment falls below the minimum capacity.
        let count = if count > max_segments.max(1) { count / 2 } else { count };
        assert!(count.is_power_of_two(), "{} segments of {}", config.eviction.segments, config.eviction.name);
        let new_segment = |number: usize| {
            let number = u64::try_from(number).expect("a segment number fits in u64");
            Segment::new((config.eviction.make)(seed.wrapping_add(number)))
        };
        let bounds = Bounds { entries: config.entries / count, bytes: config.bytes / count };
        Cache { hasher: FixedState::with_seed(seed), segments: (0..count).map(new_segment).collect(), bounds, clock }
    }

    /// Returns the cached value, if any. Cost: one hash and one read lock.
    pub(crate) fn get(&self, family: Family, key: &[u8]) -> Option<V> {
        self.get_if(family, key, |_| true)
    }

    /// Returns the cached value if it passes `is_valid`. An invalid value is removed and counts as a miss.
    pub(crate) fn get_if(&self, family: Family, key: &[u8], is_valid: impl FnOnce(&V) -> bool) -> Option<V> {
        let hash = self.hash(family, key);
        let segment = self.segment(hash);
        let lookup = segment.get(hash, family, key, is_valid);
        segment.record_lookup(V::kind(family), matches!(lookup, segment::Lookup::Hit(_)));
        match lookup {
            segment::Lookup::Hit(value) => Some(value),
            segment::Lookup::Stale => {
                segment.lock_exclusive().invalidate(hash, family, key);
                None
            }
            segment::Lookup::Miss => None,
        }
    }

    /// Caches a value that a reader loaded from the store, provided that `is_current` returns true under the segment's
    /// write lock. `load_time` is the duration of the store read.
    ///
    /// The writer must make `is_current` false before it changes the store, and call [`Cache::update`] or
    /// [`Cache::invalidate`] afterwards. Then either the fill notices the change and is dropped, or the writer's call
    /// comes later and corrects the entry.
    pub(crate) fn fill(
        &self,
        family: Family,
        key: &[u8],
        value: V,
        load_time: Duration,
        is_current: impl FnOnce() -> bool,
    ) {
        let hash = self.hash(family, key);
        let segment = self.segment(hash);
        segment.record_load(V::kind(family), load_time);
        let entry = Entry::<V> { hash, stored: value.into_stored(family, key) };
        if entry.bytes() > self.bounds.bytes || entry.entries() > self.bounds.entries {
            return;
        }
        let mut inner = segment.lock_exclusive();
        if !is_current() {
            segment.record_dropped_fill();
            return;
        }
        inner.put(entry);
        self.shrink(segment, &mut inner);
    }

    /// Records the load time of a miss whose value is not cached.
    pub(crate) fn record_load(&self, family: Family, key: &[u8], load_time: Duration) {
        self.segment(self.hash(family, key)).record_load(V::kind(family), load_time);
    }

    /// Replaces the value of a key, if the key is cached.
    pub(crate) fn update(&self, family: Family, key: &[u8], value: impl FnOnce() -> V) {
        let hash = self.hash(family, key);
        let segment = self.segment(hash);
        let mut inner = segment.lock_exclusive();
        if inner.replace(hash, family, key, value) {
            self.shrink(segment, &mut inner);
        }
    }

    /// Removes a key from the cache.
    pub(crate) fn invalidate(&self, family: Family, key: &[u8]) {
        let hash = self.hash(family, key);
        self.segment(hash).lock_exclusive().invalidate(hash, family, key);
    }

    /// Evicts entries until the segment is within its limits. Terminates because each iteration removes an entry.
    fn shrink(&self, segment: &Segment<V>, inner: &mut segment::Inner<V>) {
        let mut previous_end: Option<Monotonic> = None;
        while inner.exceeds(self.bounds) {
            let start = *previous_end.get_or_insert_with(|| self.clock.monotonic());
            let family = inner.evict();
            let now = self.clock.monotonic();
            segment.record_eviction(V::kind(family), now - start);
            previous_end = Some(now);
        }
    }

    /// Adds this cache's counters, usage and capacity to `total`. Cost: visits every segment.
    pub(crate) fn add_to(&self, total: &mut CacheStatistics) {
        total.capacity_entries =
            total.capacity_entries.saturating_add(self.bounds.entries.saturating_mul(self.segments.len()));
        total.capacity_bytes =
            total.capacity_bytes.saturating_add(self.bounds.bytes.saturating_mul(self.segments.len()));
        self.segments.iter().for_each(|segment| segment.add_to(total));
    }

    pub(crate) fn hash(&self, family: Family, key: &[u8]) -> u64 {
        self.hasher.hash_one((family, key))
    }

    fn segment(&self, hash: u64) -> &Segment<V> {
        // The segment's hash table uses the lowest and highest bits, so select the segment with bits from the middle.
        let bits = usize::try_from(hash >> 40 & 0xFFFF).expect("16 bits fit in usize");
        &self.segments[bits & (self.segments.len() - 1)]
    }

    #[cfg(test)]
    pub(crate) fn check_invariants(&self) {
        self.segments.iter().for_each(|segment| segment.check_invariants(self.bounds));
    }
}

#[cfg(test)]
mod tests;
