//! Journals the location of an unpersisted block, which cannot be read back from the under store.

use crate::effect::Done;
use crate::entry::CommitLocation;
use crate::reject::Reject;
use crate::step::{Outcome, Step};
use crate::walk::{OpError, Resolved};
use types::{BlockId, ContainerId, FileId, GfsPath, PersistenceState, WorkerId};

pub(crate) fn apply(step: &mut Step<'_, '_>, op: &CommitLocation) -> Outcome {
    let resolved = find_file(step, &op.path, op.file)?;
    let target = resolved.last();
    let Some(file) = target.inode.file() else { return Err(Reject::IsDirectory(target.path.clone()).into()) };
    step.check_writer(target)?;
    if target.inode.extension().draft.is_some() {
        step.caller.check_owner("content", &target.inode, &target.path)?;
    }
    if file.persistence == PersistenceState::Persisted {
        return Ok(Done::Inode(target.inode.id));
    }
    let mut locations = file.locations.clone();
    merge_locations(&mut locations, target.inode.container, &op.locations)?;

    step.edit_file(target, |file| file.locations = locations)?;
    Ok(Done::Inode(target.inode.id))
}

/// Finds the file that an official client refers to. Prefers the file id, because the file may have been renamed, and
/// otherwise uses the path.
pub(crate) fn find_file(step: &Step<'_, '_>, path: &GfsPath, file: Option<FileId>) -> Result<Resolved, OpError> {
    let Some(file) = file else {
        let resolved = step.walk(path)?;
        resolved.found(path)?;
        return Ok(resolved);
    };
    Ok(step.locate_container(file.container())?.ok_or_else(|| Reject::NotFound(path.clone()))?)
}

/// Adds the block locations in `new` to `locations`, and keeps the existing ones. All blocks must belong to
/// `container`.
pub(crate) fn merge_locations(
    locations: &mut Vec<(u32, Vec<WorkerId>)>,
    container: ContainerId,
    new: &[(BlockId, Vec<WorkerId>)],
) -> Result<(), Reject> {
    for (block, workers) in new {
        if block.container() != container {
            return Err(Reject::Stale(format!("{block} does not belong to {}", container.file())));
        }
        let index = u32::try_from(block.index()).expect("a block index has 24 bits");
        let position = locations.binary_search_by_key(&index, |(index, _)| *index).unwrap_or_else(|position| {
            locations.insert(position, (index, Vec::new()));
            position
        });
        let holders = &mut locations[position].1;
        for worker in workers {
            if !holders.contains(worker) {
                holders.push(*worker);
            }
        }
    }
    Ok(())
}
