//! Assignment and repetition of persist tasks.

use super::*;
use master_shared::workers::locations::Session;
use meta::{CompleteFile, FailPersist, FinishPersist};
use proto::internal::PersistTask;
use std::collections::BTreeSet;
use types::{Attempt, ContainerId, SessionEpoch, WorkerId};

const EPOCH: SessionEpoch = SessionEpoch(1);
const WORKER: WorkerId = WorkerId(1);

/// A fixture with workers and a file that one of them has to upload.
struct Upload {
    world: World,
    workers: Vec<WorkerId>,
    /// The location session of each worker.
    sessions: Vec<Session>,
    container: ContainerId,
    heartbeats: u64,
}

impl Upload {
    fn new(workers: &[WorkerId]) -> Upload {
        Upload::with_length(workers, 0)
    }

    fn with_length(workers: &[WorkerId], length: u64) -> Upload {
        let mut world = World::new(61);
        let mut sessions = Vec::new();
        for &id in workers {
            let record = meta::WorkerRecord {
                id,
                host: "worker".to_owned(),
                rpc_port: 1,
                web_port: 2,
                epoch: EPOCH,
                identity: id.0.into(),
            };
            let (session, now) = (world.shared.locations.open(id), world.shared.clock.monotonic());
            assert!(world.shared.registry.lock().begin_registration(&record, session, 0, now).is_none());
            assert!(world.shared.registry.lock().finish_registration(id, EPOCH, now));
            sessions.push(session);
        }
        let container = write_file(&mut world, "/f", length);
        Upload { world, workers: workers.to_vec(), sessions, container, heartbeats: 0 }
    }

    fn record(&self) -> meta::Persist {
        meta::persist(&self.world.shared.state.latest(), self.container).expect("readable").expect("a pending upload")
    }

    /// Advances the clock with one heartbeat per second, and returns the persist tasks that each worker received.
    fn tasks_sent_during(&mut self, seconds: u64) -> Vec<(WorkerId, PersistTask)> {
        let mut sent = Vec::new();
        for _ in 0..seconds {
            self.world.clock.0.fetch_add(1_000, Ordering::Relaxed);
            self.world.step(Event::Tick);
            self.world.sync();
            self.heartbeats += 1;
            let mut registry = self.world.shared.registry.lock();
            for &worker in &self.workers {
                registry.check_heartbeat(worker, EPOCH, self.heartbeats, self.world.shared.clock.monotonic());
                sent.extend(registry.take_commands(worker, EPOCH).persist.into_iter().map(|task| (worker, task)));
            }
        }
        sent
    }
}

fn write_empty_file(world: &mut World, path: &str) -> ContainerId {
    write_file(world, path, 0)
}

/// Completes a file without locations, as the official clients do.
fn write_file(world: &mut World, path: &str, length: u64) -> ContainerId {
    let path = GfsPath::parse(path).expect("a path");
    world.request(Op::CreateFile(CreateFile {
        path: path.clone(),
        block_bytes: 1 << 20,
        recursive: false,
        mode: Mode::new(0o644),
        write_type: Some(WriteType::AsyncThrough),
    }));
    world.settle();
    let status = meta::status(&world.shared.state.latest(), &Caller::system(), &path);
    let container = status.expect("readable").expect("the file exists").spot.inode.container;
    world.request(Op::CompleteFile(CompleteFile {
        path,
        file: Some(container.file()),
        length,
        checksum: None,
        locations: Vec::new(),
        persist_after_ms: Some(0),
        force_persisted: false,
    }));
    world.settle();
    container
}

#[test]
fn concurrent_uploads_follow_the_number_of_workers_unless_a_limit_is_set() {
    for (workers, limit, expected) in [(1, None, 64), (10, None, 80), (10, Some(5), 5)] {
        let mut upload = Upload::new(&(1..=workers).map(WorkerId).collect::<Vec<_>>());
        upload.world.core.config.persist_concurrency = limit;
        upload.world.core.config.worker_timeout = Duration::from_secs(3_600);
        for number in 0..90 {
            write_empty_file(&mut upload.world, &format!("/{number}"));
        }
        let started: BTreeSet<u64> = upload.tasks_sent_during(3).iter().map(|(_, task)| task.container).collect();
        assert_eq!(started.len(), expected);
    }
}

#[test]
fn first_attempt_waits_until_every_block_is_reported() {
    let mut upload = Upload::with_length(&[WORKER], 2 << 20);
    for index in 0..2 {
        assert_eq!(upload.tasks_sent_during(3), []);
        let block = upload.container.block(index).expect("a valid block index");
        upload.world.shared.locations.add(upload.sessions[0], block, 1 << 20);
    }
    let attempts: Vec<_> = upload.tasks_sent_during(2).iter().map(|(_, task)| task.attempt).collect();
    assert_eq!(attempts, [1]);
    assert_eq!(upload.record().failures, 0);
}

#[test]
fn upload_fails_if_a_block_is_never_reported() {
    let mut upload = Upload::with_length(&[WORKER], 1);
    assert_eq!(upload.tasks_sent_during(15), []);
    assert_eq!(upload.record().last_error, "no live worker holds block 0 of /f");
}

#[test]
fn unreported_persist_task_is_resent_until_it_finishes() {
    let mut upload = Upload::new(&[WORKER]);
    let first = upload.tasks_sent_during(9);
    let [assignment @ (WORKER, task)] = &first[..] else { panic!("unexpected tasks {first:?}") };
    assert_eq!((task.container, task.attempt), (upload.container.0, 1));
    assert_eq!(
        upload.tasks_sent_during(20),
        [assignment.clone(), assignment.clone()],
        "the same attempt is resent, so that a running upload continues"
    );
    let (container, attempt) = (upload.container, Attempt(1));
    upload.world.request(Op::GrantPersist(meta::GrantPersist { container, attempt }));
    upload.world.settle();
    let finish = FinishPersist { container, attempt, fingerprint: None, length: 0 };
    upload.world.request(Op::FinishPersist(finish));
    upload.world.settle();
    assert_eq!(upload.tasks_sent_during(30), []);
}

#[test]
fn failed_upload_moves_to_the_next_worker() {
    let workers = [WORKER, WorkerId(2)];
    let mut upload = Upload::new(&workers);
    let container = upload.container;
    let assignees = (1..=4).map(|attempt| {
        let sent = upload.tasks_sent_during(3);
        let [(worker, task)] = &sent[..] else { panic!("unexpected tasks {sent:?}") };
        assert_eq!(task.attempt, attempt);
        let (attempt, error) = (Attempt(attempt), "its disk is damaged".to_owned());
        upload.world.request(Op::FailPersist(FailPersist { container, attempt, retry_after_ms: 0, error }));
        upload.world.settle();
        *worker
    });
    assert_eq!(assignees.collect::<Vec<_>>(), [workers[1], workers[0], workers[1], workers[0]]);
}

#[test]
fn upload_of_a_renamed_file_restarts_under_the_new_key() {
    let mut upload = Upload::new(&[WORKER]);
    let keys_sent = |upload: &mut Upload| -> Vec<(u32, String)> {
        upload.tasks_sent_during(3).into_iter().map(|(_, task)| (task.attempt, task.key)).collect()
    };
    assert_eq!(keys_sent(&mut upload), [(1, "f".to_owned())]);
    let [path, to] = ["/f", "/g"].map(|path| GfsPath::parse(path).expect("a path"));
    upload.world.request(Op::Rename(meta::Rename { path, to }));
    upload.world.settle();
    assert_eq!(keys_sent(&mut upload), [(2, "g".to_owned())]);
    let record = meta::persist(&upload.world.shared.state.latest(), upload.container).expect("readable");
    assert_eq!(record.map(|record| record.failures), Some(0));
}
