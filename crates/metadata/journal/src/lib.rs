//! The replicated log. An acknowledged entry has been fsynced on a majority of members, in a single order.
//!
//! [`Node`] is a sans-IO consensus member built on raft-rs; it holds the term, vote and leader lease. [`SegmentLog`]
//! stores entries in preallocated files through [`disk`], and [`LogWriter`] issues one fdatasync per batch. Payloads
//! are opaque: the caller applies them and provides the network. No raft-rs type is exposed.
//!
//! ```text
//!  propose ─▶ Node ── AppendBatch ─▶ LogWriter ─▶ SegmentLog ─▶ Disk
//!              ▲ │                      │ one fdatasync
//!  step, tick ─┘ │◀─── persisted(seq) ──┘
//!                └─▶ Output: committed, reads, messages, role
//! ```
//!
//! Design: `design/journal.md`. Byte layouts: `design/formats/journal.md`.

#![cfg_attr(not(test), deny(clippy::disallowed_methods))]

mod compat;
pub mod disk;
mod entry;
mod error;
mod log;
mod membership;
mod node;
mod segment;
mod writer;

#[cfg(test)]
#[global_allocator]
static ALLOCATOR: testkit::fuzz::CountingAllocator = testkit::fuzz::CountingAllocator;

pub use entry::{AppendBatch, BatchSeq, EntryKind, HardState, LogEntry, MemberId, Recovered, TermRuns, TornBatch};
pub use error::Error;
pub use log::{JournalLog, LogReader};
#[cfg(any(test, feature = "test-support"))]
pub use log::{MemLog, conformance};
pub use membership::{Change, Member, Membership};
pub use node::{
    Boot, Committed, Follower, Health, MAX_VOTERS, Node, NodeConfig, Outgoing, Output, Refused, Role, RoleChange,
    SnapshotMark, SnapshotOffer, StoreProbe,
};
pub use segment::{LogHead, ResetPoint, SegmentLog, SegmentOptions, StoredBatch, head, inspect};
pub use writer::{InlineWriter, LogWriter, WriterStats};

#[doc(hidden)]
pub use compat::*;
