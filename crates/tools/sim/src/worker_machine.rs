//! One worker's machine: clocks, a disk, and the process while it runs.

use crate::block_disk::BlockDisk;
use crate::outbox::{Destination, Outbox, ResponseSender};
use crate::rng::Rng;
use crate::time::{MachineClock, Timeline};
use crate::under_store::{SimUnderStore, StaleReadStore};
use crate::{Bug, world::Requester};
use rpc::WorkerToken;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use types::{Clock, Monotonic, Ordinal};
use ufs::UnderStore;
use worker::harness::{Harness, MountFacts, PendingResponse, Ways, WorkerConfig};
use worker::{DirectoryConfig, Env, Medium, Watermarks};

/// The cache quota. It is small so that blocks are evicted.
const QUOTA_BYTES: u64 = 1 << 20;
pub const RPC_PORT: u16 = 29_999;
const MASTER_PORT: u16 = 19_998;

/// A request that the worker is serving, and its sender.
pub struct ActiveRequest {
    pub requester: Requester,
    pub response: PendingResponse,
}

/// One run of a worker process.
pub struct WorkerProcess {
    pub harness: Harness,
    started_at: Monotonic,
    pub outbox: Outbox,
    pub active_requests: Vec<ActiveRequest>,
    /// The worker's outstanding requests, by request id.
    pub outstanding: BTreeMap<u64, (Destination, ResponseSender)>,
}

pub struct WorkerMachine {
    pub name: String,
    pub clock: Arc<MachineClock>,
    pub disk: BlockDisk,
    /// Incremented at each start and stop, so that events for an earlier process can be ignored.
    pub run_id: u64,
    pub process: Option<WorkerProcess>,
    /// Whether the process is suspended.
    pub is_paused: bool,
    /// Number of active faults that partition the worker.
    pub isolated: u32,
    /// A master to which the worker's requests are dropped.
    pub drops_requests_to: Option<usize>,
    /// A master whose responses to the worker are dropped.
    pub drops_responses_from: Option<usize>,
    pub slow_link_ms: u64,
    /// Whether the disk is failing or full.
    pub is_failing: bool,
    /// Whether disk reads fail.
    pub fails_reads: bool,
    /// Whether a bit on the disk was flipped.
    pub is_corrupt: bool,
}

impl WorkerMachine {
    /// Creates a machine whose clock runs `drift` parts per thousand faster than true time.
    pub fn new(number: usize, timeline: &Timeline, drift: i64) -> WorkerMachine {
        WorkerMachine {
            name: format!("worker-{number}"),
            clock: Arc::new(MachineClock::new(timeline.clone(), drift)),
            disk: BlockDisk::new(),
            run_id: 0,
            process: None,
            is_paused: false,
            isolated: 0,
            drops_requests_to: None,
            drops_responses_from: None,
            slow_link_ms: 0,
            is_failing: false,
            fails_reads: false,
            is_corrupt: false,
        }
    }

    /// Starts the process. Fails if the worker rejects its storage directory.
    pub fn start(
        &mut self,
        masters: usize,
        under_store: &SimUnderStore,
        token: Arc<WorkerToken>,
        rng: Rng,
        bug: Option<Bug>,
    ) -> Result<(), String> {
        let outbox = Outbox::default();
        let entropy = Arc::new(rng);
        let (store, has_stale_reads) = (under_store.seen_from(&self.name), bug == Some(Bug::OldBlock));
        let open_store = move |_: &MountFacts| -> Result<Arc<dyn UnderStore>, ufs::UfsError> {
            let store = store.clone();
            Ok(if has_stale_reads { Arc::new(StaleReadStore(store)) } else { Arc::new(store) })
        };
        let dependencies = Ways {
            token,
            dial: Arc::new(outbox.clone()),
            opens: Arc::new(open_store),
            peers: Arc::new(outbox.clone()),
            clock: self.clock.clone(),
            entropy: entropy.clone(),
        };
        let settings = Arc::new(|| Err("there is no site file".to_owned()));
        let env = Env { clock: self.clock.clone(), entropy, io: Arc::new(self.disk.clone()), settings };
        let started_at = self.clock.monotonic();
        let harness = Harness::open(config(&self.name, masters), &env, dependencies, RPC_PORT);
        let harness = harness.map_err(|error| types::sentence(&error))?;
        self.run_id += 1;
        self.process = Some(WorkerProcess {
            harness,
            started_at,
            outbox,
            active_requests: Vec::new(),
            outstanding: BTreeMap::new(),
        });
        Ok(())
    }

    /// Runs the process up to the current time.
    pub fn run_until_now(&self) {
        if let Some(process) = &self.process {
            process.harness.run_until(self.clock.monotonic() - process.started_at);
        }
    }

    /// Kills the process. Its unsynced writes survive, because the machine stays up.
    pub fn kill(&mut self) {
        self.process = None;
        self.disk.lose_power_at(0);
        self.run_id += 1;
        self.is_paused = false;
    }

    /// Cuts the power, which loses a random part of the unsynced writes.
    pub fn cut_power(&mut self, rng: &Rng) {
        self.kill();
        self.disk.crash(rng);
        self.clock.reboot();
    }

    pub fn is_isolated(&self) -> bool {
        self.isolated > 0
    }
}

fn config(name: &str, masters: usize) -> WorkerConfig {
    let directory = DirectoryConfig {
        path: PathBuf::from("/blocks"),
        tier: Ordinal(0),
        medium: Medium::Ssd,
        quota_bytes: QUOTA_BYTES,
        watermarks: Watermarks::default(),
    };
    let masters = (1..=masters).map(|number| format!("master-{number}:{MASTER_PORT}")).collect();
    let local = WorkerConfig::local(vec![directory], "/none".into(), "/none".into());
    WorkerConfig { hostname: name.to_owned(), masters, ..local }
}
