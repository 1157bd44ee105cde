//! Tests of corruption in blocks that are not being read.

use super::*;

const UNLIMITED: RateLimit = RateLimit { bytes_per_s: None };

#[tokio::test]
async fn scrub_finds_corruption_without_counting_as_an_access() {
    let io = MemoryIo::default();
    let store = open(&io, 4 * MIB);
    for index in 0..4 {
        put(&store, block(index), Class::Evictable, &pattern(index, MIB)).await.expect("the block fits");
    }
    store.scrub_once(UNLIMITED, None).await;
    assert_eq!((store.metrics().scrubbed_bytes.get(), store.metrics().damaged_pieces.get()), (4 * MIB, 0));
    for path in io.paths().iter().filter(|path| path.to_string_lossy().ends_with(".data")) {
        if path.to_string_lossy().contains("-000001.") {
            io.open(path).and_then(|file| file.write_at(b"!", 3 * PIECE_BYTES + 5)).expect("memory");
        }
    }
    store.scrub_once(UNLIMITED, None).await;
    assert_eq!(store.metrics().damaged_pieces.get(), 1);
    assert_eq!(get(&store, block(1)).await.expect("readable"), Err(3), "the corrupt piece is a miss");
    store.check_invariants();
    put(&store, block(9), Class::Evictable, &pattern(9, MIB)).await.expect("the block fits");
    assert_eq!(
        (store.resident_bytes(block(0)), store.resident_bytes(block(3))),
        (None, Some(MIB)),
        "the oldest was evicted"
    );
    assert_eq!(store.budget().held_bytes(), 0);
}

#[tokio::test]
async fn corrupt_sidecar_is_rewritten_from_the_table_in_memory() {
    let io = MemoryIo::default();
    let store = open(&io, 4 * MIB);
    put(&store, block(0), Class::Unpersisted, &pattern(0, MIB)).await.expect("the block fits");
    let meta = io.paths().into_iter().find(|path| path.to_string_lossy().ends_with(".meta")).expect("a sidecar");
    io.flip(&meta, 20);
    store.scrub_once(UNLIMITED, None).await;
    store.run_maintenance().await;
    let store = open(&io.kill(), 4 * MIB);
    assert_eq!(store.corrupt_blocks(), []);
    assert_eq!(get(&store, block(0)).await.expect("readable"), Ok(pattern(0, MIB)));
}

#[tokio::test]
async fn corrupt_pieces_of_an_only_copy_are_reported_until_intact_or_freed() {
    let io = MemoryIo::default();
    let store = open(&io, 4 * MIB);
    put(&store, block(0), Class::Unpersisted, &pattern(0, MIB)).await.expect("the block fits");
    let data = io.paths().into_iter().find(|path| path.to_string_lossy().ends_with(".data")).expect("a data file");
    let flip = || [2, 9].iter().for_each(|piece| io.flip(&data, piece * PIECE_BYTES));
    flip();
    for _ in 0..2 {
        store.scrub_once(UNLIMITED, None).await;
        assert_eq!((store.metrics().lost_pieces.get(), store.corrupt_blocks()), (2, vec![(block(0), 2 * PIECE_BYTES)]));
    }
    // Simulate corruption that happened in transfer, and not on the disk.
    flip();
    store.scrub_once(UNLIMITED, None).await;
    assert_eq!(store.corrupt_blocks(), []);
    flip();
    store.scrub_once(UNLIMITED, None).await;
    assert_eq!(
        (store.corrupt_blocks().len(), store.free(block(0).container()), store.corrupt_blocks().len()),
        (1, 1, 0)
    );
}
