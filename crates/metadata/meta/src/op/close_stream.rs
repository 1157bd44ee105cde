//! Records that a worker closed a stream to the under store, so the object exists.

use crate::effect::Done;
use crate::entry::{CloseStream, LEVEL_UFS_SAFETY};
use crate::reject::Reject;
use crate::step::{Outcome, Step};
use crate::walk::{OpError, Resolved};
use types::{ContainerId, GfsPath, WriteType};

pub(crate) fn apply(step: &mut Step<'_, '_>, op: &CloseStream) -> Outcome {
    let resolved = find_streaming_file(step, op.container)?;
    let target = resolved.last();
    // A draft's object counts only after the seal, which has checked the condition and reserved the key.
    let sealed = target
        .inode
        .extension()
        .draft
        .as_ref()
        .map(|draft| draft.sealed.as_ref().map(|(_, completion)| completion.length));
    if sealed.is_some_and(|length| length != Some(op.length)) {
        return Err(Reject::Stale(format!("{} was not sealed with {} bytes", op.container.file(), op.length)).into());
    }

    step.edit_file(target, |file| file.closed = Some((op.fingerprint.clone(), op.length)))?;
    if !resolved.is_hidden() {
        step.mark_persisted(&resolved.spots[..resolved.spots.len() - 1])?;
    }
    Ok(Done::Inode(target.inode.id))
}

/// Returns the incomplete file that an under-store stream belongs to, if the file still has the key that the stream was
/// opened with.
pub(crate) fn find_streaming_file(step: &Step<'_, '_>, container: ContainerId) -> Result<Resolved, OpError> {
    let file = container.file();
    let Some(resolved) = step.locate_container(container)? else {
        return Err(Reject::Stale(format!("{file} was removed while it was being written")).into());
    };
    let target = resolved.last();
    let Some(content) = target.inode.file().filter(|content| !content.complete) else {
        return Err(Reject::Stale(format!("{} ({file}) is no longer being written", target.path)).into());
    };
    if !may_stream(content.write_type, step.counters.rules) {
        check_reaches_store(&target.path, content.write_type)?;
    }
    if target.inode.extension().draft.is_some() {
        return Ok(resolved);
    }
    // The stream's key was fixed when the file was created. Renaming an ancestor since then has changed the file's key.
    if resolved.spots.iter().any(|ancestor| ancestor.inode.changed > target.inode.changed) {
        return Err(Reject::Stale(format!(
            "a parent directory of {} was renamed while it was being written",
            target.path
        ))
        .into());
    }
    step.check_covered(target.mount, &target.key, &target.path)?;
    Ok(resolved)
}

/// Rejects an under-store stream for a write type that does not write to the under store.
pub fn check_reaches_store(path: &GfsPath, write_type: WriteType) -> Result<(), Reject> {
    if reaches_store(write_type) {
        return Ok(());
    }
    Err(Reject::Refused(format!(
        "{path} has write type {}, which does not write to the under store",
        write_type.name()
    )))
}

/// Returns whether a writer may stream to the under store at feature level `level`. A TRY_CACHE writer streams when the
/// cache is full.
pub fn may_stream(write_type: WriteType, level: u32) -> bool {
    reaches_store(write_type) || (write_type == WriteType::TryCache && level >= LEVEL_UFS_SAFETY)
}

/// Returns whether files of this write type are meant to end up in the under store.
pub fn reaches_store(write_type: WriteType) -> bool {
    match write_type {
        WriteType::CacheThrough | WriteType::Through | WriteType::AsyncThrough => true,
        WriteType::MustCache | WriteType::TryCache | WriteType::None => false,
    }
}
