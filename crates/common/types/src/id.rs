//! Identifiers and fencing tokens. Each has its own type, so a block id cannot be passed as an inode id.
//!
//! "The official protocol" is the gRPC protocol of Tencent's GooseFS, whose clients this implementation serves.

use serde::{Deserialize, Serialize};
use std::fmt;

macro_rules! ids {
    ($($(#[$doc:meta])* $name:ident($raw:ty) $prefix:literal;)*) => {$(
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Default, Serialize, Deserialize)]
        pub struct $name(pub $raw);
        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result { write!(f, concat!($prefix, "{}"), self.0) }
        }
        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result { fmt::Display::fmt(self, f) }
        }
    )*};
}

ids! {
    /// The id of an inode, which is stable for its lifetime. Attributes, renames and pins are keyed by it. It is
    /// internal and never appears in the official protocol.
    InodeId(u64) "inode-";
    /// The id of one generation (version of the content) of a file. A directory has one too, which never changes. File
    /// and block ids are derived from it. The leader assigns it and never reuses it. It is at most
    /// [`ContainerId::MAX`].
    ContainerId(u64) "container-";
    /// The id of a worker, which is stable across restarts of the worker and the master. It is stored on the worker's
    /// disk and in the log, and fits in 62 bits.
    WorkerId(u64) "worker-";
    /// The number of one registration of a worker. Messages from an older epoch are refused.
    SessionEpoch(u64) "epoch-";
    /// The id of a mounted under store.
    MountId(u64) "mount-";
    /// The id of an intent, the journaled record of an under-store mutation.
    IntentId(u64) "intent-";
    /// The id of one load session of a directory.
    LoadId(u64) "load-";
    /// The attempt number of an intent or a persist. Reports from older attempts are refused.
    Attempt(u32) "attempt-";
    /// A Raft term.
    Term(u64) "term-";
    /// A position in the replicated log.
    LogIndex(u64) "log-";
    /// The number of times that the cluster was restored by force. Ids of different incarnations never overlap.
    Incarnation(u64) "incarnation-";
    /// The index of a storage directory within one worker.
    DirIndex(u16) "dir-";
    /// The index of a worker's tier. Tier 0 is the fastest.
    Ordinal(u8) "tier-";
}

/// The id of a cluster, which `format` generates at random.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Default, Serialize, Deserialize)]
pub struct ClusterId(pub u128);

/// The id of one mutation, which stays the same across retries. The client chooses it.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct OperationId(pub u128);

impl OperationId {
    /// Derives the id of item `number` of a batch that has this id. The item keeps its id whether it is sent in the
    /// batch or alone.
    pub fn of_item(self, number: u32) -> OperationId {
        OperationId(self.0.wrapping_add(u128::from(number)))
    }
}

macro_rules! hex_id {
    ($($name:ident $prefix:literal),*) => {$(
        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result { write!(f, concat!($prefix, "{:032x}"), self.0) }
        }
        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result { fmt::Display::fmt(self, f) }
        }
    )*};
}
hex_id!(ClusterId "cluster-", OperationId "op-");

/// The number of bits below the container in a file or block id.
const INDEX_BITS: u32 = 24;
const INDEX_MASK: u64 = (1 << INDEX_BITS) - 1;
/// The highest container that a file or block id can carry. The field has 40 bits, and its top bit is the id's sign
/// bit.
pub(crate) const MAX_CONTAINER: u64 = (1 << 39) - 1;

impl ContainerId {
    /// The largest container whose file and block ids are positive.
    pub const MAX: ContainerId = ContainerId(MAX_CONTAINER);

    /// Returns the protocol's id for the file or directory that owns this container.
    pub fn file(self) -> FileId {
        FileId(self.0 << INDEX_BITS | INDEX_MASK)
    }

    /// Returns the id of the block at the 0-based `index`. Returns `None` above 2²⁴ − 2, because the next index denotes
    /// the file itself.
    pub fn block(self, index: u64) -> Option<BlockId> {
        (index < INDEX_MASK).then_some(BlockId(self.0 << INDEX_BITS | index))
    }
}

/// A file id of the official protocol: `container << 24 | 0xFFFFFF`. It is positive and unique, survives renames, and
/// changes when the content is replaced.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct FileId(u64);

impl FileId {
    /// Decodes a file id. Only the container matters, so any low bits are accepted. Returns `None` if the id is not
    /// positive or has no container.
    pub fn from_wire(raw: i64) -> Option<FileId> {
        let raw = u64::try_from(raw).ok()?;
        (raw >> INDEX_BITS > 0).then_some(FileId(raw | INDEX_MASK))
    }
    pub fn to_wire(self) -> i64 {
        self.0.cast_signed()
    }
    pub fn container(self) -> ContainerId {
        ContainerId(self.0 >> INDEX_BITS)
    }
}

/// The id of a cached block: `container << 24 | index`. It is unique in the cluster, never reused, and safe to log.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct BlockId(u64);

impl BlockId {
    /// Decodes a block id. Returns `None` if the id is not positive or has no container.
    pub fn from_wire(raw: i64) -> Option<BlockId> {
        let raw = u64::try_from(raw).ok()?;
        (raw >> INDEX_BITS > 0).then_some(BlockId(raw))
    }
    pub fn to_wire(self) -> i64 {
        self.0.cast_signed()
    }
    pub fn container(self) -> ContainerId {
        ContainerId(self.0 >> INDEX_BITS)
    }
    /// Returns the 0-based position of the block within its file.
    pub fn index(self) -> u64 {
        self.0 & INDEX_MASK
    }
}

impl fmt::Display for FileId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "file-{}", self.0)
    }
}
impl fmt::Debug for FileId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
impl fmt::Display for BlockId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "blk-{}", self.0)
    }
}
impl fmt::Debug for BlockId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn block_ids_follow_the_official_encoding() {
        let file = ContainerId(5092).file();
        assert_eq!(file.to_wire(), 5092 << 24 | 0xFF_FFFF);
        let block = ContainerId(5092).block(3).expect("a small index");
        assert_eq!(block.to_wire(), ((file.to_wire() >> 24) & ((1 << 40) - 1)) << 24 | 3);
        assert_eq!((block.container(), block.index()), (ContainerId(5092), 3));
    }

    #[test]
    fn invalid_ids_are_rejected() {
        assert_eq!(BlockId::from_wire(-1), None);
        assert_eq!(BlockId::from_wire(0xFF_FFFF), None, "container 0 is never assigned");
        assert_eq!(FileId::from_wire(0), None);
        assert_eq!(ContainerId(1).block(0xFF_FFFF), None);
        assert!(ContainerId::MAX.file().to_wire() > 0);
    }
}
