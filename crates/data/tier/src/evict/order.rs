//! A set of blocks ordered by a key.

use crate::dense_map::DenseMap;
use types::{BlockId, ContainerId};

/// Contains each block at most once. Blocks with equal keys are ordered by id.
pub(crate) struct Order<K> {
    blocks: DenseMap<(K, BlockId), ()>,
    keys: DenseMap<BlockId, K>,
}

impl<K> Default for Order<K> {
    fn default() -> Order<K> {
        Order { blocks: DenseMap::default(), keys: DenseMap::default() }
    }
}

impl<K: Ord + Copy> Order<K> {
    pub fn insert(&mut self, block: BlockId, key: K) {
        let replaced = self.keys.insert(block, key);
        assert!(replaced.is_none(), "{block} is inserted only once");
        self.blocks.insert((key, block), ());
    }

    /// Removes `block` and returns its key, if it was present.
    pub fn remove(&mut self, block: BlockId) -> Option<K> {
        let key = self.keys.remove(&block)?;
        self.blocks.remove(&(key, block));
        Some(key)
    }

    pub fn key_of(&self, block: BlockId) -> Option<K> {
        self.keys.get(&block).copied()
    }

    /// Iterates in ascending key order.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = (K, BlockId)> {
        self.blocks.iter().map(|(entry, ())| *entry)
    }

    /// Iterates over the keys in `[from, to)` in ascending order.
    pub fn range(&self, from: K, to: K) -> impl DoubleEndedIterator<Item = (K, BlockId)> {
        let lowest = ContainerId(0).block(0).expect("0 is a valid index");
        self.blocks.range((from, lowest)..(to, lowest)).map(|(entry, ())| *entry)
    }

    pub fn len(&self) -> usize {
        self.blocks.len()
    }
}
