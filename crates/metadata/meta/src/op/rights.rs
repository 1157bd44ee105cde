//! Applies the entries of [`RightsOp`].

use crate::access::Access;
use crate::entry::Remove;
use crate::key::StateKey;
use crate::op::{NOTHING, change_remembered, remove};
use crate::reject::Reject;
use crate::rights::table::record;
use crate::rights::{
    FORGOTTEN_INODES_MAX, Grant, PendingLookup, Remembered, Review, RightsOp, RightsTable, RightsUsage, TableId,
    remembered, rights_table, rights_usage, table_place,
};
use crate::step::{Outcome, Removal, Step};
use crate::store::{Family, StoreError};
use crate::walk::ResolvedInode;
use types::{GfsPath, InodeId, Name, UnixMs};

/// The maximum number of records that one entry drops.
const CLEARED_MAX: usize = 1_000;

pub(crate) fn apply(step: &mut Step<'_, '_>, op: &RightsOp) -> Outcome {
    if !matches!(op, RightsOp::Forget { .. } | RightsOp::Change { .. }) {
        step.caller.check_superuser("grant a directory or manage remembered rights")?;
    }
    match op {
        RightsOp::SetLimit(limit) => {
            let usage = RightsUsage { limit: *limit, ..rights_usage(step.read())? };
            step.txn.put(Family::State, StateKey::RightsUsage, &usage);
            NOTHING
        }
        RightsOp::Forget { top, inodes } => forget(step, top, inodes),
        RightsOp::Review { table, key, reviews } => review(step, *table, key, reviews),
        RightsOp::Clear(table) => clear(step, *table),
        RightsOp::Change { table, names, change } => change_remembered::apply(step, *table, names, change),
        RightsOp::Grant(op) => grant(step, op),
        RightsOp::Inherit { directory, inodes } => inherit(step, *directory, inodes),
        RightsOp::ConfirmAbsent(lookup) => confirm_absent(step, lookup),
    }
}

fn forget(step: &mut Step<'_, '_>, top: &GfsPath, inodes: &[InodeId]) -> Outcome {
    remove::check(step, &Remove { path: top.clone(), recursive: true, goosefs_only: true })?;
    for inode in inodes.iter().take(FORGOTTEN_INODES_MAX) {
        let Some(resolved) = step.locate(*inode)? else { continue };
        let is_leaf = resolved.last().inode.directory().is_none_or(|directory| directory.children == 0);
        if is_leaf && resolved.parent().path.is_within(top) {
            step.unlink(resolved.parent(), resolved.last(), Removal::MetadataOnly)?;
        }
    }
    NOTHING
}

/// Ends the records whose names the store lacks, and renews the others. `key` is the directory's key at the lookups.
fn review(step: &mut Step<'_, '_>, table: TableId, key: &str, reviews: &[Review]) -> Outcome {
    let Some(place) = table_place(step.read(), table)? else { return NOTHING };
    let has_moved = place.key != key;
    let is_reserved = step.index.covering_above(place.mount, key).is_some();
    // An object is not absent just because its directory was renamed during the lookup, or is being renamed now.
    if has_moved || is_reserved {
        return NOTHING;
    }
    for Review { name, since, is_absent } in reviews {
        let Some(rights) = unchanged_record(step, table, name, *since)? else { continue };
        if *is_absent {
            step.take_remembered(table, name)?;
        } else {
            let renewed = Remembered { since: step.wall, ..rights };
            step.put_remembered(table, name, &renewed);
        }
    }
    NOTHING
}

fn confirm_absent(step: &mut Step<'_, '_>, lookup: &PendingLookup) -> Outcome {
    let PendingLookup { table, name, since } = lookup;
    if let Some(rights) = unchanged_record(step, *table, name, *since)? {
        step.put_remembered(*table, name, &Remembered { needs_lookup: false, ..rights });
    }
    NOTHING
}

/// Returns the record of `name`, unless it was rewritten during a lookup, whose result then says nothing about it.
fn unchanged_record(
    step: &Step<'_, '_>,
    table: TableId,
    name: &Name,
    since: UnixMs,
) -> Result<Option<Remembered>, StoreError> {
    Ok(record(step.read(), table, name)?.filter(|rights| rights.since == since))
}

fn clear(step: &mut Step<'_, '_>, table: TableId) -> Outcome {
    let page = remembered(step.read(), table, None, CLEARED_MAX)?;
    for (name, _) in &page {
        step.take_remembered(table, name)?;
    }
    if let Some(header) = rights_table(step.read(), table)?.filter(|_| page.len() < CLEARED_MAX) {
        step.put_table(table, &RightsTable { entries: 0, is_owner_only: false, ..header })?;
    }
    NOTHING
}

fn grant(step: &mut Step<'_, '_>, op: &Grant) -> Outcome {
    let resolved = step.walk(&op.path)?;
    let top = resolved.found(&op.path)?;
    if !top.inode.is_directory() {
        return Err(Reject::Invalid(format!("{} is a file; only a directory can be granted", op.path)).into());
    }
    if resolved.is_hidden() {
        return Err(Reject::Reserved(format!("{} belongs to GooseFS and cannot be granted", op.path)).into());
    }
    set_access(step, top, op.access()?)?;
    step.edit(top, |inode| inode.extend(|extension| extension.implicit = false))?;
    NOTHING
}

fn inherit(step: &mut Step<'_, '_>, directory: InodeId, inodes: &[InodeId]) -> Outcome {
    for inode in inodes {
        let Some(resolved) = step.locate(*inode)? else { continue };
        let entry = resolved.last();
        if entry.parent == directory && entry.inode.can_inherit() {
            set_access(step, entry, entry.inode.granted_access(&resolved.parent().inode))?;
        }
    }
    NOTHING
}

/// Sets rights in GooseFS only, so a recheck must stop copying those of the store.
fn set_access(step: &mut Step<'_, '_>, target: &ResolvedInode, access: Access) -> Result<(), StoreError> {
    step.edit_attributes(target, |inode| {
        inode.set_access(access);
        inode.extend(|extension| extension.follows_store = false);
    })
}
