//! Changes mode, owner and group. A recursive change is one journal entry, so it is refused for a tree of more than
//! [`MAX_RECURSIVE_INODES`] inodes.
//!
//! If the under store keeps owners and modes, [`apply`] only opens an intent: a journal record that reserves the tree
//! while the leader changes the store. [`finish`] updates the inodes when the intent closes.

use crate::effect::Done;
use crate::entry::SetAttribute;
use crate::key::edge_range;
use crate::record::{Inode, IntentKind, Record};
use crate::reject::Reject;
use crate::step::{Outcome, Step};
use crate::store::{Family, Read, StoreError};
use crate::walk::{OpError, Resolved, ResolvedInode, locate, split_rejection};
use types::InodeId;

/// The maximum number of inodes in one recursive change. This many records amount to a few megabytes.
pub const MAX_RECURSIVE_INODES: usize = 10_000;

pub(crate) fn apply(step: &mut Step<'_, '_>, op: &SetAttribute) -> Outcome {
    let resolved = step.walk(&op.path)?;
    apply_resolved(step, &resolved, op)
}

pub(super) fn apply_resolved(step: &mut Step<'_, '_>, resolved: &Resolved, op: &SetAttribute) -> Outcome {
    let top = resolved.found(&op.path)?;
    // A mount point's owner and mode never reach the store, and they decide who may read a read-only namespace.
    if !top.is_mount_root() || op.recursive || step.counters.rules < crate::LEVEL_CREDENTIALS {
        resolved.check_writable()?;
    }
    let targets = affected_inodes(step.read(), top, op)?;
    for target in &targets {
        check(step, op, target)?;
    }
    if step.has_ufs_safety() && resolved.mount.has_modes() && targets.iter().any(has_store_attributes) {
        step.check_covered(top.mount, &top.key, &op.path)?;
        let kind = IntentKind::SetAttributes { key: top.key.to_string(), inode: top.inode.id, change: op.clone() };
        return Ok(Done::Pending(step.open_intent(top.mount, kind, true)));
    }

    change(step, op, &targets)?;
    Ok(Done::Inode(top.inode.id))
}

/// Applies the change to the inodes after the under store has applied it.
pub(super) fn finish(step: &mut Step<'_, '_>, inode: InodeId, op: &SetAttribute) -> Result<(), StoreError> {
    let targets = reserved_inodes(step.read(), inode, op)?;
    // An under-store lookup that began before this entry must not restore the old attributes.
    if let Some(top) = targets.first().filter(|_| step.has_freshness()) {
        let log_index = step.log_index;
        step.edit(top, |inode| inode.changed = log_index)?;
    }
    change(step, op, &targets)
}

/// Returns the store keys that an [`IntentKind::SetAttributes`] changes, parents before their children.
pub fn attribute_keys(read: &dyn Read, inode: InodeId, op: &SetAttribute) -> Result<Vec<String>, StoreError> {
    Ok(reserved_inodes(read, inode, op)?
        .into_iter()
        .filter(has_store_attributes)
        .map(|target| target.key.to_string())
        .collect())
}

/// Returns the inodes under an open intent. The tree was within the limit when the intent was opened, and cannot grow.
fn reserved_inodes(read: &dyn Read, inode: InodeId, op: &SetAttribute) -> Result<Vec<ResolvedInode>, StoreError> {
    let Some(top) = locate(read, inode)? else { return Ok(Vec::new()) };
    Ok(split_rejection(affected_inodes(read, top.last(), op))?.unwrap_or_default())
}

/// Returns whether the inode's attributes are kept in the under store. Those of a mount point belong to GooseFS, and
/// are not loaded from the store either.
fn has_store_attributes(target: &ResolvedInode) -> bool {
    target.inode.is_in_store() && !target.is_mount_root()
}

fn change(step: &mut Step<'_, '_>, op: &SetAttribute, targets: &[ResolvedInode]) -> Result<(), StoreError> {
    for target in targets {
        step.edit_attributes(target, |inode| {
            inode.mode = op.mode.unwrap_or(inode.mode);
            if let Some(owner) = &op.owner {
                inode.owner = owner.into();
            }
            if let Some(group) = &op.group {
                inode.group = group.into();
            }
            // The under store may not know the new owner or group, so a sync must stop copying them from it.
            inode.extend(|extension| extension.follows_store &= op.owner.is_none() && op.group.is_none());
        })?;
    }
    Ok(())
}

fn check(step: &Step<'_, '_>, op: &SetAttribute, target: &ResolvedInode) -> Result<(), Reject> {
    let (caller, inode, path) = (step.caller, &target.inode, &target.path);
    if op.owner.as_ref().is_some_and(|owner| *owner != inode.owner) {
        caller.check_superuser("change the owner of a file")?;
    }
    if let Some(group) = op.group.as_ref().filter(|group| **group != inode.group) {
        caller.check_owner("group", inode, path)?;
        if !caller.superuser && !caller.groups.iter().any(|name| name == group) {
            return Err(Reject::NotMember { user: caller.user.to_string(), group: group.clone(), path: path.clone() });
        }
    }
    if op.mode.is_some() {
        caller.check_owner("mode", inode, path)?;
    }
    Ok(())
}

/// Returns `top` and, for a recursive change, all its descendants within the same mount.
fn affected_inodes(read: &dyn Read, top: &ResolvedInode, op: &SetAttribute) -> Result<Vec<ResolvedInode>, OpError> {
    let mut targets = vec![top.clone()];
    let mut next = 0;
    while let Some(current) = targets.get(next).cloned() {
        next += 1;
        if !op.recursive || !current.inode.is_directory() {
            continue;
        }
        let (start, end) = edge_range(current.inode.id, None);
        let remaining = MAX_RECURSIVE_INODES - targets.len();
        let page = read.scan(Family::Edges, &start, &end, remaining + 1)?;
        if page.len() > remaining {
            let reason = format!(
                "{} has more than {MAX_RECURSIVE_INODES} files and directories, too many for one recursive change; change its \
                 subdirectories one by one",
                op.path
            );
            return Err(Reject::Refused(reason).into());
        }
        for (key, value) in page {
            let (_, name) = crate::key::parse_edge_key(&key)?;
            let target = current.child(name.expect("every edge key in the range has a name"), Inode::decode(&value)?);
            if !target.is_mount_root() && !target.inode.extension().hidden {
                targets.push(target);
            }
        }
    }
    Ok(targets)
}
