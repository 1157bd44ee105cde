//! Starts, stops and pauses workers, and delivers their traffic with clients, masters and each other.

use super::*;
use crate::data_clients::{DataRequest, DataWorkload, NextStep, Reply, WorkerRequest, perform};
use crate::machine::WorkerCallFuture;
use crate::outbox::{self, Destination, OutgoingRequest};
use crate::schedule::WorkerFault;
use crate::worker_machine::{ActiveRequest, WorkerMachine};
use futures::FutureExt;
use http_body_util::BodyExt;
use prost::Message as _;
use proto::grpc::block::write_request::Value;
use proto::grpc::block::{
    Chunk, RemoveBlockRequest, RemoveBlockResponse, RequestType, WriteRequest, WriteRequestCommand, WriteResponse,
};
use proto::internal::{BlockReport, HeartbeatRequest};
use proto::shared::dataserver::CreateUfsFileOptions;
use rpc::WorkerToken;
use std::collections::BTreeSet;
use tonic::Status;
use types::{BlockId, WorkerId};
use worker::FaultTarget;
use worker::harness::CollectedResponse;

/// Interval at which a worker's timers advance.
const TICK_US: u64 = 5_000;
/// Minimum and maximum timeout of one attempt of a data client.
const DATA_TIMEOUT_US: (u64, u64) = (1_000_000, 12_000_000);
/// Payload size of one message of a write.
const CHUNK_BYTES: usize = 24 << 10;
/// Writes per thousand whose client disconnects midway.
const TORN_WRITES_PER_MILLE: u64 = 40;
/// A scheduled power failure occurs within this many disk mutations.
const POWER_CUT_STEPS_MAX: u64 = 30;
/// Maximum delay of a scheduled power failure if the disk is idle.
const POWER_CUT_DELAY_MAX_US: u64 = 100_000;
/// Maximum delay of a duplicate with [`WorkerFault::Echo`].
const DUPLICATE_DELAY_MAX_US: u64 = 3_000_000;
/// Interval between direct overwrites in the under store.
const OUTSIDE_WRITE_INTERVAL_US: u64 = 700_000;
/// Maximum delay between the end of a worker process and its restart.
const DOWNTIME_MAX_US: u64 = 2_000_000;
/// The id of the root mount, as official clients send it.
const ROOT_MOUNT_ID: i64 = 1;
const USER: &str = "root";
/// Part of a worker's error message for a corrupt file.
const DAMAGED_MESSAGE: &str = "is damaged";
const HEARTBEAT_METHOD: &str = "/Heartbeat";
const POLL_METHOD: &str = "/PollTasks";

/// The sender of a request, which is waiting for the response.
#[derive(Clone, Copy, Debug)]
pub enum Requester {
    DataClient { data_client: usize, attempt: u64 },
    Worker(WorkerCallId),
}

/// Identifies a request that a worker process has sent.
#[derive(Clone, Copy, Debug)]
pub struct WorkerCallId {
    worker: usize,
    run_id: u64,
    request_id: u64,
}

/// An event for a worker or a data client.
pub enum WorkerEvent {
    Tick {
        worker: usize,
        run_id: u64,
    },
    Start {
        worker: usize,
    },
    Resume {
        worker: usize,
        run_id: u64,
    },
    PowerCut {
        worker: usize,
        run_id: u64,
    },
    /// A response or a connection error arrives at the worker that sent the request.
    Response {
        call: WorkerCallId,
        response: Result<CollectedResponse, Status>,
    },
    /// A request arrives at a worker.
    Request {
        worker: usize,
        requester: Requester,
        request: http::Request<rpc::Body>,
    },
    NextJob {
        data_client: usize,
    },
    Retry {
        data_client: usize,
        attempt: u64,
    },
    Reply {
        data_client: usize,
        attempt: u64,
        reply: Reply,
    },
    AttemptFailed {
        data_client: usize,
        attempt: u64,
        reason: &'static str,
    },
    /// Another program overwrites an object in the under store.
    OutsideWrite,
}

/// All workers and their clients.
pub struct WorkerPool {
    pub machines: Vec<WorkerMachine>,
    /// For each worker, the events that arrived while it was paused.
    deferred: Vec<Vec<WorkerEvent>>,
    pub workload: DataWorkload,
    token: Arc<WorkerToken>,
    last_request_id: u64,
    /// Requests to masters per thousand that are duplicated with a long delay.
    duplicate_per_mille: u64,
    /// The blocks that the last heartbeat removed, by worker and master, for [`Bug::LocationResurrected`].
    removed_blocks: BTreeMap<(usize, usize), Vec<u64>>,
}

impl WorkerPool {
    pub fn new(plan: &Plan, timeline: &Timeline, under_store: &SimUnderStore, key: &ClusterKey) -> WorkerPool {
        let rng = Rng::new(plan.seed, "workers");
        let machine = |index: usize| {
            let drift = i64::try_from(rng.below(81)).expect("the value fits") - 40;
            WorkerMachine::new(index + 1, timeline, drift)
        };
        WorkerPool {
            machines: (0..plan.workers).map(machine).collect(),
            deferred: (0..plan.workers).map(|_| Vec::new()).collect(),
            workload: DataWorkload::new(plan, under_store),
            token: Arc::new(key.token()),
            last_request_id: 0,
            duplicate_per_mille: 0,
            removed_blocks: BTreeMap::new(),
        }
    }
}

impl World {
    /// Schedules the start of the workers and the data clients.
    pub(super) fn start_workers(&mut self) {
        for worker in 0..self.workers.machines.len() {
            self.enqueue_worker_event(0, WorkerEvent::Start { worker });
        }
        for data_client in 0..self.workers.workload.clients.len() {
            self.enqueue_worker_event(0, WorkerEvent::NextJob { data_client });
        }
        if !self.workers.machines.is_empty() {
            self.enqueue_worker_event(OUTSIDE_WRITE_INTERVAL_US, WorkerEvent::OutsideWrite);
        }
    }

    fn enqueue_worker_event(&mut self, delay_us: u64, event: WorkerEvent) {
        self.enqueue(delay_us, SimEvent::Worker(Box::new(event)));
    }

    pub(super) fn dispatch_worker_event(&mut self, event: WorkerEvent) -> Result<(), Failure> {
        match event {
            WorkerEvent::Tick { worker, run_id } => {
                let machine = &self.workers.machines[worker];
                if machine.run_id != run_id || machine.is_paused {
                    return Ok(());
                }
                self.enqueue_worker_event(TICK_US, WorkerEvent::Tick { worker, run_id });
                self.poll_worker(worker)
            }
            WorkerEvent::Start { worker } => self.start_worker(worker),
            WorkerEvent::Resume { worker, run_id } => self.resume_worker(worker, run_id),
            WorkerEvent::PowerCut { worker, run_id } => {
                if self.workers.machines[worker].run_id == run_id {
                    self.cut_worker_power(worker);
                }
                Ok(())
            }
            WorkerEvent::Response { call, response } => self.deliver_response_to_worker(call, response),
            WorkerEvent::Request { worker, requester, request } => {
                self.deliver_request_to_worker(worker, requester, request)
            }
            WorkerEvent::NextJob { data_client } => {
                self.next_job(data_client);
                Ok(())
            }
            WorkerEvent::Retry { data_client, attempt } => {
                if self.workers.workload.clients[data_client].attempt == attempt {
                    self.send_data_request(data_client);
                }
                Ok(())
            }
            WorkerEvent::Reply { data_client, attempt, reply } => self.handle_data_reply(data_client, attempt, reply),
            WorkerEvent::AttemptFailed { data_client, attempt, reason } => {
                self.handle_data_reply(data_client, attempt, Reply::Transient(reason.to_owned()))
            }
            WorkerEvent::OutsideWrite => {
                if self.phase == Phase::Faults || self.phase == Phase::Setup {
                    self.workers.workload.overwrite_random_outside(&self.under_store);
                    self.enqueue_worker_event(OUTSIDE_WRITE_INTERVAL_US, WorkerEvent::OutsideWrite);
                }
                Ok(())
            }
        }
    }

    // --- processes ---

    fn start_worker(&mut self, worker: usize) -> Result<(), Failure> {
        let machine = &mut self.workers.machines[worker];
        if machine.process.is_some() {
            return Ok(());
        }
        let rng = Rng::new(self.plan.seed, &format!("worker {worker} {}", machine.run_id));
        let token = Arc::clone(&self.workers.token);
        let masters = self.machines.len();
        if let Err(reason) = machine.start(masters, &self.under_store, token, rng, self.plan.bug) {
            return self.handle_worker_start_error(worker, reason);
        }
        let run_id = machine.run_id;
        self.log(format_args!("worker {} starts", worker + 1));
        self.enqueue_worker_event(0, WorkerEvent::Tick { worker, run_id });
        Ok(())
    }

    /// Handles a worker that refuses to start. A failing disk is repaired later, and a corrupt one is replaced. Any
    /// other refusal is a failure.
    fn handle_worker_start_error(&mut self, worker: usize, reason: String) -> Result<(), Failure> {
        let machine = &mut self.workers.machines[worker];
        let is_corruption = machine.is_corrupt && reason.contains(DAMAGED_MESSAGE);
        if !machine.is_failing && !is_corruption {
            return Err(Failure::new(Kind::Start, format!("{} cannot start: {reason}", machine.name)));
        }
        if !machine.is_failing {
            machine.disk.erase();
            machine.is_corrupt = false;
            self.workers.workload.record_disk_loss(worker);
            self.statistics.refused += 1;
        }
        self.log(format_args!("worker {} does not start: {reason}", worker + 1));
        self.enqueue_worker_event(RESTART_US, WorkerEvent::Start { worker });
        Ok(())
    }

    /// Repairs a failing disk and restarts its worker.
    fn repair_worker(&mut self, worker: usize) {
        let machine = &mut self.workers.machines[worker];
        if std::mem::take(&mut machine.is_failing) {
            machine.disk.repair();
            machine.kill();
            // A worker abandons a storage directory and all its blocks after repeated read errors.
            if std::mem::take(&mut machine.fails_reads) {
                self.workers.workload.record_disk_loss(worker);
            }
            self.disconnect_worker(worker);
        }
    }

    fn resume_worker(&mut self, worker: usize, run_id: u64) -> Result<(), Failure> {
        let machine = &mut self.workers.machines[worker];
        if machine.run_id != run_id || !machine.is_paused {
            return Ok(());
        }
        machine.is_paused = false;
        self.log(format_args!("worker {} resumes", worker + 1));
        self.enqueue_worker_event(0, WorkerEvent::Tick { worker, run_id });
        for event in std::mem::take(&mut self.workers.deferred[worker]) {
            self.dispatch_worker_event(event)?;
        }
        Ok(())
    }

    fn cut_worker_power(&mut self, worker: usize) {
        self.log(format_args!("worker {} is down", worker + 1));
        self.workers.machines[worker].cut_power(&self.rng);
        self.disconnect_worker(worker);
    }

    /// Fails the requests that are waiting for a worker whose process has ended, and schedules its restart.
    fn disconnect_worker(&mut self, worker: usize) {
        let mut requesters: Vec<Requester> = Vec::new();
        for event in std::mem::take(&mut self.workers.deferred[worker]) {
            if let WorkerEvent::Request { requester, .. } = event {
                requesters.push(requester);
            }
        }
        for data_client in 0..self.workers.workload.clients.len() {
            if self.workers.workload.is_waiting_for_worker(data_client, worker) {
                let attempt = self.workers.workload.clients[data_client].attempt;
                requesters.push(Requester::DataClient { data_client, attempt });
            }
        }
        for (index, machine) in self.workers.machines.iter().enumerate() {
            let run_id = machine.run_id;
            if let Some(process) = &machine.process {
                let requests = process.outstanding.iter().filter(|(_, (to, _))| *to == Destination::Worker(worker));
                requesters.extend(requests.map(|(request_id, _)| {
                    Requester::Worker(WorkerCallId { worker: index, run_id, request_id: *request_id })
                }));
            }
        }
        for requester in requesters {
            let delay_us = self.rng.between(100, 20_000);
            self.fail_request(requester, delay_us, "the worker is down");
        }
        let delay_us = self.rng.between(RESTART_US, DOWNTIME_MAX_US);
        self.enqueue_worker_event(delay_us, WorkerEvent::Start { worker });
    }

    fn fail_request(&mut self, requester: Requester, delay_us: u64, reason: &'static str) {
        match requester {
            Requester::DataClient { data_client, attempt } => {
                self.enqueue_worker_event(delay_us, WorkerEvent::AttemptFailed { data_client, attempt, reason })
            }
            Requester::Worker(call) => self.enqueue_worker_event(
                delay_us,
                WorkerEvent::Response { call, response: Err(outbox::connection_error()) },
            ),
        }
    }

    /// Runs a worker up to the current time, and sends its requests and responses.
    fn poll_worker(&mut self, worker: usize) -> Result<(), Failure> {
        let machine = &mut self.workers.machines[worker];
        if machine.is_paused || machine.process.is_none() {
            return Ok(());
        }
        machine.run_until_now();
        if machine.disk.has_lost_power() {
            self.cut_worker_power(worker);
            return Ok(());
        }
        let Some(process) = &mut machine.process else { return Ok(()) };
        // No fault puts a master's state back, so there is only one history.
        if process.harness.distrusted_blocks() > 0 {
            return Err(Failure::new(Kind::Places, format!("{} distrusts blocks of its own history", machine.name)));
        }
        let requests = process.outbox.take();
        let mut finished = Vec::new();
        for mut active in std::mem::take(&mut process.active_requests) {
            match active.response.take() {
                Some(response) => finished.push((active.requester, response)),
                None => process.active_requests.push(active),
            }
        }
        for outgoing in requests {
            self.send_worker_request(worker, outgoing);
        }
        for (requester, response) in finished {
            self.send_response_from_worker(worker, requester, response);
        }
        Ok(())
    }

    pub(super) fn poll_workers(&mut self) -> Result<(), Failure> {
        for worker in 0..self.workers.machines.len() {
            self.poll_worker(worker)?;
        }
        Ok(())
    }

    // --- messages ---

    /// Decides whether a message between a worker and another server is lost.
    fn drops_worker_message(&mut self, worker: usize, other: Destination) -> bool {
        let is_cut = self.workers.machines[worker].is_isolated()
            || match other {
                Destination::Master(master) => self.network.isolated[master] > 0,
                Destination::Worker(other) => self.workers.machines[other].is_isolated(),
            };
        is_cut || self.rng.per_mille(self.network.fault_rates.0)
    }

    /// Returns a random latency for a message to or from a worker.
    fn worker_latency_us(&mut self, worker: usize) -> u64 {
        let late_us = if self.rng.per_mille(self.network.fault_rates.2) { self.rng.below(600_000) } else { 0 };
        self.rng.between(80, 900) + late_us + 1000 * self.workers.machines[worker].slow_link_ms
    }

    /// Sends a worker's request over the simulated network.
    fn send_worker_request(&mut self, worker: usize, outgoing: OutgoingRequest) {
        let OutgoingRequest { to, mut request, respond_to } = outgoing;
        if let (Destination::Master(master), Some(Bug::LocationResurrected)) = (to, self.plan.bug) {
            self.resurrect_locations(worker, master, &mut request);
        }
        self.workers.last_request_id += 1;
        let request_id = self.workers.last_request_id;
        let machine = &mut self.workers.machines[worker];
        let call = WorkerCallId { worker, run_id: machine.run_id, request_id };
        if let Some(process) = &mut machine.process {
            process.outstanding.insert(request_id, (to, respond_to));
        }
        let (path, bytes) = (request.uri().path().to_owned(), request.body().len());
        self.log(format_args!("worker {} calls {to:?}: {path}, {bytes} bytes", worker + 1));
        let is_dropped = matches!(to, Destination::Master(master) if self.workers.machines[worker].drops_requests_to == Some(master));
        if is_dropped || self.drops_worker_message(worker, to) {
            let delay_us = self.rng.between(20_000, 800_000);
            return self.fail_request(Requester::Worker(call), delay_us, "lost");
        }
        let copies = [
            (self.rng.per_mille(self.network.fault_rates.1), 600_000),
            (self.rng.per_mille(self.workers.duplicate_per_mille), DUPLICATE_DELAY_MAX_US),
        ];
        let master = match to {
            Destination::Master(master)
                if self.plan.bug == Some(Bug::NewcomerUntold) && master >= self.plan.masters =>
            {
                return;
            }
            Destination::Master(master) => master,
            Destination::Worker(other) => {
                let delay_us = self.worker_latency_us(worker);
                let request = request.map(outbox::body);
                return self.enqueue_worker_event(
                    delay_us,
                    WorkerEvent::Request { worker: other, requester: Requester::Worker(call), request },
                );
            }
        };
        let deliver = |world: &mut World, delay_us: u64, call: Option<WorkerCallId>, request: http::Request<Bytes>| {
            let event = MasterEvent::WorkerRequest { call, request: Box::new(request) };
            world.enqueue(delay_us, SimEvent::Master { master, run_id: None, event });
        };
        for (_, within_us) in copies.into_iter().filter(|(is_copied, _)| *is_copied) {
            let delay_us = self.worker_latency_us(worker) + self.rng.below(within_us);
            deliver(self, delay_us, None, request.clone());
        }
        let delay_us = self.worker_latency_us(worker);
        deliver(self, delay_us, Some(call), request);
    }

    /// Starts to serve a worker's request that has arrived at a master.
    pub(super) fn serve_worker(&mut self, master: usize, call: Option<WorkerCallId>, request: http::Request<Bytes>) {
        let Some(process) = &mut self.machines[master].process else { return };
        let is_poll = request.uri().path().ends_with(POLL_METHOD);
        let pending = process.harness.serve_worker(request.map(outbox::body));
        let response: WorkerCallFuture = async move {
            let (head, body) = pending.await.into_parts();
            body.collect().await.map(|body| http::Response::from_parts(head, body))
        }
        .boxed();
        process.work.push(Work::WorkerCall { call, response, is_poll });
    }

    /// Fails the requests of workers and data clients that are waiting for a master whose process has ended.
    pub(super) fn fail_requests_to_master(&mut self, master: usize) {
        let mut requesters = Vec::new();
        for (index, machine) in self.workers.machines.iter().enumerate() {
            let Some(process) = &machine.process else { continue };
            let requests = process.outstanding.iter().filter(|(_, (to, _))| *to == Destination::Master(master));
            let call =
                |request_id: &u64| WorkerCallId { worker: index, run_id: machine.run_id, request_id: *request_id };
            requesters.extend(requests.map(|(request_id, _)| Requester::Worker(call(request_id))));
        }
        for data_client in 0..self.workers.workload.clients.len() {
            if self.workers.workload.is_waiting_for_master(data_client, self.machines.len(), master) {
                requesters.push(Requester::DataClient {
                    data_client,
                    attempt: self.workers.workload.clients[data_client].attempt,
                });
            }
        }
        for requester in requesters {
            let delay_us = self.rng.between(100, 20_000);
            self.fail_request(requester, delay_us, "the master is down");
        }
    }

    pub(super) fn refuse_worker_connection(&mut self, call: Option<WorkerCallId>) {
        if let Some(call) = call {
            self.fail_request(Requester::Worker(call), 2_000, "connection refused");
        }
    }

    /// Sends a master's response to a worker.
    pub(super) fn send_response_to_worker(
        &mut self,
        master: usize,
        call: Option<WorkerCallId>,
        response: Result<CollectedResponse, Status>,
    ) {
        let Some(call) = call else { return };
        let is_dropped = self.workers.machines[call.worker].drops_responses_from == Some(master);
        if is_dropped || self.drops_worker_message(call.worker, Destination::Master(master)) {
            let delay_us = self.rng.between(10_000, 300_000);
            return self.fail_request(Requester::Worker(call), delay_us, "the response is lost");
        }
        let delay_us = self.worker_latency_us(call.worker);
        self.enqueue_worker_event(delay_us, WorkerEvent::Response { call, response });
    }

    fn deliver_response_to_worker(
        &mut self,
        call: WorkerCallId,
        response: Result<CollectedResponse, Status>,
    ) -> Result<(), Failure> {
        let machine = &mut self.workers.machines[call.worker];
        if machine.run_id != call.run_id {
            return Ok(());
        }
        if machine.is_paused {
            self.workers.deferred[call.worker].push(WorkerEvent::Response { call, response });
            return Ok(());
        }
        let error = response.as_ref().map_or_else(|status| Some(status.clone()), outbox::error_status);
        let respond_to = machine.process.as_mut().and_then(|process| process.outstanding.remove(&call.request_id));
        if let Some((_, respond_to)) = respond_to {
            // The worker may have timed out.
            let _ = respond_to.send(response);
        }
        if let Some(error) = error {
            self.log(format_args!("worker {} receives {:?}: {}", call.worker + 1, error.code(), error.message()));
        }
        self.poll_worker(call.worker)
    }

    fn deliver_request_to_worker(
        &mut self,
        worker: usize,
        requester: Requester,
        request: http::Request<rpc::Body>,
    ) -> Result<(), Failure> {
        let machine = &mut self.workers.machines[worker];
        if machine.is_paused {
            self.workers.deferred[worker].push(WorkerEvent::Request { worker, requester, request });
            return Ok(());
        }
        let Some(process) = &mut machine.process else {
            self.fail_request(requester, 2_000, "connection refused");
            return Ok(());
        };
        let response = process.harness.serve(request);
        process.active_requests.push(ActiveRequest { requester, response });
        self.poll_worker(worker)
    }

    /// Sends a worker's response to its requester.
    fn send_response_from_worker(
        &mut self,
        worker: usize,
        requester: Requester,
        response: Result<CollectedResponse, Status>,
    ) {
        let is_lost = match requester {
            Requester::DataClient { .. } => {
                self.workers.machines[worker].is_isolated() || self.rng.per_mille(self.network.fault_rates.0)
            }
            Requester::Worker(call) => self.drops_worker_message(worker, Destination::Worker(call.worker)),
        };
        if is_lost {
            let delay_us = self.rng.between(10_000, 300_000);
            return self.fail_request(requester, delay_us, "the response is lost");
        }
        let delay_us = self.worker_latency_us(worker);
        match requester {
            Requester::Worker(call) => self.enqueue_worker_event(delay_us, WorkerEvent::Response { call, response }),
            Requester::DataClient { data_client, attempt } => {
                let Some(request) = self.workers.workload.worker_request(data_client, attempt) else { return };
                let reply = match Reply::from_worker(decode_reply(&request, response)) {
                    Reply::Damaged(message) if self.workers.machines[worker].fails_reads => Reply::Transient(message),
                    reply => reply,
                };
                self.enqueue_worker_event(delay_us, WorkerEvent::Reply { data_client, attempt, reply });
            }
        }
    }

    // --- clients ---

    fn next_job(&mut self, data_client: usize) {
        let accepts_jobs = matches!(self.phase, Phase::Faults | Phase::FinalReads);
        let needs_cleanup = self.phase == Phase::Recovery && self.workers.workload.needs_cleanup(data_client);
        if (accepts_jobs || needs_cleanup) && self.workers.workload.start_job(data_client) {
            self.send_data_request(data_client);
        } else if self.phase == Phase::Setup {
            self.enqueue_worker_event(20_000, WorkerEvent::NextJob { data_client });
        }
    }

    fn send_data_request(&mut self, data_client: usize) {
        let Some((attempt, data_request, master)) =
            self.workers.workload.start_attempt(data_client, self.machines.len())
        else {
            return;
        };
        let timeout_us = self.rng.between(DATA_TIMEOUT_US.0, DATA_TIMEOUT_US.1);
        self.enqueue_worker_event(
            timeout_us,
            WorkerEvent::AttemptFailed { data_client, attempt, reason: "no response" },
        );
        match data_request {
            DataRequest::Master(data_request, _) => {
                self.log(format_args!("data client {data_client} calls master {}: {data_request:?}", master + 1));
                if self.drops_client_message(master) {
                    let delay_us = self.rng.between(50_000, 800_000);
                    return self.fail_request(
                        Requester::DataClient { data_client, attempt },
                        delay_us,
                        "the master is unreachable",
                    );
                }
                let delay_us = self.rng.between(80, 900);
                self.enqueue(
                    delay_us,
                    SimEvent::Master { master, run_id: None, event: MasterEvent::DataRequest { data_client, attempt } },
                );
            }
            DataRequest::Worker(worker, data_request) => {
                self.log(format_args!(
                    "data client {data_client} calls worker {}: {}",
                    worker + 1,
                    data_request.describe()
                ));
                let requester = Requester::DataClient { data_client, attempt };
                if self.workers.machines[worker].is_isolated() || self.rng.per_mille(self.network.fault_rates.0) {
                    let delay_us = self.rng.between(20_000, 800_000);
                    return self.fail_request(requester, delay_us, "the worker is unreachable");
                }
                let is_write = matches!(data_request, WorkerRequest::Block { .. } | WorkerRequest::Store { .. });
                let request = encode_request(&data_request);
                let request = if is_write && self.phase == Phase::Faults && self.rng.per_mille(TORN_WRITES_PER_MILLE) {
                    let bytes = self.rng.index(request.body().len());
                    let delay_us = self.rng.between(2_000, 50_000);
                    self.fail_request(requester, delay_us, "interrupted");
                    request.map(|body| outbox::torn_body(body, bytes))
                } else {
                    request.map(outbox::body)
                };
                let delay_us = self.worker_latency_us(worker);
                self.enqueue_worker_event(delay_us, WorkerEvent::Request { worker, requester, request });
            }
        }
    }

    /// Starts to serve a data client's request that has arrived at a master.
    pub(super) fn serve_data_client(&mut self, master: usize, data_client: usize, attempt: u64) {
        let Some(process) = &mut self.machines[master].process else { return };
        let Some((request, operation)) = self.workers.workload.master_request(data_client, attempt) else { return };
        let response = Box::pin(perform(process.fs.clone(), process.harness.operations(), request, operation));
        process.work.push(Work::DataCall { data_client, attempt, response });
    }

    pub(super) fn refuse_data_connection(&mut self, data_client: usize, attempt: u64) {
        self.fail_request(Requester::DataClient { data_client, attempt }, 2_000, "connection refused");
    }

    /// Sends a master's response to a data client.
    pub(super) fn send_response_to_data_client(
        &mut self,
        master: usize,
        data_client: usize,
        attempt: u64,
        reply: Reply,
    ) {
        if self.drops_client_message(master) {
            let delay_us = self.rng.between(10_000, 300_000);
            return self.fail_request(Requester::DataClient { data_client, attempt }, delay_us, "the response is lost");
        }
        let delay_us = self.rng.between(80, 900);
        self.enqueue_worker_event(delay_us, WorkerEvent::Reply { data_client, attempt, reply });
    }

    fn handle_data_reply(&mut self, data_client: usize, attempt: u64, reply: Reply) -> Result<(), Failure> {
        if self.workers.workload.clients[data_client].attempt != attempt {
            return Ok(());
        }
        let summary = match &reply {
            Reply::Content(bytes) => format!("{} bytes, {:x}", bytes.len(), hash(bytes)),
            Reply::Created(_)
            | Reply::DraftCreated(_, _)
            | Reply::Done
            | Reply::FileStatus(_)
            | Reply::Refused(_)
            | Reply::Transient(_)
            | Reply::Damaged(_)
            | Reply::Unexpected(_) => {
                format!("{reply:?}")
            }
        };
        self.log(format_args!("data client {data_client} receives {summary}"));
        let next_step = self.workers.workload.handle_reply(data_client, reply)?;
        // Cancels any work that a server is still doing for this attempt.
        let is_this_client = |requester: &Requester| matches!(requester, Requester::DataClient { data_client: owner, .. } if *owner == data_client);
        for machine in &mut self.workers.machines {
            if let Some(process) = &mut machine.process {
                process.active_requests.retain(|active| !is_this_client(&active.requester));
            }
        }
        for machine in &mut self.machines {
            if let Some(process) = &mut machine.process {
                process
                    .work
                    .retain(|work| !matches!(work, Work::DataCall { data_client: owner, .. } if *owner == data_client));
            }
        }
        match next_step {
            NextStep::Send => self.send_data_request(data_client),
            NextStep::Retry => {
                let attempt = self.workers.workload.abandon_attempt(data_client);
                let delay_us = self.rng.between(10_000, 120_000);
                self.enqueue_worker_event(delay_us, WorkerEvent::Retry { data_client, attempt });
            }
            NextStep::Pause(pause_us) => {
                self.workers.workload.abandon_attempt(data_client);
                self.enqueue_worker_event(pause_us, WorkerEvent::NextJob { data_client });
            }
        }
        Ok(())
    }

    // --- faults ---

    pub(super) fn begin_worker_fault(&mut self, fault: WorkerFault, duration_us: u64) {
        match fault {
            WorkerFault::Kill { worker } => {
                if self.workers.machines[worker].process.is_some() {
                    self.workers.machines[worker].kill();
                    self.disconnect_worker(worker);
                }
            }
            WorkerFault::PowerCut { worker } => {
                let machine = &self.workers.machines[worker];
                if machine.process.is_some() {
                    machine.disk.lose_power_at(1 + self.rng.below(POWER_CUT_STEPS_MAX));
                    let run_id = machine.run_id;
                    let delay_us = self.rng.between(1_000, POWER_CUT_DELAY_MAX_US);
                    self.enqueue_worker_event(delay_us, WorkerEvent::PowerCut { worker, run_id });
                }
            }
            WorkerFault::Pause { worker } => {
                let machine = &mut self.workers.machines[worker];
                if machine.process.is_some() && !machine.is_paused {
                    machine.is_paused = true;
                    let run_id = machine.run_id;
                    self.enqueue_worker_event(duration_us, WorkerEvent::Resume { worker, run_id });
                }
            }
            WorkerFault::Isolate { worker } => self.workers.machines[worker].isolated += 1,
            WorkerFault::SlowDisk { worker, ms } => self.workers.machines[worker].disk.set_extra_latency(ms),
            WorkerFault::StalledDisk { worker } => {
                self.workers.machines[worker].disk.stall(&self.timeline, duration_us)
            }
            WorkerFault::StoreCut { worker } => self.under_store.cut_off(&self.workers.machines[worker].name),
            WorkerFault::LoseDisk { worker } => {
                self.workers.machines[worker].kill();
                self.workers.machines[worker].disk.erase();
                self.workers.workload.record_disk_loss(worker);
                self.disconnect_worker(worker);
            }
            WorkerFault::Echo { per_mille } => self.workers.duplicate_per_mille = per_mille,
            WorkerFault::BitFlip { worker } => {
                let location = self.workers.machines[worker].disk.flip_bit(&self.rng);
                self.workers.machines[worker].is_corrupt = true;
                self.workers.workload.record_disk_loss(worker);
                self.log(format_args!("a bit of worker {} flips in {location:?}", worker + 1));
            }
            WorkerFault::ReadErrors { worker, times } => {
                self.workers.machines[worker].fails_reads = true;
                self.fail_worker_disk(worker, FaultTarget::Read, times);
            }
            WorkerFault::WriteErrors { worker, times } => {
                self.fail_worker_disk(worker, FaultTarget::Write, times);
                self.fail_worker_disk(worker, FaultTarget::Sync, times);
            }
            WorkerFault::DiskFull { worker } => {
                self.workers.machines[worker].is_failing = true;
                self.workers.machines[worker].disk.fill();
            }
            WorkerFault::ReadOnly { worker } => {
                self.workers.machines[worker].is_failing = true;
                self.workers.machines[worker].disk.set_read_only();
            }
            WorkerFault::Deleted { worker } => {
                self.workers.machines[worker].is_failing = true;
                self.workers.machines[worker].disk.erase();
                self.workers.workload.record_disk_loss(worker);
            }
            WorkerFault::Unheard { worker, master } => self.workers.machines[worker].drops_requests_to = Some(master),
            WorkerFault::Deaf { worker, master } => self.workers.machines[worker].drops_responses_from = Some(master),
            WorkerFault::SlowLink { worker, ms } => self.workers.machines[worker].slow_link_ms = ms,
            WorkerFault::ClockJump { worker, by_ms } => self.workers.machines[worker].clock.jump(by_ms),
        }
    }

    fn fail_worker_disk(&mut self, worker: usize, on: FaultTarget, times: u64) {
        self.workers.machines[worker].is_failing = true;
        self.workers.machines[worker].disk.fail(on, times);
    }

    pub(super) fn end_worker_fault(&mut self, fault: WorkerFault) {
        match fault {
            WorkerFault::Isolate { worker } => {
                let machine = &mut self.workers.machines[worker];
                machine.isolated = machine.isolated.saturating_sub(1);
            }
            WorkerFault::StoreCut { worker } => self.under_store.reconnect(&self.workers.machines[worker].name),
            WorkerFault::StalledDisk { worker } => self.workers.machines[worker].disk.stall(&self.timeline, 0),
            WorkerFault::SlowDisk { worker, .. } => self.workers.machines[worker].disk.set_extra_latency(0),
            WorkerFault::Echo { .. } => self.workers.duplicate_per_mille = 0,
            WorkerFault::ReadErrors { worker, .. }
            | WorkerFault::WriteErrors { worker, .. }
            | WorkerFault::DiskFull { worker }
            | WorkerFault::ReadOnly { worker }
            | WorkerFault::Deleted { worker } => self.repair_worker(worker),
            WorkerFault::Unheard { worker, .. } => self.workers.machines[worker].drops_requests_to = None,
            WorkerFault::Deaf { worker, .. } => self.workers.machines[worker].drops_responses_from = None,
            WorkerFault::SlowLink { worker, .. } => self.workers.machines[worker].slow_link_ms = 0,
            WorkerFault::BitFlip { .. }
            | WorkerFault::ClockJump { .. }
            | WorkerFault::Kill { .. }
            | WorkerFault::PowerCut { .. }
            | WorkerFault::Pause { .. }
            | WorkerFault::LoseDisk { .. } => {}
        }
    }

    pub(super) fn recover_workers(&mut self) -> Result<(), Failure> {
        self.workers.duplicate_per_mille = 0;
        for worker in 0..self.workers.machines.len() {
            self.repair_worker(worker);
            let machine = &mut self.workers.machines[worker];
            (machine.isolated, machine.drops_requests_to, machine.drops_responses_from, machine.slow_link_ms) =
                (0, None, None, 0);
            machine.disk.set_extra_latency(0);
            machine.disk.stall(&self.timeline, 0);
            machine.disk.lose_power_at(0);
            self.under_store.reconnect(&machine.name);
            let run_id = machine.run_id;
            self.resume_worker(worker, run_id)?;
            self.start_worker(worker)?;
        }
        Ok(())
    }

    // --- checkers ---

    /// Describes each condition that still prevents the workers and the data clients from counting as recovered.
    pub(super) fn worker_recovery_blockers(&self) -> Vec<String> {
        let mut blockers = Vec::new();
        for machine in &self.workers.machines {
            match &machine.process {
                None => blockers.push(format!("{} is down", machine.name)),
                Some(process) if !process.harness.is_registered() => {
                    blockers.push(format!("{} is not registered", machine.name));
                }
                Some(process) if !process.active_requests.is_empty() => {
                    blockers.push(format!("{} has {} streams open", machine.name, process.active_requests.len()));
                }
                Some(_) => {}
            }
        }
        blockers.extend(self.workers.workload.recovery_blockers(&self.under_store));
        blockers.extend(self.location_errors());
        blockers
    }

    /// Describes locations without a block, and blocks without a location or a file. Only running masters and workers
    /// are compared.
    pub(super) fn location_errors(&self) -> Vec<String> {
        if self.workers.machines.is_empty() {
            return Vec::new();
        }
        let mut errors = Vec::new();
        let mut cached: BTreeSet<(BlockId, WorkerId)> = BTreeSet::new();
        for process in self.workers.machines.iter().filter_map(|machine| machine.process.as_ref()) {
            let Some(id) = process.harness.id() else { continue };
            cached.extend(process.harness.blocks().iter().map(|report| (report.block, id)));
        }
        for machine in &self.machines {
            let Some(process) = &machine.process else { continue };
            let locations: BTreeSet<(BlockId, WorkerId)> = process.harness.locations().into_iter().collect();
            if let Some((block, worker)) = locations.difference(&cached).next() {
                errors.push(format!("{} locates {block} on {worker}, which does not hold it", machine.id));
            }
            if let Some((block, worker)) = cached.difference(&locations).next() {
                errors.push(format!("{worker} holds {block}, but {} lacks that location", machine.id));
            }
            let is_orphan = |block: &BlockId| !process.harness.is_owned(block.container()).unwrap_or(true);
            if let Some((block, worker)) = cached.iter().find(|(block, _)| is_orphan(block)) {
                errors.push(format!("{worker} holds {block}, which belongs to no file of {}", machine.id));
            }
        }
        errors
    }

    pub(super) fn start_final_file_reads(&mut self) {
        self.workers.workload.start_final_reads();
        for data_client in 0..self.workers.workload.clients.len() {
            self.enqueue_worker_event(1_000, WorkerEvent::NextJob { data_client });
        }
    }

    /// Checks the workers' invariants and the under store at the end of a run.
    pub(super) fn check_workers(&self) -> Result<(), Failure> {
        for machine in &self.workers.machines {
            if let Some(process) = &machine.process {
                process.harness.check_invariants();
            }
        }
        self.workers.workload.check_store(&self.under_store)
    }

    /// Implements [`Bug::LocationResurrected`]: each heartbeat adds back the blocks that the previous one removed.
    fn resurrect_locations(&mut self, worker: usize, master: usize, request: &mut http::Request<Bytes>) {
        if !request.uri().path().ends_with(HEARTBEAT_METHOD) {
            return;
        }
        let frame = request.body().slice(5..);
        let mut heartbeat = HeartbeatRequest::decode(frame).expect("the worker sent a valid heartbeat");
        let resurrected =
            self.workers.removed_blocks.insert((worker, master), heartbeat.removed.clone()).unwrap_or_default();
        let report = |block: u64| BlockReport { block, resident_bytes: 1, unpersisted: false, is_extra: false };
        heartbeat.added.extend(resurrected.into_iter().map(report));
        *request.body_mut() = outbox::frame(&heartbeat);
    }
}

/// Encodes a request as official clients do.
fn encode_request(request: &WorkerRequest) -> http::Request<Bytes> {
    match request {
        WorkerRequest::Block { block, data } => {
            let command = WriteRequestCommand {
                r#type: Some(RequestType::GoosefsBlock.into()),
                id: Some(block.to_wire()),
                offset: Some(0),
                ..WriteRequestCommand::default()
            };
            write_request(command, data)
        }
        WorkerRequest::Store { path, data } => {
            let options = CreateUfsFileOptions {
                ufs_path: Some(path.clone()),
                mount_id: Some(ROOT_MOUNT_ID),
                ..CreateUfsFileOptions::default()
            };
            let command = WriteRequestCommand {
                r#type: Some(RequestType::UfsFile.into()),
                id: Some(-1),
                offset: Some(0),
                create_ufs_file_options: Some(options),
                ..WriteRequestCommand::default()
            };
            write_request(command, data)
        }
        WorkerRequest::Read { block, offset, length } => outbox::read_block(USER, *block, *offset, Some(*length)),
        WorkerRequest::Evict { block } => {
            let message = RemoveBlockRequest { block_id: Some(block.to_wire()) };
            outbox::request(outbox::REMOVE_BLOCK, USER, outbox::frame(&message))
        }
    }
}

fn write_request(command: WriteRequestCommand, data: &Bytes) -> http::Request<Bytes> {
    let message = |value| outbox::frame(&WriteRequest { value: Some(value) });
    let mut body = message(Value::Command(command)).to_vec();
    for part in data.chunks(CHUNK_BYTES) {
        body.extend_from_slice(&message(Value::Chunk(Chunk { data: Some(data.slice_ref(part)) })));
    }
    outbox::request(outbox::WRITE_BLOCK, USER, Bytes::from(body))
}

fn decode_reply(request: &WorkerRequest, response: Result<CollectedResponse, Status>) -> Result<Reply, Status> {
    let response = response?;
    match request {
        WorkerRequest::Block { data, .. } | WorkerRequest::Store { data, .. } => {
            let durable_bytes = outbox::messages::<WriteResponse>(response)?.last().and_then(|message| message.offset);
            let is_complete =
                durable_bytes.and_then(|durable_bytes| usize::try_from(durable_bytes).ok()) == Some(data.len());
            Ok(if is_complete {
                Reply::Done
            } else {
                Reply::Unexpected(format!("{durable_bytes:?} bytes of {} are durable", data.len()))
            })
        }
        WorkerRequest::Read { .. } => Ok(Reply::Content(outbox::content_of(response)?)),
        WorkerRequest::Evict { .. } => outbox::messages::<RemoveBlockResponse>(response).map(|_| Reply::Done),
    }
}
