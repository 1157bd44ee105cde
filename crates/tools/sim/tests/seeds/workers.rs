//! Simulations with workers: seed sweeps, regression tests for bugs that seeds found, and detection of injected bugs.

use super::assert_passes;
use sim::{Bug, Clocks, Fault, Keep, Kind, Plan, Planned, Schedule, WorkerFault, run};

/// Returns the number of seeds in a sweep. The nightly run uses many more.
fn seeds() -> u64 {
    testkit::rounds(10) * 2
}

fn planned_fault(at_ms: u64, for_ms: u64, fault: WorkerFault) -> Planned {
    Planned { at_ms, for_ms, fault: Fault::Worker(fault) }
}

#[test]
fn written_data_is_read_back_and_the_cluster_recovers() {
    for seed in 1..=seeds() {
        let plan = Plan::with_workers(seed);
        assert!(assert_passes(plan, &plan.schedule()).read_bytes > 0, "seed {seed} read no data");
    }
}

#[test]
fn generations_and_replacing_renames_lose_no_acknowledged_data() {
    for seed in 1..=seeds() / 2 {
        let plan = Plan { native: true, ..Plan::with_workers(seed) };
        assert!(assert_passes(plan, &plan.schedule()).read_bytes > 0, "seed {seed} read no data");
    }
}

#[test]
fn same_seed_with_workers_produces_identical_trace() {
    for seed in [5, 1_000_005] {
        let plan = Plan::with_workers(seed);
        let (first, second) = (run(plan, &plan.schedule(), Keep::Lines), run(plan, &plan.schedule(), Keep::Lines));
        assert!(first.log.lines().any(|line| line.contains("/Heartbeat")), "the trace contains worker traffic");
        let difference = first.log.lines().zip(second.log.lines()).find(|(first, second)| first != second);
        assert_eq!(difference, None, "seed {seed} produced a different trace the second time");
        assert_eq!(first.digest, second.digest);
    }
}

#[test]
fn power_cut_during_a_write_loses_no_acknowledged_data() {
    for seed in 1..=seeds() / 8 {
        let plan = Plan::with_workers(seed);
        let cut = |number: usize| {
            let at_ms = 300 + 900 * u64::try_from(number).expect("the count fits");
            planned_fault(at_ms, 100, WorkerFault::PowerCut { worker: number % 2 })
        };
        assert_passes(plan, &Schedule((0..10).map(cut).collect()));
    }
}

/// A master restarts between a worker's hello and its proof. If the worker treated that as a refusal, it would abandon
/// an upload without being able to report it, and the leader would wait for the upload forever.
#[test]
fn upload_completes_despite_a_master_restart_during_the_handshake() {
    let plan = Plan::with_workers(103);
    assert_passes(plan, &plan.schedule());
}

/// A paused worker writes to the under store for a file that has since been replaced by a cache-only file of the same
/// name. The object must not remain.
#[test]
fn late_write_leaves_no_object_for_a_cache_only_file() {
    let plan = Plan { own_clients: true, ..Plan::with_workers(516) };
    assert_passes(plan, &plan.schedule());
}

/// Rolling back an upload must not delete the object of a file that is still to be persisted. Another attempt with the
/// same bytes produces the same version.
#[test]
fn rolled_back_upload_keeps_the_object_of_a_persisting_file() {
    let changing = Plan { changes: true, forgets: true, first_rules: true, ..Plan::with_workers(10_131) };
    for plan in [Plan::with_workers(10_220), Plan { own_clients: true, ..changing }] {
        assert_passes(plan, &plan.schedule());
    }
}

/// A worker has evicted one block of a removed file. A standby that then becomes leader must still free the other
/// blocks.
#[test]
fn blocks_of_a_removed_file_are_freed_after_a_failover() {
    let mix = Plan { changes: true, log_rot: true, first_rules: true, ..Plan::with_workers(11_387) };
    let plan = Plan { clocks: Clocks::Wild, ..mix };
    assert_passes(plan, &plan.schedule());
}

#[test]
fn late_duplicate_heartbeats_and_registrations_leave_no_stale_location() {
    for seed in 1..=seeds() / 8 {
        let plan = Plan::with_workers(seed);
        let mut planned = vec![planned_fault(0, 9_900, WorkerFault::Echo { per_mille: 400 })];
        planned
            .extend((0..4).map(|number| planned_fault(1_000 + 2_000 * number, 100, WorkerFault::Kill { worker: 0 })));
        assert_passes(plan, &Schedule(planned));
    }
}

/// A worker that rejects its identity because of a flipped bit gets an empty disk, which also loses the data written
/// since the flip.
#[test]
fn worker_disk_faults_lose_only_data_without_another_copy() {
    let faults = |worker, at_ms| {
        [
            planned_fault(at_ms, 100, WorkerFault::BitFlip { worker }),
            planned_fault(at_ms + 700, 50, WorkerFault::Kill { worker }),
            planned_fault(at_ms + 900, 600, WorkerFault::ReadErrors { worker, times: 20 }),
            planned_fault(at_ms + 1_600, 500, WorkerFault::WriteErrors { worker, times: 3 }),
            planned_fault(at_ms + 2_200, 500, WorkerFault::DiskFull { worker }),
            planned_fault(at_ms + 2_800, 300, WorkerFault::ReadOnly { worker }),
            planned_fault(at_ms + 3_200, 300, WorkerFault::Deleted { worker }),
        ]
    };
    for seed in 1..=seeds() / 8 {
        let schedule = [faults(0, 200), faults(1, 1_700), faults(0, 4_200), faults(1, 6_000)].concat();
        assert_passes(Plan::with_workers(seed), &Schedule(schedule));
    }
}

/// Each fault drops one direction of the traffic between one worker and one master.
#[test]
fn worker_registers_with_every_master_after_one_way_partitions() {
    let cut = |number: usize| {
        let (worker, master) = (number % 2, number % 3);
        let at_ms = 200 + 1_500 * u64::try_from(number).expect("the count fits");
        let fault =
            if number < 3 { WorkerFault::Deaf { worker, master } } else { WorkerFault::Unheard { worker, master } };
        [planned_fault(at_ms, 1_400, fault), planned_fault(at_ms + 300, 50, WorkerFault::Kill { worker })]
    };
    for seed in 1..=seeds() / 8 {
        assert_passes(Plan::with_workers(seed), &Schedule((0..6).flat_map(cut).collect()));
    }
}

// --- injected bugs ---

/// Asserts that one of the first `max_seeds` seeds fails with `bug`, and that the first failure is of `kind`.
fn assert_detected(bug: Bug, max_seeds: u64, kind: Kind) {
    for seed in 1..=max_seeds {
        let plan = Plan { bug: Some(bug), changes: bug.needs_changes(), ..Plan::with_workers(seed) };
        if let Err(failure) = run(plan, &plan.schedule(), Keep::Digest).verdict {
            assert_eq!(failure.kind, kind, "seed {seed} detected {bug:?} as an unexpected kind: {failure}");
            return;
        }
    }
    panic!("{max_seeds} seeds did not detect {bug:?}");
}

#[test]
fn resurrected_location_is_detected() {
    assert_detected(Bug::LocationResurrected, 30, Kind::Places);
}

#[test]
fn master_without_worker_reports_is_detected() {
    assert_detected(Bug::NewcomerUntold, 20, Kind::Places);
}

#[test]
fn block_with_stale_data_is_detected() {
    assert_detected(Bug::OldBlock, 10, Kind::Content);
}
