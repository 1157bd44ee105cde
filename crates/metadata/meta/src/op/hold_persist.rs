//! Suspends a file's persist. The file stays in the cache until a persist is requested again.

use crate::effect::Done;
use crate::entry::HoldPersist;
use crate::op::begin_persist::find;
use crate::step::{Outcome, Step};
use types::PersistenceState;

pub(crate) fn apply(step: &mut Step<'_, '_>, op: &HoldPersist) -> Outcome {
    let (resolved, _) = find(step, op.container)?;
    let target = resolved.last();
    step.cancel_persist(op.container)?;
    step.edit_file(target, |file| file.persistence = PersistenceState::NotPersisted)?;
    Ok(Done::Inode(target.inode.id))
}
