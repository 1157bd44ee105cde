//! Allows one attempt to complete its upload. The object may appear at any time until the attempt ends.

use crate::effect::Done;
use crate::entry::GrantPersist;
use crate::op::begin_persist::{find, stale};
use crate::reject::Reject;
use crate::step::{Outcome, Step};

pub(crate) fn apply(step: &mut Step<'_, '_>, op: &GrantPersist) -> Outcome {
    let (resolved, mut persist) = find(step, op.container)?;
    let target = resolved.last();
    if op.attempt != persist.attempt {
        return Err(stale(op.container, op.attempt, &persist));
    }
    if persist.key != target.key {
        let reason = format!("{} was renamed during its upload; start another attempt", target.path);
        return Err(Reject::Stale(reason).into());
    }
    resolved.check_writable()?;
    step.check_covered(target.mount, &target.key, &target.path)?;

    persist.granted = true;
    step.put_persist(op.container, &persist);
    step.presume_persisted(&resolved, resolved.spots.len() - 1)?;
    Ok(Done::Inode(target.inode.id))
}
