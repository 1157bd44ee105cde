//! Closes an intent after the under store completed or rejected the operation.
//!
//! Removed names are recorded as removed again, because a listing could still have returned them until now.

use crate::access::AccessChange;
use crate::effect::Done;
use crate::entry::{CloseIntent, IntentEnd, Renewed};
use crate::op::{create_directory, set_attribute, tree};
use crate::permission::Caller;
use crate::record::{Intent, IntentKind, Node};
use crate::reject::Reject;
use crate::step::{Outcome, Removal, Step};
use crate::store::StoreError;
use crate::walk::child;
use types::{Fingerprint, InodeId, IntentId, Name};

pub(crate) fn apply(step: &mut Step<'_, '_>, op: &CloseIntent) -> Outcome {
    let intent = find(step, op.intent)?;
    if op.attempt != intent.attempt {
        let reason = format!("{} of {} is out of sequence: the latest is {}", op.attempt, op.intent, intent.attempt);
        return Err(Reject::Stale(reason).into());
    }
    if let Some(operation) = intent.tree() {
        return match &op.end {
            IntentEnd::Refused { why: reason } => tree::abandon(step, &intent, operation, reason),
            other => Err(Reject::Invalid(format!("{} ends with its last step, not as {other:?}", op.intent)).into()),
        };
    }

    let (inode, decided, cleanup) = match &op.end {
        IntentEnd::Done { fingerprint } => {
            let inode = apply_success(step, &intent, fingerprint.as_ref())?;
            (inode, Some(inode), None)
        }
        IntentEnd::Copied { fingerprint } => {
            let cleanup = source_cleanup(step, &intent)?;
            let inode = apply_success(step, &intent, fingerprint.as_ref())?;
            (inode, Some(inode), cleanup)
        }
        IntentEnd::CopiedTree { renewed } => {
            let cleanup = source_cleanup(step, &intent)?;
            let inode = apply_success(step, &intent, None)?;
            if let IntentKind::MoveTree { inode, .. } = &intent.kind {
                update_fingerprints(step, *inode, renewed)?;
            }
            (inode, Some(inode), cleanup)
        }
        IntentEnd::DoneForNow => {
            let inode = apply_success(step, &intent, None)?;
            (inode, Some(inode), repeated_delete(&intent))
        }
        IntentEnd::Refused { why: reason } => (apply_refusal(step, &intent, reason)?, None, None),
    };
    step.drop_intent(&intent, decided)?;
    if let Some(cleanup) = cleanup {
        step.open_intent(intent.mount, cleanup, false);
    }
    Ok(inode.map_or(Done::Nothing, Done::Inode))
}

pub(crate) fn find(step: &Step<'_, '_>, intent: IntentId) -> Result<Intent, Reject> {
    let open = step.index.intents.get(&intent).cloned();
    open.ok_or_else(|| Reject::Stale(format!("{intent} is already closed")))
}

/// Returns the intent that deletes the source of a rename that was performed by copying. Must be called before the edge
/// moves.
fn source_cleanup(step: &Step<'_, '_>, intent: &Intent) -> Result<Option<IntentKind>, StoreError> {
    Ok(match &intent.kind {
        IntentKind::RenameFile { from, fingerprint, inode, .. } => {
            let source = step.locate(*inode)?.map(|resolved| resolved.last().clone());
            source.and_then(|source| Some((source.parent, source.name?))).map(|(parent, name)| IntentKind::DeleteFile {
                key: from.clone(),
                fingerprint: fingerprint.clone(),
                parent,
                name,
            })
        }
        IntentKind::MoveTree { from, parent, name, .. } => {
            Some(IntentKind::DeleteTree { key: from.clone(), parent: *parent, name: name.clone() })
        }
        IntentKind::DeleteFile { .. }
        | IntentKind::DeleteTree { .. }
        | IntentKind::DeleteAgain { .. }
        | IntentKind::MakeDirectory { .. }
        | IntentKind::Tree(_)
        | IntentKind::Publish { .. }
        | IntentKind::SetAttributes { .. }
        | IntentKind::ChangeAccess { .. } => None,
    })
}

/// Returns the intent that deletes any object that a late upload creates at the vacated key. A file rename needs none,
/// because a file is renamed only while no upload to its key is in progress.
fn repeated_delete(intent: &Intent) -> Option<IntentKind> {
    match &intent.kind {
        IntentKind::DeleteFile { key, parent, name, .. }
        | IntentKind::DeleteTree { key, parent, name }
        | IntentKind::DeleteAgain { key, parent, name }
        | IntentKind::MoveTree { from: key, parent, name, .. } => {
            Some(IntentKind::DeleteAgain { key: key.clone(), parent: *parent, name: name.clone() })
        }
        IntentKind::RenameFile { .. }
        | IntentKind::MakeDirectory { .. }
        | IntentKind::Tree(_)
        | IntentKind::Publish { .. }
        | IntentKind::SetAttributes { .. }
        | IntentKind::ChangeAccess { .. } => None,
    }
}

/// Gives the files of a copied tree the fingerprints of their copies. Their content is unchanged, so they keep their
/// containers. This includes an incomplete file whose stream was closed.
///
/// A file whose object had already been overwritten keeps its old fingerprint, so the next sync starts a new
/// generation.
fn update_fingerprints(step: &mut Step<'_, '_>, tree: InodeId, renewed: &[Renewed]) -> Result<(), StoreError> {
    let Some(tree) = step.locate(tree)? else { return Ok(()) };
    for object in renewed {
        let mut current = Some(tree.last().clone());
        for name in object.key.split('/') {
            current = match (&current, Name::new(name)) {
                (Some(parent), Ok(name)) => child(step.txn, parent, &name)?,
                (Some(_) | None, _) => None,
            };
        }
        let Some(target) = current else { continue };
        step.edit_file(&target, |file| file.replace_fingerprint(&object.was, &object.is))?;
    }
    Ok(())
}

fn apply_success(
    step: &mut Step<'_, '_>,
    intent: &Intent,
    new: Option<&Fingerprint>,
) -> Result<Option<InodeId>, StoreError> {
    match &intent.kind {
        IntentKind::DeleteFile { parent, name, .. }
        | IntentKind::DeleteTree { parent, name, .. }
        | IntentKind::DeleteAgain { parent, name, .. } => {
            record_removal(step, *parent, name, Removal::Everywhere)?;
            Ok(None)
        }
        IntentKind::RenameFile { inode, to_parent, to_name, .. } => {
            let source = step.locate(*inode)?;
            let target = step.locate(*to_parent)?;
            if let (Some(source), Some(target)) = (source, target) {
                let new = new.cloned();
                step.move_edge(source.last(), source.parent(), target.last(), to_name, |inode| {
                    if let Node::File(file) = &mut inode.node {
                        file.fingerprint = new;
                    }
                })?;
            }
            Ok(Some(*inode))
        }
        IntentKind::MoveTree { inode, parent, name, .. } => {
            let log_index = step.log_index;
            if let Some(moved) = step.locate(*inode)? {
                step.edit(moved.last(), |inode| {
                    inode.store_key = None;
                    inode.changed = log_index;
                })?;
                step.edit_directory(moved.last(), |directory| directory.removed_at = log_index)?;
            }
            record_removal(step, *parent, name, Removal::Everywhere)?;
            Ok(Some(*inode))
        }
        IntentKind::Publish { .. } => Ok(None),
        IntentKind::Tree(_) => unreachable!("tree operations were handled by the caller"),
        IntentKind::SetAttributes { inode, change, .. } => {
            set_attribute::finish(step, *inode, &Caller::system(), &AccessChange::Attributes(change.clone()))?;
            Ok(Some(*inode))
        }
        IntentKind::ChangeAccess { inode, caller, change, .. } => {
            set_attribute::finish(step, *inode, caller, change)?;
            Ok(Some(*inode))
        }
        IntentKind::MakeDirectory { inode, .. } => {
            if let Some(created) = step.locate(*inode)? {
                step.mark_persisted(&created.spots)?;
            }
            Ok(Some(*inode))
        }
    }
}

/// Rolls back after the under store refused the operation. A removed name can be loaded again, and a renamed directory
/// returns to its old path.
fn apply_refusal(step: &mut Step<'_, '_>, intent: &Intent, reason: &str) -> Result<Option<InodeId>, StoreError> {
    match &intent.kind {
        IntentKind::DeleteFile { key, parent, name, .. }
        | IntentKind::DeleteTree { key, parent, name }
        | IntentKind::DeleteAgain { key, parent, name } => {
            record_removal(step, *parent, name, Removal::MetadataOnly)?;
            if step.has_ufs_safety() {
                tree::report_leftover(step, intent.mount, key, reason.to_owned())?;
            }
            Ok(None)
        }
        IntentKind::MoveTree { inode, parent, name, .. } => {
            let moved = step.locate(*inode)?;
            let old_parent = step.locate(*parent)?;
            if let (Some(moved), Some(old_parent)) = (moved, old_parent) {
                step.move_edge(moved.last(), moved.parent(), old_parent.last(), name, |inode| inode.store_key = None)?;
            }
            Ok(Some(*inode))
        }
        IntentKind::MakeDirectory { inode, .. } => create_directory::undo(step, *inode).map(|()| None),
        IntentKind::RenameFile { inode, .. }
        | IntentKind::SetAttributes { inode, .. }
        | IntentKind::ChangeAccess { inode, .. } => Ok(Some(*inode)),
        IntentKind::Publish { .. } => Ok(None),
        IntentKind::Tree(_) => unreachable!("tree operations were handled by the caller"),
    }
}

pub(super) fn record_removal(
    step: &mut Step<'_, '_>,
    parent: InodeId,
    name: &Name,
    removal: Removal,
) -> Result<(), StoreError> {
    match step.locate(parent)? {
        Some(parent) => step.record_removal(parent.last(), name, removal),
        None => Ok(()),
    }
}
