//! Expires unused metadata that can be reloaded unchanged from the under store.
//!
//! The under store is not modified. The parent is no longer `loaded`, so a lookup or listing restores the entry.

use crate::access_tracking::{RecentAccesses, is_reloadable, is_unchanged_since_load, tracking_periods};
use crate::effect::Done;
use crate::entry::{Expire, LEVEL_EXPIRY};
use crate::reject::Reject;
use crate::rights::inherit::is_inherited;
use crate::rights::table::held_table;
use crate::step::{Outcome, Removal, Step};
use crate::walk::{OpError, Resolved};
use types::InodeId;

/// The maximum number of inodes that one entry checks.
const MAX_INODES_PER_ENTRY: usize = 1_000;

pub(crate) fn apply(step: &mut Step<'_, '_>, op: &Expire) -> Outcome {
    if step.counters.rules < LEVEL_EXPIRY {
        let reason = format!(
            "the cluster is at feature level {}, but metadata expiry requires {LEVEL_EXPIRY}",
            step.counters.rules
        );
        return Err(Reject::Refused(reason).into());
    }
    let periods = tracking_periods(step.txn)?;
    let mut accesses = RecentAccesses::new(&periods, step.age, op.unused_ms)
        .ok_or_else(|| Reject::Stale(format!("accesses have not been tracked for {} ms yet", op.unused_ms)))?;
    let mut freed = 0;
    let replicated = crate::job::replication_rules(step.txn)?.0;
    for inode in op.inodes.iter().take(MAX_INODES_PER_ENTRY).filter(|inode| !replicated.contains_key(inode)) {
        freed += u32::from(expire_inode(step, *inode, &mut accesses)?);
    }
    Ok(Done::Collected { freed, more: false })
}

/// Drops the inode if it is eligible for expiry. Returns whether it was dropped.
fn expire_inode(step: &mut Step<'_, '_>, inode: InodeId, accesses: &mut RecentAccesses) -> Result<bool, OpError> {
    let Some(resolved) = step.locate(inode)? else { return Ok(false) };
    let target = resolved.last();
    let is_free = step.index.covering(target.mount, &target.key).is_none()
        && step.index.granted(target.mount, &target.key).is_none()
        && !step.index.loads.contains_key(&inode)
        && !step.is_locked(inode)?
        && !crate::is_synced_or_has_ttl(step.read(), inode)?;
    if !is_free
        || !is_reloadable(&target.inode)
        || !keeps_rights(step, &resolved)?
        || accesses.contains(step.txn, &target.inode)?
    {
        return Ok(false);
    }

    step.unlink(resolved.parent(), target, Removal::Expired)?;
    Ok(true)
}

/// Returns whether the inode would return with the same rights. Expiry is optional, so it uses only spare capacity for
/// remembered rights, and keeps the entries whose mode, ACL or owner was set individually.
fn keeps_rights(step: &Step<'_, '_>, resolved: &Resolved) -> Result<bool, OpError> {
    let inode = &resolved.last().inode;
    let root = &resolved.mount_root().inode;
    let has_defaults = is_unchanged_since_load(inode) && inode.owner == root.owner && inode.group == root.group;
    if !step.has_teams() {
        return Ok(has_defaults);
    }
    let is_restored = (has_defaults && inode.extension().follows_store) || is_inherited(step.read(), resolved)?;
    if is_restored && held_table(step.read(), inode)?.is_none() {
        return Ok(true);
    }
    Ok((is_restored || has_defaults) && step.has_spare_rights_capacity()?)
}
