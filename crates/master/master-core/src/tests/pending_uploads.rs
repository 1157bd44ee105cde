//! Deletes wait for the cluster's own uploads, which a store may complete after their worker has died.

use super::*;
use master_shared::uploads::COMPLETION_WINDOW;
use meta::AnnounceStream;
use types::{ContainerId, MountId};

const ROOT_MOUNT: MountId = MountId(1);

fn parse_path(path: &str) -> GfsPath {
    GfsPath::parse(path).expect("a path")
}

impl World {
    fn advance(&mut self, time: Duration) {
        let ms = u64::try_from(time.as_millis()).expect("the duration fits in u64");
        self.clock.0.fetch_add(ms, Ordering::Relaxed);
        self.step(Event::Tick);
        self.sync_all();
    }

    fn sync_all(&mut self) {
        while !self.appends.is_empty() {
            self.sync();
        }
    }

    fn request_and_sync(&mut self, op: Op) {
        self.request(op);
        self.sync_all();
    }

    /// Creates a file whose stream to the store is open.
    fn create(&mut self, path: &str) -> ContainerId {
        self.request_and_sync(Op::CreateFile(CreateFile {
            path: parse_path(path),
            block_bytes: 1 << 20,
            recursive: true,
            mode: Mode::new(0o644),
            write_type: Some(WriteType::Through),
        }));
        let status = meta::status(&self.shared.state.latest(), &Caller::system(), &parse_path(path)).expect("readable");
        status.expect("the file was just created").spot.inode.container
    }

    /// Records a worker's notice that an upload may complete from now on.
    fn record_upload(&self, container: ContainerId, key: &str) {
        self.shared.uploads.lock().record(container, ROOT_MOUNT, key, self.clock.monotonic());
    }

    /// Announces, as a worker does, that the first upload below this directory is about to complete.
    fn announce(&mut self, container: ContainerId, key: &str) {
        self.record_upload(container, key);
        self.request_and_sync(Op::AnnounceStream(AnnounceStream { container }));
    }

    fn remove(&mut self, path: &str) {
        self.request_and_sync(Op::Remove(Remove { path: parse_path(path), recursive: true, goosefs_only: false }));
    }

    fn removals(&self) -> usize {
        self.acknowledged.values().filter(|op| matches!(op, Op::Remove(_))).count()
    }
}

/// Returns a master that has led for long enough that no upload of an earlier leader can still complete.
fn established_leader() -> World {
    let mut world = World::new(11);
    world.advance(COMPLETION_WINDOW);
    world
}

#[test]
fn delete_waits_for_pending_uploads_and_runs_once() {
    for removed in ["/d/f", "/d"] {
        let mut world = established_leader();
        let container = world.create("/d/f");
        world.announce(container, "d/f");
        world.remove(removed);
        assert!(!world.shared.uploads.lock().admit(container, ROOT_MOUNT, "d/f", world.clock.monotonic()));
        world.advance(COMPLETION_WINDOW - Duration::from_millis(100));
        assert_eq!((world.tasks.len(), world.removals()), (0, 0));
        world.advance(Duration::from_millis(100));
        while let [(_, task)] = &world.tasks[..] {
            assert_eq!(world.removals(), 0, "acknowledged before the store has finished");
            world.complete_task(successful_output(task));
        }
        assert_eq!((world.removals(), world.core.namespace().intents().count()), (1, 0));
    }
}

#[test]
fn deleting_a_file_that_was_never_uploaded_does_not_access_the_store() {
    let mut world = established_leader();
    world.create("/d/f");
    world.remove("/d/f");
    assert_eq!((world.tasks.len(), world.removals()), (0, 1));
}

#[test]
fn finished_upload_does_not_delay_a_delete() {
    let mut world = established_leader();
    let container = world.create("/d/f");
    world.announce(container, "d/f");
    world.shared.uploads.lock().finish(container);
    world.remove("/d");
    assert_eq!(world.tasks.len(), 1);
}

#[test]
fn new_leader_waits_only_for_writes_that_were_open() {
    let mut world = established_leader();
    world.load_stored_file("other");
    world.create("/d/f");
    world.crash();
    world.sync_all();
    world.remove("/d/f");
    assert_eq!(world.tasks.len(), 0);
    world.remove("/other");
    assert_eq!(world.tasks.len(), 1);
    world.advance(COMPLETION_WINDOW);
    assert_eq!(world.tasks.len(), 2);
}
