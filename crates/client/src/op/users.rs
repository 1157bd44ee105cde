//! Manages journaled groups and disabled users. Every call fails with Denied except for superusers.

use crate::{FileSystem, Result};
use proto::admin as wire;
use std::collections::BTreeMap;

/// The state of a user in the cluster.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct UserInfo {
    pub is_disabled: bool,
    pub is_superuser: bool,
    /// The groups of the leader's operating system, followed by the journaled ones.
    pub groups: Vec<String>,
    pub holdings: Vec<UserHolding>,
    /// The number of holdings that did not fit in the response.
    pub omitted_holdings: u64,
}

/// A credential, job, rule, session or lock of a user.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct UserHolding {
    /// `token`, `delegation token`, `access key`, `job`, `session`, `TTL rule` or `lock`.
    pub kind: String,
    /// An id or a path.
    pub name: String,
    pub detail: String,
}

impl FileSystem {
    /// Adds users to a group, which is created if it does not exist.
    pub async fn add_to_group(&self, group: &str, users: &[String]) -> Result<()> {
        self.shared.master.call("add to the group", group, self.group_request(group, users)).await.map(drop)
    }

    /// Removes users from a group. Errors: Precondition if one of them is not a member.
    pub async fn remove_from_group(&self, group: &str, users: &[String]) -> Result<()> {
        if users.is_empty() {
            return Ok(());
        }
        let request = wire::ChangeGroupRequest { remove: true, ..self.group_request(group, users) };
        self.shared.master.call("remove from the group", group, request).await.map(drop)
    }

    /// Removes a group with all its members. Errors: Precondition if it does not exist.
    pub async fn remove_group(&self, group: &str) -> Result<()> {
        let request = wire::ChangeGroupRequest { remove: true, ..self.group_request(group, &[]) };
        self.shared.master.call("remove the group", group, request).await.map(drop)
    }

    /// Returns the members of each journaled group.
    pub async fn group_members(&self) -> Result<BTreeMap<String, Vec<String>>> {
        let response = self.shared.master.call("list", "groups", wire::ListGroupsRequest {}).await?;
        Ok(response.groups.into_iter().map(|group| (group.name, group.users)).collect())
    }

    /// Suspends a user's credentials and deleting TTL rules, and ends the user's jobs, sessions and locks.
    ///
    /// Errors: Precondition for the caller, the servers' account and the users in `goosefs.security.superusers`.
    pub async fn disable_user(&self, user: &str) -> Result<()> {
        let request =
            wire::SetUserDisabledRequest { operation: self.new_operation(), user: user.into(), disabled: true };
        self.shared.master.call("disable", user, request).await.map(drop)
    }

    /// Puts the credentials and TTL rules of a disabled user back in force.
    pub async fn enable_user(&self, user: &str) -> Result<()> {
        let request =
            wire::SetUserDisabledRequest { operation: self.new_operation(), user: user.into(), disabled: false };
        self.shared.master.call("enable", user, request).await.map(drop)
    }

    /// Describes a user. Users need no registration, so any valid name has a description.
    pub async fn user_info(&self, user: &str) -> Result<UserInfo> {
        let response =
            self.shared.master.call("describe", user, wire::DescribeUserRequest { user: user.into() }).await?;
        let holding = |it: wire::UserHolding| UserHolding { kind: it.kind, name: it.name, detail: it.detail };
        Ok(UserInfo {
            is_disabled: response.disabled,
            is_superuser: response.superuser,
            groups: response.groups,
            holdings: response.holdings.into_iter().map(holding).collect(),
            omitted_holdings: response.omitted_holdings,
        })
    }

    fn group_request(&self, group: &str, users: &[String]) -> wire::ChangeGroupRequest {
        wire::ChangeGroupRequest {
            operation: self.new_operation(),
            group: group.into(),
            users: users.to_vec(),
            remove: false,
        }
    }
}
