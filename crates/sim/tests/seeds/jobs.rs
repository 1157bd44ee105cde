//! Jobs under crashes, partitions, store errors and an outside writer.

use super::must_hold;
use sim::{Keep, Plan, run};

fn plan(seed: u64) -> Plan {
    Plan { jobs: true, ..Plan::with_workers(seed) }
}

#[test]
fn every_job_ends_and_no_version_of_a_moved_file_is_lost() {
    for plan in (1..=testkit::rounds(8)).map(plan) {
        assert_eq!(must_hold(plan, &plan.schedule()).jobs, 3);
    }
}

#[test]
fn a_seed_with_jobs_is_deterministic() {
    let digest = || run(plan(3), &plan(3).schedule(), Keep::Digest).digest;
    assert_eq!(digest(), digest());
}
