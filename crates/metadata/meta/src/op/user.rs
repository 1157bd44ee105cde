//! Changes groups, and disables and enables users.

use crate::key::StateKey;
use crate::op::{NOTHING, job, session};
use crate::record::Record;
use crate::reject::Reject;
use crate::step::{Outcome, Step};
use crate::store::Family;
use crate::users::UserOp;
use std::collections::BTreeSet;
use types::{FormerMembers, UserTable};

/// Every log entry of a user carries the user's groups.
const GROUPS_PER_USER_MAX: usize = 256;
/// The size up to which groups may grow the table, which must fit in one heartbeat.
const GROUP_BYTES_MAX: usize = 768 << 10;
/// The same for disabled users. It is higher, so that groups cannot prevent the disabling of a user.
const TABLE_BYTES_MAX: usize = 1 << 20;

pub(crate) fn apply(step: &mut Step<'_, '_>, op: &UserOp) -> Outcome {
    step.caller.check_superuser("manage users and groups")?;
    // Otherwise two superusers could disable each other at the same time.
    check_enabled(step, &step.caller.user)?;
    let mut table = UserTable::clone(&step.index.users);
    match op {
        UserOp::AddMembers { group, users } => add_members(&mut table, group, users)?,
        UserOp::RemoveMembers { group, users } => remove_members(&mut table, group, users)?,
        UserOp::RemoveGroup(group) => remove_group(&mut table, group)?,
        UserOp::Disable(user) => {
            if step.caller.user.as_str() == user.as_str() {
                return Err(Reject::Refused("you cannot disable yourself; ask another superuser".to_owned()).into());
            }
            table.disabled.insert(user.clone());
            check_size(&table, TABLE_BYTES_MAX)?;
            job::cancel_all_of(step, user)?;
            session::end_all_of(step, user)?;
        }
        UserOp::Enable(user) => {
            table.disabled.remove(user);
        }
    }
    if table != *step.index.users {
        // The wall time keeps a restored cluster from reusing a version that workers know from the lost history.
        table.version = table.version.saturating_add(1).max(step.wall.0.unsigned_abs());
        step.txn.put(Family::State, StateKey::Users, &table);
    }
    NOTHING
}

/// Fails if `user` is disabled, which may have happened since the leader admitted the request.
pub(super) fn check_enabled(step: &Step<'_, '_>, user: &str) -> Result<(), Reject> {
    step.index.users.check_enabled(user).map_err(Reject::UserDisabled)
}

fn add_members(table: &mut UserTable, group: &str, users: &[String]) -> Result<(), Reject> {
    table.groups.insert(group.to_owned());
    for user in users {
        let groups = table.memberships.entry(user.clone()).or_default();
        if !groups.iter().any(|name| name == group) {
            groups.push(group.to_owned());
        }
        if groups.len() > GROUPS_PER_USER_MAX {
            return Err(Reject::Refused(format!("{user} is already in {GROUPS_PER_USER_MAX} groups; leave one first")));
        }
    }
    forget_former_members_if_full(table);
    check_size(table, GROUP_BYTES_MAX)
}

fn remove_members(table: &mut UserTable, group: &str, users: &[String]) -> Result<(), Reject> {
    check_exists(table, group)?;
    if let Some(user) = users.iter().find(|user| !table.groups_of(user).iter().any(|name| name == group)) {
        return Err(Reject::Refused(format!("{user} is not in the cluster's group {group}; see `goosefs group ls`")));
    }
    for user in users {
        table.memberships.entry(user.clone()).or_default().retain(|name| name != group);
        let former = table.former_members.entry(group.to_owned());
        if let FormerMembers::Named(names) = former.or_insert(FormerMembers::Named(BTreeSet::new())) {
            names.insert(user.clone());
        }
    }
    table.memberships.retain(|_, groups| !groups.is_empty());
    forget_former_members_if_full(table);
    Ok(())
}

fn remove_group(table: &mut UserTable, group: &str) -> Result<(), Reject> {
    let memberships = table.memberships.iter().filter(|(_, groups)| groups.iter().any(|name| name == group));
    let members: Vec<String> = memberships.map(|(user, _)| user.clone()).collect();
    remove_members(table, group, &members)?;
    table.groups.remove(group);
    Ok(())
}

/// Keeps the names of former members from taking the space of current ones.
fn forget_former_members_if_full(table: &mut UserTable) {
    if table.encode().len() > GROUP_BYTES_MAX {
        table.former_members.values_mut().for_each(|former| *former = FormerMembers::Unknown);
    }
}

fn check_exists(table: &UserTable, group: &str) -> Result<(), Reject> {
    if table.groups.contains(group) {
        return Ok(());
    }
    Err(Reject::Refused(format!("the cluster has no group {group}; see `goosefs group ls`")))
}

fn check_size(table: &UserTable, bytes_max: usize) -> Result<(), Reject> {
    if table.encode().len() <= bytes_max {
        return Ok(());
    }
    Err(Reject::Refused(format!("the names of users and groups would exceed {bytes_max} bytes; remove some members")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memberships_are_limited_per_user_and_per_cluster() {
        let mut table = UserTable::default();
        for number in 0..=GROUPS_PER_USER_MAX {
            let added = add_members(&mut table, &format!("g{number}"), &["ann".to_owned()]);
            assert_eq!(added.is_ok(), number < GROUPS_PER_USER_MAX);
        }
        let users: Vec<String> = (0..4_000).map(|number| format!("{number:0>200}")).collect();
        assert!(add_members(&mut table, "all", &users[..3_000]).is_ok());
        assert!(add_members(&mut table, "all", &users).is_err());
    }

    #[test]
    fn former_members_are_named_until_the_table_is_full() {
        let mut table = UserTable::default();
        let users: Vec<String> = (0..3_000).map(|number| format!("{number:0>200}")).collect();
        add_members(&mut table, "old", &users).expect("they fit");
        remove_members(&mut table, "old", &users[..1]).expect("a member");
        assert!(table.may_have_left(&users[0], "old"));
        assert!(!table.may_have_left(&users[1], "old"));
        remove_group(&mut table, "old").expect("a group");
        assert!(table.may_have_left(&users[1], "old"));
        assert!(!table.may_have_left("ann", "old"));

        add_members(&mut table, "new", &users).expect("former members give up their space");
        assert!(table.may_have_left(&users[1], "old"));
        assert!(!table.may_have_left(&users[1], "new"));
    }
}
