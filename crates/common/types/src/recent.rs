//! A bounded map of recently used entries.

use std::borrow::Borrow;
use std::collections::HashMap;
use std::hash::{BuildHasher, Hash, RandomState};

/// A map that approximates LRU eviction with two generations, at O(1) per call.
///
/// Entries are inserted into the young generation. When that is full, it replaces the old generation, which evicts the
/// entries that were not used since the previous replacement.
pub struct RecentMap<K, V, S = RandomState> {
    generation_entries: usize,
    young: HashMap<K, V, S>,
    old: HashMap<K, V, S>,
}

impl<K: Hash + Eq, V, S: BuildHasher + Default> RecentMap<K, V, S> {
    /// Creates a map that keeps at least `generation_entries` entries, and at most twice as many.
    pub fn new(generation_entries: usize) -> Self {
        RecentMap { generation_entries: generation_entries.max(1), young: HashMap::default(), old: HashMap::default() }
    }

    /// Returns the value for `key`, and marks the entry as used.
    pub fn get<Q: Hash + Eq + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
        V: Clone,
    {
        if let Some(value) = self.young.get(key) {
            return Some(value.clone());
        }
        let (key, value) = self.old.remove_entry(key)?;
        self.insert(key, value.clone());
        Some(value)
    }

    /// Returns the value for `key` without delaying its eviction.
    pub fn peek(&self, key: &K) -> Option<&V> {
        self.young.get(key).or_else(|| self.old.get(key))
    }

    pub fn insert(&mut self, key: K, value: V) {
        if self.young.len() >= self.generation_entries {
            self.old = std::mem::take(&mut self.young);
        }
        self.old.remove(&key);
        self.young.insert(key, value);
    }

    pub fn remove(&mut self, key: &K) -> Option<V> {
        let old = self.old.remove(key);
        self.young.remove(key).or(old)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn used_entries_stay_and_the_others_are_evicted() {
        let mut recent: RecentMap<u32, u32> = RecentMap::new(10);
        for number in 0..1000 {
            recent.insert(number, number);
            assert_eq!(recent.get(&0), Some(0), "the entry is used in every round");
            assert_eq!(recent.peek(&number), Some(&number));
            recent.peek(&500);
        }
        assert!(recent.young.len() + recent.old.len() <= 20);
        assert_eq!((recent.get(&500), recent.get(&999)), (None, Some(999)));
        assert_eq!((recent.remove(&999), recent.get(&999)), (Some(999), None));
    }
}
