//! Seeded single-threaded tests of the core, with an in-memory log, a metastore that models crashes, and random store
//! responses.

use super::*;
use bytes::Bytes;
use journal::{AppendBatch, Boot, JournalLog, LogEntry, MemLog, MemberId, NodeConfig};
use master_shared::config::MasterConfig;
use meta::{
    AfterListing, BatchOp, Caller, CreateDirectory, CreateFile, Done, MountSpec, ObjectRole, Op, Record,
    RecordedObject, RecordedVersion, Reject, Remove, Rename, TreePhase, TreeStep, UfsEntry,
};
use std::collections::BTreeMap;
use std::fmt::Write;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::atomic::{AtomicU64, Ordering};
use store::{HeapStore, MemoryDisk};
use types::{
    Clock, ClusterId, Entropy, Fingerprint, GfsPath, Mode, Name, OperationId, SeededRng, UnixMs, WorkerId, WriteType,
};

mod backpressure;
mod batches;
mod blocks;
mod expiry;
mod flushes;
mod group;
mod loads;
mod neighbours;
mod overload;
mod retries;
mod store_fixture;
mod trees;

mod crash_points;
mod pending_uploads;
mod persists;
mod races;

const CLUSTER: ClusterId = ClusterId(7);
const CHECKPOINT_ENTRIES: u64 = 50;
/// Number of random steps in one run.
const STEPS: usize = 400;

#[derive(Default)]
struct TestClock(AtomicU64);

impl Clock for TestClock {
    fn unix(&self) -> UnixMs {
        UnixMs(1_700_000_000_000 + i64::try_from(self.0.load(Ordering::Relaxed)).expect("the test time fits in i64"))
    }
    fn monotonic(&self) -> Monotonic {
        Monotonic(Duration::from_millis(self.0.load(Ordering::Relaxed)))
    }
}

fn format() -> meta::Format {
    let root = MountSpec::plain("mem://root");
    meta::Format { cluster: CLUSTER, owner: "root".into(), group: "root".into(), mode: Mode::new(0o755), root }
}

/// The core's environment, and a digest of the actions that the core requested.
struct World {
    rng: SeededRng,
    clock: Arc<TestClock>,
    disk: Arc<MemoryDisk>,
    log: MemLog,
    core: Core,
    shared: Arc<Shared>,
    /// Log batches that the core has issued and that are not synced yet.
    appends: Vec<AppendBatch>,
    /// Under-store tasks that the core has issued and that have not completed yet.
    tasks: Vec<(TaskId, UfsTask)>,
    next_ticket: u64,
    acknowledged: BTreeMap<Ticket, Op>,
    submitted: BTreeMap<Ticket, Op>,
    replies: BTreeMap<Ticket, Result<Done, Error>>,
    /// The expiry configuration, which is applied again after each restart.
    expiry: Option<ExpiryConfig>,
    /// Number of entries between two flushes.
    checkpoint_entries: u64,
    /// Every entry that was written to the log and not lost in a crash.
    written: BTreeMap<LogIndex, LogEntry>,
    power: Power,
    digest: u64,
}

/// The points of a flush at which the power can fail.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum FlushStage {
    /// The core has requested the flush.
    Requested,
    /// The metastore is durable.
    Written,
    /// The core has been notified, but the log is not truncated yet.
    Reported,
    Finished,
}

#[derive(Default)]
struct Power {
    flushes: usize,
    /// The number of the flush, and the stage of it, at which the power fails.
    fails_at: Option<(usize, FlushStage)>,
    is_off: bool,
}

impl World {
    fn new(seed: u64) -> World {
        let clock = Arc::new(TestClock::default());
        let disk = Arc::new(MemoryDisk::new("/db"));
        HeapStore::format(&*disk, CLUSTER).expect("an empty disk");
        let log = MemLog::new(CLUSTER);
        let rng = SeededRng::new(seed);
        let (core, shared) = boot(&clock, &disk, &log, rng.next_u64());
        let mut world = World {
            rng,
            clock,
            disk,
            log,
            core,
            shared,
            appends: Vec::new(),
            tasks: Vec::new(),
            next_ticket: 1,
            acknowledged: BTreeMap::new(),
            submitted: BTreeMap::new(),
            replies: BTreeMap::new(),
            expiry: None,
            checkpoint_entries: CHECKPOINT_ENTRIES,
            written: BTreeMap::new(),
            power: Power::default(),
            digest: 0,
        };
        world.settle();
        world
    }

    fn now(&self) -> Now {
        Now { unix: self.clock.unix(), mono: self.clock.monotonic() }
    }

    fn step(&mut self, event: Event) {
        if self.power.is_off {
            return;
        }
        let now = self.now();
        self.core.step(now, event);
        let actions = self.core.turn(now).expect("no disk fails here");
        for action in actions {
            if self.power.is_off {
                return;
            }
            let mut line = String::new();
            write!(line, "{} {action:?}", now.mono.0.as_millis()).expect("writing to a String cannot fail");
            self.digest = BuildHasherDefault::<DefaultHasher>::default().hash_one((self.digest, line));
            match action {
                Action::Append(batch) => self.appends.push(batch),
                Action::Job(id, task) => self.tasks.push((id, task)),
                Action::Reply(ticket, result) => {
                    if let Some(op) = self.submitted.get(&ticket).filter(|_| result.is_ok()) {
                        self.acknowledged.insert(ticket, op.clone());
                    }
                    self.replies.insert(ticket, result);
                }
                Action::Send(..) => panic!("a single master sends no messages"),
                Action::Purge(below) => self.purge(below),
                Action::MountsChanged | Action::Members(_) => {}
                Action::Fetch(offer) => panic!("a single master fetches no snapshot: {offer:?}"),
                Action::Flush => self.flush(),
            }
        }
    }

    fn flush(&mut self) {
        self.power.flushes += 1;
        if self.power_fails(FlushStage::Requested) {
            return;
        }
        let index = self.shared.state.store().flush().expect("the disk is healthy");
        if self.power_fails(FlushStage::Written) {
            return;
        }
        self.step(Event::Flushed(index));
        self.power_fails(FlushStage::Finished);
    }

    fn purge(&mut self, below: LogIndex) {
        if !self.power_fails(FlushStage::Reported) {
            self.log.purge_below(below).expect("the disk is healthy");
        }
    }

    fn power_fails(&mut self, stage: FlushStage) -> bool {
        self.power.is_off |= self.power.fails_at == Some((self.power.flushes, stage));
        self.power.is_off
    }

    /// Writes and syncs all pending log batches.
    fn sync(&mut self) {
        for batch in std::mem::take(&mut self.appends) {
            if self.power.is_off {
                return;
            }
            self.log.append(&batch).expect("batches are appended in order");
            self.log.sync().expect("the disk is healthy");
            self.written.extend(batch.entries.iter().map(|entry| (entry.index, entry.clone())));
            self.step(Event::Persisted(batch.seq));
        }
    }

    /// Completes log writes and under-store tasks until nothing is pending.
    fn settle(&mut self) {
        // The loop outlasts the pause of an operation that has no caller.
        for _ in 0..400 {
            self.sync();
            for (id, task) in std::mem::take(&mut self.tasks) {
                self.step(Event::JobDone(id, Ok(successful_output(&task))));
            }
            self.clock.0.fetch_add(50, Ordering::Relaxed);
            self.step(Event::Tick);
            if self.appends.is_empty() && self.tasks.is_empty() && self.core.namespace().intents().next().is_none() {
                return;
            }
        }
        panic!("the core does not become idle");
    }

    /// Simulates a power cut: discards unsynced data, and restarts the core from the disks.
    fn crash(&mut self) {
        self.log.crash();
        self.power.is_off = false;
        let last = self.log.recovered().last();
        self.written.retain(|index, _| *index <= last);
        self.appends.clear();
        self.tasks.clear();
        self.submitted.clear();
        let (core, shared) = boot(&self.clock, &self.disk, &self.log, self.rng.next_u64());
        (self.core, self.shared) = (core, shared);
        self.core.config.expiry = self.expiry;
        self.core.config.checkpoint_entries = self.checkpoint_entries;
        self.step(Event::Tick);
    }

    fn enable_expiry(&mut self, expiry: ExpiryConfig) {
        self.expiry = Some(expiry);
        self.core.config.expiry = self.expiry;
        self.core.begin_expiry();
    }

    fn request(&mut self, op: Op) {
        let operation = OperationId(u128::from(self.rng.next_u64()));
        self.submitted.insert(Ticket(self.next_ticket), op.clone());
        self.attempt(operation, op);
    }

    /// Submits one attempt of an operation.
    fn attempt(&mut self, operation: OperationId, op: Op) -> Ticket {
        self.submit_as(operation, op, Event::Request)
    }

    /// Submits an attempt that was rejected before it reached the core.
    fn rejected_attempt(&mut self, operation: OperationId, op: Op, rejection: Error) -> Ticket {
        self.submit_as(operation, op, |ticket, request| Event::Refused(ticket, request, rejection))
    }

    fn submit_as(&mut self, operation: OperationId, op: Op, event: impl FnOnce(Ticket, Request) -> Event) -> Ticket {
        let ticket = Ticket(self.next_ticket);
        self.next_ticket += 1;
        let arrived_at = self.clock.monotonic();
        let deadline = arrived_at + Duration::from_secs(5);
        let request =
            Request { who: Caller::system(), operation: Some(operation), op, came: arrived_at, among: 1, deadline };
        self.step(event(ticket, request));
        ticket
    }

    /// Requests the load of an unknown path, as the file-system service does.
    fn look_up(&mut self, path: GfsPath) -> Ticket {
        let parent = path.parent().expect("below the root");
        let parent_status = meta::status(&self.shared.state.latest(), &Caller::system(), &parent).expect("readable");
        let directory = parent_status.ok().map(|status| status.spot.inode.id);
        let key = path.as_str()[1..].to_owned();
        self.request_load(LoadRequest::Path { path, mount: types::MountId(1), key, directory })
    }

    fn request_load(&mut self, request: LoadRequest) -> Ticket {
        let ticket = Ticket(self.next_ticket);
        self.next_ticket += 1;
        let deadline = self.clock.monotonic() + Duration::from_secs(5);
        self.step(Event::Want(ticket, request, deadline));
        ticket
    }

    /// Completes the only pending under-store task with this output.
    fn complete_task(&mut self, result: TaskOutput) {
        assert_eq!(self.tasks.len(), 1, "{:?}", self.tasks);
        let (id, _) = self.tasks.remove(0);
        self.step(Event::JobDone(id, Ok(result)));
        while !self.appends.is_empty() {
            self.sync();
        }
    }

    fn random_step(&mut self) {
        let path = |rng: &SeededRng| GfsPath::parse(&format!("/d{}/f{}", rng.below(3), rng.below(4))).expect("a path");
        match self.rng.below(20) {
            0..=4 => {
                let op = CreateFile {
                    path: path(&self.rng),
                    block_bytes: 1 << 20,
                    recursive: true,
                    mode: Mode::new(0o644),
                    write_type: Some(WriteType::MustCache),
                };
                if self.rng.below(4) > 0 {
                    return self.request(Op::CreateFile(op));
                }
                let remove = Remove { path: path(&self.rng), recursive: false, goosefs_only: false };
                let second_create = CreateFile { path: path(&self.rng), ..op.clone() };
                let operation = u128::from(self.rng.next_u64()) << 32;
                let items = [BatchOp::CreateFile(op), BatchOp::Remove(remove), BatchOp::CreateFile(second_create)];
                self.batch(operation, items.into());
            }
            5 | 6 => {
                let path = GfsPath::parse(&format!("/d{}", self.rng.below(3))).expect("a path");
                let op = CreateDirectory { path, recursive: true, allow_exists: true, mode: Mode::new(0o755) };
                self.request(Op::CreateDirectory(op));
            }
            7 | 8 => {
                let op = Rename { path: path(&self.rng), to: path(&self.rng) };
                self.request(Op::Rename(op));
            }
            9 | 10 => {
                let path = path(&self.rng);
                let path = if self.rng.below(3) == 0 { path.parent().expect("two levels") } else { path };
                self.request(Op::Remove(Remove { path, recursive: true, goosefs_only: self.rng.below(2) == 0 }));
            }
            11 | 12 => {
                let path = path(&self.rng);
                self.look_up(path);
            }
            13..=15 => self.sync(),
            16 | 17 => {
                if !self.tasks.is_empty() {
                    let index = usize::try_from(self.rng.below(u64::try_from(self.tasks.len()).expect("small")))
                        .expect("small");
                    let (id, task) = self.tasks.remove(index);
                    let result = if self.rng.below(4) == 0 {
                        Err(TaskError {
                            kind: types::ErrorKind::Unavailable,
                            reason: types::Reason::Other,
                            message: "the store is away".into(),
                        })
                    } else {
                        Ok(successful_output(&task))
                    };
                    self.step(Event::JobDone(id, result));
                }
            }
            18 => {
                self.clock.0.fetch_add(1 + self.rng.below(400), Ordering::Relaxed);
                self.step(Event::Tick);
            }
            _ => {
                if self.rng.below(4) == 0 {
                    self.crash();
                }
            }
        }
    }
}

fn boot(clock: &Arc<TestClock>, disk: &Arc<MemoryDisk>, log: &MemLog, seed: u64) -> (Core, Arc<Shared>) {
    boot_as(NodeConfig::new(MemberId(1), vec![MemberId(1)]), clock, disk, log, seed)
}

fn boot_as(
    node: NodeConfig,
    clock: &Arc<TestClock>,
    disk: &Arc<MemoryDisk>,
    log: &MemLog,
    seed: u64,
) -> (Core, Arc<Shared>) {
    boot_on(node, Arc::new(HeapStore::open(disk.clone(), CLUSTER).expect("formatted")), clock, log, seed)
}

fn boot_on(
    node: NodeConfig,
    state: Arc<dyn meta::Store>,
    clock: &Arc<TestClock>,
    log: &MemLog,
    seed: u64,
) -> (Core, Arc<Shared>) {
    let applied = state.applied();
    let entropy = Arc::new(SeededRng::new(seed));
    let (shared, namespace) =
        master_shared::storage::open_namespace(&MasterConfig::for_tests(), state, clock.clone(), entropy)
            .expect("the metastore is readable");
    let boot = Boot { applied, now: clock.monotonic(), seed };
    let node = Node::new(node, log.recovered(), log.reader(), boot).expect("the log matches the metastore");
    let core_config = CoreConfig {
        checkpoint_entries: CHECKPOINT_ENTRIES,
        intent_wait: Duration::from_secs(2),
        operation_retention: Duration::from_secs(900),
        incomplete_expiry: Duration::from_secs(3600),
        walk: Some(WalkConfig { per_second: 1_000, every: Duration::from_secs(1) }),
        expiry: None,
        persist_concurrency: Some(4),
        worker_timeout: Duration::from_secs(10),
        task_timeout: Duration::from_secs(60),
        format: format(),
        intent_rest: Duration::from_secs(2),
        recover: false,
    };
    (Core::new(core_config, node, namespace, shared.clone()), shared)
}

fn found(name: &str, directory: bool) -> UfsEntry {
    UfsEntry {
        name: Name::new(name).expect("a name"),
        directory,
        length: 5,
        modified: Some(UnixMs(1)),
        fingerprint: (!directory).then(|| Fingerprint::Etag("e".into())),
        owner: None,
        group: None,
        mode: None,
    }
}

/// Returns the output of a store that has every requested object and on which every task succeeds.
fn successful_output(task: &UfsTask) -> TaskOutput {
    match task {
        UfsTask::Chain { key, .. } => {
            let names: Vec<&str> = key.split('/').collect();
            names
                .iter()
                .enumerate()
                .map(|(index, name)| found(name, index + 1 < names.len()))
                .collect::<Vec<_>>()
                .into_chain()
        }
        UfsTask::Stat { key, .. } => {
            let name = key.trim_end_matches('/').rsplit('/').next().expect("rsplit yields at least one part");
            TaskOutput::Found(Name::new(name).is_ok().then(|| found(name, key.ends_with('/'))))
        }
        UfsTask::List { .. } => TaskOutput::Page { items: Vec::new(), next: None, skipped: ufs::Skipped::default() },
        UfsTask::Tree(task) => TaskOutput::Tree(tree_step(&task.tree), None),
        UfsTask::DeleteFile { .. }
        | UfsTask::FinishMove { .. }
        | UfsTask::SetAttributes { .. }
        | UfsTask::DeleteTree { .. }
        | UfsTask::MoveFile { .. }
        | UfsTask::MoveTree { .. }
        | UfsTask::MakeDirectory { .. } => TaskOutput::Done(Some(Fingerprint::Etag("moved".into()))),
    }
}

/// Returns the step's result on a store that has one object at the source key, and renames natively.
fn tree_step(tree: &meta::TreeOperation) -> TreeStep {
    match tree.phase {
        TreePhase::Listing { .. } => {
            let version = RecordedVersion { length: 5, mtime_ns: None, fingerprint: None, version_id: None };
            let object = RecordedObject { key: tree.source.key.clone(), role: ObjectRole::Data, version, copy: None };
            TreeStep::Listed { objects: vec![object], next: AfterListing::NativeRename }
        }
        TreePhase::Renaming => TreeStep::Renamed,
        _ => TreeStep::Deleted { kept: Vec::new() },
    }
}

trait IntoChain {
    fn into_chain(self) -> TaskOutput;
}
impl IntoChain for Vec<UfsEntry> {
    fn into_chain(self) -> TaskOutput {
        TaskOutput::Chain(self)
    }
}

fn run(seed: u64) -> (u64, usize) {
    let mut world = World::new(seed);
    let recount = |world: &World| {
        let violations = world.core.namespace().check_invariants(&world.shared.state.latest()).expect("readable");
        assert_eq!(violations, Vec::<String>::new(), "seed {seed}");
    };
    if seed.is_multiple_of(2) {
        world.enable_expiry(ExpiryConfig { unused: Duration::from_secs(1), per_second: 1_000 });
    }
    for _ in 0..STEPS {
        world.random_step();
        recount(&world);
        world.shared.locations.check_invariants();
    }
    world.settle();
    recount(&world);
    (world.digest, world.acknowledged.len())
}

/// Returns the number of seeds to run. The nightly run uses more.
fn seeds() -> u64 {
    testkit::rounds(10)
}

#[test]
fn same_seed_produces_the_same_actions() {
    for seed in 1..=seeds() {
        let (first, second) = (run(seed), run(seed));
        assert_eq!(first, second, "seed {seed}");
        assert!(first.1 > 20, "seed {seed} acknowledged only {}", first.1);
    }
}

#[test]
fn acknowledged_changes_survive_a_power_cut() {
    for seed in 1..=seeds() {
        let mut world = World::new(seed);
        let path = |n: u64| GfsPath::parse(&format!("/kept/file-{n}")).expect("a path");
        for n in 0..20 {
            let op = CreateFile {
                path: path(n),
                block_bytes: 1,
                recursive: true,
                mode: Mode::new(0o644),
                write_type: Some(WriteType::MustCache),
            };
            world.request(Op::CreateFile(op));
            if world.rng.below(2) == 0 {
                world.sync();
            }
        }
        let acknowledged = world.acknowledged.clone();
        world.crash();
        world.settle();
        for op in acknowledged.values() {
            let Op::CreateFile(create) = op else { continue };
            let status = meta::status(&world.shared.state.latest(), &Caller::system(), &create.path).expect("readable");
            assert!(status.is_ok(), "seed {seed}: {} was acknowledged and is gone", create.path);
        }
    }
}

#[test]
fn read_without_a_lease_is_answered_after_leadership_is_confirmed() {
    let mut world = World::new(7);
    world.step(Event::Confirm(Ticket(900)));
    assert!(world.replies.contains_key(&Ticket(900)), "a single master confirms immediately");
}

/// Returns a listing page with these files.
fn page(names: &[&str], next: Option<&str>) -> TaskOutput {
    let items = names.iter().map(|name| found(name, false)).collect();
    TaskOutput::Page { items, next: next.map(ufs::PageToken::of), skipped: ufs::Skipped::default() }
}

fn in_root(name: &str) -> GfsPath {
    GfsPath::parse(&format!("/{name}")).expect("a path")
}

#[test]
fn second_unknown_name_loads_the_whole_directory() {
    let mut world = World::new(5);
    world.look_up(in_root("a"));
    assert!(
        matches!(&world.tasks[..], [(_, UfsTask::Chain { .. })]),
        "the first name is looked up individually: {:?}",
        world.tasks
    );
    world.complete_task(TaskOutput::Chain(vec![found("a", false)]));
    let (second, third, absent) =
        (world.look_up(in_root("b")), world.look_up(in_root("c")), world.look_up(in_root("x")));
    while !world.appends.is_empty() {
        world.sync();
    }
    assert!(
        matches!(&world.tasks[..], [(_, UfsTask::List { .. })]),
        "one listing serves all lookups: {:?}",
        world.tasks
    );
    world.complete_task(page(&["a", "b", "c", "d"], None));
    assert!(world.replies.contains_key(&second) && world.replies.contains_key(&third));
    // The listing may have started before the lookup, so a name that it lacks is looked up individually.
    assert!(!world.replies.contains_key(&absent));
    assert!(matches!(&world.tasks[..], [(_, UfsTask::Chain { key, .. })] if key == "x"), "{:?}", world.tasks);
    world.complete_task(TaskOutput::Chain(Vec::new()));
    assert!(world.replies.contains_key(&absent));
    let neighbour = meta::status(&world.shared.state.latest(), &Caller::system(), &in_root("d")).expect("readable");
    assert!(neighbour.is_ok(), "the listing loaded the neighbour too");
}

#[test]
fn large_directory_is_not_listed_for_a_few_names() {
    let mut world = World::new(6);
    world.look_up(in_root("a"));
    world.complete_task(TaskOutput::Chain(vec![found("a", false)]));
    let second = world.look_up(in_root("y"));
    while !world.appends.is_empty() {
        world.sync();
    }
    world.complete_task(page(&["a", "b"], Some("more")));
    assert!(matches!(&world.tasks[..], [(_, UfsTask::Chain { key, .. })] if key == "y"), "{:?}", world.tasks);
    world.complete_task(TaskOutput::Chain(vec![found("y", false)]));
    assert!(world.replies.contains_key(&second));
    world.look_up(in_root("z"));
    assert!(
        matches!(&world.tasks[..], [(_, UfsTask::Chain { .. })]),
        "the directory is known to be large: {:?}",
        world.tasks
    );
}

#[test]
fn reply_waits_for_the_log_sync() {
    let mut world = World::new(3);
    let path = GfsPath::parse("/a").expect("a path");
    let op = CreateDirectory { path, recursive: false, allow_exists: false, mode: Mode::new(0o755) };
    world.request(Op::CreateDirectory(op));
    assert!(world.acknowledged.is_empty(), "nothing is on disk yet");
    assert_eq!(world.appends.len(), 1);
    world.sync();
    assert_eq!(world.acknowledged.len(), 1);
}

#[test]
fn a_request_that_waits_for_the_election_takes_its_id_under_the_new_leadership() {
    let mut world = World::new(3);
    world.crash();
    let path = GfsPath::parse("/a").expect("a path");
    let op = CreateDirectory { path, recursive: false, allow_exists: false, mode: Mode::new(0o755) };
    world.request(Op::CreateDirectory(op));
    world.settle();

    let leaderships = world.shared.read_any(meta::leaderships).expect("readable");
    let [_, formatted, restarted] = leaderships[..] else { panic!("{leaderships:?}") };
    assert_eq!(restarted.first, formatted.first);
    assert_eq!(world.core.namespace().counters().next_container.0, restarted.first.0 + 1);
    assert_eq!(world.shared.leadership_id(), restarted.id);
}

#[test]
fn requests_that_arrive_during_a_sync_share_the_next_one() {
    let mut world = World::new(4);
    let mkdir = |n: u64| {
        let path = GfsPath::parse(&format!("/dir-{n}")).expect("a path");
        Op::CreateDirectory(CreateDirectory { path, recursive: false, allow_exists: false, mode: Mode::new(0o755) })
    };
    for n in 0..64 {
        world.request(mkdir(n));
    }
    assert_eq!(world.appends.len(), 1, "one batch is in flight, and the other requests wait");
    world.sync();
    assert_eq!(world.appends.len(), 1, "all waiting requests share one batch");
    assert_eq!(world.appends[0].entries.len(), 63);
    world.sync();
    assert_eq!(world.acknowledged.len(), 64);
}
