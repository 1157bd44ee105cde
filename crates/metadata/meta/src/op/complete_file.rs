//! Sets a file's length and makes it readable.

use crate::effect::{Done, Effect};
use crate::entry::CompleteFile;
use crate::key::incomplete_key;
use crate::op::commit_location::{find_file, merge_locations};
use crate::op::create_file::PERSIST_ON_CLOSE;
use crate::record::File;
use crate::reject::Reject;
use crate::step::{Outcome, Step};
use crate::store::Family;
use crate::walk::Resolved;
use types::{ContainerId, GfsPath, PersistenceState, WriteType};

pub(crate) fn apply(step: &mut Step<'_, '_>, op: &CompleteFile) -> Outcome {
    let resolved = find_file(step, &op.path, op.file)?;
    let target = resolved.last();
    if !target.inode.is_directory() {
        step.check_writer(target)?;
    }
    if target.inode.extension().draft.is_some() {
        return Err(Reject::Invalid(format!("{} is a draft; commit it instead", target.inode.container.file())).into());
    }
    complete(step, &resolved, op)
}

/// Completes the file without a permission check.
pub(super) fn complete(step: &mut Step<'_, '_>, resolved: &Resolved, op: &CompleteFile) -> Outcome {
    let target = resolved.last();
    let Some(file) = target.inode.file() else { return Err(Reject::IsDirectory(target.path.clone()).into()) };
    if file.complete {
        return match file.length == op.length {
            true => Ok(Done::Inode(target.inode.id)),
            false => Err(Reject::Length { path: target.path.clone(), was: file.length, length: op.length }.into()),
        };
    }
    check_blocks(target.inode.container, file, op.length, &target.path)?;
    let policy_persists =
        resolved.write_type().is_some_and(WriteType::is_through) || target.inode.xattrs.contains_key(PERSIST_ON_CLOSE);
    let persistence = if resolved.is_hidden() {
        PersistenceState::NotPersisted
    } else {
        persistence_on_completion(file, op, policy_persists, &target.path)?
    };
    let mut completed = file.clone();
    if persistence == PersistenceState::Persisted {
        completed.locations.clear();
        completed.fingerprint = completed.closed.take().and_then(|(fingerprint, _)| fingerprint);
    } else {
        merge_locations(&mut completed.locations, target.inode.container, &op.locations)?;
    }
    completed.complete = true;
    completed.length = op.length;
    completed.checksum = op.checksum;
    completed.persistence = persistence;

    let container = target.inode.container;
    let inode = target.inode.id;
    step.txn.delete(Family::Incomplete, incomplete_key(file.opened, container));
    let modified = step.modified_now(target);
    let log_index = step.log_index;
    step.edit(target, |inode| {
        inode.touch(modified);
        inode.changed = log_index;
        inode.xattrs.remove(PERSIST_ON_CLOSE);
    })?;
    step.edit_file(target, |file| *file = completed)?;
    step.record_store_time(target, None)?;
    match persistence {
        PersistenceState::Persisted => {
            step.mark_persisted(&resolved.spots[..resolved.spots.len() - 1])?;
            step.effects.push(Effect::Evictable(container));
        }
        PersistenceState::ToBePersisted => {
            step.schedule_persist(container, inode, op.persist_after_ms.unwrap_or_default());
        }
        PersistenceState::NotPersisted | PersistenceState::Lost => {}
    }
    Ok(Done::Inode(inode))
}

pub(super) fn check_blocks(container: ContainerId, file: &File, length: u64, path: &GfsPath) -> Result<(), Reject> {
    let blocks = length.div_ceil(file.block_bytes);
    if blocks > 0 && container.block(blocks - 1).is_none() {
        return Err(Reject::TooManyBlocks { path: path.clone(), length, blocks });
    }
    Ok(())
}

/// Returns the persistence state of a file that is being completed. The file is persisted only if a worker reported
/// that its under-store stream was closed with the same length.
///
/// `policy_persists` is true if the directory's policy requires data in the under store. An ASYNC_THROUGH file is then
/// persisted without an explicit request.
fn persistence_on_completion(
    file: &File,
    op: &CompleteFile,
    policy_persists: bool,
    path: &GfsPath,
) -> Result<PersistenceState, Reject> {
    match &file.closed {
        Some((_, closed)) if *closed == op.length => Ok(PersistenceState::Persisted),
        Some((_, closed)) => Err(Reject::StreamLength { path: path.clone(), closed: *closed, length: op.length }),
        None if file.write_type.is_through() || op.force_persisted => Err(Reject::Refused(format!(
            "{path} cannot be completed: its data was never written to the store; write it again"
        ))),
        None if op.persist_after_ms.is_some() => Ok(PersistenceState::ToBePersisted),
        None if policy_persists && file.write_type == WriteType::AsyncThrough => Ok(PersistenceState::ToBePersisted),
        None => Ok(PersistenceState::NotPersisted),
    }
}
