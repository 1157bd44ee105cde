//! The groups and disabled users that the cluster itself records.

use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The journaled groups and disabled users. Every master and worker holds a copy in memory.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct UserTable {
    /// Identifies the contents. It is 0 until the first change.
    pub version: u64,
    pub groups: BTreeSet<String>,
    /// The users who have left each group, including removed groups. Their jobs and TTL rules may still record it.
    pub former_members: BTreeMap<String, FormerMembers>,
    /// The groups of each user, in the order of joining.
    pub memberships: BTreeMap<String, Vec<String>>,
    pub disabled: BTreeSet<String>,
}

/// The users who have left a journaled group.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum FormerMembers {
    Named(BTreeSet<String>),
    /// The names were dropped from a full table, so every user counts as a former member.
    Unknown,
}

impl UserTable {
    pub fn groups_of(&self, user: &str) -> &[String] {
        self.memberships.get(user).map(Vec::as_slice).unwrap_or_default()
    }

    /// Appends the journaled groups of `user` to those from another source.
    pub fn unite(&self, user: &str, mut groups: Vec<String>) -> Vec<String> {
        for group in self.groups_of(user) {
            if !groups.contains(group) {
                groups.push(group.clone());
            }
        }
        groups
    }

    /// Returns whether `user` may have been removed from the journaled group of this name.
    pub fn may_have_left(&self, user: &str, group: &str) -> bool {
        self.former_members.get(group).is_some_and(|former| match former {
            FormerMembers::Named(users) => users.contains(user),
            FormerMembers::Unknown => true,
        })
    }

    pub fn is_disabled(&self, user: &str) -> bool {
        self.disabled.contains(user)
    }

    /// Fails with the message for the client if `user` is disabled.
    pub fn check_enabled(&self, user: &str) -> Result<(), String> {
        if self.is_disabled(user) {
            return Err(format!("the user {user} is disabled; a superuser can undo that with `goosefs user enable`"));
        }
        Ok(())
    }
}
