//! Data clients, which write files through workers and verify their contents.
//!
//! Each path has one writer and any number of readers, so the expected contents follow from the writer's responses
//! without a search. Some paths have no writer and are replaced directly in the under store.

mod native;

use crate::Plan;
use crate::calls::{AttemptResult, Refusal, Response, Service, root_request};
use crate::checker::{Failure, Kind};
use crate::rng::Rng;
use crate::time::Clocks;
use crate::under_store::{RemovedVersion, SimUnderStore, URI};
use bytes::{Bytes, BytesMut};
use master::harness::Operations;
use native::{NativeJob, NativeRequest};
use proto::grpc::file::{
    CompleteFilePOptions, CompleteFilePRequest, CreateFilePOptions, CreateFilePRequest, DeletePOptions, DeletePRequest,
    FileInfo, FileSystemMasterCommonPOptions, GetStatusPOptions, GetStatusPRequest, LoadMetadataPType, RenamePOptions,
    RenamePRequest, ScheduleAsyncPersistencePOptions, WritePType,
};
use std::collections::{BTreeMap, BTreeSet};
use tonic::{Code, Status};
use types::{BlockId, Entropy, FileId, OperationId};

/// The top-level directory that contains all paths of the data clients.
pub const DIRECTORY: &str = "w";
const WRITERS: usize = 4;
const READERS: usize = 2;
const PATHS_PER_WRITER: usize = 3;
/// Number of paths that are overwritten directly in the under store.
const OUTSIDE_PATHS: usize = 2;
/// Objects that no request ever names. Their keys resemble those that are in use.
const FOREIGN_KEYS: [&str; 5] = ["foreign", "wide", "w/p0-0mm", "w/p1", "w/x0-0"];
const BLOCK_BYTES: u64 = 64 << 10;
const LENGTH_MAX: u64 = 170_000;
/// Suffix of the second name of a file, which renames add and remove.
const RENAMED_SUFFIX: &str = "m";
/// Maximum attempts at workers for one step, after which the step is abandoned.
const WORKER_ATTEMPTS_MAX: u32 = 4;
const PAUSE_MAX_US: u64 = 80_000;

/// The write type of a file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum WriteMode {
    MustCache,
    CacheThrough,
    AsyncThrough,
}

#[derive(Clone, Debug)]
pub enum MasterRequest {
    Create {
        path: String,
        write: WriteMode,
    },
    Complete {
        path: String,
        file: i64,
        length: u64,
        persist: bool,
    },
    Remove {
        path: String,
    },
    Rename {
        from: String,
        to: String,
    },
    /// Gets a file's status, optionally after the master has reloaded it from the under store.
    Status {
        path: String,
        reloads: bool,
    },
    Native(NativeRequest),
}

#[derive(Clone, Debug)]
pub enum WorkerRequest {
    Block { block: BlockId, data: Bytes },
    Store { path: String, data: Bytes },
    Read { block: BlockId, offset: u64, length: u64 },
    Evict { block: BlockId },
}

#[derive(Clone, Debug)]
pub enum DataRequest {
    Master(MasterRequest, OperationId),
    Worker(usize, WorkerRequest),
}

/// A file as a status response reports it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FileStatus {
    pub file: i64,
    pub length: u64,
    pub block_bytes: u64,
    pub complete: bool,
    /// For each block, the workers that the master lists as its locations.
    pub locations: Vec<Vec<usize>>,
}

/// The result of one attempt of a data client.
#[derive(Clone, Debug)]
pub enum Reply {
    /// A file was created with this id.
    Created(i64),
    /// A draft was created with this file id, and with the write type that the master chose.
    DraftCreated(i64, WriteMode),
    Done,
    /// The response to a status request.
    FileStatus(FileStatus),
    Content(Bytes),
    Refused(Refusal),
    /// A transient error. The client retries, possibly at another server.
    Transient(#[allow(dead_code, reason = "for the log of events")] String),
    /// The worker's copy of the data is corrupt.
    Damaged(String),
    /// An error that a correct cluster never returns.
    Unexpected(String),
}

impl Reply {
    pub fn from_master(result: Result<Reply, Status>) -> Reply {
        match result {
            Ok(reply) => reply,
            Err(status) => match AttemptResult::classify(Err(status)) {
                AttemptResult::Outcome(Response::Refused(refusal)) => Reply::Refused(refusal),
                AttemptResult::Outcome(_) => Reply::Refused(Refusal::NotFound),
                AttemptResult::Transient(reason) => Reply::Transient(reason),
                AttemptResult::Unexpected(message) => Reply::Unexpected(message),
            },
        }
    }

    /// Classifies a worker's result. Workers fail for many legitimate reasons, so errors are transient unless they
    /// report data loss or an internal bug.
    pub fn from_worker(result: Result<Reply, Status>) -> Reply {
        match result {
            Ok(reply) => reply,
            Err(status) if status.code() == Code::DataLoss => Reply::Damaged(status.message().to_owned()),
            Err(status) if status.message().contains("bug") => {
                Reply::Unexpected(format!("{:?}: {}", status.code(), status.message()))
            }
            Err(status) => Reply::Transient(status.message().to_owned()),
        }
    }
}

/// The next action of a data client.
pub enum NextStep {
    Send,
    /// Retries the current step after a backoff.
    Retry,
    /// Starts a new job after this many microseconds.
    Pause(u64),
}

struct WriteJob {
    slot: usize,
    write: WriteMode,
    data: Bytes,
    file: Option<i64>,
    blocks_done: u64,
    is_uploaded: bool,
}

enum Job {
    Write(WriteJob),
    Native(NativeJob),
    Remove {
        slot: usize,
    },
    Rename {
        slot: usize,
    },
    /// Gets a file's status. `slot` is set if the path belongs to this client.
    Stat {
        path: String,
        slot: Option<usize>,
    },
    Read {
        path: String,
        slot: Option<usize>,
        status: FileStatus,
        index: u64,
        range: (u64, u64),
        reads_to_end: bool,
    },
    Evict {
        block: BlockId,
        worker: usize,
    },
}

struct ActiveJob {
    job: Job,
    operation: OperationId,
    /// Number of failed attempts at workers for the current step.
    worker_attempts: u32,
    in_flight: Option<DataRequest>,
}

enum SlotState {
    Absent,
    /// The path may or may not exist. The client removes it before it starts any other job.
    Dirty,
    Stored {
        file: i64,
        write: WriteMode,
        data: Bytes,
    },
}

/// A path that one client writes, and its expected state.
struct Slot {
    path: String,
    state: SlotState,
}

pub struct DataClient {
    /// Number of the current attempt. Events of earlier attempts are ignored.
    pub attempt: u64,
    master: usize,
    rng: Rng,
    active: Option<ActiveJob>,
    slots: Vec<Slot>,
    /// The paths that remain for the final reads, each with its slot if it belongs to this client.
    to_read: Vec<(String, Option<usize>)>,
}

struct ExpectedContent {
    data: Bytes,
    /// The workers that were sent any part of the data.
    workers: BTreeSet<usize>,
    /// Whether the data was on a failed disk, which may have held the only copy.
    may_be_lost: bool,
}

/// All data clients, and the expected contents of their files.
pub struct DataWorkload {
    pub clients: Vec<DataClient>,
    workers: usize,
    contents: BTreeMap<i64, ExpectedContent>,
    /// Every version of each path that is overwritten directly in the under store.
    outside_versions: BTreeMap<String, Vec<Bytes>>,
    rng: Rng,
    /// Whether clock drift is unbounded, so that deposed leaders may serve stale reads.
    allows_stale_reads: bool,
    is_native: bool,
    /// The first client reads only its own files, and writes them through. A file whose only copy is on a stalled disk
    /// rightly blocks its readers, and could otherwise occupy every client while progress is checked.
    has_independent_client: bool,
    in_final_reads: bool,
    /// Bytes that were read and verified.
    pub read_bytes: u64,
    pub written_files: u64,
}

/// Returns `length` pseudo-random bytes that are unique to `tag`.
fn generate_content(tag: u64, length: u64) -> Bytes {
    let rng = Rng::new(tag, "content");
    let mut bytes = BytesMut::new();
    while u64::try_from(bytes.len()).expect("the length fits") < length {
        bytes.extend_from_slice(&rng.next_u64().to_le_bytes());
    }
    bytes.truncate(usize::try_from(length).expect("the length fits"));
    bytes.freeze()
}

fn slice_clamped(data: &Bytes, from: u64, to: u64) -> Bytes {
    let index = |offset: u64| usize::try_from(offset).expect("the length fits").min(data.len());
    data.slice(index(from)..index(to))
}

fn block_of(file: i64, index: u64) -> BlockId {
    let file = FileId::from_wire(file).expect("the master returned a valid file id");
    file.container().block(index).expect("the block index is in range")
}

fn key_of(path: &str) -> &str {
    path.trim_start_matches('/')
}

/// Returns the other of a file's two names. Renames alternate between them.
fn other_name(path: &str) -> String {
    path.strip_suffix(RENAMED_SUFFIX).map_or_else(|| format!("{path}{RENAMED_SUFFIX}"), str::to_owned)
}

fn outside_path(number: usize) -> String {
    format!("/{DIRECTORY}/x{number}")
}

impl DataWorkload {
    pub fn new(plan: &Plan, under_store: &SimUnderStore) -> DataWorkload {
        let (seed, workers) = (plan.seed, plan.workers);
        let count = if workers == 0 { 0 } else { WRITERS + READERS };
        let client = |number: usize| {
            let names = if number < WRITERS { PATHS_PER_WRITER } else { 0 };
            let slot = |name| Slot { path: format!("/{DIRECTORY}/p{number}-{name}"), state: SlotState::Absent };
            DataClient {
                attempt: 0,
                master: number,
                rng: Rng::new(seed, &format!("porter {number}")),
                active: None,
                slots: (0..names).map(slot).collect(),
                to_read: Vec::new(),
            }
        };
        let mut workload = DataWorkload {
            clients: (0..count).map(client).collect(),
            workers,
            contents: BTreeMap::new(),
            outside_versions: BTreeMap::new(),
            rng: Rng::new(seed, "outside"),
            allows_stale_reads: plan.clocks == Clocks::Wild,
            is_native: plan.native,
            has_independent_client: plan.degraded,
            in_final_reads: false,
            read_bytes: 0,
            written_files: 0,
        };
        if workers > 0 {
            (0..OUTSIDE_PATHS).for_each(|number| workload.overwrite_outside(number, under_store));
            FOREIGN_KEYS.iter().for_each(|key| under_store.put(key, *key));
        }
        workload
    }

    /// Overwrites a random outside path directly in the under store.
    pub fn overwrite_random_outside(&mut self, under_store: &SimUnderStore) {
        let number = self.rng.index(OUTSIDE_PATHS);
        self.overwrite_outside(number, under_store);
    }

    /// Overwrites one outside path. Each version has a different length, by which readers identify it.
    fn overwrite_outside(&mut self, number: usize, under_store: &SimUnderStore) {
        let path = outside_path(number);
        let versions = self.outside_versions.entry(path.clone()).or_default();
        let count = u64::try_from(versions.len()).expect("the count fits");
        let length = 1_000 + 128 * self.rng.below(1_200) + count % 128;
        let data = generate_content(self.rng.next_u64(), length);
        versions.push(data.clone());
        under_store.put(key_of(&path), data);
    }

    /// Starts the next job of a client. Returns `false` if it has nothing to do.
    pub fn start_job(&mut self, client_index: usize) -> bool {
        let in_final_reads = self.in_final_reads;
        let client = &mut self.clients[client_index];
        if client.active.is_some() {
            return false;
        }
        let job = if let Some(slot) = client.slots.iter().position(|slot| matches!(slot.state, SlotState::Dirty)) {
            Job::Remove { slot }
        } else if in_final_reads {
            let Some((path, slot)) = client.to_read.pop() else { return false };
            Job::Stat { path, slot }
        } else {
            self.random_job(client_index)
        };
        let client = &mut self.clients[client_index];
        let operation = OperationId(client.rng.next_u128());
        client.active = Some(ActiveJob { job, operation, worker_attempts: 0, in_flight: None });
        true
    }

    fn random_job(&mut self, client_index: usize) -> Job {
        let paths: Vec<String> = (self.clients.iter().flat_map(|client| &client.slots).map(|slot| slot.path.clone()))
            .chain((0..OUTSIDE_PATHS).map(outside_path))
            .collect();
        let client = &mut self.clients[client_index];
        let is_independent = self.has_independent_client && client_index == 0;
        if client.slots.is_empty() || (client.rng.one_in(4) && !is_independent) {
            let path = client.rng.pick(&paths).clone();
            let slot = client.slots.iter().position(|slot| slot.path == path);
            return Job::Stat { path, slot };
        }
        let slot = client.rng.index(client.slots.len());
        if self.is_native && client.rng.one_in(2) {
            return Job::Native(NativeJob::random(client, slot));
        }
        let rng = &client.rng;
        match &mut client.slots[slot].state {
            state @ SlotState::Absent => {
                *state = SlotState::Dirty;
                let write = *rng.pick(&[WriteMode::MustCache, WriteMode::CacheThrough, WriteMode::AsyncThrough]);
                let write = if is_independent { WriteMode::CacheThrough } else { write };
                let length = if rng.one_in(12) { 0 } else { rng.below(LENGTH_MAX) };
                let data = generate_content(rng.next_u64(), length);
                Job::Write(WriteJob { slot, write, data, file: None, blocks_done: 0, is_uploaded: false })
            }
            SlotState::Stored { file, data, .. } if rng.one_in(3) && !data.is_empty() => {
                let blocks = u64::try_from(data.len()).expect("the length fits").div_ceil(BLOCK_BYTES);
                let (block, worker) = (block_of(*file, rng.below(blocks)), rng.index(self.workers));
                Job::Evict { block, worker }
            }
            SlotState::Stored { .. } if rng.one_in(4) => Job::Rename { slot },
            SlotState::Stored { .. } if rng.one_in(2) => {
                Job::Stat { path: client.slots[slot].path.clone(), slot: Some(slot) }
            }
            state @ (SlotState::Stored { .. } | SlotState::Dirty) => {
                *state = SlotState::Dirty;
                Job::Remove { slot }
            }
        }
    }

    /// Starts the next attempt of the current step. Returns the attempt's number, its request, and the master to use if
    /// the request is for a master.
    pub fn start_attempt(&mut self, client_index: usize, masters: usize) -> Option<(u64, DataRequest, usize)> {
        let workers = self.workers;
        let client = &mut self.clients[client_index];
        client.attempt += 1;
        if client.rng.one_in(6) {
            client.master = client.rng.index(masters);
        }
        let random_worker = client.rng.index(workers);
        let active = client.active.as_mut()?;
        let rng = &client.rng;
        let request = match &mut active.job {
            Job::Native(job) => job.request(&mut client.slots, &mut self.contents, random_worker, active.operation),
            Job::Write(writing) => {
                let path = client.slots[writing.slot].path.clone();
                let length = u64::try_from(writing.data.len()).expect("the length fits");
                match writing.file {
                    None => DataRequest::Master(MasterRequest::Create { path, write: writing.write }, active.operation),
                    Some(file) if writing.blocks_done * BLOCK_BYTES < length => {
                        let from = writing.blocks_done * BLOCK_BYTES;
                        let data = slice_clamped(&writing.data, from, from + BLOCK_BYTES);
                        if let Some(content) = self.contents.get_mut(&file) {
                            content.workers.insert(random_worker);
                        }
                        DataRequest::Worker(
                            random_worker,
                            WorkerRequest::Block { block: block_of(file, writing.blocks_done), data },
                        )
                    }
                    Some(_) if writing.write == WriteMode::CacheThrough && !writing.is_uploaded => {
                        let path = format!("{URI}/{}", key_of(&path));
                        DataRequest::Worker(random_worker, WorkerRequest::Store { path, data: writing.data.clone() })
                    }
                    Some(file) => {
                        let persist = writing.write == WriteMode::AsyncThrough;
                        DataRequest::Master(MasterRequest::Complete { path, file, length, persist }, active.operation)
                    }
                }
            }
            Job::Remove { slot } => {
                DataRequest::Master(MasterRequest::Remove { path: client.slots[*slot].path.clone() }, active.operation)
            }
            Job::Rename { slot } => {
                let from = client.slots[*slot].path.clone();
                let to = other_name(&from);
                DataRequest::Master(MasterRequest::Rename { from, to }, active.operation)
            }
            Job::Stat { path, .. } => {
                let reloads = path.contains('x') && rng.one_in(2);
                DataRequest::Master(MasterRequest::Status { path: path.clone(), reloads }, active.operation)
            }
            Job::Read { status, index, range, .. } => {
                let locations = usize::try_from(*index).ok().and_then(|index| status.locations.get(index));
                let usable_locations =
                    locations.filter(|locations| !locations.is_empty() && active.worker_attempts % 2 == 0);
                let worker = usable_locations.map_or(random_worker, |locations| *rng.pick(locations));
                let read =
                    WorkerRequest::Read { block: block_of(status.file, *index), offset: range.0, length: range.1 };
                DataRequest::Worker(worker, read)
            }
            Job::Evict { block, worker } => DataRequest::Worker(*worker, WorkerRequest::Evict { block: *block }),
        };
        active.in_flight = Some(request.clone());
        Some((client.attempt, request, client.master % masters))
    }

    /// Returns the master request of `attempt`, or `None` if that attempt was abandoned or went to a worker.
    pub fn master_request(&self, client_index: usize, attempt: u64) -> Option<(MasterRequest, OperationId)> {
        let client = &self.clients[client_index];
        match client.active.as_ref().filter(|_| client.attempt == attempt)?.in_flight.as_ref()? {
            DataRequest::Master(request, operation) => Some((request.clone(), *operation)),
            DataRequest::Worker(..) => None,
        }
    }

    /// Returns the worker request of `attempt`, or `None` if that attempt was abandoned or went to a master.
    pub fn worker_request(&self, client_index: usize, attempt: u64) -> Option<WorkerRequest> {
        let client = &self.clients[client_index];
        match client.active.as_ref().filter(|_| client.attempt == attempt)?.in_flight.as_ref()? {
            DataRequest::Worker(_, request) => Some(request.clone()),
            DataRequest::Master(..) => None,
        }
    }

    pub fn is_waiting_for_master(&self, client_index: usize, masters: usize, master: usize) -> bool {
        let client = &self.clients[client_index];
        let is_master_request = matches!(
            client.active.as_ref().and_then(|active| active.in_flight.as_ref()),
            Some(DataRequest::Master(..))
        );
        is_master_request && client.master % masters == master
    }

    pub fn is_waiting_for_worker(&self, client_index: usize, worker: usize) -> bool {
        let in_flight = self.clients[client_index].active.as_ref().and_then(|active| active.in_flight.as_ref());
        matches!(in_flight, Some(DataRequest::Worker(target, _)) if *target == worker)
    }

    /// Ends the current attempt. Returns the attempt number that identifies the backoff before the retry.
    pub fn abandon_attempt(&mut self, client_index: usize) -> u64 {
        let client = &mut self.clients[client_index];
        client.attempt += 1;
        if let Some(active) = &mut client.active
            && let Some(DataRequest::Master(..)) = active.in_flight.take()
        {
            client.master += 1;
        }
        client.attempt
    }

    /// Handles the reply to a client's current attempt.
    pub fn handle_reply(&mut self, client_index: usize, reply: Reply) -> Result<NextStep, Failure> {
        let client = &mut self.clients[client_index];
        let pause_us = 1_000 + client.rng.below(PAUSE_MAX_US);
        let Some(active) = &mut client.active else { return Ok(NextStep::Pause(pause_us)) };
        let request = active.in_flight.clone();
        // A corruption error is acceptable only for data that was on a failed disk.
        let file = match &active.job {
            Job::Read { status, .. } => Some(status.file),
            Job::Evict { block, .. } => Some(block.container().file().to_wire()),
            _ => None,
        };
        let content = file.and_then(|file| self.contents.get(&file));
        let may_be_lost = content.is_some_and(|content| content.may_be_lost);
        let reply = match reply {
            Reply::Damaged(message) if may_be_lost => Reply::Transient(message),
            Reply::Damaged(message) => Reply::Unexpected(message),
            reply => reply,
        };
        match (reply, &request) {
            (Reply::Unexpected(message), _) => {
                let message = format!("data client {client_index}: {} returned {message}", describe_request(&request));
                Err(Failure::new(Kind::Answer, message))
            }
            // Official clients do not retry a write to the under store, so the file is abandoned.
            (Reply::Transient(_), Some(DataRequest::Worker(_, WorkerRequest::Store { .. }))) => {
                Ok(self.abandon_step(client_index, pause_us))
            }
            (Reply::Transient(_), Some(DataRequest::Worker(..))) => {
                active.worker_attempts += 1;
                Ok(if active.worker_attempts < WORKER_ATTEMPTS_MAX {
                    NextStep::Retry
                } else {
                    self.abandon_step(client_index, pause_us)
                })
            }
            (Reply::Transient(_), _) => Ok(NextStep::Retry),
            (reply, _) => self.advance_job(client_index, reply, pause_us),
        }
    }

    /// Abandons the current step because no worker completed it, and schedules any cleanup.
    fn abandon_step(&mut self, client_index: usize, pause_us: u64) -> NextStep {
        let in_final_reads = self.in_final_reads;
        let client = &mut self.clients[client_index];
        let operation = OperationId(client.rng.next_u128());
        let Some(active) = client.active.take() else { return NextStep::Pause(pause_us) };
        let job = match active.job {
            Job::Write(writing) => Job::Remove { slot: writing.slot },
            Job::Native(job) => Job::Native(job.abandon()),
            // A final read starts over by fetching the block locations again.
            Job::Read { path, slot, .. } if in_final_reads => Job::Stat { path, slot },
            Job::Read { .. } | Job::Remove { .. } | Job::Rename { .. } | Job::Stat { .. } | Job::Evict { .. } => {
                return NextStep::Pause(pause_us);
            }
        };
        client.active = Some(ActiveJob { job, operation, worker_attempts: 0, in_flight: None });
        NextStep::Retry
    }

    fn advance_job(&mut self, client_index: usize, reply: Reply, pause_us: u64) -> Result<NextStep, Failure> {
        let client = &mut self.clients[client_index];
        let operation = OperationId(client.rng.next_u128());
        let Some(active) = client.active.take() else { return Ok(NextStep::Pause(pause_us)) };
        let next = match active.job {
            Job::Write(writing) => self.advance_write(client_index, writing, reply),
            Job::Native(job) => job.advance(&mut client.slots, &mut self.contents, &reply)?.map(Job::Native),
            Job::Remove { slot } => {
                self.clients[client_index].slots[slot].state = match reply {
                    // A failed overwrite of a cache-only file may have left its object behind that file.
                    Reply::Done if self.is_native => SlotState::Dirty,
                    Reply::Done | Reply::Refused(Refusal::NotFound) => SlotState::Absent,
                    _ => SlotState::Dirty,
                };
                None
            }
            Job::Rename { slot } => {
                self.check_rename(client_index, slot, &reply)?;
                None
            }
            Job::Stat { path, slot } => self.check_status(client_index, path, slot, reply)?,
            Job::Read { path, slot, status, index, range, reads_to_end } => {
                self.verify_read(&path, &status, index, range, reply)?;
                let more = (index + 1) * status.block_bytes < status.length;
                let length = status.length.saturating_sub((index + 1) * status.block_bytes).min(status.block_bytes);
                (reads_to_end && more).then_some(Job::Read {
                    path,
                    slot,
                    status,
                    index: index + 1,
                    range: (0, length),
                    reads_to_end,
                })
            }
            Job::Evict { .. } => None,
        };
        Ok(match next {
            Some(job) => {
                self.clients[client_index].active =
                    Some(ActiveJob { job, operation, worker_attempts: 0, in_flight: None });
                NextStep::Send
            }
            None => NextStep::Pause(pause_us),
        })
    }

    fn advance_write(&mut self, client_index: usize, mut writing: WriteJob, reply: Reply) -> Option<Job> {
        let length = u64::try_from(writing.data.len()).expect("the length fits");
        let remove = Some(Job::Remove { slot: writing.slot });
        match (writing.file, reply) {
            (None, Reply::Created(file)) => {
                let expected =
                    ExpectedContent { data: writing.data.clone(), workers: BTreeSet::new(), may_be_lost: false };
                self.contents.insert(file, expected);
                writing.file = Some(file);
                Some(Job::Write(writing))
            }
            (Some(_), Reply::Done) if writing.blocks_done * BLOCK_BYTES < length => {
                writing.blocks_done += 1;
                Some(Job::Write(writing))
            }
            (Some(_), Reply::Done) if writing.write == WriteMode::CacheThrough && !writing.is_uploaded => {
                writing.is_uploaded = true;
                Some(Job::Write(writing))
            }
            (Some(file), Reply::Done) => {
                self.written_files += 1;
                let state = SlotState::Stored { file, write: writing.write, data: writing.data };
                self.clients[client_index].slots[writing.slot].state = state;
                None
            }
            _ => remove,
        }
    }

    /// Checks the reply to a rename. No other client uses either name, so the only valid refusal is a conflict with a
    /// move that is still in progress.
    fn check_rename(&mut self, client_index: usize, slot: usize, reply: &Reply) -> Result<(), Failure> {
        let slot = &mut self.clients[client_index].slots[slot];
        match reply {
            Reply::Done => slot.path = other_name(&slot.path),
            Reply::Refused(Refusal::Precondition) => {}
            other => {
                let message = format!("data client {client_index}: renaming {} returned {other:?}", slot.path);
                return Err(Failure::new(Kind::NotLinearisable, message));
            }
        }
        Ok(())
    }

    /// Checks that a status agrees with the client's acknowledged writes, and returns a job that reads the file.
    fn check_status(
        &mut self,
        client_index: usize,
        path: String,
        slot: Option<usize>,
        reply: Reply,
    ) -> Result<Option<Job>, Failure> {
        if let Some(slot) = slot.filter(|_| self.in_final_reads || !self.allows_stale_reads)
            && let SlotState::Stored { file, .. } = &self.clients[client_index].slots[slot].state
        {
            let is_expected_file =
                matches!(&reply, Reply::FileStatus(status) if status.file == *file && status.complete);
            if !is_expected_file {
                let message = format!("data client {client_index} completed file {file} at {path}, but got {reply:?}");
                return Err(Failure::new(Kind::NotLinearisable, message));
            }
        }
        let Reply::FileStatus(status) = reply else { return Ok(None) };
        let is_readable = status.complete && status.length > 0;
        if !is_readable || (self.in_final_reads && self.may_be_lost(status.file)) {
            return Ok(None);
        }
        let rng = &self.clients[client_index].rng;
        let index = if self.in_final_reads { 0 } else { rng.below(status.length.div_ceil(status.block_bytes)) };
        let length = (status.length - index * status.block_bytes).min(status.block_bytes);
        let reads_to_end = self.in_final_reads || rng.one_in(2);
        let offset = if reads_to_end { 0 } else { rng.below(length) };
        let range = (offset, if reads_to_end { length } else { 1 + rng.below(length - offset) });
        Ok(Some(Job::Read { path, slot, status, index, range, reads_to_end }))
    }

    /// Compares the bytes that were read with those that were written.
    fn verify_read(
        &mut self,
        path: &str,
        status: &FileStatus,
        index: u64,
        range: (u64, u64),
        reply: Reply,
    ) -> Result<(), Failure> {
        let Reply::Content(bytes) = reply else { return Ok(()) };
        let by_length = || {
            let versions = self.outside_versions.get(path)?;
            versions.iter().find(|data| u64::try_from(data.len()) == Ok(status.length))
        };
        let written_data = self.contents.get(&status.file).map(|content| &content.data).or_else(by_length);
        let Some(data) = written_data else { return Ok(()) };
        let from = index * status.block_bytes + range.0;
        let expected = slice_clamped(data, from, from + range.1);
        if bytes == expected {
            self.read_bytes += u64::try_from(bytes.len()).expect("the length fits");
            return Ok(());
        }
        let first_difference = bytes.iter().zip(&expected).position(|(read, written)| read != written);
        let message = format!(
            "{} bytes at {from} of {path}, file {}, differ from the written data \
             ({} read, first difference at {first_difference:?})",
            expected.len(),
            status.file,
            bytes.len()
        );
        Err(Failure::new(Kind::Content, message))
    }

    /// Records that a worker's disk failed. It may have held the only copy of any data that was sent to it.
    pub fn record_disk_loss(&mut self, worker: usize) {
        self.contents.values_mut().filter(|content| content.workers.contains(&worker)).for_each(|content| {
            content.may_be_lost = true;
        });
    }

    /// Starts the final reads, which verify every file once more.
    pub fn start_final_reads(&mut self) {
        self.in_final_reads = true;
        for client in &mut self.clients {
            let stored =
                client.slots.iter().enumerate().filter(|(_, slot)| matches!(slot.state, SlotState::Stored { .. }));
            client.to_read = stored.map(|(slot_index, slot)| (slot.path.clone(), Some(slot_index))).collect();
        }
        if let Some(client) = self.clients.last_mut() {
            client.to_read = (0..OUTSIDE_PATHS).map(|number| (outside_path(number), None)).collect();
        }
    }

    pub fn has_read_all(&self) -> bool {
        self.clients.iter().all(|client| client.to_read.is_empty() && client.active.is_none())
    }

    /// Returns whether a client has a path in an unknown state, which it must remove before it stops.
    pub fn needs_cleanup(&self, client_index: usize) -> bool {
        self.clients[client_index].slots.iter().any(|slot| matches!(slot.state, SlotState::Dirty))
    }

    /// Describes the jobs that are still running and the files that are not persisted yet.
    pub fn recovery_blockers(&self, under_store: &SimUnderStore) -> Vec<String> {
        let mut blockers = Vec::new();
        for (client_index, client) in self.clients.iter().enumerate() {
            if let Some(active) = &client.active {
                blockers.push(format!("data client {client_index} waits for {}", describe_request(&active.in_flight)));
            } else if self.needs_cleanup(client_index) {
                blockers.push(format!("data client {client_index} has a pending delete"));
            }
        }
        for slot in self.clients.iter().flat_map(|client| &client.slots) {
            if let SlotState::Stored { file, write: WriteMode::AsyncThrough, .. } = &slot.state
                && !self.may_be_lost(*file)
                && under_store.content(key_of(&slot.path)).is_none()
            {
                blockers.push(format!("{} is not persisted", slot.path));
            }
        }
        blockers
    }

    fn may_be_lost(&self, file: i64) -> bool {
        self.contents.get(&file).is_some_and(|content| content.may_be_lost)
    }

    /// Checks an object version that was just removed. The cluster must not remove an object that another program
    /// wrote, or the object of a file that its client is neither renaming nor removing.
    pub fn check_removal(&self, removal: &RemovedVersion, under_store: &SimUnderStore) -> Result<(), Failure> {
        let is_foreign =
            is_foreign(&removal.key) || self.outside_versions.keys().any(|path| key_of(path) == removal.key);
        let is_being_changed = |client: &DataClient, slot: usize| {
            let job = client.active.as_ref().map(|active| &active.job);
            matches!(job, Some(Job::Rename { slot: slot_index } | Job::Remove { slot: slot_index }) if *slot_index == slot)
                || matches!(job, Some(Job::Native(job)) if job.renames(slot))
        };
        let must_keep = |client: &DataClient| {
            client.slots.iter().enumerate().any(|(slot_index, slot)| {
                let SlotState::Stored { data, .. } = &slot.state else { return false };
                let is_slot_content = key_of(&slot.path) == removal.key && removal.content.as_ref() == Some(data);
                is_slot_content
                    && !is_being_changed(client, slot_index)
                    && under_store.content(&removal.key).as_ref() != Some(data)
            })
        };
        if is_foreign || self.clients.iter().any(must_keep) {
            let message =
                format!("{:?} removed {} of {} without a request", removal.verb, removal.version, removal.key);
            return Err(Failure::new(Kind::Store, message));
        }
        Ok(())
    }

    /// Checks at the end of a run that the under store holds the acknowledged files and nothing else.
    pub fn check_store(&self, under_store: &SimUnderStore) -> Result<(), Failure> {
        if self.clients.is_empty() {
            return Ok(());
        }
        if let Some(key) = FOREIGN_KEYS.iter().find(|key| under_store.content(key).as_deref() != Some(key.as_bytes())) {
            return Err(Failure::new(Kind::Store, format!("the external object {key} was modified")));
        }
        let mut expected: BTreeSet<String> = FOREIGN_KEYS.iter().map(|key| (*key).to_owned()).collect();
        for slot in self.clients.iter().flat_map(|client| &client.slots) {
            let key = key_of(&slot.path);
            let stored = under_store.content(key);
            let is_correct = match (&slot.state, &stored) {
                (
                    SlotState::Stored { write: WriteMode::MustCache, .. } | SlotState::Absent | SlotState::Dirty,
                    stored,
                ) => stored.is_none(),
                (SlotState::Stored { data, .. }, Some(stored)) => data == stored,
                (SlotState::Stored { file, write, .. }, None) => {
                    *write == WriteMode::AsyncThrough && self.may_be_lost(*file)
                }
            };
            if !is_correct {
                let wanted = match &slot.state {
                    SlotState::Absent | SlotState::Dirty => "nothing".to_owned(),
                    SlotState::Stored { file, write, data } => format!("{write:?} file {file} of {} bytes", data.len()),
                };
                let message =
                    format!("at {key} the store holds {:?} bytes, not {wanted}", stored.map(|stored| stored.len()));
                return Err(Failure::new(Kind::Store, message));
            }
            expected.insert(key.to_owned());
        }
        expected.extend(self.outside_versions.keys().map(|path| key_of(path).to_owned()));
        let unexpected: Vec<String> =
            under_store.keys().into_iter().filter(|key| is_data_key(key) && !expected.contains(key)).collect();
        if unexpected.iter().any(|key| !key.ends_with('/')) {
            return Err(Failure::new(
                Kind::Store,
                format!("the store has unexpected objects: {}", unexpected.join(", ")),
            ));
        }
        Ok(())
    }
}

/// Returns whether `key` belongs to the data workload, including its foreign objects.
pub fn is_data_key(key: &str) -> bool {
    is_foreign(key) || key.strip_prefix(DIRECTORY).is_some_and(|rest| rest.starts_with('/'))
}

fn is_foreign(key: &str) -> bool {
    FOREIGN_KEYS.contains(&key)
}

fn describe_request(request: &Option<DataRequest>) -> String {
    match request {
        None => "its next retry".to_owned(),
        Some(DataRequest::Master(request, _)) => format!("{request:?}"),
        Some(DataRequest::Worker(worker, request)) => format!("{} of worker {}", request.describe(), worker + 1),
    }
}

impl WorkerRequest {
    /// Describes the request without its payload.
    pub fn describe(&self) -> String {
        match self {
            WorkerRequest::Block { block, data } => format!("a write of {} bytes to {block}", data.len()),
            WorkerRequest::Store { path, data } => format!("a write of {} bytes to {path}", data.len()),
            WorkerRequest::Read { block, offset, length } => format!("{length} bytes at {offset} of {block}"),
            WorkerRequest::Evict { block } => format!("an eviction of {block}"),
        }
    }
}

/// Performs one attempt at one master.
pub async fn perform(
    fs: Service,
    native: Operations,
    request: MasterRequest,
    operation: OperationId,
) -> Result<Reply, Status> {
    let common = || {
        Some(FileSystemMasterCommonPOptions {
            operation_id: Some(proto::convert::operation_id::to_wire(operation)),
            ..Default::default()
        })
    };
    match request {
        MasterRequest::Native(request) => request.perform(&native, operation).await,
        MasterRequest::Create { path, write } => {
            let kind = match write {
                WriteMode::MustCache => WritePType::MustCache,
                WriteMode::CacheThrough => WritePType::CacheThrough,
                WriteMode::AsyncThrough => WritePType::AsyncThrough,
            };
            let options = CreateFilePOptions {
                recursive: Some(true),
                block_size_bytes: Some(i64::try_from(BLOCK_BYTES).expect("the value fits")),
                write_type: Some(i32::from(kind)),
                common_options: common(),
                ..Default::default()
            };
            let request = CreateFilePRequest { path: Some(path), options: Some(options) };
            let response = fs.create_file(root_request(request)).await?.into_inner();
            Ok(Reply::Created(response.file_info.and_then(|info| info.file_id).unwrap_or_default()))
        }
        MasterRequest::Complete { path, file, length, persist } => {
            let options = CompleteFilePOptions {
                ufs_length: Some(i64::try_from(length).expect("the length fits")),
                async_persist_options: persist.then(ScheduleAsyncPersistencePOptions::default),
                common_options: common(),
                ..Default::default()
            };
            let request = CompleteFilePRequest { path: Some(path), options: Some(options), inode_id: Some(file) };
            fs.complete_file(root_request(request)).await?;
            Ok(Reply::Done)
        }
        MasterRequest::Remove { path } => {
            let options = DeletePOptions { common_options: common(), ..Default::default() };
            fs.remove(root_request(DeletePRequest { path: Some(path), options: Some(options) })).await?;
            Ok(Reply::Done)
        }
        MasterRequest::Rename { from, to } => {
            let options = RenamePOptions { common_options: common(), ..Default::default() };
            let request = RenamePRequest { path: Some(from), dst_path: Some(to), options: Some(options) };
            fs.rename(root_request(request)).await?;
            Ok(Reply::Done)
        }
        MasterRequest::Status { path, reloads } => {
            let load_type = if reloads { LoadMetadataPType::Always } else { LoadMetadataPType::Once };
            let options = GetStatusPOptions { load_metadata_type: Some(i32::from(load_type)), ..Default::default() };
            let request = GetStatusPRequest { path: Some(path), options: Some(options), ..Default::default() };
            let response = fs.get_status(root_request(request)).await?.into_inner();
            Ok(Reply::FileStatus(parse_status(response.file_info.unwrap_or_default())))
        }
    }
}

fn parse_status(info: FileInfo) -> FileStatus {
    let worker_index = |host: &str| host.strip_prefix("worker-")?.parse::<usize>().ok()?.checked_sub(1);
    let hosts = |block: &proto::grpc::BlockInfo| {
        let hosts = block.locations.iter().filter_map(|location| location.worker_address.as_ref()?.host.as_deref());
        hosts.filter_map(worker_index).collect()
    };
    let blocks = info.file_block_infos.iter().filter_map(|entry| entry.block_info.as_ref());
    FileStatus {
        file: info.file_id.unwrap_or_default(),
        length: info.length.and_then(|length| u64::try_from(length).ok()).unwrap_or_default(),
        block_bytes: info.block_size_bytes.and_then(|bytes| u64::try_from(bytes).ok()).unwrap_or_default().max(1),
        complete: info.completed.unwrap_or_default(),
        locations: blocks.map(hosts).collect(),
    }
}
