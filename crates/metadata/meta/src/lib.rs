//! The namespace: a deterministic state machine over a key-value store, and its read operations.
//!
//! Defines every record and journal entry. The same state and entry give the same outcome on every replica and in every
//! replay, so this crate uses no IO, clock or randomness. It reads through [`Read`] and writes into [`Changes`], which
//! the caller commits together with the applied index.

#![cfg_attr(not(test), deny(clippy::disallowed_methods))]

mod access;
mod access_keys;
mod access_tracking;
mod active_sync;
mod appends;
mod audit;
mod backup_name;
mod capabilities;
mod clock;
mod commits;
mod compat;
mod credentials;
mod decode_cache;
mod effect;
mod entry;
mod extension;
mod feature;
mod fence;
mod freshness;
mod index;
mod invariants;
mod job;
mod key;
mod leaderships;
mod limits;
mod lock;
mod namespace;
mod native;
mod objects;
mod op;
mod outcomes;
mod permission;
mod pinners;
mod placeholder;
mod read;
mod record;
mod reject;
mod retention;
mod rights;
mod savings;
mod seek;
mod session;
mod step;
mod store;
mod store_overlap;
mod store_time;
mod stored_directories;
mod suspended;
mod system;
mod tables;
mod token_index;
mod tree;
mod ttl;
mod txn;
mod users;
mod walk;
mod worker_orders;

#[cfg(test)]
mod tests;

#[cfg(test)]
#[global_allocator]
static ALLOCATOR: testkit::fuzz::CountingAllocator = testkit::fuzz::CountingAllocator;

pub use access::{Access, AccessChange, Creation, SetAcl, invalid_acl};
pub use access_keys::{AccessKey, AccessKeyOp, access_key, access_keys};
pub use access_tracking::{
    ACCESS_BITMAP_WORDS, AccessBit, RecentAccesses, is_reloadable, is_unchanged_since_load, tracking_periods,
};
pub use active_sync::*;
pub use appends::{base_of, successor};
#[cfg(any(test, feature = "test-support"))]
pub use audit::inject;
pub use audit::{Audit, Fault, Place};
pub use backup_name::{BACKUP_MODE, is_backup_name};
pub use capabilities::{RecordCapabilities, StoreCapabilities};
pub use clock::deletion_time;
pub use commits::commit_operation;
pub use credentials::{
    CredentialOp, Delegation, Revocable, RevokedCertificate, Token, TokenId, revoked_certificate, revoked_certificates,
    token, tokens,
};
pub use effect::{Applied, Done, Effect};
pub use entry::*;
pub use extension::{Extension, Headers, Retired};
pub use feature::Feature;
pub use fence::fenced_conflict;
pub use freshness::{FreshnessOp, LoadRange, NewNames};
pub use job::*;
pub use key::{
    Key, ROOT, ROOT_MOUNT, StateKey, container_key, edge_key, edge_range, inode_key, intent_key, mount_key, worker_key,
};
pub use leaderships::{BeginLeadership, leaderships};
pub use limits::{Limit, LimitScope, Limits, SetLimits, active_job_counts, limits};
pub use lock::{HeldLock, InodeLocks, Lock, LockKind, LockOwner, LockRange, check_lockable, locks, next_locks};
pub use namespace::{Namespace, RepairOutcome};
pub use native::*;
pub use objects::{ObjectChange, TAGS_XATTR};
pub use op::close_stream::{check_reaches_store, may_stream, reaches_store};
pub use op::pin::PINS_MAX;
pub use op::set_attribute::{MAX_RECURSIVE_INODES, StoreChange, attribute_keys, store_change};
pub use op::sync::has_new_attributes;
pub use permission::Caller;
pub use pinners::{Pinners, check_forced_free, pinners};
pub use placeholder::is_abandoned_placeholder;
pub use read::*;
pub use record::*;
pub use reject::Reject;
pub use retention::{AncestorAccess, Retention, placed_generation};
pub use rights::{
    FORGOTTEN_INODES_MAX, Grant, PendingLookup, Remembered, Review, RightsLimit, RightsOp, RightsTable, RightsUsage,
    TableId, has_inherited_rights, is_abandoned_table, is_remembered, is_small_tree, pending_lookup, remembered,
    remembered_below, rights_table, rights_tables, rights_usage, table_place,
};
pub use savings::{RecordUsage, Resolution, USAGE_NAMESPACES_MAX, UsageBucket, usage_history, usage_sequence};
pub use seek::entries_from;
pub use session::{Session, SessionId, SessionOp, session, sessions_of};
pub use store::{Change, Changes, Family, FamilyUsage, MemoryStore, Read, Store, StoreError, Usage};
pub use store_overlap::{may_be_same_bucket, path_below};
pub use store_time::StoreTime;
pub use suspended::{
    are_logins_suspended, count_suspended, is_access_key_suspended, is_token_suspended, is_ttl_suspended,
    suspended_access_keys, suspended_tokens,
};
pub use system::{SystemDirectory, is_reserved_name};
pub use tables::{Attachment, FollowId, FollowRule, FollowSpec, TableName, TableOp, TableQuery, Warehouse, warehouse};
pub use tree::*;
pub use ttl::*;
pub use txn::{KEYS_END, after as key_after, for_each_between};
pub use users::{UserOp, user_table};
pub use walk::{INNER_WRITE_TYPE, Resolved, ResolvedInode, resolve};
pub use worker_orders::{Drain, OrderChange, Orders, Shutdown, WorkerOp, WorkerOrders, worker_orders};

#[doc(hidden)]
pub use compat::*;
