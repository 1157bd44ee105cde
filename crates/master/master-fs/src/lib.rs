//! File-system operations, independent of the wire protocol.
//!
//! [`FileSystem`] serves reads from the published state, loads missing metadata from under stores, and submits
//! mutations to the core. It uses no protobuf types, so every service can share it.

mod attributes;
pub mod broken_writes;
pub mod capabilities;
mod clock;
mod cursor;
mod forget;
mod free;
pub mod freshness;
mod grant;
mod list;
mod locks;
mod lookup;
pub mod mounts;
mod native;
mod objects;
mod pages;
mod pin;
mod prepare;
mod protected;
mod remembered;
mod remove;
mod rename;
mod restricted;
pub mod root_settings;
mod sessions;
mod status;
mod steady;
mod sticky;
mod store_keys;
pub mod store_uploads;
mod unpersisted;
mod waits;
pub mod walk;

pub use crate::freshness::{Freshness, SyncTimes};
pub use list::Listing;
pub use locks::{LockOutcome, LockedFile};
pub use master_shared::level::Order;
pub use native::CommitSession;
pub use objects::ObjectKey;
pub use pages::{EntryPage, PageQuery, SummaryStep};
pub use prepare::MutationKind;
pub use status::ObjectRead;

use master_driver::Handle;
use master_shared::Shared;
use master_shared::error::Error;
use master_ufs::stores::Stores;
use meta::{Caller, Done, Op};
use std::sync::Arc;
use std::time::Duration;
use types::{GfsPath, OperationId, Principal};

/// Maximum attempts of an operation whose store lookup is invalidated, for example because a parent directory was
/// renamed meanwhile.
const MAX_LOOKUP_ATTEMPTS: usize = 4;
/// How often a request checks a condition that it waits for.
pub const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Maximum listing attempts for a directory that changes while it is listed.
pub const MAX_LIST_ATTEMPTS: usize = 8;

#[derive(Clone)]
pub struct FileSystem {
    pub handle: Handle,
    /// The times at which metadata was last compared with the under stores.
    pub checks: Arc<SyncTimes>,
    pub key: Arc<rpc::ClusterKey>,
    pub stores: Arc<Stores>,
}

impl FileSystem {
    pub fn shared(&self) -> &Arc<Shared> {
        &self.handle.shared
    }

    pub fn caller(&self, principal: &Principal) -> Caller {
        self.shared().authority.caller(principal)
    }

    /// Returns whether this operation has already taken effect. If so, a store lookup must not reject its retry.
    pub async fn has_run(&self, operation: Option<OperationId>) -> Result<bool, Error> {
        match operation {
            Some(operation) => self.handle.has_run(operation).await,
            None => Ok(false),
        }
    }

    pub async fn submit(&self, principal: &Principal, operation: Option<OperationId>, op: Op) -> Result<Done, Error> {
        self.handle.submit(principal, operation, op).await
    }

    /// Submits `op` unless its under-store lookup failed. Keeps the guard in `prepared` until the outcome is known.
    pub async fn submit_after<Guard>(
        &self,
        prepared: Result<Guard, Error>,
        principal: &Principal,
        operation: Option<OperationId>,
        op: Op,
    ) -> Result<Done, Error> {
        match prepared {
            Ok(_guard) => self.submit(principal, operation, op).await,
            Err(refusal) => self.handle.refuse(principal, operation, op, refusal).await,
        }
    }

    /// Submits an operation that creates `path`, after looking it up in the under store. Retries if a parent
    /// directory is renamed meanwhile.
    pub async fn submit_new(
        &self,
        principal: &Principal,
        operation: Option<OperationId>,
        path: &GfsPath,
        op: Op,
    ) -> Result<Done, Error> {
        let kind = match &op {
            Op::CreateDirectory(op) | Op::Native(meta::NativeOp::CreateDirectoryWith(op, _)) => {
                MutationKind::of_directory(op)
            }
            Op::CreateFile(op) | Op::CreateOfficialFile(op) => MutationKind::of_file(op),
            _ => MutationKind::CREATE,
        };
        self.submit_for(kind, principal, operation, path, op).await
    }

    async fn submit_for(
        &self,
        kind: MutationKind,
        principal: &Principal,
        operation: Option<OperationId>,
        path: &GfsPath,
        op: Op,
    ) -> Result<Done, Error> {
        for _ in 0..MAX_LOOKUP_ATTEMPTS {
            let prepared = self.prepare_for(kind, principal, operation, path).await;
            match self.submit_after(prepared, principal, operation, op.clone()).await {
                Err(Error::Moved) => {}
                other => return other,
            }
        }
        Err(Error::Moved)
    }
}

/// Fails unless the caller may add and remove entries of `directory`.
fn check_changeable(caller: &Caller, directory: &meta::ResolvedInode) -> Result<(), Error> {
    Ok(caller.check(types::Right::WRITE.and(types::Right::EXECUTE), &directory.inode, &directory.path)?)
}

/// Returns the delay before a persist in milliseconds, at least `minimum`. Returns `None` for a negative `wait_ms`,
/// which disables the automatic persist.
pub fn persist_delay(wait_ms: i64, minimum: Duration) -> Option<u64> {
    let minimum = u64::try_from(minimum.as_millis()).unwrap_or(u64::MAX);
    u64::try_from(wait_ms).ok().map(|wait| wait.max(minimum))
}

/// Returns the error for a directory that changed during each of [`MAX_LIST_ATTEMPTS`] listings.
pub fn changes_too_fast(path: &GfsPath) -> Error {
    meta::Reject::Busy(format!("Busy: {path} changes faster than its store can be listed; try again")).into()
}
