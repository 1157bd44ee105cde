//! How often, and for how much work, the state lock is held.

use super::*;
use crate::block_store::batches::BLOCKS_PER_HOLD;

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

#[tokio::test]
async fn open_counts_stay_exact_while_warm_blocks_are_withdrawn() {
    let store = warm_store(1).await;
    let own = lease(&store, 0).await;
    std::thread::scope(|threads| {
        for _ in 0..3 {
            threads.spawn(|| (0..5000).for_each(|_| drop(Lease::warm(&store.inner, block(0)))));
        }
        for _ in 0..5000 {
            store.inner.state.lock().withdraw_warm(block(0));
            drop(store.inner.lookup(block(0)));
        }
    });
    assert_eq!(store.opens(own.id()), 1);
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
