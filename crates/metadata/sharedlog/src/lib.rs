//! A single-writer log in a shared directory, HDFS or an object store. The store itself fences former writers.
//!
//! The store must create an object only if its name is free, and must show a new object to every client at once. The
//! log is two chains of immutable objects:
//!
//! - `manifests/N` names the current term and checkpoint. Manifests are never deleted.
//! - `log/INDEX` is the batch that starts at this index. Checkpoints let the [`Writer`] delete old batches.
//!
//! A new writer creates the next manifest, and then takes the first free batch name. A writer checks after each batch
//! that no manifest has replaced it. A [`Reader`] checks after each read that the names it read had not been deleted.
//!
//! This crate has no clocks, timers or tasks. Callers set deadlines and retry: every call may be cancelled and
//! repeated.
//!
//! Design: `design/journal.md`. Byte layouts: `design/formats/shared-journal.md`.

#![cfg_attr(not(test), deny(clippy::disallowed_methods))]

mod batch;
mod checkpoint;
mod error;
mod folder;
mod manifest;
mod probe;
mod reader;
mod takeover;
mod writer;

#[cfg(test)]
#[global_allocator]
static ALLOCATOR: testkit::fuzz::CountingAllocator = testkit::fuzz::CountingAllocator;

pub use batch::{Batch, Position};
pub use checkpoint::Checkpoint;
pub use error::Error;
pub use folder::{Folder, Objects};
pub use manifest::{Fence, Log, Manifest};
pub use reader::Reader;
pub use takeover::{Successor, take_over};
pub use writer::Writer;

use std::time::Duration;

/// How long a writer may serve reads after the start of a successful [`Writer::confirm`].
pub const LEASE: Duration = Duration::from_secs(1);
/// How long after its [`Fence`] a successor must wait before it writes: the lease, and 10% for clock drift.
pub const TAKEOVER_DELAY: Duration = Duration::from_millis(1100);
