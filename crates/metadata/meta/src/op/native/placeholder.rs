//! Commits and removes the empty, cache-only file with which a writer has claimed a name.

use super::commit;
use crate::effect::Done;
use crate::entry::Remove;
use crate::native::Completion;
use crate::op::remove;
use crate::reject::Reject;
use crate::session::SessionId;
use crate::step::{Outcome, Step};
use crate::tree::DeleteScope;
use crate::walk::OpError;
use types::{ContainerId, GfsPath, Right};

pub(in crate::op) fn claim(
    step: &mut Step<'_, '_>,
    session: SessionId,
    container: ContainerId,
    completion: &Completion,
) -> Outcome {
    let done = commit::apply(step, container, completion)?;
    if let Done::Inode(inode) = done
        && let Some(file) = step.locate(inode)?.filter(|file| file.last().inode.may_be_placeholder())
    {
        step.edit(file.last(), |inode| inode.extend(|extension| extension.claimant = Some(session)))?;
    }
    Ok(done)
}

pub(super) fn remove(step: &mut Step<'_, '_>, path: &GfsPath, container: ContainerId) -> Outcome {
    let resolved = match step.walk(path) {
        Err(OpError::Reject(Reject::ParentIsFile(_))) => return Ok(Done::Nothing),
        resolved => resolved?,
    };
    let Some(entry) = resolved.found(path).ok().filter(|entry| !entry.is_mount_root()) else {
        return Ok(Done::Nothing);
    };
    let parent = resolved.parent();
    step.caller.check(Right::WRITE.and(Right::EXECUTE), &parent.inode, &parent.path)?;
    // A new file of this name would have no locks, and could be locked a second time.
    if entry.inode.container != container || !entry.inode.may_be_placeholder() || step.is_locked(entry.inode.id)? {
        return Ok(Done::Nothing);
    }
    // Dropping only the metadata makes the directory look for an object of this name again.
    remove::apply(step, &Remove { path: path.clone(), recursive: false, goosefs_only: true }, DeleteScope::Empty)
}
