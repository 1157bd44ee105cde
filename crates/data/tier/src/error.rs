//! Errors of space allocation.

use crate::directory::Medium;
use crate::tiers::Class;
use types::{BlockId, DirIndex, ErrorKind, Ordinal};

/// A failed allocation. The cache state is unchanged.
#[derive(thiserror::Error, Clone, PartialEq, Eq, Debug)]
pub enum AllocationError {
    /// Eviction cannot free enough space.
    #[error(
        "no space for {need_bytes} bytes of {block}: {tier} has {free_bytes} bytes free, {evictable_bytes} more \
         can be evicted, the rest is unpersisted, pinned, reused, being written or being read; free files or raise \
         the quota of its directories"
    )]
    NoRoom { block: BlockId, need_bytes: u64, tier: Ordinal, free_bytes: u64, evictable_bytes: u64 },
    /// The allocation would cut into the minimum share of the read cache.
    #[error(
        "no space for {need_bytes} bytes of {block}: non-evictable blocks already use {kept_bytes} of \
         {limit_bytes} bytes of {dir}, and the rest is the read cache's minimum share; let persisting catch up, \
         free files, or lower goosefs.worker.read.cache.min.ratio"
    )]
    ReadShare { block: BlockId, need_bytes: u64, dir: DirIndex, kept_bytes: u64, limit_bytes: u64 },
    /// The block is unpersisted, and only volatile directories are available.
    #[error(
        "{block} is not persisted, and only MEM directories are available, which a reboot erases; add an SSD or \
         HDD directory, or allow unpersisted blocks on volatile tiers"
    )]
    OnlyVolatile { block: BlockId },
    /// The block's directory no longer accepts writes.
    #[error("{dir}, which holds {block}, no longer accepts writes: {why}; free space there, or repair and restart")]
    Shut { block: BlockId, dir: DirIndex, why: String },
    /// No directory accepts new blocks.
    #[error("cannot store {block}: no storage directory is usable; run `goosefs fsadmin doctor storage`")]
    NoDirectory { block: BlockId },
    /// No directory of the requested medium exists or accepts this block.
    #[error(
        "cannot store {block} on {}: no directory of this medium accepts it; see goosefs fsadmin report capacity",
        medium.name()
    )]
    NoMedium { block: BlockId, medium: Medium },
    /// The block is not cached, or is no longer cached.
    #[error("{block} is no longer on this worker: it was freed, or its directory was lost")]
    Gone { block: BlockId },
    /// Two streams tried to write the same block.
    #[error("{block} already exists as {class:?}; a block cannot be written twice")]
    Exists { block: BlockId, class: Class },
}

impl AllocationError {
    /// Returns the error category, which determines how a caller should react.
    pub fn kind(&self) -> ErrorKind {
        match self {
            AllocationError::NoRoom { .. }
            | AllocationError::ReadShare { .. }
            | AllocationError::OnlyVolatile { .. }
            | AllocationError::Shut { .. } => ErrorKind::Full,
            AllocationError::NoDirectory { .. } => ErrorKind::Unavailable,
            AllocationError::NoMedium { .. } => ErrorKind::Precondition,
            AllocationError::Gone { .. } => ErrorKind::NotFound,
            AllocationError::Exists { .. } => ErrorKind::AlreadyExists,
        }
    }
}
