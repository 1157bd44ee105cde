//! The simulation state: event queue, machines, network, clients, and the checkers that run after each event.

mod faults;
mod masters;
mod members;
mod native_traffic;
mod progress;
mod snapshots;
mod traffic;
mod workers;

use crate::active_sync::SyncWorkload;
use crate::bug::Bug;
use crate::calls::{AttemptResult, perform};
use crate::checker::{Checker, Failure, Kind};
use crate::clients::MetadataWorkload;
use crate::jobs::JobOperator;
use crate::machine::{Machine, StartError, Work};
use crate::native_client::{NativeClient, RequestTable};
use crate::rng::Rng;
use crate::schedule::{Fault, Schedule};
use crate::snapshot_fetch::{self, FetchRequest, FetchResponse, SnapshotFetch};
use crate::time::{Clocks, MachineClock, Timeline};
use crate::trace::Trace;
use crate::under_store::{SimUnderStore, URI};
use crate::{Plan, Statistics};
use bytes::Bytes;
use journal::disk::DiskOp;
use journal::{AppendBatch, BatchSeq, Change, HardState, JournalLog, MemberId, Membership, Outgoing, SnapshotOffer};
use master::core::{Action, Event, TaskOutput, Ticket, UfsTask};
use rpc::ClusterKey;
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::ErrorKind;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use types::LogIndex;
pub use workers::{Requester, WorkerCallId};
use workers::{WorkerEvent, WorkerPool};

/// Interval between a master's ticks, as in the product's driver.
const TICK_US: u64 = 20_000;
/// Delay before a supervisor restarts a process that has exited.
const RESTART_US: u64 = 300_000;
/// Interval between checks of the run's progress, such as whether the cluster has recovered.
const CHECK_INTERVAL_US: u64 = 50_000;
/// The time within which a cluster with accurate clocks must recover after any faults.
pub const HEALS_WITHIN_MS: u64 = 30_000;
/// How long a disk fault waits for the group to be able to tolerate it, and the interval between checks.
const DISK_FAULT_WAIT_US: (u64, u64) = (2_000_000, 5_000);
/// Minimum and maximum timeout of one client attempt. The maximum is longer than a master holds a request.
const CALL_TIMEOUT_US: (u64, u64) = (600_000, 8_000_000);
/// Maximum turns of one master at one instant. More indicate a livelock.
const TURNS_MAX: usize = 10_000;
/// Minimum and maximum timeout for a read-only client, which starts a new call instead of retrying.
const READ_ONLY_TIMEOUT_US: (u64, u64) = (50_000, 500_000);
/// Delay until the kernel writes back unsynced data, with [`Bug::AckBeforeFsync`].
const WRITEBACK_DELAY_US: u64 = 500_000;
/// Delay of the deletion with [`Bug::CollectorLate`].
const LATE_DELETE_DELAY_US: u64 = 2_000_000;
/// Delay of the actual flush with [`Bug::LogCutEarly`].
const LATE_FLUSH_DELAY_US: u64 = 3_000_000;

/// A log batch that has been written but not synced.
#[derive(Clone, Copy)]
struct Batch {
    seq: BatchSeq,
    state: HardState,
    last: Option<LogIndex>,
}

/// An entry in the event queue.
enum SimEvent {
    /// An event for a master process. If `run_id` is set, the event is dropped once that process has ended.
    Master {
        master: usize,
        run_id: Option<u64>,
        event: MasterEvent,
    },
    Start {
        master: usize,
    },
    Resume {
        master: usize,
        run_id: u64,
    },
    /// The operator works on pending membership changes.
    Operate,
    /// A leader assigns a member id to a master that is waiting to join.
    Admit {
        master: usize,
        run_id: u64,
        id: MemberId,
    },
    /// The fault at this index of the schedule starts.
    BeginFault(usize),
    EndFault(usize),
    NextCall {
        client: usize,
    },
    Response {
        client: usize,
        attempt: u64,
        result: AttemptResult,
    },
    AttemptFailed {
        client: usize,
        attempt: u64,
        reason: &'static str,
    },
    Retry {
        client: usize,
        attempt: u64,
    },
    CheckProgress,
    /// An event for the native clients.
    Native(native_traffic::NativeEvent),
    /// An event for the workers or the data clients.
    Worker(Box<WorkerEvent>),
}

/// An event for a master process.
enum MasterEvent {
    Tick,
    Deliver {
        from: MemberId,
        to: MemberId,
        message: Bytes,
        everywhere: LogIndex,
    },
    Unreachable {
        to: MemberId,
    },
    /// A request from another master that is downloading a snapshot.
    FetchRequest {
        requester: usize,
        run_id: u64,
        to: MemberId,
        request_id: u64,
        request: FetchRequest,
    },
    /// The response to a request of this master's snapshot download.
    FetchResponse {
        request_id: u64,
        response: snapshot_fetch::FetchResult,
    },
    Synced(Batch),
    /// The metastore is flushed. `is_acknowledged` is set if an injected bug has already reported the flush to the
    /// core.
    Flush {
        is_acknowledged: bool,
    },
    LateJob(UfsTask),
    ClientRequest {
        client: usize,
        attempt: u64,
    },
    WorkerRequest {
        call: Option<WorkerCallId>,
        request: Box<http::Request<Bytes>>,
    },
    DataRequest {
        data_client: usize,
        attempt: u64,
    },
    /// A request from a native client.
    NativeRequest {
        request_id: u64,
        method: &'static str,
        request: Bytes,
    },
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Phase {
    /// The group elects a leader, and the clients create their test directories.
    Setup,
    Faults,
    Recovery,
    /// The cluster has recovered, and the clients read everything once more.
    FinalReads,
    Done,
}

/// The current network faults.
struct Network {
    /// Number of active faults that cut each link, indexed by sender and receiver.
    cut: Vec<Vec<u32>>,
    isolated: Vec<u32>,
    slow_ms: Vec<Vec<u64>>,
    /// Messages per thousand that are dropped, duplicated and delayed.
    fault_rates: (u64, u64, u64),
}

pub struct World {
    plan: Plan,
    schedule: Schedule,
    timeline: Timeline,
    rng: Rng,
    machines: Vec<Machine>,
    /// For each master, the events that arrived while it was paused.
    deferred: Vec<Vec<(Option<u64>, MasterEvent)>>,
    /// For each master, whether a metastore flush is in progress.
    flushing: Vec<bool>,
    under_store: SimUnderStore,
    key: Arc<ClusterKey>,
    network: Network,
    workload: MetadataWorkload,
    sync_workload: Option<SyncWorkload>,
    /// The native clients, by their index in the workload.
    native_clients: BTreeMap<usize, NativeClient>,
    native_requests: RequestTable,
    /// The runtime of the native clients. Its clock is paused, and has been advanced to `native_time_us`.
    native_runtime: tokio::runtime::Runtime,
    native_time_us: u64,
    workers: WorkerPool,
    jobs: Option<JobOperator>,
    queue: BTreeMap<(u64, u64), SimEvent>,
    next_event_id: u64,
    phase: Phase,
    recovery_start_us: u64,
    checker: Checker,
    /// The progress of each kind of work, by its description.
    progress: BTreeMap<String, progress::Progress>,
    trace: Trace,
    runtime: tokio::runtime::Runtime,
    statistics: Statistics,
    /// An upper bound on the log index of the last membership change.
    membership_index: LogIndex,
    /// During recovery, the highest index that any master had applied at the previous check.
    catch_up_index: LogIndex,
}

impl World {
    pub fn new(plan: Plan, schedule: Schedule, key: Arc<ClusterKey>, trace: Trace) -> World {
        let (timeline, rng) = (Timeline::default(), Rng::new(plan.seed, "world"));
        let under_store = SimUnderStore::new(timeline.clone(), Arc::new(MachineClock::new(timeline.clone(), 0)), &plan);
        let count = plan.masters + plan.spares();
        let machines = (0..count).map(|index| {
            let (number, drift) = (u64::try_from(index + 1).expect("the count fits"), plan.clocks.drift(index, &rng));
            match index < plan.masters {
                true => Machine::new(number, &timeline, drift, &plan),
                false => Machine::spare(number, &timeline, drift, &plan),
            }
        });
        let machines: Vec<Machine> = machines.collect();
        let network = Network {
            cut: vec![vec![0; count]; count],
            isolated: vec![0; count],
            slow_ms: vec![vec![0; count]; count],
            fault_rates: (0, 0, 0),
        };
        let workload = MetadataWorkload::new(&plan, &under_store);
        let native_requests = RequestTable::default();
        let native_clients = |client: usize| {
            let rng = Rng::new(plan.seed, &format!("client {client}, of ours"));
            (client, NativeClient::new(workload.test_dir(client), count, &native_requests, rng))
        };
        let native_clients = (0..workload.clients.len())
            .filter(|client| workload.clients[*client].is_native)
            .map(native_clients)
            .collect();
        let workers = WorkerPool::new(&plan, &timeline, &under_store, &key);
        let mut world = World {
            checker: Checker::new(),
            progress: BTreeMap::new(),
            sync_workload: plan.active_sync.then(|| SyncWorkload::new(&plan, &under_store)),
            jobs: plan.jobs.then(|| JobOperator::new(plan.seed, &under_store)),
            machines,
            deferred: (0..count).map(|_| Vec::new()).collect(),
            flushing: vec![false; count],
            under_store,
            key,
            network,
            workload,
            native_clients,
            native_requests,
            native_runtime: paused_runtime(),
            native_time_us: 0,
            workers,
            queue: BTreeMap::new(),
            next_event_id: 0,
            phase: Phase::Setup,
            recovery_start_us: 0,
            trace,
            // Masters time out requests by their simulated clocks, so the real duration of a run must not fire any
            // timer.
            runtime: paused_runtime(),
            statistics: Statistics::default(),
            membership_index: LogIndex(0),
            catch_up_index: LogIndex(0),
            plan,
            schedule,
            timeline,
            rng,
        };
        for master in 0..count {
            world.enqueue(0, SimEvent::Start { master });
        }
        if world.plan.changes {
            world.enqueue(0, SimEvent::Operate);
        }
        for client in 0..world.workload.clients.len() {
            world.enqueue(0, SimEvent::NextCall { client });
        }
        world.start_workers();
        world.start_native_clients();
        world.enqueue(CHECK_INTERVAL_US, SimEvent::CheckProgress);
        world
    }

    /// Runs the simulation and all checks.
    pub fn run(mut self) -> (Result<(), Failure>, Statistics, Trace) {
        let guard = self.runtime.handle().clone();
        let _entered = guard.enter();
        let verdict = self.run_events();
        self.statistics.simulated_ms = self.timeline.now_us() / 1000;
        self.statistics.leaders = self.checker.leaders();
        self.statistics.calls = self.workload.calls();
        self.statistics.read_bytes = self.workers.workload.read_bytes;
        let running = self.machines.iter().filter_map(|machine| machine.process.as_ref());
        self.statistics.expired = running.map(|process| process.harness.expired()).sum();
        self.trace.line(self.timeline.now_us(), format_args!("verdict {verdict:?}"));
        (verdict, self.statistics, self.trace)
    }

    fn run_events(&mut self) -> Result<(), Failure> {
        while self.phase != Phase::Done {
            let (&(mut at_us, _), _) = self.queue.first_key_value().expect("a progress check is always queued");
            if let Some(store_us) = self.under_store.next_us().filter(|store_us| *store_us <= at_us) {
                at_us = store_us.max(self.timeline.now_us());
                self.timeline.advance(at_us);
                self.advance_store()?;
                continue;
            }
            let ((at_us, _), event) = self.queue.pop_first().expect("the queue is not empty");
            self.timeline.advance(at_us);
            self.statistics.events += 1;
            self.dispatch(event)?;
            self.check_leases()?;
        }
        self.statistics.outside_renames = self.workload.check_outside_writer()?;
        if let (Some(jobs), Some(leader)) = (&self.jobs, leading_process(&mut self.machines)) {
            self.statistics.jobs = jobs.check(leader)?;
        }
        self.check_workers()?;
        self.checker.check_histories(&self.workload)?;
        self.checker.check_store(&self.workload, &self.under_store)
    }

    fn enqueue(&mut self, delay_us: u64, event: SimEvent) {
        self.queue.insert((self.timeline.now_us() + delay_us, self.next_event_id), event);
        self.next_event_id += 1;
    }

    /// Queues an event for the current process of `master`.
    fn enqueue_for_master(&mut self, master: usize, delay_us: u64, master_event: MasterEvent) {
        let run_id = Some(self.machines[master].run_id);
        self.enqueue(delay_us, SimEvent::Master { master, run_id, event: master_event });
    }

    fn log(&mut self, line: std::fmt::Arguments<'_>) {
        self.trace.line(self.timeline.now_us(), line);
    }

    fn advance_store(&mut self) -> Result<(), Failure> {
        if self.under_store.run_due() {
            for master in 0..self.machines.len() {
                self.run_until_idle(master)?;
            }
            self.poll_workers()?;
        }
        let removed = self.under_store.take_removals();
        for removed in &removed {
            self.log(format_args!("store {:?} of {} {}", removed.verb, removed.key, removed.version));
            self.workers.workload.check_removal(removed, &self.under_store)?;
        }
        self.checker.record_removals(removed);
        Ok(())
    }

    fn dispatch(&mut self, event: SimEvent) -> Result<(), Failure> {
        match event {
            SimEvent::Master { master, run_id, event: master_event } if self.machines[master].is_paused => {
                self.deferred[master].push((run_id, master_event));
            }
            SimEvent::Master { master, run_id, event: master_event } => {
                self.dispatch_to_master(master, run_id, master_event)?
            }
            SimEvent::Start { master } => self.start_master(master)?,
            SimEvent::Resume { master, run_id } => self.resume_master(master, run_id)?,
            SimEvent::Operate => self.run_operator()?,
            SimEvent::Admit { master, run_id, id } => self.admit(master, run_id, id)?,
            SimEvent::BeginFault(index) => self.begin_fault(index)?,
            SimEvent::EndFault(index) => self.end_fault(index),
            SimEvent::NextCall { client } => self.next_call(client)?,
            SimEvent::Response { client, attempt, result } => self.handle_client_response(client, attempt, result)?,
            SimEvent::AttemptFailed { client, attempt, reason } => self.handle_failed_attempt(client, attempt, reason),
            SimEvent::Retry { client, attempt } => {
                if self.workload.clients[client].attempt == attempt && self.workload.clients[client].is_backing_off() {
                    self.send_client_request(client);
                }
            }
            SimEvent::CheckProgress => self.check_progress()?,
            SimEvent::Native(native_event) => self.dispatch_native(native_event)?,
            SimEvent::Worker(worker_event) => self.dispatch_worker_event(*worker_event)?,
        }
        Ok(())
    }

    fn check_progress(&mut self) -> Result<(), Failure> {
        let now_us = self.timeline.now_us();
        self.enqueue(CHECK_INTERVAL_US, SimEvent::CheckProgress);
        if let (Some(jobs), Some(leader)) = (&mut self.jobs, leading_process(&mut self.machines)) {
            jobs.act(leader, self.phase == Phase::Recovery);
        }
        if let Some(sync_workload) = &mut self.sync_workload {
            sync_workload.step(running_leader(&self.machines), self.phase == Phase::Faults)?;
            self.statistics.synced_calls = sync_workload.settled.len();
        }
        match self.phase {
            Phase::Setup => {
                if self.workload.dirs_are_ready() {
                    self.phase = Phase::Faults;
                    for index in 0..self.schedule.0.len() {
                        let delay_us = 1000 * self.schedule.0[index].at_ms;
                        self.enqueue(delay_us, SimEvent::BeginFault(index));
                    }
                    self.recovery_start_us = now_us + 1000 * self.plan.faults_ms;
                } else if now_us > 1000 * self.plan.heals_within_ms() {
                    return Err(Failure::new(Kind::NotHealed, "the group did not start".to_owned()));
                }
            }
            Phase::Faults if now_us >= self.recovery_start_us => self.start_recovery()?,
            Phase::Faults if self.plan.degraded => self.check_calls_complete()?,
            Phase::Faults => {}
            Phase::Recovery => {
                let blockers = self.recovery_blockers();
                if blockers.is_empty() {
                    self.statistics.healed_after_ms = (now_us - self.recovery_start_us) / 1000;
                    self.start_final_reads();
                } else if now_us - self.recovery_start_us > 1000 * self.plan.heals_within_ms() {
                    let since_ms = (now_us - self.recovery_start_us) / 1000;
                    let message = format!("not recovered {since_ms} ms after the last fault: {}", blockers.join("; "));
                    let kind = if self.location_errors().is_empty() { Kind::NotHealed } else { Kind::Places };
                    return Err(Failure::new(kind, message));
                }
                self.catch_up_index = self.checker.applied().0;
            }
            Phase::FinalReads => {
                if self.workload.has_read_all() && self.workers.workload.has_read_all() {
                    for machine in &mut self.machines {
                        self.checker.check_records(machine)?;
                        while self.plan.bug.is_none() && !self.checker.audit_step(machine)? {}
                    }
                    self.phase = Phase::Done;
                } else if now_us - self.recovery_start_us > 2 * 1000 * self.plan.heals_within_ms() {
                    return Err(Failure::new(Kind::NotHealed, "the final reads did not finish".to_owned()));
                }
            }
            Phase::Done => {}
        }
        Ok(())
    }

    fn start_final_reads(&mut self) {
        self.phase = Phase::FinalReads;
        self.log(format_args!("recovered; starting the final reads"));
        if self.plan.clocks == Clocks::Wild {
            self.workload.forget_reads();
        }
        for client in self.workload.start_final_reads() {
            self.enqueue(1_000, SimEvent::NextCall { client });
        }
        self.start_final_file_reads();
    }

    /// Describes each condition that still prevents the cluster from counting as recovered.
    fn recovery_blockers(&self) -> Vec<String> {
        let mut blockers = Vec::new();
        let mut applied = Vec::new();
        let mut leaders = 0;
        let is_spare = |machine: &&Machine| machine.is_unassigned() && !machine.is_wanted;
        for machine in self.machines.iter().filter(|machine| !machine.is_lost && !is_spare(machine)) {
            let Some(process) = &machine.process else {
                let state = if machine.is_unassigned() { "is waiting to join" } else { "is down" };
                blockers.push(format!("{} {state}", machine.address));
                continue;
            };
            if !machine.is_wanted {
                blockers.push(format!("{} has not left the group yet", machine.id));
            }
            if self.plan.changes && !self.has_wanted_membership(machine) {
                blockers.push(format!("{} has an incomplete membership", machine.id));
            }
            leaders += usize::from(process.harness.leads());
            applied.push(process.harness.applied());
            if process.harness.open_intents() > 0 {
                blockers.push(format!("{} has {} open intents", machine.id, process.harness.open_intents()));
            }
            let is_poll = |work: &&Work| matches!(work, Work::WorkerCall { is_poll: true, .. });
            let open = process.work.iter().filter(|work| !is_poll(work)).count();
            if open > 0 {
                blockers.push(format!("{} has {open} calls and jobs open", machine.id));
            }
        }
        if leaders != 1 {
            blockers.push(format!("{leaders} masters lead"));
        }
        // The applied indexes never settle, because the leader keeps journaling access times. They are therefore
        // compared with the previous check.
        if applied.iter().any(|index| *index < self.catch_up_index) || self.catch_up_index == LogIndex(0) {
            blockers.push(format!("applied indexes {applied:?} lag behind {}", self.catch_up_index));
        }
        blockers.extend(self.workload.pending_calls());
        if let (Some(sync_workload), Some(leader)) = (&self.sync_workload, running_leader(&self.machines)) {
            blockers.extend(sync_workload.disagreement(leader));
        }
        blockers.extend(self.jobs.iter().flat_map(JobOperator::unfinished));
        blockers.extend(self.worker_recovery_blockers());
        if !self.under_store.is_idle() {
            blockers.push("the store is busy".to_owned());
        }
        blockers
    }

    fn check_leases(&mut self) -> Result<(), Failure> {
        if self.plan.clocks == Clocks::Wild { Ok(()) } else { self.checker.check_leases(&self.machines) }
    }
}

fn leading_process(machines: &mut [Machine]) -> Option<&mut crate::machine::Process> {
    machines.iter_mut().filter_map(|machine| machine.process.as_mut()).find(|process| process.harness.has_lease())
}

/// Returns the leader of the latest term among the masters that are running and not paused.
fn running_leader(machines: &[Machine]) -> Option<&master::harness::Harness> {
    let running = machines.iter().filter(|machine| !machine.is_paused).filter_map(|machine| machine.process.as_ref());
    running.map(|process| &process.harness).filter(|master| master.leads()).max_by_key(|master| master.term())
}

/// Returns a runtime whose clock is paused.
fn paused_runtime() -> tokio::runtime::Runtime {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    runtime.expect("a single-threaded runtime starts")
}

fn hash<T: Hash + ?Sized>(value: &T) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}
