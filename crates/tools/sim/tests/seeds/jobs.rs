//! Jobs under crashes, partitions, store errors and an outside writer.

use super::assert_passes;
use sim::{Keep, Plan, run};

fn plan(seed: u64) -> Plan {
    Plan { jobs: true, ..Plan::with_workers(seed) }
}

#[test]
fn jobs_complete_and_moves_lose_no_version() {
    for plan in (1..=testkit::rounds(8)).map(plan) {
        assert_eq!(assert_passes(plan, &plan.schedule()).jobs, 3);
    }
}

#[test]
fn a_seed_with_jobs_is_deterministic() {
    let digest = || run(plan(3), &plan(3).schedule(), Keep::Digest).digest;
    assert_eq!(digest(), digest());
}
