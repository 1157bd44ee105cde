//! A sorted map optimised for mostly ascending keys.
//!
//! Records are stored in leaves indexed by their first key. Ascending inserts fill leaves without moving records.

use crate::key::Key;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::fmt;

/// The maximum number of records in a leaf. An insert into the middle of a leaf moves about one page of memory.
const LEAF_CAPACITY: usize = 32;

type Leaf = Vec<(Key, Bytes)>;

/// Invariants: no leaf in `leaves` is empty. Each leaf's key is at most the key of its first record, and greater than
/// the keys of all records in earlier leaves.
#[derive(Clone, Default)]
pub(super) struct SortedMap {
    leaves: BTreeMap<Key, Leaf>,
    /// The leaf with the highest keys. It is empty only if the map is empty.
    last: Leaf,
    count: usize,
}

impl SortedMap {
    pub fn len(&self) -> usize {
        self.count
    }

    pub fn get(&self, key: &Key) -> Option<&Bytes> {
        let leaf = match self.is_last(key) {
            true => &self.last,
            false => self.leaves.range(..=key).next_back()?.1,
        };
        leaf.binary_search_by(|(stored, _)| stored.cmp(key)).ok().map(|position| &leaf[position].1)
    }

    fn is_last(&self, key: &Key) -> bool {
        self.last.first().is_none_or(|(first, _)| first <= key)
    }

    pub fn insert(&mut self, key: Key, value: Bytes) {
        if !self.is_last(&key) {
            return self.insert_before_last(key, value);
        }
        if self.last.last().is_none_or(|(last, _)| *last < key) {
            if self.last.len() == LEAF_CAPACITY {
                let full = std::mem::replace(&mut self.last, Vec::with_capacity(LEAF_CAPACITY));
                self.add_leaf(full);
            }
            self.last.push((key, value));
            self.count += 1;
            return;
        }
        let (is_new, split_off) = insert_into_leaf(&mut self.last, key, value);
        self.count += usize::from(is_new);
        if let Some(split_off) = split_off {
            let before = std::mem::replace(&mut self.last, split_off);
            self.add_leaf(before);
        }
    }

    fn insert_before_last(&mut self, key: Key, value: Bytes) {
        let (is_new, split_off) = match self.leaves.range_mut(..=&key).next_back() {
            Some((_, leaf)) => insert_into_leaf(leaf, key, value),
            // The key sorts before all leaves, so the first leaf is reinserted under a new key.
            None => {
                let mut leaf = self.leaves.pop_first().map_or_else(Leaf::new, |(_, leaf)| leaf);
                let result = insert_into_leaf(&mut leaf, key, value);
                self.add_leaf(leaf);
                result
            }
        };
        self.count += usize::from(is_new);
        split_off.into_iter().for_each(|split_off| self.add_leaf(split_off));
    }

    fn add_leaf(&mut self, leaf: Leaf) {
        self.leaves.insert(leaf[0].0.clone(), leaf);
    }

    pub fn remove(&mut self, key: &Key) {
        if self.is_last(key) {
            self.count -= usize::from(remove_from_leaf(&mut self.last, key));
            if self.last.is_empty()
                && let Some((_, before)) = self.leaves.pop_last()
            {
                self.last = before;
            }
            return;
        }
        let Some((first, leaf)) = self.leaves.range_mut(..=key).next_back() else { return };
        self.count -= usize::from(remove_from_leaf(leaf, key));
        if leaf.is_empty() {
            let first = first.clone();
            self.leaves.remove(&first);
        }
    }

    /// Returns the records in `[start, end)`, in key order.
    pub fn range<'a>(&'a self, start: &'a Key, end: &'a Key) -> impl Iterator<Item = (&'a Key, &'a Bytes)> {
        let before = self.leaves.range(..=start).next_back();
        let leaves = before.into_iter().chain(self.leaves.range(start..end).filter(move |(first, _)| *first > start));
        let leaves = leaves.map(|(_, leaf)| leaf).chain([&self.last]);
        let records = leaves.flat_map(move |leaf| &leaf[leaf.partition_point(|(key, _)| key < start)..]);
        records.take_while(move |(key, _)| key < end).map(|(key, value)| (key, value))
    }

    pub fn iter(&self) -> impl Iterator<Item = &(Key, Bytes)> {
        self.leaves.values().chain([&self.last]).flatten()
    }

    pub fn into_records(self) -> impl Iterator<Item = (Key, Bytes)> {
        self.leaves.into_values().chain([self.last]).flatten()
    }
}

/// Inserts a record into a leaf. Returns whether the key is new, and the new leaf if the leaf had to be split.
fn insert_into_leaf(leaf: &mut Leaf, key: Key, value: Bytes) -> (bool, Option<Leaf>) {
    let position = match leaf.binary_search_by(|(stored, _)| stored.cmp(&key)) {
        Ok(position) => {
            leaf[position].1 = value;
            return (false, None);
        }
        Err(position) => position,
    };
    if leaf.len() < LEAF_CAPACITY {
        leaf.insert(position, (key, value));
        return (true, None);
    }
    // An insert at the end starts a new leaf instead of splitting in half, because more ascending keys are likely to
    // follow.
    let mut split_off = Vec::with_capacity(LEAF_CAPACITY);
    if position < LEAF_CAPACITY {
        split_off.extend(leaf.drain(LEAF_CAPACITY / 2..));
    }
    match position.checked_sub(leaf.len()) {
        Some(position) => split_off.insert(position, (key, value)),
        None => leaf.insert(position, (key, value)),
    }
    (true, Some(split_off))
}

/// Removes a record from a leaf. Returns whether it was present.
fn remove_from_leaf(leaf: &mut Leaf, key: &Key) -> bool {
    let Ok(position) = leaf.binary_search_by(|(stored, _)| stored.cmp(key)) else { return false };
    leaf.remove(position);
    if leaf.len() < leaf.capacity() / 4 {
        leaf.shrink_to(2 * leaf.len());
    }
    true
}

impl PartialEq for SortedMap {
    fn eq(&self, other: &SortedMap) -> bool {
        self.count == other.count && self.iter().eq(other.iter())
    }
}

impl Eq for SortedMap {}

impl fmt::Debug for SortedMap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter().map(|(key, value)| (key, value))).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[derive(Clone, Debug)]
    enum Action {
        Put(u16),
        /// Inserts a run of consecutive keys, given its start and length.
        PutRange(u16, u8),
        Remove(u16, u8),
    }

    fn actions() -> impl Strategy<Value = Vec<Action>> {
        let action = prop_oneof![
            (0..900_u16).prop_map(Action::Put),
            (0..900_u16, 0..90_u8).prop_map(|(from, count)| Action::PutRange(from, count)),
            (0..900_u16, 0..90_u8).prop_map(|(from, count)| Action::Remove(from, count)),
        ];
        prop::collection::vec(action, 0..80)
    }

    proptest! {
        #[test]
        fn sorted_map_matches_a_btree_map(actions in actions(), from in 0..1_000_u16, to in 0..1_000_u16) {
            let key = |n: u16| Key::from(n.to_be_bytes());
            let (mut sorted, mut model) = (SortedMap::default(), BTreeMap::new());
            for (step, action) in actions.into_iter().enumerate() {
                let value = Bytes::from(step.to_string());
                match action {
                    Action::Put(n) => {
                        sorted.insert(key(n), value.clone());
                        model.insert(key(n), value);
                    }
                    Action::PutRange(from, count) => for n in from..from + u16::from(count) {
                        sorted.insert(key(n), value.clone());
                        model.insert(key(n), value.clone());
                    }
                    Action::Remove(from, count) => for n in from..from + u16::from(count) {
                        sorted.remove(&key(n));
                        model.remove(&key(n));
                    }
                }
                prop_assert_eq!(sorted.len(), model.len());
                prop_assert!(sorted.leaves.values().all(|leaf| !leaf.is_empty() && leaf.len() <= LEAF_CAPACITY));
                prop_assert!(!sorted.last.is_empty() || sorted.leaves.is_empty());
            }
            prop_assert_eq!(sorted.get(&key(from)), model.get(&key(from)));
            prop_assert!(sorted.iter().map(|(key, value)| (key, value)).eq(&model));
            if from < to {
                prop_assert!(sorted.range(&key(from), &key(to)).eq(model.range(key(from)..key(to))));
            }
            prop_assert!(sorted.into_records().eq(model));
        }
    }
}
