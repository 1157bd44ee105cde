//! Ghost entries: the ids of recently seen blocks that are not cached.

use std::collections::{BTreeMap, VecDeque};
use types::BlockId;

/// A bounded set of block ids that drops its oldest entries first.
#[derive(Default)]
pub(crate) struct Ghosts {
    order: VecDeque<(BlockId, u64)>,
    /// The sequence number of each block's most recent insertion.
    entries: BTreeMap<BlockId, u64>,
    last_sequence: u64,
}

impl Ghosts {
    /// Inserts `block`, and drops the oldest entries beyond `limit`.
    pub fn insert(&mut self, block: BlockId, limit: usize) {
        self.last_sequence += 1;
        self.entries.insert(block, self.last_sequence);
        self.order.push_back((block, self.last_sequence));
        while self.order.len() > limit
            && let Some((block, sequence)) = self.order.pop_front()
        {
            // Skip entries that were removed or inserted again in the meantime.
            if self.entries.get(&block) == Some(&sequence) {
                self.entries.remove(&block);
            }
        }
    }

    pub fn contains(&self, block: BlockId) -> bool {
        self.entries.contains_key(&block)
    }

    /// Removes `block` and returns whether it was present.
    pub fn remove(&mut self, block: BlockId) -> bool {
        self.entries.remove(&block).is_some()
    }

    #[cfg(test)]
    pub fn len(&self) -> usize {
        self.entries.len()
    }
}
