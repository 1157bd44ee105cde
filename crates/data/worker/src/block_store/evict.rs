//! Removes and evicts blocks, and applies pins and namespace shares.
//!
//! The accounting changes at once. Files are deleted later, outside the state lock.

use super::batches::BLOCKS_PER_HOLD;
use super::{BlockStore, EvictedFiles, Inner, State};
use crate::error::WorkerError;
use crate::metrics::namespaces::RemovalCause;
use std::io::ErrorKind as IoKind;
use std::sync::Arc;
use tier::{AccessEvent, AllocationError, BlockInfo, Class, Directory, Move, Permille, Settings, Share, Stage};
use types::{BlockId, CachePolicy, CacheShare, ContainerId, DirIndex};

impl BlockStore {
    /// Removes a block of any class, and returns whether it was cached. Readers that have it open can continue.
    pub fn remove(&self, block: BlockId) -> bool {
        self.drop_block(block, RemovalCause::Freed)
    }

    /// Like [`BlockStore::remove`], for a corrupt block that an under store has.
    pub fn drop_damaged(&self, block: BlockId) {
        self.drop_block(block, RemovalCause::Damaged);
    }

    pub(super) fn drop_block(&self, block: BlockId, cause: RemovalCause) -> bool {
        let mut state = self.inner.state.lock();
        let was_cached = self.inner.remove_block(&mut state, block, cause);
        drop(state);
        self.inner.wake.notify_one();
        was_cached
    }

    /// Removes all blocks of one file generation, and returns their number.
    pub fn free(&self, container: ContainerId) -> usize {
        let blocks: Vec<BlockId> = self.inner.state.lock().tiers.blocks_of(container).map(|(block, _)| block).collect();
        for batch in blocks.chunks(BLOCKS_PER_HOLD) {
            self.inner.run_batch(|state| {
                for block in batch {
                    self.inner.remove_block(state, *block, RemovalCause::Freed);
                }
            });
        }
        self.inner.wake.notify_one();
        blocks.len()
    }

    /// Removes every evictable block that is not open, and returns their number and total bytes.
    pub fn free_all(&self) -> (usize, u64) {
        let mut blocks = 0;
        let mut bytes = 0;
        self.inner.for_each_block(|state, block, info| {
            if info.class == Class::Evictable && info.stage == Stage::Committed && info.opens == 0 {
                self.inner.remove_block(state, block, RemovalCause::Freed);
                blocks += 1;
                bytes += info.resident_bytes;
            }
        });
        self.inner.wake.notify_one();
        (blocks, bytes)
    }

    /// Makes the blocks of a persisted file generation evictable or non-evictable, according to `class`. If one block
    /// fails, the others are still updated and the error is returned. Extra copies are never pinned.
    pub async fn set_class(&self, container: ContainerId, class: Class) -> Result<(), WorkerError> {
        let blocks: Vec<BlockId> = {
            let state = self.inner.state.lock();
            let needs_change =
                |info: &BlockInfo| (info.class == Class::Evictable) != (class == Class::Evictable) && !info.is_extra;
            let changed = state.tiers.blocks_of(container).filter(|(_, info)| needs_change(info));
            changed.filter(|(_, info)| info.stage == Stage::Committed).map(|(block, _)| block).collect()
        };
        let mut outcome = Ok(());
        for block in blocks {
            match self.lease(block).await {
                Ok(lease) => lease.into_iter().for_each(|lease| lease.set_class(class)),
                Err(error) => {
                    if error.is_transient_disk_error() {
                        // The masters repeat the command when the block is reported again.
                        self.inner.state.lock().changed.insert(block);
                    }
                    outcome = Err(error);
                }
            }
        }
        outcome
    }

    /// Applies the namespace cache shares received from the masters.
    pub fn apply_shares(&self) {
        let mut state = self.inner.state.lock();
        let Settings { eviction, others, .. } = state.tiers.settings();
        let policy_of =
            |kind: CachePolicy| others.iter().copied().find(|other| other.name() == kind.name()).unwrap_or(*eviction);
        let percent = |percent: u8| Permille::new(u16::from(percent) * 10).expect("at most 100 %");
        let share = |share: CacheShare| Share {
            guaranteed: percent(share.guaranteed_percent),
            most: percent(share.most_percent),
            eviction: share.policy.map_or(*eviction, policy_of),
        };
        let shares = self
            .inner
            .metrics
            .spaces
            .shares()
            .into_iter()
            .map(|(namespace, configured)| (namespace, share(configured)))
            .collect();
        state.tiers.set_shares(shares);
    }
}

impl Inner {
    /// Removes a block from all accounting. The next maintenance run deletes its files.
    pub(super) fn remove_block(&self, state: &mut State, block: BlockId, cause: RemovalCause) -> bool {
        let Some(info) = state.tiers.remove(block) else { return false };
        self.count_removal(&info, cause);
        self.discard_files(state, block, &info);
        self.record_event(AccessEvent::freed(block));
        true
    }

    /// Like [`Inner::remove_block`], for one step of an eviction plan that was made under the same lock.
    pub(super) fn evict(&self, state: &mut State, step: &Move, cause: RemovalCause) {
        let Move::Evict { block, .. } = step;
        let info = state.tiers.apply(step);
        self.metrics.evicted_blocks.inc();
        self.count_removal(&info, cause);
        self.discard_files(state, *block, &info);
    }

    /// Counts a removal in the namespace's statistics, if the block was visible to readers.
    pub(super) fn count_removal(&self, info: &BlockInfo, cause: RemovalCause) {
        if info.stage == Stage::Committed && info.resident_bytes > 0 {
            self.metrics.spaces.stats(info.space).record_removal(cause, info.resident_bytes);
        }
    }

    /// Queues the files of a block that `Tiers` has removed for deletion, and clears its remaining state.
    fn discard_files(&self, state: &mut State, block: BlockId, info: &BlockInfo) {
        if let Some(stored) = state.blocks.remove(block) {
            // An active write stream deletes its own temporary file.
            state.discard_copy(self.dir(info.dir), block, stored);
        }
        self.clear_block_state(state, block);
    }

    /// Clears the auxiliary state of a removed block, and queues the removal for reporting.
    pub(super) fn clear_block_state(&self, state: &mut State, block: BlockId) {
        state.dirty.remove(&block);
        state.corrupt.remove(block, 0..u32::MAX);
        state.changed.insert(block);
        self.prefetch_budget.record_removal(block);
    }

    /// Converts an allocation error. Reports a full file system if that, rather than the quota, is the limit.
    pub(super) fn allocation_error(&self, state: &State, error: AllocationError) -> WorkerError {
        let is_affected = |dir: &&Directory| match error {
            AllocationError::ReadShare { dir: index, .. } => dir.spec.index == index,
            AllocationError::NoRoom { tier, .. } => dir.spec.tier == tier,
            AllocationError::NoDirectory { .. } => {
                let is_temporarily_closed = dir.shut.as_ref().is_some_and(|reason| reason.may_pass);
                is_temporarily_closed && !dir.is_lost() && !self.dir(dir.spec.index).disk.is_hung()
            }
            _ => false,
        };
        match state.tiers.directories().find(|dir| is_affected(dir) && dir.disk_bytes < dir.spec.capacity_bytes) {
            Some(dir) => {
                let path = self.dir(dir.spec.index).root.clone();
                WorkerError::DiskFull { path, source: Arc::new(IoKind::StorageFull.into()) }
            }
            None => error.into(),
        }
    }

    /// Applies an eviction plan for `dir`. Returns the files that must be deleted before the space is used.
    pub(super) fn apply_evictions(self: &Arc<Inner>, state: &mut State, dir: DirIndex, moves: &[Move]) -> EvictedFiles {
        let queued_before = state.trash.get(&dir).map_or(0, Vec::len);
        moves.iter().for_each(|step| self.evict(state, step, RemovalCause::NoSpace));
        let files = state.trash.get_mut(&dir).map_or_else(Vec::new, |trash| trash.split_off(queued_before));
        EvictedFiles { inner: Arc::clone(self), dir, files }
    }
}
