//! Moves idle blocks into the newest pack: out of sparse packs, which can then be deleted, and out of their own files.
//!
//! A move is not an access, and keeps the block's serial. It copies the checksums with the data, so corruption is still
//! detected afterwards. A crash leaves the old place, the new one or both.

use super::Slot;
use super::space::RECLAIMABLE_LIVE_PERCENT;
use crate::block_store::block::{Block, present_ranges};
use crate::block_store::layout::{BlockCopy, Dir};
use crate::block_store::maintenance::BATCH_SIZE;
use crate::block_store::{CurrentCopy, Inner, State};
use crate::error::WorkerError;
use crate::metrics::namespaces::RemovalCause;
use std::collections::BTreeSet;
use tier::{Class, DirectoryState, Move, Stage, Tiers};
use tracing::warn;
use types::BlockId;

/// While a directory has space, a pack is compacted when no more than this percentage of it is in use.
const SPARSE_LIVE_PERCENT: u64 = 50;
/// A full directory compacts fuller packs once 1/N of its capacity is reclaimable. Until then, eviction may empty them.
const SLACK_DIVISOR: u64 = 50;
/// Compaction has fallen behind when the reclaimable space takes a directory 1/N beyond its capacity.
const OVERRUN_DIVISOR: u64 = 10;
/// In a small directory, one or two packs would reach that limit. It may use this much instead, if its disk has the space.
const OVERRUN_BYTES_MIN: u64 = 2 << 20;

/// A block that has been copied to a new slot, which is not in use yet.
struct Moved {
    from: CurrentCopy,
    to: Slot,
    block: Block,
}

impl Inner {
    /// Moves one batch of blocks, and returns whether it made progress. Needs the maintenance lock. Blocking.
    pub(in crate::block_store) fn compact(&self, dir: &Dir) -> bool {
        let (blocks, has_evicted) = self.plan_moves(&mut self.state.lock(), dir);
        let mut moved = Vec::new();
        let copied = blocks.iter().try_for_each(|block| self.copy_to_new_slot(dir, *block).map(|it| moved.extend(it)));
        let mut slots: Vec<_> = moved.iter().map(|moved| (moved.to, &moved.block)).collect();
        let is_published = self.publish_slots(dir, &mut slots).is_ok();
        let mut state = self.state.lock();
        for moved in &moved {
            if is_published {
                self.switch_to_slot(&mut state, dir, moved);
            } else {
                state.release_slot(dir, moved.to);
            }
        }
        if copied.is_err() || !is_published {
            let has_own_files = |block: &BlockId| self.blocks.get(*block).is_some_and(|stored| stored.slot.is_none());
            let remaining: Vec<BlockId> = blocks.into_iter().filter(has_own_files).collect();
            state.packs_of(dir.index).unpacked.extend(remaining);
        }
        has_evicted || (is_published && !moved.is_empty())
    }

    /// Chooses the blocks to move. If there is no space or no time for copies, evicts the blocks of the sparsest packs
    /// instead, and returns true.
    fn plan_moves(&self, state: &mut State, dir: &Dir) -> (BTreeSet<BlockId>, bool) {
        let State { tiers, dirty, packs, .. } = &mut *state;
        let in_use = tiers.directory(dir.index).filter(|it| it.standing == DirectoryState::InUse && !it.is_lost());
        let Some((directory, packs)) = in_use.zip(packs.get_mut(&dir.index)) else { return Default::default() };
        let (usable_bytes, is_writable) = (directory.usable_bytes(), directory.is_writable());
        let disk_bytes = directory.allocated_bytes() + packs.reclaimable_bytes();
        let is_short = disk_bytes >= directory.spec.watermarks.high.of(usable_bytes);
        let overrun_bytes_min = OVERRUN_BYTES_MIN.min(directory.disk_bytes - usable_bytes);
        let is_behind = disk_bytes > usable_bytes + overrun_bytes_min.max(usable_bytes / OVERRUN_DIVISOR);
        if !is_writable && !is_short {
            return Default::default();
        }
        let is_urgent = is_short && (!is_writable || packs.reclaimable_bytes() > usable_bytes / SLACK_DIVISOR);
        let live_percent = if is_urgent { RECLAIMABLE_LIVE_PERCENT } else { SPARSE_LIVE_PERCENT };
        let sparse = packs.blocks_to_move(live_percent, BATCH_SIZE, |pack, block| {
            let is_in_pack = self.blocks.get(block)?.slot?.pack == pack && tiers.get(block)?.dir == dir.index;
            is_in_pack.then(|| is_idle(tiers, dirty, block))
        });
        let pack_of = |block: &BlockId| Some(self.blocks.get(*block)?.slot?.pack);
        let sparsest = sparse.first().and_then(pack_of);
        let mut blocks = BTreeSet::from_iter(sparse);
        if is_writable && !is_behind {
            // A few files cost little, so these blocks wait for a full batch.
            if packs.unpacked.len() >= BATCH_SIZE {
                let has_own_files =
                    |block: &BlockId| self.blocks.get(*block).is_some_and(|stored| stored.slot.is_none());
                blocks.extend(packs.unpacked.drain(..BATCH_SIZE).filter(has_own_files));
                if packs.unpacked.len() < BATCH_SIZE {
                    packs.unpacked.shrink_to_fit();
                }
            }
            return (blocks, false);
        }
        // These blocks may be hot, and one pack may be enough to catch up.
        blocks.retain(|block| !is_writable || pack_of(block) == sparsest);
        let mut has_evicted = false;
        blocks.retain(|&block| {
            let Some(info) = state.tiers.get(block).filter(|info| info.class == Class::Evictable) else {
                return is_writable;
            };
            self.evict(
                state,
                &Move::Evict { block, dir: dir.index, bytes: info.resident_bytes },
                RemovalCause::NoSpace,
            );
            has_evicted = true;
            false
        });
        (blocks, has_evicted)
    }

    /// Copies a block's data. Returns `None` if the block cannot move now, and fails if the pack cannot be written.
    fn copy_to_new_slot(&self, dir: &Dir, id: BlockId) -> Result<Option<Moved>, WorkerError> {
        let Some(from) = self.state.lock().movable_copy(dir, id) else { return Ok(None) };
        let copy = BlockCopy { block: id, serial: from.serial };
        let (block, data) = match self.read_for_move(dir, copy, from.slot) {
            Ok(Some(read)) => read,
            Ok(None) => return Ok(None),
            Err(error) => {
                // An unreadable block would keep its pack forever.
                let mut state = self.state.lock();
                if from.slot.is_some() && !error.is_transient_disk_error() && state.movable_copy(dir, id) == Some(from)
                {
                    warn!(block = %id, %error, "dropped a packed block that cannot be read");
                    self.metrics.damaged_blocks.inc();
                    self.remove_block(&mut state, id, RemovalCause::Damaged);
                }
                return Ok(None);
            }
        };
        let allocated = self.allocate_slot(&block).inspect_err(|error| self.write_failed(dir.index, error));
        let Some(to) = allocated? else { return Ok(None) };
        let written = self.open_slot(dir.index, to).and_then(|file| {
            self.check_write(dir, to.pack, file.write_at(&data, 0))?;
            *block.file.lock() = Some(file);
            Ok(())
        });
        written.inspect_err(|_| self.state.lock().release_slot(dir, to))?;
        Ok(Some(Moved { from, to, block }))
    }

    /// Reads a block, with zeros for its missing pieces. Returns `None` if it must stay in its own files.
    fn read_for_move(
        &self,
        dir: &Dir,
        copy: BlockCopy,
        slot: Option<Slot>,
    ) -> Result<Option<(Block, Vec<u8>)>, WorkerError> {
        let block = self.load(copy, dir.index, None)?;
        let sidecar = block.table.lock().sidecar(copy.block);
        let file = block.file.lock().clone().filter(|_| slot.is_some() || sidecar.is_packable());
        let Some(file) = file else { return Ok(None) };
        let position = |offset| usize::try_from(offset).expect("the block is small");
        let mut data = vec![0; position(block.length)];
        for range in present_ranges(&sidecar.presence, sidecar.presence.pieces()) {
            let read = file.read_at(&mut data[position(range.start)..position(range.end)], range.start);
            read.map_err(|error| WorkerError::disk("read a block in", &dir.root, error))?;
        }
        Ok(Some((block, data)))
    }

    /// Puts the new slot into use, unless the block was opened, changed or removed while it was copied.
    fn switch_to_slot(&self, state: &mut State, dir: &Dir, Moved { from, to, block }: &Moved) {
        let id = block.copy.block;
        if state.movable_copy(dir, id) != Some(*from) || !self.blocks.move_if_unused(block.copy, *to) {
            return state.release_slot(dir, *to);
        }
        state.discard_copy(dir, id, *from);
        state.packs_of(dir.index).assign(*to, id);
        if from.slot.is_some() {
            self.metrics.compacted_bytes.inc_by(to.bytes());
        } else {
            self.metrics.packed_blocks.inc();
        }
    }
}

impl State {
    /// Returns the place of a block in `dir` if it can move now. A busy block in its own files is queued again.
    fn movable_copy(&mut self, dir: &Dir, block: BlockId) -> Option<CurrentCopy> {
        self.tiers.get(block).filter(|info| info.dir == dir.index)?;
        let stored = self.blocks.get(block)?;
        let is_idle = is_idle(&self.tiers, &self.dirty, block);
        if !is_idle && stored.slot.is_none() {
            self.packs_of(dir.index).unpacked.push_back(block);
        }
        is_idle.then_some(stored)
    }
}

/// Returns whether a block is closed and its sidecar is current. Only maintenance writes sidecars, so a block that is
/// idle before and after a copy has not changed in between.
fn is_idle(tiers: &Tiers, dirty: &BTreeSet<BlockId>, block: BlockId) -> bool {
    tiers.get(block).is_some_and(|info| info.stage == Stage::Committed && info.opens == 0) && !dirty.contains(&block)
}
