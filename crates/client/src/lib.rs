//! The Rust client of GooseFS.
//!
//! [`FileSystem`] provides metadata operations, which are retried across leader changes, and opens a [`Reader`] or
//! [`Writer`] for file data. The client caches no file data or metadata, except the names in recent listings, which
//! drive prefetch. It never modifies an under store directly. The [`files`] module adds overwrites, paged listings
//! and POSIX attributes.
//!
//! Method documentation lists errors by their [`Error::kind`] or variant.
//!
//! # Example
//!
//! ```no_run
#![doc = include_str!("../examples/write_and_read.rs")]
//! ```

mod cluster;
mod compat;
mod config;
mod error;
mod file_system;
pub mod files;
#[doc(hidden)]
pub mod guard;
pub mod jobs;
mod op;
mod options;
mod proxy;
mod read;
#[doc(hidden)]
pub mod read_ahead;
#[doc(hidden)]
pub mod recheck;
#[doc(hidden)]
pub mod resumable;
mod status;
#[doc(hidden)]
pub mod store_map;
mod transport;
mod units;
mod write;

#[cfg(test)]
#[global_allocator]
static ALLOCATOR: testkit::fuzz::CountingAllocator = testkit::fuzz::CountingAllocator;

pub use cluster::master_transport::MasterTransport;
pub use config::{Auth, ClientConfig};
pub use election::ZooKeeper;
pub use error::Error;
pub use file_system::FileSystem;
pub use op::access_keys::AccessKeySecret;
pub use op::batch::PathResult;
pub use op::cluster::{LostStorage, MetricValue, Mount};
pub use op::credentials::{Revocation, RevokedCertificate, TokenInfo};
pub use op::delegation::DelegationToken;
pub use op::free::Free;
pub use op::freshness::{CheckConsistency, SuspendedRules};
pub use op::identity::CallerIdentity;
pub use op::load::{CachedBlock, Loaded};
pub use op::make_directory::MakeDirectory;
pub use op::namespace::{NamespaceChange, NewNamespace};
pub use op::quirks::StoreQuirks;
pub use op::rates::RateStatus;
pub use op::remove::Remove;
pub use op::rights::{RememberedRights, Team};
pub use op::set_attributes::SetAttributes;
pub use op::status::Freshness;
pub use op::users::{UserHolding, UserInfo};
pub use options::ClientOptions;
pub use proto::admin::AccessKey;
pub use proto::admin::ForgetWorkerResponse as ForgottenWorkers;
pub use proto::admin::{
    AuditFinding, AuditMetadataResponse as AuditReport, BackupResponse as Backup, CacheReportResponse as CacheReport,
    DamagedFile, LeftBlocks, MasterInfoResponse as MasterInfo, MetadataReportResponse as MetadataReport, Namespace,
    NamespaceUse, QuarantinedFile, ReloadSettingsResponse as ReloadedSettings, SkippedKeysResponse as SkippedKeys,
    StorageDirectory,
};
pub use proto::admin::{DrainProgress, WorkerDetails, WorkerPhase};
pub use proto::admin::{FailedPersist, FailedPersistsResponse as FailedPersists, SettingWarning, StoreFailure};
pub use proto::admin::{Inconsistency, SyncPoint, TtlAction, TtlRule};
pub use proto::admin::{Leftover, TreeOperation};
pub use proto::admin::{SavingsResponse as Savings, SavingsRow};
#[doc(hidden)]
pub use read::Integrity;
pub use read::fallback::StoreAccess;
pub use read::{ReadRetry, Reader};
pub use rpc::security::{
    CertificateFiles, ConfigError as SecurityError, Security, SecurityConfig, TlsMode, TokenSource,
};
pub use status::{BlockStatus, FileStatus, Location, WorkerState, WorkerStatus};
pub use transport::{LocalCopy, VerifiedCopy};
pub use write::{WriteOptions, Writer};

#[doc(hidden)]
pub use compat::*;

/// The result of a client operation.
pub type Result<T> = std::result::Result<T, Error>;
