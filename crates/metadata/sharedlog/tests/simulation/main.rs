//! A seeded simulation of ZooKeeper mode: three masters run the real log, takeover and Raft node in memory.
//!
//! The scheduler can pause or crash a master before and after each store request. Requests fail, lose their response or
//! arrive late, clocks drift, and the election names arbitrary masters. After every step, all masters agree on each
//! applied entry, and a master with a lease has applied everything acknowledged. Each run ends with a migration.

mod master;
mod store;
mod world;

use world::{MASTERS, Simulation};

/// Pauses the leader at each point of its work, for as long as a successor needs to take over and truncate the log.
#[test]
fn a_leader_paused_across_a_takeover_and_a_truncation_acknowledges_nothing() {
    let mut recreated = 0;
    for steps in 0..100 {
        let mut sim = Simulation::new(steps);
        sim.world().elected[0] = true;
        sim.run_until(&[0, 1, 2], |world| world.acknowledged >= 10);
        (0..steps).for_each(|_| sim.step(0));

        // The paused leader may have one batch in flight, of up to three entries.
        let next = sim.world().history.len() as u64 + 4;
        sim.run_until(&[1, 2], |world| {
            // The successor may have to restart first, to download a checkpoint.
            world.elected[1] = true;
            world.deleted > next + 3
        });

        let history = sim.world().history.len();
        let starts = sim.world().starts[0];
        sim.run_until(&[0], |world| world.starts[0] > starts);
        assert_eq!(sim.world().history.len(), history, "the former leader committed an entry after {steps} steps");
        recreated += sim.world().recreated;
        sim.migrate();
    }
    assert!(recreated > 0, "no former leader recreated a deleted batch, so the test missed its case");
}

#[test]
fn acknowledged_entries_and_fresh_reads_survive_random_faults() {
    let rounds = std::env::var("GOOSEFS_TEST_ROUNDS").ok().and_then(|text| text.parse().ok()).unwrap_or(30);
    let (mut recreated, mut downloads, mut reads) = (0, 0, 0);
    for seed in 0..rounds {
        let sim = run(seed);
        let world = sim.world();
        (recreated, downloads, reads) = (recreated + world.recreated, downloads + world.downloads, reads + world.reads);
    }
    assert!(recreated > 0 && downloads > 0 && reads > 0, "{recreated} recreated, {downloads} downloads, {reads} reads");
}

#[test]
fn a_seed_determines_the_run() {
    let (first, second) = (run(7), run(7));
    assert_eq!(first.world().history, second.world().history);
    assert_eq!(first.world().now, second.world().now);
}

#[test]
fn a_successor_refuses_a_log_with_a_missing_batch() {
    let mut sim = Simulation::new(0);
    sim.world().takes_checkpoints = false;
    sim.world().elected[0] = true;
    sim.run_until(&[0], |world| world.acknowledged >= 10);
    // Entry 1 ends the previous term, and entry 2 opens the leader's.
    let error = sim.take_over_without("log/00000000000000000002");
    assert!(error.to_string().contains("is missing, although later batches exist"), "{error}");
}

fn run(seed: u64) -> Simulation {
    let mut sim = Simulation::new(seed);
    sim.world().has_faults = true;
    let mut paused_until = [0; MASTERS];
    for step in 0..20_000 {
        let (master, draw) = (sim.below(MASTERS), sim.below(4000));
        match draw {
            0..=2 => paused_until[master] = step + sim.below(4000),
            3..=6 => sim.world().elected[master] = true,
            7 => sim.crash(master),
            8..=15 => sim.deliver_late_request(),
            _ if step >= paused_until[master] => sim.step(master),
            _ => {}
        }
    }
    // Without faults, one elected master makes progress.
    sim.world().has_faults = false;
    (0..MASTERS).for_each(|master| sim.crash(master));
    sim.world().elected = [true, false, false];
    let target = sim.world().acknowledged + 10;
    sim.run_until(&[0, 1, 2], |world| world.acknowledged >= target);
    sim.migrate();
    sim
}
