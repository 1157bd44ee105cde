//! Decides which files are unused and can be reloaded from the under store.
//!
//! An access is one bit per container and tracking period; see [`TrackingPeriods`]. A file with unknown history counts
//! as used.

use crate::key::{StateKey, access_bitmap_key};
use crate::op::load_page::{BLOCK_BYTES, DIRECTORY_MODE, FILE_MODE};
use crate::record::{AccessBitmap, Inode, Node, TrackingPeriod, TrackingPeriods};
use crate::store::{Family, Read, StoreError};
use crate::txn::fetch;
use types::{AgeMs, ContainerId, PersistenceState, WriteType};

/// The base-2 logarithm of the number of containers in a chunk.
const CHUNK_BITS: u32 = 11;
/// The number of 64-bit words in the access bitmap of one chunk.
pub const ACCESS_BITMAP_WORDS: usize = (1 << CHUNK_BITS) / 64;

/// The position of a container's bit in the access bitmaps.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct AccessBit {
    pub chunk: u64,
    pub word: usize,
    pub bit: u64,
}

impl AccessBit {
    pub fn of(container: ContainerId) -> AccessBit {
        let offset = usize::try_from(container.0 & ((1 << CHUNK_BITS) - 1)).expect("the offset has eleven bits");
        AccessBit { chunk: container.0 >> CHUNK_BITS, word: offset / 64, bit: 1 << (offset % 64) }
    }
}

/// Returns the access-tracking periods.
pub fn tracking_periods(read: &dyn Read) -> Result<TrackingPeriods, StoreError> {
    Ok(fetch(read, Family::State, StateKey::TrackingPeriods)?.unwrap_or_default())
}

/// The accesses recorded since the start of a tracking period.
///
/// Cost: one lookup per period and chunk of 2048 containers. The most recently queried chunk is cached.
pub struct RecentAccesses {
    period_numbers: Vec<u64>,
    since: TrackingPeriod,
    chunk: Option<(u64, [u64; ACCESS_BITMAP_WORDS])>,
}

impl RecentAccesses {
    /// Covers at least the last `unused_ms` before `age`. Returns `None` if accesses have not been tracked for that
    /// long.
    pub fn new(periods: &TrackingPeriods, age: AgeMs, unused_ms: u64) -> Option<RecentAccesses> {
        let since = periods.since(AgeMs(age.0.checked_sub(unused_ms)?))?;
        let period_numbers =
            periods.times.iter().map(|period| period.number).filter(|number| *number >= since.number).collect();
        Some(RecentAccesses { period_numbers, since, chunk: None })
    }

    /// Returns whether the inode was accessed, created, moved, loaded or overwritten since the first period began.
    pub fn contains(&mut self, read: &dyn Read, inode: &Inode) -> Result<bool, StoreError> {
        if inode.changed > self.since.at {
            return Ok(true);
        }
        let AccessBit { chunk, word, bit } = AccessBit::of(inode.container);
        let words = match self.chunk {
            Some((cached_chunk, words)) if cached_chunk == chunk => words,
            Some(_) | None => {
                let mut words = [0; ACCESS_BITMAP_WORDS];
                for number in &self.period_numbers {
                    let bitmap: Option<AccessBitmap> = fetch(read, Family::State, access_bitmap_key(*number, chunk))?;
                    let stored = bitmap.map(|bitmap| bitmap.words).unwrap_or_default();
                    words.iter_mut().zip(stored).for_each(|(word, stored_word)| *word |= stored_word);
                }
                self.chunk = Some((chunk, words));
                words
            }
        };
        Ok(words[word] & bit != 0)
    }
}

/// Returns whether the inode [is reloadable](is_reloadable), and has the default mode of a load and no ACL.
pub fn is_unchanged_since_load(inode: &Inode) -> bool {
    let default_mode = if inode.is_directory() { DIRECTORY_MODE } else { FILE_MODE };
    inode.mode == default_mode && inode.acl().is_empty() && is_reloadable(inode)
}

/// Returns whether a load would recreate this inode exactly, apart from its rights. If so, dropping it loses no other
/// locally set attribute and no unpersisted data.
pub fn is_reloadable(inode: &Inode) -> bool {
    // A load cannot restore these attributes. Also, a directory that was modified after its creation has had entries
    // added or removed locally, so the under store may no longer have it.
    if !inode.xattrs.is_empty() || inode.store_key.is_some() || !inode.has_loaded_time() {
        return false;
    }
    if !inode.extension().is_reloadable() {
        return false;
    }
    match &inode.node {
        Node::File(file) => {
            file.complete
                && file.persistence == PersistenceState::Persisted
                && file.write_type == WriteType::CacheThrough
                && file.closed.is_none()
                && file.checksum.is_none()
                && file.locations.is_empty()
                && file.block_bytes == BLOCK_BYTES
        }
        Node::Directory(directory) => directory.persisted && directory.children == 0 && directory.mount.is_none(),
    }
}
