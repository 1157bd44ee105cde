//! Raises the feature level, from the next entry on, once every master supports it.

use crate::entry::{LEVEL_TOKEN_INDEX, MAX_FEATURE_LEVEL, RaiseRules};
use crate::op::NOTHING;
use crate::reject::Reject;
use crate::step::{Outcome, Step};
use crate::store::StoreError;
use types::ErrorKind;

pub(crate) fn apply(step: &mut Step<'_, '_>, op: &RaiseRules) -> Outcome {
    if op.version > MAX_FEATURE_LEVEL {
        // This is a fatal error, not a rejection: other members apply the entry, and then use logic that this release
        // lacks.
        let message = Reject::Rules(op.version, MAX_FEATURE_LEVEL).to_string();
        return Err(StoreError { what: message, kind: ErrorKind::Invalid }.into());
    }
    if op.version < step.counters.rules {
        let reason = format!("the feature level cannot be lowered from {} to {}", step.counters.rules, op.version);
        return Err(Reject::Stale(reason).into());
    }

    if step.counters.rules < LEVEL_TOKEN_INDEX && op.version >= LEVEL_TOKEN_INDEX {
        crate::token_index::build(step)?;
    }
    step.counters.rules = op.version;
    NOTHING
}
