//! Makes the namespace follow deletes by key. A name that an intent reserves is left as it is.

use crate::effect::{Done, Effect};
use crate::index::trim_slash;
use crate::objects::{ObjectChange, TAGS_XATTR};
use crate::op::sync::is_fully_persisted;
use crate::rights::table::{held_table, record};
use crate::step::{Outcome, Removal, Step};
use crate::walk::{OpError, Resolved, split_rejection};
use types::{ContainerId, GfsPath, InodeId};

pub(super) fn apply(step: &mut Step<'_, '_>, changes: &[ObjectChange]) -> Outcome {
    for change in changes {
        match change {
            ObjectChange::Deleted { path, generation } => remove_file(step, path, *generation)?,
            ObjectChange::MarkerDeleted { path } => record_delete(step, path, "/").map(drop)?,
            ObjectChange::Unmarked { directory, is_implicit } => unmark(step, *directory, *is_implicit)?,
            ObjectChange::Emptied { directory, is_gone } => prune(step, *directory, *is_gone, false)?,
            ObjectChange::Forgotten { directory } => prune(step, *directory, true, true)?,
        }
    }
    Ok(Done::Nothing)
}

/// Keeps the lookups and listings that are in flight from loading a deleted object. Returns the known part of its path.
fn record_delete(step: &mut Step<'_, '_>, path: &GfsPath, suffix: &str) -> Result<Option<Resolved>, OpError> {
    let Ok(resolved) = split_rejection(step.walk_unchecked(path))? else { return Ok(None) };
    let key = format!("{}{suffix}", trim_slash(&resolved.missing_key()));
    step.effects.push(Effect::ObjectDeleted { mount: resolved.mount.id, key });
    if !resolved.missing.is_empty() {
        let log_index = step.log_index;
        step.edit_directory(resolved.last(), |directory| directory.removed_at = log_index)?;
    }
    Ok(Some(resolved))
}

fn remove_file(step: &mut Step<'_, '_>, path: &GfsPath, generation: Option<ContainerId>) -> Result<(), OpError> {
    let Some(resolved) = record_delete(step, path, "")? else { return Ok(()) };
    end_remembered(step, &resolved)?;
    let entry = resolved.last();
    if Some(entry.inode.container) == generation
        && entry.inode.file().is_some_and(is_fully_persisted)
        && step.index.covering(entry.mount, &entry.key).is_none()
    {
        step.unlink(resolved.parent(), entry, Removal::Everywhere)?;
    }
    Ok(())
}

/// Ends the remembered rights of a deleted file that was not loaded.
fn end_remembered(step: &mut Step<'_, '_>, resolved: &Resolved) -> Result<(), OpError> {
    let Some((name, parents)) = resolved.missing.split_last() else { return Ok(()) };
    let mut table = resolved.last().inode.rights_table();
    for parent in parents {
        let Some(below) = record(step.read(), table, parent)?.and_then(|rights| rights.table) else { return Ok(()) };
        table = below;
    }
    if record(step.read(), table, name)?.is_some_and(|rights| !rights.is_directory) {
        step.take_remembered(table, name)?;
    }
    Ok(())
}

fn unmark(step: &mut Step<'_, '_>, directory: InodeId, is_implicit: bool) -> Result<(), OpError> {
    let Some(resolved) = step.locate(directory)?.filter(|it| it.last().inode.is_directory()) else { return Ok(()) };
    Ok(step.edit(resolved.last(), |inode| {
        inode.xattrs.remove(TAGS_XATTR);
        inode.extend(|extension| (extension.headers, extension.implicit) = (None, extension.implicit || is_implicit));
    })?)
}

fn prune(step: &mut Step<'_, '_>, directory: InodeId, is_gone: bool, keeps_rights: bool) -> Result<(), OpError> {
    let Some(resolved) = step.locate(directory)?.filter(|it| !it.last().is_mount_root()) else { return Ok(()) };
    let entry = resolved.last();
    let is_unused = entry.inode.directory().is_some_and(|directory| directory.children == 0)
        && entry.inode.extension().headers.is_none()
        && step.index.covering(entry.mount, &entry.key).is_none()
        && !step.is_locked(directory)?;
    if !(is_gone && is_unused) {
        return Ok(step.edit(entry, |inode| inode.extend(|extension| extension.emptied = false))?);
    }
    if entry.inode.is_in_store() {
        let key = trim_slash(&entry.key).to_owned();
        step.effects.push(Effect::StoreChanged { mount: entry.mount, key, is_vacated: true });
    }
    // Nobody has deleted the entries that the directory remembers.
    if keeps_rights || held_table(step.read(), &entry.inode)?.is_some() {
        step.remember_tree(&resolved.parent().inode, entry, Removal::External)?;
    }
    Ok(step.unlink(resolved.parent(), entry, Removal::Everywhere)?)
}
