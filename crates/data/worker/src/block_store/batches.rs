//! Splits work on many blocks into short holds of the state lock.

use super::{Inner, State};
use parking_lot::MutexGuard;
use tier::BlockInfo;
use types::BlockId;

/// Maximum number of blocks that one hold of the state lock visits, or evicts from one directory.
pub(super) const BLOCKS_PER_HOLD: usize = 128;

impl Inner {
    /// Runs `work` under the state lock, and passes the lock to the next waiter. After an ordinary unlock, a loop would
    /// take it again before the waiter wakes.
    pub(super) fn run_batch<T>(&self, work: impl FnOnce(&mut State) -> T) -> T {
        let mut state = self.state.lock();
        let result = work(&mut state);
        MutexGuard::unlock_fair(state);
        result
    }

    /// Visits all blocks in id order. Blocks that are added meanwhile may be missed.
    pub(super) fn for_each_block(&self, visit: impl FnMut(&mut State, BlockId, BlockInfo)) {
        self.for_each_block_after(None, visit);
    }

    /// Like [`Inner::for_each_block`], for the blocks after `last`.
    pub(super) fn for_each_block_after(
        &self,
        mut last: Option<BlockId>,
        mut visit: impl FnMut(&mut State, BlockId, BlockInfo),
    ) {
        let mut visit_batch = |state: &mut State| {
            let batch: Vec<_> = state.tiers.blocks_after(last).take(BLOCKS_PER_HOLD).collect();
            last = batch.last().map(|(block, _)| *block);
            batch.iter().for_each(|(block, info)| visit(state, *block, *info));
            batch.len()
        };
        while self.run_batch(&mut visit_batch) == BLOCKS_PER_HOLD {}
    }
}
