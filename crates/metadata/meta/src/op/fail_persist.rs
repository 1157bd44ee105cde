//! Records a failed persist attempt, and schedules the next one or parks the file.

use crate::effect::{Done, Effect};
use crate::entry::{FailPersist, LEVEL_RENAMED_UPLOADS, LEVEL_UFS_SAFETY};
use crate::op::begin_persist::{find, stale};
use crate::record::Persist;
use crate::step::{Outcome, Step};
use types::AgeMs;

/// The maximum stored length of the error message, in characters.
const MAX_ERROR_CHARS: usize = 500;

impl FailPersist {
    /// The `retry_after_ms` that parks a file because another writer's object is at its key.
    pub const PARK: u64 = u64::MAX;
}

impl Persist {
    /// Returns whether the upload is suspended until a user requests it again.
    pub fn is_parked(&self) -> bool {
        self.due == AgeMs(FailPersist::PARK)
    }
}

pub(crate) fn apply(step: &mut Step<'_, '_>, op: &FailPersist) -> Outcome {
    let (resolved, mut persist) = find(step, op.container)?;
    if op.attempt != persist.attempt {
        return Err(stale(op.container, op.attempt, &persist));
    }

    persist.uncertain |= persist.granted;
    persist.granted = false;
    persist.failures = persist.failures.saturating_add(1);
    persist.due = AgeMs(step.age.0.saturating_add(op.retry_after_ms));
    if persist.is_parked() && step.counters.rules >= LEVEL_UFS_SAFETY {
        // The object at the key belongs to another writer, so removing or renaming the file must not touch it.
        persist.uncertain = false;
    }
    let has_left_key = !persist.key.is_empty() && resolved.last().key != persist.key;
    if persist.is_parked() && step.counters.rules >= LEVEL_RENAMED_UPLOADS && has_left_key {
        // The file was renamed during the attempt, and another one has taken its old name.
        persist.due = step.age;
    }
    persist.last_error = op.error.chars().take(MAX_ERROR_CHARS).collect();
    step.put_persist(op.container, &persist);
    step.effects.push(Effect::Persist(op.container));
    Ok(Done::Inode(resolved.last().inode.id))
}
