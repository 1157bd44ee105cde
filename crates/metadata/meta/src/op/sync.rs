//! Updates an inode from the under store. Applies only to fully persisted inodes and abandoned placeholders that have
//! not changed since the lookup began; the next sync handles the rest.

use crate::effect::{Done, Effect};
use crate::entry::{Sync, UfsEntry};
use crate::key::{container_key, edge_range};
use crate::op::load_page;
use crate::placeholder::is_abandoned_placeholder;
use crate::record::{Directory, File, Inode, Node, Record};
use crate::reject::Reject;
use crate::retention::Readers;
use crate::step::{Outcome, Removal, Step};
use crate::store::{Family, Read};
use crate::store_time::TimeChange;
use crate::walk::{OpError, Resolved, ResolvedInode};
use types::{LogIndex, Mode, PersistenceState};

/// The maximum number of inodes scanned for local changes below a directory that has vanished from the store. A larger
/// directory is only marked as not loaded, and its files are dropped one by one.
const MAX_INODES: usize = 1_000;

pub(crate) fn apply(step: &mut Step<'_, '_>, op: &Sync) -> Outcome {
    let stale = || Reject::Stale(format!("{} was removed or renamed during the under-store lookup", op.inode));
    let resolved = step.locate(op.inode)?.ok_or_else(stale)?;
    let target = resolved.last();
    if target.key != op.key {
        return Err(stale().into());
    }
    if target.is_mount_root() || resolved.is_hidden() || resolved.changed_since(op.seen) {
        return Ok(Done::Nothing);
    }
    step.check_covered(target.mount, &target.key, &target.path)?;
    match &target.inode.node {
        Node::File(file) => sync_file(step, &resolved, file, op.found.as_ref()),
        Node::Directory(directory) => sync_directory(step, &resolved, directory, op),
    }
}

pub(crate) fn is_fully_persisted(file: &File) -> bool {
    file.complete && file.persistence == PersistenceState::Persisted
}

pub(super) fn sync_file(
    step: &mut Step<'_, '_>,
    resolved: &Resolved,
    file: &File,
    found: Option<&UfsEntry>,
) -> Outcome {
    let parent = resolved.parent();
    let target = resolved.last();
    let yields = found.is_some() && is_abandoned_placeholder(step.read(), &target.inode)?;
    if yields {
        step.mark_persisted(&resolved.spots[..resolved.spots.len() - 1])?;
    } else if !is_fully_persisted(file) {
        return Ok(Done::Nothing);
    }
    match found {
        _ if found.is_none_or(|found| found.directory) && step.is_locked(target.inode.id)? => {}
        None => step.unlink(parent, target, Removal::External)?,
        // The next load inserts the directory that replaced the file.
        Some(found) if found.directory => step.unlink(parent, target, Removal::MetadataOnly)?,
        Some(found) if !yields && is_same_version(&target.inode, file, found) => {
            if file.fingerprint.is_none() && found.fingerprint.is_some() {
                step.edit_file(target, |file| file.fingerprint.clone_from(&found.fingerprint))?;
            }
            adopt_time(step, resolved, found)?;
            adopt_attributes(step, target, found)?;
        }
        Some(found) => {
            begin_generation(step, resolved, found)?;
            step.date_directories(resolved, found.modified)?;
            adopt_attributes(step, target, found)?;
        }
    }
    Ok(Done::Nothing)
}

/// Returns whether the object is the version that the inode describes. Compares fingerprints if both have one, and
/// otherwise length and modification time.
pub(crate) fn is_same_version(inode: &Inode, file: &File, found: &UfsEntry) -> bool {
    match (&file.fingerprint, &found.fingerprint) {
        (Some(cached), Some(stored)) => cached == stored,
        (None, _) | (_, None) => file.length == found.length && Some(inode.modified) == found.modified,
    }
}

/// Returns whether another program has changed the owner, group or mode in a way that the inode must adopt.
pub fn has_new_attributes(inode: &Inode, found: &UfsEntry) -> bool {
    attributes_after(inode, found) != (inode.mode, &inode.owner, &inode.group)
}

/// Returns the mode, owner and group that the inode has after a sync.
///
/// The store may be unable to represent the owner of an inode that was created through GooseFS, and it creates parent
/// directories with modes of its own. Such an inode therefore only loses the permissions that its file has lost.
pub(crate) fn attributes_after<'a>(inode: &'a Inode, found: &'a UfsEntry) -> (Mode, &'a str, &'a str) {
    let stored = found.mode.map_or(inode.mode, |stored| inode.mode_from_store(stored));
    if inode.extension().follows_store {
        return (
            stored,
            found.owner.as_deref().unwrap_or(&inode.owner),
            found.group.as_deref().unwrap_or(&inode.group),
        );
    }
    let mask = if inode.is_directory() { 0o7777 } else { stored.bits() | 0o7000 };
    (Mode::new(inode.mode.bits() & mask), &inode.owner, &inode.group)
}

fn adopt_time(step: &mut Step<'_, '_>, resolved: &Resolved, found: &UfsEntry) -> Result<(), OpError> {
    let target = resolved.last();
    let Some(time) = found.modified.filter(|_| step.has_store_times()) else { return Ok(()) };
    let Some(change) = target.inode.time_change(found) else { return Ok(()) };
    step.follow_time(target, time)?;
    if change == TimeChange::Written {
        step.date_directories(resolved, Some(time))?;
    }
    Ok(())
}

fn adopt_attributes(step: &mut Step<'_, '_>, target: &ResolvedInode, found: &UfsEntry) -> Result<(), OpError> {
    if !step.has_freshness() || !has_new_attributes(&target.inode, found) {
        return Ok(());
    }
    let (mode, owner, group) = attributes_after(&target.inode, found);
    let log_index = step.log_index;
    Ok(step.edit_attributes(target, |inode| {
        inode.mode = mode;
        inode.owner = owner.into();
        inode.group = group.into();
        inode.changed = log_index;
    })?)
}

/// Starts a new generation for a changed object. The file gets a new container, so cached blocks of the old content
/// become garbage and are never served.
pub(super) fn begin_generation(step: &mut Step<'_, '_>, resolved: &Resolved, found: &UfsEntry) -> Result<(), OpError> {
    let target = resolved.last();
    let (_, container) = step.take_ids()?;
    let old = target.inode.container;
    step.txn.delete(Family::Containers, container_key(old));
    step.set_container_owner(container, target.inode.id);
    let log_index = step.log_index;
    let modified = found.modified.unwrap_or(step.wall);
    // The store's time may precede an incremental backup that still saw the old content.
    let discovered = (step.counters.rules >= crate::LEVEL_RENAME_TIMES).then_some(step.wall);
    // A bucket dates each write. In a file system, `mv` and `cp -p` put new content there with an old time.
    let is_backdated = resolved.mount.has_modes() && modified < target.key_time();
    let key_time = step.has_key_times().then_some(if is_backdated { step.wall } else { modified });
    step.edit(target, |inode| {
        inode.container = container;
        inode.touch(modified);
        inode.extend(|extension| {
            extension.etag = None;
            extension.headers = None;
            extension.origin = None;
            extension.patch_origin = None;
            extension.claimant = None;
            extension.renamed = discovered;
            extension.key_time = key_time;
        });
        inode.changed = log_index;
        inode.node = Node::File(load_page::loaded_file(found));
    })?;
    step.record_store_time(target, found.modified)?;
    if !step.retain(&target.inode, step.former_place(target)?.as_ref(), Readers::Sessions)? {
        step.effects.push(Effect::FreeContainer(old));
    }
    Ok(())
}

fn sync_directory(step: &mut Step<'_, '_>, resolved: &Resolved, directory: &Directory, op: &Sync) -> Outcome {
    let (parent, target) = (resolved.parent(), resolved.last());
    match &op.found {
        Some(found) if found.directory => {
            step.mark_persisted(&resolved.spots)?;
            adopt_time(step, resolved, found)?;
            adopt_attributes(step, target, found)?;
        }
        None if !directory.persisted => {}
        None | Some(_) if directory.removed_at > op.seen => {}
        None | Some(_) if has_no_local_changes(step, target.inode.id, op.seen)? => {
            let removal = if op.found.is_some() { Removal::MetadataOnly } else { Removal::External };
            step.unlink(parent, target, removal)?;
        }
        None | Some(_) => step.mark_not_loaded(target)?,
    }
    Ok(Done::Nothing)
}

/// Returns whether all descendants of `top` are persisted, complete and unchanged since `seen`, and nothing in the tree
/// is locked. Returns `false` for a tree with more than [`MAX_INODES`] inodes.
fn has_no_local_changes(step: &Step<'_, '_>, top: types::InodeId, seen: LogIndex) -> Result<bool, OpError> {
    if step.is_locked(top)? {
        return Ok(false);
    }
    let mut remaining = MAX_INODES;
    let mut directories = vec![top];
    while let Some(directory_id) = directories.pop() {
        let (start, end) = edge_range(directory_id, None);
        let page = step.read().scan(Family::Edges, &start, &end, remaining + 1)?;
        if page.len() > remaining {
            return Ok(false);
        }
        remaining -= page.len();
        for (_, value) in &page {
            let inode = Inode::decode(value)?;
            let has_local_changes = match &inode.node {
                Node::File(file) => !is_fully_persisted(file),
                Node::Directory(directory) => !directory.persisted || directory.removed_at > seen,
            };
            if has_local_changes || inode.changed > seen || step.is_locked(inode.id)? {
                return Ok(false);
            }
            if inode.is_directory() {
                directories.push(inode.id);
            }
        }
    }
    Ok(true)
}
