//! Late and duplicate block reports from a hundred workers leak no locations, and an injected leak is detected.

use super::*;
use master_shared::workers::locations::Session;
use master_shared::workers::registry::HeartbeatAction;
use types::SessionEpoch;

const WORKERS: u64 = 100;
const FILES: u64 = 1_000;

/// Number of audit rounds to run. A round rechecks the suspects that the previous one found.
const ROUNDS: usize = 3;

fn path(n: u64) -> GfsPath {
    GfsPath::parse(&format!("/data/{n}")).expect("a path")
}

struct Fleet {
    world: World,
    containers: Vec<ContainerId>,
    /// The location session of each worker.
    sessions: Vec<Session>,
    epoch: u64,
    /// Number of heartbeats since the registration.
    heartbeats: u64,
}

impl Fleet {
    /// Creates single-block files, each of which is held by up to two workers.
    fn new(seed: u64) -> Fleet {
        let mut world = World::new(seed);
        for n in 0..FILES {
            let op = CreateFile {
                path: path(n),
                block_bytes: 1 << 20,
                recursive: true,
                mode: Mode::new(0o644),
                write_type: Some(WriteType::MustCache),
            };
            world.request(Op::CreateFile(op));
        }
        world.settle();
        let container = |n| {
            let status = meta::status(&world.shared.state.latest(), &Caller::system(), &path(n));
            status.expect("readable").expect("the file exists").spot.inode.container
        };
        let containers = (0..FILES).map(container).collect();
        let mut fleet = Fleet { world, containers, sessions: Vec::new(), epoch: 0, heartbeats: 0 };
        fleet.sessions = (0..WORKERS).map(|_| fleet.world.shared.locations.open(WorkerId(0))).collect();
        fleet.register_all();
        fleet
    }

    fn held_by(&self, worker: u64) -> Vec<ContainerId> {
        let files = (0..FILES).filter(|n| n % WORKERS == worker || n * 7 % WORKERS == worker);
        files.map(|n| self.containers[usize::try_from(n).expect("few")]).collect()
    }

    /// Registers each worker under a new epoch, which drops the locations of its previous session.
    fn register_all(&mut self) {
        self.epoch += 1;
        self.heartbeats = 0;
        for worker in 0..WORKERS {
            self.register(worker, self.epoch);
        }
    }

    fn register(&mut self, worker: u64, epoch: u64) {
        let shared = &self.world.shared;
        let record = meta::WorkerRecord {
            id: WorkerId(worker + 1),
            host: format!("worker-{worker}"),
            rpc_port: 1,
            web_port: 2,
            epoch: SessionEpoch(epoch),
            identity: u128::from(worker),
        };
        let session = shared.locations.open(record.id);
        let now = shared.clock.monotonic();
        let earlier = shared.registry.lock().begin_registration(&record, session, 0, now);
        earlier.into_iter().for_each(|earlier| shared.locations.close(earlier));
        self.sessions[usize::try_from(worker).expect("few")] = session;
        for container in self.held_by(worker) {
            self.report(worker, container);
        }
        assert!(self.world.shared.registry.lock().finish_registration(record.id, record.epoch, now));
    }

    /// Reports a block as the worker service would: a block without a file is not recorded, and the worker is told to
    /// free it.
    fn report(&self, worker: u64, container: ContainerId) {
        let shared = &self.world.shared;
        if shared.state.is_live(container) {
            let session = self.sessions[usize::try_from(worker).expect("few")];
            shared.locations.add(session, container.block(0).expect("a valid block index"), 1);
        } else {
            shared.registry.lock().queue_free(WorkerId(worker + 1), container, 1);
        }
    }

    fn remove(&mut self, files: std::ops::Range<u64>) {
        for n in files {
            self.world.request(Op::Remove(Remove { path: path(n), recursive: false, goosefs_only: false }));
        }
        self.world.settle();
    }

    /// Runs the audit over the whole table and through its recheck. Returns the total drift.
    fn audit(&mut self) -> u64 {
        let passes = |fleet: &Fleet| fleet.world.shared.metrics.location_audits.load(Ordering::Relaxed);
        for _ in 0..ROUNDS {
            let before = passes(self);
            for _ in 0..10_000 {
                self.world.step(Event::Tick);
                if passes(self) > before {
                    break;
                }
            }
            // The workers keep sending heartbeats, so that they stay live.
            self.world.clock.0.fetch_add(21_000, Ordering::Relaxed);
            self.send_heartbeats();
            self.world.step(Event::Tick);
        }
        self.world.shared.locations.check_invariants();
        self.world.shared.metrics.location_drift.load(Ordering::Relaxed)
    }

    fn send_heartbeats(&mut self) {
        self.heartbeats += 1;
        let mut registry = self.world.shared.registry.lock();
        let now = self.world.shared.clock.monotonic();
        for worker in 0..WORKERS {
            let action = registry.check_heartbeat(WorkerId(worker + 1), SessionEpoch(self.epoch), self.heartbeats, now);
            assert!(matches!(action, HeartbeatAction::Apply), "{action:?}");
        }
    }

    /// Returns the number of replicas that belong to existing files.
    fn expected_count(&self) -> usize {
        let held = (0..WORKERS).flat_map(|worker| self.held_by(worker));
        held.filter(|container| self.world.shared.state.is_live(*container)).count()
    }

    fn count(&self) -> usize {
        self.world.shared.locations.count()
    }
}

#[test]
fn late_and_duplicate_reports_leak_no_locations() {
    let mut fleet = Fleet::new(11);
    assert_eq!(fleet.count(), fleet.expected_count());
    // The workers register again while blocks of their first registration keep arriving.
    let old = fleet.sessions.clone();
    fleet.register_all();
    for (worker, session) in (0..WORKERS).zip(old) {
        for container in fleet.held_by(worker) {
            fleet.world.shared.locations.add(session, container.block(0).expect("a valid block index"), 1);
        }
    }
    assert_eq!(fleet.count(), fleet.expected_count(), "an earlier session records no locations");
    // Half of the files are deleted, and every worker reports all its blocks again.
    fleet.remove(0..FILES / 2);
    for worker in 0..WORKERS {
        for container in fleet.held_by(worker) {
            fleet.report(worker, container);
            fleet.report(worker, container);
        }
    }
    assert_eq!(fleet.count(), fleet.expected_count());
    // All workers are lost, and then return with the same blocks.
    fleet.world.clock.0.fetch_add(60_000, Ordering::Relaxed);
    fleet.world.step(Event::Tick);
    assert_eq!(fleet.count(), 0, "the locations of lost workers are dropped");
    fleet.register_all();
    assert_eq!(fleet.count(), fleet.expected_count());
    assert_eq!(fleet.audit(), 0, "the audit finds nothing");
    assert_eq!(fleet.count(), fleet.expected_count());
}

#[test]
fn audit_counts_and_removes_leaked_locations() {
    const LEAKED: u64 = 50;
    let mut fleet = Fleet::new(12);
    let session = fleet.sessions[3];
    let leaking: Vec<ContainerId> = fleet.containers[..usize::try_from(LEAKED).expect("few")].to_vec();
    fleet.remove(0..FILES / 2);
    assert_eq!(fleet.audit(), 0);
    // This simulates a delete that left the locations of its files behind.
    for container in &leaking {
        fleet.world.shared.locations.add(session, container.block(0).expect("a valid block index"), 1);
    }
    assert_eq!(fleet.audit(), LEAKED, "each leak is counted once");
    assert_eq!(fleet.count(), fleet.expected_count(), "the leaked locations are removed");
    assert_eq!(fleet.audit(), LEAKED);
}

#[test]
fn unpersisted_file_is_reported_while_no_worker_holds_it() {
    const LOST: u64 = 3;
    let mut fleet = Fleet::new(13);
    let container = fleet.containers[usize::try_from(LOST).expect("few")];
    fleet.world.request(Op::CompleteFile(meta::CompleteFile {
        path: path(LOST),
        file: Some(container.file()),
        length: 1,
        checksum: None,
        locations: Vec::new(),
        persist_after_ms: None,
        force_persisted: false,
    }));
    fleet.world.settle();
    let reported_files = |fleet: &mut Fleet| -> Vec<(String, String)> {
        let before = fleet.world.shared.clock.unix();
        let has_new_scan =
            |fleet: &Fleet| fleet.world.shared.statistics.lock().last.as_ref().is_some_and(|last| last.began > before);
        for _ in 0..1_000 {
            fleet.world.clock.0.fetch_add(1_000, Ordering::Relaxed);
            fleet.send_heartbeats();
            fleet.world.step(Event::Tick);
            if has_new_scan(fleet) {
                let files = master_shared::damage::damaged_files(&fleet.world.shared).expect("readable");
                return files.into_iter().map(|file| (file.path, file.host)).collect();
            }
        }
        panic!("no scan finishes");
    };
    assert_eq!(reported_files(&mut fleet), []);
    // The workers' storage directories are deleted.
    let block = container.block(0).expect("a valid block index");
    let removed = fleet.sessions.iter().filter(|session| fleet.world.shared.locations.remove(**session, block)).count();
    assert!(removed > 0);
    assert_eq!(reported_files(&mut fleet), [(path(LOST).to_string(), String::new())]);
    fleet.report(LOST, container);
    let files = master_shared::damage::damaged_files(&fleet.world.shared).expect("readable");
    assert!(files.is_empty(), "a worker holds the block again: {files:?}");
    assert_eq!(reported_files(&mut fleet), []);
}
