//! Sets the bounds on a file's cached copies. Files inherit the bounds of the nearest directory that has any.

use crate::job::{Replication, ReplicationRules, replication_rules};
use crate::key::StateKey;
use crate::op::NOTHING;
use crate::reject::Reject;
use crate::step::{Outcome, Step};
use crate::store::Family;
use types::GfsPath;

/// The maximum number of replication rules. They all share one record.
const RULES_MAX: usize = 1_000;

pub(crate) fn apply(step: &mut Step<'_, '_>, path: &GfsPath, min: Option<u32>, max: Option<Option<u32>>) -> Outcome {
    let resolved = step.walk(path)?;
    let target = resolved.found(path)?;
    step.caller.check_owner("replication", &target.inode, path)?;
    let before = replication_rules(step.read())?;
    let current = before.along(&resolved.spots);
    let bounds = Replication { min: min.unwrap_or(current.min), max: max.unwrap_or(current.max) };
    if let Some(max) = bounds.max.filter(|max| *max < bounds.min) {
        let reason = format!("the minimum replication of {path} ({}) would exceed its maximum ({max})", bounds.min);
        return Err(Reject::Invalid(reason).into());
    }

    // Drops the rules of removed inodes, and those below `path` that the caller may change.
    let mut rules = ReplicationRules::default();
    for (inode, rule) in before.0 {
        let Some(other) = step.locate(inode)? else { continue };
        let other = other.last();
        if !other.path.is_within(path) || step.caller.check_owner("replication", &other.inode, path).is_err() {
            rules.0.insert(inode, rule);
        }
    }
    if rules.along(&resolved.spots) != bounds {
        rules.0.insert(target.inode.id, bounds);
    }
    if rules.0.len() > RULES_MAX {
        let reason =
            format!("{RULES_MAX} paths have replication bounds already; set them on a parent directory instead");
        return Err(Reject::Refused(reason).into());
    }
    step.txn.put(Family::State, StateKey::ReplicationRules, &rules);
    NOTHING
}
