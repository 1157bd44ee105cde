//! Checks that a namespace on a cached database returns the same results as one on a plain map, for any cache size and
//! also while entries are being applied.

use meta::{
    Applied, Caller, Counters, CreateDirectory, CreateFile, Entry, Family, Format, Ids, MemoryStore, MountSpec,
    Namespace, Op, Read, Record, Remove, Rename, StateKey, Store,
};
use proptest::prelude::*;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use store::conformance::{FrozenClock, SetWhenDropped};
use store::{CacheConfig, Eviction, HeapStore, MemoryDisk, Published, RocksConfig, RocksStore};
use types::{AgeMs, ClusterId, ContainerId, GfsPath, InodeId, LogIndex, Mode, OperationId, UnixMs};

const CLUSTER: ClusterId = ClusterId(7);
/// Every path of up to three components over two names.
const PATHS: [&str; 14] = [
    "/a", "/b", "/a/a", "/a/b", "/b/a", "/b/b", "/a/a/a", "/a/a/b", "/a/b/a", "/a/b/b", "/b/a/a", "/b/a/b", "/b/b/a",
    "/b/b/b",
];
/// Number of entries applied and published together.
const BATCH: usize = 3;
/// A listing limit far above the size of any directory in these tests.
const NO_LIMIT: usize = 100;

#[derive(Clone, Copy, Debug)]
enum Action {
    File(usize),
    Directory(usize),
    Rename(usize, usize),
    Remove(usize),
}

fn path(index: usize) -> GfsPath {
    GfsPath::parse(PATHS[index]).expect("a path")
}

fn actions(length: usize) -> impl Strategy<Value = Vec<Action>> {
    let any = || 0..PATHS.len();
    let action = prop_oneof![
        2 => any().prop_map(Action::File),
        2 => any().prop_map(Action::Directory),
        3 => (any(), any()).prop_map(|(from, to)| Action::Rename(from, to)),
        1 => any().prop_map(Action::Remove),
    ];
    proptest::collection::vec(action, 1..length)
}

fn root() -> Caller {
    Caller { user: "root".into(), groups: vec!["root".into()], superuser: true }
}

fn entry(index: u64, op: Op) -> Entry {
    Entry {
        wall: UnixMs(i64::try_from(index).expect("the index fits in i64")),
        age: AgeMs(index),
        who: root(),
        operation: Some(OperationId(index.into())),
        ids: Ids { inode: InodeId(10 * index), container: ContainerId(10 * index), count: 4 },
        op,
    }
}

fn op(action: Action) -> Op {
    let mode = Mode::new(0o755);
    match action {
        Action::File(index) => Op::CreateFile(CreateFile {
            path: path(index),
            block_bytes: 64 << 20,
            recursive: true,
            mode,
            write_type: None,
        }),
        Action::Directory(index) => {
            Op::CreateDirectory(CreateDirectory { path: path(index), recursive: true, allow_exists: false, mode })
        }
        Action::Rename(from, to) => Op::Rename(Rename { path: path(from), to: path(to) }),
        Action::Remove(index) => Op::Remove(Remove { path: path(index), recursive: true, goosefs_only: true }),
    }
}

/// Builds a log of a format entry followed by `actions`.
fn log(actions: &[Action]) -> Vec<(LogIndex, Entry)> {
    let format = Op::Format(Format {
        cluster: CLUSTER,
        owner: "root".into(),
        group: "root".into(),
        mode: Mode::new(0o755),
        root: MountSpec::plain("file:///under"),
    });
    let ops = [format].into_iter().chain(actions.iter().map(|action| op(*action)));
    (1..).zip(ops).map(|(index, op)| (LogIndex(index), entry(index, op))).collect()
}

/// Returns everything that users can observe: the status of every path, and the entries of `/` and of every directory
/// below it.
fn observe(read: &dyn Read) -> Result<Vec<String>, meta::StoreError> {
    let mut observations = Vec::new();
    for index in 0..PATHS.len() {
        let found = meta::status(read, &root(), &path(index))?;
        if let Ok(status) = &found
            && status.spot.inode.is_directory()
        {
            observations.push(format!("{:?}", meta::children(read, status.spot.inode.id, None, NO_LIMIT)?));
        }
        observations.push(format!("{found:?}"));
    }
    observations.push(format!("{:?}", meta::children(read, meta::ROOT, None, NO_LIMIT)?));
    Ok(observations)
}

fn applied(read: &dyn Read) -> Result<LogIndex, meta::StoreError> {
    let counters = read.get(Family::State, StateKey::Counters.bytes())?;
    Ok(counters.map(|bytes| Counters::decode(&bytes)).transpose()?.map_or(LogIndex(0), |counters| counters.applied))
}

/// Returns the observations on a plain map after each batch, and the outcome of each entry.
fn run_model(log: &[(LogIndex, Entry)]) -> (BTreeMap<LogIndex, Vec<String>>, Vec<Vec<Applied>>) {
    let mut store = MemoryStore::default();
    let mut namespace = Namespace::open(&store).expect("empty");
    let (mut states, mut outcomes) = (BTreeMap::new(), Vec::new());
    for batch in log.chunks(BATCH) {
        let (changes, applied) = namespace.apply(&store, batch).expect("an in-memory store does not fail");
        store.apply(&changes);
        states.insert(changes.applied, observe(&store).expect("an in-memory store does not fail"));
        outcomes.push(applied);
    }
    (states, outcomes)
}

/// Applies the log to `store` behind a cache while `readers` threads read continuously, and compares every result with
/// the model.
fn run<S: Store>(store: S, config: &CacheConfig, readers: usize, log: &[(LogIndex, Entry)]) {
    let (states, outcomes) = run_model(log);
    let published = Published::new(Arc::new(store), config, Arc::new(FrozenClock), 7).expect("empty");
    let done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        for _ in 0..readers {
            scope.spawn(|| {
                // Read at least once, and once more after the writer has finished.
                let mut is_last = false;
                while !is_last {
                    is_last = done.load(Ordering::Acquire);
                    let (index, observed) = published
                        .read(|view| Ok::<_, meta::StoreError>((applied(view)?, observe(view)?)))
                        .expect("read");
                    if index > LogIndex(0) {
                        assert_eq!(observed, states[&index], "a reader at {index}");
                    }
                }
            });
        }
        let _stop_guard = SetWhenDropped(&done);
        let mut namespace = Namespace::open(&published.latest()).expect("empty");
        for (batch, expected) in log.chunks(BATCH).zip(&outcomes) {
            let (changes, applied) = namespace.apply(&published.latest(), batch).expect("apply");
            assert_eq!(&applied, expected);
            let index = changes.applied;
            published.publish(changes).expect("publish");
            let (latest, raw) = (observe(&published.latest()), observe(&**published.store()));
            let state = &states[&index];
            assert!(latest.expect("read") == *state && raw.expect("read") == *state, "at {index}");
            // The first read records the page's hash, the second caches the page, and the third hits it.
            for _ in 0..3 {
                assert_eq!(&published.read(|view| observe(view)).expect("read"), state);
            }
            assert_eq!(published.live_drift().expect("read"), Vec::<String>::new());
        }
    });
    assert_eq!(invariant_violations(&published), Vec::<String>::new());
}

fn invariant_violations<S: Store>(published: &Published<S>) -> Vec<String> {
    let namespace = Namespace::open(&published.latest()).expect("read");
    namespace.check_invariants(&published.latest()).expect("read")
}

fn heap() -> HeapStore {
    let disk = MemoryDisk::new("/db");
    HeapStore::format(&disk, CLUSTER).expect("format");
    HeapStore::open(Arc::new(disk), CLUSTER).expect("open")
}

fn configs() -> impl Strategy<Value = CacheConfig> {
    let entries = proptest::sample::select(vec![1, 2, 3, 8, 16, 40, 100, 1000, usize::MAX]);
    let bytes = proptest::sample::select(vec![1 << 10, 8 << 10, 1 << 20]);
    let eviction = proptest::sample::select(Eviction::ALL.to_vec());
    (entries, bytes, eviction).prop_map(|(entries, bytes, eviction)| CacheConfig { entries, bytes, eviction })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn cached_heap_store_matches_the_model(actions in actions(40), config in configs()) {
        run(heap(), &config, 0, &log(&actions));
    }

    #[test]
    fn cached_heap_store_matches_the_model_with_readers(actions in actions(60), config in configs()) {
        run(heap(), &config, 2, &log(&actions));
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(12))]

    #[test]
    fn cached_rocksdb_matches_the_model_with_readers(actions in actions(60), config in configs()) {
        let dir = tempfile::tempdir().expect("a directory");
        RocksStore::format(dir.path(), CLUSTER).expect("format");
        let small = RocksConfig { memtable_bytes: 1 << 20, ..RocksConfig::default() };
        run(RocksStore::open(dir.path(), &small, CLUSTER).expect("open"), &config, 2, &log(&actions));
    }
}

/// Uses a long history, so that reads really overlap with commits. Each policy runs with a different cache size.
#[test]
fn small_caches_stay_consistent_over_a_long_history() {
    let mut rng = testkit::TestRng::new(11);
    let history: Vec<Action> = (0..3_000)
        .map(|_| {
            let mut any = || rng.below(PATHS.len());
            let (from, to) = (any(), any());
            match any() {
                0..4 => Action::File(from),
                4..7 => Action::Directory(from),
                7..12 => Action::Rename(from, to),
                _ => Action::Remove(from),
            }
        })
        .collect();
    let log = log(&history);
    for (entries, eviction) in [(1, Eviction::LRU), (9, Eviction::RANDOM), (20, Eviction::S3FIFO), (200, Eviction::LRU)]
    {
        run(heap(), &CacheConfig { entries, bytes: 1 << 20, eviction }, 2, &log);
    }
}
