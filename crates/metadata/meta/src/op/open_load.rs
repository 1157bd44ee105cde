//! Opens a load session, which tracks removals in the directory until its last page.

use crate::effect::Done;
use crate::entry::OpenLoad;
use crate::key::inode_key;
use crate::record::Load;
use crate::reject::Reject;
use crate::step::{Outcome, Step};
use crate::store::Family;
use types::LoadId;

pub(crate) fn apply(step: &mut Step<'_, '_>, op: &OpenLoad) -> Outcome {
    let gone = || Reject::Stale(format!("{} is no longer a directory", op.directory));
    let resolved = step.locate(op.directory)?.ok_or_else(gone)?;
    let target = resolved.last();
    let directory = target.inode.directory().ok_or_else(gone)?;
    if let Some(load) = step.index.loads.get(&op.directory) {
        return Err(Reject::Busy(format!("{} is already being loaded ({})", target.path, load.id)).into());
    }
    if directory.removed_at > op.seen || resolved.changed_since(op.seen) {
        return Err(Reject::Stale(format!("{} changed during the under-store lookup", target.path)).into());
    }
    if let Some(intent) = step.index.covering_above(target.mount, &target.key) {
        return Err(Reject::Covered { path: target.path.clone(), intent }.into());
    }

    let load = Load {
        id: LoadId(step.log_index.0),
        mount: target.mount,
        key: target.key.to_string(),
        seen: op.seen,
        since: step.age,
        removed: 0,
        holes: false,
        reached: None,
    };
    step.txn.put(Family::Loads, inode_key(op.directory), &load);
    Ok(Done::Load(load.id))
}
