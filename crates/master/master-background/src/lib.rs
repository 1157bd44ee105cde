//! The leader's background services: jobs, tables, active sync, TTLs, remembered rights and the savings report.
//!
//! Each service owns its state, and starts again from the replicated state in a new term.

pub mod active_sync;
pub mod jobs;
pub mod rights;
pub mod savings;
pub mod ttl;
pub mod warehouse;

#[cfg(test)]
#[global_allocator]
static ALLOCATOR: testkit::fuzz::CountingAllocator = testkit::fuzz::CountingAllocator;
