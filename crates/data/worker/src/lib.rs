//! The GooseFS worker: caches blocks on local disks, serves reads and writes, and fetches misses from under stores.
//!
//! Requests enter through `service` and run in `read` and `write`, which use `block_store` for local data and
//! `under_store` for remote data. `master_client` and `peers` call masters and other workers. `heartbeat` is the
//! control loop above all of these, and `worker` assembles the process.
//!
//! The worker takes under-store paths, lengths and write types from the master, never from a client. Data that fails
//! its checksum is never treated as valid. See `design/block-store.md` and `design/formats/blocks.md`.

mod activity;
mod block_store;
mod budget;
mod compat;
mod config;
mod error;
#[cfg(feature = "test-support")]
pub mod harness;
mod heartbeat;
mod hot;
mod jobs;
mod master_client;
mod metrics;
mod mount_info;
mod peers;
mod read;
mod recent;
mod repair;
mod service;
mod sharded;
mod under_store;
mod worker;
mod write;

#[cfg(test)]
#[global_allocator]
static ALLOCATOR: testkit::fuzz::CountingAllocator = testkit::fuzz::CountingAllocator;

pub use block_store::RateLimit;
#[cfg(any(test, feature = "test-support"))]
pub use block_store::io::memory::{Fault, FaultTarget, MemoryIo};
pub use block_store::io::real::RealIo;
pub use block_store::io::{BlockFile, BlockIo, DirectoryLock, FileSystemSpace, ListedEntry};
pub use config::{DirectoryConfig, WorkerConfig};
pub use error::WorkerError;
pub use metrics::Metrics;
pub use tier::{AdmissionRules, Allocator, Eviction, Medium, Permille, Volatile, Watermarks};
pub use worker::reload::{ReloadedSettings, SettingsLoader};
pub use worker::{Env, Worker};

#[doc(hidden)]
pub use compat::*;
