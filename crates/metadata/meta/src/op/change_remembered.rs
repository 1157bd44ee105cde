//! Applies a recursive change of mode, owner, group or ACL to remembered rights.
//!
//! Records that the caller may not change are skipped, because an error would name an entry that no listing shows.

use crate::access::AccessChange;
use crate::op::NOTHING;
use crate::op::set_attribute::MAX_RECURSIVE_INODES;
use crate::permission::Caller;
use crate::reject::Reject;
use crate::rights::table::record;
use crate::rights::{Remembered, RightsTable, TableHolder, TableId, remembered, remembered_below, rights_table};
use crate::step::{Outcome, Step};
use crate::store::StoreError;
use crate::walk::{OpError, ResolvedInode};
use types::Name;

/// Changes one page of a table, for a job.
pub(super) fn apply(step: &mut Step<'_, '_>, table: TableId, names: &[Name], change: &AccessChange) -> Outcome {
    let caller = step.caller;
    for name in names {
        if let Some(new) = record(step.read(), table, name)?.and_then(|rights| changed(caller, &rights, change)) {
            step.put_remembered(table, name, &new);
        }
    }
    lift_owner_only(step, caller, table, change)?;
    NOTHING
}

/// Fails if one entry cannot change all records below `targets`. The leader then runs the retry as a job.
pub(super) fn check_size(step: &Step<'_, '_>, targets: &[ResolvedInode]) -> Result<(), OpError> {
    let mut remaining = MAX_RECURSIVE_INODES;
    for target in targets.iter().filter(|target| target.inode.is_directory()) {
        let count = remembered_below(step.read(), target.inode.rights_table(), remaining)?;
        let grown = || Reject::Busy(format!("{} has grown too large for one recursive change; retry", target.path));
        remaining = remaining.checked_sub(count).ok_or_else(grown)?;
    }
    Ok(())
}

/// Changes all records below `targets`, which have passed [`check_size`].
pub(super) fn below(
    step: &mut Step<'_, '_>,
    caller: &Caller,
    targets: &[ResolvedInode],
    change: &AccessChange,
) -> Result<(), StoreError> {
    let directories = targets.iter().filter(|target| target.inode.is_directory());
    let mut pending: Vec<TableId> = directories.map(|target| target.inode.rights_table()).collect();
    while let Some(table) = pending.pop() {
        if rights_table(step.read(), table)?.is_none() {
            continue;
        }
        for (name, rights) in remembered(step.read(), table, None, MAX_RECURSIVE_INODES)? {
            if let Some(new) = changed(caller, &rights, change) {
                step.put_remembered(table, &name, &new);
            }
            pending.extend(rights.table);
        }
        lift_owner_only(step, caller, table, change)?;
    }
    Ok(())
}

/// Returns the record after the change, or `None` if the change is refused.
fn changed(caller: &Caller, rights: &Remembered, change: &AccessChange) -> Option<Remembered> {
    let access = change.apply(caller, &rights.access, rights.is_directory, change.path()).ok()?;
    // The store has not seen this change, so a load must not copy the old rights from it.
    (access != rights.access).then_some(Remembered { access, follows_store: false, ..*rights })
}

/// Ends owner-only loading when the directory's owner has given all its entries a mode again.
fn lift_owner_only(
    step: &mut Step<'_, '_>,
    caller: &Caller,
    table: TableId,
    change: &AccessChange,
) -> Result<(), StoreError> {
    let sets_mode = matches!(change, AccessChange::Attributes(op) if op.mode.is_some());
    let Some(header) = rights_table(step.read(), table)?.filter(|header| header.is_owner_only && sets_mode) else {
        return Ok(());
    };
    let owner = match &header.holder {
        TableHolder::Loaded(inode) => step.locate(*inode)?.map(|resolved| resolved.last().inode.owner.clone()),
        TableHolder::Forgotten(parent, name) => record(step.read(), *parent, name)?.map(|rights| rights.access.owner),
    };
    if caller.superuser || owner.as_ref() == Some(&caller.user) {
        step.put_table(table, &RightsTable { is_owner_only: false, ..header })?;
    }
    Ok(())
}
