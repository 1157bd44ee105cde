//! Simulations of masters: seed sweeps, regression tests for bugs that seeds found, and detection of injected bugs.

use super::assert_passes;
use sim::{Bug, Clocks, Fault, Keep, Kind, Plan, Planned, Schedule, run};

/// Returns the number of seeds in a sweep. The nightly run uses many more.
fn seeds() -> u64 {
    testkit::rounds(10) * 4
}

fn planned(at_ms: u64, for_ms: u64, fault: Fault) -> Planned {
    Planned { at_ms, for_ms, fault }
}

#[test]
fn every_seed_passes_all_checks_and_recovers() {
    let mut audits = 0;
    for seed in 1..=seeds() {
        let plan = Plan::new(seed);
        audits += assert_passes(plan, &plan.schedule()).audits;
    }
    assert!(audits > 10 * seeds(), "only {audits} audits finished");
}

#[test]
fn same_seed_produces_identical_trace() {
    for (seed, has_extras) in [(3, false), (1_000_003, true)] {
        let workers = if has_extras { 2 } else { 0 };
        let plan =
            Plan { changes: has_extras, log_rot: has_extras, own_clients: has_extras, workers, ..Plan::new(seed) };
        let (first, second) = (run(plan, &plan.schedule(), Keep::Lines), run(plan, &plan.schedule(), Keep::Lines));
        assert!(first.log.lines().count() > 1_000, "the trace records the run");
        let difference = first.log.lines().zip(second.log.lines()).find(|(one, difference)| one != difference);
        assert!(first.log == second.log, "seed {seed} produced a different trace the second time: {difference:#?}");
        assert_eq!(first.digest, second.digest);
        assert_ne!(first.digest, run(Plan { seed: seed + 1, ..plan }, &plan.schedule(), Keep::Digest).digest);
    }
}

/// The master either starts with all its durable data, or reports the corruption and stays down.
#[test]
fn log_bit_flip_affects_only_its_member() {
    let mut refused = 0;
    for seed in 1..=seeds() / 2 {
        let plan = Plan { log_rot: true, ..Plan::new(seed) };
        refused += assert_passes(plan, &plan.schedule()).refused;
    }
    assert!(refused > 0, "no bit flip was detected");
}

/// Masters with empty disks replace lost ones, and a member that lags behind the retained log receives a snapshot.
#[test]
fn member_replacement_and_snapshots_pass_all_checks() {
    let (mut admitted, mut removed, mut snapshots) = (0, 0, 0);
    for seed in 1..=seeds() / 2 {
        let plan = Plan { changes: true, log_rot: seed % 2 == 0, ..Plan::new(seed) };
        let statistics = assert_passes(plan, &plan.schedule());
        (admitted, removed) = (admitted + statistics.admitted, removed + statistics.removed);
        snapshots += statistics.snapshots;
    }
    assert!(admitted > 0 && snapshots > 0, "{admitted} masters joined and {snapshots} snapshots were transferred");
    assert!(removed > 0, "no master left the group");
}

/// One client in each test directory is from the `client` crate, with its real leader discovery, retries and timeouts.
#[test]
fn native_client_calls_are_neither_lost_nor_duplicated() {
    let mut calls = 0;
    for seed in 1..=seeds() {
        let plan = Plan { own_clients: true, workers: if seed % 4 == 0 { 2 } else { 0 }, ..Plan::new(seed) };
        calls += assert_passes(plan, &plan.schedule()).own_calls;
    }
    assert!(calls > 50 * seeds(), "only {calls} calls had an outcome");
}

/// The group grows from three masters to five and shrinks again, one at a time and twice over. The leader is among
/// those removed.
#[test]
fn group_grows_to_five_and_shrinks_under_load() {
    let add = |at_ms, master| planned(at_ms, 1, Fault::AddMaster { master });
    let remove_leader = |at_ms| planned(at_ms, 1, Fault::RemoveLeader);
    let remove = |at_ms, master| planned(at_ms, 1, Fault::RemoveMaster { master });
    let rounds = [
        [add(200, 3), add(2_200, 4), remove_leader(4_200), remove(6_200, 4)],
        [add(8_200, 4), remove_leader(10_200), add(12_200, 3), remove(14_500, 2)],
    ];
    let schedule = Schedule(rounds.concat());
    let (mut admitted, mut removed) = (0, 0);
    let count = seeds() / 8;
    for seed in 1..=count {
        let statistics = assert_passes(Plan { changes: true, faults_ms: 17_000, ..Plan::new(seed) }, &schedule);
        (admitted, removed) = (admitted + statistics.admitted, removed + statistics.removed);
    }
    // One addition and one removal may have no effect, because the master has already joined or left. Every other
    // change must finish before the next one.
    assert!(
        admitted >= 3 * count && removed >= 3 * count,
        "{admitted} masters joined and {removed} left in {count} seeds"
    );
}

/// With unbounded clock drift, reads may be stale. All other guarantees must hold.
#[test]
fn unbounded_clock_drift_loses_no_acknowledged_change() {
    for seed in 1..=seeds() / 4 {
        let plan = Plan { clocks: Clocks::Wild, ..Plan::new(seed) };
        assert_passes(plan, &plan.schedule());
    }
}

/// Runs the default plans of `cargo xtask sim`: metadata clients, workers, membership changes, log corruption and clock
/// drift, separately and combined.
#[test]
fn every_mix_passes_all_checks_and_recovers() {
    for seed in 1..=seeds() / 2 {
        let plan = Plan::mixed(seed);
        assert_passes(plan, &plan.schedule());
    }
}

#[test]
fn an_outside_writer_loses_nothing_and_no_acknowledged_rename_is_undone() {
    let mut renames = 0;
    for seed in 1..=seeds() / 2 {
        let plan = Plan { outside_writer: true, own_clients: seed % 2 == 0, ..Plan::new(seed) };
        renames += assert_passes(plan, &plan.schedule()).outside_renames as u64;
    }
    assert!(renames > 2 * seeds(), "only {renames} renames were acknowledged");
}

#[test]
fn active_sync_converges_and_undoes_nothing() {
    let mut calls = 0;
    for seed in 1..=seeds() / 2 {
        let plan = Plan { active_sync: true, outside_writer: seed % 2 == 0, forgets: seed % 3 == 0, ..Plan::new(seed) };
        calls += assert_passes(plan, &plan.schedule()).synced_calls as u64;
    }
    assert!(calls > 2 * seeds(), "only {calls} creates and deletes were acknowledged");
}

/// Below feature level 9, trees are renamed and deleted after the call has returned.
#[test]
fn outside_writer_detects_store_changes_after_the_response() {
    let plan = Plan { outside_writer: true, first_rules: true, faults_ms: 2_000, ..Plan::new(1) };
    let failure = run(plan, &Schedule::default(), Keep::Digest).verdict.unwrap_err();
    assert!(failure.kind == Kind::OutsideWriter && failure.what.contains("removed or replaced"), "{failure}");
}

/// Returns a schedule that makes the first master the leader, and partitions it as soon as it holds a lease.
fn partitioned_leader() -> Schedule {
    let once = |at_ms| {
        [planned(at_ms, 1, Fault::HandOver { to: 0 }), planned(at_ms + 400, 2_000, Fault::Isolate { master: 0 })]
    };
    Schedule([once(500), once(3_500), once(6_500)].concat())
}

/// Only the bound on clock drift keeps two leases from overlapping. The lease checker must detect an overlap beyond
/// that bound.
#[test]
fn overlapping_leases_are_detected_when_drift_exceeds_the_bound() {
    let wild = |seed| Plan { clocks: Clocks::Set { first: -700, others: 1_000 }, ..Plan::new(seed) };
    let verdicts = (1..=5).map(|seed| run(wild(seed), &partitioned_leader(), Keep::Digest).verdict);
    let kinds: Vec<_> = verdicts.map(|verdict| verdict.err().map(|failure| failure.kind)).collect();
    assert!(kinds.contains(&Some(Kind::TwoLeases)), "{kinds:?}");
    for seed in 1..=5 {
        assert_passes(
            Plan { clocks: Clocks::Set { first: -47, others: 47 }, ..Plan::new(seed) },
            &partitioned_leader(),
        );
    }
}

// --- regression tests ---

/// A create must succeed when its parent directory exists only in the under store. While the first leader initialises
/// the namespace, clients must not see it as empty or unformatted.
#[test]
fn create_succeeds_below_a_directory_that_exists_only_in_the_store() {
    for seed in 1..=seeds() / 4 {
        assert_passes(Plan { faults_ms: 3_000, ..Plan::new(seed) }, &Schedule::default());
    }
}

/// A create must not overwrite an object that a directory move is still bringing to its key, and a lookup in the
/// meantime must find that object.
#[test]
fn lookup_below_a_moving_directory_uses_the_final_location() {
    let first_level_plan = |seed| Plan { first_rules: true, ..Plan::new(seed) };
    for plan in [first_level_plan(218), Plan { log_rot: true, ..first_level_plan(1100) }] {
        assert_passes(plan, &Schedule(Vec::new()));
        assert_passes(plan, &plan.schedule());
    }
}

/// A leader that fails to transfer leadership to an unreachable member must regain its lease, or open intents would
/// never close.
#[test]
fn transfer_to_a_partitioned_member_does_not_stall_store_work() {
    let failed_transfer = |to, at_ms| {
        [planned(at_ms, 2_500, Fault::Isolate { master: to }), planned(at_ms + 100, 1, Fault::HandOver { to })]
    };
    let schedule = Schedule([failed_transfer(0, 500), failed_transfer(1, 3_500), failed_transfer(2, 6_500)].concat());
    for seed in 1..=5 {
        assert_passes(Plan::new(seed), &schedule);
    }
}

/// The log must not be purged beyond the entries that the leader has on its own slow disk, or the leader could not
/// catch up after a power failure.
#[test]
fn leader_with_a_slow_disk_catches_up_after_a_power_cut() {
    let slow = |master, at_ms| {
        [
            planned(at_ms, 2_500, Fault::SlowDisk { master, ms: 700 }),
            planned(at_ms + 1_500, 100, Fault::PowerCut { master }),
        ]
    };
    let schedule = Schedule([slow(0, 300), slow(1, 3_300), slow(2, 6_300)].concat());
    for seed in 1..=5 {
        assert_passes(Plan::new(seed), &schedule);
    }
}

/// A listing must include entries that expired after its directory was loaded. A directory from the under store that
/// clients have emptied must not expire, even if the wall clock has not advanced, because the store no longer has it.
#[test]
fn expiry_never_hides_store_objects_or_drops_local_changes() {
    let forgets = |seed| Plan { forgets: true, ..Plan::new(seed) };
    let plans = [
        Plan::new(2_377),
        Plan { changes: true, log_rot: true, ..forgets(2_646) },
        Plan { workers: 2, ..forgets(5_157) },
        Plan { workers: 2, ..forgets(5_232) },
    ];
    for plan in plans {
        assert_passes(plan, &plan.schedule());
    }
}

/// A checked removal may be refused because of an object that was moved into the directory and whose metadata has since
/// expired.
#[test]
fn checked_removal_finds_a_moved_object_after_its_expiry() {
    let plan = Plan { own_clients: true, ..Plan::new(171) };
    assert_passes(plan, &plan.schedule());
}

// --- injected bugs ---

/// Asserts that one of the first `max_seeds` seeds fails with `bug`, and that the first failure is one of `kinds`.
fn assert_detected(bug: Bug, max_seeds: u64, kinds: &[Kind], schedule: impl Fn(&Plan) -> Schedule) {
    for seed in 1..=max_seeds {
        let plan = Plan { bug: Some(bug), changes: bug.needs_changes(), ..Plan::new(seed) };
        if let Err(failure) = run(plan, &schedule(&plan), Keep::Digest).verdict {
            assert!(kinds.contains(&failure.kind), "seed {seed} detected {bug:?} as an unexpected kind: {failure}");
            return;
        }
    }
    panic!("{max_seeds} seeds did not detect {bug:?}");
}

/// Returns a schedule that pauses each master in turn for longer than an election.
fn pauses(plan: &Plan) -> Schedule {
    let pause = |number: u64| {
        let master = usize::try_from(number).expect("the count fits") % plan.masters;
        planned(200 + 3_100 * number, 2_500, Fault::Pause { master })
    };
    Schedule((0..3).map(pause).collect())
}

#[test]
fn ack_before_sync_is_detected() {
    assert_detected(Bug::AckBeforeFsync, 20, &[Kind::Start, Kind::Diverged, Kind::NotLinearisable], Plan::schedule);
}

#[test]
fn unpersisted_vote_is_detected() {
    assert_detected(Bug::VoteForgotten, 20, &[Kind::Start, Kind::TwoLeaders], Plan::schedule);
}

#[test]
fn entry_applied_twice_is_detected() {
    assert_detected(Bug::AppliedTwice, 20, &[Kind::Panic, Kind::Diverged], Plan::schedule);
}

#[test]
fn read_under_a_stale_lease_is_detected() {
    assert_detected(Bug::StaleLease, 60, &[Kind::NotLinearisable, Kind::TwoLeases], pauses);
}

#[test]
fn dropped_operation_id_is_detected() {
    assert_detected(Bug::OperationForgotten, 20, &[Kind::Recount, Kind::NotLinearisable], Plan::schedule);
}

#[test]
fn log_purged_above_the_flushed_index_is_detected() {
    assert_detected(Bug::LogCutEarly, 20, &[Kind::Start, Kind::NotHealed], Plan::schedule);
}

#[test]
fn intent_lost_at_startup_is_detected() {
    assert_detected(Bug::IntentForgotten, 20, &[Kind::Recount, Kind::Diverged, Kind::NotHealed], Plan::schedule);
}

#[test]
fn load_that_resurrects_a_removed_name_is_detected() {
    let kinds = [Kind::NotLinearisable, Kind::Diverged, Kind::Store];
    assert_detected(Bug::LoadResurrects, 100, &kinds, Plan::schedule);
}

#[test]
fn late_delete_of_a_reused_name_is_detected() {
    assert_detected(Bug::CollectorLate, 20, &[Kind::Store, Kind::NotLinearisable], Plan::schedule);
}

#[test]
fn stale_cache_entry_is_detected() {
    let kinds = [Kind::Diverged, Kind::NotLinearisable, Kind::Panic, Kind::Answer, Kind::Recount];
    assert_detected(Bug::OldCache, 30, &kinds, Plan::schedule);
}

#[test]
fn snapshot_without_its_last_file_is_detected() {
    assert_detected(Bug::SnapshotShort, 20, &[Kind::Start, Kind::NotHealed], Plan::schedule);
}

#[test]
fn empty_disk_voting_under_an_old_id_is_detected() {
    let kinds = [Kind::NotLinearisable, Kind::TwoLeaders, Kind::Diverged, Kind::Panic, Kind::NotHealed];
    assert_detected(Bug::OldId, 20, &kinds, Plan::schedule);
}

#[test]
fn failing_schedule_shrinks_to_the_necessary_faults() {
    let plan = Plan { bug: Some(Bug::VoteForgotten), ..Plan::new(2) };
    let failure = run(plan, &plan.schedule(), Keep::Digest).verdict.expect_err("a restart exposes the bug");
    let shrunk = sim::shrink(plan, &plan.schedule(), failure.kind);
    assert!(shrunk.0.len() <= 2, "one restart of a master is enough: {shrunk:?}");
    assert_eq!(
        run(plan, &shrunk, Keep::Digest).verdict.expect_err("the shrunk schedule still fails").kind,
        failure.kind
    );
}
