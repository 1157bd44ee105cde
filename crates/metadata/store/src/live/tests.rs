use super::*;
use crate::conformance::{FrozenClock, batch};
use crate::published::Published;
use crate::{CacheConfig, HeapStore, MemoryDisk};
use meta::Read;
use proptest::prelude::*;
use std::collections::BTreeSet;
use std::sync::Arc;

use types::ClusterId;

const CLUSTER: ClusterId = ClusterId(1);

fn open(disk: &Arc<MemoryDisk>) -> Published<HeapStore> {
    let store = HeapStore::open(disk.clone(), CLUSTER).expect("formatted");
    Published::new(Arc::new(store), &CacheConfig::of_bytes(1 << 20), Arc::new(FrozenClock), 7).expect("readable")
}

fn container(id: u64, is_live: bool) -> (Family, Bytes, Option<Bytes>) {
    (Family::Containers, Bytes::copy_from_slice(&id.to_be_bytes()), is_live.then(|| Bytes::from_static(b"inode")))
}

#[derive(Clone, Debug)]
enum Step {
    Publish(Vec<(u64, bool)>),
    /// A commit that bypasses the bitmap, as an older release or a restore does.
    Commit(Vec<(u64, bool)>),
    Flush,
    Crash,
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let id = prop_oneof![3 => 0u64..200, 1 => 2040u64..2060, 1 => (1u64 << 40)..(1 << 40) + 9, 1 => Just(u64::MAX)];
    let changes = || proptest::collection::vec((id.clone(), proptest::bool::weighted(0.7)), 0..40);
    let step = prop_oneof![
        6 => changes().prop_map(Step::Publish),
        1 => changes().prop_map(Step::Commit),
        2 => Just(Step::Flush),
        2 => Just(Step::Crash),
    ];
    proptest::collection::vec(step, 1..30)
}

proptest! {
    /// After any history, a container is live exactly when the database has its record.
    #[test]
    fn bitmap_matches_the_container_records(steps in steps()) {
        let disk = Arc::new(MemoryDisk::new("/db"));
        HeapStore::format(&*disk, CLUSTER).unwrap();
        let (mut published, mut index, mut ids) = (open(&disk), 0, BTreeSet::new());
        for step in steps {
            match step {
                Step::Publish(changes) | Step::Commit(changes) if changes.is_empty() => {}
                Step::Publish(changes) => {
                    index += 1;
                    ids.extend(changes.iter().map(|(id, _)| *id));
                    let changes: Vec<_> = changes.into_iter().map(|(id, is_live)| container(id, is_live)).collect();
                    published.publish(batch(LogIndex(index), &changes)).unwrap();
                }
                Step::Commit(changes) => {
                    index += 1;
                    ids.extend(changes.iter().map(|(id, _)| *id));
                    let changes: Vec<_> = changes.into_iter().map(|(id, is_live)| container(id, is_live)).collect();
                    published.store().commit(&batch(LogIndex(index), &changes)).unwrap();
                    published.store().flush().unwrap();
                    published = open(&disk);
                }
                Step::Flush => drop(published.store().flush().unwrap()),
                Step::Crash => {
                    published = open(&disk);
                    index = published.store().applied().0;
                }
            }
            prop_assert_eq!(published.live_drift().unwrap(), Vec::<String>::new());
            prop_assert_eq!(compare_all(&published, false), Vec::<String>::new());
            for id in &ids {
                let stored = published.store().get(Family::Containers, &id.to_be_bytes()).unwrap().is_some();
                prop_assert_eq!(published.is_live(ContainerId(*id)), stored, "container {}", id);
            }
        }
    }
}

/// Returns all mismatches, comparing one chunk at a time.
fn compare_all(published: &Published<HeapStore>, repair: bool) -> Vec<String> {
    let (mut mismatches, mut from) = (Vec::new(), Some(0));
    while let Some(chunk) = from {
        let (more, next) = published.compare_live(chunk, 1, repair).unwrap();
        mismatches.extend(more);
        from = next;
    }
    mismatches
}

#[test]
fn drifted_bitmap_is_repaired_and_stored_by_the_next_commit() {
    let disk = Arc::new(MemoryDisk::new("/db"));
    HeapStore::format(&*disk, CLUSTER).unwrap();
    let published = open(&disk);
    let containers: Vec<_> = [1, 2, 3000, 9000].map(|id| container(id, true)).to_vec();
    published.publish(batch(LogIndex(1), &containers)).unwrap();
    let corrupt_bit = |id: u64, is_live| {
        let (number, offset) = split(ContainerId(id));
        published.live.shard(number).write().entry(number).or_default().set(offset, is_live);
    };
    corrupt_bit(2, false);
    corrupt_bit(9000, false);
    corrupt_bit(5000, true);
    assert_eq!(compare_all(&published, false).len(), 3);
    let mismatches = compare_all(&published, true);
    assert_eq!(mismatches.len(), 3);
    assert!(
        mismatches[0]
            .contains("from container-0 to container-2047, the bitmap has 1 live containers but 2 have a record"),
        "{mismatches:?}"
    );
    assert_eq!(compare_all(&published, false), Vec::<String>::new());
    published.publish(batch(LogIndex(2), &[])).unwrap();
    published.store().flush().unwrap();
    let reopened = open(&disk);
    assert!(!reopened.live.is_stale.load(Ordering::Relaxed) && reopened.live_count() == 4);
    assert_eq!(reopened.live_drift().unwrap(), Vec::<String>::new());
}

#[test]
fn chunks_are_reloaded_and_stale_chunks_are_rewritten() {
    let disk = Arc::new(MemoryDisk::new("/db"));
    HeapStore::format(&*disk, CLUSTER).unwrap();
    let published = open(&disk);
    let containers: Vec<_> = (0..3000).map(|id| container(id, id % 3 != 0)).collect();
    published.publish(batch(LogIndex(1), &containers)).unwrap();
    let chunks = |published: &Published<HeapStore>| {
        published.store().scan(Family::State, CHUNK_PREFIX, &StateKey::LiveChunk.end(), 100).unwrap().len()
    };
    assert_eq!(chunks(&published), 2);
    // Reopening loads the stored chunks without reading the container records.
    published.publish(batch(LogIndex(2), &[])).unwrap();
    published.store().flush().unwrap();
    let reopened = open(&disk);
    assert!(reopened.is_live(ContainerId(1)) && !reopened.is_live(ContainerId(3)));
    assert!(!reopened.live.is_stale.load(Ordering::Relaxed));
    // Another program removes the second chunk's containers without updating the bitmap.
    let removals: Vec<_> = (2048..3000).map(|id| container(id, false)).collect();
    reopened.store().commit(&batch(LogIndex(3), &removals)).unwrap();
    reopened.store().flush().unwrap();
    let rebuilt = open(&disk);
    assert!(rebuilt.is_live(ContainerId(1)) && !rebuilt.is_live(ContainerId(2999)));
    assert_eq!(chunks(&rebuilt), 2, "the rebuilt chunks are not stored yet");
    rebuilt.publish(batch(LogIndex(4), &[])).unwrap();
    assert_eq!(chunks(&rebuilt), 1);
    assert!(rebuilt.live_bytes() < 2 << 10, "{} bytes", rebuilt.live_bytes());
}

#[test]
fn corrupt_chunk_is_named_in_the_error() {
    let disk = Arc::new(MemoryDisk::new("/db"));
    HeapStore::format(&*disk, CLUSTER).unwrap();
    let published = open(&disk);
    published.publish(batch(LogIndex(1), &[container(5, true)])).unwrap();
    let store = published.store();
    let bad = (Family::State, chunk_key(0), Some(Bytes::from_static(&[1, 0, 9])));
    let live = (Family::State, Bytes::from_static(LIVE_KEY), Some(key::encode_applied(LogIndex(2))));
    store.commit(&batch(LogIndex(2), &[bad, live])).unwrap();
    let error = LiveBitmap::open(&**store).err().expect("the chunk is corrupt");
    assert_eq!(error.kind, types::ErrorKind::Corrupt);
    assert!(error.what.contains("live/"), "{}", error.what);
}
