//! The eviction order across a restart.

use super::*;
use crate::block_store::saved_order::restore;
use tier::{Eviction, NamespaceIndex};

const BLOCKS: u64 = 40;
const HOT: std::ops::Range<u64> = 0..10;
const ORDER: &str = "/d/blocks/order";

fn adaptive() -> Settings {
    Settings { eviction: Eviction::Adaptive, ..Settings::default() }
}

fn open_adaptive(io: &MemoryIo) -> BlockStore {
    let directories = [config("/d", BLOCKS * PIECE_BYTES)];
    let opened = BlockStore::open(&directories, adaptive(), Arc::new(io.clone()), Budget::new(MIB), Arc::default(), 77);
    opened.expect("a directory in memory").0
}

async fn read(store: &BlockStore, indexes: std::ops::Range<u64>) {
    for index in indexes {
        let lease = store.lease_to_fill(block(index), PIECE_BYTES, &origin("a")).await.expect("the block fits");
        let fetched_bytes = lease.fill(0, vec![7; 1 << 16].into()).await.expect("the block fits");
        lease.record_read(0..PIECE_BYTES, fetched_bytes);
        drop(lease);
        store.run_maintenance().await;
    }
}

/// Returns the disk of a worker that has read a hot set twice, saved its order, read more and was killed.
async fn disk_with_hot_set() -> MemoryIo {
    let io = MemoryIo::default();
    let store = open_adaptive(&io);
    read(&store, HOT).await;
    read(&store, HOT).await;
    store.save_order().await;
    read(&store, 100..120).await;
    io.kill()
}

#[tokio::test]
async fn hot_set_survives_a_scan_after_a_restart() {
    let store = open_adaptive(&disk_with_hot_set().await);
    read(&store, 200..200 + BLOCKS).await;
    store.check_invariants();
    assert!(HOT.into_iter().all(|index| store.resident_bytes(block(index)).is_some()));
    assert!((100..120).all(|index| store.resident_bytes(block(index)).is_none()), "new data replaces the others");
}

#[tokio::test]
async fn saved_order_has_the_documented_layout() {
    let io = MemoryIo::default();
    let store = open_adaptive(&io);
    read(&store, 0..1).await;
    store.save_order().await;
    let time = [0x81, 0x80, 0x04];
    let tick_bytes = [0x80, 0x02];
    let block_id = [0x80, 0x80, 0x80, 0x50];
    let part = [&time[..], &tick_bytes, &[0, 1], &block_id, &[1], &time, &[0]].concat();
    let crc32c = postcard::to_stdvec(&crc32c::crc32c(&part)).expect("a number");
    assert_eq!(io.read(Path::new(ORDER), MIB).expect("saved"), [b"GFSORD01", &crc32c[..], &[16], &part].concat());
}

#[tokio::test]
async fn fuzz_saved_order() {
    let sample = disk_with_hot_set().await.read(Path::new(ORDER), MIB).expect("the order was saved");
    testkit::fuzz::fuzz("saved_order", &[sample], |bytes| {
        let io = MemoryIo::default();
        let dir = Dir::new(DirIndex(0), "/d".into());
        io.make_dir(&dir.blocks()).expect("memory");
        io.create(&dir.order()).and_then(|file| file.write_at(bytes, 0)).expect("memory");
        let mut tiers = Tiers::new(adaptive(), vec![config("/d", MIB).spec(dir.index)]);
        tiers.adopt(block(0), dir.index, NamespaceIndex(0), Class::Evictable, PIECE_BYTES);
        restore(&io, &[dir], &mut tiers);
        tiers.check_invariants();
        assert_eq!(tiers.victims(DirIndex(0)).collect::<Vec<_>>(), [(block(0), PIECE_BYTES)]);
    });
}
