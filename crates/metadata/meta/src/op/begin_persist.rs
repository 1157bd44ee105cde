//! Starts a new attempt to persist a file to its current key.

use crate::effect::Done;
use crate::entry::BeginPersist;
use crate::record::Persist;
use crate::reject::Reject;
use crate::step::{Outcome, Step};
use crate::walk::{OpError, Resolved};
use types::{Attempt, ContainerId};

pub(crate) fn apply(step: &mut Step<'_, '_>, op: &BeginPersist) -> Outcome {
    let (resolved, mut persist) = find(step, op.container)?;
    let target = resolved.last();
    if op.attempt != Attempt(persist.attempt.0 + 1) {
        return Err(stale(op.container, op.attempt, &persist));
    }
    resolved.check_writable()?;
    step.check_covered(target.mount, &target.key, &target.path)?;

    persist.uncertain |= persist.granted;
    persist.granted = false;
    persist.attempt = op.attempt;
    persist.mount = target.mount;
    persist.key = target.key.to_string();
    step.put_persist(op.container, &persist);
    Ok(Done::Inode(target.inode.id))
}

/// Returns the file and its persist record. Rejects as stale if the file was removed or no longer needs to be
/// persisted.
pub(crate) fn find(step: &Step<'_, '_>, container: ContainerId) -> Result<(Resolved, Persist), OpError> {
    let gone = || Reject::Stale(format!("{} was removed or no longer needs to be persisted", container.file()));
    let persist = step.persist(container)?.ok_or_else(gone)?;
    let resolved = step.locate_container(container)?.ok_or_else(gone)?;
    Ok((resolved, persist))
}

pub(crate) fn stale(container: ContainerId, attempt: Attempt, persist: &Persist) -> OpError {
    let reason =
        format!("{attempt} to persist {} is out of sequence: the latest is {}", container.file(), persist.attempt);
    Reject::Stale(reason).into()
}
