//! A scan through three tiers while background demotion does not run.

use super::*;

fn three_tiers() -> BlockStore {
    let tier = |tier, path, pieces: u64| DirectoryConfig { tier: Ordinal(tier), ..config(path, pieces * PIECE_BYTES) };
    let directories = [tier(0, "/a", 8), tier(1, "/b", 16), tier(2, "/c", 64)];
    open_at(Arc::new(MemoryIo::default()), &directories).expect("directories in memory").0
}

async fn fetch_piece(store: &BlockStore, index: u64, length: u64, piece: u32) {
    let lease = store.lease_to_fill(block(index), length, &origin("a")).await.expect("a tier has space");
    let data = pattern(index, length).slice(piece as usize * 65536..).slice(..65536);
    lease.fill(piece, data).await.expect("a tier has space");
}

async fn assert_cached(store: &BlockStore, blocks: u64, length: u64) {
    store.check_invariants();
    assert_eq!(store.metrics().evicted_blocks.get(), 0);
    for index in 0..blocks {
        assert!(get(store, block(index)).await.expect("readable") == Ok(pattern(index, length)), "block {index}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_scan_stays_cached_while_a_slower_tier_has_space() {
    for pieces in [3, 5, 10] {
        let store = three_tiers();
        let length = u64::from(pieces) * PIECE_BYTES;
        for index in 0..4 {
            for piece in 0..pieces {
                fetch_piece(&store, index, length, piece).await;
            }
        }
        assert_cached(&store, 4, length).await;
    }
}

#[tokio::test(start_paused = true)]
async fn growing_blocks_demote_their_neighbours() {
    let store = three_tiers();
    for piece in 0..4 {
        for index in 0..10 {
            fetch_piece(&store, index, 4 * PIECE_BYTES, piece).await;
        }
    }
    assert_cached(&store, 10, 4 * PIECE_BYTES).await;
}
