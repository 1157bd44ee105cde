//! The uncommitted changes of a batch of entries, layered over the database.
//!
//! Implements [`Read`], so an entry sees its own and earlier writes. Keeps at most one change per key, in key order.

use crate::key::Key;
use crate::record::Record;
use crate::store::{Change, Family, Read, StoreError};
use bytes::{Bytes, BytesMut};
use std::cell::RefCell;
use std::collections::BTreeMap;
use types::ErrorKind;

/// The number of records per scan when a whole range is read.
const SCAN_PAGE_RECORDS: usize = 1_000;
/// The size of one arena allocation. It holds all changes of a file creation.
const ARENA_CHUNK_BYTES: usize = 1_024;

/// The changes of the current entry, by family and in key order. Most entries change a few records, and those that
/// change many do so in key order. Vectors are cheap in both cases, and keep their capacity from entry to entry.
#[derive(Default)]
struct EntryChanges {
    families: [Vec<(Key, Option<Bytes>)>; Family::ALL.len()],
}

impl EntryChanges {
    fn find(&self, family: Family, key: &[u8]) -> Result<usize, usize> {
        self.families[family as usize].binary_search_by(|(stored_key, _)| (**stored_key).cmp(key))
    }

    fn get(&self, family: Family, key: &[u8]) -> Option<&Option<Bytes>> {
        self.find(family, key).ok().map(|position| &self.families[family as usize][position].1)
    }

    fn put(&mut self, family: Family, key: &[u8], value: Option<Bytes>) {
        let position = self.find(family, key);
        let changes = &mut self.families[family as usize];
        match position {
            Ok(position) => changes[position].1 = value,
            Err(position) => changes.insert(position, (Key::new(key), value)),
        }
    }
}

/// The changes of the accepted entries before the current one, by family.
struct AcceptedChanges {
    families: [FamilyChanges; Family::ALL.len()],
}

/// The changes of one family, at most one per key. Most arrive in key order and are appended to a vector.
struct FamilyChanges {
    in_order: Vec<(Key, Option<Bytes>)>,
    /// The keys that arrived after a greater key.
    out_of_order: BTreeMap<Key, Option<Bytes>>,
}

impl FamilyChanges {
    fn find(&self, key: &Key) -> Result<usize, usize> {
        self.in_order.binary_search_by(|(stored_key, _)| stored_key.cmp(key))
    }

    fn get(&self, key: &Key) -> Option<&Option<Bytes>> {
        self.find(key).ok().map(|position| &self.in_order[position].1).or_else(|| self.out_of_order.get(key))
    }

    fn put(&mut self, key: Key, value: Option<Bytes>) {
        if self.in_order.last().is_none_or(|(last, _)| *last < key) {
            return self.in_order.push((key, value));
        }
        match self.find(&key) {
            Ok(position) => self.in_order[position].1 = value,
            Err(_) => drop(self.out_of_order.insert(key, value)),
        }
    }

    /// Returns the changes in `[start, end)`, in no particular order.
    fn range(&self, start: &Key, end: &Key) -> impl Iterator<Item = (&Key, &Option<Bytes>)> {
        let [from, to] = [start, end].map(|key| self.in_order.partition_point(|(stored_key, _)| stored_key < key));
        let out_of_order = self.out_of_order.range(start.clone()..end.clone());
        self.in_order[from..to].iter().map(|(key, value)| (key, value)).chain(out_of_order)
    }

    fn sorted(mut self) -> Vec<(Key, Option<Bytes>)> {
        if !self.out_of_order.is_empty() {
            self.in_order.extend(self.out_of_order);
            // The vector holds two sorted runs, so the sort amounts to a merge.
            self.in_order.sort_by(|(one, _), (other, _)| one.cmp(other));
        }
        self.in_order
    }
}

/// The approximate number of records that the caller appends to the changes before it commits them.
const SPARE_CHANGES: usize = 16;

impl AcceptedChanges {
    /// Allocates for a batch of `entries` entries, most of which change one record per family. A single entry changes
    /// few families, so nothing is preallocated for it.
    fn new(entries: usize) -> AcceptedChanges {
        let capacity = if entries > 1 { entries } else { 0 };
        let family_changes =
            |_| FamilyChanges { in_order: Vec::with_capacity(capacity), out_of_order: BTreeMap::new() };
        AcceptedChanges { families: Family::ALL.map(family_changes) }
    }

    fn family(&self, family: Family) -> &FamilyChanges {
        &self.families[family as usize]
    }

    /// Returns all changes, ordered by family number and key.
    fn into_changes(self) -> Vec<Change> {
        let count = |family_changes: &FamilyChanges| family_changes.in_order.len() + family_changes.out_of_order.len();
        let mut all = Vec::with_capacity(self.families.iter().map(count).sum::<usize>() + SPARE_CHANGES);
        for (family, family_changes) in Family::ALL.into_iter().zip(self.families) {
            all.extend(family_changes.sorted().into_iter().map(|(key, value)| Change { family, key, value }));
        }
        all
    }
}

/// Stores the values of changes consecutively, so that each value costs a copy but no allocation.
#[derive(Default)]
struct Arena {
    free: BytesMut,
    /// A reusable buffer for encoding a record.
    scratch: Vec<u8>,
}

impl Arena {
    fn store(&mut self, bytes: &[u8]) -> Bytes {
        if self.free.capacity() < bytes.len() {
            self.free = BytesMut::with_capacity(ARENA_CHUNK_BYTES.max(bytes.len()));
        }
        self.free.extend_from_slice(bytes);
        self.free.split().freeze()
    }

    fn store_record(&mut self, record: &impl Record) -> Bytes {
        let mut encoded = std::mem::take(&mut self.scratch);
        record.write_to(&mut encoded);
        let stored = self.store(&encoded);
        self.scratch = encoded;
        stored
    }
}

/// A small cache of recently read records. A batch creates its files in few directories, and resolves those directories
/// repeatedly.
///
/// Invariant: each slot holds the value from the accepted changes or, if they do not contain the key, from the store.
struct ReadCache(RefCell<Vec<Option<CachedRead>>>);

type CachedRead = (Family, Key, Option<Bytes>);

impl ReadCache {
    const MAX_SLOTS: usize = 64;

    /// Sizes the cache for a batch of `entries` entries. A small batch rarely reads a key twice.
    fn new(entries: usize) -> ReadCache {
        ReadCache(RefCell::new(vec![None; entries.saturating_sub(1).min(ReadCache::MAX_SLOTS)]))
    }

    /// Returns the slot for `key`, or `None` if the cache has no slots.
    fn slot_index(slot_count: usize, key: &Key) -> Option<usize> {
        usize::try_from(key.hash32()).ok()?.checked_rem(slot_count)
    }

    /// Returns the cached value, or calls `load` on a miss.
    fn get(
        &self,
        family: Family,
        key: &[u8],
        load: impl FnOnce(&Key) -> Result<Option<Bytes>, StoreError>,
    ) -> Result<Option<Bytes>, StoreError> {
        let key = Key::new(key);
        let mut slots = self.0.borrow_mut();
        let Some(position) = ReadCache::slot_index(slots.len(), &key) else { return load(&key) };
        if let Some((_, _, value)) = slots[position]
            .as_ref()
            .filter(|(stored_family, stored_key, _)| (*stored_family, stored_key) == (family, &key))
        {
            return Ok(value.clone());
        }
        let value = load(&key)?;
        slots[position] = Some((family, key, value.clone()));
        Ok(value)
    }

    /// Updates the cached value of a changed record, if it is cached.
    fn update(&mut self, family: Family, key: &Key, new: &Option<Bytes>) {
        let slots = self.0.get_mut();
        let Some(position) = ReadCache::slot_index(slots.len(), key) else { return };
        if let Some((_, _, value)) = slots[position]
            .as_mut()
            .filter(|(stored_family, stored_key, _)| (*stored_family, stored_key) == (family, key))
        {
            value.clone_from(new);
        }
    }
}

/// The transaction of one batch. The current entry's changes are held separately until [`Txn::accept_entry`] or
/// [`Txn::discard_entry`].
pub(crate) struct Txn<'a> {
    read: &'a dyn Read,
    read_cache: ReadCache,
    accepted: AcceptedChanges,
    entry: EntryChanges,
    arena: Arena,
}

impl<'a> Txn<'a> {
    /// Starts a transaction. `entries` is the approximate size of the batch.
    pub fn new(read: &'a dyn Read, entries: usize) -> Txn<'a> {
        let read_cache = ReadCache::new(entries);
        Txn {
            read,
            read_cache,
            accepted: AcceptedChanges::new(entries),
            entry: EntryChanges::default(),
            arena: Arena::default(),
        }
    }

    /// Writes a record, and returns its encoding.
    pub fn put(&mut self, family: Family, key: impl AsRef<[u8]>, record: &impl Record) -> Bytes {
        let value = self.arena.store_record(record);
        self.entry.put(family, key.as_ref(), Some(value.clone()));
        value
    }

    /// Writes a value that is not a [`Record`]: an id, or the empty value of an index key.
    pub fn put_raw(&mut self, family: Family, key: impl AsRef<[u8]>, value: &[u8]) {
        let value = self.arena.store(value);
        self.entry.put(family, key.as_ref(), Some(value));
    }

    pub fn delete(&mut self, family: Family, key: impl AsRef<[u8]>) {
        self.entry.put(family, key.as_ref(), None);
    }

    /// Accepts the current entry's changes. Calls `on_change` for each change in key order, before it is accepted.
    pub fn accept_entry<E>(
        &mut self,
        mut on_change: impl FnMut(Family, &[u8], Option<&Bytes>) -> Result<(), E>,
    ) -> Result<(), E> {
        for family in Family::ALL {
            for (key, value) in self.entry.families[family as usize].drain(..) {
                on_change(family, &key, value.as_ref())?;
                self.read_cache.update(family, &key, &value);
                self.accepted.families[family as usize].put(key, value);
            }
        }
        Ok(())
    }

    /// Discards the changes of the current entry, which was rejected.
    pub fn discard_entry(&mut self) {
        self.entry.families.iter_mut().for_each(Vec::clear);
    }

    /// Returns the changes of all accepted entries, in key order with at most one per key.
    pub fn into_changes(self) -> Vec<Change> {
        self.accepted.into_changes()
    }
}

impl Read for Txn<'_> {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        if let Some(pending) = self.entry.get(family, key) {
            return Ok(pending.clone());
        }
        self.read_cache.get(family, key, |inline_key| match self.accepted.family(family).get(inline_key) {
            Some(pending) => Ok(pending.clone()),
            None => self.read.get(family, key),
        })
    }

    fn scan(&self, family: Family, start: &[u8], end: &[u8], limit: usize) -> Result<Vec<(Bytes, Bytes)>, StoreError> {
        if start >= end || limit == 0 {
            return Ok(Vec::new());
        }
        let (first, last) = (Key::new(start), Key::new(end));
        let accepted = self.accepted.family(family).range(&first, &last);
        let entry = self.entry.families[family as usize].iter().filter(|(key, _)| (start..end).contains(&&**key));
        let mut pending: BTreeMap<Bytes, Option<Bytes>> = BTreeMap::new();
        pending.extend(accepted.map(|(key, value)| (Bytes::from(key), value.clone())));
        pending.extend(entry.map(|(key, value)| (Bytes::from(key), value.clone())));
        if pending.is_empty() {
            return self.read.scan(family, start, end, limit);
        }
        let mut records = Vec::new();
        let mut from = Bytes::copy_from_slice(start);
        loop {
            let page = self.read.scan(family, &from, end, limit)?;
            // Pending keys beyond a full page are merged in a later iteration.
            let next = page.last().filter(|_| page.len() == limit).map(|(last, _)| after(last));
            let mut merged: BTreeMap<Bytes, Option<Bytes>> =
                page.into_iter().map(|(key, value)| (key, Some(value))).collect();
            let rest = match &next {
                Some(next) => pending.split_off(next),
                None => BTreeMap::new(),
            };
            merged.append(&mut pending);
            pending = rest;
            records.extend(merged.into_iter().filter_map(|(key, value)| Some((key, value?))));
            records.truncate(limit);
            match next {
                Some(next) if records.len() < limit => from = next,
                Some(_) | None => return Ok(records),
            }
        }
    }
}

/// Returns the smallest key that is greater than `key`.
pub fn after(key: &[u8]) -> Bytes {
    let mut next = key.to_vec();
    next.push(0);
    Bytes::from(next)
}

/// Reads and decodes the record under `key`.
pub(crate) fn fetch<R: Record>(
    read: &dyn Read,
    family: Family,
    key: impl AsRef<[u8]>,
) -> Result<Option<R>, StoreError> {
    read.get(family, key.as_ref())?.map(|bytes| R::decode(&bytes)).transpose()
}

/// Returns the corruption error for a record that must exist but is missing.
pub(crate) fn missing<R: Record>(family: Family, key: &[u8]) -> StoreError {
    let message = format!("read a {} record: {key:02x?} is missing in family {}", R::WHAT, family.name());
    StoreError { what: message, kind: ErrorKind::Corrupt }
}

/// An upper bound on all keys of a family. It sorts after every id and every ASCII name.
pub const KEYS_END: &[u8] = &[0xFF; 9];

/// Calls `visit` for every record of `family`, in key order. Cost: a paged scan of the whole family.
pub(crate) fn for_each(
    read: &dyn Read,
    family: Family,
    visit: impl FnMut(&Bytes, &Bytes) -> Result<(), StoreError>,
) -> Result<(), StoreError> {
    for_each_between(read, family, (&[], KEYS_END), visit)
}

/// Calls `visit` for every record of `family` in `[start, end)`, in key order. Stops at the first error from the read
/// or from `visit`. Cost: a paged scan of the whole range.
pub fn for_each_between<E: From<StoreError>>(
    read: &(impl Read + ?Sized),
    family: Family,
    (start, end): (&[u8], &[u8]),
    mut visit: impl FnMut(&Bytes, &Bytes) -> Result<(), E>,
) -> Result<(), E> {
    let mut from = Bytes::copy_from_slice(start);
    loop {
        let page = read.scan(family, &from, end, SCAN_PAGE_RECORDS)?;
        for (key, value) in &page {
            visit(key, value)?;
        }
        match page.last() {
            Some((last, _)) if page.len() == SCAN_PAGE_RECORDS => from = after(last),
            Some(_) | None => return Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::{Changes, MemoryStore};
    use proptest::prelude::*;
    use types::LogIndex;

    #[derive(Clone, Debug)]
    enum Action {
        Put(u8, u8),
        Delete(u8),
        Accept,
        Discard,
    }

    fn accept(txn: &mut Txn<'_>) {
        txn.accept_entry(|_, _, _| Ok::<_, StoreError>(())).expect("the callback does not fail");
    }

    fn actions() -> impl Strategy<Value = Vec<Action>> {
        let action = prop_oneof![
            (0..12_u8, any::<u8>()).prop_map(|(key, value)| Action::Put(key, value)),
            (0..12_u8).prop_map(Action::Delete),
            Just(Action::Accept),
            Just(Action::Discard),
        ];
        proptest::collection::vec(action, 0..30)
    }

    proptest! {
        /// Reads through the overlay match a plain map with the same changes.
        #[test]
        fn overlay_reads_match_the_committed_state(
            stored in proptest::collection::btree_map(0..12_u8, any::<u8>(), 0..12),
            actions in actions(), from in 0..13_u8, to in 0..13_u8, limit in 0..8_usize, entries in 0..4_usize,
        ) {
            let mut store = MemoryStore::default();
            let changes = stored.iter().map(|(key, value)| Change {
                family: Family::Edges, key: [*key].into(), value: Some(Bytes::from(vec![*value])),
            }).collect();
            store.apply(&Changes { applied: LogIndex(1), changes });
            let mut txn = Txn::new(&store, entries);
            let (mut accepted, mut model) = (stored.clone(), stored);
            for action in actions {
                match action {
                    Action::Put(key, value) => {
                        txn.put_raw(Family::Edges, [key], &[value]);
                        model.insert(key, value);
                    }
                    Action::Delete(key) => {
                        txn.delete(Family::Edges, [key]);
                        model.remove(&key);
                    }
                    Action::Accept => {
                        accept(&mut txn);
                        accepted = model.clone();
                    }
                    Action::Discard => {
                        txn.discard_entry();
                        model = accepted.clone();
                    }
                }
            }
            let read = txn.get(Family::Edges, &[from]).expect("the in-memory store does not fail");
            prop_assert_eq!(read.map(|value| value[0]), model.get(&from).copied());
            let read = txn.scan(Family::Edges, &[from], &[to], limit).expect("the in-memory store does not fail");
            let read: Vec<(u8, u8)> = read.iter().map(|(key, value)| (key[0], value[0])).collect();
            let expected: Vec<(u8, u8)> =
                model.iter().filter(|(key, _)| (from..to).contains(key)).take(limit).map(|(k, v)| (*k, *v)).collect();
            prop_assert_eq!(read, expected);
            accept(&mut txn);
            let committed = txn.into_changes();
            prop_assert!(committed.is_sorted_by(|a, b| (a.family, &a.key) < (b.family, &b.key)));
            let mut after = store.clone();
            after.apply(&Changes { applied: LogIndex(2), changes: committed });
            let all = after.scan(Family::Edges, &[], &[255], 100).expect("the in-memory store does not fail");
            let all: Vec<(u8, u8)> = all.iter().map(|(key, value)| (key[0], value[0])).collect();
            prop_assert_eq!(all, model.into_iter().collect::<Vec<_>>());
        }
    }
}
