//! The leader's in-memory record of when metadata was last compared with the under stores.
//!
//! The record is bounded, and losing any of it only causes a recheck.

use super::directory_times::Dating;
use super::due::{Due, DueTimes};
use super::list_ahead::Walks;
use super::markers::Marker;
use super::omitted::Omitted;
use super::preview::Previews;
use super::price::Bets;
use super::ranges::{Listed, Ranges};
use super::renew::Renewals;
use super::request_locks::RequestLocks;
use super::spans::Spans;
use crate::steady::HeldRanges;
use hashbrown::HashMap;
use master_core::neighbours::Neighbours;
use master_shared::Shared;
use parking_lot::{Mutex, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::collections::{BTreeMap, VecDeque};
use std::hash::Hash;
use std::ops::Bound::{Excluded, Included, Unbounded};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use types::{GfsPath, InodeId, LogIndex, Monotonic, MountId};

/// Maximum entries in one generation of each table.
const GENERATION_CAPACITY: usize = 200_000;
/// Maximum ranges of one directory. At a thousand keys each, they cover 50 million keys.
const RANGES_MAX: usize = 50_000;
/// A listing is assumed to show every write that is older than this.
const LISTING_LAG_MAX: Duration = Duration::from_secs(15 * 60);
const SAMPLE_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Default)]
pub struct SyncTimes {
    last_ns: AtomicU64,
    listed: Table<InodeId, Ranges>,
    lookups: Table<InodeId, Monotonic>,
    /// The key includes the mount, because a later one at the same path has another store.
    missing: Table<(MountId, GfsPath), Monotonic>,
    markers: Table<InodeId, Marker>,
    datings: Table<InodeId, Dating>,
    /// The keys that have no inode, by directory and position.
    omitted: Table<InodeId, BTreeMap<String, Omitted>>,
    /// The applied index at earlier times, oldest first.
    samples: Mutex<VecDeque<(Monotonic, LogIndex)>>,
    has_led: AtomicBool,
    pub(super) due: RwLock<DueTimes>,
    pub(super) bets: Mutex<Bets>,
    pub(super) spans: Mutex<Spans>,
    pub(crate) held_ranges: HeldRanges,
    pub(super) neighbours: Mutex<Neighbours>,
    pub(super) walks: Mutex<Walks>,
    pub(super) request_locks: RequestLocks,
    pub(super) renewals: Renewals,
    pub previews: Previews,
}

impl SyncTimes {
    /// Returns the current time, made unique so that it orders calls and store requests even within one clock tick.
    pub fn now(&self, shared: &Shared) -> Monotonic {
        let clock_ns = u64::try_from(shared.clock.monotonic().0.as_nanos()).unwrap_or(u64::MAX);
        self.last_ns.fetch_max(clock_ns, Ordering::SeqCst);
        Monotonic(Duration::from_nanos(self.last_ns.fetch_add(1, Ordering::SeqCst)))
    }

    /// Makes everything due that this master checked in an earlier term. Another leader may have contradicted it.
    pub(super) fn begin_term(&self, shared: &Shared) {
        if self.has_led.swap(true, Ordering::Relaxed) {
            let now = Some(self.now(shared));
            self.due.write().add_tree("/", Due { entries: now, listing: now, contradicted: None });
        }
    }

    /// Records that an inode matched the store at time `at`.
    pub fn record_check(&self, inode: InodeId, at: Monotonic) {
        let mut table = self.lookups.write();
        let checked_at = table.entry(inode, |_| 1);
        *checked_at = at.max(*checked_at);
    }

    pub(super) fn checked_at(&self, inode: InodeId) -> Option<Monotonic> {
        self.lookups.read().get(&inode).copied()
    }

    pub(super) fn record_missing(&self, mount: MountId, path: &GfsPath, at: Monotonic) {
        *self.missing.write().entry((mount, path.clone()), |_| 1) = at;
    }

    /// Returns when a lookup last found that the store lacks a path.
    pub(super) fn missing_at(&self, mount: MountId, path: &GfsPath) -> Option<Monotonic> {
        self.missing.read().get(&(mount, path.clone())).copied()
    }

    pub(super) fn record_range(&self, directory: InodeId, after: &str, listed: Listed) {
        let mut table = self.listed.write();
        let ranges = table.entry(directory, Ranges::len);
        if ranges.len() >= RANGES_MAX {
            *ranges = Ranges::default();
        }
        let before = ranges.len();
        ranges.insert(after, listed);
        let after = ranges.len();
        table.weight = (table.weight + after).saturating_sub(before);
    }

    /// Runs `query` on the listed ranges of a directory, if it has any.
    pub(super) fn ranges<T>(&self, directory: InodeId, query: impl FnOnce(&Ranges) -> Option<T>) -> Option<T> {
        query(self.listed.read().get(&directory)?)
    }

    /// Reads or changes the record of a directory's dating.
    pub(super) fn dating<T>(&self, directory: InodeId, access: impl FnOnce(&mut Dating) -> T) -> T {
        access(self.datings.write().entry(directory, |_| 1))
    }

    pub(super) fn marker(&self, directory: InodeId) -> Option<Marker> {
        self.markers.read().get(&directory).cloned()
    }

    /// Replaces the record of a marker, unless that is newer than `at`.
    pub(super) fn update_marker(&self, directory: InodeId, at: Monotonic, new: impl FnOnce(Option<&Marker>) -> Marker) {
        let mut table = self.markers.write();
        if table.get(&directory).is_none_or(|known| known.at <= at) {
            let marker = new(table.get(&directory));
            table.weight += marker.headers.as_ref().map_or(0, |headers| headers.len());
            *table.entry(directory, |_| 1) = marker;
        }
    }

    /// Returns the omitted keys of a directory at the positions after `after`, up to and including `until`.
    pub fn omitted(&self, directory: InodeId, after: &str, until: Option<&str>) -> Vec<(String, Omitted)> {
        let table = self.omitted.read();
        let Some(all) = table.get(&directory).filter(|_| until.is_none_or(|until| after < until)) else {
            return Vec::new();
        };
        let range = all.range::<str, _>((Excluded(after), until.map_or(Unbounded, Included)));
        range.map(|(position, omitted)| (position.clone(), omitted.clone())).collect()
    }

    pub fn omitted_at(&self, directory: InodeId, position: &str) -> Option<Omitted> {
        self.omitted.read().get(&directory)?.get(position).cloned()
    }

    /// Replaces the omitted keys of a directory at the positions that `is_replaced` selects.
    pub fn replace_omitted(
        &self,
        directory: InodeId,
        is_replaced: impl Fn(&str) -> bool,
        new: BTreeMap<String, Omitted>,
    ) {
        if new.is_empty() && self.omitted.read().get(&directory).is_none() {
            return;
        }
        let mut table = self.omitted.write();
        let all = table.entry(directory, BTreeMap::len);
        let before = all.len();
        all.retain(|position, _| !is_replaced(position));
        all.extend(new);
        let after = all.len();
        // An empty entry has no weight, so any number of them would fit into one generation.
        if after == 0 {
            table.current.remove(&directory);
        }
        table.weight = (table.weight + after).saturating_sub(before);
    }

    /// Returns an index up to which every change is old enough to appear in a lagging listing.
    pub(super) fn settled_index(&self, shared: &Shared) -> LogIndex {
        let (now, mut samples) = (shared.clock.monotonic(), self.samples.lock());
        if samples.back().is_none_or(|(at, _)| now - *at >= SAMPLE_INTERVAL) {
            samples.push_back((now, shared.applied()));
        }
        let is_old = |(at, _): &&(Monotonic, LogIndex)| now - *at >= LISTING_LAG_MAX;
        while samples.get(1).filter(is_old).is_some() {
            samples.pop_front();
        }
        samples.front().filter(is_old).map_or(LogIndex(0), |(_, index)| *index)
    }
}

/// A bounded map that any number of calls read at once.
struct Table<K, V>(RwLock<GenerationalMap<K, V>>);

impl<K, V> Table<K, V> {
    fn read(&self) -> RwLockReadGuard<'_, GenerationalMap<K, V>> {
        self.0.read()
    }

    /// Locks the table for a change, and starts a new generation if the current one is full.
    fn write(&self) -> RwLockWriteGuard<'_, GenerationalMap<K, V>> {
        let mut map = self.0.write();
        if map.weight >= GENERATION_CAPACITY {
            let full = std::mem::take(&mut map.current);
            let oldest = std::mem::replace(&mut map.previous, full);
            map.weight = 0;
            // Freeing a generation takes long, and every lookup needs the lock.
            RwLockWriteGuard::unlocked(&mut map, || drop(oldest));
        }
        map
    }
}

impl<K, V> Default for Table<K, V> {
    fn default() -> Table<K, V> {
        Table(RwLock::new(GenerationalMap { current: HashMap::new(), previous: HashMap::new(), weight: 0 }))
    }
}

/// A map with two generations, which drops the entries that were not written for a whole generation.
struct GenerationalMap<K, V> {
    current: HashMap<K, V>,
    previous: HashMap<K, V>,
    /// The total weight of the entries in `current`.
    weight: usize,
}

impl<K: Eq + Hash, V: Default> GenerationalMap<K, V> {
    fn get(&self, key: &K) -> Option<&V> {
        self.current.get(key).or_else(|| self.previous.get(key))
    }

    fn entry(&mut self, key: K, weigh: impl FnOnce(&V) -> usize) -> &mut V {
        self.current.entry(key).or_insert_with_key(|key| {
            let value = self.previous.remove(key).unwrap_or_default();
            self.weight += weigh(&value);
            value
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reader_waits_neither_for_another_nor_while_a_generation_is_freed() {
        static TABLE: std::sync::LazyLock<Table<u32, Reader>> = std::sync::LazyLock::new(Table::default);
        static READS: AtomicU64 = AtomicU64::new(0);
        #[derive(Default)]
        struct Reader;
        impl Drop for Reader {
            fn drop(&mut self) {
                let guards = [TABLE.0.try_read(), TABLE.0.try_read()];
                READS.fetch_add(u64::from(guards.iter().all(Option::is_some)), Ordering::Relaxed);
            }
        }
        for key in 0..3 {
            TABLE.write().entry(key, |_| GENERATION_CAPACITY);
        }
        assert_eq!(READS.load(Ordering::Relaxed), 1);
    }

    #[test]
    fn tables_are_bounded_and_keep_renewed_entries() {
        let times = SyncTimes::default();
        for inode in 1..=3 * GENERATION_CAPACITY as u64 {
            times.record_check(InodeId(inode), Monotonic::default());
            times.record_check(InodeId(0), Monotonic::default());
        }
        let table = times.lookups.read();
        assert!(table.current.len() + table.previous.len() <= 2 * GENERATION_CAPACITY);
        assert!(table.get(&InodeId(0)).is_some() && table.get(&InodeId(1)).is_none());
    }

    #[test]
    fn memory_does_not_grow_with_the_directories_that_once_had_omitted_keys() {
        let times = SyncTimes::default();
        let omitted = Omitted { key: "a".to_owned(), why: String::new(), entry: None };
        for directory in (1..=100).map(InodeId) {
            times.replace_omitted(directory, |_| true, BTreeMap::from([("a".to_owned(), omitted.clone())]));
            assert!(times.omitted_at(directory, "a").is_some());
            times.replace_omitted(directory, |_| true, BTreeMap::new());
        }
        let table = times.omitted.read();
        assert!(table.current.is_empty() && table.previous.is_empty());
    }
}
