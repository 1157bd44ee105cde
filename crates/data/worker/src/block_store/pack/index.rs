//! The index of a pack: one entry of fixed size per slot. `design/formats/blocks.md` specifies the layout.
//!
//! Entries are overwritten in place. Each lies within one disk sector and has its own checksum, so neither a crash nor
//! a flipped bit affects its neighbours.

use super::{PACKED_BYTES_MAX, PackId, SLOTS_MAX, Slot};
use crate::block_store::io::BlockIo;
use crate::block_store::layout::{BlockCopy, Dir, parse_pack_name};
use crate::block_store::scan::{Scan, ScannedBlock, sweep};
use crate::block_store::sidecar::{Marks, Reader, class_of, flags_of};
use crate::error::WorkerError;
use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind as IoKind;
use tracing::warn;
use types::{BlockId, MountId};

const MAGIC: [u8; 7] = *b"GFSPACK";
const VERSION: u8 = 1;
const ENTRY_BYTES: usize = 64;

pub type Entry = [u8; ENTRY_BYTES];
/// The entry of a slot that holds no block.
pub const EMPTY: Entry = [0; ENTRY_BYTES];

/// Returns the offset of a slot's entry in the index.
pub fn offset_of(number: u16) -> u64 {
    u64::from(number) * ENTRY_BYTES as u64
}

pub fn encode(block: &ScannedBlock, slot: Slot) -> Entry {
    if block.resident_bytes == 0 {
        return EMPTY;
    }
    let mut out = Vec::with_capacity(ENTRY_BYTES);
    out.extend(MAGIC);
    out.push(VERSION);
    out.extend(block.copy.block.to_wire().to_le_bytes());
    out.extend(block.copy.serial.to_le_bytes());
    out.extend(block.mount.0.to_le_bytes());
    out.extend(block.resident_bytes.to_le_bytes());
    out.extend(slot.offset.to_le_bytes());
    out.extend(slot.data_bytes.to_le_bytes());
    out.extend(slot.sidecar_bytes.to_le_bytes());
    out.extend(flags_of(block.class).to_le_bytes());
    out.extend(Marks { is_extra: block.is_extra, issuer: block.issuer }.encode());
    out.extend([0; 4]);
    out.extend(crc32c::crc32c(&out).to_le_bytes());
    out.try_into().expect("the fields fill an entry")
}

/// Parses an entry that is not empty. The error is a clause that explains why it is invalid.
fn decode(entry: &Entry, pack: PackId, number: u16) -> Result<ScannedBlock, String> {
    let (body, crc) = entry.split_at(ENTRY_BYTES - 4);
    let mut reader = Reader(body);
    if crc32c::crc32c(body).to_le_bytes() != crc || reader.array()? != MAGIC {
        return Err("its checksum is wrong".into());
    }
    let [version] = reader.array()?;
    if version != VERSION {
        return Err(format!("it has version {version}, this release supports {VERSION}"));
    }
    let block = BlockId::from_wire(i64::from_le_bytes(reader.array()?)).ok_or("its block id is invalid")?;
    let copy = BlockCopy { block, serial: u64::from_le_bytes(reader.array()?) };
    let mount = MountId(u64::from_le_bytes(reader.array()?));
    let resident_bytes = u64::from_le_bytes(reader.array()?);
    let offset = u32::from_le_bytes(reader.array()?);
    let data_bytes = u32::from_le_bytes(reader.array()?);
    let sidecar_bytes = u16::from_le_bytes(reader.array()?);
    let class = class_of(u16::from_le_bytes(reader.array()?))?;
    let Marks { is_extra, issuer } = Marks::decode(reader.array()?);
    if u64::from(data_bytes) > PACKED_BYTES_MAX || !(1..=u64::from(data_bytes)).contains(&resident_bytes) {
        return Err("its length is invalid".into());
    }
    let slot = Some(Slot { pack, number, offset, data_bytes, sidecar_bytes });
    Ok(ScannedBlock { copy, issuer, mount, class, is_extra, is_packable: false, resident_bytes, slot })
}

/// Adds the packs of `dir` and their blocks to `result`, and deletes packs without blocks. Costs one read per pack.
pub fn scan(io: &dyn BlockIo, dir: &Dir, result: &mut Scan) -> Result<(), WorkerError> {
    let path = dir.packs();
    let files = match io.list(&path) {
        // The first pack creates the directory, so that a start needs no free space.
        Err(error) if error.kind() == IoKind::NotFound => return Ok(()),
        listed => listed.map_err(|error| WorkerError::disk("list", &path, error))?,
    };
    let ids: BTreeSet<PackId> = files.iter().filter_map(|file| parse_pack_name(&file.name)).collect();
    let lengths: BTreeMap<_, _> = files.iter().map(|file| (path.join(&file.name), file.length)).collect();
    for id in ids {
        result.packs.skip_id(id);
        let (pack, index) = (dir.pack(id), dir.pack_index(id));
        let read = || io.read(&index, offset_of(SLOTS_MAX));
        match read().or_else(|_| read()) {
            Ok(entries) => {
                if let Err(why) = adopt_pack(id, lengths.get(&pack).copied().unwrap_or(0), &entries, result) {
                    warn!(file = %index.display(), why, "dropped the cached blocks of invalid index entries");
                }
            }
            Err(error) if matches!(error.kind(), IoKind::NotFound | IoKind::InvalidData) => {}
            Err(error) => {
                warn!(file = %index.display(), %error, "cannot read an index; skipping its pack until the next start");
                continue;
            }
        }
        if !result.packs.contains(id) {
            sweep(io, index, result);
            sweep(io, pack, result);
        }
    }
    Ok(())
}

/// Returns the packs of `dir`. Blocking.
pub fn list(io: &dyn BlockIo, dir: &Dir) -> Result<BTreeSet<PackId>, WorkerError> {
    let path = dir.packs();
    let files = match io.list(&path) {
        Err(error) if error.kind() == IoKind::NotFound => Vec::new(),
        listed => listed.map_err(|error| WorkerError::disk("list", &path, error))?,
    };
    Ok(files.iter().filter_map(|file| parse_pack_name(&file.name)).collect())
}

/// Durably clears the entries of the selected blocks in one index. Blocking.
pub fn clear_entries(
    io: &dyn BlockIo,
    dir: &Dir,
    id: PackId,
    is_selected: impl Fn(BlockId) -> bool,
) -> Result<(), WorkerError> {
    let path = dir.pack_index(id);
    let clear = || {
        let entries = io.read(&path, offset_of(SLOTS_MAX))?;
        let file = io.open(&path)?;
        for (number, entry) in (0..SLOTS_MAX).zip(entries.as_chunks().0) {
            if decode(entry, id, number).is_ok_and(|found| is_selected(found.copy.block)) {
                file.write_at(&EMPTY, offset_of(number))?;
            }
        }
        // Maintenance may have cleared some of them, and does not sync.
        file.sync()
    };
    match clear() {
        // The pack has been deleted, or the next start will delete it.
        Err(error) if matches!(error.kind(), IoKind::NotFound | IoKind::InvalidData) => Ok(()),
        cleared => cleared.map_err(|error| WorkerError::disk("write", &path, error)),
    }
}

/// Adopts the valid entries of an index. The error describes the last invalid one.
fn adopt_pack(id: PackId, pack_bytes: u64, entries: &[u8], result: &mut Scan) -> Result<(), String> {
    let (first, mut outcome) = (result.blocks.len(), Ok(()));
    // After a power failure, an entry can be on disk without its slot.
    let is_on_disk = |slot: Slot| u64::from(slot.offset) + slot.bytes() <= pack_bytes;
    for (number, entry) in (0..SLOTS_MAX).zip(entries.as_chunks().0).filter(|(_, entry)| **entry != EMPTY) {
        match decode(entry, id, number) {
            Ok(block) if block.slot.is_some_and(is_on_disk) => {
                result.serial_max = result.serial_max.max(block.copy.serial);
                result.blocks.push(block);
            }
            Ok(_) => result.packs.mark_stale(id, number),
            Err(why) => {
                result.damaged += 1;
                result.packs.mark_stale(id, number);
                outcome = Err(why);
            }
        }
    }
    let blocks = &result.blocks[first..];
    let live_bytes = blocks.iter().filter_map(|block| block.slot).map(Slot::bytes).sum();
    result.packs.adopt(id, pack_bytes, live_bytes, blocks.iter().map(|block| block.copy.block).collect());
    outcome
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::num::NonZeroU32;
    use tier::Class;
    use types::ContainerId;

    const PACK: PackId = PackId(NonZeroU32::MIN);
    const SLOT: Slot = Slot { pack: PACK, number: 0, offset: 6, data_bytes: 7, sidecar_bytes: 8 };

    fn sample() -> ScannedBlock {
        ScannedBlock {
            issuer: None,
            copy: BlockCopy { block: ContainerId(1).block(2).expect("small"), serial: 3 },
            mount: MountId(4),
            class: Class::Pinned,
            is_extra: true,
            is_packable: false,
            resident_bytes: 5,
            slot: Some(SLOT),
        }
    }

    #[test]
    fn encoding_is_stable_and_every_flipped_bit_is_detected() {
        let entry = encode(&sample(), SLOT);
        let hex: String = entry[..60].iter().map(|byte| format!("{byte:02x}")).collect();
        let expected = "4746535041434b010200000100000000030000000000000004000000000000000500000000000000\
                        0600000007000000080002000100000000000000";
        assert_eq!(hex, expected);
        assert_eq!(decode(&entry, PACK, 0), Ok(sample()));
        for bit in 0..8 * ENTRY_BYTES {
            let mut flipped = entry;
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert!(decode(&flipped, PACK, 0).is_err(), "bit {bit}");
        }
    }

    /// Corrects the checksums first, so that the fields are parsed.
    #[test]
    fn fuzz_pack_index() {
        let entry = encode(&sample(), SLOT);
        testkit::fuzz::fuzz("pack_index", &[[entry, EMPTY, entry].concat()], |bytes| {
            let (mut entries, mut result) = (bytes.to_vec(), Scan::default());
            for entry in entries.as_chunks_mut::<ENTRY_BYTES>().0 {
                let crc = crc32c::crc32c(&entry[..60]);
                entry[60..].copy_from_slice(&crc.to_le_bytes());
            }
            let _ = adopt_pack(PACK, 1000, &entries, &mut result);
            for block in result.blocks {
                let slot = block.slot.expect("the block is packed");
                assert_eq!(decode(&encode(&block, slot), PACK, slot.number), Ok(block));
                result.packs.release(slot);
            }
            assert!(!result.packs.contains(PACK), "the slots add up to the pack's live bytes");
        });
    }
}
