//! Marks a file as persisted.

use crate::effect::{Done, Effect};
use crate::entry::{FinishPersist, LEVEL_LOADED_HEADERS};
use crate::key::container_key;
use crate::op::begin_persist::{find, stale};
use crate::record::Inode;
use crate::reject::Reject;
use crate::step::{Outcome, Step};
use crate::store::Family;
use types::PersistenceState;

pub(crate) fn apply(step: &mut Step<'_, '_>, op: &FinishPersist) -> Outcome {
    let (resolved, persist) = find(step, op.container)?;
    let target = resolved.last();
    if op.attempt != persist.attempt || !persist.granted {
        return Err(stale(op.container, op.attempt, &persist));
    }
    let length = target.inode.file().map_or(0, |file| file.length);
    if length != op.length {
        return Err(Reject::StreamLength { path: target.path.clone(), closed: op.length, length }.into());
    }

    step.txn.delete(Family::Persists, container_key(op.container));
    let log_index = step.log_index;
    step.edit(target, |inode| inode.changed = log_index)?;
    step.edit_file(target, |file| {
        file.persistence = PersistenceState::Persisted;
        file.fingerprint.clone_from(&op.fingerprint);
        file.locations.clear();
    })?;
    step.record_store_time(target, None)?;
    if step.has_presumed_directories() {
        step.mark_persisted(&resolved.spots[..resolved.spots.len() - 1])?;
    }
    if step.counters.rules >= LEVEL_LOADED_HEADERS && !resolved.mount.has_modes() {
        // The upload sent the recorded headers, or none, so no reader has to ask the store for them.
        step.edit(target, |inode| inode.extend(|extension| _ = extension.headers.get_or_insert_default()))?;
    }
    step.edit(target, Inode::drop_uploaded_tags)?;
    step.effects.push(Effect::Evictable(op.container));
    Ok(Done::Inode(target.inode.id))
}
