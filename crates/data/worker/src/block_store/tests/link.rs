//! Handing blocks over to an append.

use super::*;

fn appended(index: u64) -> BlockId {
    ContainerId(6).block(index).expect("small")
}

async fn link(store: &BlockStore, index: u64, length: u64) -> Result<(), WorkerError> {
    let target = LinkTarget { block: appended(index), length, origin: &origin("new") };
    let linked = store.link(block(index), &origin("old"), target).await;
    store.remove(block(index));
    store.check_invariants();
    linked
}

#[tokio::test]
async fn a_linked_block_needs_no_space_and_survives_a_restart() {
    let io = MemoryIo::default();
    let (store, data) = (open(&io, MIB), pattern(1, MIB));
    put(&store, block(0), Class::Evictable, &data).await.expect("the block fits");
    let reader = store.lease(block(0)).await.expect("readable").expect("cached");
    link(&store, 0, MIB).await.expect("linked");
    store.run_maintenance().await;
    assert!(matches!(reader.read(0..MIB).await, Ok(ReadOutcome::Bytes(bytes)) if bytes == data));
    drop(reader);
    for store in [store, open(&io.kill(), MIB)] {
        assert_eq!(get(&store, appended(0)).await.expect("readable"), Ok(data.clone()));
        assert_eq!((store.block_count(), store.metrics().evicted_blocks.get()), (1, 0));
        store.check_invariants();
    }
}

#[tokio::test]
async fn a_block_that_has_grown_keeps_its_whole_pieces() {
    let (store, length) = (open(&MemoryIo::default(), 4 * MIB), 2 * PIECE_BYTES + 5);
    put(&store, block(0), Class::Evictable, &pattern(1, length)).await.expect("the block fits");
    link(&store, 0, length + 7).await.expect("linked");
    assert_eq!(get(&store, appended(0)).await.expect("readable"), Err(2));
    let lease = store.lease_to_fill(appended(0), length + 7, &origin("new")).await.expect("cached");
    let data = pattern(1, length + 7);
    lease.fill(2, data.slice(data.len() - 12..)).await.expect("the piece fits");
    assert_eq!(get(&store, appended(0)).await.expect("readable"), Ok(data));
}

#[tokio::test]
async fn a_partly_cached_block_is_linked_only_if_it_is_idle_and_of_the_base() {
    let store = open(&MemoryIo::default(), 4 * MIB);
    for (index, (tag, is_open)) in (0..).zip([("old", false), ("old", true), ("other", false)]) {
        let lease = store.lease_to_fill(block(index), MIB, &origin(tag)).await.expect("the block fits");
        lease.fill(1, pattern(1, PIECE_BYTES)).await.expect("the piece fits");
        let _filler = is_open.then_some(lease);
        link(&store, index, MIB).await.expect("linked or skipped");
        assert_eq!(store.resident_bytes(appended(index)), (index == 0).then_some(PIECE_BYTES));
    }
    let lease = store.lease(appended(0)).await.expect("readable").expect("cached");
    assert!(lease.has(1) && lease.is_compatible_with(&origin("new")));
}

#[tokio::test]
async fn a_linked_block_keeps_its_place_in_the_eviction_order() {
    let store = open(&MemoryIo::default(), 3 * MIB);
    for index in 0..3 {
        put(&store, block(index), Class::Evictable, &pattern(index, MIB)).await.expect("the block fits");
    }
    link(&store, 0, MIB).await.expect("linked");
    put(&store, block(3), Class::Evictable, &pattern(3, MIB)).await.expect("the block fits");
    assert_eq!([appended(0), block(1)].map(|id| store.resident_bytes(id)), [None, Some(MIB)]);
}
