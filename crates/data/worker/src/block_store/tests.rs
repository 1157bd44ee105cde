mod damage;
mod demote;
mod history;
mod link;
mod locking;
mod packs;
mod reconfigure;
mod saved_order;
mod scrub;
mod tiers;

use super::io::memory::{Fault, FaultTarget, MemoryIo};
use super::table::IDLE_FILES_MAX;
use super::*;
use crate::block_store::io::real::RealIo;
use crate::config::DirectoryConfig;
use bytes::Bytes;
use proptest::prelude::*;
use rpc::Checksums;
use std::collections::BTreeMap;
use tier::{PIECE_BYTES, Permille, Settings, Watermarks};
use types::{ContainerId, Fingerprint, MountId, Ordinal};

const MIB: u64 = 1024 * 1024;

fn config(path: &str, quota_bytes: u64) -> DirectoryConfig {
    DirectoryConfig {
        path: path.into(),
        tier: Ordinal(0),
        medium: Medium::Ssd,
        quota_bytes,
        watermarks: Watermarks { high: Permille::new(1000).expect("whole"), low: Permille::new(900).expect("below") },
    }
}

fn open_at(io: Arc<dyn BlockIo>, directories: &[DirectoryConfig]) -> Result<(BlockStore, Identity), WorkerError> {
    let budget = Budget::new(64 * MIB);
    BlockStore::open(directories, Settings::default(), io, budget, Arc::default(), 77)
}

fn open(io: &MemoryIo, quota_bytes: u64) -> BlockStore {
    open_at(Arc::new(io.clone()), &[config("/d", quota_bytes)]).expect("a directory in memory").0
}

fn block(index: u64) -> BlockId {
    ContainerId(5).block(index).expect("small")
}

fn origin(tag: &str) -> Origin {
    Origin { mount: MountId(1), key: "k".into(), fingerprint: Some(Fingerprint::Etag(tag.into())) }
}

fn pattern(seed: u64, length: u64) -> Bytes {
    (0..length).map(|offset| u8::try_from((offset / 7 + offset + seed * 31) % 251).expect("below 251")).collect()
}

async fn put(store: &BlockStore, id: BlockId, class: Class, data: &Bytes) -> Result<(), WorkerError> {
    let length = u64::try_from(data.len()).expect("small");
    let mut stream = store.create(id, MountId(1), class, length.max(1)).await?;
    for part in data.chunks(100_000) {
        stream.append(Bytes::copy_from_slice(part), Checksums::default()).await?;
    }
    stream.commit().await?;
    store.check_invariants();
    Ok(())
}

/// Reads a whole block, or returns its first missing piece.
async fn get(store: &BlockStore, id: BlockId) -> Result<Result<Bytes, u32>, WorkerError> {
    let Some(lease) = store.lease(id).await? else { return Ok(Err(0)) };
    let mut all = Vec::new();
    let mut offset = 0;
    while offset < lease.length() {
        let end = (offset + MIB).min(lease.length());
        match lease.read(offset..end).await? {
            ReadOutcome::Bytes(bytes) => all.extend_from_slice(&bytes),
            ReadOutcome::Missing { piece } => return Ok(Err(piece)),
        }
        offset = end;
    }
    Ok(Ok(all.into()))
}

#[tokio::test]
async fn non_evictable_blocks_of_every_size_survive_a_crash() {
    let io = MemoryIo::default();
    let store = open(&io, 64 * MIB);
    let sizes = [1, PIECE_BYTES - 1, PIECE_BYTES, PIECE_BYTES + 1, 3 * MIB + 17];
    for (index, size) in (0..).zip(sizes) {
        put(&store, block(index), Class::Unpersisted, &pattern(index, size)).await.expect("the block fits");
        put(&store, block(100 + index), Class::Evictable, &pattern(index, size)).await.expect("the block fits");
    }
    let mut uncommitted = store.create(block(50), MountId(1), Class::Unpersisted, MIB).await.expect("the block fits");
    uncommitted.append(pattern(1, 5), Checksums::default()).await.expect("memory");
    uncommitted.flush().await.expect("memory");
    for after in [io.kill(), io.crash()] {
        let store = open(&after, 64 * MIB);
        store.check_invariants();
        for (index, size) in (0..).zip(sizes) {
            assert_eq!(get(&store, block(index)).await.expect("readable"), Ok(pattern(index, size)));
            let cached = get(&store, block(100 + index)).await.expect("readable");
            assert!(cached == Ok(pattern(index, size)) || cached == Err(0), "the block is complete or absent");
        }
        assert_eq!(store.resident_bytes(block(50)), None, "never committed");
        store.run_maintenance().await;
        assert!(after.paths().iter().all(|path| !path.to_string_lossy().ends_with(".tmp")), "{:?}", after.paths());
    }
}

#[tokio::test]
async fn dropped_stream_leaves_nothing() {
    let io = MemoryIo::default();
    let store = open(&io, 64 * MIB);
    let mut stream = store.create(block(0), MountId(1), Class::Evictable, 4 * MIB).await.expect("the block fits");
    stream.append(pattern(0, 3 * MIB), Checksums::default()).await.expect("the block fits");
    assert!(store.lease(block(0)).await.expect("readable").is_none(), "the block is invisible before its commit");
    assert!(store.create(block(0), MountId(1), Class::Evictable, MIB).await.is_err(), "one stream at a time");
    drop(stream);
    store.run_maintenance().await;
    store.check_invariants();
    assert_eq!((store.block_count(), store.directories()[0].used_bytes), (0, 0));
    assert!(io.paths().iter().all(|path| !path.starts_with("/d/blocks")), "{:?}", io.paths());
    put(&store, block(0), Class::Evictable, &pattern(0, 10)).await.expect("the block id can be used again");
}

#[tokio::test]
async fn flipped_bit_is_a_miss_if_evictable_and_an_error_otherwise() {
    let io = MemoryIo::default();
    let store = open(&io, 64 * MIB);
    put(&store, block(0), Class::Evictable, &pattern(0, 3 * PIECE_BYTES)).await.expect("the block fits");
    put(&store, block(1), Class::Unpersisted, &pattern(1, 3 * PIECE_BYTES)).await.expect("the block fits");
    for path in io.paths().iter().filter(|path| path.to_string_lossy().ends_with(".data")) {
        io.flip(path, PIECE_BYTES + 3);
    }
    assert_eq!(get(&store, block(0)).await.expect("a miss is no error"), Err(1));
    assert_eq!(store.resident_bytes(block(0)), Some(2 * PIECE_BYTES));
    store.check_invariants();
    let lease = store.lease(block(0)).await.expect("readable").expect("two pieces are cached");
    let piece = pattern(0, 3 * PIECE_BYTES).slice(65536..131072);
    assert_eq!(lease.fill(1, piece).await.expect("the block fits"), PIECE_BYTES);
    drop(lease);
    assert_eq!(get(&store, block(0)).await.expect("repaired"), Ok(pattern(0, 3 * PIECE_BYTES)));
    let error = get(&store, block(1)).await.expect_err("the only copy");
    assert_eq!(error.kind(), types::ErrorKind::Corrupt);
    assert!(error.to_string().contains("damaged at byte 65536"), "{error}");
    get(&store, block(1)).await.expect_err("the error persists");
    let metrics = store.metrics();
    assert_eq!((metrics.damaged_pieces.get(), metrics.lost_pieces.get()), (1, 1), "each piece is counted once");
    assert_eq!(store.corrupt_blocks(), [(block(1), PIECE_BYTES)]);
    assert_eq!(store.opens(block(1)), 0);
    // Another worker had an intact copy and persisted it.
    store.set_class(block(1).container(), Class::Evictable).await.expect("readable");
    assert_eq!((store.corrupt_blocks(), get(&store, block(1)).await.expect("a miss is no error")), (vec![], Err(1)));
}

#[tokio::test]
async fn pieces_are_filled_in_any_order_and_survive_a_restart() {
    let io = MemoryIo::default();
    let store = open(&io, 64 * MIB);
    let length = 10 * PIECE_BYTES + 100;
    let whole = pattern(3, length);
    let lease = store.lease_to_fill(block(0), length, &origin("a")).await.expect("the block fits");
    for first in [10, 3, 4] {
        let start = usize::try_from(u64::from(first) * PIECE_BYTES).expect("small");
        let end = (start + 65536).min(whole.len());
        lease.fill(first, whole.slice(start..end)).await.expect("the block fits");
    }
    assert_eq!((lease.present_until(3, 99), lease.missing_until(5, 99)), (5, 10));
    drop(lease);
    store.check_invariants();
    store.run_maintenance().await;
    let store = open(&io.kill(), 64 * MIB);
    assert_eq!(store.resident_bytes_and_medium(block(0)), Some((2 * PIECE_BYTES + 100, Medium::Ssd)));
    let lease = store.lease(block(0)).await.expect("readable").expect("the block is cached");
    let ReadOutcome::Bytes(bytes) = lease.read(length - 50..length).await.expect("readable") else {
        panic!("the piece is cached")
    };
    assert_eq!(bytes, whole.slice(whole.len() - 50..));
    drop(lease);
    let other = store.lease_to_fill(block(0), length, &origin("b")).await.expect("the block fits");
    assert!(!other.has(3), "bytes of two versions never mix");
}

#[tokio::test]
async fn full_store_evicts_or_fails_if_nothing_is_evictable() {
    let io = MemoryIo::default();
    let store = open(&io, 10 * MIB);
    for index in 0..10 {
        put(&store, block(index), Class::Evictable, &pattern(index, MIB)).await.expect("the block fits");
    }
    put(&store, block(20), Class::Pinned, &pattern(20, 3 * MIB)).await.expect("three blocks are evicted");
    assert_eq!((store.resident_bytes(block(2)), store.resident_bytes(block(3))), (None, Some(MIB)));
    let changes = store.take_changes(1000);
    assert!(changes.contains(&Change::Removed(block(0))), "{changes:?}");
    assert!(changes.contains(&Change::Present(Report {
        block: block(20),
        resident_bytes: 3 * MIB,
        unpersisted: true,
        is_extra: false
    })));
    assert!(!store.has_changes());
    let error = put(&store, block(21), Class::Pinned, &pattern(1, 8 * MIB))
        .await
        .expect_err("pinned blocks exceed their share");
    assert_eq!(error.kind(), types::ErrorKind::Full, "{error}");
    store.set_class(ContainerId(5), Class::Evictable).await.expect("readable");
    put(&store, block(21), Class::Pinned, &pattern(1, 8 * MIB)).await.expect("the first pinned block is evictable now");
}

#[tokio::test]
async fn a_quota_far_above_the_file_system_size_is_capped_and_the_directory_reopens() {
    let io = MemoryIo::default();
    io.limit(4 * MIB);
    let (store, data) = (open(&io, 10 << 30), pattern(0, MIB));
    assert_eq!(store.directories()[0].capacity_bytes, 4 * MIB);
    io.limit(MIB / 2);
    put(&store, block(0), Class::Evictable, &data).await.expect_err("the file system is full");
    io.limit(4 * MIB);
    for index in 1..10 {
        store.run_maintenance().await;
        put(&store, block(index), Class::Evictable, &data).await.expect("old blocks are evicted");
    }
}

#[tokio::test]
async fn freeing_a_generation_does_not_affect_open_readers() {
    let io = MemoryIo::default();
    let store = open(&io, 10 * MIB);
    put(&store, block(0), Class::Pinned, &pattern(0, MIB)).await.expect("the block fits");
    let lease = store.lease(block(0)).await.expect("readable").expect("the block is cached");
    assert_eq!(store.free(ContainerId(5)), 1);
    let ReadOutcome::Bytes(bytes) = lease.read(0..MIB).await.expect("still open") else { panic!("still open") };
    assert_eq!(bytes, pattern(0, MIB));
    put(&store, block(0), Class::Evictable, &pattern(9, MIB)).await.expect("the block id can be used again");
    drop(lease);
    store.run_maintenance().await;
    store.check_invariants();
    assert_eq!(
        get(&store, block(0)).await.expect("readable"),
        Ok(pattern(9, MIB)),
        "the late close spares the new copy"
    );
}

#[tokio::test]
async fn failing_directory_is_closed_and_others_keep_working() {
    let io = MemoryIo::default();
    let directories = [config("/bad", 10 * MIB), config("/good", 9 * MIB)];
    let (store, _) = open_at(Arc::new(io.clone()), &directories).expect("both work");
    put(&store, block(0), Class::Unpersisted, &pattern(0, MIB)).await.expect("on /bad, which is larger");
    io.fail(Fault { on: FaultTarget::Create, path: "/bad/blocks".into(), skip: 0, times: u64::MAX, errno: 30 });
    put(&store, block(1), Class::Evictable, &pattern(1, MIB)).await.expect("the block goes to /good");
    assert!(store.directories()[0].failure.contains("Read-only file system"), "{:?}", store.directories());
    assert_eq!(get(&store, block(0)).await.expect("readable"), Ok(pattern(0, MIB)), "its blocks remain readable");
}

#[tokio::test]
async fn full_file_system_rejects_writes_until_space_returns() {
    let io = MemoryIo::default();
    let store = open(&io, 100 * MIB);
    put(&store, block(0), Class::Evictable, &pattern(0, 2 * MIB)).await.expect("the block fits");
    io.limit(3 * MIB);
    let error = put(&store, block(1), Class::Evictable, &pattern(1, 2 * MIB)).await.expect_err("the disk is full");
    assert_eq!(error.kind(), types::ErrorKind::Full);
    assert!(error.to_string().contains("the file system of"), "{error}");
    assert!(put(&store, block(2), Class::Evictable, &pattern(1, 10)).await.is_err(), "closed until space is free");
    io.limit(100 * MIB);
    store.run_maintenance().await;
    put(&store, block(2), Class::Evictable, &pattern(1, 10)).await.expect("open again");
    store.check_invariants();
}

#[tokio::test]
async fn single_read_failure_is_retried_and_not_counted_as_corruption() {
    let io = MemoryIo::default();
    let store = open(&io, 100 * MIB);
    let data = pattern(0, 3 * PIECE_BYTES);
    put(&store, block(0), Class::Unpersisted, &data).await.expect("the block fits");
    io.fail(Fault { on: FaultTarget::Read, path: ".data".into(), skip: 1, times: 1, errno: 5 });
    assert_eq!(get(&store, block(0)).await.expect("readable"), Ok(data));
    assert_eq!(store.inner.metrics.damaged_pieces.get(), 0);
}

#[tokio::test]
async fn repeated_read_failures_abandon_the_directory() {
    let io = MemoryIo::default();
    let store = open(&io, 100 * MIB);
    for index in 0..40 {
        put(&store, block(index), Class::Evictable, &pattern(0, 10)).await.expect("the block fits");
    }
    io.fail(Fault { on: FaultTarget::Read, path: ".data".into(), skip: 0, times: u64::MAX, errno: 5 });
    for index in 0..40 {
        assert_eq!(get(&store, block(index)).await.expect("a miss"), Err(0));
    }
    assert!(store.directories()[0].failure.contains("reads failed"), "{:?}", store.directories());
    assert_eq!(store.block_count(), 0);
    store.check_invariants();
}

#[tokio::test]
async fn unpersisted_block_migrates_off_a_failing_directory() {
    let io = MemoryIo::default();
    let directories = [config("/bad", 60 * MIB), config("/good", 50 * MIB)];
    let (store, _) = open_at(Arc::new(io.clone()), &directories).expect("both work");
    put(&store, block(0), Class::Unpersisted, &pattern(0, MIB)).await.expect("on /bad, which is larger");
    for index in 1..40 {
        put(&store, block(index), Class::Evictable, &pattern(0, 10)).await.expect("the block fits");
    }
    let is_unreadable =
        |path: &std::path::Path| path.starts_with("/bad") && !path.to_string_lossy().contains("-000000.");
    for path in io.paths().iter().filter(|path| is_unreadable(path)) {
        let path = path.display().to_string();
        io.fail(Fault { on: FaultTarget::Read, path, skip: 0, times: u64::MAX, errno: 5 });
    }
    for index in 1..40 {
        let _ = get(&store, block(index)).await.expect("a miss at worst");
    }
    assert!(store.directories()[0].failure.contains("reads failed"), "{:?}", store.directories());
    store.run_maintenance().await;
    store.run_migrations().await;
    store.check_invariants();
    assert_eq!(get(&store, block(0)).await.expect("readable"), Ok(pattern(0, MIB)));
    assert!(io.paths().iter().any(|path| path.starts_with("/good") && path.to_string_lossy().contains("-000000.")));
}

#[tokio::test]
async fn quota_above_the_file_system_size_is_tolerated() {
    let io = MemoryIo::default();
    let store = open(&io, 100 * MIB);
    io.limit(10 * MIB);
    for index in 0..40 {
        put(&store, block(index), Class::Evictable, &pattern(index, MIB / 2)).await.expect("the block fits");
        store.run_maintenance().await;
    }
    assert_eq!(get(&store, block(39)).await.expect("readable"), Ok(pattern(39, MIB / 2)));
    store.check_invariants();
}

#[tokio::test]
async fn directories_record_their_owner() {
    let io = MemoryIo::default();
    let (store, first) = open_at(Arc::new(io.clone()), &[config("/a", MIB)]).expect("new");
    assert_eq!((first.identity, first.worker), (77, None));
    let error = open_at(Arc::new(io.clone()), &[config("/a", MIB)]).err().expect("in use");
    assert!(error.to_string().contains("/a is in use by another worker"), "{error}");
    let joined = Identity { worker: Some(types::WorkerId(4)), cluster: Some(types::ClusterId(9)), ..first };
    store.save_identity(joined).await.expect("memory");
    drop(store);
    let (store, reopened) = open_at(Arc::new(io.clone()), &[config("/b", MIB), config("/a", MIB)]).expect("one is new");
    assert_eq!(reopened, joined);
    drop(store);
    let foreign = MemoryIo::default();
    for (path, identity) in [("/a", 1), ("/b", 2)] {
        let dir = Dir::new(DirIndex(0), path.into());
        foreign.make_dir(&dir.root).expect("memory");
        dir.set_identity(&foreign, &Identity { identity, ..joined }).expect("memory");
    }
    let mismatch = open_at(Arc::new(foreign), &[config("/a", MIB), config("/b", MIB)]).err().expect("mixed");
    assert!(mismatch.to_string().contains("/a and /b belong to different workers"), "{mismatch}");
}

#[tokio::test]
async fn corrupt_sidecar_quarantines_the_block() {
    let io = MemoryIo::default();
    let store = open(&io, 100 * MIB);
    put(&store, block(0), Class::Unpersisted, &pattern(0, 10)).await.expect("the block fits");
    let meta =
        io.paths().into_iter().find(|path| path.extension().is_some_and(|end| end == "meta")).expect("a sidecar");
    io.flip(&meta, 20);
    let after = io.kill();
    let store = open(&after, 100 * MIB);
    assert_eq!((store.block_count(), store.metrics().damaged_blocks.get()), (0, 1));
    assert_eq!(after.paths().iter().filter(|path| path.starts_with("/d/damaged")).count(), 2);
    assert_eq!(
        (store.corrupt_blocks(), open(&after.kill(), 100 * MIB).corrupt_blocks()),
        (vec![(block(0), 0)], vec![(block(0), 0)])
    );
}

#[tokio::test]
async fn transient_sidecar_read_error_loses_no_block() {
    let mut io = MemoryIo::default();
    put(&open(&io, 100 * MIB), block(0), Class::Unpersisted, &pattern(0, 10)).await.expect("the block fits");
    for (errno, times, is_available) in [(5, 1, true), (5, 2, false), (24, 2, false), (5, 0, true)] {
        io = io.kill();
        io.fail(Fault { on: FaultTarget::Read, path: ".meta".into(), skip: 0, times, errno });
        let store = open(&io, 100 * MIB);
        assert_eq!(store.corrupt_blocks(), if is_available { vec![] } else { vec![(block(0), 0)] });
        assert_eq!(get(&store, block(0)).await.is_ok_and(|read| read == Ok(pattern(0, 10))), is_available);
    }
}

#[tokio::test]
async fn small_closed_blocks_reopen_without_reading_their_sidecars() {
    const BLOCKS: u64 = 2 * IDLE_FILES_MAX as u64;
    let io = MemoryIo::default();
    let store = open(&io, 100 * MIB);
    for index in 0..BLOCKS {
        put(&store, block(index), Class::Evictable, &pattern(index, 10)).await.expect("the block fits");
    }
    io.fail(Fault { on: FaultTarget::Read, path: ".meta".into(), skip: 0, times: u64::MAX, errno: 5 });
    for index in (0..BLOCKS).chain(0..BLOCKS) {
        assert_eq!(get(&store, block(index)).await.expect("readable"), Ok(pattern(index, 10)));
    }
    store.free(ContainerId(5));
    assert!(store.lease(block(0)).await.expect("the lookup succeeds").is_none());
    put(&store, block(0), Class::Evictable, &pattern(7, 12)).await.expect("the block fits");
    assert_eq!(get(&store, block(0)).await.expect("readable"), Ok(pattern(7, 12)));
}

#[tokio::test]
async fn quarantined_blocks_are_kept_until_a_master_releases_them() {
    const BLOCKS: u64 = 1_100;
    let io = MemoryIo::default();
    let store = open(&io, 100 * MIB);
    for index in 0..BLOCKS {
        put(&store, block(index), Class::Unpersisted, &pattern(index, 10)).await.expect("the block fits");
    }
    io.paths()
        .iter()
        .filter(|path| path.extension().is_some_and(|end| end == "meta"))
        .for_each(|path| io.flip(path, 20));
    let after = io.kill();
    let store = open(&after, 100 * MIB);
    let quarantined_files = || after.paths().iter().filter(|path| path.starts_with("/d/damaged")).count() as u64;
    assert_eq!((store.corrupt_blocks().len() as u64, quarantined_files()), (BLOCKS, 2 * BLOCKS));
    store.remove_quarantined(block(7)).await;
    assert_eq!((store.corrupt_blocks().len() as u64, quarantined_files()), (BLOCKS - 1, 2 * (BLOCKS - 1)));
}

#[tokio::test]
async fn descriptor_exhaustion_is_not_a_disk_failure() {
    let io = MemoryIo::default();
    let store = open(&io, 100 * MIB);
    for (index, class) in (0..40).zip([Class::Evictable, Class::Pinned].into_iter().cycle()) {
        put(&store, block(index), class, &pattern(index, 10)).await.expect("the block fits");
    }
    store.run_maintenance().await;
    let io = io.kill();
    let store = open(&io, 100 * MIB);
    for on in [FaultTarget::Read, FaultTarget::Create] {
        io.fail(Fault { on, path: "/d/blocks".into(), skip: 0, times: u64::MAX, errno: 24 });
    }
    for index in 0..40 {
        let error = get(&store, block(index)).await.expect_err("it cannot be opened");
        assert!(error.is_transient_disk_error() && error.sentence().contains("ulimit -n"), "{error}");
    }
    assert!(
        put(&store, block(50), Class::Pinned, &pattern(1, 10))
            .await
            .is_err_and(|error| error.is_transient_disk_error())
    );
    assert_eq!(store.directories()[0].failure, "");
    io.heal();
    for index in 0..40 {
        assert_eq!(get(&store, block(index)).await.expect("readable"), Ok(pattern(index, 10)));
    }
    put(&store, block(50), Class::Pinned, &pattern(1, 10)).await.expect("the block fits");
}

#[tokio::test]
async fn blocks_are_stored_in_real_files() {
    let home = tempfile::tempdir().expect("a temporary directory");
    let directories = [config(&home.path().join("d").to_string_lossy(), 64 * MIB)];
    let (store, _) = open_at(Arc::new(RealIo), &directories).expect("new");
    put(&store, block(0), Class::Unpersisted, &pattern(0, 2 * MIB + 5)).await.expect("the block fits");
    let lease = store.lease_to_fill(block(1), MIB, &origin("a")).await.expect("the block fits");
    lease.fill(0, pattern(1, MIB)).await.expect("the block fits");
    drop(lease);
    store.run_maintenance().await;
    let error = open_at(Arc::new(RealIo), &directories).err().expect("locked");
    assert!(error.to_string().contains("in use"), "{error}");
    drop(store);
    let (store, _) = open_at(Arc::new(RealIo), &directories).expect("the lock is released");
    assert_eq!(get(&store, block(0)).await.expect("readable"), Ok(pattern(0, 2 * MIB + 5)));
    assert_eq!(get(&store, block(1)).await.expect("readable"), Ok(pattern(1, MIB)));
    assert_eq!(store.budget().held_bytes(), 0);
}

#[derive(Clone, Debug)]
enum Step {
    Put {
        index: u64,
        kib: u64,
        class: u8,
    },
    Fill {
        index: u64,
        piece: u32,
    },
    Get {
        index: u64,
    },
    Remove {
        index: u64,
    },
    Maintain,
    Migrate,
    Move {
        index: u64,
        medium: Medium,
    },
    /// Configures the directories whose bits are set, out of three.
    Reconfigure {
        configured: u8,
    },
    Kill,
}

fn step() -> impl Strategy<Value = Step> {
    let index = || 0u64..6;
    prop_oneof![
        4 => (index(), 1u64..900, 0u8..3).prop_map(|(index, kib, class)| Step::Put { index, kib, class }),
        4 => (10u64..13, 0u32..8).prop_map(|(index, piece)| Step::Fill { index, piece }),
        4 => (0u64..13).prop_map(|index| Step::Get { index }),
        2 => (0u64..13).prop_map(|index| Step::Remove { index }),
        1 => Just(Step::Maintain),
        1 => Just(Step::Migrate),
        2 => (0u64..13, any::<bool>()).prop_map(|(index, down)| {
            Step::Move { index, medium: if down { Medium::Hdd } else { Medium::Ssd } }
        }),
        1 => (1u8..8).prop_map(|configured| Step::Reconfigure { configured }),
        1 => Just(Step::Kill),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(60))]

    /// Every read returns the written data, and non-evictable blocks are never lost.
    #[test]
    fn the_store_agrees_with_a_map(steps in proptest::collection::vec(step(), 1..40)) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().expect("a runtime");
        runtime.block_on(async {
            let mut io = MemoryIo::default();
            let slower = DirectoryConfig { tier: Ordinal(1), medium: Medium::Hdd, ..config("/slower", 2 * MIB) };
            let all = [config("/d", 2 * MIB), slower, config("/e", 2 * MIB)];
            let configured = |bits: u8| -> Vec<DirectoryConfig> {
                all.iter().enumerate().filter(|(position, _)| bits >> position & 1 == 1).map(|(_, config)| config.clone()).collect()
            };
            let open = |io: &MemoryIo, directories: &[DirectoryConfig]| {
                open_at(Arc::new(io.clone()), directories).expect("directories in memory").0
            };
            let mut directories = configured(3);
            let mut store = open(&io, &directories);
            let mut model: BTreeMap<BlockId, (Class, Bytes)> = BTreeMap::new();
            for step in steps {
                match step {
                    Step::Put { index, kib, class } => {
                        let class = [Class::Evictable, Class::Pinned, Class::Unpersisted][usize::from(class)];
                        let data = pattern(index + kib, kib * 1024);
                        if put(&store, block(index), class, &data).await.is_ok() {
                            model.insert(block(index), (class, data));
                        }
                    }
                    Step::Fill { index, piece } => {
                        let whole = pattern(index, 8 * PIECE_BYTES);
                        if let Ok(lease) = store.lease_to_fill(block(index), 8 * PIECE_BYTES, &origin("a")).await {
                            let start = usize::try_from(u64::from(piece) * PIECE_BYTES).expect("small");
                            let _ = lease.fill(piece, whole.slice(start..start + 65536)).await;
                        }
                    }
                    Step::Get { index: index @ 10.. } => {
                        if let Some(lease) = store.lease(block(index)).await.expect("readable") {
                            let whole = pattern(index, 8 * PIECE_BYTES);
                            for piece in (0..8).filter(|piece| lease.has(*piece)) {
                                let start = u64::from(piece) * PIECE_BYTES;
                                let read = lease.read(start..start + PIECE_BYTES).await.expect("readable");
                                let ReadOutcome::Bytes(bytes) = read else { panic!("the piece is cached") };
                                let start = usize::try_from(start).expect("small");
                                assert_eq!(bytes, whole.slice(start..start + 65536));
                            }
                        }
                    }
                    Step::Get { index } => {
                        let actual = get(&store, block(index)).await.expect("readable");
                        match (actual, model.get(&block(index))) {
                            (Ok(bytes), Some((_, data))) => assert_eq!(&bytes, data),
                            (Err(0), Some((Class::Evictable, _)) | None) => {}
                            (actual, expected) => panic!("{index}: {actual:?} but {:?}", expected.map(|(class, _)| class)),
                        }
                    }
                    Step::Remove { index } => {
                        store.remove(block(index));
                        model.remove(&block(index));
                    }
                    Step::Maintain => store.run_maintenance().await,
                    Step::Migrate => {
                        store.run_maintenance().await;
                        store.run_migrations().await;
                    }
                    Step::Move { index, medium } => {
                        let _ = store.move_to(block(index), medium).await;
                    }
                    Step::Kill => {
                        // A removed block whose files were not deleted yet would reappear. In production the master
                        // frees it again. Here, maintenance runs first.
                        store.run_maintenance().await;
                        io = io.kill();
                        store = open(&io, &directories);
                    }
                    Step::Reconfigure { configured: bits } => {
                        directories = configured(bits);
                        let unlimited = RateLimit { bytes_per_s: None };
                        store.reconfigure(&directories, Settings::default(), unlimited).expect("directories in memory");
                    }
                }
                store.check_invariants();
                assert_eq!(store.budget().held_bytes(), 0);
                assert!(store.directories().iter().all(|dir| dir.used_bytes <= 2 * MIB));
            }
        });
    }
}
