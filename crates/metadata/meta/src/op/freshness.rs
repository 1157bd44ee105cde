//! Applies the entries of [`FreshnessOp`].

use crate::effect::{Done, Effect};
use crate::freshness::{FreshnessOp, LoadRange, NewNames};
use crate::key::mount_key;
use crate::op::{NOTHING, delete_mount, load_page, rights};
use crate::record::Mount;
use crate::step::{Outcome, Step};
use crate::store::Family;
use crate::suspended;
use crate::walk::{OpError, split_rejection};
use types::{FreshnessPolicy, Name};

pub(crate) fn apply(step: &mut Step<'_, '_>, op: &FreshnessOp) -> Outcome {
    match op {
        FreshnessOp::SetPolicy { name, policy } => set_policy(step, name, *policy),
        FreshnessOp::LoadRange(range) => {
            range.directories.iter().try_for_each(|names| insert(step, range, names))?;
            NOTHING
        }
        FreshnessOp::SuspendRules => suspended::suspend_all(step),
        FreshnessOp::ResumeRules => suspended::resume_all(step),
        FreshnessOp::Rights(op) => rights::apply(step, op),
    }
}

fn set_policy(step: &mut Step<'_, '_>, name: &Name, freshness: FreshnessPolicy) -> Outcome {
    step.caller.check_superuser("change a namespace")?;
    let mount = Mount { freshness, ..delete_mount::find(step, name)? };
    step.txn.put(Family::Mounts, mount_key(mount.id), &mount);
    step.effects.push(Effect::MountsChanged);
    Ok(Done::Mount(mount.id))
}

/// Inserts the new names of one directory. Skips a directory that is missing, is in another mount, or is being changed
/// in the store.
fn insert(step: &mut Step<'_, '_>, range: &LoadRange, names: &NewNames) -> Result<(), OpError> {
    let Ok(resolved) = split_rejection(step.walk_unchecked(&names.directory))? else { return Ok(()) };
    let directory = resolved.last();
    let is_directory = resolved.missing.is_empty() && directory.inode.is_directory() && !resolved.is_hidden();
    if !is_directory
        || directory.mount != range.mount
        || step.index.covering_above(directory.mount, &directory.key).is_some()
    {
        return Ok(());
    }
    let completes = names.completes && directory.inode.extension().dropped_name <= Some(range.seen);
    load_page::insert(step, &resolved, &names.items, false, completes)
}
