//! Attaches databases, and changes the rules that follow tables together with their pins.

use crate::key::StateKey;
use crate::op::user::check_enabled;
use crate::op::{NOTHING, pin};
use crate::read::pins;
use crate::reject::Reject;
use crate::step::{Outcome, Step};
use crate::store::{Family, StoreError};
use crate::tables::{Attachment, FollowId, FollowRule, FollowSpec, TableName, TableOp, Warehouse, warehouse};
use crate::walk::OpError;
use std::collections::BTreeSet;
use types::InodeId;

const ATTACHMENTS_MAX: usize = 256;
const RULES_MAX: usize = 256;
/// Does not apply to superusers.
const RULES_PER_USER_MAX: usize = 64;

pub(crate) fn apply(step: &mut Step<'_, '_>, op: &TableOp) -> Outcome {
    let mut state = warehouse(step.read())?;
    let before = state.held_pins();
    match op {
        TableOp::Attach { name, attachment } => {
            step.caller.check_superuser("attach a database")?;
            attach(&mut state, name, attachment)?;
        }
        TableOp::Detach(name) => {
            step.caller.check_superuser("detach a database")?;
            state.attachment(name)?;
            state.attachments.remove(name);
            state.rules.retain(|_, rule| rule.spec.query.name.database.as_ref() != Some(name));
        }
        TableOp::Follow(spec) => follow(step, &mut state, spec)?,
        TableOp::Unfollow(name) => unfollow(step, &mut state, name)?,
        TableOp::SetPins { rule, inodes } => set_pins(step, &mut state, *rule, inodes)?,
    }
    let after = state.held_pins();
    pin::change(step, &(&after - &before), &(&before - &after))?;
    step.txn.put(Family::State, StateKey::Warehouse, &state);
    NOTHING
}

/// Takes a pin away from the rules, because a user has set or removed it.
pub(super) fn disown_pin(step: &mut Step<'_, '_>, inode: InodeId) -> Result<(), StoreError> {
    let mut state = warehouse(step.read())?;
    let mut was_held = false;
    for rule in state.rules.values_mut() {
        was_held |= rule.pins.remove(&inode);
    }
    if was_held {
        step.txn.put(Family::State, StateKey::Warehouse, &state);
    }
    Ok(())
}

fn attach(state: &mut Warehouse, name: &str, attachment: &Attachment) -> Result<(), Reject> {
    let replaced = state.attachments.insert(name.to_owned(), attachment.clone());
    if replaced.is_some_and(|old| old.kind != attachment.kind || old.database != attachment.database) {
        return Err(Reject::Refused(format!("another database is attached as {name}; choose a name with --db")));
    }
    if state.attachments.len() > ATTACHMENTS_MAX {
        return Err(Reject::Refused(format!("{ATTACHMENTS_MAX} databases are attached already; detach one first")));
    }
    Ok(())
}

fn follow(step: &Step<'_, '_>, state: &mut Warehouse, spec: &FollowSpec) -> Result<(), Reject> {
    check_enabled(step, &step.caller.user)?;
    if let Some(database) = &spec.query.name.database {
        state.attachment(database)?;
    }
    let replaced = remove_own(step, state, &spec.query.name);
    let own_count = state.rules.values().filter(|rule| rule.owner.user == step.caller.user).count();
    if state.rules.len() >= RULES_MAX || (own_count >= RULES_PER_USER_MAX && !step.caller.superuser) {
        return Err(Reject::Refused(format!(
            "a user can follow {RULES_PER_USER_MAX} tables, and a cluster {RULES_MAX}; use `goosefs table unfollow`"
        )));
    }
    let pins = replaced.filter(|_| spec.pin).map(|rule| rule.pins).unwrap_or_default();
    state.last_id.0 += 1;
    state.rules.insert(state.last_id, FollowRule { spec: spec.clone(), owner: step.caller.clone(), pins });
    Ok(())
}

fn unfollow(step: &Step<'_, '_>, state: &mut Warehouse, name: &TableName) -> Result<(), Reject> {
    let count = state.rules.len();
    if remove_own(step, state, name).is_none() && step.caller.superuser {
        state.rules.retain(|_, rule| rule.spec.query.name != *name);
    }
    if state.rules.len() == count {
        return Err(Reject::Refused(format!("you do not follow {name}; see `goosefs table ls`")));
    }
    Ok(())
}

fn remove_own(step: &Step<'_, '_>, state: &mut Warehouse, name: &TableName) -> Option<FollowRule> {
    let own = state.rules.iter().find(|(_, rule)| rule.owner.user == step.caller.user && rule.spec.query.name == *name);
    let id = *own?.0;
    state.rules.remove(&id)
}

fn set_pins(
    step: &Step<'_, '_>,
    state: &mut Warehouse,
    id: FollowId,
    inodes: &BTreeSet<InodeId>,
) -> Result<(), OpError> {
    let set_by_users = &pins(step.read())?.inodes - &state.held_pins();
    let rule = state.rules.get_mut(&id).filter(|rule| rule.owner.user == step.caller.user);
    let rule = rule.ok_or_else(|| Reject::Stale("the rule was replaced or removed".to_owned()))?;
    rule.pins.retain(|inode| inodes.contains(inode));
    for &inode in inodes.difference(&set_by_users) {
        if !rule.pins.contains(&inode)
            && let Some(resolved) = step.locate(inode)?
        {
            step.check_writer(resolved.last())?;
            rule.pins.insert(inode);
        }
    }
    Ok(())
}
