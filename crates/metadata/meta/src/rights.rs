//! Rights that outlive their inodes. See `design/sharing.md`.
//!
//! A directory can have a table with the rights of its forgotten entries, by name. A forgotten directory's own record
//! points to its table, so the tables form a tree that hangs off the loaded inodes, and moves with them.
//!
//! Invariants:
//! - A table has a header exactly while it has records or is owner-only, and all counts are exact.
//! - No name has both an inode and a record.

pub(crate) mod check;
mod forget;
mod grant;
pub(crate) mod inherit;
mod parents;
mod priority;
pub(crate) mod table;

pub use forget::{FORGOTTEN_INODES_MAX, is_small_tree};
pub use grant::Grant;
pub use inherit::has_inherited_rights;
pub(crate) use priority::Priority;
pub use table::{
    is_abandoned_table, is_remembered, pending_lookup, remembered, remembered_below, rights_table, rights_tables,
    rights_usage, table_place,
};

use crate::access::{Access, AccessChange};
use crate::entry::Op;
use crate::freshness::FreshnessOp;
use crate::record::{Inode, Record};
use serde::{Deserialize, Serialize};
use std::time::Duration;
use types::{GfsPath, InodeId, Name, UnixMs};

/// Identifies a table. It is the id of the inode that the directory had when it first needed one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct TableId(pub u64);

/// The rights of a forgotten entry.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Remembered {
    pub access: Access,
    pub is_directory: bool,
    /// As [`crate::Extension::follows_store`].
    pub follows_store: bool,
    /// The rights that are remembered below this entry.
    pub table: Option<TableId>,
    /// When the entry was forgotten, or was last found in the store.
    pub since: UnixMs,
    /// A user dropped a private entry whose object may still exist. A request that looked the name up before that must
    /// not create it, because that would end these rights.
    pub needs_lookup: bool,
}

/// The header of a table.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RightsTable {
    pub(crate) holder: TableHolder,
    pub entries: u64,
    /// The highest priority that any of its records has had.
    pub(crate) priority: Priority,
    /// The rights of a private entry were lost, so entries without a record are loaded for their owner only.
    pub is_owner_only: bool,
}

/// The directory that a table belongs to. A table whose holder is gone is garbage.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum TableHolder {
    Loaded(InodeId),
    Forgotten(TableId, Name),
}

/// The totals of all tables, and their limit.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct RightsUsage {
    pub entries: u64,
    pub owner_only_tables: u64,
    pub limit: RightsLimit,
}

/// The leader's settings, journaled so that all replicas decide alike.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RightsLimit {
    pub entries: u64,
    /// Permissions are enabled. Otherwise no directory becomes owner-only.
    pub is_enforced: bool,
}

/// The default decides how entries are applied, so it must never change.
impl Default for RightsLimit {
    fn default() -> RightsLimit {
        RightsLimit { entries: 1_000_000, is_enforced: true }
    }
}

/// Proposed only from [`crate::LEVEL_TEAMS`] on. Add new variants at the end. Ids: 0.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum RightsOp {
    SetLimit(RightsLimit),
    /// Forgets files and empty directories below `top`, if the caller may forget the whole tree.
    Forget {
        top: GfsPath,
        inodes: Vec<InodeId>,
    },
    /// Ends or renews old records, unless their directory no longer has the store key `key`.
    Review {
        table: TableId,
        key: String,
        reviews: Vec<Review>,
    },
    /// Drops one page of a table.
    Clear(TableId),
    /// Applies a recursive change to those of the records that the caller may change.
    Change {
        table: TableId,
        names: Vec<Name>,
        change: AccessChange,
    },
    /// Sets the rights of the top directory of a grant.
    Grant(Grant),
    /// Makes entries of a granted directory inherit its rights.
    Inherit {
        directory: InodeId,
        inodes: Vec<InodeId>,
    },
    /// Clears [`Remembered::needs_lookup`], because the store lacks the name.
    ConfirmAbsent(PendingLookup),
}

/// Identifies a record that has [`Remembered::needs_lookup`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PendingLookup {
    pub table: TableId,
    pub name: Name,
    /// As [`Review::since`].
    pub since: UnixMs,
}

/// The result of looking up a remembered name in the store.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Review {
    pub name: Name,
    /// [`Remembered::since`] before the lookup. A record that was written since then is not affected.
    pub since: UnixMs,
    pub is_absent: bool,
}

impl From<RightsOp> for Op {
    fn from(op: RightsOp) -> Op {
        Op::Freshness(FreshnessOp::Rights(Box::new(op)))
    }
}

impl Remembered {
    pub fn is_older_than(&self, age: Duration, now: UnixMs) -> bool {
        u128::try_from(now.0.saturating_sub(self.since.0)).is_ok_and(|elapsed_ms| elapsed_ms >= age.as_millis())
    }
}

impl Inode {
    /// Returns the id of the table for this directory's forgotten entries. The table need not exist.
    pub fn rights_table(&self) -> TableId {
        self.extension().rights_table.unwrap_or(TableId(self.id.0))
    }
}

impl Record for Remembered {
    const VERSION: u8 = 1;
    const WHAT: &'static str = "remembered rights";
}

impl Record for RightsTable {
    const VERSION: u8 = 1;
    const WHAT: &'static str = "rights table";
}

impl Record for RightsUsage {
    const VERSION: u8 = 1;
    const WHAT: &'static str = "rights usage";
}
