//! The record and the log entries of journaled groups and disabled users.

use crate::key::StateKey;
use crate::record::Record;
use crate::store::{Family, Read, StoreError};
use crate::txn::fetch;
use serde::{Deserialize, Serialize};
use types::UserTable;

impl Record for UserTable {
    const VERSION: u8 = 1;
    const WHAT: &'static str = "user table";
}

/// Proposed only from [`crate::LEVEL_TEAMS`]. Ids: 0.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum UserOp {
    /// Also creates the group if it does not exist.
    AddMembers {
        group: String,
        users: Vec<String>,
    },
    RemoveMembers {
        group: String,
        users: Vec<String>,
    },
    RemoveGroup(String),
    /// Also cancels the user's jobs, ends the user's sessions and releases the user's locks.
    Disable(String),
    Enable(String),
}

pub fn user_table(read: &dyn Read) -> Result<UserTable, StoreError> {
    Ok(fetch(read, Family::State, StateKey::Users)?.unwrap_or_default())
}
