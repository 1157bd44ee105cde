//! Scans a storage directory at start-up for blocks and crash leftovers.

use super::io::BlockIo;
use super::layout::{BlockCopy, Dir, FileKind, LEADERSHIPS_NAME, SHARDS, parse_name};
use super::pack::{self, Packs, Slot};
use super::sidecar::{SIDECAR_BYTES_MAX, Sidecar};
use crate::error::WorkerError;
use std::collections::BTreeMap;
use std::io::ErrorKind as IoKind;
use std::path::PathBuf;
use tier::Class;
use tracing::{info, warn};
use types::history::Issuer;
use types::{BlockId, MountId};

/// A usable block that the scan found.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ScannedBlock {
    pub copy: BlockCopy,
    pub issuer: Option<Issuer>,
    pub mount: MountId,
    pub class: Class,
    pub is_extra: bool,
    /// Whether the block has its own files, and should move to a pack.
    pub is_packable: bool,
    pub resident_bytes: u64,
    pub slot: Option<Slot>,
}

impl ScannedBlock {
    pub fn new(copy: BlockCopy, sidecar: &Sidecar) -> ScannedBlock {
        let Sidecar { issuer, mount, class, is_extra, .. } = *sidecar;
        let (is_packable, resident_bytes) = (sidecar.is_packable(), sidecar.presence.resident_bytes());
        ScannedBlock { copy, issuer, mount, class, is_extra, is_packable, resident_bytes, slot: None }
    }
}

/// The result of a scan.
#[derive(Default)]
pub struct Scan {
    pub blocks: Vec<ScannedBlock>,
    pub packs: Packs,
    pub serial_max: u64,
    /// Number of deleted files that interrupted streams and fetches left behind.
    pub swept: u64,
    /// Number of blocks whose sidecar or index entry could not be read.
    pub damaged: u64,
    /// Unusable blocks: quarantined by this or an earlier scan, or skipped until a later start can read them.
    pub quarantined: Vec<BlockId>,
}

#[derive(Default)]
struct CopyFiles {
    data_bytes: Option<u64>,
    has_meta: bool,
}

/// Reads the sidecars and pack indexes of a directory, and deletes uncommitted files. Costs one listing per shard, and
/// one read per pack and per block outside a pack. Holds only one shard's names in memory, besides the result.
pub fn scan(io: &dyn BlockIo, dir: &Dir) -> Result<Scan, WorkerError> {
    let mut result = Scan::default();
    for shard in 0..SHARDS {
        let path = dir.shard(shard);
        io.make_dir(&path).map_err(|error| WorkerError::disk("create", &path, error))?;
        let names = io.list(&path).map_err(|error| WorkerError::disk("list", &path, error))?;
        let mut copies: BTreeMap<BlockCopy, CopyFiles> = BTreeMap::new();
        for entry in names.into_iter().filter(|entry| !entry.is_dir && entry.name != LEADERSHIPS_NAME) {
            match parse_name(&entry.name) {
                Some((copy, FileKind::Data)) => copies.entry(copy).or_default().data_bytes = Some(entry.length),
                Some((copy, FileKind::Meta)) => copies.entry(copy).or_default().has_meta = true,
                Some((copy, FileKind::Temporary)) => {
                    result.serial_max = result.serial_max.max(copy.serial);
                    sweep(io, path.join(&entry.name), &mut result);
                }
                None => warn!(file = %path.join(&entry.name).display(), "ignoring an unknown file"),
            }
        }
        for (copy, files) in copies {
            result.serial_max = result.serial_max.max(copy.serial);
            check_copy(io, dir, copy, &files, &mut result);
        }
    }
    pack::scan(io, dir, &mut result)?;
    if result.swept > 0 {
        info!(dir = %dir.root.display(), files = result.swept, "removed uncommitted files");
    }
    result.quarantined.extend(quarantined_files(io, dir).map(|(block, _)| block));
    Ok(result)
}

/// Returns the files of quarantined blocks.
pub fn quarantined_files(io: &dyn BlockIo, dir: &Dir) -> impl Iterator<Item = (BlockId, PathBuf)> {
    let damaged_dir = dir.damaged();
    // The directory does not exist if no block was ever quarantined.
    let entries = io.list(&damaged_dir).unwrap_or_default().into_iter();
    entries.filter_map(move |entry| Some((parse_name(&entry.name)?.0.block, damaged_dir.join(&entry.name))))
}

/// Adopts, deletes or quarantines one copy of a block, depending on the state of its files.
fn check_copy(io: &dyn BlockIo, dir: &Dir, copy: BlockCopy, files: &CopyFiles, result: &mut Scan) {
    let (data, meta) = (dir.data(copy), dir.meta(copy));
    let Some(data_bytes) = files.data_bytes else { return sweep(io, meta, result) };
    if !files.has_meta {
        return sweep(io, data, result);
    }
    let read = io.read(&meta, SIDECAR_BYTES_MAX).or_else(|_| io.read(&meta, SIDECAR_BYTES_MAX));
    let decoded = match read {
        Ok(bytes) => Sidecar::decode(&bytes),
        Err(error) if error.kind() == IoKind::InvalidData => Err(error.to_string()),
        Err(error) => {
            // The error may be temporary, and nothing suggests that the block is corrupt.
            warn!(file = %meta.display(), %error, "cannot read a sidecar; skipping its block until the next start");
            result.damaged += 1;
            return result.quarantined.push(copy.block);
        }
    };
    let why = match decoded {
        Ok(sidecar) if sidecar.block == copy.block => {
            let is_truncated = sidecar.class == Class::Evictable && data_bytes < present_end(&sidecar);
            if is_truncated || (sidecar.presence.resident_bytes() == 0 && sidecar.presence.length() > 0) {
                sweep(io, data, result);
                return sweep(io, meta, result);
            }
            return result.blocks.push(ScannedBlock::new(copy, &sidecar));
        }
        Ok(sidecar) => format!("it describes {}", sidecar.block),
        Err(why) => why,
    };
    result.damaged += 1;
    result.quarantined.push(copy.block);
    quarantine(io, dir, copy, &why);
}

/// Returns the end offset of the last cached piece.
fn present_end(sidecar: &Sidecar) -> u64 {
    let last = (0..sidecar.presence.pieces()).rev().find(|piece| sidecar.presence.has(*piece));
    last.map_or(0, |piece| u64::from(piece) * tier::PIECE_BYTES + sidecar.presence.bytes_of(piece))
}

pub fn sweep(io: &dyn BlockIo, path: PathBuf, result: &mut Scan) {
    result.swept += 1;
    if let Err(error) = io.remove(&path) {
        warn!(file = %path.display(), %error, "cannot remove an uncommitted file");
    }
}

/// Moves a block's files to `damaged/`. It may be the only copy, so the files stay until a master confirms that they
/// are not needed.
pub fn quarantine(io: &dyn BlockIo, dir: &Dir, copy: BlockCopy, why: &str) {
    let damaged_dir = dir.damaged();
    warn!(block = %copy.block, to = %damaged_dir.display(), why, "moved a block with an unreadable sidecar to the damaged directory");
    for path in [dir.data(copy), dir.meta(copy)] {
        let to = damaged_dir.join(path.file_name().expect("a block file has a name"));
        let created = io.make_dir(&damaged_dir);
        io.make_private(&damaged_dir);
        if let Err(error) = created.and_then(|()| io.rename(&path, &to)) {
            warn!(file = %path.display(), %error, "cannot move a block to the damaged directory");
        }
    }
}
