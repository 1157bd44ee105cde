//! Changes mode, owner, group and ACLs. A recursive change is one journal entry, so it is refused for a tree of more
//! than [`MAX_RECURSIVE_INODES`] inodes.
//!
//! If the under store keeps owners and modes, [`apply`] only opens an intent: a journal record that reserves the tree
//! while the leader changes the store. [`finish`] updates the inodes when the intent closes.

use crate::access::{Access, AccessChange, SetAcl};
use crate::effect::Done;
use crate::entry::SetAttribute;
use crate::key::edge_range;
use crate::op::change_remembered;
use crate::permission::Caller;
use crate::record::{Inode, IntentKind, Record};
use crate::reject::Reject;
use crate::step::{Outcome, Step};
use crate::store::{Family, Read, StoreError};
use crate::walk::{OpError, Resolved, ResolvedInode, locate, split_rejection};
use std::collections::BTreeMap;
use types::{InodeId, Mode};

/// The maximum number of inodes in one recursive change. This many records amount to a few megabytes.
pub const MAX_RECURSIVE_INODES: usize = 10_000;

pub(crate) fn apply(step: &mut Step<'_, '_>, op: &SetAttribute) -> Outcome {
    let resolved = step.walk(&op.path)?;
    apply_resolved(step, &resolved, &AccessChange::Attributes(op.clone()))
}

pub(super) fn set_acl(step: &mut Step<'_, '_>, op: &SetAcl) -> Outcome {
    let resolved = step.walk(&op.path)?;
    if resolved.found(&op.path)?.inode.extension().symlink.is_some() {
        return Err(Reject::Invalid(format!("{} is a symbolic link; set the ACL of its target", op.path)).into());
    }
    apply_resolved(step, &resolved, &AccessChange::Acl(op.clone()))
}

pub(super) fn apply_resolved(step: &mut Step<'_, '_>, resolved: &Resolved, op: &AccessChange) -> Outcome {
    let top = resolved.found(op.path())?;
    // A mount point's rights never reach the store, and they decide who may read a read-only namespace.
    if !top.is_mount_root() || op.is_recursive() || step.counters.rules < crate::LEVEL_CREDENTIALS {
        resolved.check_writable()?;
    }
    let caller = step.caller;
    let targets = affected_inodes(step.read(), top, op)?;
    for target in &targets {
        new_access(caller, op, target)?;
    }
    if op.is_recursive() {
        change_remembered::check_size(step, &targets)?;
    }
    if step.has_ufs_safety() && resolved.mount.has_modes() && targets.iter().any(has_store_attributes) {
        step.check_covered(top.mount, &top.key, op.path())?;
        let key = top.key.to_string();
        let inode = top.inode.id;
        let kind = match op.clone() {
            AccessChange::Attributes(change) if !step.has_teams() => IntentKind::SetAttributes { key, inode, change },
            change => IntentKind::ChangeAccess { key, inode, caller: caller.clone(), change: Box::new(change) },
        };
        return Ok(Done::Pending(step.open_intent(top.mount, kind, true)));
    }

    change(step, caller, op, &targets)?;
    Ok(Done::Inode(top.inode.id))
}

/// Applies the change that `caller` asked for to the inodes, after the under store has applied it.
pub(super) fn finish(
    step: &mut Step<'_, '_>,
    inode: InodeId,
    caller: &Caller,
    op: &AccessChange,
) -> Result<(), StoreError> {
    let targets = reserved_inodes(step.read(), inode, op)?;
    // An under-store lookup that began before this entry must not restore the old attributes.
    if let Some(top) = targets.first().filter(|_| step.has_freshness()) {
        let log_index = step.log_index;
        step.edit(top, |inode| inode.changed = log_index)?;
    }
    change(step, caller, op, &targets)
}

/// The changes to an under store that an intent asks for.
#[derive(Default)]
pub struct StoreChange {
    /// Parents come before their children.
    pub keys: Vec<String>,
    /// The new mode of each key that gets one.
    pub modes: BTreeMap<String, Mode>,
    pub owner: Option<String>,
    pub group: Option<String>,
}

/// Returns the changes to the store for an [`IntentKind::ChangeAccess`].
pub fn store_change(
    read: &dyn Read,
    inode: InodeId,
    caller: &Caller,
    op: &AccessChange,
) -> Result<StoreChange, StoreError> {
    let mut stored = StoreChange::default();
    if let AccessChange::Attributes(op) = op {
        stored.owner.clone_from(&op.owner);
        stored.group.clone_from(&op.group);
    }
    for target in reserved_inodes(read, inode, op)?.into_iter().filter(has_store_attributes) {
        let Ok(new) = new_access(caller, op, &target) else { continue };
        let mode = new.acl.plain_mode(new.mode);
        let sets_mode = match op {
            AccessChange::Attributes(op) => op.mode.is_some(),
            AccessChange::Acl(_) if mode == target.inode.store_mode() => continue,
            AccessChange::Acl(_) => true,
        };
        stored.keys.push(target.key.to_string());
        stored.modes.extend(sets_mode.then(|| (target.key.to_string(), mode)));
    }
    Ok(stored)
}

/// Returns the store keys that an [`IntentKind::SetAttributes`] changes, parents before their children.
pub fn attribute_keys(read: &dyn Read, inode: InodeId, op: &SetAttribute) -> Result<Vec<String>, StoreError> {
    Ok(store_change(read, inode, &Caller::system(), &AccessChange::Attributes(op.clone()))?.keys)
}

/// Returns the inodes under an open intent. The tree was within the limit when the intent was opened, and cannot grow.
fn reserved_inodes(read: &dyn Read, inode: InodeId, op: &AccessChange) -> Result<Vec<ResolvedInode>, StoreError> {
    let Some(top) = locate(read, inode)? else { return Ok(Vec::new()) };
    Ok(split_rejection(affected_inodes(read, top.last(), op))?.unwrap_or_default())
}

/// Returns whether the inode's attributes are kept in the under store. Those of a mount point belong to GooseFS, and
/// are not loaded from the store either.
fn has_store_attributes(target: &ResolvedInode) -> bool {
    target.inode.is_in_store() && !target.is_mount_root()
}

fn change(
    step: &mut Step<'_, '_>,
    caller: &Caller,
    op: &AccessChange,
    targets: &[ResolvedInode],
) -> Result<(), StoreError> {
    let is_chown = matches!(op, AccessChange::Attributes(op) if op.owner.is_some() || op.group.is_some());
    for target in targets {
        let old = target.inode.access();
        let new = match op {
            AccessChange::Attributes(op) if !step.has_teams() => old.with_attributes(caller, op, &target.path),
            AccessChange::Attributes(_) | AccessChange::Acl(_) => new_access(caller, op, target),
        };
        // The change was checked when it began. It skips a cache-only entry whose rights have since come to forbid it.
        let Ok(new) = new else { continue };
        // The under store may not know the new owner, group or set-id bits, so a sync must stop copying them from it.
        let is_detached = is_chown || (step.has_teams() && new.adds_set_id(&old));
        step.edit_attributes(target, |inode| {
            inode.set_access(new);
            inode.extend(|extension| extension.follows_store &= !is_detached);
        })?;
    }
    if op.is_recursive() { change_remembered::below(step, caller, targets, op) } else { Ok(()) }
}

/// Returns the rights of `target` after the change, or the reason why the change is refused.
fn new_access(caller: &Caller, op: &AccessChange, target: &ResolvedInode) -> Result<Access, Reject> {
    let inode = &target.inode;
    if matches!(op, AccessChange::Acl(_)) && inode.extension().symlink.is_some() {
        return Ok(inode.access());
    }
    op.apply(caller, &inode.access(), inode.is_directory(), &target.path)
}

/// Returns `top` and, for a recursive change, all its descendants within the same mount.
fn affected_inodes(read: &dyn Read, top: &ResolvedInode, op: &AccessChange) -> Result<Vec<ResolvedInode>, OpError> {
    let mut targets = vec![top.clone()];
    let mut next = 0;
    while let Some(current) = targets.get(next).cloned() {
        next += 1;
        if !op.is_recursive() || !current.inode.is_directory() {
            continue;
        }
        let (start, end) = edge_range(current.inode.id, None);
        let remaining = MAX_RECURSIVE_INODES - targets.len();
        let page = read.scan(Family::Edges, &start, &end, remaining + 1)?;
        if page.len() > remaining {
            let reason = format!(
                "{} has more than {MAX_RECURSIVE_INODES} files and directories, too many for one recursive change; change its \
                 subdirectories one by one",
                op.path()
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
