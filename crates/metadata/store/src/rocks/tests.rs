use super::*;
use crate::conformance::{self, Harness, Step};
use proptest::prelude::*;
use std::cell::Cell;
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

const CLUSTER: ClusterId = ClusterId(0xc1);

/// Returns a configuration small enough that a history of large records triggers automatic flushes.
fn small() -> RocksConfig {
    RocksConfig { block_cache_bytes: 1 << 20, memtable_bytes: 512 << 10, max_open_files: 64, ..RocksConfig::default() }
}

struct DirHarness {
    dir: tempfile::TempDir,
    copies: Cell<u32>,
}

impl DirHarness {
    fn new() -> DirHarness {
        let harness = DirHarness { dir: tempfile::tempdir().expect("a directory"), copies: Cell::new(0) };
        RocksStore::format(&harness.home(), CLUSTER).expect("format");
        harness
    }
    fn open_error(&self) -> StoreError {
        RocksStore::open(&self.home(), &small(), CLUSTER).err().expect("refused")
    }
}

impl Harness for DirHarness {
    fn home(&self) -> PathBuf {
        self.dir.path().join("db")
    }
    fn fresh(&self) -> PathBuf {
        self.copies.set(self.copies.get() + 1);
        self.dir.path().join(format!("copy-{}", self.copies.get()))
    }
    fn open(&self, path: &Path) -> Result<Box<dyn Store>, StoreError> {
        Ok(Box::new(RocksStore::open(path, &small(), CLUSTER)?))
    }
}

fn put(index: u64, key: &str, value: &[u8]) -> Changes {
    let change = (Family::Edges, Bytes::copy_from_slice(key.as_bytes()), Some(Bytes::copy_from_slice(value)));
    conformance::batch(LogIndex(index), &[change])
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 16, ..ProptestConfig::default() })]
    #[test]
    fn conforms(history in conformance::histories(40)) {
        conformance::run(&DirHarness::new(), &history);
    }
}

#[test]
fn concurrent_flushes_and_commits_recover_consistently() {
    conformance::race_flushes_with_commits(&DirHarness::new(), 5000);
}

#[test]
fn drop_loses_unflushed_commits() {
    let harness = DirHarness::new();
    let store = harness.open(&harness.home()).expect("open");
    store.commit(&put(1, "kept", b"")).expect("commit");
    store.flush().expect("flush");
    store.commit(&put(2, "lost", b"")).expect("commit");
    drop(store);
    let store = harness.open(&harness.home()).expect("open");
    assert_eq!((store.applied(), store.flushed()), (LogIndex(1), LogIndex(1)));
    assert_eq!(store.get(Family::Edges, b"lost").expect("get"), None);
}

#[test]
fn memtables_flush_automatically_within_their_budget() {
    let harness = DirHarness::new();
    let store = RocksStore::open(&harness.home(), &small(), CLUSTER).expect("open");
    for index in 1..=2000 {
        store.commit(&put(index, &format!("key-{index:08}"), &[7; 4096])).expect("commit");
        let used = store.usage().memtable_bytes();
        assert!(used <= 512 << 10, "{used} bytes of memtables");
    }
    assert_eq!(store.flushed(), LogIndex(0), "an automatic flush does not advance the flushed index");
    let usage = store.usage();
    assert!(usage.disk_bytes() > 0 && usage.block_cache_capacity_bytes == 1 << 20, "{usage:?}");
    assert!(usage.families.iter().any(|family| family.family == Family::Edges && family.keys > 0), "{usage:?}");
    assert!(!usage.is_stopped && usage.background_errors == 0, "{usage:?}");
    drop(store);
    let store = harness.open(&harness.home()).expect("open");
    assert!(store.applied() > LogIndex(1000), "{} was recovered", store.applied());
}

#[test]
fn compaction_reclaims_deleted_records_and_can_be_cancelled() {
    let harness = DirHarness::new();
    let store = RocksStore::open(&harness.home(), &small(), CLUSTER).expect("open");
    let noise = |index: u64| -> Vec<u8> {
        (1..=64).flat_map(|word| (index * 64 + word).wrapping_mul(0x9e37_79b9_7f4a_7c15).to_be_bytes()).collect()
    };
    for index in 1..=4000 {
        store.commit(&put(index, &format!("key-{index:08}"), &noise(index))).expect("commit");
    }
    store.flush().expect("flush");
    for index in 1..=4000 {
        let deletion = (Family::Edges, Bytes::from(format!("key-{index:08}")), None);
        store.commit(&conformance::batch(LogIndex(4000 + index), &[deletion])).expect("commit");
    }
    store.flush().expect("flush");
    let before = store.usage();
    assert!(
        !store.compact(&mut || false).expect("a cancelled compaction does not fail"),
        "the compaction is cancelled immediately"
    );
    assert!(store.compact(&mut || true).expect("compact"));
    store.wait_for_compaction().expect("settle");
    let after = store.usage();
    assert!(after.live_disk_bytes() < before.live_disk_bytes(), "{before:?} {after:?}");
    assert!(after.live_disk_bytes() < 100_000, "two megabytes were removed: {after:?}");
    let edges = after.families.iter().find(|family| family.family == Family::Edges).expect("all families");
    assert_eq!((edges.keys, edges.live_disk_bytes), (0, 0));
    assert_eq!(store.get(Family::Edges, b"key-00000001").expect("get"), None);
    let metrics = store.figures();
    let metric = |name: &str| metrics.iter().find(|(metric_name, _)| metric_name == name).map(|(_, value)| *value);
    assert_eq!(metric("RocksInodeLiveSstFilesSize"), Some(after.live_disk_bytes()));
    assert_eq!(metric("RocksRecords.edges"), Some(0));
    assert_eq!(metric("RocksWriteStopped"), Some(0));
}

/// Environment variable with the database directory of the child process that is killed.
const VICTIM: &str = "STORE_TEST_VICTIM_DIR";

/// Runs in the child process: commits and flushes until it is killed, and prints each flushed index.
fn victim(dir: &str) {
    let store = RocksStore::open(Path::new(dir), &small(), CLUSTER).expect("open");
    std::thread::scope(|scope| {
        scope.spawn(|| {
            for index in store.applied().0 + 1..=u64::MAX {
                let value = Some(Bytes::from(vec![7; 512]));
                let name = Bytes::from(format!("key-{index:016}"));
                let families = [Family::Edges, Family::Inodes, Family::Containers];
                let changes = families.map(|family| (family, name.clone(), value.clone()));
                store.commit(&conformance::batch(LogIndex(index), &changes)).expect("commit");
            }
        });
        loop {
            println!("flushed {}", store.flush().expect("flush").0);
        }
    });
}

#[test]
fn a_killed_process_loses_only_the_newest_commits() {
    if let Ok(dir) = std::env::var(VICTIM) {
        return victim(&dir);
    }
    let harness = DirHarness::new();
    for round in 1..=4 {
        let mut victim = Command::new(std::env::current_exe().expect("this test"))
            .args(["--exact", "rocks::tests::a_killed_process_loses_only_the_newest_commits", "--nocapture"])
            .env(VICTIM, harness.home())
            .stdout(Stdio::piped())
            .spawn()
            .expect("start the victim");
        let lines = BufReader::new(victim.stdout.take().expect("piped")).lines().map_while(Result::ok);
        let mut flushed = lines.filter_map(|line| line.strip_prefix("flushed ")?.parse::<u64>().ok());
        let first = flushed.find(|index| *index >= 500 * round).expect("the child flushes until it is killed");
        victim.kill().expect("kill");
        let last = flushed.last().unwrap_or(first);
        victim.wait().expect("the child exits");

        let store = harness.open(&harness.home()).expect("open after a kill");
        let applied = store.applied().0;
        assert!(applied >= last, "{last} was flushed, but {applied} was recovered");
        for family in [Family::Edges, Family::Inodes, Family::Containers] {
            let found = store.scan(family, b"", b"z", usize::MAX).expect("scan");
            assert_eq!(u64::try_from(found.len()).expect("the record count fits in u64"), applied, "{family:?}");
            let newest = found.last().map(|(key, _)| key.clone());
            assert_eq!(newest, Some(Bytes::from(format!("key-{applied:016}"))));
        }
    }
}

/// Environment variable with the mount point of the child process's small disk.
const SMALL_DISK: &str = "STORE_TEST_SMALL_DISK";

/// Runs in the child process: fills the given disk.
fn fill_disk(disk: &str) {
    let home = Path::new(disk).join("db");
    RocksStore::format(&home, CLUSTER).expect("format");
    let store = RocksStore::open(&home, &small(), CLUSTER).expect("open");
    // The values are incompressible, because each word is a multiplicative hash of its index.
    let noise = |index: u64| -> Vec<u8> {
        (1..=512).flat_map(|word| (index * 512 + word).wrapping_mul(0x9e37_79b9_7f4a_7c15).to_be_bytes()).collect()
    };
    let mut flushed = LogIndex(0);
    let error = (1..10_000).find_map(|index| {
        let step = store.commit(&put(index, &format!("key-{index:08}"), &noise(index)));
        let step = step.and_then(|()| if index % 50 == 0 { store.flush() } else { Ok(flushed) });
        step.map(|covered| flushed = covered).err()
    });
    let error = error.expect("a disk of 8 MiB does not hold 40 MB");
    assert_eq!(error.kind, ErrorKind::Full, "{error}");
    assert!(error.what.contains("free space on that disk"), "{error}");
    assert_eq!(store.flush().expect_err("still full").kind, ErrorKind::Full);
    drop(store);
    // Flushed data is still readable from the full disk.
    let store = RocksStore::open(&home, &small(), CLUSTER).map_err(|error| error.kind);
    match store {
        Ok(store) => {
            assert!(flushed > LogIndex(0) && store.applied() >= flushed);
            assert_eq!(store.get(Family::Edges, b"key-00000001").expect("get").expect("the record exists"), noise(1));
        }
        Err(kind) => assert_eq!(kind, ErrorKind::Full),
    }
    println!("the disk was filled");
}

#[test]
fn a_full_disk_is_named() {
    if let Ok(disk) = std::env::var(SMALL_DISK) {
        return fill_disk(&disk);
    }
    if let Err(reason) = testkit::mounts::check_unshare(&["--map-root-user", "--mount"]) {
        return testkit::skip(&reason);
    }
    let dir = tempfile::tempdir().expect("a directory");
    let script =
        "mount -t tmpfs -o size=8m tmpfs \"$0\" && exec \"$1\" --exact rocks::tests::a_full_disk_is_named --nocapture";
    let output = Command::new("unshare")
        .args(["--map-root-user", "--mount", "sh", "-c", script])
        .arg(dir.path())
        .arg(std::env::current_exe().expect("this test"))
        .env(SMALL_DISK, dir.path())
        .output()
        .expect("unshare");
    let stdout = String::from_utf8_lossy(&output.stdout);
    assert!(stdout.contains("the disk was filled"), "{stdout}\n{}", String::from_utf8_lossy(&output.stderr));
}

#[test]
fn checkpoint_during_commits_matches_one_commit() {
    let harness = DirHarness::new();
    let store = harness.open(&harness.home()).expect("open");
    std::thread::scope(|scope| {
        let store = &store;
        let writer = scope.spawn(move || {
            for index in 1..=3000 {
                store.commit(&put(index, &format!("key-{index:08}"), b"value")).expect("commit");
            }
        });
        loop {
            let is_finished = writer.is_finished();
            let path = harness.fresh();
            let flushed = store.flush().expect("flush");
            let applied = store.checkpoint(&path).expect("checkpoint");
            assert!(applied >= flushed);
            let copy = harness.open(&path).expect("open a checkpoint");
            assert_eq!(copy.applied(), applied);
            let records = copy.scan(Family::Edges, b"", b"z", usize::MAX).expect("scan").len();
            assert_eq!(u64::try_from(records).expect("the record count fits in u64"), applied.0);
            if is_finished {
                break;
            }
        }
    });
}

#[test]
fn partial_checkpoint_is_cleaned_up() {
    let harness = DirHarness::new();
    let store = harness.open(&harness.home()).expect("open");
    let path = harness.fresh();
    fs::create_dir(durable::partial(&path)).expect("create");
    fs::write(durable::partial(&path).join("CURRENT"), b"half").expect("write");
    assert_eq!(store.checkpoint(&path).expect("checkpoint"), LogIndex(0));
    assert!(!durable::partial(&path).exists());
    assert_eq!(store.checkpoint(&path).expect_err("the path exists").kind, ErrorKind::AlreadyExists);
}

#[test]
fn a_missing_or_unformatted_directory_is_refused() {
    let dir = tempfile::tempdir().expect("a directory");
    let open = |dir: &Path| RocksStore::open(dir, &small(), CLUSTER).err().expect("refused");
    let error = open(&dir.path().join("absent"));
    assert_eq!(error.kind, ErrorKind::NotFound);
    assert!(error.what.contains("there is no such directory; run `goosefs format`"), "{error}");
    let error = open(dir.path());
    assert_eq!(error.kind, ErrorKind::Precondition);
    assert!(error.what.contains("it holds no FORMAT file"), "{error}");
    fs::write(dir.path().join("something"), b"").expect("write");
    let error = RocksStore::format(dir.path(), CLUSTER).expect_err("refused");
    assert!(error.what.contains("the directory is not empty; move its contents elsewhere"), "{error}");
    let file = dir.path().join("something");
    assert_eq!(open(&file).kind, ErrorKind::NotFound);
    RocksStore::format(&file, CLUSTER).expect_err("not a directory");
}

#[test]
fn a_foreign_or_newer_database_is_refused() {
    let harness = DirHarness::new();
    let error = RocksStore::open(&harness.home(), &small(), ClusterId(2)).err().expect("refused");
    assert_eq!(error.kind, ErrorKind::Precondition);
    assert!(error.what.contains("it belongs to cluster-000000000000000000000000000000c1"), "{error}");
    let marker = harness.home().join("FORMAT");
    fs::write(&marker, fs::read_to_string(&marker).expect("read").replace("format 1", "format 2")).expect("write");
    assert!(harness.open_error().what.contains("it has format 2, but this release supports up to 1"));
}

#[test]
fn a_database_in_use_is_refused() {
    let harness = DirHarness::new();
    let _open_store = harness.open(&harness.home()).expect("open");
    let error = harness.open_error();
    assert_eq!(error.kind, ErrorKind::Busy);
    assert!(error.what.contains("another process holds its lock; stop that master"), "{error}");
}

/// Removes or truncates each file of a database in turn.
#[test]
fn corruption_is_detected_on_open_or_read() {
    let harness = DirHarness::new();
    let list = || -> Vec<_> {
        fs::read_dir(harness.home()).expect("list").map(|file| file.expect("list").file_name()).collect()
    };
    let formatted = list();
    conformance::run(
        &harness,
        &[Step::Commit(vec![(Family::Edges, Bytes::from("k"), Some(Bytes::from(vec![7; 4096])))]), Step::Flush],
    );
    let copy = |copy_dir: &Path| {
        fs::create_dir(copy_dir).expect("create");
        for file in fs::read_dir(harness.home()).expect("list").map(|file| file.expect("list")) {
            fs::copy(file.path(), copy_dir.join(file.file_name())).expect("copy");
        }
    };
    let names = list();
    let is_vital = |name: &str| name == "CURRENT" || name.starts_with("MANIFEST") || name.ends_with(".sst");
    let vital: Vec<_> = names.iter().filter(|name| is_vital(&name.to_string_lossy())).collect();
    assert!(vital.len() >= 4, "{names:?}");
    for name in vital {
        for truncate in [false, true] {
            let copy_dir = harness.fresh();
            copy(&copy_dir);
            let path = copy_dir.join(name);
            if truncate {
                let bytes = fs::read(&path).expect("read");
                fs::write(&path, &bytes[..bytes.len() / 2]).expect("write");
            } else {
                fs::remove_file(&path).expect("remove");
            }
            let opened = RocksStore::open(&copy_dir, &small(), CLUSTER);
            let error =
                opened.err().unwrap_or_else(|| panic!("damage to {name:?} was not detected (truncated: {truncate})"));
            assert_eq!(error.kind, ErrorKind::Corrupt, "{name:?} (truncated: {truncate}): {error}");
            assert!(error.what.contains("restore the database from a backup or a checkpoint"), "{error}");
        }
    }
    // A flipped bit preserves the length, so only a read of the record detects it. Skip the tables written by
    // formatting, whose records are not read.
    for name in names.iter().filter(|name| name.to_string_lossy().ends_with(".sst") && !formatted.contains(name)) {
        let copy_dir = harness.fresh();
        copy(&copy_dir);
        let mut bytes = fs::read(copy_dir.join(name)).expect("read");
        bytes[8] ^= 1;
        fs::write(copy_dir.join(name), bytes).expect("write");
        let read = RocksStore::open(&copy_dir, &small(), CLUSTER).and_then(|store| {
            store.get(Family::Edges, b"k")?;
            store.get(Family::State, b"applied")
        });
        assert_eq!(read.expect_err("a flipped bit").kind, ErrorKind::Corrupt, "{name:?}");
    }
}
