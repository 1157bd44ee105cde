//! The master: serves the namespace, replicates its log, and tracks workers and block locations.
//!
//! A request enters through `service`, which decodes it, and `fs`, which implements file-system operations. Mutations
//! go through `driver` (threads and timers) to [`core::Core`], a state machine without IO. `ha` connects the masters,
//! `workers` tracks the workers, `ufs` accesses under stores, `admin` holds the operator tools, `ui` the web pages, and
//! `server` assembles them.
//!
//! The master never transfers block data, and acknowledges a mutation only after its entry is durable and applied.

mod active_sync;
mod admin;
mod audit_log;
mod authentication;
mod background;
mod compat;
mod config;
pub mod core;
mod damage;
mod driver;
mod error;
mod freshness;
mod fs;
mod ha;
#[cfg(feature = "test-support")]
pub mod harness;
mod jobs;
mod ledger;
mod level;
mod metrics;
mod monitoring;
mod savings;
mod server;
mod service;
mod sessions;
mod shared;
mod storage;
mod store_uploads;
mod ttl;
mod ufs;
mod ui;
mod workers;

#[cfg(test)]
#[global_allocator]
static ALLOCATOR: testkit::fuzz::CountingAllocator = testkit::fuzz::CountingAllocator;

pub use admin::backup::{Restored, format_from_backup};
pub use admin::format::{format, format_to_join};
pub use admin::format_shared::SharedFormat;
pub use admin::fsck::{Altered, AlteredRecord, Finding, Fsck};
pub use admin::migrate::{Migration, migrate_to_raft};
pub use admin::read_journal::{JournalFilter, JournalLine, read_journal};
pub use admin::repair::{RepairedMetastore, repair_metastore};
pub use config::prices::Prices;
pub use config::ui::{Doctor, DoctorFinding, ShownSetting, UiConfig};
pub use config::{AuditLogConfig, GroupConfig, JournalStore, MasterConfig, Metastore, ZooKeeperMode};
pub use config::{ExpiryConfig, WalkConfig};
pub use error::Error;
pub use ha::Ended;
pub use server::Master;
pub use store::{CacheConfig, Eviction};
pub use ui::without_userinfo;

#[cfg(feature = "test-support")]
#[doc(hidden)]
pub use compat::*;
