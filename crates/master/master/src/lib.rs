//! The master: serves the namespace, replicates its log, and tracks workers and block locations.
//!
//! This crate assembles the `master-*` crates into a server, and into a harness for the simulator. A request enters
//! through `master-service`, which decodes it, and `master-fs`, which implements file-system operations. Mutations go
//! through `master-driver` (threads and timers) to [`core::Core`], a state machine without IO. ARCHITECTURE.md shows
//! all layers.
//!
//! The master never transfers block data, and acknowledges a mutation only after its entry is durable and applied.

#[cfg(feature = "test-support")]
mod compat;
#[cfg(feature = "test-support")]
pub mod harness;
mod server;

#[cfg(test)]
#[global_allocator]
static ALLOCATOR: testkit::fuzz::CountingAllocator = testkit::fuzz::CountingAllocator;

pub use master_admin::backup::{Restored, format_from_backup};
pub use master_admin::format::{format, format_to_join};
pub use master_admin::format_shared::SharedFormat;
pub use master_admin::fsck::{Altered, AlteredRecord, Finding, Fsck};
pub use master_admin::migrate::{Migration, migrate_to_raft};
pub use master_admin::read_journal::{JournalFilter, JournalLine, read_journal};
pub use master_admin::repair::{RepairedMetastore, repair_metastore};
pub use master_core as core;
pub use master_ha::Ended;
pub use master_shared::change_counter::ChangeCounter;
pub use master_shared::config::prices::Prices;
pub use master_shared::config::reuse::ReuseWindows;
pub use master_shared::config::ui::{Doctor, DoctorFinding, ShownSetting, UiConfig};
pub use master_shared::config::{AuditLogConfig, GroupConfig, JournalStore, MasterConfig, Metastore, ZooKeeperMode};
pub use master_shared::config::{ExpiryConfig, WalkConfig};
pub use master_shared::error::Error;
pub use master_shared::workers::locations;
pub use master_ui::without_userinfo;
pub use server::Master;
pub use server::unfinished::UnfinishedChange;
pub use store::{CacheConfig, Eviction};

#[cfg(feature = "test-support")]
#[doc(hidden)]
pub use compat::*;
