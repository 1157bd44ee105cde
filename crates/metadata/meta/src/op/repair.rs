//! Repairs an audit finding if it still applies. See `audit/repair.rs`.

use crate::audit::repair::repair;
use crate::entry::{LEVEL_REPAIRS, Repair};
use crate::reject::Reject;
use crate::step::{Outcome, Step};

pub(crate) fn apply(step: &mut Step<'_, '_>, op: &Repair) -> Outcome {
    if step.counters.rules < LEVEL_REPAIRS {
        let reason = format!(
            "the cluster is at feature level {}, but repairs require {LEVEL_REPAIRS}; upgrade all masters",
            step.counters.rules
        );
        return Err(Reject::Refused(reason).into());
    }
    repair(step, &op.fault)
}
