//! Leases whole blocks whose files are open, without the state lock.
//!
//! Such opens and closes are counted in a sharded table. Whoever takes the state lock applies them first, so the
//! accounting misses only leases that begin during that hold. If their block is evicted in it, they continue on the open
//! file, like the readers of a freed block.
//!
//! A block must be [withdrawn](State::withdraw_warm) before it leaves `State::open`. Lock order: the state, then a shard.

use super::State;
use super::block::Block;
use super::layout::BlockCopy;
use crate::sharded::{SHARDS, Sharded, block_key, bucket_of};
use hashbrown::HashMap;
use parking_lot::{Mutex, MutexGuard};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use types::BlockId;

const _: () = assert!(SHARDS <= u64::BITS as usize);

/// The lock around [`State`].
pub(super) struct StateLock {
    state: Mutex<State>,
    pub warm: Arc<WarmBlocks>,
    #[cfg(test)]
    pub holds: AtomicU64,
}

#[derive(Default)]
pub(super) struct WarmBlocks {
    blocks: Sharded<HashMap<BlockId, WarmBlock>>,
    /// One bit for each shard that has pending uses.
    used_shards: AtomicU64,
    next_sequence: AtomicU64,
}

struct WarmBlock {
    block: Arc<Block>,
    pending: Option<Uses>,
}

/// The uses of a block that the accounting has not seen yet.
#[derive(Default)]
struct Uses {
    opens: u64,
    closes: u64,
    is_client_access: bool,
    /// Orders blocks by their last open.
    sequence: u64,
}

impl StateLock {
    pub fn new(state: State) -> StateLock {
        StateLock {
            warm: Arc::clone(&state.warm),
            state: Mutex::new(state),
            #[cfg(test)]
            holds: AtomicU64::new(0),
        }
    }

    pub fn lock(&self) -> MutexGuard<'_, State> {
        #[cfg(test)]
        self.holds.fetch_add(1, SeqCst);
        let mut state = self.state.lock();
        if self.warm.used_shards.load(SeqCst) != 0 {
            self.warm.take_uses().into_iter().for_each(|(copy, uses)| state.apply_uses(copy, &uses));
            state.close_idle_files();
        }
        state
    }
}

impl WarmBlocks {
    /// Offers a block of `State::open` to readers. Needs the state lock.
    pub fn offer(&self, block: &Arc<Block>) {
        let id = block.copy.block;
        self.blocks
            .lock(block_key(id))
            .entry(id)
            .or_insert_with(|| WarmBlock { block: Arc::clone(block), pending: None });
    }

    /// Opens a block, if it is on offer.
    pub fn open(&self, block: BlockId) -> Option<Arc<Block>> {
        let mut shard = self.blocks.lock(block_key(block));
        let warm = shard.get_mut(&block)?;
        let uses = self.uses_of(warm);
        uses.opens += 1;
        uses.sequence = self.next_sequence.fetch_add(1, SeqCst);
        Some(Arc::clone(&warm.block))
    }

    /// Closes a block. Returns false if it has been withdrawn, so that the caller needs the state lock.
    pub fn close(&self, copy: BlockCopy, is_client_access: bool) -> bool {
        let mut shard = self.blocks.lock(block_key(copy.block));
        let Some(warm) = shard.get_mut(&copy.block).filter(|warm| warm.block.copy == copy) else { return false };
        let uses = self.uses_of(warm);
        uses.closes += 1;
        uses.is_client_access |= is_client_access;
        true
    }

    fn uses_of<'a>(&self, warm: &'a mut WarmBlock) -> &'a mut Uses {
        if warm.pending.is_none() {
            self.used_shards.fetch_or(1 << bucket_of(block_key(warm.block.copy.block), SHARDS), SeqCst);
        }
        warm.pending.get_or_insert_default()
    }

    fn take_uses(&self) -> Vec<(BlockCopy, Uses)> {
        let used_shards = self.used_shards.swap(0, SeqCst);
        let mut all = Vec::new();
        for (_, shard) in self.blocks.shards().enumerate().filter(|(index, _)| used_shards & (1 << *index) != 0) {
            all.extend(shard.lock().values_mut().filter_map(|warm| Some((warm.block.copy, warm.pending.take()?))));
        }
        all.sort_unstable_by_key(|(copy, uses)| (uses.sequence, copy.block));
        all
    }
}

impl State {
    /// Makes further leases of `block` take the state lock, so that its open count is exact.
    pub(super) fn withdraw_warm(&mut self, block: BlockId) {
        let withdrawn = self.warm.blocks.lock(block_key(block)).remove(&block);
        if let Some(WarmBlock { block, pending: Some(uses) }) = withdrawn {
            self.apply_uses(block.copy, &uses);
        }
    }

    fn apply_uses(&mut self, copy: BlockCopy, uses: &Uses) {
        if !self.is_current(copy) {
            return;
        }
        // Reads that have begun and ended count as one access.
        let merged = uses.opens.min(uses.closes).saturating_sub(1);
        for _ in merged..uses.opens {
            self.tiers.open(copy.block);
        }
        if uses.is_client_access {
            self.tiers.record_client_access(copy.block);
        }
        for _ in merged..uses.closes {
            self.tiers.close(copy.block);
        }
        if self.tiers.get(copy.block).is_some_and(|info| info.opens == 0) {
            self.idle.push_back(copy);
        }
    }
}
