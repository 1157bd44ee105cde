//! Value types shared by all crates: ids, paths, principals, permissions, write types, times and error kinds.
//!
//! Constructors validate their input. This crate does no IO, reads no clock and knows no wire or database format.

#![cfg_attr(not(test), deny(clippy::disallowed_methods))]

mod acl;
mod activity;
mod backoff;
mod clock;
pub mod crc;
mod endpoint;
mod error;
mod fingerprint;
mod freshness;
#[cfg(test)]
mod fuzz;
#[doc(hidden)]
pub mod history;
mod host_mount;
mod id;
mod path;
mod policy;
mod principal;
mod printable;
mod quirk;
mod rate;
mod reason;
mod recent;
mod rng;
mod sample;
mod secret;
mod size;
mod text;
mod time;
mod timings;
mod usage;
mod user_table;

#[cfg(test)]
#[global_allocator]
static ALLOCATOR: testkit::fuzz::CountingAllocator = testkit::fuzz::CountingAllocator;

pub use acl::{Acl, AclAction, AclChange, AclEntry, AclError, AclScope, AclTag};
#[doc(hidden)]
pub use activity::{Activity, ActivityRow, ActivityTable};
pub use backoff::Backoff;
pub use clock::{Clock, Entropy};
pub use endpoint::Endpoint;
pub use error::{ErrorKind, remedy, sentence};
pub use fingerprint::Fingerprint;
pub use freshness::FreshnessPolicy;
pub use host_mount::{HostMount, LOST_FOUND};
pub use id::{
    Attempt, BlockId, ClusterId, ContainerId, DirIndex, FileId, Incarnation, InodeId, IntentId, LoadId, LogIndex,
    MountId, OperationId, Ordinal, SessionEpoch, Term, WorkerId,
};
pub use path::{GfsPath, JOB_PATHS_MAX, MAX_DEPTH, MAX_NAME_BYTES, MAX_PATH_BYTES, Name, PathError};
pub use policy::{CachePolicy, CacheShare, ChecksumKind, LoadMetadata, PersistenceState, ReadPolicy, WriteType};
pub use principal::{Mode, Principal, Proof, Right};
pub use printable::{printable, shell_word};
pub use quirk::{Quirk, Quirks};
pub use rate::{Pacer, RateKind};
pub use reason::Reason;
pub use recent::RecentMap;
pub use rng::SeededRng;
pub use sample::{Sample, SampleKind};
pub use secret::Secret;
pub use size::{PACKED_BYTES_MAX, disk_reserve_bytes, signed_size, size};
pub use text::Text;
pub use time::{AgeMs, Monotonic, UnixMs};
pub use timings::{Histogram, Timings};
pub use usage::{Usage, UsageMeter, describe_removal};
pub use user_table::{FormerMembers, UserTable};
