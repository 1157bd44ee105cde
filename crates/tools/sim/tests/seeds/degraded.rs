//! Simulations of servers that stay alive, but are slow or wrong.

use super::assert_passes;
use sim::{Fault, Keep, Kind, Plan, Planned, Schedule, WorkerFault, run};

fn plan(seed: u64) -> Plan {
    Plan { degraded: true, faults_ms: 30_000, rooms: 2, ..Plan::new(seed) }
}

/// Makes the first master the leader, and then injects `faults` for the rest of the fault phase.
fn lasting(faults: &[Fault]) -> Schedule {
    let mut planned = vec![Planned { at_ms: 0, for_ms: 1, fault: Fault::HandOver { to: 0 } }];
    planned.extend(faults.iter().map(|fault| Planned { at_ms: 1_500, for_ms: 28_500, fault: *fault }));
    Schedule(planned)
}

fn leaders(faults: &[Fault]) -> usize {
    assert_passes(plan(1), &lasting(faults)).leaders
}

fn slow_disks() -> [Fault; 3] {
    [0, 1, 2].map(|master| Fault::SlowDisk { master, ms: 700 })
}

#[test]
fn an_unfit_leader_hands_over_once() {
    let undisturbed = leaders(&[]);
    for fault in [
        Fault::StalledDisk { master: 0 },
        Fault::SlowDisk { master: 0, ms: 400 },
        Fault::StoreCut { master: 0 },
        Fault::ClockJump { master: 0, by_ms: 3_600_000 },
        Fault::ClockJump { master: 0, by_ms: -3_600_000 },
    ] {
        assert_eq!(leaders(&[fault]), undisturbed + 1, "{fault:?}");
    }
}

#[test]
fn a_fault_that_all_masters_share_keeps_the_leader() {
    let undisturbed = leaders(&[]);
    assert_eq!(leaders(&slow_disks()), undisturbed);
    assert_eq!(leaders(&[0, 1, 2].map(|master| Fault::ClockJump { master, by_ms: 3_600_000 })), undisturbed);
    let outage = assert_passes(Plan { degraded: false, ..plan(1) }, &lasting(&[Fault::StoreAway]));
    assert_eq!(outage.leaders, undisturbed);
}

#[test]
fn disks_that_are_slower_than_the_election_timeout_elect_a_leader() {
    let mut faults = slow_disks().to_vec();
    faults.push(Fault::Kill { master: 0 });
    assert_passes(plan(1), &lasting(&faults));
}

#[test]
fn a_stalled_majority_is_detected_as_a_lack_of_progress() {
    let schedule = lasting(&[1, 2].map(|master| Fault::StalledDisk { master }));
    assert_eq!(run(plan(1), &schedule, Keep::Digest).verdict.unwrap_err().kind, Kind::NoProgress);
}

mod full_suite {
    use super::*;

    #[test]
    fn calls_complete_while_one_cache_disk_is_stalled_or_slow() {
        for fault in [WorkerFault::StalledDisk { worker: 0 }, WorkerFault::SlowDisk { worker: 0, ms: 1_200 }] {
            assert_passes(Plan { workers: 2, ..plan(1) }, &lasting(&[Fault::Worker(fault)]));
        }
    }

    /// Runs every fourth seed. Runs with degraded workers are the slowest kind, so four tests share their seeds.
    fn sweep_with_workers(first_seed: u64) {
        for seed in (first_seed..testkit::rounds(10) * 2).step_by(4) {
            let plan = Plan { workers: 2, ..plan(seed) };
            assert_passes(plan, &plan.schedule());
        }
    }

    #[test]
    fn calls_complete_with_a_healthy_majority_and_one_healthy_worker_from_seed_0() {
        sweep_with_workers(0);
    }

    #[test]
    fn calls_complete_with_a_healthy_majority_and_one_healthy_worker_from_seed_1() {
        sweep_with_workers(1);
    }

    #[test]
    fn calls_complete_with_a_healthy_majority_and_one_healthy_worker_from_seed_2() {
        sweep_with_workers(2);
    }

    #[test]
    fn calls_complete_with_a_healthy_majority_and_one_healthy_worker_from_seed_3() {
        sweep_with_workers(3);
    }
}
