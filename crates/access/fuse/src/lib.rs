//! A FUSE mount of a GooseFS directory.
//!
//! A mount has two processes. The `supervisor` holds the kernel's connection and restarts the `daemon`, which continues
//! from the records in `recovery`. In the daemon, `kernel` decodes requests and `vfs` serves them through
//! [`client::files`]. `nodes` mirrors the kernel's inode cache, `open` decides which version a file is opened at, and
//! `edit` turns writes into new generations.
//! In Kubernetes a third process, the `keeper`, mounts and outlives the supervisor.
//! `design/fuse.md` explains the design.

mod budget;
mod channel;
mod compat;
mod config;
mod daemon;
mod edit;
mod error;
mod evict;
mod handle;
mod keeper;
mod kernel;
mod locks;
mod metrics;
mod mount_table;
mod node;
mod nodes;
mod open;
mod opener;
mod options;
mod origin;
mod process;
mod recent_lookups;
mod recovery;
mod spool;
mod statistics;
mod supervisor;
mod usage;
mod users;
mod vfs;

#[cfg(test)]
#[global_allocator]
static ALLOCATOR: testkit::fuzz::CountingAllocator = testkit::fuzz::CountingAllocator;

pub use config::Config;
pub use daemon::{is_supervised, report_failure, serve};
pub use error::Error;
pub use keeper::Keeper;
pub use mount_table::{Daemon, LostWrites, Mounted, mounts};
pub use options::Options;
pub use origin::Origin;
pub use process::exits_within;
pub use recent_lookups::CHANGE_COUNTER_VARIABLE;
pub use statistics::{Latencies, Statistics};
pub use supervisor::control::Watch;
pub use supervisor::{Launch, Mount};
pub use usage::Usage;
