//! Shrinks a failing schedule by removing faults that are not needed to reproduce the failure.

use crate::schedule::Schedule;
use crate::trace::Keep;
use crate::{Kind, Plan, run};

/// Maximum number of runs for shrinking one schedule.
const RUNS_MAX: usize = 300;

/// Returns the smallest schedule found that still fails with `kind`. Removes ever smaller chunks of faults, as Zeller's
/// ddmin does.
pub fn shrink(plan: Plan, schedule: &Schedule, kind: Kind) -> Schedule {
    let mut best = schedule.clone();
    let mut chunk_len = best.0.len().div_ceil(2);
    let mut runs = 0;
    while chunk_len > 0 {
        let mut from = 0;
        let mut has_shrunk = false;
        while from < best.0.len() && runs < RUNS_MAX {
            let mut candidate = best.clone();
            candidate.0.drain(from..(from + chunk_len).min(best.0.len()));
            runs += 1;
            if run(plan, &candidate, Keep::Digest).verdict.is_err_and(|failure| failure.kind == kind) {
                best = candidate;
                has_shrunk = true;
            } else {
                from += chunk_len;
            }
        }
        if !has_shrunk || runs >= RUNS_MAX {
            chunk_len /= 2;
        }
    }
    best
}
