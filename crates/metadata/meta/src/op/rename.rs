//! Renames an inode.
//!
//! An entry that exists only in the cache moves immediately. Otherwise a tree operation (see [`crate::tree`]) first
//! moves the objects in the under store, and the inode moves afterwards.
//!
//! Below feature level [`crate::LEVEL_UFS_SAFETY`], there are no tree operations. A persisted file moves after its
//! object. A directory moves immediately, and keeps its old store key until the store has moved its objects.

use crate::effect::Done;
use crate::entry::Rename;
use crate::op::close_stream::reaches_store;
use crate::op::tree;
use crate::record::{Directory, File, IntentKind, Node};
use crate::reject::Reject;
use crate::step::{Outcome, Removal, Step};
use crate::tree::{DeleteScope, TreeKind, TreePlace};
use crate::walk::{OpError, Resolved, ResolvedInode};
use types::{GfsPath, Name, PersistenceState, Right, Text};

/// The source and destination of a rename.
struct Move<'a> {
    entry: &'a ResolvedInode,
    /// The directory that currently contains `entry`.
    from: &'a ResolvedInode,
    /// The resolved destination path. Its last inode is the directory that receives `entry` under `name`.
    target: &'a Resolved,
    name: &'a Name,
    /// The store key of the destination.
    to_key: Text,
}

/// The behaviour of a rename whose target exists.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Existing {
    Refuse,
    /// As in POSIX, a file replaces a file, and a directory replaces an empty directory.
    Replace,
}

pub(crate) fn apply(step: &mut Step<'_, '_>, op: &Rename, existing: Existing) -> Outcome {
    if let Some(joined) = tree::join(step, &op.path, Some(&op.to)) {
        return Ok(joined);
    }
    let source = step.walk(&op.path)?;
    let entry = source.found(&op.path)?;
    if entry.is_mount_root() {
        return Err(Reject::MountRoot { path: op.path.clone(), verb: "renamed" }.into());
    }
    if op.to != op.path && op.to.is_within(&op.path) {
        return Err(Reject::IntoItself { from: op.path.clone(), to: op.to.clone() }.into());
    }
    let mut target = step.walk(&op.to)?;
    let replaced = if existing == Existing::Replace { take_existing(&mut target)? } else { None };
    if replaced.is_some() && op.to == op.path {
        return Ok(Done::Inode(entry.inode.id));
    }
    let name = match target.missing.as_slice() {
        [] => return Err(Reject::AlreadyExists(op.to.clone()).into()),
        [name] => name,
        _ => return Err(Reject::NotFound(op.to.parent().unwrap_or_else(GfsPath::root)).into()),
    };
    let from = source.parent();
    let to = target.last();
    if entry.mount != to.mount {
        let from_store = source.mount.uri.clone();
        let to_store = target.mount.uri.clone();
        return Err(Reject::AcrossStores { from: op.path.clone(), to: op.to.clone(), from_store, to_store }.into());
    }
    if source.is_hidden() != target.is_hidden() {
        return Err(Reject::Reserved(format!("cannot rename {} into or out of the staging directory", op.path)).into());
    }
    step.check_unreserved(to.inode.id, name)?;
    source.check_writable()?;
    step.check_removable(from, entry)?;
    step.caller.check(Right::WRITE.and(Right::EXECUTE), &to.inode, &to.path)?;
    step.check_not_private(&target)?;
    step.check_looked_up(&target)?;
    let to_key = to.child_key(name, entry.inode.is_directory());
    step.check_covered(entry.mount, &entry.key, &op.path)?;
    step.check_covered(entry.mount, &to_key, &op.to)?;
    // If the name changed during a granted upload, the object could land on another file's key.
    step.check_granted(entry.mount, &entry.key, &op.path)?;
    // A stream to the store may be open, or was closed, under the old key.
    let has_stream = |file: &File| !file.complete && (reaches_store(file.write_type) || file.closed.is_some());
    if entry.inode.file().is_some_and(has_stream) {
        return Err(Reject::Incomplete(entry.path.clone()).into());
    }
    let place = || TreePlace { path: op.to.clone(), key: to_key.to_string(), parent: to.inode.id, name: name.clone() };
    if let Some(old) = &replaced {
        check_replaceable(step, entry, to, old)?;
        if old.inode.is_in_store() || step.has_uncertain_persist(old)? {
            step.mark_persisted(&target.spots)?;
            return replace_stored(step, entry, old, place());
        }
    }
    if step.has_ufs_safety() && (entry.inode.is_in_store() || step.has_uncertain_persist(entry)?) {
        // Copies may appear below the target's parents from now on, even if the rename fails.
        step.presume_persisted(&target, target.spots.len())?;
        return Ok(tree::open(step, entry, TreeKind::Rename(place())));
    }
    if let Some(old) = &replaced {
        step.unlink(to, old, Removal::Everywhere)?;
    }
    let moved = Move { entry, from, target: &target, name, to_key };
    match &entry.inode.node {
        Node::File(file) => rename_file(step, &moved, file),
        Node::Directory(directory) => rename_directory(step, &moved, directory),
    }
}

/// Removes and returns the last inode of `target` if the path exists, so that `target` describes a free name.
fn take_existing(target: &mut Resolved) -> Result<Option<ResolvedInode>, Reject> {
    if !target.missing.is_empty() {
        return Ok(None);
    }
    if target.last().is_mount_root() {
        return Err(Reject::MountRoot { path: target.last().path.clone(), verb: "replaced" });
    }
    target.missing.extend(target.last().name.clone());
    Ok(target.spots.pop())
}

fn check_replaceable(
    step: &Step<'_, '_>,
    entry: &ResolvedInode,
    parent: &ResolvedInode,
    old: &ResolvedInode,
) -> Result<(), Reject> {
    step.check_removable(parent, old)?;
    let path = old.path.clone();
    match (&entry.inode.node, &old.inode.node) {
        (Node::File(_), Node::Directory(_)) => Err(Reject::IsDirectory(path)),
        (Node::Directory(_), Node::File(_)) => Err(Reject::ParentIsFile(path)),
        (_, Node::Directory(directory)) if directory.children > 0 => Err(Reject::NotEmpty(path)),
        (Node::File(file), _) if !file.complete => Err(Reject::Incomplete(entry.path.clone())),
        (_, Node::File(file)) if !file.complete => Err(Reject::Incomplete(path)),
        (_, Node::File(_) | Node::Directory(_)) => step.check_granted(old.mount, &old.key, &path),
    }
}

/// Starts replacing a target that is in the under store. Only an object can replace an object atomically, so if the
/// source is a directory or a link, this only deletes the target, and the rename must then be proposed again.
fn replace_stored(step: &mut Step<'_, '_>, entry: &ResolvedInode, old: &ResolvedInode, target: TreePlace) -> Outcome {
    if entry.inode.is_directory() || entry.inode.extension().symlink.is_some() {
        return Ok(tree::open(step, old, TreeKind::Delete(DeleteScope::Empty)));
    }
    // The old object would reappear if the cached source were lost. The leader uploads the source, and tries again.
    if !entry.inode.is_in_store() {
        return Err(Reject::NotPersisted(entry.path.clone()).into());
    }
    Ok(tree::open(step, entry, TreeKind::Replace { target, replaced: None }))
}

fn rename_file(step: &mut Step<'_, '_>, moved: &Move<'_>, file: &File) -> Outcome {
    let entry = moved.entry;
    match file.persistence {
        PersistenceState::Persisted => {
            let kind = IntentKind::RenameFile {
                from: entry.key.to_string(),
                to: moved.to_key.to_string(),
                fingerprint: file.fingerprint.clone(),
                inode: entry.inode.id,
                to_parent: moved.target.last().inode.id,
                to_name: moved.name.clone(),
            };
            // The store creates the target's parent directories before it moves the object, and may then refuse the
            // move.
            step.mark_persisted(&moved.target.spots)?;
            return Ok(Done::Pending(step.open_intent(entry.mount, kind, true)));
        }
        PersistenceState::ToBePersisted => {
            delete_uncertain_upload(step, entry)?;
            retry_parked_persist(step, entry)?;
        }
        PersistenceState::NotPersisted | PersistenceState::Lost => {}
    }
    step.move_edge(entry, moved.from, moved.target.last(), moved.name, |_| {})?;
    Ok(Done::Inode(entry.inode.id))
}

/// Retries a persist that was parked (suspended) because another writer's object was at its key. The persist can
/// succeed under the new key.
fn retry_parked_persist(step: &mut Step<'_, '_>, entry: &ResolvedInode) -> Result<(), OpError> {
    if step.has_ufs_safety() && step.persist(entry.inode.container)?.is_some_and(|persist| persist.is_parked()) {
        step.expedite_persist(entry.inode.container, 0)?;
    }
    Ok(())
}

/// Deletes the object that a persist attempt may have left under the old key, if the attempt failed after it was
/// allowed to complete its upload.
fn delete_uncertain_upload(step: &mut Step<'_, '_>, entry: &ResolvedInode) -> Result<(), OpError> {
    if let Some(mut persist) = step.persist(entry.inode.container)?.filter(|persist| persist.uncertain) {
        persist.uncertain = false;
        step.put_persist(entry.inode.container, &persist);
        step.delete_object(entry, None, false);
    }
    Ok(())
}

fn rename_directory(step: &mut Step<'_, '_>, moved: &Move<'_>, directory: &Directory) -> Outcome {
    let entry = moved.entry;
    let log_index = step.log_index;
    // If the target's parent is not fully loaded, the store may already have entries below the new name.
    let is_target_loaded = moved.target.last().inode.directory().is_some_and(|to| to.loaded);
    let store_key = directory.persisted.then(|| entry.key.to_string());
    step.move_edge(entry, moved.from, moved.target.last(), moved.name, |inode| {
        inode.store_key = store_key;
        if let Node::Directory(directory) = &mut inode.node {
            directory.removed_at = log_index;
            directory.loaded &= is_target_loaded;
        }
    })?;
    if directory.persisted {
        step.mark_persisted(&moved.target.spots)?;
        let kind = IntentKind::MoveTree {
            from: entry.key.to_string(),
            to: moved.to_key.to_string(),
            inode: entry.inode.id,
            parent: entry.parent,
            name: entry.name.clone().expect("only `/` has no name, and it is a mount root"),
        };
        step.open_intent(entry.mount, kind, false);
    }
    Ok(Done::Inode(entry.inode.id))
}
