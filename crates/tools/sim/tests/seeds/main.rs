//! Runs the simulator with fixed seeds.

mod degraded;
mod jobs;
mod lake;
mod masters;
mod workers;

use sim::{Keep, Plan, Schedule, Statistics, run};

/// Runs a simulation. If a check fails, panics with the seed and the schedule that reproduce it.
fn assert_passes(plan: Plan, schedule: &Schedule) -> Statistics {
    let report = run(plan, schedule, Keep::Digest);
    if let Err(failure) = report.verdict {
        let faults: Vec<String> = schedule.0.iter().map(ToString::to_string).collect();
        panic!("seed {} fails: {failure}\nfaults:\n{}", plan.seed, faults.join("\n"));
    }
    report.statistics
}
