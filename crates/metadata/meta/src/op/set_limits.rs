//! Sets or lifts limits of a user, a namespace or the cluster.

use crate::key::StateKey;
use crate::limits::{Limit, LimitScope, SetLimits, limits};
use crate::op::NOTHING;
use crate::reject::Reject;
use crate::step::{Outcome, Step};
use crate::store::Family;

/// The maximum number of users and namespaces with limits. They share one record.
const SCOPES_MAX: usize = 4096;

pub(crate) fn apply(step: &mut Step<'_, '_>, op: &SetLimits) -> Outcome {
    step.caller.check_superuser("set limits")?;
    let mut limits = limits(step.read())?;
    let values = limits.scopes.entry(op.scope.clone()).or_default();
    for &(limit, value) in &op.changes {
        check(&op.scope, limit, value)?;
        match value {
            Some(value) => values.insert(limit, value),
            None => values.remove(&limit),
        };
    }
    limits.scopes.retain(|scope, values| {
        let is_deleted = matches!(scope, LimitScope::Namespace(mount) if !step.index.mounts.contains_key(mount));
        !is_deleted && !values.is_empty()
    });
    if limits.scopes.len() > SCOPES_MAX {
        let reason = format!("{SCOPES_MAX} users and namespaces have limits already; use --default-user instead");
        return Err(Reject::Refused(reason).into());
    }
    step.txn.put(Family::State, StateKey::Limits, &limits);
    NOTHING
}

fn check(scope: &LimitScope, limit: Limit, value: Option<u64>) -> Result<(), Reject> {
    let name = limit.name();
    if !limit.applies_to(scope) {
        let subject = match scope {
            LimitScope::Cluster => "the cluster",
            LimitScope::DefaultUser | LimitScope::User(_) => "a user",
            LimitScope::Namespace(_) => "a namespace",
        };
        return Err(Reject::Invalid(format!("--{name} does not apply to {subject}; see `goosefs limit set --help`")));
    }
    if limit.is_rate() && value == Some(0) {
        return Err(Reject::Invalid(format!("--{name} must be positive; pass `none` to lift the limit")));
    }
    Ok(())
}
