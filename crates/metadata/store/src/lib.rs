//! The metastore: two implementations of [`meta::Store`], and concurrent reads alongside a single writer.
//!
//! [`RocksStore`] is on disk and [`HeapStore`] in memory, with the same crash guarantees. [`Published`] wraps either
//! and adds consistent reads that do not wait for a batch, record and page caches, and a bitmap of live containers.
//! Records are opaque. The journal serves as the write-ahead log.

#![cfg_attr(not(test), deny(clippy::disallowed_methods))]

mod cache;
mod compat;
mod error;
mod heap;
mod key;
mod live;
mod marker;
mod mix;
mod published;
mod rocks;

#[cfg(any(test, feature = "test-support"))]
pub mod conformance;

#[cfg(test)]
#[global_allocator]
static ALLOCATOR: testkit::fuzz::CountingAllocator = testkit::fuzz::CountingAllocator;

pub use cache::{CacheConfig, CacheStatistics, Eviction, KindStatistics, Lru, Policy, Random, S3Fifo};
#[cfg(any(test, feature = "test-support"))]
pub use heap::MemoryDisk;
pub use heap::{DirDisk, HeapDisk, HeapStore};
pub use key::{APPLIED_KEY, is_internal_record};
pub use live::{invalidate_live_bitmap, live_drift};
pub use published::{ColdRead, Latest, Published, PublishedStatistics, Tracked};
pub use rocks::{Compression, Filter, Gap, Repaired, RocksConfig, RocksStore, Tables};

#[doc(hidden)]
pub use compat::*;

pub use types::LOST_FOUND;
