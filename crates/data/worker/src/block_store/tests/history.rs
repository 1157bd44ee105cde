//! The blocks of another history are dropped or set aside, and no others are.

use super::*;
use types::history::{Leadership, SET_ASIDE, distrusted_from};

const SMALL: u64 = 10_000;
const NEXT: ContainerId = ContainerId(1_000);
/// The containers of one file of each kind. The copy of the masters' state was taken between the two groups.
const OLDER: [u64; 3] = [11, 12, 13];
const LOST: [u64; 3] = [21, 22, 23];

fn leaderships(later: &[(u64, u64)]) -> Vec<Leadership> {
    let later = later.iter().map(|(id, first)| Leadership { id: *id, first: ContainerId(*first) });
    std::iter::once(Leadership::INITIAL).chain(later).collect()
}

fn original() -> Vec<Leadership> {
    leaderships(&[(1, 10)])
}

fn put_back() -> Vec<Leadership> {
    leaderships(&[(1, 10), (2, 20)])
}

fn first_block(container: u64) -> BlockId {
    ContainerId(container).block(0).expect("small")
}

async fn judge(store: &BlockStore, leader: Vec<Leadership>) {
    let lists = store.leadership_lists().into_iter();
    let distrusted_from = lists.filter_map(|list| distrusted_from(&list, &leader, NEXT).map(|from| (list, from)));
    let verdict = Verdict {
        distrusted_from: distrusted_from.collect(),
        newest: leader,
        next: NEXT,
        quarantined: vec![SET_ASIDE],
    };
    store.apply_verdict(verdict).await;
    store.check_invariants();
}

/// Stores a packed block, an evictable block in its own files, and an only copy.
async fn fill(store: &BlockStore, [packed, evictable, only_copy]: [u64; 3]) {
    // Only fetched blocks are packed.
    let lease = store.lease_to_fill(first_block(packed), SMALL, &origin("a")).await.expect("it fits");
    lease.fill(0, pattern(packed, SMALL)).await.expect("it fits");
    drop(lease);
    put(store, first_block(evictable), Class::Evictable, &pattern(evictable, MIB)).await.expect("it fits");
    put(store, first_block(only_copy), Class::Unpersisted, &pattern(only_copy, SMALL)).await.expect("it fits");
    store.run_maintenance().await;
}

async fn filled(io: &MemoryIo) -> BlockStore {
    let store = open(io, 64 * MIB);
    judge(&store, original()).await;
    fill(&store, OLDER).await;
    fill(&store, LOST).await;
    assert_eq!(io.paths().iter().filter(|path| path.extension().is_some_and(|it| it == "pack")).count(), 1);
    store
}

/// Returns the containers of the blocks that are not set aside.
fn served(store: &BlockStore) -> Vec<u64> {
    let containers = store.reports().into_iter().map(|report| report.block.container());
    containers.filter(|container| !SET_ASIDE.contains(container)).map(|container| container.0).collect()
}

async fn set_aside(store: &BlockStore) -> Vec<Bytes> {
    let mut contents = Vec::new();
    for report in store.reports().into_iter().filter(|report| SET_ASIDE.contains(&report.block.container())) {
        assert!(report.unpersisted);
        contents.push(get(store, report.block).await.expect("readable").expect("whole"));
    }
    contents
}

/// Makes the evictable blocks durable, as the kernel does after a while.
fn sync_all(io: &MemoryIo) {
    for path in io.paths() {
        io.open(&path).and_then(|file| file.sync()).expect("memory");
        io.sync_dir(path.parent().expect("a file has a parent")).expect("memory");
    }
}

#[tokio::test]
async fn lost_blocks_stay_gone_after_a_power_failure_and_only_copies_are_kept() {
    let io = MemoryIo::default();
    let store = filled(&io).await;
    sync_all(&io);
    judge(&store, put_back()).await;
    assert_eq!(store.distrusted_blocks(), LOST.len());

    for store in [store, open(&io.crash(), 64 * MIB)] {
        assert_eq!(store.leadership_lists(), [put_back()].into());
        assert_eq!(served(&store), OLDER);
        assert_eq!(set_aside(&store).await, [pattern(LOST[2], SMALL)]);
        // The new history can use the id, and free it.
        put(&store, first_block(LOST[2]), Class::Unpersisted, &pattern(0, SMALL)).await.expect("the id is unused");
        store.free(ContainerId(LOST[2]));
        store.run_maintenance().await;
        assert_eq!(set_aside(&store).await, [pattern(LOST[2], SMALL)]);
    }
}

#[tokio::test]
async fn a_purge_that_fails_at_any_step_is_finished_after_the_next_start() {
    for on in [FaultTarget::Read, FaultTarget::Create, FaultTarget::Write, FaultTarget::Sync, FaultTarget::Rename] {
        for skip in 0..10 {
            let io = MemoryIo::default();
            let store = filled(&io).await;
            sync_all(&io);
            io.fail(Fault { on, path: String::new(), skip, times: u64::MAX, errno: 5 });
            judge(&store, put_back()).await;
            assert!(served(&store).iter().all(|container| OLDER.contains(container)), "{on:?} {skip}");
            io.heal();

            let store = open(&io.crash(), 64 * MIB);
            judge(&store, put_back()).await;
            assert_eq!(served(&store), OLDER, "{on:?} {skip}");
            assert_eq!(set_aside(&store).await, [pattern(LOST[2], SMALL)], "{on:?} {skip}");
        }
    }
}

#[tokio::test]
async fn blocks_of_another_history_are_recognised_without_the_list() {
    let io = MemoryIo::default();
    drop(filled(&io).await);
    let io = io.kill();
    io.paths()
        .iter()
        .filter(|path| path.extension().is_some_and(|it| it == "tmp"))
        .for_each(|path| io.remove(path).expect("memory"));

    let store = open(&io, 64 * MIB);
    assert_eq!(store.leadership_lists(), [Vec::new()].into());
    judge(&store, put_back()).await;
    assert_eq!(served(&store), OLDER);
    assert_eq!(set_aside(&store).await, [pattern(LOST[2], SMALL)]);
}

#[tokio::test]
async fn an_only_copy_survives_an_archive_with_another_block_of_its_id() {
    let archived = MemoryIo::default();
    drop(filled(&archived).await);
    let io = archived.kill();
    let store = open(&io, 64 * MIB);
    judge(&store, put_back()).await;
    store.reports().iter().for_each(|report| _ = store.free(report.block.container()));
    let block = first_block(LOST[2]);
    put(&store, block, Class::Unpersisted, &pattern(0, SMALL)).await.expect("the id is unused");
    store.run_maintenance().await;
    let io = io.kill();
    for path in archived.paths().iter().filter(|path| path.extension().is_some_and(|it| it == "data" || it == "meta")) {
        let bytes = archived.read(path, u64::MAX).expect("memory");
        io.create(path).and_then(|file| file.write_at(&bytes, 0)).expect("memory");
    }

    let store = open(&io, 64 * MIB);
    judge(&store, leaderships(&[(1, 10), (3, 30)])).await;
    assert_eq!(get(&store, block).await.expect("readable"), Ok(pattern(LOST[2], SMALL)));
    assert_eq!(set_aside(&store).await, [pattern(0, SMALL)]);
}

#[tokio::test]
async fn a_return_that_fails_at_any_step_is_finished_after_the_next_start() {
    let right = || leaderships(&[(1, 10), (3, 30)]);
    for on in [FaultTarget::Read, FaultTarget::Create, FaultTarget::Write, FaultTarget::Sync, FaultTarget::Rename] {
        for skip in 0..10 {
            let io = MemoryIo::default();
            let store = filled(&io).await;
            judge(&store, put_back()).await;
            sync_all(&io);
            io.fail(Fault { on, path: String::new(), skip, times: u64::MAX, errno: 5 });
            judge(&store, right()).await;
            io.heal();

            let store = open(&io.crash(), 64 * MIB);
            judge(&store, right()).await;
            let returned = get(&store, first_block(LOST[2])).await.expect("readable");
            assert_eq!(returned, Ok(pattern(LOST[2], SMALL)), "{on:?} {skip}");
        }
    }
}

#[tokio::test]
async fn blocks_that_arrive_while_the_list_cannot_be_saved_are_kept() {
    let io = MemoryIo::default();
    let store = open(&io, 64 * MIB);
    judge(&store, original()).await;
    io.fail(Fault { on: FaultTarget::Write, path: ".tmp.tmp".into(), skip: 0, times: u64::MAX, errno: 28 });
    judge(&store, put_back()).await;
    fill(&store, LOST).await;
    io.heal();

    let restarted = open(&io.kill(), 64 * MIB);
    judge(&restarted, put_back()).await;
    assert_eq!(served(&restarted), LOST);
    store.run_maintenance().await;
    assert_eq!(open(&io.kill(), 64 * MIB).leadership_lists(), [put_back()].into());
}

#[tokio::test]
async fn a_directory_that_was_absent_is_judged_by_its_own_list() {
    let io = MemoryIo::default();
    filled(&io).await.release_locks();
    let both = [config("/d", 64 * MIB), config("/e", 64 * MIB)];
    let (store, _) = open_at(Arc::new(io.clone()), &both[1..]).expect("a new directory");
    judge(&store, put_back()).await;
    fill(&store, [31, 32, 33]).await;

    let no_limit = RateLimit { bytes_per_s: None };
    let refusal = store.reconfigure(&both, Settings::default(), no_limit).expect_err("only the leader can judge it");
    assert!(refusal.to_string().contains("restart the worker"), "{refusal}");
    let (store, _) = open_at(Arc::new(io.kill()), &both).expect("both directories");
    judge(&store, put_back()).await;
    assert_eq!(served(&store), [11, 12, 13, 31, 32, 33]);
}
