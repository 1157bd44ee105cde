//! Least-recently-used eviction.

use super::order::Order;
use super::policy::{Policy, RemovalCause};
use types::BlockId;

/// Orders blocks by their last access.
#[derive(Default)]
pub(super) struct Lru {
    evictable: Order<u64>,
}

impl Policy for Lru {
    fn mark_evictable(&mut self, block: BlockId, _bytes: u64, last_access: u64) {
        self.evictable.insert(block, last_access);
    }

    fn mark_unevictable(&mut self, block: BlockId) {
        self.evictable.remove(block);
    }

    fn remove(&mut self, _block: BlockId, _cause: RemovalCause) {}

    fn victims(&self) -> Box<dyn Iterator<Item = BlockId> + '_> {
        Box::new(self.evictable.iter().map(|(_, block)| block))
    }

    fn hottest(&self) -> Box<dyn Iterator<Item = BlockId> + '_> {
        Box::new(self.evictable.iter().rev().map(|(_, block)| block))
    }

    fn len(&self) -> usize {
        self.evictable.len()
    }
}
