//! Accounts for the slots in the packs of one storage directory. Does no IO.

use super::{PackId, SLOTS_MAX, Slot};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::num::NonZeroU32;
use types::BlockId;

/// A fuller pack is never compacted, because that would copy more than nine bytes for each byte reclaimed.
pub const RECLAIMABLE_LIVE_PERCENT: u64 = 90;
/// A search that has visited this many blocks, most of which may be gone, starts on no further pack.
const VISITED_BLOCKS_MAX: usize = 1024;

/// The packs of one storage directory. A pack exists while it has a slot in use.
#[derive(Default)]
pub struct Packs {
    packs: BTreeMap<PackId, Pack>,
    /// The pack that receives new slots.
    active: Option<PackId>,
    last_id: u32,
    /// The packs worth compacting, by the percentage of their bytes that is in use.
    sparse: BTreeSet<(u64, PackId)>,
    /// The unused bytes of the packs in `sparse`.
    reclaimable_bytes: u64,
    /// Index entries of released slots that are still on disk.
    stale_entries: BTreeMap<PackId, Vec<u16>>,
    /// Small blocks in their own files, which wait to be packed. Some may be gone.
    pub unpacked: VecDeque<BlockId>,
}

#[derive(Default)]
struct Pack {
    bytes: u64,
    live_bytes: u64,
    slots: u16,
    /// The blocks that were given a slot. Some may be gone or have moved.
    blocks: VecDeque<BlockId>,
}

impl Pack {
    fn live_percent(&self) -> u64 {
        self.live_bytes * 100 / self.bytes.max(1)
    }
}

impl Packs {
    pub fn reclaimable_bytes(&self) -> u64 {
        self.reclaimable_bytes
    }

    /// Returns the number of indexes that have entries to clear.
    pub fn stale_indexes(&self) -> usize {
        self.stale_entries.len()
    }

    pub fn live_bytes(&self) -> u64 {
        self.packs.values().map(|pack| pack.live_bytes).sum()
    }

    /// Keeps new packs from taking the id of a file on disk.
    pub(super) fn skip_id(&mut self, id: PackId) {
        self.last_id = self.last_id.max(id.0.get());
    }

    pub(super) fn next_id(&mut self) -> PackId {
        let id = NonZeroU32::new(self.last_id.wrapping_add(1)).unwrap_or(NonZeroU32::MIN);
        self.last_id = id.get();
        PackId(id)
    }

    /// Adds a pack that was found on disk. It receives no new slots.
    pub(super) fn adopt(&mut self, id: PackId, bytes: u64, live_bytes: u64, blocks: VecDeque<BlockId>) {
        self.update(id, |pack| *pack = Pack { bytes: bytes.max(live_bytes), live_bytes, slots: SLOTS_MAX, blocks });
    }

    /// Returns the active pack, unless it has reached `pack_bytes`.
    pub(super) fn with_room(&self, pack_bytes: u64) -> Option<PackId> {
        let has_room = |pack: &Pack| pack.bytes < pack_bytes && pack.slots < SLOTS_MAX;
        self.active.filter(|id| self.packs.get(id).is_some_and(has_room))
    }

    /// Appends a slot to a new pack, or to the one from [`Packs::with_room`].
    pub(super) fn allocate(&mut self, id: PackId, data_bytes: u32, sidecar_bytes: u16) -> Slot {
        self.active = Some(id);
        self.update(id, |pack| {
            let offset = u32::try_from(pack.bytes).expect("a pack is smaller than 4 GiB");
            let slot = Slot { pack: id, number: pack.slots, offset, data_bytes, sidecar_bytes };
            pack.slots += 1;
            pack.bytes += slot.bytes();
            pack.live_bytes += slot.bytes();
            slot
        })
    }

    /// Gives a pack no further slots.
    pub(super) fn seal(&mut self, id: PackId) {
        self.active.take_if(|active| *active == id);
    }

    /// Records the owner of a slot, for compaction.
    pub(super) fn assign(&mut self, slot: Slot, block: BlockId) {
        if let Some(pack) = self.packs.get_mut(&slot.pack) {
            pack.blocks.push_back(block);
        }
    }

    /// Releases a slot. Returns true if it was the last one, so that the pack's files can be deleted.
    pub(super) fn release(&mut self, slot: Slot) -> bool {
        self.update(slot.pack, |pack| pack.live_bytes -= slot.bytes());
        if self.contains(slot.pack) {
            self.mark_stale(slot.pack, slot.number);
        }
        !self.contains(slot.pack)
    }

    pub(super) fn contains(&self, id: PackId) -> bool {
        self.packs.contains_key(&id)
    }

    pub(super) fn mark_stale(&mut self, id: PackId, number: u16) {
        self.stale_entries.entry(id).or_default().push(number);
    }

    /// Takes the stale index entries of one pack.
    pub(super) fn take_stale(&mut self) -> Option<(PackId, Vec<u16>)> {
        self.stale_entries.pop_first()
    }

    /// Returns up to `limit` blocks from the sparsest packs, of which at most `live_percent` is in use.
    ///
    /// `is_idle` returns `None` for a block that is no longer in the pack. A pack's blocks take turns, so that open
    /// ones do not hold up the others.
    pub(super) fn blocks_to_move(
        &mut self,
        live_percent: u64,
        limit: usize,
        is_idle: impl Fn(PackId, BlockId) -> Option<bool>,
    ) -> Vec<BlockId> {
        let mut chosen = Vec::new();
        let mut visited = 0;
        for (_, id) in self.sparse.iter().take_while(|(percent, _)| *percent <= live_percent) {
            if visited >= VISITED_BLOCKS_MAX && !chosen.is_empty() {
                break;
            }
            self.active.take_if(|active| active == id);
            let Some(pack) = self.packs.get_mut(id) else { continue };
            visited += pack.blocks.len();
            for _ in 0..pack.blocks.len() {
                let Some(block) = pack.blocks.pop_front() else { break };
                let Some(is_idle) = is_idle(*id, block) else { continue };
                pack.blocks.push_back(block);
                chosen.extend(is_idle.then_some(block));
                if chosen.len() == limit {
                    return chosen;
                }
            }
        }
        chosen
    }

    /// Applies `edit` to a pack and updates the totals. Drops the pack if no slot remains in use.
    fn update<T>(&mut self, id: PackId, edit: impl FnOnce(&mut Pack) -> T) -> T {
        let pack = self.packs.entry(id).or_default();
        if self.sparse.remove(&(pack.live_percent(), id)) {
            self.reclaimable_bytes -= pack.bytes - pack.live_bytes;
        }
        let result = edit(pack);
        if pack.live_bytes == 0 {
            self.packs.remove(&id);
            self.stale_entries.remove(&id);
        } else if pack.live_percent() <= RECLAIMABLE_LIVE_PERCENT {
            self.sparse.insert((pack.live_percent(), id));
            self.reclaimable_bytes += pack.bytes - pack.live_bytes;
        }
        result
    }
}
