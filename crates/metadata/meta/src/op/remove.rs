//! Removes a file, or a directory and its contents.
//!
//! A name that exists only in the cache is removed at once. Otherwise a tree operation deletes the objects first. The
//! inodes below a removed directory are freed later, in steps.

use crate::effect::Done;
use crate::entry::Remove;
use crate::op::close_stream::may_stream;
use crate::op::tree;
use crate::record::{Directory, File, IntentKind, Node};
use crate::reject::Reject;
use crate::rights::is_small_tree;
use crate::step::{Outcome, Removal, Step};
use crate::tree::{DeleteScope, TreeKind};
use crate::walk::{OpError, Resolved, ResolvedInode};
use types::Right;

pub(crate) fn apply(step: &mut Step<'_, '_>, op: &Remove, scope: DeleteScope) -> Outcome {
    if let Some(joined) = tree::join(step, &op.path, None).filter(|_| !op.goosefs_only) {
        return Ok(joined);
    }
    let resolved = check(step, op)?;
    let parent = resolved.parent();
    let entry = resolved.last();
    if op.goosefs_only {
        // The leader empties a larger tree beforehand.
        if step.has_teams() && !is_small_tree(step.read(), &entry.inode)? {
            return Err(Reject::Busy(format!("{} gained entries while it was being removed; retry", op.path)).into());
        }
        step.unlink(parent, entry, Removal::MetadataOnly)?;
        return Ok(Done::Nothing);
    }
    if step.has_ufs_safety() && may_be_in_store(step, entry)? {
        let scope = if op.recursive { scope } else { DeleteScope::Empty };
        return Ok(tree::open(step, entry, TreeKind::Delete(scope)));
    }
    match &entry.inode.node {
        Node::File(file) => remove_file(step, parent, entry, file),
        Node::Directory(directory) => remove_directory(step, parent, entry, directory),
    }
}

/// Resolves the path, and fails unless the caller may remove it now.
pub(super) fn check(step: &Step<'_, '_>, op: &Remove) -> Result<Resolved, OpError> {
    let resolved = step.walk(&op.path)?;
    let entry = resolved.found(&op.path)?;
    if entry.is_mount_root() {
        return Err(Reject::MountRoot { path: op.path.clone(), verb: "removed" }.into());
    }
    let parent = resolved.parent();
    if !op.goosefs_only {
        resolved.check_writable()?;
    }
    step.check_removable(parent, entry)?;
    if let Node::Directory(directory) = &entry.inode.node {
        if step.has_ufs_safety() {
            // The deletes of the directory's last entries may still be in progress.
            step.check_covered(entry.mount, &entry.key, &op.path)?;
        }
        check_directory(step, op, entry, directory)?;
    }
    step.check_covered(entry.mount, &entry.key, &op.path)?;
    // A granted upload may complete at any time, and could overwrite the next file with this name.
    step.check_granted(entry.mount, &entry.key, &op.path)?;
    Ok(resolved)
}

fn check_directory(
    step: &Step<'_, '_>,
    op: &Remove,
    entry: &ResolvedInode,
    directory: &Directory,
) -> Result<(), Reject> {
    let is_empty = directory.children == 0;
    if !is_empty && !op.recursive {
        return Err(Reject::NotEmpty(op.path.clone()));
    }
    let deletes_unloaded = !op.goosefs_only && directory.persisted && !directory.loaded;
    if !is_empty || (op.recursive && deletes_unloaded && step.has_teams()) {
        step.caller.check(Right::WRITE.and(Right::EXECUTE), &entry.inode, &entry.path)?;
    }
    // The delete would also remove under-store entries that have not been loaded yet.
    if !op.recursive && deletes_unloaded {
        let reason =
            format!("{} has not been loaded from the under store and may have entries; list it first", op.path);
        return Err(Reject::Busy(reason));
    }
    Ok(())
}

/// Returns whether the store has objects of this entry, or may have because the result of an upload was never reported.
fn may_be_in_store(step: &Step<'_, '_>, entry: &ResolvedInode) -> Result<bool, OpError> {
    let unreported =
        entry.inode.file().is_some_and(|file| !file.complete && may_stream(file.write_type, step.counters.rules));
    Ok(entry.inode.is_in_store() || unreported || step.has_uncertain_persist(entry)?)
}

/// Removes a file immediately. This function and [`remove_directory`] open an intent only below
/// [`crate::LEVEL_UFS_SAFETY`].
fn remove_file(step: &mut Step<'_, '_>, parent: &ResolvedInode, entry: &ResolvedInode, file: &File) -> Outcome {
    let in_store = may_be_in_store(step, entry)?;
    step.unlink(parent, entry, Removal::Everywhere)?;
    if !in_store {
        return Ok(Done::Nothing);
    }
    let fingerprint = match &file.closed {
        Some((fingerprint, _)) => fingerprint.clone(),
        None => file.fingerprint.clone(),
    };
    Ok(Done::Pending(step.delete_object(entry, fingerprint, true)))
}

fn remove_directory(
    step: &mut Step<'_, '_>,
    parent: &ResolvedInode,
    entry: &ResolvedInode,
    directory: &Directory,
) -> Outcome {
    step.unlink(parent, entry, Removal::Everywhere)?;
    if directory.persisted {
        let name = entry.name.clone().expect("only `/` has no name, and it is a mount root");
        let kind = IntentKind::DeleteTree { key: entry.key.to_string(), parent: entry.parent, name };
        step.open_intent(entry.mount, kind, false);
    }
    Ok(Done::Nothing)
}
