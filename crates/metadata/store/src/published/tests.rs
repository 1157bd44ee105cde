use super::*;
use crate::cache::Eviction;
use crate::conformance::{FrozenClock, SetWhenDropped, batch};
use crate::{HeapStore, MemoryDisk, RocksConfig, RocksStore};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::AtomicBool;
use std::sync::mpsc;
use std::time::Duration;
use types::{ClusterId, ErrorKind, LogIndex};

/// A timeout far longer than any step takes.
const DEADLINE: Duration = Duration::from_secs(30);
const CLUSTER: ClusterId = ClusterId(1);

fn heap() -> HeapStore {
    let disk = MemoryDisk::new("/db");
    HeapStore::format(&disk, CLUSTER).expect("format");
    HeapStore::open(Arc::new(disk), CLUSTER).expect("open")
}

fn published<S: Store + ?Sized>(store: Arc<S>, cache_bytes: usize) -> Published<S> {
    published_with(store, &CacheConfig::of_bytes(cache_bytes))
}

fn published_with<S: Store + ?Sized>(store: Arc<S>, config: &CacheConfig) -> Published<S> {
    Published::new(store, config, Arc::new(FrozenClock), 7).expect("an empty bitmap")
}

fn edge(directory: u64, name: &str) -> Bytes {
    Bytes::from([&directory.to_be_bytes()[..], name.as_bytes()].concat())
}

fn put(family: Family, key: &Bytes, value: &str) -> (Family, Bytes, Option<Bytes>) {
    (family, key.clone(), Some(Bytes::copy_from_slice(value.as_bytes())))
}

/// Renames one file back and forth. Readers must always find it exactly once, in the directory that its inode record
/// names.
fn check_renames_are_atomic<S: Store>(store: S, config: &CacheConfig, moves: u64) {
    let published = published_with(Arc::new(store), config);
    let (first_edge, second_edge) = (edge(1, "file"), edge(2, "file"));
    let inode = Bytes::copy_from_slice(&9u64.to_be_bytes());
    published
        .publish(batch(LogIndex(1), &[put(Family::Edges, &first_edge, "9"), put(Family::Inodes, &inode, "1")]))
        .unwrap();
    let done = AtomicBool::new(false);
    let reads: u64 = std::thread::scope(|scope| {
        let readers: Vec<_> = (0..3)
            .map(|_| {
                scope.spawn(|| {
                    let mut reads = 0;
                    // Read at least once, even if this thread is scheduled late.
                    while reads == 0 || !done.load(Ordering::Acquire) {
                        let listed = published.read(|view| -> Result<usize, StoreError> {
                            let by_inode = view.get(Family::Inodes, &inode)?.expect("the inode is never removed");
                            let (one, two) =
                                (view.get(Family::Edges, &first_edge)?, view.get(Family::Edges, &second_edge)?);
                            // These assertions must hold even in an attempt that will be discarded.
                            assert_eq!(u8::from(one.is_some()) + u8::from(two.is_some()), 1);
                            assert_eq!(by_inode, if one.is_some() { "1" } else { "2" });
                            let page =
                                |id: u64| view.scan(Family::Edges, &id.to_be_bytes(), &(id + 1).to_be_bytes(), 10);
                            let both = view.scan(Family::Edges, b"", &[255; 9], 10)?.len();
                            assert_eq!(both, 1);
                            Ok(page(1)?.len() + page(2)?.len())
                        });
                        assert_eq!(listed.expect("only an invalidated view returns errors"), 1);
                        reads += 1;
                    }
                    reads
                })
            })
            .collect();
        let stop_guard = SetWhenDropped(&done);
        for index in 2..moves + 2 {
            let (from, to, id) =
                if index % 2 == 0 { (&first_edge, &second_edge, "2") } else { (&second_edge, &first_edge, "1") };
            let moved =
                [put(Family::Edges, to, "9"), put(Family::Inodes, &inode, id), (Family::Edges, from.clone(), None)];
            published.publish(batch(LogIndex(index), &moved)).unwrap();
        }
        drop(stop_guard);
        readers.into_iter().map(|reader| reader.join().expect("the reader thread does not panic")).sum()
    });
    let counts = published.statistics();
    assert!(reads > 0 && counts.latched <= reads && counts.retries >= counts.latched, "{reads} reads, {counts:?}");
}

/// Returns configurations with no cache, one entry, a few entries under each policy, and ample capacity.
fn caches() -> Vec<CacheConfig> {
    let few = Eviction::ALL.map(|eviction| CacheConfig { entries: 20, bytes: 1 << 20, eviction });
    let one = CacheConfig { entries: 1, ..few[0] };
    [CacheConfig::of_bytes(0), CacheConfig::of_bytes(8 << 10), CacheConfig::of_bytes(1 << 20), one]
        .into_iter()
        .chain(few)
        .collect()
}

#[test]
fn rename_is_atomic_on_the_heap_store() {
    for config in caches() {
        check_renames_are_atomic(heap(), &config, 10_000);
    }
}

#[test]
fn rename_is_atomic_on_rocksdb() {
    for cache in caches() {
        let dir = tempfile::tempdir().unwrap();
        RocksStore::format(dir.path(), CLUSTER).unwrap();
        let config = RocksConfig { memtable_bytes: 1 << 20, ..RocksConfig::default() };
        let store = RocksStore::open(dir.path(), &config, CLUSTER).unwrap();
        check_renames_are_atomic(store, &cache, 5_000);
    }
}

type Breakpoint = (mpsc::Sender<()>, mpsc::Receiver<()>);

/// A store that can pause a reader after its read, until the test resumes it.
struct PausingStore {
    store: HeapStore,
    /// One-shot breakpoints by key. The reader signals that it has read, then waits to be resumed.
    breakpoints: Mutex<BTreeMap<Bytes, Breakpoint>>,
    fails: AtomicBool,
}

impl PausingStore {
    fn new() -> PausingStore {
        PausingStore { store: heap(), breakpoints: Mutex::default(), fails: AtomicBool::new(false) }
    }
    /// Pauses the calling reader if a breakpoint is set on `key`, which is the key of a lookup or the start of a scan.
    fn pause_if_requested(&self, key: &[u8]) {
        let breakpoint = self.breakpoints.lock().remove(key);
        if let Some((read, resumed)) = breakpoint {
            read.send(()).unwrap();
            resumed.recv().unwrap();
        }
    }
    /// Sets a breakpoint on `key`. The next reader signals the returned receiver, then waits for the returned sender.
    fn set_breakpoint(&self, key: &Bytes) -> (mpsc::Receiver<()>, mpsc::Sender<()>) {
        let ((read, has_read), (resume, resumed)) = (mpsc::channel(), mpsc::channel());
        self.breakpoints.lock().insert(key.clone(), (read, resumed));
        (has_read, resume)
    }
}

impl Read for PausingStore {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        let value = self.store.get(family, key);
        self.pause_if_requested(key);
        value
    }
    fn scan(&self, family: Family, start: &[u8], end: &[u8], limit: usize) -> Result<Vec<(Bytes, Bytes)>, StoreError> {
        let page = self.store.scan(family, start, end, limit);
        self.pause_if_requested(start);
        page
    }
}

impl Store for PausingStore {
    fn commit(&self, changes: &Changes) -> Result<(), StoreError> {
        if self.fails.load(Ordering::Acquire) {
            return Err(StoreError { what: "no".into(), kind: ErrorKind::Full });
        }
        self.store.commit(changes)
    }
    fn applied(&self) -> LogIndex {
        self.store.applied()
    }
    fn flush(&self) -> Result<LogIndex, StoreError> {
        self.store.flush()
    }
    fn flushed(&self) -> LogIndex {
        self.store.flushed()
    }
    fn usage(&self) -> meta::Usage {
        self.store.usage()
    }
    fn checkpoint(&self, dir: &Path) -> Result<LogIndex, StoreError> {
        self.store.checkpoint(dir)
    }
}

#[test]
fn fill_that_races_with_a_commit_is_dropped() {
    let published = published(Arc::new(PausingStore::new()), 1 << 20);
    let key = edge(1, "file");
    for (index, before, value) in [(1, None, "new"), (2, Some("new"), "newer")] {
        let (has_read, resume) = published.store().set_breakpoint(&key);
        std::thread::scope(|scope| {
            let reader = scope.spawn(|| published.latest().get(Family::Edges, &key).unwrap());
            has_read.recv_timeout(DEADLINE).expect("the reader misses the cache");
            published.publish(batch(LogIndex(index), &[put(Family::Edges, &key, value)])).unwrap();
            resume.send(()).unwrap();
            assert_eq!(reader.join().unwrap(), before.map(Bytes::from), "the reader read the value before the commit");
        });
        let dropped = published.statistics().cache.fills_dropped;
        assert_eq!(dropped, index);
        if index == 1 {
            continue; // Leave the key uncached, so that the next reader reads the store.
        }
        assert_eq!(published.latest().get(Family::Edges, &key).unwrap(), Some(Bytes::from(value)));
        assert_eq!(published.read(|view| view.get(Family::Edges, &key)).unwrap(), Some(Bytes::from(value)));
    }
}

#[test]
fn page_that_races_with_a_commit_is_not_cached() {
    let published = published(Arc::new(PausingStore::new()), 1 << 20);
    let (start, end) = (Bytes::copy_from_slice(&7u64.to_be_bytes()), 8u64.to_be_bytes());
    let names = |published: &Published<PausingStore>| {
        let page = published.read(|view| view.scan(Family::Edges, &start, &end, 10)).unwrap();
        page.into_iter().map(|(_, value)| value).collect::<Vec<_>>()
    };
    let add_entry = |index, name| {
        published.publish(batch(LogIndex(index), &[put(Family::Edges, &edge(7, name), name)])).unwrap();
    };
    add_entry(1, "a");
    assert_eq!(names(&published), ["a"], "the first listing of a page is not cached");
    assert_eq!(published.statistics().cache.listings.entries, 0);
    let (has_read, resume) = published.store().set_breakpoint(&start);
    std::thread::scope(|scope| {
        let reader = scope.spawn(|| names(&published));
        has_read.recv_timeout(DEADLINE).expect("the reader misses the cache");
        add_entry(2, "b");
        resume.send(()).unwrap();
        assert_eq!(reader.join().unwrap(), ["a", "b"], "the reader retries after the commit");
    });
    assert_eq!(published.statistics().cache.fills_dropped, 1);
    assert_eq!(names(&published), ["a", "b"]);
    let cached = published.statistics().cache.listings;
    assert_eq!((cached.entries, cached.hits), (2, 1));
    // A change in another directory leaves the page valid. A change in this directory invalidates it.
    published.publish(batch(LogIndex(3), &[put(Family::Edges, &edge(9, "c"), "c")])).unwrap();
    assert_eq!((names(&published).len(), published.statistics().cache.listings.hits), (2, 2));
    published.publish(batch(LogIndex(4), &[(Family::Edges, edge(7, "a"), None)])).unwrap();
    assert_eq!(names(&published), ["b"]);
    assert_eq!(published.statistics().cache.listings.hits, 2);
}

/// Listing every directory of a large tree once caches no page, under any eviction policy.
#[test]
fn one_time_listings_do_not_pollute_the_cache() {
    for eviction in Eviction::ALL {
        let config = CacheConfig { entries: 1_000, bytes: 1 << 20, eviction };
        let published = published_with(Arc::new(heap()), &config);
        let hot: Vec<_> = (0..200u64).map(|id| edge(id, "hot")).collect();
        let read_hot_keys =
            || hot.iter().for_each(|key| drop(published.read(|view| view.get(Family::Edges, key)).unwrap()));
        read_hot_keys();
        let before = published.statistics().cache;
        for directory in 1_000..50_000u64 {
            let (start, end) = (directory.to_be_bytes(), (directory + 1).to_be_bytes());
            assert!(published.read(|view| view.scan(Family::Edges, &start, &end, 100)).unwrap().is_empty());
        }
        read_hot_keys();
        let after = published.statistics().cache;
        assert_eq!(after.edges.hits - before.edges.hits, 200, "{}", eviction.name);
        assert_eq!((after.listings.entries, after.total().evictions), (0, 0), "{}", eviction.name);
    }
}

/// Several threads fill the cache while one publishes. After each commit, the cache must agree with the store.
#[test]
fn racing_fills_never_leave_a_stale_value() {
    let published = published(Arc::new(heap()), 64 << 10);
    let keys: Vec<Bytes> = (0..8).map(|name| edge(1 + name % 3, &name.to_string())).collect();
    let done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        for _ in 0..3 {
            scope.spawn(|| {
                while !done.load(Ordering::Acquire) {
                    for key in &keys {
                        published.latest().get(Family::Edges, key).unwrap();
                    }
                }
            });
        }
        let _stop_guard = SetWhenDropped(&done);
        for index in 1..=30_000u64 {
            let key = &keys[usize::try_from(index % 8).unwrap()];
            let change = match index % 3 {
                0 => (Family::Edges, key.clone(), None),
                _ => put(Family::Edges, key, &index.to_string()),
            };
            published.publish(batch(LogIndex(index), &[change])).unwrap();
            // The writer must always see its own writes.
            let (cached, stored) =
                (published.latest().get(Family::Edges, key), published.store().get(Family::Edges, key));
            assert_eq!(cached.unwrap(), stored.unwrap());
            if index % 64 == 0 {
                published.caches.as_ref().expect("the cache is enabled").records.invalidate(Family::Edges, key);
            }
        }
    });
}

#[test]
fn invalidated_view_keeps_failing_and_is_retried() {
    let published = published(Arc::new(heap()), 1 << 20);
    let (one, two, unrelated) = (edge(1, "a"), edge(2, "a"), edge(3, "a"));
    let index = std::cell::Cell::new(0);
    let change = |keys: &[&Bytes]| {
        index.set(index.get() + 1);
        let value = index.get().to_string();
        let changes: Vec<_> = keys.iter().map(|key| put(Family::Edges, key, &value)).collect();
        published.publish(batch(LogIndex(index.get()), &changes)).unwrap();
    };
    change(&[&one, &two]);
    let mut attempts = 0;
    let result = published.read(|view| -> Result<_, StoreError> {
        attempts += 1;
        let first = view.get(Family::Edges, &one)?;
        match attempts {
            1 => {
                change(&[&one, &two]);
                assert_eq!(
                    view.get(Family::Edges, &two).expect_err("the commit invalidated the view").kind,
                    ErrorKind::Busy
                );
                assert_eq!(
                    view.get(Family::Edges, &unrelated).expect_err("the view stays invalid").kind,
                    ErrorKind::Busy
                );
            }
            // A change to a record that the reader has not read causes no conflict.
            2 => change(&[&unrelated]),
            _ => {}
        }
        Ok((first, view.get(Family::Edges, &two)?))
    });
    assert_eq!(attempts, 2);
    assert_eq!(result.unwrap(), (Some(Bytes::from("2")), Some(Bytes::from("2"))));
    assert_eq!(published.statistics().retries, 1);
}

#[test]
fn repeated_conflicts_fall_back_to_the_latch() {
    let published = published(Arc::new(heap()), 0);
    let key = edge(1, "a");
    let mut attempts = 0;
    let result = published.read(|view| {
        attempts += 1;
        if attempts <= READ_RETRIES {
            view.get(Family::Edges, &key)?;
            let index = LogIndex(u64::try_from(attempts).unwrap());
            published.publish(batch(index, &[put(Family::Edges, &key, &index.to_string())])).unwrap();
        }
        view.get(Family::Edges, &key)
    });
    assert_eq!((attempts, result.unwrap()), (READ_RETRIES + 1, Some(Bytes::from("log-3"))));
    assert_eq!(published.statistics().latched, 1);
}

#[test]
fn failed_commit_leaves_the_stored_value_visible() {
    let published = published(Arc::new(PausingStore::new()), 1 << 20);
    let key = edge(1, "a");
    published.publish(batch(LogIndex(1), &[put(Family::Edges, &key, "old")])).unwrap();
    assert_eq!(published.latest().get(Family::Edges, &key).unwrap(), Some(Bytes::from("old")));
    published.store().fails.store(true, Ordering::Release);
    let error = published.publish(batch(LogIndex(2), &[put(Family::Edges, &key, "new")])).unwrap_err();
    assert_eq!(error.kind, ErrorKind::Full);
    assert_eq!(published.read(|view| view.get(Family::Edges, &key)).unwrap(), Some(Bytes::from("old")));
}

#[test]
fn read_set_of_a_long_read_is_deduplicated() {
    let published = published(Arc::new(heap()), 0);
    published.read(|view| {
        for round in 0..4 {
            for id in 0..2000u64 {
                view.get(Family::Edges, &edge(id, "a")).unwrap();
            }
            assert!(view.read_set_len() <= 4096, "{} read set entries after round {round}", view.read_set_len());
        }
    });
}

#[test]
fn only_point_lookup_families_are_cached() {
    let published = published(Arc::new(heap()), 1 << 20);
    for family in Family::ALL {
        published.latest().get(family, b"k").unwrap();
    }
    assert_eq!(published.statistics().cache.total().entries, 5);
    published.latest().scan(Family::Edges, b"", b"z", 10).unwrap();
    assert_eq!(published.statistics().cache.total().entries, 5, "the writer's pages bypass the cache");
}

/// A master holds a `Published<dyn Store>`, which must be `Send` and `Sync`.
#[test]
fn published_accepts_a_trait_object() {
    fn assert_send_sync<T: Send + Sync>(_: &T) {}
    let store: Arc<dyn Store> = Arc::new(heap());
    let published = published(store, 1 << 20);
    assert_send_sync(&published);
    published.publish(batch(LogIndex(1), &[])).unwrap();
    assert_eq!(published.store().applied(), LogIndex(1));
}
