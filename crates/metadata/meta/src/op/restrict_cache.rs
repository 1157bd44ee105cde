//! Restricts caching to the listed paths. Other reads bypass the cache.

use crate::effect::Effect;
use crate::entry::RestrictCache;
use crate::key::mount_key;
use crate::op::NOTHING;
use crate::op::delete_mount::find;
use crate::record::Mount;
use crate::reject::Reject;
use crate::step::{Outcome, Step};
use crate::store::Family;
use std::collections::BTreeMap;
use types::MountId;

/// The maximum number of paths in one entry. Every file read compares its path with all listed paths of its namespace.
const PATHS_MAX: usize = 1_000;

pub(crate) fn apply(step: &mut Step<'_, '_>, op: &RestrictCache) -> Outcome {
    step.caller.check_superuser("restrict caching")?;
    if op.paths.len() > PATHS_MAX {
        let reason =
            format!("{} paths exceed the limit of {PATHS_MAX}; list their parent directories instead", op.paths.len());
        return Err(Reject::Refused(reason).into());
    }
    let mut mounts: BTreeMap<MountId, Mount> = BTreeMap::new();
    for path in &op.paths {
        let (name, _) = path
            .levels()
            .next()
            .ok_or_else(|| Reject::Refused("/ is not a namespace; list namespaces or paths inside them".to_owned()))?;
        let current = find(step, &name)?;
        let mount = mounts.entry(current.id).or_insert_with(|| Mount { cached: Vec::new(), ..current });
        mount.cached.push(path.clone());
    }

    for (id, mount) in &mut mounts {
        mount.cached.sort_unstable();
        mount.cached.dedup();
        if mount.cached.first() == Some(&mount.path) {
            mount.cached.clear();
        }
        step.txn.put(Family::Mounts, mount_key(*id), mount);
    }
    step.effects.push(Effect::MountsChanged);
    NOTHING
}
