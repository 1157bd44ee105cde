//! Online metadata backups, and restoring them into a new cluster (design/recovery.md).

pub mod archive;
mod inventory;
mod open_files;
mod restore;
mod write;

pub use restore::{Restored, format_from_backup};
pub use write::{Backups, Destination};
#[cfg(feature = "test-support")]
pub use {restore::close_pending_operations, write::is_excluded};
