//! The record and the log entries of attached databases and followed tables. No table's metadata is stored.

use crate::key::StateKey;
use crate::permission::Caller;
use crate::record::Record;
use crate::store::{Family, Read, StoreError};
use crate::txn::fetch;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use types::InodeId;

/// Proposed only from [`crate::LEVEL_TABLES`]. Ids: 0.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum TableOp {
    /// Replaces the address and options if the same database is attached under this name.
    Attach { name: String, attachment: Attachment },
    /// Also removes the rules of the database's tables.
    Detach(String),
    /// Adds or replaces the caller's rule for a table.
    Follow(FollowSpec),
    /// Removes the caller's rule. A superuser who has none removes those of all users.
    Unfollow(TableName),
    /// Replaces the pins of a rule.
    SetPins { rule: FollowId, inodes: BTreeSet<InodeId> },
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Warehouse {
    pub attachments: BTreeMap<String, Attachment>,
    pub rules: BTreeMap<FollowId, FollowRule>,
    pub last_id: FollowId,
}

impl Record for Warehouse {
    const VERSION: u8 = 1;
    const WHAT: &'static str = "attached databases";
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Attachment {
    pub kind: String,
    pub address: String,
    /// The database's name in the catalog.
    pub database: String,
    pub options: BTreeMap<String, String>,
    /// Encrypted by the master. This crate cannot decrypt them.
    pub secrets: BTreeMap<String, Vec<u8>>,
}

/// A rule gets a new id whenever it is replaced.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
pub struct FollowId(pub u64);

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct FollowRule {
    pub spec: FollowSpec,
    pub owner: Caller,
    /// The pins that end with this rule, unless another rule has them too. Never includes a pin that a user has set.
    pub pins: BTreeSet<InodeId>,
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct FollowSpec {
    pub query: TableQuery,
    pub replicas: u32,
    pub pin: bool,
    pub interval_ms: u64,
    pub priority: i32,
    pub bytes_per_second: Option<u64>,
}

/// A table and a choice of its partitions.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct TableQuery {
    pub name: TableName,
    pub filters: Vec<String>,
    pub latest: Option<u32>,
    pub rank_columns: Vec<String>,
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct TableName {
    /// Without an attached database, `table` is a path or a URI.
    pub database: Option<String>,
    pub table: String,
}

impl fmt::Display for TableName {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.database {
            Some(database) => write!(out, "{database}.{}", self.table),
            None => out.write_str(&self.table),
        }
    }
}

impl Warehouse {
    /// Returns the pins of all rules.
    pub fn held_pins(&self) -> BTreeSet<InodeId> {
        self.rules.values().flat_map(|rule| &rule.pins).copied().collect()
    }

    pub fn attachment(&self, name: &str) -> Result<&Attachment, crate::Reject> {
        let missing = || crate::Reject::Refused(format!("no database is attached as {name}; see `goosefs table ls`"));
        self.attachments.get(name).ok_or_else(missing)
    }
}

pub fn warehouse(read: &dyn Read) -> Result<Warehouse, StoreError> {
    Ok(fetch(read, Family::State, StateKey::Warehouse)?.unwrap_or_default())
}
