//! Removes the empty, cache-only file with which a writer has claimed a name.

use crate::effect::Done;
use crate::entry::Remove;
use crate::op::remove;
use crate::record::{File, Inode};
use crate::reject::Reject;
use crate::step::{Outcome, Step};
use crate::tree::DeleteScope;
use crate::walk::OpError;
use types::{ContainerId, GfsPath, PersistenceState, Right};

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
    if entry.inode.container != container || !is_placeholder(&entry.inode) || step.is_locked(entry.inode.id)? {
        return Ok(Done::Nothing);
    }
    // Dropping only the metadata makes the directory look for an object of this name again.
    remove::apply(step, &Remove { path: path.clone(), recursive: false, goosefs_only: true }, DeleteScope::Empty)
}

fn is_placeholder(inode: &Inode) -> bool {
    let is_empty =
        |file: &File| file.complete && file.length == 0 && file.persistence == PersistenceState::NotPersisted;
    inode.file().is_some_and(is_empty) && !inode.is_in_store() && inode.extension().symlink.is_none()
}
