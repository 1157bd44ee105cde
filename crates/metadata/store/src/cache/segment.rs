//! One cache shard, with its own lock.

use super::access_buffer::AccessBuffer;
use super::statistics::{CacheStatistics, Counters, Kind};
use super::{Bounds, Cacheable, ENTRY_BYTES, Policy, slot_index};
use hashbrown::HashTable;
use meta::Family;
use parking_lot::{RwLock, RwLockWriteGuard};
use std::time::Duration;

/// The slot vector grows by `1 / GROWTH_DIVISOR` of its length.
pub(super) const GROWTH_DIVISOR: usize = 8;

/// One shard, aligned to cache lines to avoid false sharing with its neighbours.
#[repr(align(128))]
pub(super) struct Segment<V: Cacheable> {
    inner: RwLock<Inner<V>>,
    accesses: AccessBuffer,
    counts: Counters,
}

/// The state behind a segment's lock. Invariant: the index, the policy and the occupied slots contain the same entries.
pub(super) struct Inner<V: Cacheable> {
    index: HashTable<u32>,
    slots: Vec<Option<Entry<V>>>,
    free: Vec<u32>,
    policy: Box<dyn Policy>,
    entries: usize,
    bytes: usize,
    entries_by_kind: [u64; Kind::ALL.len()],
}

pub(super) struct Entry<V: Cacheable> {
    pub(super) hash: u64,
    pub(super) stored: V::Stored,
}

/// The result of a lookup.
pub(super) enum Lookup<V> {
    Hit(V),
    /// The key is cached, but the caller rejected its value.
    Stale,
    Miss,
}

impl<V: Cacheable> Entry<V> {
    pub(super) fn bytes(&self) -> usize {
        ENTRY_BYTES + V::bytes(&self.stored)
    }
    pub(super) fn entries(&self) -> usize {
        V::entries(&self.stored)
    }
    fn kind(&self) -> Kind {
        V::kind(V::family(&self.stored))
    }
}

impl<V: Cacheable> Segment<V> {
    pub(super) fn new(policy: Box<dyn Policy>) -> Segment<V> {
        let inner = Inner {
            index: HashTable::new(),
            slots: Vec::new(),
            free: Vec::new(),
            policy,
            entries: 0,
            bytes: 0,
            entries_by_kind: [0; Kind::ALL.len()],
        };
        Segment { inner: RwLock::new(inner), accesses: AccessBuffer::new(), counts: Counters::default() }
    }

    pub(super) fn get(&self, hash: u64, family: Family, key: &[u8], is_valid: impl FnOnce(&V) -> bool) -> Lookup<V> {
        let inner = self.inner.read();
        let Some(slot) = inner.find(hash, family, key) else { return Lookup::Miss };
        let value = V::from_stored(&inner.entry(slot).stored);
        if !is_valid(&value) {
            return Lookup::Stale;
        }
        let should_drain = self.accesses.record(slot);
        drop(inner);
        if should_drain && let Some(mut inner) = self.inner.try_write() {
            self.accesses.drain_into(&mut *inner.policy);
        }
        Lookup::Hit(value)
    }

    /// Takes the write lock, and drains the buffered accesses into the policy.
    pub(super) fn lock_exclusive(&self) -> RwLockWriteGuard<'_, Inner<V>> {
        let mut inner = self.inner.write();
        self.accesses.drain_into(&mut *inner.policy);
        inner
    }

    pub(super) fn record_lookup(&self, kind: Kind, is_hit: bool) {
        self.counts.record_lookup(kind, is_hit);
    }
    pub(super) fn record_load(&self, kind: Kind, elapsed: Duration) {
        self.counts.record_load(kind, elapsed);
    }
    pub(super) fn record_eviction(&self, kind: Kind, elapsed: Duration) {
        self.counts.record_eviction(kind, elapsed);
    }
    pub(super) fn record_dropped_fill(&self) {
        self.counts.record_dropped_fill();
    }

    pub(super) fn add_to(&self, total: &mut CacheStatistics) {
        self.counts.add_to(total);
        let inner = self.inner.read();
        for (kind, entries) in Kind::ALL.into_iter().zip(inner.entries_by_kind) {
            total.kind_mut(kind).entries += entries;
        }
        total.bytes += inner.bytes;
    }

    #[cfg(test)]
    pub(super) fn check_invariants(&self, bounds: Bounds) {
        let inner = self.inner.read();
        assert!(!inner.exceeds(bounds));
        let occupied = || inner.slots.iter().flatten();
        assert_eq!(inner.bytes, occupied().map(Entry::bytes).sum::<usize>());
        assert_eq!(inner.entries, occupied().map(Entry::entries).sum::<usize>());
        assert_eq!(inner.index.len() + inner.free.len(), inner.slots.len());
        assert_eq!(inner.index.len(), occupied().count());
        let entries_by_kind: u64 = inner.entries_by_kind.iter().sum();
        assert_eq!(usize::try_from(entries_by_kind).unwrap(), inner.entries);
    }
}

impl<V: Cacheable> Inner<V> {
    fn find(&self, hash: u64, family: Family, key: &[u8]) -> Option<u32> {
        let has_key = |slot: &u32| {
            let stored = &self.entry(*slot).stored;
            V::family(stored) == family && *V::key(stored) == *key
        };
        self.index.find(hash, has_key).copied()
    }

    fn entry(&self, slot: u32) -> &Entry<V> {
        self.slots[slot_index(slot)].as_ref().expect("the index and the policy refer only to occupied slots")
    }

    pub(super) fn exceeds(&self, bounds: Bounds) -> bool {
        self.bytes > bounds.bytes || self.entries > bounds.entries
    }

    /// Inserts `entry`, replacing any previous value of its key.
    pub(super) fn put(&mut self, entry: Entry<V>) {
        match self.find(entry.hash, V::family(&entry.stored), V::key(&entry.stored)) {
            Some(slot) => self.set(slot, entry.stored),
            None => self.insert(entry),
        }
    }

    /// Replaces the value of a key if it is cached, and returns whether it was.
    pub(super) fn replace(&mut self, hash: u64, family: Family, key: &[u8], value: impl FnOnce() -> V) -> bool {
        let found = self.find(hash, family, key);
        if let Some(slot) = found {
            self.set(slot, value().into_stored(family, key));
        }
        found.is_some()
    }

    pub(super) fn invalidate(&mut self, hash: u64, family: Family, key: &[u8]) {
        if let Some(slot) = self.find(hash, family, key) {
            self.policy.removed(slot);
            self.release_slot(slot);
        }
    }

    /// Evicts the entry that the policy chooses, and returns its family. The segment must not be empty.
    pub(super) fn evict(&mut self) -> Family {
        let slot =
            self.policy.evict().expect("a segment over its limits has entries, and the policy tracks all of them");
        V::family(&self.release_slot(slot).stored)
    }

    fn insert(&mut self, entry: Entry<V>) {
        let slot = self.free.pop().unwrap_or_else(|| {
            if self.slots.len() == self.slots.capacity() {
                // Doubling would often leave half of the vector unused.
                self.slots.reserve_exact(self.slots.len() / GROWTH_DIVISOR + 1);
            }
            self.slots.push(None);
            u32::try_from(self.slots.len() - 1).expect("a segment is far smaller than 2^32 entries")
        });
        self.add_usage(&entry);
        self.policy.inserted(slot, entry.hash);
        let hash = entry.hash;
        self.slots[slot_index(slot)] = Some(entry);
        let slots = &self.slots;
        self.index.insert_unique(hash, slot, |slot| slots[slot_index(*slot)].as_ref().map_or(0, |entry| entry.hash));
    }

    fn set(&mut self, slot: u32, stored: V::Stored) {
        let mut entry = self.slots[slot_index(slot)].take().expect("the index refers only to occupied slots");
        self.subtract_usage(&entry);
        entry.stored = stored;
        self.add_usage(&entry);
        self.slots[slot_index(slot)] = Some(entry);
        self.policy.touched(slot);
    }

    /// Empties a slot that the policy no longer tracks.
    fn release_slot(&mut self, slot: u32) -> Entry<V> {
        let entry = self.slots[slot_index(slot)].take().expect("only occupied slots are released");
        self.subtract_usage(&entry);
        self.index
            .find_entry(entry.hash, |candidate| *candidate == slot)
            .expect("every occupied slot is in the index")
            .remove();
        self.free.push(slot);
        entry
    }

    fn add_usage(&mut self, entry: &Entry<V>) {
        self.bytes += entry.bytes();
        self.entries += entry.entries();
        self.entries_by_kind[entry.kind() as usize] += to_u64(entry.entries());
    }

    fn subtract_usage(&mut self, entry: &Entry<V>) {
        self.bytes -= entry.bytes();
        self.entries -= entry.entries();
        self.entries_by_kind[entry.kind() as usize] -= to_u64(entry.entries());
    }
}

fn to_u64(entries: usize) -> u64 {
    u64::try_from(entries).expect("a usize fits in u64")
}
