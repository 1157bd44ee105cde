//! A slow metastore: reads that wait for its disk, and backpressure when its compaction stalls.

use super::*;
use master_shared::level::{Level, Order};
use meta::{Change as Record, Changes, Family, Read, Store};
use std::task::{Context, Waker};
use store::{RocksConfig, RocksStore};

/// The memtable size, which is so small that a few hundred records fill a table file.
const MEMTABLE_BYTES: usize = 256 << 10;

fn directory(n: u64) -> Op {
    let path = GfsPath::parse(&format!("/d{n}")).expect("a path");
    Op::CreateDirectory(CreateDirectory { path, recursive: false, allow_exists: false, mode: Mode::new(0o755) })
}

/// Returns the reply to the most recent request.
fn last_reply(world: &World) -> &Result<Done, Error> {
    world.replies.last_key_value().expect("a request was answered").1
}

fn open_store(dir: &std::path::Path) -> Arc<RocksStore> {
    RocksStore::format(dir, CLUSTER).expect("an empty directory");
    let config = RocksConfig { memtable_bytes: MEMTABLE_BYTES, ..RocksConfig::default() };
    Arc::new(RocksStore::open(dir, &config, CLUSTER).expect("formatted"))
}

fn world_on(store: &Arc<RocksStore>) -> World {
    let mut world = World::new(21);
    world.log = MemLog::new(CLUSTER);
    let node_config = NodeConfig::new(MemberId(1), vec![MemberId(1)]);
    (world.core, world.shared) = boot_on(node_config, store.clone(), &world.clock, &world.log, 7);
    world.settle();
    world
}

#[test]
fn a_cold_listing_leaves_its_thread_to_other_calls() {
    let dir = tempfile::tempdir().expect("a directory");
    let store = open_store(dir.path());
    let mut world = world_on(&store);
    world.request(directory(0));
    world.settle();
    let root = world.shared.read_any(|read| meta::status(read, &meta::Caller::system(), &GfsPath::root()));
    let mut level = Level::open(root.expect("a read").expect("the root exists"), Order::Keys, "d", "");
    store.flush().expect("flush");

    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().max_blocking_threads(1).build();
    let runtime = runtime.expect("a runtime");
    let _context = runtime.enter();
    let (disk, disk_wait) = std::sync::mpsc::channel::<()>();
    runtime.spawn_blocking(move || disk_wait.recv());
    let mut first = std::pin::pin!(level.next(&world.shared));
    assert!(first.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
    drop(disk);
    assert_eq!(runtime.block_on(first).expect("a read").expect("an entry").key, "d0/");
}

#[test]
fn stalled_compaction_rejects_changes_until_it_catches_up() {
    let dir = tempfile::tempdir().expect("a directory");
    let store = open_store(dir.path());
    let mut world = world_on(&store);
    world.request(directory(0));
    world.settle();
    assert!(last_reply(&world).is_ok(), "{:?}", last_reply(&world));

    store.stall_compaction(true).expect("RocksDB accepts the option");
    let mut created = 0;
    while !store.is_behind() {
        created += 1;
        assert!(created < 1_000, "level 0 files accumulate");
        world.request(directory(created));
        world.settle();
        assert!(last_reply(&world).is_ok(), "{:?}", last_reply(&world));
        store.flush().expect("flush");
    }
    assert!(!store.usage().is_stopped, "the backlog is reported before commits stall");
    world.step(Event::Tick);
    world.clock.0.fetch_add(300, Ordering::Relaxed);
    world.step(Event::Tick);
    world.request(directory(created + 1));
    assert!(matches!(last_reply(&world), Err(Error::Behind)), "{:?}", last_reply(&world));
    assert_eq!(
        last_reply(&world).as_ref().map_err(Error::kind).err(),
        Some(types::ErrorKind::Busy),
        "the error is retryable"
    );
    let now = world.now();
    assert!(world.core.turn(now).is_ok(), "the master keeps running");
    let last = GfsPath::parse(&format!("/d{created}")).expect("a path");
    let read = meta::status(&world.shared.state.latest(), &Caller::system(), &last).expect("readable");
    assert!(read.is_ok(), "the master still serves reads");
    // Entries that are already committed can still be applied.
    let change = Record { family: Family::Loads, key: b"12345678x"[..].into(), value: Some(Bytes::new()) };
    let applied = store.applied();
    store.commit(&Changes { applied, changes: vec![change] }).expect("the commit does not stall");
    assert!(store.get(Family::Loads, b"12345678x").expect("readable").is_some());

    store.stall_compaction(false).expect("RocksDB accepts the option");
    store.wait_for_compaction().expect("compaction catches up");
    world.step(Event::Tick);
    world.request(directory(created + 1));
    world.settle();
    assert!(last_reply(&world).is_ok(), "{:?}", last_reply(&world));
}
