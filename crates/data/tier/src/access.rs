//! The events from which the adaptive policy and the advisor learn.

use types::BlockId;

/// A read, write, load or removal of a block in the real cache.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct AccessEvent {
    pub block: BlockId,
    /// The kind of event.
    pub what: AccessKind,
    /// Length of the whole block, including missing pieces.
    pub length: u64,
    /// Bytes of the block that are cached after the event.
    pub bytes: u64,
    /// The part of `bytes` that was fetched and that no reader has received yet.
    pub unread_bytes: u64,
    /// Offset of the read within the block.
    pub offset: u64,
    /// Bytes that the read returned.
    pub read_bytes: u64,
    /// The part of `read_bytes` that the under store had to send, whether on demand or in advance.
    pub missed_bytes: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AccessKind {
    /// A client read bytes that were all hits.
    Found,
    /// A client read bytes of which the under store had to send some.
    Missed,
    /// The block was cached without a read and without the under store.
    Written,
    /// A user's load has fetched the block, or found it cached.
    Loaded,
    /// Automatic warming has fetched the block.
    Warmed,
    /// The block was freed, so every shadow cache drops it too.
    Freed,
}

impl AccessKind {
    pub(crate) fn is_read(self) -> bool {
        matches!(self, AccessKind::Found | AccessKind::Missed)
    }
}

impl AccessEvent {
    /// Describes an event that covers a whole block of `length` bytes.
    pub fn whole(block: BlockId, what: AccessKind, length: u64) -> AccessEvent {
        AccessEvent {
            block,
            what,
            length,
            bytes: length,
            unread_bytes: 0,
            offset: 0,
            read_bytes: if what.is_read() { length } else { 0 },
            missed_bytes: if what == AccessKind::Missed { length } else { 0 },
        }
    }

    pub fn freed(block: BlockId) -> AccessEvent {
        AccessEvent::whole(block, AccessKind::Freed, 0)
    }
}
