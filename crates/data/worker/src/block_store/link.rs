//! Gives the cached blocks of a generation to an append that starts with the same bytes.
//!
//! An unchanged block is renamed, so it takes no more space and keeps its place in the eviction order. A block that has
//! grown is copied, because readers that have the old one open rely on its length. So is a packed block. No file ever
//! belongs to two blocks.

use super::block::present_ranges;
use super::disk::FAILOVER_TIMEOUT;
use super::layout::{BlockCopy, write_atomically};
use super::sidecar::Sidecar;
use super::{BlockStore, Inner, Lease, Origin, ReadOutcome};
use crate::error::WorkerError;
use durable::Durability;
use std::sync::Arc;
use tier::{AccessEvent, AccessHistory, AccessKind, Class, PIECE_BYTES, Stage};
use types::{BlockId, ContainerId};

/// Number of pieces copied in one step.
const STEP_PIECES: u32 = 8;

/// A block of an append.
pub struct LinkTarget<'a> {
    pub block: BlockId,
    pub length: u64,
    /// The object that has the block's missing pieces.
    pub origin: &'a Origin,
}

impl BlockStore {
    /// Returns the committed blocks of one file generation.
    pub fn blocks_of(&self, container: ContainerId) -> Vec<BlockId> {
        let state = self.inner.state.lock();
        let committed = state.tiers.blocks_of(container).filter(|(_, info)| info.stage == Stage::Committed);
        committed.map(|(block, _)| block).collect()
    }

    /// Makes the cached pieces of `source`, which come from `origin`, the start of `target`. Does nothing if `target`
    /// is cached already. The caller removes `source` afterwards.
    ///
    /// Not cancel-safe: run it in its own task.
    pub async fn link(&self, source: BlockId, origin: &Origin, target: LinkTarget<'_>) -> Result<(), WorkerError> {
        let Some(accesses) = self.inner.state.lock().tiers.access_history(source) else { return Ok(()) };
        let Some(lease) = self.lease(source).await? else { return Ok(()) };
        // A fetch that is still filling the block may turn out to be corrupt.
        let is_settled = lease.is_whole() || self.opens(source) == 1;
        if !is_settled || !lease.is_compatible_with(origin) || self.resident_bytes(target.block).is_some() {
            return Ok(());
        }
        let is_packed = self.inner.blocks.slot_of(lease.block.copy).is_some();
        match lease.length().cmp(&target.length) {
            std::cmp::Ordering::Equal if !is_packed => self.inner.rename_block(&lease, &target, accesses).await,
            std::cmp::Ordering::Equal | std::cmp::Ordering::Less => self.copy_whole_pieces(&lease, &target).await,
            std::cmp::Ordering::Greater => Ok(()),
        }
    }

    async fn copy_whole_pieces(&self, source: &Lease, target: &LinkTarget<'_>) -> Result<(), WorkerError> {
        let presence = source.block.table.lock().presence.clone();
        let copy = self.lease_to_fill(target.block, target.length, target.origin).await?;
        for range in present_ranges(&presence, STEP_PIECES) {
            let end = if range.end == target.length { range.end } else { range.end / PIECE_BYTES * PIECE_BYTES };
            if range.start < end
                && let ReadOutcome::Bytes(bytes) = source.read(range.start..end).await?
            {
                copy.fill(super::pieces_of(&range).start, bytes).await?;
            }
        }
        Ok(())
    }
}

impl Inner {
    /// Renames the data file of `source` and writes a new sidecar. Readers that have the block open keep their file.
    async fn rename_block(
        self: &Arc<Inner>,
        source: &Lease,
        target: &LinkTarget<'_>,
        accesses: AccessHistory,
    ) -> Result<(), WorkerError> {
        let old = source.block.copy;
        let dir = source.block.dir;
        let new = BlockCopy { block: target.block, serial: self.next_serial() };
        let issuer = self.issuer_of(new.block);
        let (sidecar, version) = {
            let table = source.block.table.lock();
            let origin = Some(target.origin.clone());
            (
                Sidecar { issuer, class: Class::Evictable, is_extra: false, origin, ..table.sidecar(new.block) },
                table.version,
            )
        };
        let inner = Arc::clone(self);
        let bytes = sidecar.presence.resident_bytes();
        let rename = move || {
            let directory = inner.dir(dir);
            let io = inner.io.as_ref();
            write_atomically(io, &directory.meta(new), &sidecar.encode(), Durability::None)?;
            let path = directory.data(new);
            io.rename(&directory.data(old), &path).map_err(|error| WorkerError::disk("rename into place", &path, error))
        };
        let renamed = self.on_disk(dir, FAILOVER_TIMEOUT, rename).await.flatten();

        let mut state = self.state.lock();
        let is_only_user = state.tiers.get(old.block).is_some_and(|info| info.opens == 1);
        let is_unchanged = {
            let table = source.block.table.lock();
            table.version == version && (table.presence.is_whole() || is_only_user)
        };
        let directory = self.dir(dir);
        if renamed.is_err()
            || !is_unchanged
            || !state.is_current(old)
            || !state.tiers.rename(old.block, new.block, accesses)
        {
            state.queue_deletion(dir, [directory.meta(new), directory.data(new)]);
            return renamed;
        }
        // A reader that misses the old block looks for the new one.
        state.set_current(new, None, None);
        state.blocks.remove(old.block);
        state.queue_deletion(dir, [directory.meta(old)]);
        self.clear_block_state(&mut state, old.block);
        state.changed.insert(new.block);
        drop(state);
        self.record_event(AccessEvent::freed(old.block));
        self.record_event(AccessEvent::whole(new.block, AccessKind::Written, bytes));
        self.wake.notify_one();
        Ok(())
    }
}
