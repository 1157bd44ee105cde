//! Marks a file whose only copies are permanently lost.

use crate::effect::Done;
use crate::entry::MarkLost;
use crate::reject::Reject;
use crate::step::{Outcome, Step};
use types::PersistenceState;

pub(crate) fn apply(step: &mut Step<'_, '_>, op: &MarkLost) -> Outcome {
    let resolved = step.locate_container(op.container)?;
    let file = resolved.as_ref().and_then(|resolved| resolved.last().inode.file());
    let (Some(resolved), Some(file)) = (&resolved, file) else {
        return Err(Reject::Stale(format!("{} was removed", op.container.file())).into());
    };
    let target = resolved.last();
    let only_cached = match file.persistence {
        PersistenceState::NotPersisted | PersistenceState::ToBePersisted | PersistenceState::Lost => file.complete,
        PersistenceState::Persisted => false,
    };
    if !only_cached {
        return Err(Reject::Stale(format!("{} is persisted or still being written", target.path)).into());
    }
    step.check_granted(target.mount, &target.key, &target.path)?;

    step.edit_file(target, |file| file.persistence = PersistenceState::Lost)?;
    step.cancel_persist(op.container)?;
    Ok(Done::Inode(target.inode.id))
}
