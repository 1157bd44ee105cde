//! Allocates, reads and writes the slots of packs.
//!
//! Only maintenance writes sidecars and index entries, so those writes never overlap.

use super::{PACKED_BYTES_MAX, PackId, Slot, index};
use crate::block_store::block::{Block, PieceTable};
use crate::block_store::io::BlockFile;
use crate::block_store::layout::{BlockCopy, Dir};
use crate::block_store::scan::ScannedBlock;
use crate::block_store::sidecar::Sidecar;
use crate::block_store::{Inner, State};
use crate::error::WorkerError;
use crate::sharded::{SHARDS, Sharded};
use parking_lot::MutexGuard;
use std::collections::VecDeque;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use tier::Class;
use tracing::warn;
use types::DirIndex;

/// A pack is full at 1/N of its directory's capacity, within `PACK_BYTES`. Compaction needs about that much free space.
const PACK_DIVISOR: u64 = 64;
const PACK_BYTES: Range<u64> = 256 << 10..64 << 20;
const OPEN_PACKS_MAX: usize = 256;

/// The most recently opened packs.
#[derive(Default)]
pub struct OpenPacks(Sharded<VecDeque<OpenPack>>);

struct OpenPack {
    dir: DirIndex,
    id: PackId,
    file: Arc<dyn BlockFile>,
}

impl OpenPacks {
    fn get(&self, dir: DirIndex, id: PackId) -> Option<Arc<dyn BlockFile>> {
        self.shard(dir, id).iter().find(|pack| pack.dir == dir && pack.id == id).map(|pack| Arc::clone(&pack.file))
    }

    fn insert(&self, dir: DirIndex, id: PackId, file: Arc<dyn BlockFile>) {
        self.remove(dir, id);
        let mut shard = self.shard(dir, id);
        shard.push_front(OpenPack { dir, id, file });
        shard.truncate(OPEN_PACKS_MAX / SHARDS);
    }

    fn remove(&self, dir: DirIndex, id: PackId) {
        self.shard(dir, id).retain(|pack| pack.dir != dir || pack.id != id);
    }

    fn shard(&self, dir: DirIndex, id: PackId) -> MutexGuard<'_, VecDeque<OpenPack>> {
        self.0.lock((u64::from(dir.0) << u32::BITS) | u64::from(id.0.get()))
    }
}

/// A slot as a file of its own. It has no descriptor for clients, who could read the other slots with the pack's.
struct SlotFile {
    pack: Arc<dyn BlockFile>,
    start: u64,
}

impl SlotFile {
    fn open(pack: Arc<dyn BlockFile>, slot: Slot) -> Arc<dyn BlockFile> {
        Arc::new(SlotFile { pack, start: slot.offset.into() })
    }
}

impl BlockFile for SlotFile {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.pack.read_at(buffer, self.start + offset)
    }
    fn read_now(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        self.pack.read_now(buffer, self.start + offset)
    }
    fn to_send(&self, range: &Range<u64>) -> Option<Arc<File>> {
        self.pack.to_send(&(self.start + range.start..self.start + range.end))
    }
    fn start_offset(&self) -> u64 {
        self.start
    }
    fn write_at(&self, data: &[u8], offset: u64) -> io::Result<()> {
        self.pack.write_at(data, self.start + offset)
    }
    fn sync(&self) -> io::Result<()> {
        self.pack.sync()
    }
}

impl State {
    /// Makes `slot` the place of `copy`. If the copy was removed, releases the slot instead and returns false.
    pub(in crate::block_store) fn assign_slot(&mut self, dir: &Dir, copy: BlockCopy, slot: Slot) -> bool {
        if !self.blocks.set_slot(copy, slot) {
            self.release_slot(dir, slot);
            return false;
        }
        self.packs_of(dir.index).assign(slot, copy.block);
        true
    }

    /// Releases a slot, and queues its pack for deletion if it was the last one.
    pub(in crate::block_store) fn release_slot(&mut self, dir: &Dir, slot: Slot) {
        let packs = self.packs_of(dir.index);
        // The packs of an abandoned directory are no longer tracked.
        if !packs.contains(slot.pack) {
            self.open_packs.remove(dir.index, slot.pack);
        } else if packs.release(slot) {
            self.open_packs.remove(dir.index, slot.pack);
            self.queue_deletion(dir.index, [dir.pack_index(slot.pack), dir.pack(slot.pack)]);
        }
    }

    /// Closes the packs of an abandoned directory, so that its disk can be unmounted.
    pub(in crate::block_store) fn forget_packs(&mut self, dir: DirIndex) {
        self.packs.remove(&dir);
        self.open_packs.0.shards().for_each(|shard| shard.lock().retain(|pack| pack.dir != dir));
    }

    /// Panics unless the packs account for the slots of all blocks. Slots that are being filled may add to them.
    pub(in crate::block_store) fn check_packs(&self) {
        let slot_bytes: u64 =
            self.tiers.blocks().filter_map(|(block, _)| self.blocks.get(block)?.slot).map(Slot::bytes).sum();
        assert!(slot_bytes <= self.packs.values().map(super::Packs::live_bytes).sum(), "every slot is in use");
    }
}

impl Inner {
    /// Allocates a slot for a block, or returns `None` if the block is too large. The caller assigns or releases the
    /// slot. Blocking.
    pub(in crate::block_store) fn allocate_slot(&self, block: &Block) -> Result<Option<Slot>, WorkerError> {
        if block.length > PACKED_BYTES_MAX {
            return Ok(None);
        }
        // A sidecar's length does not depend on the pieces that are present.
        let sidecar_bytes = block.table.lock().sidecar(block.copy.block).encode().len();
        let (Ok(data_bytes), Ok(sidecar_bytes)) = (u32::try_from(block.length), u16::try_from(sidecar_bytes)) else {
            return Ok(None);
        };
        let dir = self.dir(block.dir);
        let _guard = dir.disk.pack_lock.lock();
        let id = {
            let mut state = self.state.lock();
            let capacity_bytes = state.tiers.directory(dir.index).map_or(0, tier::Directory::capacity_bytes);
            let packs = state.packs_of(dir.index);
            match packs.with_room((capacity_bytes / PACK_DIVISOR).clamp(PACK_BYTES.start, PACK_BYTES.end)) {
                Some(id) => return Ok(Some(packs.allocate(id, data_bytes, sidecar_bytes))),
                None => packs.next_id(),
            }
        };
        self.create(dir, &dir.pack_index(id))?;
        let created = self.create(dir, &dir.pack(id));
        let mut state = self.state.lock();
        let file = created.inspect_err(|_| state.queue_deletion(dir.index, [dir.pack_index(id)]))?;
        self.open_packs.insert(dir.index, id, file);
        Ok(Some(state.packs_of(dir.index).allocate(id, data_bytes, sidecar_bytes)))
    }

    /// Opens a slot for reading and writing. Blocking.
    pub(in crate::block_store) fn open_slot(
        &self,
        dir: DirIndex,
        slot: Slot,
    ) -> Result<Arc<dyn BlockFile>, WorkerError> {
        if let Some(file) = self.slot_in_open_pack(dir, slot) {
            return Ok(file);
        }
        let path = self.dir(dir).pack(slot.pack);
        let pack = self.io.open(&path).map_err(|error| {
            self.state.lock().packs_of(dir).seal(slot.pack);
            self.read_failed(dir, &error);
            WorkerError::disk("open", &path, error)
        })?;
        self.open_packs.insert(dir, slot.pack, Arc::clone(&pack));
        Ok(SlotFile::open(pack, slot))
    }

    fn slot_in_open_pack(&self, dir: DirIndex, slot: Slot) -> Option<Arc<dyn BlockFile>> {
        let pack = self.open_packs.get(dir, slot.pack)?;
        Some(SlotFile::open(pack, slot))
    }

    /// Opens a packed block. Reads its whole slot, so that the data needs no second request to the disk. Blocking.
    pub(in crate::block_store) fn load_packed(
        &self,
        copy: BlockCopy,
        dir: DirIndex,
        slot: Slot,
    ) -> Result<Block, WorkerError> {
        let file = self.open_slot(dir, slot)?;
        // The pack may have been deleted meanwhile, and an open descriptor would keep its space.
        if self.blocks.slot_of(copy) != Some(slot) {
            self.open_packs.remove(dir, slot.pack);
        }
        let mut bytes = vec![0; usize::try_from(slot.bytes()).expect("a slot is small")];
        file.read_at(&mut bytes, 0).or_else(|_| file.read_at(&mut bytes, 0)).map_err(|error| {
            self.read_failed(dir, &error);
            WorkerError::disk("read", &self.dir(dir).pack(slot.pack), error)
        })?;
        let table = self.table_of(copy, slot, &bytes[bytes.len() - usize::from(slot.sidecar_bytes)..]);
        let table = table.ok_or(WorkerError::Damaged { block: copy.block, offset: 0 })?;
        Ok(Block::new(copy, dir, Some(file), table))
    }

    /// Like [`Inner::load_packed`], but returns `None` instead of waiting for the disk.
    pub(in crate::block_store) fn load_packed_now(&self, copy: BlockCopy, dir: DirIndex, slot: Slot) -> Option<Block> {
        let file = self.slot_in_open_pack(dir, slot)?;
        let mut sidecar = vec![0; usize::from(slot.sidecar_bytes)];
        let read_bytes = file.read_now(&mut sidecar, slot.data_bytes.into()).ok()?;
        Some(Block::new(copy, dir, Some(file), self.table_of(copy, slot, &sidecar[..read_bytes])?))
    }

    /// Parses the sidecar in a slot. Returns `None` if it is corrupt, or if a crash left it at odds with the index.
    fn table_of(&self, copy: BlockCopy, slot: Slot, sidecar: &[u8]) -> Option<PieceTable> {
        let sidecar = Sidecar::decode(sidecar).ok()?;
        let info = self.blocks.summary(copy.block)?;
        let found = (sidecar.block, sidecar.presence.length(), sidecar.presence.resident_bytes());
        (found == (copy.block, slot.data_bytes.into(), info.resident_bytes))
            .then(|| Sidecar { class: info.class, is_extra: info.is_extra, ..sidecar }.into())
    }

    /// Writes the sidecars and then the index entries of packed blocks, durably if one of them is not evictable. A
    /// failure costs at most a refetch later. Blocking.
    pub(in crate::block_store) fn publish_slots(
        &self,
        dir: &Dir,
        blocks: &mut [(Slot, &Block)],
    ) -> Result<(), WorkerError> {
        blocks.sort_unstable_by_key(|(slot, _)| *slot);
        let mut outcome = Ok(());
        for blocks in blocks.chunk_by(|(one, _), (other, _)| one.pack == other.pack) {
            let id = blocks[0].0.pack;
            outcome = self.check_write(dir, id, self.publish_in_pack(dir, id, blocks)).and(outcome);
        }
        outcome
    }

    fn publish_in_pack(&self, dir: &Dir, id: PackId, blocks: &[(Slot, &Block)]) -> io::Result<()> {
        let (mut entries, mut to_sync) = (Vec::new(), None);
        for (slot, block) in blocks {
            let Some(file) = block.file.lock().clone() else { continue };
            let sidecar = block.table.lock().sidecar(block.copy.block);
            let summary = ScannedBlock::new(block.copy, &sidecar);
            // The flags are only in the index, where a crash cannot tear a change to them.
            let sidecar = Sidecar { class: Class::Evictable, is_extra: false, ..sidecar }.encode();
            assert_eq!(sidecar.len(), usize::from(slot.sidecar_bytes), "a sidecar keeps its length");
            file.write_at(&sidecar, slot.data_bytes.into())?;
            entries.push((slot.number, index::encode(&summary, *slot)));
            if summary.class != Class::Evictable {
                to_sync = Some(file);
            }
        }
        let index_file = self.io.open(&dir.pack_index(id))?;
        let Some(pack) = to_sync else { return write_entries(index_file.as_ref(), &entries) };
        pack.sync()?;
        write_entries(index_file.as_ref(), &entries)?;
        index_file.sync()?;
        self.io.sync_dir(&dir.packs())
    }

    /// Clears the index entries of the removed blocks of one pack. Returns false if no pack has any. Blocking.
    pub(in crate::block_store) fn clear_stale_entries(&self, dir: &Dir) -> bool {
        let Some((id, mut numbers)) = self.state.lock().packs_of(dir.index).take_stale() else { return false };
        numbers.sort_unstable();
        let entries: Vec<_> = numbers.into_iter().map(|number| (number, index::EMPTY)).collect();
        let cleared = self.io.open(&dir.pack_index(id)).and_then(|file| write_entries(file.as_ref(), &entries));
        // If this fails, the blocks return at the next start, and the masters free those that are obsolete.
        let _ = self.check_write(dir, id, cleared);
        true
    }

    /// Handles the result of a write to a pack or its index.
    pub(super) fn check_write(&self, dir: &Dir, id: PackId, written: io::Result<()>) -> Result<(), WorkerError> {
        written.map_err(|error| {
            let error = WorkerError::disk("write", &dir.pack(id), error);
            let mut state = self.state.lock();
            let packs = state.packs_of(dir.index);
            if packs.contains(id) {
                packs.seal(id);
                drop(state);
                warn!(error = %error.sentence(), "cannot update a pack");
                self.write_failed(dir.index, &error);
            }
            error
        })
    }
}

/// Writes index entries, which are sorted by slot number, with one call for each run of neighbours.
fn write_entries(file: &dyn BlockFile, entries: &[(u16, index::Entry)]) -> io::Result<()> {
    entries.chunk_by(|(one, _), (next, _)| one + 1 == *next).try_for_each(|run| {
        let bytes: Vec<u8> = run.iter().flat_map(|(_, entry)| *entry).collect();
        file.write_at(&bytes, index::offset_of(run[0].0))
    })
}
