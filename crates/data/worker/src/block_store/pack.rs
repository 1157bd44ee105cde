//! Packs: shared files for small blocks that can be evicted or fetched again.
//!
//! A block in its own files costs two inodes and two partly used disk blocks, and a start-up must read its sidecar. A
//! packed block has a [`Slot`] instead, which holds the same data and sidecar, and an entry in the pack's index. Slots
//! are never reused, so a late read or write cannot reach another block. See `design/block-store.md`.
//!
//! - `space` accounts for the slots, without IO.
//! - `files` allocates, reads and writes slots.
//! - `index` is the format of the index, which is all that a start-up reads.
//! - `compact` moves blocks into the newest pack, from sparse packs and from their own files.

mod compact;
mod files;
mod index;
mod space;

pub(super) use files::OpenPacks;
pub(super) use index::{clear_entries, list, scan};
pub(super) use space::Packs;

use std::num::NonZeroU32;

pub use types::PACKED_BYTES_MAX;

/// Maximum number of slots in a pack, which bounds its index.
const SLOTS_MAX: u16 = 16_384;

/// Identifies a pack within its storage directory.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct PackId(pub NonZeroU32);

/// The place of one block in a pack: its data, followed by its sidecar. Newer slots sort last.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Slot {
    pack: PackId,
    /// The position of the block's entry in the index.
    number: u16,
    offset: u32,
    data_bytes: u32,
    sidecar_bytes: u16,
}

impl Slot {
    fn bytes(self) -> u64 {
        u64::from(self.data_bytes) + u64::from(self.sidecar_bytes)
    }
}
