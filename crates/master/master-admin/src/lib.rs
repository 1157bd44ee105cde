//! Operator tools: formatting, backup and restore, audits, repair and compaction.

pub mod audits;
pub mod backup;
pub mod compaction;
mod compat;
pub mod format;
pub mod format_shared;
pub mod fsck;
pub mod migrate;
pub mod read_journal;
pub mod repair;

#[cfg(test)]
#[global_allocator]
static ALLOCATOR: testkit::fuzz::CountingAllocator = testkit::fuzz::CountingAllocator;
