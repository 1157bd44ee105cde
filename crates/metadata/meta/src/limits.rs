//! The record of the limits of users, namespaces and the cluster (`docs/reference/fair-shares.md`).

use crate::job::{job, job_table};
use crate::key::StateKey;
use crate::permission::Caller;
use crate::record::Record;
use crate::store::{Family, Read, StoreError};
use crate::txn::fetch;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use types::MountId;

/// A user's share of the job queue, unless a limit is set.
const DEFAULT_USER_JOBS: u64 = 64;

/// A resource that can be limited.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum Limit {
    /// Bytes that workers cannot evict.
    Unevictable,
    /// Queued and running jobs.
    Jobs,
    /// Bytes per second between clients and workers.
    Bandwidth,
    /// Client requests per second.
    Requests,
    /// Bytes per second to and from the under store.
    StoreBandwidth,
    /// Under-store requests per second.
    StoreRequests,
}

impl Limit {
    pub const ALL: &[Limit] = &[
        Limit::Unevictable,
        Limit::Jobs,
        Limit::Bandwidth,
        Limit::Requests,
        Limit::StoreBandwidth,
        Limit::StoreRequests,
    ];

    /// Returns the name on the wire, which is also the flag of `goosefs limit set`.
    pub fn name(self) -> &'static str {
        match self {
            Limit::Unevictable => "unevictable",
            Limit::Jobs => "jobs",
            Limit::Bandwidth => "bandwidth",
            Limit::Requests => "requests",
            Limit::StoreBandwidth => "store-bandwidth",
            Limit::StoreRequests => "store-requests",
        }
    }

    pub fn is_rate(self) -> bool {
        !matches!(self, Limit::Unevictable | Limit::Jobs)
    }

    pub fn applies_to(self, scope: &LimitScope) -> bool {
        match scope {
            LimitScope::Cluster => self.is_rate(),
            LimitScope::DefaultUser | LimitScope::User(_) => !self.is_rate(),
            LimitScope::Namespace(_) => self != Limit::Jobs,
        }
    }
}

/// The subject of a limit.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum LimitScope {
    Cluster,
    /// Each user who is not a superuser and has no such limit of their own.
    DefaultUser,
    User(String),
    Namespace(MountId),
}

/// All limits that are set.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Limits {
    /// No scope is empty. May include namespaces that have since been deleted.
    pub scopes: BTreeMap<LimitScope, BTreeMap<Limit, u64>>,
}

impl Limits {
    pub fn get(&self, scope: &LimitScope, limit: Limit) -> Option<u64> {
        self.scopes.get(scope)?.get(&limit).copied()
    }

    /// Returns the limit of a user who has none of their own and is not a superuser.
    pub fn user_default(&self, limit: Limit) -> Option<u64> {
        self.get(&LimitScope::DefaultUser, limit).or((limit == Limit::Jobs).then_some(DEFAULT_USER_JOBS))
    }

    /// Returns the limit in force for a user.
    pub fn of_user(&self, user: &Caller, limit: Limit) -> Option<u64> {
        let own = self.get(&LimitScope::User(user.user.to_string()), limit);
        own.or(self.user_default(limit).filter(|_| !user.superuser))
    }

    /// Returns whether any scope has set `limit`.
    pub fn has_any(&self, limit: Limit) -> bool {
        self.scopes.values().any(|values| values.contains_key(&limit))
    }
}

impl Record for Limits {
    const VERSION: u8 = 1;
    const WHAT: &'static str = "limits";
}

/// Changes some limits of one scope. From [`crate::LEVEL_TEAMS`]. Ids: 0.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SetLimits {
    pub scope: LimitScope,
    /// `None` lifts the limit.
    pub changes: Vec<(Limit, Option<u64>)>,
}

pub fn limits(read: &dyn Read) -> Result<Limits, StoreError> {
    Ok(fetch(read, Family::State, StateKey::Limits)?.unwrap_or_default())
}

/// Returns the number of each user's queued and running jobs. Cost: one lookup per job.
pub fn active_job_counts(read: &dyn Read) -> Result<BTreeMap<String, u64>, StoreError> {
    let mut counts = BTreeMap::new();
    for row in job_table(read)?.active.iter().filter(|row| !row.automatic) {
        if let Some(job) = job(read, row.id)? {
            *counts.entry(job.submitter.user.to_string()).or_insert(0) += 1;
        }
    }
    Ok(counts)
}
