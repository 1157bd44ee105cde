//! The scheduler, the simulated time and the checks.

use crate::master::{self, Entries};
use crate::store::SimulatedStore;
use bytes::Bytes;
use futures::FutureExt;
use futures::executor::block_on;
use futures::future::{LocalBoxFuture, try_join};
use parking_lot::{Mutex, MutexGuard};
use sharedlog::{Error, Folder, Log, Manifest, Objects, Reader};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::task::{Context, Waker};
use std::time::Duration;
use testkit::TestRng;
use types::{LogIndex, Monotonic};
use ufs::MemoryStore;

pub const MASTERS: usize = 3;
const STEP: Duration = Duration::from_millis(2);
const MAX_STEPS: usize = 100_000;

pub struct World {
    pub seed: u64,
    pub rng: TestRng,
    pub now: Duration,
    pub has_faults: bool,
    pub takes_checkpoints: bool,
    /// Whether each master has been elected and has yet to take over.
    pub elected: [bool; MASTERS],
    pub starts: [u64; MASTERS],
    /// Each master's flushed state.
    pub disks: [Entries; MASTERS],
    /// Each master's applied index and the end of its lease, as its readers see them.
    pub leases: [Option<(u64, Monotonic)>; MASTERS],
    pub checkpoints: BTreeMap<String, Entries>,
    /// Create requests that reach the store after their sender gave up.
    pub late: Vec<(String, Bytes)>,
    /// Every entry that any master has applied.
    pub history: Entries,
    /// The highest index acknowledged to a client.
    pub acknowledged: u64,
    /// The highest first index of a deleted batch.
    pub deleted: u64,
    /// Batches created under a name that had been deleted.
    pub recreated: u64,
    pub downloads: u64,
    pub reads: u64,
}

pub type Shared = Arc<Mutex<World>>;

impl World {
    /// Returns a master's time. The clocks' rates differ by up to 8%.
    pub fn clock(&self, master: usize) -> Monotonic {
        Monotonic(self.now * [96, 100, 104][master] / 100)
    }

    /// Checks an applied entry against every other master's.
    pub fn applied(&mut self, state: &Entries) {
        let (index, entry) = (state.len(), state.last().expect("an entry was applied"));
        match self.history.get(index - 1) {
            Some(expected) => assert_eq!(expected, entry, "seed {}: masters disagree on entry {index}", self.seed),
            None => self.history.push(entry.clone()),
        }
    }

    fn check_leases(&self) {
        for (master, lease) in self.leases.iter().enumerate() {
            let is_stale = lease.is_some_and(|(applied, end)| self.clock(master) < end && applied < self.acknowledged);
            assert!(!is_stale, "seed {}: master {master} may serve a stale read", self.seed);
        }
    }
}

pub struct Simulation {
    world: Shared,
    folder: Folder,
    store: Arc<dyn Objects>,
    processes: [Option<LocalBoxFuture<'static, Error>>; MASTERS],
}

impl Simulation {
    pub fn new(seed: u64) -> Simulation {
        let world = Arc::new(Mutex::new(World {
            seed,
            rng: TestRng::new(seed),
            now: Duration::ZERO,
            has_faults: false,
            takes_checkpoints: true,
            elected: Default::default(),
            starts: Default::default(),
            disks: Default::default(),
            leases: Default::default(),
            checkpoints: BTreeMap::new(),
            late: Vec::new(),
            history: Vec::new(),
            acknowledged: 0,
            deleted: 0,
            recreated: 0,
            downloads: 0,
            reads: 0,
        }));
        let folder = Folder(Arc::new(MemoryStore::new("journal")));
        assert!(block_on(Log::format(&folder, &Manifest::default())).expect("the store works"));
        let store = Arc::new(SimulatedStore { folder: folder.clone(), world: world.clone() });
        Simulation { world, folder, store, processes: Default::default() }
    }

    pub fn world(&self) -> MutexGuard<'_, World> {
        self.world.lock()
    }

    pub fn below(&self, bound: usize) -> usize {
        self.world().rng.below(bound)
    }

    /// Runs a master up to its next store request or response. Starts it if it is not running.
    pub fn step(&mut self, id: usize) {
        let start = || master::run(id, self.world.clone(), self.store.clone()).boxed_local();
        let process = self.processes[id].get_or_insert_with(start);
        if let std::task::Poll::Ready(error) = process.poll_unpin(&mut Context::from_waker(Waker::noop())) {
            let is_expected = error.is_outage()
                || matches!(error, Error::Fenced { .. } | Error::Truncated { .. } | Error::Sealed { .. });
            assert!(is_expected, "seed {}: {error}", self.world().seed);
            self.crash(id);
        }
        let mut world = self.world();
        world.now += STEP;
        world.check_leases();
    }

    pub fn crash(&mut self, id: usize) {
        self.processes[id] = None;
        self.world().leases[id] = None;
    }

    pub fn run_until(&mut self, running: &[usize], is_done: impl Fn(&mut World) -> bool) {
        for _ in 0..MAX_STEPS {
            if is_done(&mut self.world()) {
                return;
            }
            self.step(running[self.below(running.len())]);
        }
        panic!("seed {}: no progress", self.world().seed);
    }

    pub fn deliver_late_request(&self) {
        let request = self.world().late.pop();
        if let Some((name, content)) = request {
            block_on(self.folder.create(&name, content)).expect("the store works");
        }
    }

    /// Seals the journal twice at once, while the masters keep running. Both migrations must find every applied entry.
    pub fn migrate(&mut self) {
        let (world, store) = (self.world.clone(), self.store.clone());
        let both = try_join(master::migrate("a", &world, store.clone()), master::migrate("b", &world, store));
        let mut both = both.boxed_local();
        let (first, second) = loop {
            if let std::task::Poll::Ready(ends) = both.poll_unpin(&mut Context::from_waker(Waker::noop())) {
                break ends.expect("the migration succeeds");
            }
            self.step(self.below(MASTERS));
        };
        self.world().elected = [true; MASTERS];
        (0..1000).for_each(|step| self.step(step % MASTERS));
        let world = self.world();
        assert!(first == second && first == world.history, "seed {}: the migration lost an entry", world.seed);
    }

    /// Deletes an object, and returns the error of a new master that takes over.
    pub fn take_over_without(&self, name: &str) -> Error {
        let take_over = async {
            self.folder.delete(name).await?;
            let log = Log::open(Arc::new(self.folder.clone())).await?;
            let (mut reader, fence) = (Reader::seek(log.clone(), LogIndex(0)).await?, log.fence("new").await?);
            while !reader.read_to(fence).await?.is_empty() {}
            Ok::<(), Error>(())
        };
        block_on(take_over).expect_err("the takeover fails")
    }
}
