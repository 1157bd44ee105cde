//! How often, and for how much work, the state lock is held.

use super::*;
use crate::block_store::batches::BLOCKS_PER_HOLD;
use crate::block_store::table::BUFFERED_BLOCKS_MAX;
use crate::sharded::SHARDS;

fn holds(store: &BlockStore) -> u64 {
    store.inner.state.holds.load(Ordering::SeqCst)
}

async fn lease(store: &BlockStore, index: u64) -> Lease {
    store.lease_to_read(block(index)).await.expect("readable").expect("cached")
}

/// Returns a store with `blocks` blocks that have each been read once.
async fn warm_store(blocks: u64) -> BlockStore {
    let store = open(&MemoryIo::default(), 64 * MIB);
    for index in 0..blocks {
        let filling = store.lease_to_fill(block(index), 100, &origin("a")).await.expect("the block fits");
        filling.fill(0, pattern(index, 100)).await.expect("the block fits");
        drop(lease(&store, index).await);
    }
    store
}

#[tokio::test]
async fn warm_reads_take_no_state_lock_and_keep_the_eviction_order() {
    let store = warm_store(3).await;
    let before = holds(&store);
    for index in [1, 2, 0].repeat(100) {
        let lease = lease(&store, index).await;
        assert!(matches!(lease.read(0..100).await, Ok(ReadOutcome::Bytes(bytes)) if bytes == pattern(index, 100)));
        lease.record_access(tier::AccessKind::Found, 100);
    }
    assert_eq!(holds(&store), before);
    let victims: Vec<_> = store.inner.state.lock().tiers.victims(DirIndex(0)).map(|(block, _)| block).collect();
    assert_eq!(victims, [1, 2, 0].map(block));
}

#[tokio::test]
async fn a_warm_lease_protects_its_block_but_not_a_later_copy() {
    let store = warm_store(2).await;
    let old = lease(&store, 0).await;
    assert_eq!(store.free_all(), (1, 100));
    assert!(store.remove(block(0)));
    assert!(store.lease_to_read(block(0)).await.expect("a miss").is_none());
    put(&store, block(0), Class::Evictable, &pattern(9, 100)).await.expect("the block fits");
    let new = [lease(&store, 0).await, lease(&store, 0).await];
    drop(old);
    assert_eq!(store.opens(block(0)), 2);
    drop(new);
    assert_eq!(store.opens(block(0)), 0);
}

/// A read that took the lock would never finish.
#[test]
fn closed_packed_and_partial_blocks_are_read_while_the_state_lock_is_held() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().expect("a runtime");
    let buffered_max = SHARDS * BUFFERED_BLOCKS_MAX;
    let blocks = 2 * buffered_max as u64;
    let io = MemoryIo::default();
    runtime.block_on(async {
        let store = open(&io, 64 * MIB);
        put(&store, block(0), Class::Unpersisted, &pattern(0, 100)).await.expect("the block fits");
        for index in 1..blocks {
            let length = if index == 1 { MIB } else { 100 };
            let filling = store.lease_to_fill(block(index), length, &origin("a")).await.expect("the block fits");
            filling.fill(0, pattern(index, length.min(PIECE_BYTES))).await.expect("the block fits");
        }
        store.run_maintenance().await;
    });
    let store = open(&io.kill(), 64 * MIB);
    let state = store.inner.state.lock();
    runtime.block_on(async {
        for index in 0..blocks {
            assert!(store.resident_bytes(block(index)).is_some());
            let lease = lease(&store, index).await;
            assert!(matches!(lease.read(0..100).await, Ok(ReadOutcome::Bytes(bytes)) if bytes == pattern(index, 100)));
            lease.record_access(tier::AccessKind::Found, 100);
            store.promote(block(index));
        }
        assert!(store.leases(&[block(0), block(2)]).await.iter().all(Option::is_some));
    });
    assert_eq!(store.measured_capacity_bytes(), 64 * MIB);
    assert_eq!(state.blocks.active_count(), IDLE_FILES_MAX);
    assert_eq!(state.blocks.take_uses().by_block.len(), buffered_max);
}

#[tokio::test]
async fn no_access_is_lost_while_the_state_lock_is_free() {
    let blocks = (2 * SHARDS * BUFFERED_BLOCKS_MAX) as u64;
    let store = warm_store(blocks).await;
    let before = holds(&store);
    for index in (0..blocks / 4 * 3).rev() {
        drop(lease(&store, index).await);
    }
    assert!(holds(&store) - before <= blocks / 64);
    let victims: Vec<_> = store.inner.state.lock().tiers.victims(DirIndex(0)).map(|(block, _)| block.index()).collect();
    assert_eq!(victims, Vec::from_iter((blocks / 4 * 3..blocks).chain((0..blocks / 4 * 3).rev())));
}

#[tokio::test]
async fn open_counts_stay_exact_while_threads_read() {
    let store = warm_store(1).await;
    let own = lease(&store, 0).await;
    let read = || store.inner.close(store.inner.blocks.open(block(0)).expect("cached").copy, true);
    std::thread::scope(|threads| {
        for _ in 0..3 {
            threads.spawn(|| (0..5000).for_each(|_| read()));
        }
        for _ in 0..5000 {
            assert!((1..=4).contains(&store.opens(block(0))));
        }
    });
    assert_eq!(store.opens(own.id()), 1);
    store.check_invariants();
}

#[tokio::test]
async fn a_directory_is_abandoned_and_added_again_in_batches() {
    let blocks = 8 * BLOCKS_PER_HOLD;
    let store = warm_store(blocks as u64).await;
    store.run_maintenance().await;
    let mut before = 0;
    while store.block_count() == blocks {
        before = holds(&store);
        store.inner.read_failed(DirIndex(0), &std::io::Error::from_raw_os_error(5));
    }
    assert!(holds(&store) - before >= 8);
    assert_eq!(store.block_count(), 0);
    before = holds(&store);
    store.reconfigure(&[config("/d", 64 * MIB)], Settings::default(), RateLimit { bytes_per_s: None }).expect("memory");
    assert!(holds(&store) - before >= 8);
    assert_eq!(store.block_count(), blocks);
    store.check_invariants();
}

#[tokio::test]
async fn work_on_all_blocks_releases_the_state_lock_between_batches() {
    let blocks = 8 * BLOCKS_PER_HOLD;
    let store = warm_store(blocks as u64).await;
    let operations: [fn(&BlockStore) -> usize; 3] =
        [|store| store.reports().len(), |store| store.take_changes(usize::MAX).len(), |store| store.free_all().0];
    for operation in operations {
        let before = holds(&store);
        assert_eq!(operation(&store), blocks);
        assert!(holds(&store) - before >= 8);
    }
}
