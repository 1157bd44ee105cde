use super::*;
use crate::conformance;
use bytes::Bytes;
use meta::Read as _;
use std::collections::BTreeMap;

const CLUSTER: ClusterId = ClusterId(0xc1);
const RECORDS: u64 = 20_000;

fn key(n: u64) -> String {
    format!("directory-{}/file-{n:08}", n / 1_000)
}

fn value(n: u64) -> Bytes {
    // The value is incompressible, so that the table has many blocks.
    (0..8).flat_map(|word| (n * 8 + word).wrapping_mul(0x9e37_79b9_7f4a_7c15).to_be_bytes()).collect::<Vec<u8>>().into()
}

fn config() -> RocksConfig {
    RocksConfig { block_cache_bytes: 1 << 20, memtable_bytes: 8 << 20, ..RocksConfig::default() }
}

fn open(dir: &Path) -> Result<RocksStore, StoreError> {
    RocksStore::open(dir, &config(), CLUSTER)
}

/// Creates a compacted database with many blocks.
fn create_filled(dir: &Path) {
    RocksStore::format(dir, CLUSTER).expect("an empty directory");
    let store = open(dir).expect("formatted");
    for first in (0..RECORDS).step_by(1_000) {
        let records: Vec<_> = (first..first + 1_000)
            .map(|n| (Family::Edges, Bytes::from(key(n)), Some(value(n))))
            .chain([(Family::Inodes, Bytes::from(key(first)), Some(value(first)))])
            .collect();
        store.commit(&conformance::batch(LogIndex(first + 1), &records)).expect("commit");
    }
    store.flush().expect("flush");
    assert!(store.compact(&mut || true).expect("compact"));
    store.wait_for_compaction().expect("settle");
}

fn tables(dir: &Path) -> Vec<PathBuf> {
    let files = fs::read_dir(dir).expect("list").map(|file| file.expect("list").path());
    let mut tables: Vec<PathBuf> = files.filter(|path| path.extension().is_some_and(|kind| kind == "sst")).collect();
    tables.sort_by_key(|path| fs::metadata(path).expect("the table exists").len());
    tables
}

fn edges(dir: &Path) -> BTreeMap<Bytes, Bytes> {
    let store = open(dir).expect("the database opens");
    store.scan(Family::Edges, b"", b"z", usize::MAX).expect("the edges are readable").into_iter().collect()
}

#[test]
fn corrupt_block_loses_only_its_own_records() {
    let dir = tempfile::tempdir().expect("a directory");
    let db_dir = dir.path().join("db");
    create_filled(&db_dir);
    let largest = tables(&db_dir).pop().expect("a table");
    let mut bytes = fs::read(&largest).expect("read");
    let middle = bytes.len() / 2;
    bytes[middle] ^= 0x55;
    fs::write(&largest, bytes).expect("write");
    let read = open(&db_dir).expect("the database opens").scan(Family::Edges, b"", b"z", usize::MAX);
    assert_eq!(read.expect_err("a block is corrupt").kind, ErrorKind::Corrupt);

    let repaired = RocksStore::repair(&db_dir, CLUSTER).expect("the repair succeeds");
    assert_eq!((repaired.applied, repaired.gaps.len(), repaired.without_manifest), (LogIndex(RECORDS - 999), 1, false));
    let gap = &repaired.gaps[0];
    let remaining = edges(&db_dir);
    let lost = usize::try_from(RECORDS).expect("the record count fits in usize") - remaining.len();
    assert!((1..400).contains(&lost), "{lost} records were lost for one block of 16 KiB");
    for n in 0..RECORDS {
        let key = Bytes::from(key(n));
        let is_lost = gap.after[..] < key[..] && gap.before.as_ref().is_none_or(|before| key[..] < before[..]);
        match remaining.get(&key) {
            Some(found) => assert_eq!(*found, value(n)),
            None => assert!(is_lost, "{key:?} is missing but outside the reported gap {gap:?}"),
        }
    }
    assert!(repaired.kept.join(largest.file_name().expect("a name")).exists(), "the old files are kept");
    let error = RocksStore::repair(&db_dir, CLUSTER).expect_err("the old files block another repair");
    assert!(error.what.contains("contains files from an earlier repair; move it"), "{error}");
}

#[test]
fn tables_are_recovered_without_a_manifest() {
    let dir = tempfile::tempdir().expect("a directory");
    let db_dir = dir.path().join("db");
    create_filled(&db_dir);
    let original = edges(&db_dir);
    for file in fs::read_dir(&db_dir).expect("list").map(|file| file.expect("list").path()) {
        if file.file_name().is_some_and(|name| name.to_string_lossy().starts_with("MANIFEST")) {
            fs::remove_file(file).expect("remove");
        }
    }
    assert_eq!(open(&db_dir).err().expect("no manifest").kind, ErrorKind::Corrupt);
    let repaired = RocksStore::repair(&db_dir, CLUSTER).expect("the repair succeeds");
    assert!(repaired.without_manifest && repaired.gaps.is_empty(), "{repaired:?}");
    assert_eq!((repaired.applied, edges(&db_dir)), (LogIndex(RECORDS - 999), original));
}

#[test]
fn interrupted_repair_is_completed_by_the_next_run() {
    let dir = tempfile::tempdir().expect("a directory");
    let db_dir = dir.path().join("db");
    create_filled(&db_dir);
    let original = edges(&db_dir);
    // Simulate a crash after the old marker and some of the old files were moved away.
    let dirs = RepairDirs::new(&db_dir);
    let copy = open(&db_dir).expect("the database opens");
    copy.checkpoint(&dirs.repairing).expect("a copy");
    drop(copy);
    fs::create_dir(&dirs.damaged).expect("make");
    fs::rename(db_dir.join(marker::NAME), dirs.damaged.join(marker::NAME)).expect("move");
    let table = tables(&db_dir).pop().expect("a table");
    fs::rename(&table, dirs.damaged.join(table.file_name().expect("a name"))).expect("move");
    let error = open(&db_dir).err().expect("refused");
    assert!(error.what.contains("it holds no FORMAT file"), "{error}");
    RocksStore::repair(&db_dir, CLUSTER).expect("the repair resumes");
    assert_eq!(edges(&db_dir), original);
    assert!(!dirs.repairing.exists() && !dirs.repaired.exists());
}

#[test]
fn repair_preserves_an_intact_database() {
    let dir = tempfile::tempdir().expect("a directory");
    let db_dir = dir.path().join("db");
    create_filled(&db_dir);
    let original = edges(&db_dir);
    let open_store = open(&db_dir).expect("the database opens");
    assert_eq!(RocksStore::repair(&db_dir, CLUSTER).expect_err("the database is locked").kind, ErrorKind::Busy);
    drop(open_store);
    let repaired = RocksStore::repair(&db_dir, CLUSTER).expect("the repair succeeds");
    assert!(repaired.gaps.is_empty() && !repaired.without_manifest);
    assert_eq!(edges(&db_dir), original);
    let error = RocksStore::repair(&db_dir, ClusterId(1)).expect_err("the database belongs to another cluster");
    assert_ne!(error.kind, ErrorKind::Corrupt);
}
