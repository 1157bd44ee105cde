//! Runs clients under load while one master after another suffers a fault: a kill, a hang, a partition or delay towards
//! its peers or clients, a full disk, or a wrong wall clock. No acknowledged operation may be lost or applied twice,
//! and clients may see only documented errors.

use crate::group::support::{Group, MASTERS, TIMEOUT, compile_preload_library};
use crate::group::{MAX_ABANDONED_CALLS, connect_official, content, create_and_rename, path, read, write_and_read};
use client::{FileSystem, MakeDirectory};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use testkit::netns::Lan;
use testkit::{TestRng, eventually, eventually_async, mounts};
use types::Mode;

/// The number of operations that a client must complete before, during and after each fault.
const OPERATIONS_PER_STAGE: u64 = 10;
/// The number of operations that fills several log segments and triggers a checkpoint.
const OPERATIONS_FOR_CHECKPOINT: u64 = 3_000;
/// The size of a wall-clock jump.
const HOUR_SECONDS: i64 = 3600;
/// The source of a preloaded library that offsets the wall clock.
const CLOCK_FAULT_SOURCE: &str = include_str!("clock.c");
/// The size of each master's journal disk. It fits the log that is retained for a stopped master.
const DISK_MIB: u64 = 48;
/// The minimum and maximum delay of a slow link. Both are too short for the other masters to treat the link as silent.
const SLOW_MS: [usize; 2] = [20, 150];
/// How often each fault is injected by default. Each cycle injects every fault once, and the 200 nightly rounds give 50
/// cycles.
const DEFAULT_CYCLES: u64 = 1;
const ROUNDS_PER_CYCLE: u64 = 4;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Fault {
    /// The master is killed with SIGKILL and restarted.
    Killed,
    /// The master is suspended for a while.
    Suspended,
    /// All packets to and from the master are dropped, without breaking connections.
    Partitioned,
    /// Messages between the master and its peers are delayed.
    PeerDelay(Duration),
    /// Traffic between the master and the clients is held without breaking connections, and is delivered late.
    PartitionedFromClients,
    /// Traffic between the master and the clients is delayed.
    ClientDelay(Duration),
    /// The journal disk is full. The master transfers leadership and exits.
    FullDisk,
    /// The wall clock is offset by this many seconds, and then corrected.
    WrongClock(i64),
}

/// One fault on one master.
#[derive(Clone, Copy, Debug)]
struct Round {
    fault: Fault,
    /// Whether the fault hits a follower instead of the leader. The group must then be unaffected.
    targets_follower: bool,
}

/// Returns the rounds of one cycle: every fault once, in an order drawn from `seed`.
fn plan_cycle(seed: u64) -> Vec<Round> {
    let mut rng = TestRng::new(seed);
    let mut slow = || {
        let slow = SLOW_MS[0] + rng.below(SLOW_MS[1] - SLOW_MS[0]);
        Duration::from_millis(u64::try_from(slow).expect("the number fits"))
    };
    let (peer_delay, client_delay) = (slow(), slow());
    let jump = if rng.one_in(2) { HOUR_SECONDS } else { -HOUR_SECONDS };
    let mut remaining = vec![
        Fault::Killed,
        Fault::Suspended,
        Fault::Partitioned,
        Fault::PeerDelay(peer_delay),
        Fault::PartitionedFromClients,
        Fault::ClientDelay(client_delay),
        Fault::FullDisk,
        Fault::WrongClock(jump),
    ];
    let mut rounds = Vec::new();
    while !remaining.is_empty() {
        let fault = remaining.swap_remove(rng.below(remaining.len()));
        rounds.push(Round { fault, targets_follower: rng.one_in(4) });
    }
    rounds
}

impl Fault {
    fn begin(self, group: &mut Group, n: usize, dir: &Path) {
        match self {
            Fault::Killed => group.kill9(n),
            Fault::Suspended => group.master(n).pause().expect("the process is paused"),
            Fault::Partitioned => group.disconnect(n),
            Fault::PeerDelay(delay) => group.set_delay(n, delay),
            Fault::PartitionedFromClients => group.hold_client_traffic(n),
            Fault::ClientDelay(delay) => group.set_client_delay(n, delay),
            Fault::FullDisk => mounts::fill(&filler(dir, n)),
            Fault::WrongClock(seconds) => group.set_clock(n, seconds),
        }
    }

    fn end(self, group: &mut Group, n: usize, dir: &Path) {
        match self {
            Fault::Killed => group.start_master(n),
            Fault::Suspended => group.master(n).resume().expect("the process resumes"),
            Fault::Partitioned => group.reconnect(n),
            Fault::PeerDelay(_) => group.set_delay(n, Duration::ZERO),
            Fault::PartitionedFromClients => group.release_client_traffic(n),
            Fault::ClientDelay(_) => group.set_client_delay(n, Duration::ZERO),
            // The master may have exited, be about to exit, or still have had enough space.
            Fault::FullDisk => {
                group.kill_if_running(n);
                std::fs::remove_file(filler(dir, n)).expect("the filler file exists");
                group.start_master(n);
            }
            Fault::WrongClock(_) => group.set_clock(n, 0),
        }
    }

    /// Returns whether an official client also makes progress during this fault. It waits for minutes on a silent
    /// master.
    fn is_visible_to_clients(self) -> bool {
        !matches!(self, Fault::Suspended | Fault::Partitioned | Fault::PartitionedFromClients)
    }

    /// Returns whether the fault has taken effect on the master.
    fn has_taken_effect(self, group: &Group, n: usize) -> bool {
        // The master logs the shortage first. It may not exit, because deleting a log segment frees space.
        let has_logged = || group.master(n).output().contains("no space for the next segment");
        let has_exited = || group.master(n).exit_status().expect("the status is returned").is_some();
        self != Fault::FullDisk || has_logged() || has_exited()
    }

    fn needs_a_network(self) -> bool {
        use Fault::{ClientDelay, Partitioned, PartitionedFromClients, PeerDelay};
        matches!(self, Partitioned | PeerDelay(_) | PartitionedFromClients | ClientDelay(_))
    }
}

fn filler(dir: &Path, n: usize) -> PathBuf {
    Group::journal_disk(dir, n).join("somebody-elses")
}

struct Load {
    stop: Arc<AtomicBool>,
    /// The acknowledged operations of the native client and of the official client.
    counts: [Arc<AtomicU64>; 2],
    native: tokio::task::JoinHandle<u64>,
    official: tokio::task::JoinHandle<(Vec<u64>, usize)>,
}

impl Load {
    /// Returns the number of operations acknowledged to the native client.
    fn native_count(&self) -> u64 {
        self.counts[0].load(Ordering::Relaxed)
    }

    /// Waits until the native client, and with `both` also the official client, has completed [`OPERATIONS_PER_STAGE`]
    /// more operations.
    async fn wait_for_progress(&self, both: bool) {
        let progress = || self.counts.each_ref().map(|count| count.load(Ordering::Relaxed));
        let before = progress();
        eventually_async(TIMEOUT, || async {
            assert!(!self.native.is_finished() && !self.official.is_finished(), "a client failed");
            let [native, official] = progress();
            native - before[0] >= OPERATIONS_PER_STAGE && (!both || official - before[1] >= OPERATIONS_PER_STAGE)
        })
        .await;
    }
}

async fn run_faults(group: &mut Group, dir: &Path, has_network: bool) {
    let fs = FileSystem::connect(group.client_config()).await.expect("a leader is elected");
    let sdk = connect_official(group).await;
    let parents = MakeDirectory { recursive: false, allow_exists: false, mode: Mode::new(0o755) };
    for parent in ["/official", "/own"] {
        fs.make_directory(&path(parent), parents).await.expect("created");
    }
    let stop = Arc::new(AtomicBool::new(false));
    let counts: [Arc<AtomicU64>; 2] = std::array::from_fn(|_| Arc::default());
    let load = Load {
        native: tokio::spawn(create_and_rename(fs.clone(), stop.clone(), counts[0].clone())),
        official: tokio::spawn(write_and_read(sdk.clone(), stop.clone(), counts[1].clone())),
        stop,
        counts,
    };
    let cycles = (testkit::rounds(DEFAULT_CYCLES * ROUNDS_PER_CYCLE) / ROUNDS_PER_CYCLE).max(1);
    let rounds: Vec<Round> = (0..cycles).flat_map(plan_cycle).collect();
    for (number, round) in rounds.iter().enumerate() {
        let fault = round.fault;
        if fault.needs_a_network() && !has_network {
            continue;
        }
        load.wait_for_progress(true).await;
        let leader = group.leader();
        let victim = if round.targets_follower { (leader + 1) % MASTERS } else { leader };
        println!("round {number}: {fault:?} on master {victim}, leader {leader}");
        fault.begin(group, victim, dir);
        if fault == Fault::PartitionedFromClients && victim == leader {
            // The masters detect no problem, but no client is served. An operator has to move the leadership.
            let other = group.journal_address((victim + 1) % MASTERS);
            group.run(&["fsadmin", "journal", "quorum", "elect", "-address", &other]);
        }
        load.wait_for_progress(fault.is_visible_to_clients() || victim != leader).await;
        // A log that deletes its old segments in time needs no additional space, so the fault may never take effect.
        let before = load.native_count();
        eventually(TIMEOUT, || {
            fault.has_taken_effect(group, victim) || load.native_count() - before >= OPERATIONS_FOR_CHECKPOINT
        });
        fault.end(group, victim, dir);
        load.wait_for_progress(true).await;
        (0..MASTERS).for_each(|n| group.wait_for_catch_up(n));
    }
    load.stop.store(true, Ordering::Relaxed);
    let (written, abandoned) = load.official.await.expect("the official client never failed");
    let (count, bound) = (rounds.len(), MAX_ABANDONED_CALLS * rounds.len());
    assert!(
        abandoned <= bound,
        "{abandoned} calls were abandoned in {count} faults: the client did not find the new leader"
    );
    let created = load.native.await.expect("the native client never failed");
    println!("{count} faults: {created} directories, {} files, {abandoned} abandoned calls", written.len());
    for n in written {
        assert!(read(&sdk, &format!("/official/f{n}")).await == content(n), "file {n}");
    }
    let directories = fs.list_all(&path("/own")).await.expect("listed");
    assert_eq!(directories.len() as u64, created, "each directory must exist exactly once, under its new name");
}

#[test]
fn master_faults_lose_and_duplicate_no_operation() {
    let name = "chaos::master_faults_lose_and_duplicate_no_operation";
    mounts::isolated(name, || {
        let dir = tempfile::tempdir().expect("a directory");
        (0..MASTERS).for_each(|n| mounts::in_memory(&Group::journal_disk(dir.path(), n), DISK_MIB));
        let lan =
            Lan::available().then(|| Lan::new(u8::try_from(MASTERS).expect("the count fits")).expect("a network"));
        let has_network = lan.is_some();
        if !has_network {
            testkit::skip("network faults need the ip command (iproute2); only the other faults were injected");
        }
        let small =
            ["goosefs.master.journal.checkpoint.period.entries=2000", "goosefs.master.journal.log.size.bytes.max=64KB"];
        let mut group = Group::format_on(lan, dir.path(), &small);
        group.preload(compile_preload_library(dir.path(), "clock", CLOCK_FAULT_SOURCE));
        group.worker_count = 2;
        group.start_all();
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
        runtime.expect("a runtime").block_on(run_faults(&mut group, dir.path(), has_network));
    });
}
