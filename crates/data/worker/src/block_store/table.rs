//! The sharded table of cached blocks: their places on disk, their users and their open files.
//!
//! It has all that a read needs, so reads do not wait for the state lock. Opens and closes are buffered here until the
//! next holder of that lock applies them. Adding, changing or removing a block needs the state lock too.
//!
//! Invariant: a block with users or unsaved changes keeps its [`Block`], so no outdated sidecar is ever loaded.
//! No other lock is taken while a shard is locked.

use super::CurrentCopy;
use super::block::{Block, PieceTable};
use super::closed::TableCache;
use super::layout::BlockCopy;
use super::pack::Slot;
use crate::sharded::{SHARDS, Sharded, block_key, bucket_of};
use hashbrown::HashMap;
use parking_lot::MutexGuard;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use tier::{AccessEvent, BlockInfo, Class, DenseMap, Stage};
use types::{BlockId, DirIndex};

/// Maximum number of unused blocks whose files stay open, in all shards.
pub(super) const IDLE_FILES_MAX: usize = 256;
/// A shard that has buffered the uses of this many blocks asks for them to be applied.
const BUFFERED_BLOCKS_DUE: usize = 4;
/// Beyond this many, a finished read does not count as an access. That bounds the next hold of the state lock.
pub(super) const BUFFERED_BLOCKS_MAX: usize = 16;
/// Once a shard has buffered this many events, a read is added to the previous one of its block.
const SEPARATE_EVENTS_MAX: usize = 16;
/// Further events are dropped.
const BUFFERED_EVENTS_MAX: usize = 64;

const _: () = assert!(SHARDS <= u64::BITS as usize);

#[derive(Default)]
pub(super) struct BlockTable {
    shards: Sharded<Shard>,
    /// One bit for each shard that has buffered uses.
    used_shards: AtomicU64,
    next_sequence: AtomicU64,
}

#[derive(Default)]
struct Shard {
    stored: DenseMap<BlockId, Stored>,
    /// Blocks that are in use, were used recently or have unsaved changes.
    active: HashMap<BlockId, Active>,
    /// The most recently closed blocks, oldest first.
    idle: VecDeque<BlockId>,
    closed: TableCache,
    uses: HashMap<BlockId, Uses>,
    events: Vec<BufferedEvent>,
    /// The fetched bytes of each block that no reader has received, if there are any.
    unread: DenseMap<BlockId, Unread>,
}

/// Bytes that the under store has sent, and that no reader has received before.
#[derive(Clone, Copy, Default)]
pub struct Unread {
    pub bytes: u64,
    /// The part that a client's activity already includes, because its read has started their fetch.
    pub attributed_bytes: u64,
}

#[derive(Clone, Copy)]
struct Stored {
    copy: CurrentCopy,
    summary: Summary,
}

/// The part of a block's accounting that readers need.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Summary {
    pub resident_bytes: u64,
    pub class: Class,
    pub is_extra: bool,
    dir: DirIndex,
    stage: Stage,
}

impl From<BlockInfo> for Summary {
    fn from(BlockInfo { resident_bytes, class, is_extra, dir, stage, .. }: BlockInfo) -> Summary {
        Summary { resident_bytes, class, is_extra, dir, stage }
    }
}

#[derive(Default)]
struct Active {
    /// `None` until a user has opened the file.
    block: Option<Arc<Block>>,
    users: u32,
    is_dirty: bool,
}

/// The uses of a block that the accounting has not seen yet.
#[derive(Default)]
pub(super) struct Uses {
    pub opens: u64,
    pub closes: u64,
    pub is_client_access: bool,
    pub promotes: bool,
    /// Orders blocks by their last open.
    sequence: u64,
}

pub(super) struct BufferedEvent {
    pub event: AccessEvent,
    sequence: u64,
}

/// The activity of readers since the last hold of the state lock, oldest first.
#[derive(Default)]
pub(super) struct BufferedUses {
    pub by_block: Vec<(BlockId, Uses)>,
    pub events: Vec<BufferedEvent>,
}

/// A block that has gained a user, who must call [`BlockTable::close`].
pub(super) struct Opened {
    pub copy: BlockCopy,
    pub dir: DirIndex,
    pub slot: Option<Slot>,
    /// `None` if the user must load the block.
    pub block: Option<Arc<Block>>,
    /// Saves the load from reading the sidecar.
    pub table: Option<PieceTable>,
}

/// The work that a close leaves to its caller.
#[derive(Default)]
pub(super) struct AfterClose {
    /// The block has neither users nor data.
    pub should_remove: bool,
    pub should_save: bool,
    pub should_apply_uses: bool,
}

impl BlockTable {
    pub fn get(&self, block: BlockId) -> Option<CurrentCopy> {
        self.shard(block).stored.get(&block).map(|stored| stored.copy)
    }

    /// Returns the slot of `copy`, if it is current and packed.
    pub fn slot_of(&self, copy: BlockCopy) -> Option<Slot> {
        self.shard(copy.block).current(copy)?.copy.slot
    }

    /// Returns `None` unless the block is committed.
    pub fn summary(&self, block: BlockId) -> Option<Summary> {
        self.shard(block).committed(block).map(|stored| stored.summary)
    }

    /// Returns a block whose file is open, without adding a user.
    pub fn loaded(&self, block: BlockId) -> Option<Arc<Block>> {
        self.shard(block).active.get(&block)?.block.clone()
    }

    /// Adds a user to a committed block.
    pub fn open(&self, id: BlockId) -> Option<Opened> {
        let mut shard = self.shard(id);
        let stored = shard.committed(id)?;
        let copy = BlockCopy { block: id, serial: stored.copy.serial };
        let uses = self.uses_of(&mut shard, id);
        uses.opens += 1;
        uses.sequence = self.next_sequence.fetch_add(1, SeqCst);
        let active = shard.active.entry(id).or_default();
        active.users += 1;
        let block = active.block.clone();
        let table = shard.closed.take(copy);
        Some(Opened { copy, dir: stored.summary.dir, slot: stored.copy.slot, block, table })
    }

    /// Shares a block that a user has loaded, unless another user was faster. Returns `None` if its copy is gone.
    pub fn attach(&self, loaded: Block) -> Option<Arc<Block>> {
        let mut shard = self.shard(loaded.copy.block);
        shard.current(loaded.copy)?;
        let active = shard.active.get_mut(&loaded.copy.block)?;
        Some(Arc::clone(active.block.get_or_insert_with(|| Arc::new(loaded))))
    }

    /// Removes a user. Does nothing if `copy` is gone.
    pub fn close(&self, copy: BlockCopy, is_client_access: bool) -> AfterClose {
        let id = copy.block;
        let mut shard = self.shard(id);
        let mut after = AfterClose::default();
        let Some(stored) = shard.current(copy) else { return after };
        // A copy returns without users if its directory is abandoned and added again.
        let Some(active) = shard.active.get_mut(&id).filter(|active| active.users > 0) else { return after };
        active.users -= 1;
        if active.users == 0 {
            after.should_remove = stored.summary.resident_bytes == 0;
            after.should_save = active.is_dirty;
            shard.mark_idle(id);
        }
        let uses = self.uses_of(&mut shard, id);
        uses.closes += 1;
        uses.is_client_access |= is_client_access;
        let is_balanced = uses.opens == uses.closes;
        if is_balanced && shard.uses.len() > BUFFERED_BLOCKS_MAX {
            shard.uses.remove(&id);
        }
        after.should_apply_uses = shard.uses.len() >= BUFFERED_BLOCKS_DUE;
        after
    }

    /// See [`tier::Tiers::promote`].
    pub fn promote(&self, block: BlockId) {
        self.uses_of(&mut self.shard(block), block).promotes = true;
    }

    /// Buffers an event of a leased block for [`tier::Tiers::record`], and adds the block's unread bytes to it.
    pub fn record(&self, mut event: AccessEvent) {
        let mut shard = self.shard(event.block);
        let is_alike = |other: &BufferedEvent| other.event.block == event.block && other.event.what == event.what;
        if shard.events.len() >= SEPARATE_EVENTS_MAX
            && let Some(index) = shard.events.iter().rposition(is_alike)
        {
            let previous = shard.events.remove(index).event;
            event.read_bytes += previous.read_bytes;
            event.missed_bytes += previous.missed_bytes;
        }
        if shard.events.len() < BUFFERED_EVENTS_MAX {
            self.mark_used(&shard, event.block);
            let unread_bytes = shard.unread.get(&event.block).map_or(0, |unread| unread.bytes);
            let sequence = self.next_sequence.fetch_add(1, SeqCst);
            shard.events.push(BufferedEvent { event: AccessEvent { unread_bytes, ..event }, sequence });
        }
    }

    pub fn add_unread(&self, block: BlockId, added: Unread) {
        let mut shard = self.shard(block);
        if shard.committed(block).is_some() {
            let mut unread = shard.unread.get(&block).copied().unwrap_or_default();
            unread.bytes += added.bytes;
            unread.attributed_bytes += added.attributed_bytes;
            shard.unread.insert(block, unread);
        }
    }

    /// Subtracts up to `bytes` from the unread bytes of a leased block, and returns the amount. Returns `None` if the
    /// block is gone.
    pub fn take_unread(&self, block: BlockId, bytes: u64) -> Option<Unread> {
        let mut shard = self.shard(block);
        match shard.unread.get_mut(&block) {
            Some(unread) if unread.bytes > bytes => {
                let attributed_bytes = unread.attributed_bytes.min(bytes);
                unread.bytes -= bytes;
                unread.attributed_bytes -= attributed_bytes;
                Some(Unread { bytes, attributed_bytes })
            }
            Some(_) => shard.unread.remove(&block),
            None => shard.active.contains_key(&block).then(Unread::default),
        }
    }

    pub fn unread(&self, block: BlockId) -> u64 {
        self.shard(block).unread.get(&block).map_or(0, |unread| unread.bytes)
    }

    /// Takes the buffered uses, oldest first. Needs the state lock, as do all the following methods.
    pub fn take_uses(&self) -> BufferedUses {
        let mut all = BufferedUses::default();
        let used_shards = self.used_shards.swap(0, SeqCst);
        for (index, shard) in self.shards.shards().enumerate() {
            if used_shards & (1 << index) != 0 {
                let mut shard = shard.lock();
                all.by_block.extend(shard.uses.drain());
                all.events.append(&mut shard.events);
            }
        }
        all.events.sort_unstable_by_key(|buffered| buffered.sequence);
        all.by_block.sort_unstable_by_key(|(block, uses)| (uses.sequence, *block));
        all
    }

    /// Adds a copy with the users that `info` counts. It replaces any earlier copy in one step.
    pub fn insert(&self, id: BlockId, copy: CurrentCopy, info: BlockInfo, block: Option<Arc<Block>>) {
        let mut shard = self.shard(id);
        shard.unload(id);
        shard.uses.remove(&id);
        shard.stored.insert(id, Stored { copy, summary: info.into() });
        if info.opens > 0 {
            shard.active.insert(id, Active { block, users: info.opens, is_dirty: false });
        }
    }

    pub fn remove(&self, block: BlockId) -> Option<CurrentCopy> {
        let mut shard = self.shard(block);
        shard.unload(block);
        shard.uses.remove(&block);
        shard.unread.remove(&block);
        shard.stored.remove(&block).map(|stored| stored.copy)
    }

    /// Returns false if `copy` is gone.
    pub fn set_slot(&self, copy: BlockCopy, slot: Slot) -> bool {
        self.shard(copy.block).set_slot(copy, slot)
    }

    /// Gives a block a new place, unless it has a user, who might fill the old one.
    pub fn move_if_unused(&self, copy: BlockCopy, slot: Slot) -> bool {
        let mut shard = self.shard(copy.block);
        let is_moved = !shard.is_busy(copy.block) && shard.set_slot(copy, slot);
        if is_moved {
            shard.unload(copy.block);
        }
        is_moved
    }

    /// Records a user's change to a block, which stays loaded until [`BlockTable::mark_saved`].
    pub fn mark_dirty(&self, block: BlockId, info: BlockInfo) {
        let mut shard = self.shard(block);
        if let Some(stored) = shard.stored.get_mut(&block) {
            stored.summary = info.into();
        }
        if let Some(active) = shard.active.get_mut(&block) {
            active.is_dirty = true;
        }
    }

    pub fn mark_saved(&self, block: BlockId) {
        let mut shard = self.shard(block);
        if let Some(active) = shard.active.get_mut(&block) {
            active.is_dirty = false;
        }
        shard.close_if_unused(block);
    }

    /// Lets the file of a block close with its only lease, which must make no further change.
    pub fn detach_if_unshared(&self, block: BlockId) {
        let mut shard = self.shard(block);
        if let Some(active) = shard.active.get_mut(&block).filter(|active| active.users == 1 && !active.is_dirty) {
            active.block = None;
        }
    }

    pub fn count(&self) -> usize {
        self.shards.shards().map(|shard| shard.lock().stored.len()).sum()
    }

    #[cfg(test)]
    pub fn active_count(&self) -> usize {
        self.shards.shards().map(|shard| shard.lock().active.len()).sum()
    }

    fn shard(&self, block: BlockId) -> MutexGuard<'_, Shard> {
        self.shards.lock(block_key(block))
    }

    /// Notes that the shard of `block` is about to buffer something.
    fn mark_used(&self, shard: &Shard, block: BlockId) {
        if shard.uses.is_empty() {
            self.used_shards.fetch_or(1 << bucket_of(block_key(block), SHARDS), SeqCst);
        }
    }

    fn uses_of<'a>(&self, shard: &'a mut Shard, block: BlockId) -> &'a mut Uses {
        self.mark_used(shard, block);
        let first_use = || Uses { sequence: self.next_sequence.fetch_add(1, SeqCst), ..Uses::default() };
        shard.uses.entry(block).or_insert_with(first_use)
    }
}

impl Shard {
    fn committed(&self, block: BlockId) -> Option<Stored> {
        self.stored.get(&block).filter(|stored| stored.summary.stage == Stage::Committed).copied()
    }

    fn current(&self, copy: BlockCopy) -> Option<Stored> {
        self.stored.get(&copy.block).filter(|stored| stored.copy.serial == copy.serial).copied()
    }

    fn is_busy(&self, block: BlockId) -> bool {
        self.active.get(&block).is_some_and(|active| active.users > 0 || active.is_dirty)
    }

    fn set_slot(&mut self, copy: BlockCopy, slot: Slot) -> bool {
        let Some(mut stored) = self.current(copy) else { return false };
        stored.copy.slot = Some(slot);
        self.stored.insert(copy.block, stored);
        true
    }

    fn unload(&mut self, block: BlockId) {
        self.active.remove(&block);
        self.idle.retain(|other| *other != block);
        self.closed.remove(block);
    }

    fn mark_idle(&mut self, block: BlockId) {
        self.idle.retain(|other| *other != block);
        self.idle.push_back(block);
        if self.idle.len() > IDLE_FILES_MAX / SHARDS
            && let Some(oldest) = self.idle.pop_front()
        {
            self.close_if_unused(oldest);
        }
    }

    fn close_if_unused(&mut self, id: BlockId) {
        // An empty block has no files to load it from, and is about to be removed.
        let Some(stored) = self.committed(id).filter(|stored| stored.summary.resident_bytes > 0) else { return };
        if !self.is_busy(id)
            && !self.idle.contains(&id)
            && let Some(block) = self.active.remove(&id).and_then(|active| active.block)
            && stored.copy.slot.is_none()
        {
            self.closed.insert(block);
        }
    }
}
