//! Tests of block migration between directories.

use super::*;

/// Creates an 8 MiB memory tier, with watermarks of 7 and 6 MiB, above a large SSD tier.
fn two_tiers(io: &MemoryIo) -> BlockStore {
    let share = |thousandths| Permille::new(thousandths).expect("a share");
    let fast = DirectoryConfig {
        medium: Medium::Mem,
        watermarks: Watermarks { high: share(875), low: share(750) },
        ..config("/mem", 8 * MIB)
    };
    let slow = DirectoryConfig { tier: Ordinal(1), ..config("/ssd", 64 * MIB) };
    open_at(Arc::new(io.clone()), &[fast, slow]).expect("directories in memory").0
}

async fn maintain_and_migrate(store: &BlockStore) {
    store.run_maintenance().await;
    store.run_migrations().await;
    store.run_maintenance().await;
    store.check_invariants();
}

fn data_files(io: &MemoryIo, dir: &str) -> usize {
    let is_data = |path: &PathBuf| path.starts_with(dir) && path.to_string_lossy().ends_with(".data");
    io.paths().into_iter().filter(is_data).count()
}

#[tokio::test]
async fn blocks_are_demoted_when_memory_fills_and_promoted_on_reuse() {
    let io = MemoryIo::default();
    let store = two_tiers(&io);
    for index in 0..16 {
        put(&store, block(index), Class::Evictable, &pattern(index, MIB)).await.expect("the block fits");
        maintain_and_migrate(&store).await;
    }
    assert_eq!(
        (store.block_count(), store.metrics().evicted_blocks.get()),
        (16, 0),
        "nothing is evicted while a tier has space"
    );
    let in_memory = data_files(&io, "/mem");
    assert!((6..8).contains(&in_memory) && data_files(&io, "/ssd") == 16 - in_memory, "{in_memory} are in memory");
    assert_eq!(
        store.resident_bytes_and_medium(block(0)),
        Some((MIB, Medium::Ssd)),
        "the oldest block is demoted first"
    );
    for _ in 0..3 {
        // Interleave enough other blocks for each read to count as a new access.
        for index in [0, 8, 9, 10] {
            assert_eq!(get(&store, block(index)).await.expect("readable"), Ok(pattern(index, MIB)));
        }
        maintain_and_migrate(&store).await;
    }
    assert_eq!(store.resident_bytes_and_medium(block(0)), Some((MIB, Medium::Mem)), "the reused block is promoted");
    assert!(store.metrics().promoted_blocks.get() > 0 && store.metrics().demoted_blocks.get() >= 9);
    for after in [io.kill(), io.crash()] {
        let store = two_tiers(&after);
        for index in 0..16 {
            let actual = get(&store, block(index)).await.expect("readable");
            assert!(actual == Ok(pattern(index, MIB)) || actual == Err(0), "block {index} is complete or absent");
        }
    }
}

#[tokio::test]
async fn requested_promotion_needs_only_one_read() {
    let store = two_tiers(&MemoryIo::default());
    for index in 0..16 {
        put(&store, block(index), Class::Evictable, &pattern(index, MIB)).await.expect("the block fits");
        maintain_and_migrate(&store).await;
    }
    let read = async |index| {
        assert_eq!(get(&store, block(index)).await.expect("readable"), Ok(pattern(index, MIB)));
        maintain_and_migrate(&store).await;
        store.resident_bytes_and_medium(block(index)).map(|(_, medium)| medium)
    };
    // The first blocks are promoted anyway, while memory has space.
    let mut index = 0;
    while read(index).await == Some(Medium::Mem) {
        index += 1;
    }
    let lease = store.lease(block(index)).await.expect("readable").expect("the block is cached");
    store.promote(block(index));
    drop(lease);
    maintain_and_migrate(&store).await;
    assert_eq!(store.resident_bytes_and_medium(block(index)), Some((MIB, Medium::Mem)));
}

#[tokio::test]
async fn reader_continues_while_its_block_migrates() {
    let io = MemoryIo::default();
    let store = two_tiers(&io);
    put(&store, block(0), Class::Evictable, &pattern(0, MIB)).await.expect("the block fits");
    let reader = store.lease(block(0)).await.expect("readable").expect("the block is cached");
    store.move_to(block(0), Medium::Ssd).await.expect("the block fits");
    store.run_maintenance().await;
    assert_eq!((data_files(&io, "/mem"), data_files(&io, "/ssd")), (0, 1));
    let ReadOutcome::Bytes(bytes) = reader.read(0..MIB).await.expect("readable") else {
        panic!("the old copy is readable")
    };
    assert_eq!(bytes, pattern(0, MIB));
    assert_eq!(get(&store, block(0)).await.expect("readable"), Ok(pattern(0, MIB)));
    drop(reader);
    store.check_invariants();
    assert_eq!(store.opens(block(0)), 0);
}

#[tokio::test]
async fn block_does_not_migrate_while_it_is_being_filled() {
    let io = MemoryIo::default();
    let store = two_tiers(&io);
    let whole = pattern(3, 4 * PIECE_BYTES);
    let piece = |number: usize| whole.slice(number * 65536..(number + 1) * 65536);
    let filler = store.lease_to_fill(block(0), 4 * PIECE_BYTES, &origin("a")).await.expect("the block fits");
    filler.fill(1, piece(1)).await.expect("the block fits");
    let busy = store.move_to(block(0), Medium::Ssd).await.expect_err("its pieces would go to the old copy");
    assert_eq!(busy.kind(), types::ErrorKind::Busy);
    filler.fill(3, piece(3)).await.expect("the block was not moved");
    drop(filler);
    store.move_to(block(0), Medium::Ssd).await.expect("the block is closed");
    let lease = store.lease(block(0)).await.expect("readable").expect("the block is cached");
    assert_eq!((0..4).map(|number| lease.has(number)).collect::<Vec<_>>(), [false, true, false, true]);
    let ReadOutcome::Bytes(bytes) = lease.read(3 * PIECE_BYTES..4 * PIECE_BYTES).await.expect("readable") else {
        panic!("the piece is cached")
    };
    assert_eq!(bytes, piece(3));
    lease.fill(0, piece(0)).await.expect("the new copy accepts fills");
    drop(lease);
    maintain_and_migrate(&store).await;
    assert!(io.paths().iter().all(|path| !path.to_string_lossy().ends_with(".tmp")), "{:?}", io.paths());
}

#[tokio::test]
async fn failed_migration_leaves_the_block_in_place() {
    let io = MemoryIo::default();
    let store = two_tiers(&io);
    put(&store, block(0), Class::Evictable, &pattern(0, MIB)).await.expect("the block fits");
    io.fail(Fault { on: FaultTarget::Write, path: "/ssd".into(), skip: 1, times: 1, errno: 5 });
    store.move_to(block(0), Medium::Ssd).await.expect_err("the write fails");
    store.run_maintenance().await;
    store.check_invariants();
    assert_eq!(get(&store, block(0)).await.expect("readable"), Ok(pattern(0, MIB)));
    assert_eq!((data_files(&io, "/mem"), data_files(&io, "/ssd")), (1, 0));
    assert!(!store.directories()[1].failure.is_empty(), "the directory is closed to writes");
}

#[tokio::test]
async fn restart_keeps_the_newer_copy_and_evicts_oldest_first() {
    let io = MemoryIo::default();
    let store = two_tiers(&io);
    for index in 0..4 {
        put(&store, block(index), Class::Evictable, &pattern(index, MIB)).await.expect("the block fits");
    }
    // The worker is killed before the old copy is deleted.
    store.move_to(block(3), Medium::Ssd).await.expect("the block fits");
    assert_eq!((data_files(&io, "/mem"), data_files(&io, "/ssd")), (4, 1));
    let after = io.kill();
    let store = two_tiers(&after);
    store.run_maintenance().await;
    store.check_invariants();
    assert_eq!(store.resident_bytes_and_medium(block(3)), Some((MIB, Medium::Ssd)));
    assert_eq!((data_files(&after, "/mem"), data_files(&after, "/ssd")), (3, 1));
    let first = store.inner.state.lock().tiers.victims(DirIndex(0)).next();
    assert_eq!(first, Some((block(0), MIB)));
}
