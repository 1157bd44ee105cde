//! An ordered map that takes little more memory than its entries.
//!
//! Block ids and access numbers arrive in ascending order, which leaves the nodes of a `BTreeMap` half empty. This map
//! keeps its entries in short sorted vectors, and only the vectors in a tree.

use std::collections::BTreeMap;
use std::ops::{Bound, Index, RangeBounds};

const CHUNK_ENTRIES_MAX: usize = 64;
/// A chunk's capacity grows by this many entries, and shrinks when more than these are unused.
const SPARE_ENTRIES: usize = 8;

/// An ordered map with the interface and the O(log n) costs of a `BTreeMap`.
pub struct DenseMap<K, V> {
    /// Sorted, non-empty runs of entries. A chunk holds the entries from its key up to the next chunk's key.
    chunks: BTreeMap<K, Vec<(K, V)>>,
    len: usize,
}

impl<K, V> Default for DenseMap<K, V> {
    fn default() -> DenseMap<K, V> {
        DenseMap { chunks: BTreeMap::new(), len: 0 }
    }
}

impl<K: Ord + Copy, V> DenseMap<K, V> {
    pub fn len(&self) -> usize {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub fn contains_key(&self, key: &K) -> bool {
        self.get(key).is_some()
    }

    pub fn get(&self, key: &K) -> Option<&V> {
        let (_, chunk) = self.chunks.range(..=key).next_back()?;
        Some(&chunk[position(chunk, key).ok()?].1)
    }

    pub fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        let (_, chunk) = self.chunks.range_mut(..=key).next_back()?;
        let index = position(chunk, key).ok()?;
        Some(&mut chunk[index].1)
    }

    /// Inserts an entry, and returns the value that it replaces.
    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        let is_greatest = self.last_key().is_some_and(|last| last < key);
        let chunk = self.chunk_for(key);
        let index = match position(chunk, &key) {
            Ok(index) => return Some(std::mem::replace(&mut chunk[index].1, value)),
            Err(index) => index,
        };
        if chunk.len() < CHUNK_ENTRIES_MAX {
            if chunk.len() == chunk.capacity() {
                chunk.reserve_exact(SPARE_ENTRIES);
            }
            chunk.insert(index, (key, value));
        } else if is_greatest {
            self.chunks.insert(key, vec![(key, value)]);
        } else {
            let upper = chunk.split_off(CHUNK_ENTRIES_MAX / 2);
            shrink(chunk);
            self.chunks.insert(upper[0].0, upper);
            return self.insert(key, value);
        }
        self.len += 1;
        None
    }

    pub fn remove(&mut self, key: &K) -> Option<V> {
        let (&start, chunk) = self.chunks.range_mut(..=key).next_back()?;
        let index = position(chunk, key).ok()?;
        let (_, value) = chunk.remove(index);
        if chunk.is_empty() {
            self.chunks.remove(&start);
        } else if chunk.capacity() - chunk.len() > SPARE_ENTRIES {
            shrink(chunk);
        }
        self.len -= 1;
        Some(value)
    }

    pub fn iter(&self) -> impl DoubleEndedIterator<Item = (&K, &V)> {
        self.chunks.values().flatten().map(|(key, value)| (key, value))
    }

    pub fn keys(&self) -> impl Iterator<Item = &K> {
        self.iter().map(|(key, _)| key)
    }

    pub fn values(&self) -> impl Iterator<Item = &V> {
        self.iter().map(|(_, value)| value)
    }

    pub fn range(&self, keys: impl RangeBounds<K>) -> impl DoubleEndedIterator<Item = (&K, &V)> {
        let first_chunk = match keys.start_bound() {
            Bound::Included(key) | Bound::Excluded(key) => self.chunks.range(..=key).next_back(),
            Bound::Unbounded => None,
        };
        let start = first_chunk.map_or(Bound::Unbounded, |(start, _)| Bound::Included(*start));
        let entries = self.chunks.range((start, keys.end_bound().cloned())).flat_map(|(_, chunk)| chunk);
        entries.filter(move |(key, _)| keys.contains(key)).map(|(key, value)| (key, value))
    }

    /// Returns the entries after the key `last`, or all entries if it is `None`.
    pub fn after(&self, last: Option<K>) -> impl Iterator<Item = (&K, &V)> {
        self.range((last.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded))
    }

    fn last_key(&self) -> Option<K> {
        let (_, chunk) = self.chunks.last_key_value()?;
        chunk.last().map(|(key, _)| *key)
    }

    /// Returns the chunk in which `key` belongs. The first chunk is extended to a key below it.
    fn chunk_for(&mut self, key: K) -> &mut Vec<(K, V)> {
        if self.chunks.last_key_value().is_some_and(|(start, _)| *start <= key) {
            return self.chunks.values_mut().next_back().expect("the last chunk was just found");
        }
        if self.chunks.first_key_value().is_none_or(|(start, _)| key < *start) {
            let first = self.chunks.pop_first().map(|(_, chunk)| chunk).unwrap_or_default();
            self.chunks.insert(key, first);
        }
        self.chunks.range_mut(..=key).next_back().expect("the first chunk starts at or below the key").1
    }
}

impl<K: Ord + Copy, V> Index<&K> for DenseMap<K, V> {
    type Output = V;

    fn index(&self, key: &K) -> &V {
        self.get(key).expect("the map contains the key")
    }
}

fn position<K: Ord, V>(chunk: &[(K, V)], key: &K) -> Result<usize, usize> {
    chunk.binary_search_by(|(other, _)| other.cmp(key))
}

/// Moves a chunk to a smaller allocation. `shrink_to_fit` would let the allocator keep up to twice the size.
fn shrink<T>(chunk: &mut Vec<T>) {
    let mut smaller = Vec::with_capacity(chunk.len().next_multiple_of(SPARE_ENTRIES));
    smaller.append(chunk);
    *chunk = smaller;
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(50))]

        #[test]
        fn the_map_agrees_with_a_btree(runs in proptest::collection::vec((0u32..600, 0u32..150, 0u8..3), 1..30)) {
            let (mut map, mut model) = (DenseMap::default(), BTreeMap::new());
            for (start, length, kind) in runs {
                for step in 0..length {
                    let (rising, falling) = (start + step, start + length - step);
                    match kind {
                        0 => prop_assert_eq!(map.insert(rising, start), model.insert(rising, start)),
                        1 => prop_assert_eq!(map.insert(falling, start), model.insert(falling, start)),
                        _ => prop_assert_eq!(map.remove(&rising), model.remove(&rising)),
                    }
                    prop_assert_eq!(map.get(&falling), model.get(&falling));
                    prop_assert_eq!(map.get_mut(&rising), model.get_mut(&rising));
                }
                prop_assert_eq!(map.len(), model.len());
                prop_assert!(map.iter().eq(model.iter()));
                prop_assert!(map.range(start..start + length).rev().eq(model.range(start..start + length).rev()));
                let after = (Bound::Excluded(start), Bound::Unbounded);
                prop_assert!(map.range(after).eq(model.range(after)));
                prop_assert!(map.chunks.values().all(|chunk| chunk.capacity() - chunk.len() <= SPARE_ENTRIES));
            }
        }
    }
}
