use super::*;
use crate::conformance::{self, Harness, Step};
use proptest::prelude::*;
use std::cell::Cell;
use std::path::PathBuf;

/// `MAX_DELTAS` as a number of flushes.
const DELTAS: u64 = 64;
const _: () = assert!(MAX_DELTAS == 64);
const CLUSTER: ClusterId = ClusterId(0xc1);

/// A harness for a store on an in-memory disk.
struct MemoryHarness {
    disk: MemoryDisk,
    copies: Cell<u32>,
}

impl MemoryHarness {
    fn new() -> MemoryHarness {
        let disk = MemoryDisk::new("/db");
        HeapStore::format(&disk, CLUSTER).expect("format");
        MemoryHarness { disk, copies: Cell::new(0) }
    }
}

impl Harness for MemoryHarness {
    fn home(&self) -> PathBuf {
        "/db".into()
    }
    fn fresh(&self) -> PathBuf {
        self.copies.set(self.copies.get() + 1);
        format!("/copy-{}", self.copies.get()).into()
    }
    fn open(&self, path: &Path) -> Result<Box<dyn Store>, StoreError> {
        let disk = self.disk.at(path).expect("the path exists on the harness's disk");
        Ok(Box::new(HeapStore::open(Arc::new(disk), CLUSTER)?))
    }
}

/// A harness for a store in a real directory.
struct DirHarness {
    home: tempfile::TempDir,
    copies: Cell<u32>,
}

impl Harness for DirHarness {
    fn home(&self) -> PathBuf {
        self.home.path().join("db")
    }
    fn fresh(&self) -> PathBuf {
        self.copies.set(self.copies.get() + 1);
        self.home.path().join(format!("copy-{}", self.copies.get()))
    }
    fn open(&self, path: &Path) -> Result<Box<dyn Store>, StoreError> {
        let disk = DirDisk::open(path)?;
        Ok(Box::new(HeapStore::open(Arc::new(disk), CLUSTER)?))
    }
}

impl DirHarness {
    fn new() -> DirHarness {
        let harness = DirHarness { home: tempfile::tempdir().expect("a directory"), copies: Cell::new(0) };
        HeapStore::format(&DirDisk::create(&harness.home()).expect("create"), CLUSTER).expect("format");
        harness
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]
    #[test]
    fn conforms_in_memory(history in conformance::histories(60)) {
        conformance::run(&MemoryHarness::new(), &history);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 8, ..ProptestConfig::default() })]
    #[test]
    fn conforms_on_a_directory(history in conformance::histories(30)) {
        conformance::run(&DirHarness::new(), &history);
    }
}

#[test]
fn concurrent_flushes_and_commits_recover_consistently() {
    conformance::race_flushes_with_commits(&MemoryHarness::new(), 2000);
    conformance::race_flushes_with_commits(&DirHarness::new(), 300);
}

/// Cuts the power at every half step of a series of flushes that is long enough to trigger a merge.
#[test]
fn power_failure_at_any_step_recovers_to_a_commit() {
    let mut cut_at = 0;
    loop {
        let harness = MemoryHarness::new();
        harness.disk.cut_power_after(cut_at);
        let mut acknowledged = LogIndex(0);
        let mut committed = LogIndex(0);
        let opened = HeapStore::open(Arc::new(harness.disk.clone()), CLUSTER);
        if let Ok(store) = &opened {
            for index in 1..=DELTAS + 3 {
                let value = Some(Bytes::copy_from_slice(&index.to_be_bytes()));
                let change = |family| (family, Bytes::from("counter"), value.clone());
                let changes = conformance::batch(LogIndex(index), &[change(Family::Edges), change(Family::Loads)]);
                store.commit(&changes).expect("a commit does not access the disk");
                committed = LogIndex(index);
                // A failed flush may be retried.
                if let Ok(flushed) = store.flush().or_else(|_| store.flush()) {
                    acknowledged = flushed;
                }
            }
        }
        let survived = !harness.disk.is_powered_off();
        harness.disk.restore_power();
        let store = harness.open(&harness.home()).expect("open after a power cut");
        assert!((acknowledged..=committed).contains(&store.applied()), "cut at {cut_at}");
        let counter = (store.applied().0 > 0).then(|| Bytes::copy_from_slice(&store.applied().0.to_be_bytes()));
        for family in [Family::Edges, Family::Loads] {
            assert_eq!(store.get(family, b"counter").expect("get"), counter);
        }
        if survived {
            assert_eq!(acknowledged, committed);
            return;
        }
        cut_at += 1;
    }
}

#[test]
fn merges_bound_the_number_of_files() {
    let harness = MemoryHarness::new();
    let store = harness.open(&harness.home()).expect("open");
    for index in 1..=5 * DELTAS {
        let change = (Family::Edges, Bytes::from(index.to_string()), Some(Bytes::from("x")));
        store.commit(&conformance::batch(LogIndex(index), &[change])).expect("commit");
        store.flush().expect("flush");
        assert!(harness.disk.list().expect("list").len() <= MAX_DELTAS + 2);
    }
}

#[test]
fn next_flush_includes_the_changes_of_a_failed_flush() {
    let harness = MemoryHarness::new();
    let store = HeapStore::open(Arc::new(harness.disk.clone()), CLUSTER).expect("open");
    let put = |index: u64, value: &'static str| {
        let change = (Family::Edges, Bytes::from("k"), Some(Bytes::from(value)));
        store.commit(&conformance::batch(LogIndex(index), &[change])).expect("commit");
    };
    put(1, "first");
    for half_steps in [0, 1] {
        harness.disk.cut_power_after(half_steps);
        assert_eq!(store.flush().expect_err("the power is off").kind, ErrorKind::Unavailable);
        assert_eq!(store.flushed(), LogIndex(0));
    }
    put(2, "second");
    harness.disk.restore_power();
    assert_eq!(store.flush().expect("flush"), LogIndex(2));
    drop(store);
    let store = harness.open(&harness.home()).expect("open");
    assert_eq!(store.get(Family::Edges, b"k").expect("get"), Some(Bytes::from("second")));
}

#[test]
fn missing_or_corrupt_file_is_named_in_the_error() {
    let harness = MemoryHarness::new();
    conformance::run(&harness, &[Step::Commit(vec![]), Step::Flush, Step::Commit(vec![]), Step::Flush]);
    let open_error = |harness: &MemoryHarness| harness.open(&harness.home()).err().expect("refused");
    let first = file::name(1, false);
    let bytes = harness.disk.read(&first).expect("read");
    harness.disk.remove(&first).expect("remove");
    let error = open_error(&harness);
    assert_eq!(error.kind, ErrorKind::Corrupt);
    assert!(error.what.contains("the file before heap-0000000000000002.delta is missing"), "{error}");
    harness.disk.replace(&first, &[&bytes[..20]]).expect("write");
    let error = open_error(&harness);
    assert!(error.what.contains("heap-0000000000000001.delta has a wrong checksum"), "{error}");
    assert!(error.what.ends_with("restore the database from a backup or a checkpoint"), "{error}");
}

#[test]
fn a_directory_in_use_is_refused() {
    let dir = tempfile::tempdir().expect("a directory");
    let _locked = DirDisk::open(dir.path()).expect("open");
    let error = DirDisk::open(dir.path()).err().expect("refused");
    assert_eq!(error.kind, ErrorKind::Busy);
    assert!(error.what.contains("another process holds its lock"), "{error}");
    let error = DirDisk::open(&dir.path().join("absent")).err().expect("refused");
    assert_eq!(error.kind, ErrorKind::NotFound);
}

#[test]
fn format_requires_an_empty_disk() {
    let disk = MemoryDisk::new("/db");
    disk.replace("something", &[]).expect("write");
    let error = HeapStore::format(&disk, CLUSTER).expect_err("refused");
    assert_eq!(error.kind, ErrorKind::AlreadyExists);
    let error = HeapStore::open(Arc::new(disk), CLUSTER).err().expect("refused");
    assert!(error.what.contains("holds no FORMAT file"), "{error}");
}
