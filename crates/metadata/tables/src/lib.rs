//! Resolves Hive, Iceberg and Delta tables to the locations of their files.
//!
//! A [`Catalog`] or [`Table::at`] finds a table, and [`Table::resolve`] lists the partitions that a [`Selection`]
//! chooses. The crate keeps no state, and reads files only through the caller's [`Storage`].
//! See `design/prefetching.md`.

mod budget;
mod catalog;
mod delta;
mod error;
mod hive;
mod iceberg;
mod partition;
mod rest;
mod selection;
mod snapshot;
mod storage;
mod table;
mod value;

pub use catalog::{Catalog, CatalogConfig, is_secret};
pub use error::{Error, Result};
pub use rest::AccessToken;
pub use selection::Selection;
pub use snapshot::{Partition, Snapshot};
pub use storage::{Entry, METADATA_BYTES_MAX, Storage};
pub use table::Table;

#[cfg(test)]
#[global_allocator]
static ALLOCATOR: testkit::fuzz::CountingAllocator = testkit::fuzz::CountingAllocator;
