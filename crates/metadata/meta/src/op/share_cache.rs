//! Sets a namespace's cache share and eviction policy.

use crate::effect::{Done, Effect};
use crate::entry::ShareCache;
use crate::key::mount_key;
use crate::op::delete_mount::find;
use crate::record::Mount;
use crate::reject::Reject;
use crate::step::{Outcome, Step};
use crate::store::Family;
use types::CacheShare;

pub(crate) fn apply(step: &mut Step<'_, '_>, op: &ShareCache) -> Outcome {
    step.caller.check_superuser("set cache shares")?;
    let mount = find(step, &op.name)?;
    if let Some(share) = &op.share {
        check(step, &mount, share)?;
    }

    let mount = Mount { share: op.share, ..mount };
    step.txn.put(Family::Mounts, mount_key(mount.id), &mount);
    step.effects.push(Effect::MountsChanged);
    Ok(Done::Mount(mount.id))
}

fn check(step: &Step<'_, '_>, mount: &Mount, share: &CacheShare) -> Result<(), Reject> {
    let CacheShare { guaranteed_percent, most_percent, .. } = share;
    if guaranteed_percent > most_percent || !(1..=100).contains(most_percent) {
        let reason = format!(
            "{} cannot be guaranteed {guaranteed_percent} % of the cache with a maximum of {most_percent} %; \
             the maximum must be 1 to 100 % and at least the guarantee",
            mount.path
        );
        return Err(Reject::Refused(reason));
    }
    let others = step.index.mounts.values().filter(|other| other.id != mount.id).filter_map(|other| other.share);
    let others_percent: u32 = others.map(|share| u32::from(share.guaranteed_percent)).sum();
    if others_percent + u32::from(*guaranteed_percent) > 100 {
        let reason = format!(
            "{} cannot be guaranteed {guaranteed_percent} %: other namespaces are guaranteed {others_percent} %; lower \
                 their shares first",
            mount.path
        );
        return Err(Reject::Refused(reason));
    }
    Ok(())
}
