//! Locations of as many blocks as there are files, on a hundred workers.

use crate::child::ask;
use crate::clients::Reporter;
use crate::serving::{Served, felt};
use crate::world::Ground;
use crate::{Plan, growth_each, ms, process};
use rustix::process::setpriority_process;
use std::time::{Duration, Instant};
use types::ContainerId;

const WORKERS: usize = 100;
/// Blocks that a worker brings back though their files are gone.
const STALE: usize = 10_000;
/// For the child: where the master is, and the file with what the worker holds.
const MASTER: &str = "SCALE_MASTER";
const HELD: &str = "held";
/// How long it registers.
const REGISTERING: Duration = Duration::from_secs(15);
/// What the audit finds is judged a round later.
const ROUNDS: Duration = Duration::from_secs(45);

pub fn measure(plan: &Plan, ground: &Ground, served: &mut Served, containers: &[ContainerId]) {
    let key = &ground.config.key_file;
    process::trim();
    let (before, resident) = (process::allocated_bytes(), process::resident_bytes());
    // Each block on a worker of its own by hash, as clients place them.
    let mut reporters = Vec::with_capacity(WORKERS);
    let (mut cpu, mut took) = (Duration::ZERO, Duration::ZERO);
    for number in 0..WORKERS {
        let held: Vec<ContainerId> = containers.iter().copied().filter(|one| worker_of(*one) == number).collect();
        let master = served.master().internal_addr();
        let mut reporter = served.ours.block_on(Reporter::meet(master, key, number_of(number)));
        let (used, began) = (theirs(), Instant::now());
        served.ours.block_on(reporter.register(&held));
        cpu += theirs() - used;
        took += began.elapsed();
        reporters.push((reporter, held));
    }
    for (_, held) in &mut reporters {
        *held = Vec::new();
    }
    process::trim();
    let blocks = served.metric("Master.BlockLocations");
    let each = growth_each(before, process::allocated_bytes(), blocks);
    let of_table = crate::float(served.metric("Master.BlockLocationBytes")) / crate::float(blocks.max(1));
    let anonymous = growth_each(resident, process::resident_bytes(), blocks);
    let what = format!("heap bytes per block location, {blocks} on {WORKERS} workers");
    let text = format!("{each:.1} (the table counts {of_table:.1}; {anonymous:.1} of anonymous pages)");
    plan.figure("locations", &what, &text, Some(("≤ 24", each <= 24.0)));
    let what = "registration: master CPU per million blocks";
    let million = cpu.as_secs_f64() * 1e6 / crate::float(blocks.max(1));
    plan.figure("locations", what, &format!("{million:.2} s ({:.1} s elapsed)", took.as_secs_f64()), None);

    registration(plan, ground, served, containers);
    disorder(plan, served, &mut reporters[0].0, containers);

    let audits = served.metric("Master.BlockLocationAudits");
    let began = Instant::now();
    served.wait_for("Master.BlockLocationAudits", |now| now > audits + 1);
    let pass = began.elapsed();
    std::thread::sleep(ROUNDS);
    let drift = served.metric("Master.BlockLocationDrift");
    let text = format!("{drift} (a pass over the table takes {:.0} s)", pass.as_secs_f64() / 2.0);
    plan.figure("locations", "location drift found by the final audit", &text, Some(("0", drift == 0)));
}

/// A worker with a million blocks, which registers again and again.
fn registration(plan: &Plan, ground: &Ground, served: &mut Served, containers: &[ContainerId]) {
    let held = &containers[..containers.len().min(1_000_000)];
    let number = number_of(WORKERS);
    let master = served.master().internal_addr();
    let mut reporter = served.ours.block_on(Reporter::meet(master, &ground.config.key_file, number));
    let mut used = Vec::new();
    let mut register = |served: &mut Served| {
        let (before, began) = (theirs(), Instant::now());
        served.ours.block_on(reporter.register(held));
        used.push((theirs() - before, began.elapsed()));
    };
    register(served);
    register(served);
    let [(first, took), (again, _)] = used[..] else { unreachable!("it registered twice") };
    let what = format!("full registration of {} blocks: CPU of the master", held.len());
    let text = format!("{:.0} ms ({:.0} ms elapsed; re-registration: {:.0} ms)", ms(first), ms(took), ms(again));
    plan.figure("locations", &what, &text, Some(("≤ 1 s", first <= Duration::from_secs(1))));
    let list: Vec<u8> = held.iter().flat_map(|container| container.0.to_be_bytes()).collect();
    std::fs::write(ground.home().join(HELD), list).expect("room");
    let address = master.to_string();
    let floor = Some(("≤ 10 ms", Duration::from_millis(10)));
    let what = "added p99.9 latency at 1000 requests/s during consecutive registrations";
    felt(plan, served, "locations", what, floor, |_| {
        ask("registrations", ground.home(), ground.cluster, plan.files, &[(MASTER, &address)]);
    });
}

/// The child: a worker that registers again and again.
pub fn run(ground: &Ground) {
    // It would have a machine of its own: here it may not keep those waiting that are measured.
    setpriority_process(None, 19).expect("of this process");
    let list = std::fs::read(ground.home().join(HELD)).expect("the parent wrote it");
    let (ids, _) = list.as_chunks();
    let held: Vec<ContainerId> = ids.iter().map(|id| ContainerId(u64::from_be_bytes(*id))).collect();
    let master = std::env::var(MASTER).ok().and_then(|master| master.parse().ok()).expect("the parent says where");
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    runtime.block_on(async {
        let mut reporter = Reporter::meet(master, &ground.config.key_file, number_of(WORKERS)).await;
        let began = Instant::now();
        while began.elapsed() < REGISTERING {
            reporter.register(&held).await;
        }
    });
}

/// A worker that brings back what is gone, repeats itself, and skips a heartbeat.
fn disorder(plan: &Plan, served: &mut Served, reporter: &mut Reporter, containers: &[ContainerId]) {
    let before = served.metric("Master.BlockLocations");
    // Of the ids given out for one path the file takes one: those between never had a file.
    let live: std::collections::BTreeSet<ContainerId> = containers.iter().take(2 * STALE).copied().collect();
    let stale: Vec<ContainerId> =
        containers.iter().map(|one| ContainerId(one.0 + 1)).filter(|one| !live.contains(one)).take(STALE).collect();
    let told = served.ours.block_on(async {
        let mut freed = reporter.beat(&stale, &[]).await.free;
        let repeated = reporter.beat_as(reporter.sequence(), &stale, &[]).await;
        assert_eq!(repeated.free, freed, "a repeated heartbeat gets the same response");
        while freed.len() < stale.len() {
            let more = reporter.beat(&[], &[]).await.free;
            assert!(!more.is_empty(), "told to free {} of {}", freed.len(), stale.len());
            freed.extend(more);
        }
        let skipped = reporter.beat_as(reporter.sequence() + 5, &[], &[]).await;
        assert!(skipped.register, "a skipped heartbeat forces re-registration");
        freed.len()
    });
    let after = served.metric("Master.BlockLocations");
    let text = format!("{told} of {} are to be freed, {} rows more than before", stale.len(), after - before);
    plan.figure("locations", "blocks of deleted files, reported twice", &text, Some(("0 rows", after == before)));
}

/// CPU of all threads but this one, which is who calls.
fn theirs() -> Duration {
    process::cpu() - process::thread_cpu()
}

fn worker_of(container: ContainerId) -> usize {
    let workers = u64::try_from(WORKERS).expect("few");
    usize::try_from(crate::world::mixed(container.0) % workers).expect("few")
}

/// Of a worker's disks: none is 0.
fn number_of(worker: usize) -> u64 {
    u64::try_from(worker).expect("few") + 1
}
