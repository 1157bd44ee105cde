//! Drops operation outcomes that are too old to be retried. Pending outcomes stay.

use crate::entry::ForgetOperations;
use crate::index::CleanupProgress;
use crate::op::NOTHING;
use crate::outcomes::AgedOutcome;
use crate::step::{Outcome, Step};
use crate::store::Family;

/// The maximum number of outcomes that one entry drops.
const MAX_OUTCOMES_PER_ENTRY: u32 = 10_000;

pub(crate) fn apply(step: &mut Step<'_, '_>, op: &ForgetOperations) -> Outcome {
    let limit = usize::try_from(op.limit.min(MAX_OUTCOMES_PER_ENTRY)).expect("the limit fits in usize");
    let mut is_contiguous = true;
    for (scan_key, outcome) in AgedOutcome::oldest(step.read(), &step.index.cleanup.outcomes_from(), limit)? {
        if outcome.age >= op.before {
            break;
        }
        if outcome.record.is_some_and(|record| record.pending.is_some()) {
            is_contiguous = false;
            continue;
        }
        // The cursor can advance safely, because future outcomes are no older than this entry.
        if is_contiguous && op.before <= step.age {
            step.cleanup_progress = Some(CleanupProgress::OutcomesExpired(scan_key.clone()));
        }
        step.txn.delete(Family::Operations, scan_key);
        step.txn.delete(Family::Operations, outcome.key);
    }
    NOTHING
}
