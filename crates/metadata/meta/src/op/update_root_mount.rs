//! Replaces the properties and credentials of the root store.

use crate::effect::{Done, Effect};
use crate::entry::UpdateRootMount;
use crate::key::{ROOT_MOUNT, mount_key};
use crate::record::Mount;
use crate::reject::Reject;
use crate::step::{Outcome, Step};
use crate::store::Family;

pub(crate) fn apply(step: &mut Step<'_, '_>, op: &UpdateRootMount) -> Outcome {
    step.caller.check_superuser("change the root store")?;
    let root = step.index.mounts.get(&ROOT_MOUNT).ok_or_else(|| Reject::NoNamespace("/".to_owned()))?;

    let mut updated = Mount { properties: op.properties.clone(), secrets: op.secrets.clone(), ..root.clone() };
    step.check_new_endpoint(&updated)?;
    updated.forget_quirks(step.counters.rules);
    step.txn.put(Family::Mounts, mount_key(ROOT_MOUNT), &updated);
    step.effects.push(Effect::MountsChanged);
    Ok(Done::Mount(ROOT_MOUNT))
}
