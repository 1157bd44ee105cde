//! The fault schedule. It is generated from the seed before the run, so it can be printed, replayed and shrunk.

use crate::rng::Rng;
use std::fmt;

/// An injected fault or operator action.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fault {
    /// The machine loses power and restarts. Only part of its unsynced writes survive.
    PowerCut { master: usize },
    /// All machines lose power at once.
    Blackout,
    /// The process is killed, but the machine stays up.
    Kill { master: usize },
    /// The process is suspended.
    Pause { master: usize },
    /// All messages from master `from` to master `to` are dropped.
    Cut { from: usize, to: usize },
    /// A master is partitioned from all other masters and from clients.
    Isolate { master: usize },
    /// Messages on all links are dropped (`loss`), duplicated (`twice`) and delayed (`late`). The rates are per
    /// thousand.
    Rain { loss: u64, twice: u64, late: u64 },
    /// Messages from master `from` to master `to` take `ms` longer.
    SlowLink { from: usize, to: usize, ms: u64 },
    /// Each sync takes `ms` longer.
    SlowDisk { master: usize, ms: u64 },
    /// No sync completes until the fault ends.
    StalledDisk { master: usize },
    /// All requests from the master to the under store fail.
    StoreCut { master: usize },
    /// The next write to the log fails.
    WriteError { master: usize },
    /// The next sync of the log fails.
    SyncError { master: usize },
    /// The next write of a metastore file fails.
    DatabaseError { master: usize },
    /// The disk is full.
    DiskFull { master: usize },
    /// The process is killed, and one bit of its log flips before it restarts. The fault waits until the group can
    /// tolerate the loss of this disk, and is skipped if that takes too long.
    LogRot { master: usize },
    /// The machine's disks are lost permanently. It returns with empty disks, and the operator adds it in place of its
    /// old member. The fault waits until the group can tolerate the loss, and is skipped if that takes too long.
    DiskLost { master: usize },
    /// The wall clock jumps.
    ClockJump { master: usize, by_ms: i64 },
    /// The leader is asked to transfer leadership to master `to`.
    HandOver { to: usize },
    /// The operator adds a spare machine to the group.
    AddMaster { master: usize },
    /// The operator removes a master, if the group has more than three.
    RemoveMaster { master: usize },
    /// Like `RemoveMaster`, for the current leader.
    RemoveLeader,
    /// The under store fails all requests.
    StoreAway,
    /// The under store is slow.
    StoreSlow { ms: u64 },
    /// The under store executes requests, but `per_mille` in 1000 responses are lost.
    StoreForgetful { per_mille: u64 },
    /// A fault at a worker.
    Worker(WorkerFault),
}

/// An injected fault at a worker.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum WorkerFault {
    /// The process is killed, but the machine stays up.
    Kill { worker: usize },
    /// The machine loses power in the middle of its writes, and restarts.
    PowerCut { worker: usize },
    /// The process is suspended.
    Pause { worker: usize },
    /// The worker is partitioned from all masters, workers and clients.
    Isolate { worker: usize },
    /// Each disk step takes `ms` longer.
    SlowDisk { worker: usize, ms: u64 },
    /// No new disk step completes until the fault ends.
    StalledDisk { worker: usize },
    /// All requests from the worker to the under store fail.
    StoreCut { worker: usize },
    /// The disk is replaced with an empty one.
    LoseDisk { worker: usize },
    /// `per_mille` in 1000 registrations, heartbeats and reports are duplicated, and the duplicate arrives late.
    Echo { per_mille: u64 },
    /// All requests from the worker to one master are dropped.
    Unheard { worker: usize, master: usize },
    /// All responses from one master to the worker are dropped.
    Deaf { worker: usize, master: usize },
    /// All messages to and from the worker take `ms` longer.
    SlowLink { worker: usize, ms: u64 },
    /// One bit of a file on the disk flips.
    BitFlip { worker: usize },
    /// The next `times` disk reads fail.
    ReadErrors { worker: usize, times: u64 },
    /// The next `times` writes and the next `times` syncs fail. Afterwards the disk is repaired and the worker
    /// restarts.
    WriteErrors { worker: usize, times: u64 },
    /// The disk is full. Afterwards space is freed and the worker restarts.
    DiskFull { worker: usize },
    /// The disk is read-only. Afterwards it becomes writable and the worker restarts.
    ReadOnly { worker: usize },
    /// The storage directory is deleted while the worker runs. Afterwards the worker restarts with an empty one.
    Deleted { worker: usize },
    /// The wall clock jumps.
    ClockJump { worker: usize, by_ms: i64 },
}

/// A fault with its start time and duration.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Planned {
    pub at_ms: u64,
    pub for_ms: u64,
    pub fault: Fault,
}

impl fmt::Display for Planned {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:>6} ms, for {:>5} ms: {:?}", self.at_ms, self.for_ms, self.fault)
    }
}

/// All faults of a run, ordered by start time.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Schedule(pub Vec<Planned>);

impl Schedule {
    /// Generates the faults of [`Schedule::of`] and faults for `workers` workers. One seed in three has only the worker
    /// faults.
    pub fn with_workers(seed: u64, masters: usize, workers: usize, within_ms: u64) -> Schedule {
        let Schedule(mut planned) = Schedule::of(seed, masters, within_ms);
        let rng = Rng::new(seed, "schedule of workers");
        if rng.one_in(3) {
            planned.clear();
        }
        for _ in 0..rng.between(1, 3 + within_ms / 1_000) {
            let (at_ms, for_ms) = (rng.below(within_ms), rng.between(20, 4_000));
            let worker = rng.index(workers);
            let fault = match rng.below(13) {
                0 | 1 => WorkerFault::Kill { worker },
                2..=4 => WorkerFault::PowerCut { worker },
                5 | 6 => WorkerFault::Pause { worker },
                7 | 8 => WorkerFault::Isolate { worker },
                9 => WorkerFault::SlowDisk { worker, ms: rng.between(5, 200) },
                10 => WorkerFault::LoseDisk { worker },
                _ => WorkerFault::Echo { per_mille: rng.between(50, 500) },
            };
            planned.push(Planned { at_ms, for_ms, fault: Fault::Worker(fault) });
        }
        planned.sort_by_key(|planned| planned.at_ms);
        let mut schedule = Schedule(planned);
        let rng = Rng::new(seed, "disks and links of workers");
        for _ in 0..rng.below(6) {
            let (worker, master) = (rng.index(workers), rng.index(masters));
            let fault = match rng.below(8) {
                0 => WorkerFault::BitFlip { worker },
                1 => WorkerFault::ReadErrors { worker, times: rng.between(1, 20) },
                2 => WorkerFault::WriteErrors { worker, times: rng.between(1, 5) },
                3 => WorkerFault::DiskFull { worker },
                4 => WorkerFault::Unheard { worker, master },
                5 => WorkerFault::Deaf { worker, master },
                6 => WorkerFault::SlowLink { worker, ms: rng.between(5, 400) },
                _ => WorkerFault::ClockJump { worker, by_ms: jump_ms(&rng) },
            };
            schedule.add(&rng, within_ms, Fault::Worker(fault));
        }
        let rng = Rng::new(seed, "directories of workers");
        for _ in 0..rng.below(3) {
            let worker = rng.index(workers);
            let fault = if rng.one_in(2) { WorkerFault::ReadOnly { worker } } else { WorkerFault::Deleted { worker } };
            schedule.add(&rng, within_ms, Fault::Worker(fault));
        }
        schedule
    }

    /// Generates the faults of a seed for `masters` masters. All start within `within_ms`.
    pub fn of(seed: u64, masters: usize, within_ms: u64) -> Schedule {
        let rng = Rng::new(seed, "schedule");
        // Seeds vary in the number of faults, and some use only a few kinds.
        let count = rng.between(2, 3 + within_ms / 400);
        let kinds: Vec<u64> = (0..rng.between(1, 8)).map(|_| rng.below(FAULT_KINDS)).collect();
        let uses_all_kinds = rng.one_in(2);
        let mut planned: Vec<Planned> = (0..count)
            .map(|_| {
                let kind = if uses_all_kinds { rng.below(FAULT_KINDS) } else { *rng.pick(&kinds) };
                let at_ms = rng.below(within_ms);
                let fault = random_fault(&rng, kind, masters);
                // A pause is dangerous only if it outlasts an election.
                let duration_max_ms = match fault {
                    Fault::Pause { .. } if rng.one_in(2) => 5_000,
                    _ if rng.one_in(6) => 5_000,
                    _ => 1_500,
                };
                Planned { at_ms, for_ms: rng.between(20, duration_max_ms), fault }
            })
            .collect();
        planned.sort_by_key(|planned| planned.at_ms);
        Schedule(planned)
    }

    /// Adds bit flips in the logs. They use a separate random stream, so the seed's other faults do not change.
    pub(crate) fn add_log_corruption(&mut self, seed: u64, masters: usize, within_ms: u64) {
        let rng = Rng::new(seed, "log rot");
        for _ in 0..rng.between(2, 8) {
            self.add(&rng, within_ms, Fault::LogRot { master: rng.index(masters) });
        }
    }

    /// Adds disk losses, joins and removals of masters, and faults that may hit the new masters. These also use
    /// separate random streams.
    pub(crate) fn add_membership_changes(&mut self, seed: u64, masters: usize, spares: usize, within_ms: u64) {
        let rng = Rng::new(seed, "disks");
        for _ in 0..rng.between(1, 4) {
            self.add(&rng, within_ms, Fault::DiskLost { master: rng.index(masters) });
        }
        let rng = Rng::new(seed, "members");
        let machines = masters + spares;
        for _ in 0..rng.between(1, 4) {
            self.add(&rng, within_ms, Fault::AddMaster { master: masters + rng.index(spares) });
        }
        for _ in 0..rng.between(0, 4) {
            let master = rng.index(machines);
            let fault = if rng.one_in(3) { Fault::RemoveLeader } else { Fault::RemoveMaster { master } };
            self.add(&rng, within_ms, fault);
        }
        for _ in 0..rng.between(0, 3) {
            let fault = random_fault(&rng, rng.below(FAULT_KINDS), machines);
            self.add(&rng, within_ms, fault);
        }
    }

    fn add(&mut self, rng: &Rng, within_ms: u64, fault: Fault) {
        let planned = Planned { at_ms: rng.below(within_ms), for_ms: rng.between(50, 1_500), fault };
        let index = self.0.partition_point(|before| before.at_ms <= planned.at_ms);
        self.0.insert(index, planned);
    }
}

const FAULT_KINDS: u64 = 22;

fn random_fault(rng: &Rng, kind: u64, masters: usize) -> Fault {
    let master = rng.index(masters);
    let (from, to) = (master, (master + 1 + rng.index(masters.max(2) - 1)) % masters);
    match kind {
        0 | 1 => Fault::PowerCut { master },
        2 => Fault::Blackout,
        3 | 4 => Fault::Kill { master },
        5 | 6 => Fault::Pause { master },
        7 | 8 => Fault::Cut { from, to },
        9 => Fault::Isolate { master },
        10 => Fault::Rain { loss: rng.below(200), twice: rng.below(200), late: rng.below(200) },
        11 => Fault::SlowLink { from, to, ms: rng.between(20, 900) },
        12 => Fault::SlowDisk { master, ms: rng.between(10, 400) },
        13 => Fault::WriteError { master },
        14 => Fault::SyncError { master },
        15 => Fault::DatabaseError { master },
        16 => Fault::DiskFull { master },
        17 => Fault::ClockJump { master, by_ms: jump_ms(rng) },
        18 => Fault::HandOver { to },
        19 => Fault::StoreAway,
        20 => Fault::StoreSlow { ms: rng.between(50, 1_500) },
        _ => Fault::StoreForgetful { per_mille: rng.between(50, 500) },
    }
}

/// Returns a clock jump of up to an hour in either direction.
fn jump_ms(rng: &Rng) -> i64 {
    i64::try_from(rng.below(7_200_000)).expect("the value fits") - 3_600_000
}
