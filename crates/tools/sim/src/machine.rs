//! One master's machine: clocks, disks, and the process while it runs.

use crate::Plan;
use crate::bug::Bug;
use crate::calls::{BatchService, Response, Service};
use crate::data_clients::Reply;
use crate::master_dirs::{JOURNAL_DIR, MasterDirs};
use crate::metastore::{DigestStore, FileDisk};
use crate::rng::Rng;
use crate::snapshot_fetch::SnapshotFetch;
use crate::time::{CachedClock, MachineClock, Timeline};
use crate::under_store::SimUnderStore;
use futures::future::BoxFuture;
use journal::disk::SimDisk;
use journal::{AppendBatch, HardState, JournalLog, MemberId, ResetPoint, SegmentLog, SegmentOptions};
use master::core::{Now, TaskId};
use master::harness::Backup;
use master::harness::{Harness, InstallError, Installer, Parts, Snapshot};
use master::{ExpiryConfig, GroupConfig, MasterConfig, WalkConfig};
use meta::Audit;
use proto::internal::CheckpointResponse;
use rpc::{ClusterKey, NativeService};
use std::collections::BTreeSet;
use std::fmt;
use std::path::Path;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use store::{CacheConfig, Eviction, HeapStore};
use types::{Clock, ClusterId, Entropy, FreshnessPolicy, LogIndex, Term};

/// The cluster id that the group's logs and metastores are formatted with.
const CLUSTER_ID: ClusterId = ClusterId(7);
const SEGMENT_OPTIONS: SegmentOptions = SegmentOptions { segment_bytes: 32 << 10 };
/// The election timeout and heartbeat interval are the product's defaults.
const ELECTION_TIMEOUT: Duration = Duration::from_millis(500);
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(100);
/// Committed entries between flushes of the metastore. The number is small so that logs are purged often.
const CHECKPOINT_ENTRIES: u64 = 40;
/// Entries retained for lagging members when the membership changes. The number is small so that snapshots are sent.
const RETAINED_ENTRIES: u64 = 30;
/// Idle time after which metadata expires. Clients normally use every inode more often than this.
const EXPIRY_AGE: Duration = Duration::from_secs(2);
/// The expiry age with [`Plan::forgets`], which is shorter than the time between uses.
const SHORT_EXPIRY_AGE: Duration = Duration::from_millis(100);
/// Interval between the walks that look for expired metadata.
const WALK_INTERVAL: Duration = Duration::from_millis(500);
/// Part of the start-up error of a master that was removed from the group.
const REMOVED_MESSAGE: &str = "was removed from the group";
const SHORT_JOURNAL_MESSAGE: &str = "committed entries are missing from the journal";
/// The id of a master that has not joined the group yet.
const NO_MEMBER: MemberId = MemberId(0);

fn journal_dir() -> &'static Path {
    Path::new(JOURNAL_DIR)
}

/// A future that a master process runs alongside its core.
pub enum Work {
    Call {
        client: usize,
        attempt: u64,
        response: CallFuture,
    },
    Job {
        id: TaskId,
        result: master::harness::TaskFuture,
    },
    DataCall {
        data_client: usize,
        attempt: u64,
        response: DataCallFuture,
    },
    WorkerCall {
        call: Option<crate::world::WorkerCallId>,
        response: WorkerCallFuture,
        /// Whether this is a poll for tasks, which a worker keeps open even in an idle cluster.
        is_poll: bool,
    },
    /// A request from a native client.
    NativeCall {
        request_id: u64,
        response: BoxFuture<'static, Result<Vec<u8>, tonic::Status>>,
    },
    /// A call whose caller watches the state instead of the response.
    Detached(BoxFuture<'static, ()>),
    /// An under-store task whose result is ignored. See [`Bug::CollectorLate`].
    LateTask {
        result: master::harness::TaskFuture,
    },
}

pub type DataCallFuture = Pin<Box<dyn Future<Output = Result<Reply, tonic::Status>>>>;
pub type WorkerCallFuture =
    Pin<Box<dyn Future<Output = Result<worker::harness::CollectedResponse, tonic::Status>> + Send>>;
pub type CallFuture = Pin<Box<dyn Future<Output = Result<Response, tonic::Status>>>>;

/// One run of a master process.
pub struct Process {
    pub harness: Harness,
    pub log: SegmentLog<SimDisk>,
    pub fs: Service,
    pub batches: BatchService,
    /// The service for native clients.
    pub native_service: NativeService,
    pub metastore: Arc<DigestStore>,
    pub work: Vec<Work>,
    pub background: BoxFuture<'static, ()>,
    pub applied: LogIndex,
    /// The peers that have connected and advertised their status.
    pub known_peers: BTreeSet<MemberId>,
    /// The snapshot download in progress.
    pub snapshot_fetch: Option<SnapshotFetch>,
    /// The checkpoints that other masters may download.
    pub checkpoints: Vec<CheckpointResponse>,
    /// The progress of the online audit.
    pub audit: Audit,
    cached_clock: Option<Arc<CachedClock>>,
}

pub struct Machine {
    /// The member id, or `NO_MEMBER` until the master joins the group.
    pub id: MemberId,
    /// The member id that the machine had before its disks were replaced.
    pub previous_id: Option<MemberId>,
    /// The address at which peers reach the machine. It does not change with the member id.
    pub address: String,
    pub clock: Arc<MachineClock>,
    pub dirs: MasterDirs,
    /// Incremented at each start and stop, so that events for an earlier process can be ignored.
    pub run_id: u64,
    pub process: Option<Process>,
    /// Whether the process is suspended.
    pub is_paused: bool,
    pub fsync_ms: u64,
    /// No sync completes before this time.
    pub stalled_until_us: u64,
    /// Whether a bit of the log was flipped.
    pub is_corrupt: bool,
    /// Whether the master refused its log and stays down.
    pub is_lost: bool,
    /// Whether the operator wants this machine in the group.
    pub is_wanted: bool,
    /// The earliest time at which the operator acts on this machine.
    pub operator_due_us: u64,
    /// The log state that was reported to the core as durable.
    durable: DurableState,
    /// The last index of a snapshot that is being installed.
    installing: Option<LogIndex>,
    bug: Option<Bug>,
    retained_entries: u64,
    expiry_age: Duration,
    /// Whether unused metadata expires.
    pub expires: bool,
    /// The policy of the root store.
    pub freshness: FreshnessPolicy,
}

/// The log state that must survive any crash.
#[derive(Clone, Copy, Default, Debug)]
struct DurableState {
    state: HardState,
    last: LogIndex,
    /// Whether a later batch has been written but not acknowledged. It may have replaced entries.
    has_pending_batch: bool,
}

/// The reason why a master failed to start.
pub enum StartError {
    /// An injected disk fault.
    Disk(String),
    /// The log rejected its files.
    Log(journal::Error),
    /// The log lacks data that was reported as durable.
    LostDurableData(String),
    /// The master rejected some other part of its state.
    Refused(String),
}

impl StartError {
    /// Returns whether a flipped bit in the log can explain the error. The error must then report the damage and name
    /// the file. The exception is a corrupt last batch: it looks like a torn write that was never acknowledged, so it
    /// is truncated and its contents are lost.
    pub fn is_corruption(&self) -> bool {
        match self {
            StartError::Log(journal::Error::Damaged { .. } | journal::Error::CutRefused { .. }) => true,
            StartError::LostDurableData(_) => true,
            // The metastore had already applied the truncated batch.
            StartError::Refused(reason) => reason.contains(SHORT_JOURNAL_MESSAGE),
            StartError::Log(_) | StartError::Disk(_) => false,
        }
    }

    /// Returns whether the master refused to start because it was removed from the group.
    pub fn is_removal(&self) -> bool {
        matches!(self, StartError::Refused(reason) if reason.contains(REMOVED_MESSAGE))
    }
}

impl fmt::Display for StartError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            StartError::Log(err) => f.write_str(&types::sentence(err)),
            StartError::Disk(reason) | StartError::LostDurableData(reason) | StartError::Refused(reason) => {
                f.write_str(reason)
            }
        }
    }
}

impl Machine {
    pub fn new(id: u64, timeline: &Timeline, drift: i64, plan: &Plan) -> Machine {
        let dirs = formatted_dirs(plan.bug);
        let clock = Arc::new(MachineClock::new(timeline.clone(), drift));
        Machine {
            id: MemberId(id),
            previous_id: None,
            address: address(id),
            clock,
            dirs,
            run_id: 0,
            process: None,
            is_paused: false,
            fsync_ms: 0,
            stalled_until_us: 0,
            is_corrupt: false,
            is_lost: false,
            is_wanted: true,
            operator_due_us: 0,
            durable: DurableState::default(),
            installing: None,
            bug: plan.bug,
            retained_entries: if plan.changes { RETAINED_ENTRIES } else { u64::MAX },
            expiry_age: if plan.forgets { SHORT_EXPIRY_AGE } else { EXPIRY_AGE },
            // Expiry is off with an injected bug, so that the bug's effect is observed in isolation.
            expires: plan.bug.is_none(),
            // The bound is short, so that rechecks and renewals overlap with faults.
            freshness: if plan.bug.is_none() && plan.seed % 2 == 1 {
                FreshnessPolicy::WithinMs(1_500)
            } else {
                FreshnessPolicy::Unset
            },
        }
    }

    /// Replaces the disks with empty ones that are formatted to join a group.
    pub fn replace_disks(&mut self) {
        self.process = None;
        self.run_id += 1;
        self.is_paused = false;
        self.previous_id = Some(self.id).filter(|id| *id != NO_MEMBER).or(self.previous_id);
        self.id = NO_MEMBER;
        self.dirs = formatted_dirs(self.bug);
        (self.durable, self.installing, self.is_corrupt) = (DurableState::default(), None, false);
        self.clock.reboot();
    }

    /// Replaces the disks of a single master with ones that were restored from a backup.
    pub fn restore(&mut self, backup: &Backup) -> Result<(), String> {
        (self.dirs, self.durable) = (formatted_dirs(self.bug), DurableState::default());
        let state =
            HeapStore::open(Arc::new(self.dirs.metastore.clone()), CLUSTER_ID).map_err(|error| error.to_string())?;
        let after = backup.restore_into(&state, self.clock.unix()).map_err(|error| error.to_string())?;
        let hard_state = HardState { term: backup.term, ..HardState::default() };
        let start = ResetPoint { after, after_term: backup.term, hard_state, generation: 100 };
        SegmentLog::reset(&self.dirs.log, journal_dir(), CLUSTER_ID, SEGMENT_OPTIONS, start)
            .map_err(|error| types::sentence(&error))
    }

    /// Returns a spare machine with empty disks, which the operator does not want in the group yet.
    pub fn spare(id: u64, timeline: &Timeline, drift: i64, plan: &Plan) -> Machine {
        Machine { id: NO_MEMBER, is_wanted: false, ..Machine::new(id, timeline, drift, plan) }
    }

    /// Switches off a removed member and erases its disks.
    pub fn retire(&mut self) {
        self.replace_disks();
        self.previous_id = None;
    }

    /// Returns whether the machine has no member id, because it is waiting to join or is a spare.
    pub fn is_unassigned(&self) -> bool {
        self.id == NO_MEMBER
    }

    fn installer(&self) -> Installer<MasterDirs> {
        Installer { files: self.dirs.clone(), cluster: CLUSTER_ID, options: SEGMENT_OPTIONS }
    }

    /// Records a downloaded snapshot, so that the next start installs it.
    pub fn begin_install(&mut self, snapshot: &Snapshot) -> Result<(), String> {
        self.installer().begin(snapshot).map_err(|err| types::sentence(&err))?;
        self.installing = Some(snapshot.index);
        Ok(())
    }

    /// Runs the installation step of a start with a power failure at a random point. The step may finish first.
    pub fn install_with_power_failure(&mut self, rng: &Rng) -> Result<(), StartError> {
        let log = &self.dirs.log;
        self.dirs.metastore.cut_power_after(rng.below(24));
        log.stop_at(log.changes() + 1 + rng.below(12));
        let result = self.finish_install();
        self.dirs.metastore.restore_power();
        self.dirs.log.stop_at(u64::MAX);
        result
    }

    /// Finishes any pending snapshot installation, as a start does before it opens the log and the metastore.
    fn finish_install(&self) -> Result<(), StartError> {
        let installer = self.installer();
        let result = installer.finish().and_then(|_| installer.sweep());
        result.map_err(|err| match err {
            InstallError::Io { .. } | InstallError::Journal(journal::Error::Io { .. }) => {
                StartError::Disk(types::sentence(&err))
            }
            InstallError::Journal(err) => StartError::Log(err),
            InstallError::Damaged { .. } | InstallError::Incomplete { .. } => {
                StartError::Refused(types::sentence(&err))
            }
        })
    }

    pub fn now(&self) -> Now {
        Now { unix: self.clock.unix(), mono: self.clock.monotonic() }
    }

    pub fn start(
        &mut self,
        masters: u64,
        under_store: &SimUnderStore,
        key: &Arc<ClusterKey>,
        rng: Rng,
    ) -> Result<(), StartError> {
        self.finish_install()?;
        let opened = SegmentLog::open(self.dirs.log.clone(), journal_dir(), Some(CLUSTER_ID), SEGMENT_OPTIONS);
        let (log, recovered) = opened.map_err(|err| match err {
            journal::Error::Io { .. } => StartError::Disk(types::sentence(&err)),
            err => StartError::Log(err),
        })?;
        let refused = StartError::Refused;
        if self.installing.is_some_and(|index| recovered.first().0 == index.0 + 1) {
            // The installation has reset the log to start after the snapshot.
            self.durable.last = recovered.last();
        }
        self.durable.check(recovered.hard_state, recovered.last()).map_err(StartError::LostDurableData)?;
        let heap = HeapStore::open(Arc::new(self.dirs.metastore.clone()), CLUSTER_ID)
            .map_err(|err| refused(err.to_string()))?;
        let metastore = DigestStore::new(heap, self.bug, Rng::new(rng.next_u64(), "database"));
        let metastore = Arc::new(metastore.map_err(|err| refused(err.to_string()))?);
        let cached_clock = (self.bug == Some(Bug::StaleLease)).then(|| Arc::new(CachedClock::new(self.clock.clone())));
        let clock: Arc<dyn Clock> = match &cached_clock {
            Some(cached) => cached.clone(),
            None => self.clock.clone(),
        };
        let parts = Parts {
            config: self.config(masters),
            own: self.id,
            recovered,
            log: log.reader(),
            state: metastore.clone(),
            under: Arc::new(under_store.seen_from(&self.address)),
            key: key.clone(),
            clock,
            entropy: Arc::new(rng),
        };
        let harness = Harness::open(parts).map_err(|err| refused(err.to_string()))?;
        metastore.mark_started();
        self.installing = None;
        let (fs, batches, applied) = (harness.file_system(), harness.batches(), harness.applied());
        let native_service = harness.calls(NativeService::without_identity());
        self.run_id += 1;
        self.process = Some(Process {
            background: harness.background(),
            harness,
            log,
            fs,
            batches,
            native_service,
            metastore,
            work: Vec::new(),
            applied,
            known_peers: BTreeSet::new(),
            snapshot_fetch: None,
            checkpoints: Vec::new(),
            audit: Audit::default(),
            cached_clock,
        });
        Ok(())
    }

    /// Kills the process. Its unsynced writes survive, because the machine stays up.
    pub fn kill(&mut self) {
        self.process = None;
        self.dirs.log.kill_process();
        self.run_id += 1;
        self.is_paused = false;
    }

    /// Cuts the power, which loses a random part of the unsynced writes. `flushing` is whether a metastore flush was in
    /// progress.
    pub fn cut_power(&mut self, rng: &Rng, flushing: bool) {
        let process = self.process.take();
        let [metastore, others @ ..] = self.dirs.file_disks();
        metastore.crash(rng, || {
            if let Some(process) = &process
                && flushing
            {
                // The result is ignored: the flush affects the disk's contents, but the core never learns of it.
                let _ = process.harness.flush();
            }
        });
        drop(process);
        others.into_iter().for_each(|dir| dir.undo_unsynced_removals(rng));
        self.dirs.log.crash(rng.next_u64());
        self.clock.reboot();
        self.run_id += 1;
        self.is_paused = false;
    }

    /// Flips one bit in the log's files, and describes its position.
    pub fn corrupt_log(&mut self, rng: &Rng) -> String {
        self.is_corrupt = true;
        let location = self.dirs.log.flip_random_bit(journal_dir(), rng.next_u64());
        location.map_or_else(|| "nowhere".to_owned(), |(path, offset)| format!("byte {offset} of {}", path.display()))
    }

    /// Returns whether the master is running and has durably stored the log up to the entry at `index` with `term`.
    pub fn has_durable_entry(&self, index: LogIndex, term: Term) -> bool {
        let actual_term = self.process.as_ref().and_then(|process| process.harness.term_at(index));
        actual_term == Some(term) && self.durable.last >= index && !self.durable.has_pending_batch
    }

    /// Returns the commit index that is durable on this machine.
    pub fn committed(&self) -> LogIndex {
        self.durable.state.commit
    }

    /// Records that a batch was reported to the core as durable.
    pub fn mark_durable(&mut self, state: HardState, last: Option<LogIndex>) {
        self.durable.state = state;
        self.durable.last = last.unwrap_or(self.durable.last);
        self.durable.has_pending_batch = false;
    }

    fn config(&self, masters: u64) -> MasterConfig {
        let group = GroupConfig {
            members: (1..=masters).map(address).collect(),
            own: self.address.clone(),
            listen: "127.0.0.1:9202".parse().expect("a valid socket address"),
            election_timeout: ELECTION_TIMEOUT,
            heartbeat: HEARTBEAT_INTERVAL,
            retained_entries: self.retained_entries,
            snapshot_bandwidth: None,
            priority: 0,
            recover: false,
        };
        let config = MasterConfig::for_tests();
        // A cache would retain the fields that this bug erases, and so hide the bug.
        let disables_cache = self.bug == Some(Bug::LoadResurrects);
        let cache = if disables_cache { CacheConfig::of_bytes(0) } else { self.cache() };
        let walk = Some(WalkConfig { per_second: 10_000, every: WALK_INTERVAL });
        let expiry = self.expires.then_some(ExpiryConfig { unused: self.expiry_age, per_second: 1_000 });
        MasterConfig {
            group: Some(group),
            checkpoint_entries: CHECKPOINT_ENTRIES,
            cache,
            walk,
            expiry,
            root_freshness: self.freshness,
            system_groups: false,
            ..config
        }
    }

    /// Returns a different cache configuration for each run of the process. Most are far too small, to prove that
    /// eviction does not affect results.
    fn cache(&self) -> CacheConfig {
        let variant = usize::try_from(self.run_id.wrapping_add(self.id.0) % 12).expect("the value fits");
        let entries = [1, 7, 100, usize::MAX][variant % 4];
        CacheConfig { entries, bytes: 1 << 20, eviction: Eviction::ALL[variant % 3] }
    }

    /// Appends a batch to the log without syncing it.
    pub fn append(&mut self, batch: &AppendBatch) -> Result<(), String> {
        let Some(process) = &mut self.process else { return Ok(()) };
        let mut batch = batch.clone();
        self.durable.has_pending_batch = true;
        if self.bug == Some(Bug::VoteForgotten) {
            batch.hard_state.vote = None;
        }
        process.log.append(&batch).map_err(|err| types::sentence(&err))
    }
}

impl DurableState {
    fn check(&self, recovered: HardState, last: LogIndex) -> Result<(), String> {
        let DurableState { state, last: durable_last, has_pending_batch } = *self;
        if recovered.term < state.term
            || (recovered.term == state.term && state.vote.is_some() && recovered.vote != state.vote)
        {
            return Err(format!("its log has {recovered:?}, but {state:?} was reported durable"));
        }
        if last < durable_last && !has_pending_batch {
            return Err(format!("its log ends at {last}, but entries up to {durable_last} were reported durable"));
        }
        Ok(())
    }
}

impl Process {
    /// Refreshes the cached clock of [`Bug::StaleLease`]. This happens only before a turn of the core.
    pub fn refresh_clock(&self) {
        if let Some(clock) = &self.cached_clock {
            clock.refresh();
        }
    }

    /// Runs the log's maintenance between batches. A step that fails is retried later.
    pub fn prepare_log(&mut self) {
        while self.log.wants_preparing() && self.log.prepare().unwrap_or(false) {}
    }
}

/// Returns the peer address of the machine with this number.
fn address(number: u64) -> String {
    format!("master-{number}:9202")
}

/// Returns new, formatted disks.
fn formatted_dirs(bug: Option<Bug>) -> MasterDirs {
    let dirs = MasterDirs::new(SimDisk::new(), FileDisk::new(bug));
    SegmentLog::format(&dirs.log, journal_dir(), CLUSTER_ID, SEGMENT_OPTIONS, false)
        .expect("an empty disk can be formatted");
    HeapStore::format(&dirs.metastore, CLUSTER_ID).expect("an empty disk can be formatted");
    dirs
}
