//! Schedules a file's persist. Does nothing for a persisted file; cancels the retry delay of a scheduled one.

use crate::effect::Done;
use crate::entry::{LEVEL_IMMEDIATE_RETRY, SchedulePersist};
use crate::reject::Reject;
use crate::step::{Outcome, Step};
use types::PersistenceState;

pub(crate) fn apply(step: &mut Step<'_, '_>, op: &SchedulePersist) -> Outcome {
    let resolved = step.walk(&op.path)?;
    let target = resolved.found(&op.path)?;
    let Some(file) = target.inode.file() else { return Err(Reject::IsDirectory(op.path.clone()).into()) };
    resolved.check_writable()?;
    step.check_writer(target)?;
    if !file.complete {
        return Err(Reject::Incomplete(op.path.clone()).into());
    }
    if resolved.is_hidden() || target.inode.extension().symlink.is_some() {
        let reason = format!("cannot persist {}: symbolic links and staged files exist only in GooseFS", op.path);
        return Err(Reject::Refused(reason).into());
    }
    match file.persistence {
        PersistenceState::Persisted => Ok(Done::Inode(target.inode.id)),
        PersistenceState::ToBePersisted => {
            if step.counters.rules >= LEVEL_IMMEDIATE_RETRY {
                step.expedite_persist(target.inode.container, op.after_ms)?;
            }
            Ok(Done::Inode(target.inode.id))
        }
        PersistenceState::Lost => {
            let reason = format!("cannot persist {}: its only copies are lost; write it again or remove it", op.path);
            Err(Reject::Refused(reason).into())
        }
        PersistenceState::NotPersisted => {
            step.edit_file(target, |file| file.persistence = PersistenceState::ToBePersisted)?;
            step.schedule_persist(target.inode.container, target.inode.id, op.after_ms);
            Ok(Done::Inode(target.inode.id))
        }
    }
}
