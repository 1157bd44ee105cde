//! Creates a directory. Under a policy that writes to the under store, the call returns after the directory exists
//! there too. Otherwise the directory appears in the under store with the first object below it.

use crate::access::{Creation, Requested};
use crate::effect::Done;
use crate::entry::{CreateDirectory, LEVEL_PRIVATE_DIRECTORIES};
use crate::op::close_stream::reaches_store;
use crate::record::{IntentKind, Node};
use crate::step::{Outcome, Removal, Step};
use crate::store::StoreError;
use crate::walk::{Resolved, ResolvedInode};
use types::InodeId;

pub(crate) fn apply(step: &mut Step<'_, '_>, op: &CreateDirectory) -> Outcome {
    apply_with(step, op, Creation::default())
}

pub(super) fn apply_with(step: &mut Step<'_, '_>, op: &CreateDirectory, creation: Creation) -> Outcome {
    let resolved = step.walk(&op.path)?;
    if op.allow_exists && resolved.missing.is_empty() && resolved.last().inode.is_directory() {
        step.check_settled(&resolved, &op.path)?;
        let existing = resolved.last();
        if existing.inode.extension().implicit && step.check_writer(existing).is_ok() {
            step.edit(existing, |inode| inode.extend(|extension| extension.implicit = false))?;
        }
        return Ok(Done::Inode(existing.inode.id));
    }
    let mode = creation.unmasked_mode.unwrap_or(op.mode);
    if step.counters.rules >= LEVEL_PRIVATE_DIRECTORIES
        && resolved.find_private_directory(step.read(), step.caller, mode)?
    {
        // A caller that would accept an existing directory needs no permission on the parent.
        let returning = if op.allow_exists { &resolved.missing[..] } else { resolved.missing_parents() };
        step.check_new_below(&resolved, returning, &op.path, op.recursive)?;
        return restore(step, &resolved, Requested::new(op.mode, creation));
    }
    step.check_new(&resolved, &op.path, op.recursive)?;
    let directory = step.new_directory(&resolved.last().inode);
    let created =
        step.create_path(&resolved, op.mode, Requested::new(op.mode, creation), Node::Directory(directory))?;
    create_in_store(step, &resolved, &created)
}

/// Like [`apply_with`], but treats the directory itself as a missing parent, whose remembered rights apply again.
pub(super) fn apply_prefix(step: &mut Step<'_, '_>, op: &CreateDirectory, creation: Creation) -> Outcome {
    let resolved = step.walk(&op.path)?;
    let returning = step.returning(&resolved, &resolved.missing)?;
    if returning.count == 0 || returning.count < resolved.missing.len() {
        return apply_with(step, op, creation);
    }
    step.check_new_below(&resolved, &resolved.missing, &op.path, op.recursive)?;
    restore(step, &resolved, Requested::new(op.mode, creation))
}

/// Creates all missing directories with their remembered rights.
fn restore(step: &mut Step<'_, '_>, resolved: &Resolved, requested: Requested) -> Outcome {
    let created = step.create_parents(resolved, &resolved.missing, requested)?;
    create_in_store(step, resolved, created.last().expect("a name was missing"))
}

fn create_in_store(step: &mut Step<'_, '_>, resolved: &Resolved, created: &ResolvedInode) -> Outcome {
    if step.has_ufs_safety() && resolved.effective_write_type().is_some_and(reaches_store) {
        let kind = IntentKind::MakeDirectory { key: created.key.to_string(), inode: created.inode.id };
        return Ok(Done::Pending(step.open_intent(created.mount, kind, true)));
    }
    Ok(Done::Inode(created.inode.id))
}

/// Removes a directory that the store refused, and the parents that were created with it and are still empty.
pub(super) fn undo(step: &mut Step<'_, '_>, inode: InodeId) -> Result<(), StoreError> {
    let mut next = step.locate(inode)?;
    let created_at = next.as_ref().map(|created| created.last().inode.changed);
    while let Some(created) = next
        && Some(created.last().inode.changed) == created_at
        && created.last().inode.directory().is_some_and(|directory| !directory.persisted && directory.children == 0)
    {
        step.unlink(created.parent(), created.last(), Removal::MetadataOnly)?;
        next = step.locate(created.last().parent)?;
    }
    Ok(())
}
