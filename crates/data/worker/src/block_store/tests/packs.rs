//! Small blocks in packs: restarts, crashes, corruption and compaction.

use super::*;
use std::ops::Range;
use testkit::TestRng;

const SMALL: u64 = 4096;

/// Caches a block as a fetch does, one piece at a time.
async fn fetch(store: &BlockStore, index: u64, length: u64) -> Result<(), WorkerError> {
    let lease = store.lease_to_fill(block(index), length, &origin("a")).await?;
    for (piece, data) in (0..).zip(pattern(index, length).chunks(65536)) {
        lease.fill(piece, Bytes::copy_from_slice(data)).await?;
    }
    Ok(())
}

async fn fetch_all(store: &BlockStore, indexes: Range<u64>) {
    for index in indexes {
        fetch(store, index, SMALL).await.expect("the block fits");
    }
    store.run_maintenance().await;
}

/// Returns the blocks that can be read, and checks their bytes.
async fn readable(store: &BlockStore, indexes: Range<u64>) -> Vec<u64> {
    let mut found = Vec::new();
    for index in indexes {
        if let Ok(bytes) = get(store, block(index)).await.expect("a miss at worst") {
            assert!(bytes == pattern(index, SMALL), "the bytes of block {index}");
            found.push(index);
        }
    }
    store.check_invariants();
    found
}

fn files(io: &MemoryIo, extension: &str) -> Vec<PathBuf> {
    io.paths().into_iter().filter(|path| path.extension().is_some_and(|it| it == extension)).collect()
}

fn pack_bytes(io: &MemoryIo) -> u64 {
    io.list(Path::new("/d/blocks/packs")).unwrap_or_default().iter().map(|file| file.length).sum()
}

#[tokio::test]
async fn small_blocks_share_a_pack_and_a_restart_reads_only_its_index() {
    let io = MemoryIo::default();
    let store = open(&io, 1024 * MIB);
    fetch_all(&store, 0..1000).await;
    assert_eq!(["pack", "index", "data", "meta"].map(|kind| files(&io, kind).len()), [1, 1, 0, 0]);
    assert!(pack_bytes(&io) < 1000 * SMALL * 105 / 100);
    assert!(store.inner.blocks.active_count() <= IDLE_FILES_MAX, "blocks are closed once their sidecars are written");
    store.remove(block(0));
    store.run_maintenance().await;
    let io = io.kill();
    io.fail(Fault { on: FaultTarget::Read, path: ".pack".into(), skip: 0, times: u64::MAX, errno: 5 });
    let store = open(&io, 1024 * MIB);
    io.heal();
    assert_eq!(readable(&store, 0..1000).await, Vec::from_iter(1..1000));
    store.free_all();
    store.run_maintenance().await;
    assert_eq!(pack_bytes(&io), 0);
}

#[tokio::test]
async fn a_client_never_gets_the_descriptor_of_a_pack() {
    let home = tempfile::tempdir().expect("a temporary directory");
    let directories = [config(&home.path().to_string_lossy(), 64 * MIB)];
    let lengths = [1, PIECE_BYTES + 1, PACKED_BYTES_MAX, PACKED_BYTES_MAX + 1];
    for is_restart in [false, true] {
        let (store, _) = open_at(Arc::new(RealIo), &directories).expect("the lock is free");
        for (index, length) in (0..).zip(lengths) {
            if !is_restart {
                fetch(&store, index, length).await.expect("the block fits");
            }
            assert_eq!(get(&store, block(index)).await.expect("readable"), Ok(pattern(index, length)));
            let lease = store.lease(block(index)).await.expect("readable").expect("cached");
            assert_eq!(lease.short_circuit_file().is_some(), length > PACKED_BYTES_MAX);
        }
        store.run_maintenance().await;
    }
}

#[tokio::test]
async fn blocks_in_their_own_files_are_packed_once_they_are_persisted() {
    let io = MemoryIo::default();
    let store = open(&io, 64 * MIB);
    for index in 0..200 {
        let class = if index < 100 { Class::Evictable } else { Class::Unpersisted };
        put(&store, block(index), class, &pattern(index, SMALL)).await.expect("the block fits");
    }
    // The directory now has the layout of earlier releases.
    let io = io.kill();
    io.fail(Fault { on: FaultTarget::Create, path: "/packs".into(), skip: 0, times: u64::MAX, errno: 28 });
    let store = open(&io, 64 * MIB);
    store.run_maintenance().await;
    assert_eq!((store.block_count(), files(&io, "data").len()), (200, 200), "a full disk loses no block");
    io.heal();
    store.run_maintenance().await;
    assert_eq!(files(&io, "data").len(), 100);
    store.set_class(ContainerId(5), Class::Evictable).await.expect("readable");
    store.run_maintenance().await;
    assert_eq!((files(&io, "data").len(), files(&io, "meta").len(), store.metrics().packed_blocks.get()), (0, 0, 200));
    assert_eq!(readable(&open(&io.kill(), 64 * MIB), 0..200).await.len(), 200);
}

#[tokio::test]
async fn a_flipped_bit_costs_exactly_one_block_which_can_be_fetched_again() {
    let original = MemoryIo::default();
    fetch_all(&open(&original, 64 * MIB), 0..3).await;
    for kind in ["pack", "index"] {
        let path = files(&original, kind).remove(0);
        let length = original.read(&path, MIB).expect("readable").len() as u64;
        // These offsets are in the sidecar or entry of the first block, and in the data or entry of the second.
        for offset in (length / 3 - 64..length / 3 + 9).step_by(4) {
            let io = original.kill();
            io.flip(&path, offset);
            let store = open(&io, 64 * MIB);
            store.scrub_once(RateLimit { bytes_per_s: None }, None).await;
            assert_eq!(store.metrics().damaged_blocks.get() + store.metrics().damaged_pieces.get(), 1);
            assert_eq!(readable(&store, 0..3).await.len(), 2, "byte {offset} of the {kind}");
            fetch_all(&store, 0..3).await;
            let store = open(&io.kill(), 64 * MIB);
            assert_eq!((readable(&store, 0..3).await.len(), store.metrics().damaged_blocks.get()), (3, 0));
        }
    }
}

#[tokio::test]
async fn compaction_keeps_readers_pins_marks_and_the_eviction_order() {
    let io = MemoryIo::default();
    let store = open(&io, 64 * MIB);
    fetch_all(&store, 0..1000).await;
    let reader = store.lease(block(0)).await.expect("readable").expect("cached");
    store.lease(block(500)).await.expect("readable").expect("cached").set_class(Class::Pinned);
    store.set_extra(block(510), true).await.expect("readable");
    (0..1000).filter(|index| index % 10 != 0).for_each(|index| assert!(store.remove(block(index))));
    let order = || store.inner.state.lock().tiers.victims(DirIndex(0)).collect::<Vec<_>>();
    let order_before = order();
    store.run_maintenance().await;
    assert_eq!((order(), files(&io, "pack").len()), (order_before, 2), "only the reader's pack and the new one remain");
    assert!(matches!(reader.read(0..SMALL).await, Ok(ReadOutcome::Bytes(bytes)) if bytes == pattern(0, SMALL)));
    drop(reader);
    store.run_maintenance().await;
    assert!(pack_bytes(&io) < 100 * SMALL * 105 / 100);
    let restarted = open(&io.kill(), 64 * MIB);
    assert_eq!(readable(&restarted, 0..1000).await, Vec::from_iter((0..1000).step_by(10)));
    assert_eq!(restarted.extra_bytes(), SMALL);
    let after_power_failure = open(&io.crash(), 64 * MIB);
    assert_eq!(
        (readable(&after_power_failure, 500..501).await.len(), after_power_failure.non_evictable_bytes()),
        (1, SMALL)
    );
}

#[tokio::test]
async fn disk_use_stays_near_the_quota_under_random_eviction() {
    let (io, mut rng) = (MemoryIo::default(), TestRng::new(1));
    let store = open(&io, 4 * MIB);
    for _ in 0..100 {
        for _ in 0..50 {
            fetch(&store, rng.next_u64() % 2000, SMALL).await.expect("old blocks are evicted");
        }
        store.run_maintenance().await;
        assert!(pack_bytes(&io) < 4 * MIB * 115 / 100, "{} bytes", pack_bytes(&io));
    }
    assert!(readable(&store, 0..2000).await.len() > 900 && store.metrics().compacted_bytes.get() > 0);
}

#[tokio::test]
async fn a_full_file_system_is_recovered_without_space_for_copies() {
    let io = MemoryIo::default();
    let store = open(&io, 16 * MIB);
    fetch_all(&store, 0..1000).await;
    (0..1000).filter(|index| index % 3 != 0).for_each(|index| assert!(store.remove(block(index))));
    io.limit(pack_bytes(&io));
    for _ in 0..3 {
        store.run_maintenance().await;
    }
    fetch_all(&store, 1000..1200).await;
    assert_eq!(readable(&store, 1000..1200).await.len(), 200);
    assert!(readable(&store, 0..1000).await.len() > 200, "only the first packs were evicted");
}

#[tokio::test]
async fn interrupted_writes_and_power_failures_return_no_wrong_bytes_and_leak_no_space() {
    for seed in 0..testkit::rounds(10) {
        let (mut io, mut rng) = (MemoryIo::default(), TestRng::new(seed));
        for _ in 0..5 {
            let store = open(&io, 4 * MIB);
            readable(&store, 0..300).await;
            let skip = rng.next_u64() % 900;
            io.fail(Fault { on: FaultTarget::Write, path: "/packs".into(), skip, times: u64::MAX, errno: 5 });
            for _ in 0..500 {
                let index = rng.next_u64() % 300;
                match rng.next_u64() % 40 {
                    0 => store.run_maintenance().await,
                    1..15 => _ = store.remove(block(index)),
                    _ => _ = fetch(&store, index, SMALL).await,
                }
            }
            io = if seed % 2 == 0 { io.kill() } else { io.crash_in_part(|bound| rng.next_u64() % bound) };
        }
        let store = open(&io, 4 * MIB);
        readable(&store, 0..300).await;
        store.free_all();
        store.run_maintenance().await;
        assert_eq!(pack_bytes(&io), 0, "seed {seed}");
    }
}

#[tokio::test]
async fn a_removed_directory_is_drained_of_its_packs() {
    let io = MemoryIo::default();
    let store = open(&io, 64 * MIB);
    fetch_all(&store, 0..100).await;
    store.reconfigure(&[config("/e", 64 * MIB)], Settings::default(), RateLimit { bytes_per_s: None }).expect("memory");
    for _ in 0..3 {
        store.run_maintenance().await;
        store.run_migrations().await;
    }
    assert_eq!((pack_bytes(&io), files(&io, "data").len(), store.directories().len()), (0, 0, 1));
    assert_eq!(readable(&store, 0..100).await.len(), 100);
}
