//! Caches the sidecar tables of small closed blocks, so that reopening one opens one file instead of two.

use super::block::{Block, PieceTable};
use super::layout::BlockCopy;
use hashbrown::HashMap;
use std::collections::VecDeque;
use std::sync::Arc;
use types::BlockId;

/// Maximum number of cached tables per shard of the block table. Each takes a few hundred bytes.
const TABLES_MAX: usize = 1 << 10;
/// Tables with more pieces are not cached. Such blocks are few, and reading their sidecar is cheap compared with
/// reading their data.
const PIECES_MAX: u32 = 16;

/// A FIFO cache of tables that match the sidecars on disk.
#[derive(Default)]
pub struct TableCache {
    tables: HashMap<BlockId, (u64, BlockCopy, PieceTable)>,
    /// Blocks in the order in which they were closed. An entry is stale if its block is missing from `tables` or has a
    /// later sequence number there.
    order: VecDeque<(u64, BlockId)>,
    last_sequence: u64,
}

impl TableCache {
    /// Caches the table of an unused block whose sidecar is up to date.
    pub fn insert(&mut self, block: Arc<Block>) {
        let Some(Block { copy, table, .. }) = Arc::into_inner(block) else { return };
        let table = table.into_inner();
        if table.presence.pieces() > PIECES_MAX {
            return;
        }
        self.last_sequence += 1;
        self.tables.insert(copy.block, (self.last_sequence, copy, table));
        self.order.push_back((self.last_sequence, copy.block));
        if self.order.len() > TABLES_MAX
            && let Some((sequence, oldest)) = self.order.pop_front()
            && self.tables.get(&oldest).is_some_and(|(newest, ..)| *newest == sequence)
        {
            self.tables.remove(&oldest);
        }
    }

    /// Removes and returns the table of `copy`, which is being opened.
    pub fn take(&mut self, copy: BlockCopy) -> Option<PieceTable> {
        self.tables.remove(&copy.block).filter(|(_, cached_copy, _)| *cached_copy == copy).map(|(.., table)| table)
    }

    pub fn remove(&mut self, block: BlockId) {
        self.tables.remove(&block);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rpc::Checksums;
    use tier::{Class, PIECE_BYTES, Presence};
    use types::{ContainerId, DirIndex, MountId};

    fn copy(index: u64) -> BlockCopy {
        BlockCopy { block: ContainerId(1).block(index).expect("small"), serial: index + 1 }
    }

    fn closed(copy: BlockCopy, length: u64) -> Arc<Block> {
        let (presence, checksums) = (Presence::whole(length).expect("small"), Checksums::blank(length));
        let table = PieceTable {
            presence,
            checksums,
            mount: MountId(1),
            issuer: None,
            origin: None,
            class: Class::Evictable,
            is_extra: false,
            version: 0,
        };
        Arc::new(Block::new(copy, DirIndex(0), None, table))
    }

    #[test]
    fn oldest_closed_table_is_dropped_first() {
        let max = u64::try_from(TABLES_MAX).expect("small");
        let mut cache = TableCache::default();
        for index in 0..max {
            cache.insert(closed(copy(index), 1));
        }
        let table = cache.take(copy(0)).expect("the table is cached");
        assert!(cache.take(copy(0)).is_none(), "an open block has no cached table");
        cache.insert(Arc::new(Block::new(copy(0), DirIndex(0), None, table)));
        cache.insert(closed(copy(max), 1));
        cache.insert(closed(copy(max + 1), u64::from(PIECES_MAX) * PIECE_BYTES + 1));
        let is_cached = [0, 1, 2, max, max + 1].map(|index| cache.take(copy(index)).is_some());
        assert_eq!(is_cached, [true, false, true, true, false]);
        assert!(cache.take(BlockCopy { serial: 99, ..copy(5) }).is_none(), "a different copy does not match");
    }
}
