//! Deterministic simulation of a whole cluster in one thread.
//!
//! An event queue ([`run`]) drives the real master and worker code over simulated clocks, network, disks and under
//! store. A seed determines the workload and faults, and checkers verify the guarantees given to clients. This crate is
//! not shipped. See `design/simulation.md`.

#![deny(clippy::disallowed_methods)]

mod active_sync;
mod block_disk;
mod bug;
mod calls;
mod checker;
mod clients;
mod data_clients;
mod degraded;
mod history;
mod jobs;
mod lag;
pub mod lake;
mod machine;
mod master_dirs;
mod metastore;
mod model;
mod native_client;
mod outbox;
mod outside_writer;
mod rng;
mod schedule;
mod shrink;
mod snapshot_fetch;
mod time;
mod trace;
mod under_store;
mod worker_machine;
mod world;

pub use bug::Bug;
pub use checker::{Failure, Kind};
pub use schedule::{Fault, Planned, Schedule, WorkerFault};
pub use shrink::shrink;
pub use time::Clocks;
pub use trace::Keep;
pub use world::HEALS_WITHIN_MS;

use master::core::PeerStatus;
use rpc::ClusterKey;
use std::cell::RefCell;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Once, OnceLock};
use trace::Trace;
use world::World;

/// Number of spare machines that may become masters when the membership changes.
const SPARES: usize = 2;

/// The configuration of a simulation run.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Plan {
    pub seed: u64,
    pub masters: usize,
    /// Number of workers. If there are any, data clients write and read files through them.
    pub workers: usize,
    /// Number of test directories.
    pub rooms: usize,
    /// Number of clients per test directory, not counting its read-only client.
    pub clients_per_room: usize,
    /// Duration of the fault phase.
    pub faults_ms: u64,
    pub clocks: Clocks,
    /// Also flips bits in the logs of stopped masters.
    pub log_rot: bool,
    /// Also replaces the disks of masters, and adds and removes two spare masters. Only a short log is retained, which
    /// forces snapshot transfers.
    pub changes: bool,
    /// Expires unused metadata after a short time, so that it is reloaded from the under store.
    pub forgets: bool,
    /// All masters advertise only the first feature level, as an older release does, so the group never raises its
    /// level.
    pub first_rules: bool,
    /// One client in each test directory is a native client from the `client` crate.
    pub own_clients: bool,
    /// Another program writes to the last test directory of the store.
    pub outside_writer: bool,
    /// Active sync follows a directory that another program and a client both change.
    pub active_sync: bool,
    /// An operator runs a load, a copy and a move. Needs workers.
    pub jobs: bool,
    /// Data clients also use the native service: generations, rename with replace, times and extended attributes.
    pub native: bool,
    /// Replaces the random faults with lasting ones that leave enough servers healthy, and checks progress meanwhile.
    pub degraded: bool,
    pub bug: Option<Bug>,
}

impl Plan {
    /// Returns a plan with three masters, and nine clients in three test directories.
    pub fn new(seed: u64) -> Plan {
        Plan {
            seed,
            masters: 3,
            workers: 0,
            rooms: 3,
            clients_per_room: 3,
            faults_ms: 10_000,
            clocks: Clocks::default(),
            log_rot: false,
            changes: false,
            forgets: false,
            first_rules: false,
            own_clients: false,
            outside_writer: false,
            active_sync: false,
            jobs: false,
            native: false,
            degraded: false,
            bug: None,
        }
    }

    /// Like [`Plan::new`], with two workers and their data clients.
    pub fn with_workers(seed: u64) -> Plan {
        Plan { workers: 2, ..Plan::new(seed) }
    }

    /// Returns the default plan for a seed. Successive seeds cycle through the scenario mixes, one of which combines
    /// all the others.
    pub fn mixed(seed: u64) -> Plan {
        let (forgets, first_rules, own_clients) = (seed % 5 == 1, seed % 7 == 2, (seed / 6).is_multiple_of(2));
        let outside_writer = !first_rules && seed % 5 >= 3;
        let active_sync = !first_rules && seed % 5 == 4;
        let native = !first_rules && seed % 11 >= 7;
        let plan = Plan { native, forgets, first_rules, own_clients, outside_writer, active_sync, ..Plan::new(seed) };
        match seed % 6 {
            0 => Plan { changes: true, log_rot: true, ..plan },
            1 => plan,
            2 => Plan { workers: 2, jobs: !first_rules && !forgets && seed % 13 >= 9, ..plan },
            3 => Plan { changes: true, workers: 2, ..plan },
            4 => Plan { clocks: Clocks::Wild, workers: 2, ..plan },
            _ => Plan { changes: true, log_rot: true, clocks: Clocks::Wild, workers: 2, ..plan },
        }
    }

    /// Returns the status that a master advertises to its peers.
    fn peer_status(&self) -> PeerStatus {
        PeerStatus {
            rules: if self.first_rules { meta::FIRST_FEATURE_LEVEL } else { meta::MAX_FEATURE_LEVEL },
            ..PeerStatus::default()
        }
    }

    /// Returns the time that the cluster may take to recover after the faults. It scales with the slowest clock,
    /// because each master measures its timeouts by its own clock.
    pub fn heals_within_ms(&self) -> u64 {
        // Jobs wait for abandoned uploads, and failed ones run again.
        let rounds = if self.jobs { 4 } else { 1 };
        rounds * HEALS_WITHIN_MS * 1000 / self.clocks.slowest()
    }

    /// Returns the number of machines that start outside the group.
    pub fn spares(&self) -> usize {
        if self.changes { SPARES } else { 0 }
    }

    /// Generates the fault schedule for the seed.
    pub fn schedule(&self) -> Schedule {
        if self.degraded {
            return degraded::schedule(self);
        }
        let mut schedule = match self.workers {
            0 => Schedule::of(self.seed, self.masters, self.faults_ms),
            workers => Schedule::with_workers(self.seed, self.masters, workers, self.faults_ms),
        };
        if self.log_rot {
            schedule.add_log_corruption(self.seed, self.masters, self.faults_ms);
        }
        if self.changes {
            schedule.add_membership_changes(self.seed, self.masters, SPARES, self.faults_ms);
        }
        schedule
    }
}

/// Counts of one run.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Statistics {
    pub events: u64,
    pub simulated_ms: u64,
    /// Client calls that had an outcome.
    pub calls: usize,
    /// Bytes that data clients read and verified.
    pub read_bytes: u64,
    /// Terms that had a leader.
    pub leaders: usize,
    pub starts: u64,
    pub faults: u64,
    /// Starts that a master or worker refused because of a flipped bit on its disk.
    pub refused: u64,
    /// Masters with empty disks that joined the group.
    pub admitted: u64,
    /// Masters that left the group.
    pub removed: u64,
    /// Snapshots that were downloaded completely.
    pub snapshots: u64,
    /// Unused inodes that expired, as counted by the master processes that are running at the end.
    pub expired: u64,
    /// Calls of native clients that had an outcome.
    pub own_calls: u64,
    /// Online audits that finished without a finding.
    pub audits: u64,
    /// Acknowledged renames that the outside writer checked.
    pub outside_renames: usize,
    /// Acknowledged creates and deletes below a sync point.
    pub synced_calls: usize,
    /// Jobs that completed with the expected result.
    pub jobs: usize,
    pub healed_after_ms: u64,
}

/// The result of a run.
pub struct Report {
    pub verdict: Result<(), Failure>,
    pub statistics: Statistics,
    /// A hash of the trace. Identical runs have the same digest.
    pub digest: u64,
    /// The trace with [`Keep::Lines`], and otherwise empty.
    pub log: String,
}

/// Simulates one seed.
pub fn run(plan: Plan, schedule: &Schedule, keep: Keep) -> Report {
    let world = World::new(plan, schedule.clone(), cluster_key(), Trace::new(keep));
    match capture_panics(|| world.run()) {
        Ok((verdict, statistics, trace)) => Report { verdict, statistics, digest: trace.digest(), log: trace.text },
        Err(message) => Report {
            verdict: Err(Failure::new(Kind::Panic, message)),
            statistics: Statistics::default(),
            digest: 0,
            log: String::new(),
        },
    }
}

/// Returns the key of all simulated clusters. It differs between processes, which is harmless because nothing is sealed
/// with it.
fn cluster_key() -> Arc<ClusterKey> {
    static KEY: OnceLock<Arc<ClusterKey>> = OnceLock::new();
    KEY.get_or_init(|| {
        let dir = tempfile::tempdir().expect("a temporary directory can be created");
        Arc::new(ClusterKey::create(&dir.path().join("key")).expect("the key can be created in an empty directory"))
    })
    .clone()
}

thread_local! {
    /// The message of this thread's last panic. It is `Some` only while `capture_panics` runs.
    static PANIC_MESSAGE: RefCell<Option<String>> = const { RefCell::new(None) };
}

/// Runs `f`, and returns the message of any panic as an error instead of printing it.
fn capture_panics<T>(f: impl FnOnce() -> T) -> Result<T, String> {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let previous_hook = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |info| {
            let is_captured =
                PANIC_MESSAGE.with_borrow_mut(|slot| slot.as_mut().map(|text| *text = info.to_string()).is_some());
            if !is_captured {
                previous_hook(info);
            }
        }));
    });
    PANIC_MESSAGE.set(Some(String::new()));
    let outcome = catch_unwind(AssertUnwindSafe(f));
    let message = PANIC_MESSAGE.take().unwrap_or_default();
    match outcome {
        // A tokio runtime catches the panics of its tasks, so `f` can return normally after a panic.
        Ok(outcome) if message.is_empty() => Ok(outcome),
        _ => Err(message),
    }
}
