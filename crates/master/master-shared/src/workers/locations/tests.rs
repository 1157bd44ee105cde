use super::*;
use proptest::prelude::*;
use std::collections::{BTreeMap, BTreeSet};

fn block(container: u64, index: u64) -> BlockId {
    ContainerId(container).block(index).expect("a valid block index")
}

#[derive(Clone, Debug)]
enum Step {
    Add(usize, u64, u64),
    Remove(usize, u64, u64),
    Container(u64),
    /// The worker registers again.
    Worker(usize),
}

fn container() -> impl Strategy<Value = u64> {
    prop::sample::select(vec![1, 2, 255, 256, 257, 4095, 4096, 70_000])
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        6 => (0..3usize, container(), 0..3u64).prop_map(|(w, c, i)| Step::Add(w, c, i)),
        2 => (0..3usize, container(), 0..3u64).prop_map(|(w, c, i)| Step::Remove(w, c, i)),
        1 => container().prop_map(Step::Container),
        1 => (0..3usize).prop_map(Step::Worker),
    ]
}

fn worker(index: usize) -> WorkerId {
    WorkerId([7, 8, 9][index])
}

proptest! {
    #[test]
    fn table_matches_a_reference_set(steps in prop::collection::vec(step(), 1..200)) {
        let table = Locations::default();
        let mut sessions: Vec<Session> = (0..3).map(|index| table.open(worker(index))).collect();
        let mut model = BTreeSet::new();
        for step in steps {
            match step {
                Step::Add(w, c, i) => { table.add(sessions[w], block(c, i), 7); model.insert((c, i, w)); }
                Step::Remove(w, c, i) => {
                    let is_last = table.remove(sessions[w], block(c, i));
                    model.remove(&(c, i, w));
                    prop_assert_eq!(is_last, !model.iter().any(|row| (row.0, row.2) == (c, w)));
                }
                Step::Container(c) => {
                    let mut held: BTreeMap<WorkerId, usize> = BTreeMap::new();
                    model.iter().filter(|row| row.0 == c).for_each(|row| *held.entry(worker(row.2)).or_default() += 1);
                    prop_assert_eq!(table.holders(ContainerId(c)), held.keys().copied().collect::<Vec<_>>());
                    prop_assert_eq!(table.remove_container(ContainerId(c)), held.into_iter().collect::<Vec<_>>());
                    model.retain(|row| row.0 != c);
                }
                Step::Worker(w) => {
                    let old = std::mem::replace(&mut sessions[w], table.open(worker(w)));
                    table.close(old);
                    table.add(old, block(1, 0), 7);
                    model.retain(|row| row.2 != w);
                }
            }
            table.check_invariants();
            prop_assert_eq!(table.count(), model.len());
            for c in [1, 2, 255, 256, 257, 4095, 4096, 70_000] {
                let expected: Vec<_> = model.iter().filter(|row| row.0 == c).map(|row| (row.1, worker(row.2), 7)).collect();
                prop_assert_eq!(table.of(ContainerId(c)), expected);
            }
            let all: BTreeSet<u64> = model.iter().map(|row| row.0).collect();
            let (mut listed, mut next_cursor) = (Vec::new(), Some(Cursor::default()));
            while let Some(cursor) = next_cursor {
                let (page, next) = table.containers(cursor, 2);
                listed.extend(page.iter().map(|container| container.0));
                next_cursor = next;
            }
            listed.sort_unstable();
            prop_assert_eq!(listed, all.into_iter().collect::<Vec<_>>());
        }
    }
}

#[test]
fn replica_takes_under_24_bytes_and_removal_frees_memory() {
    let table = Locations::default();
    let sessions = [table.open(WorkerId(1)), table.open(WorkerId(2))];
    let fill = |containers: std::ops::Range<u64>| {
        for container in containers {
            for index in 0..2 {
                table.add(sessions[usize::from(container.is_multiple_of(3))], block(container, index), 1);
            }
        }
    };
    fill(1..10_001);
    let start = table.memory_bytes();
    assert!(start < 20_000 * 24, "{start} bytes for {} replicas", table.count());
    fill(10_001..100_001);
    assert!(table.memory_bytes() < 200_000 * 24);
    // Removing every other container first checks that partly filled chunks shrink.
    for container in (10_001..100_001).step_by(2).chain((10_002..100_001).step_by(2)) {
        table.remove_container(ContainerId(container));
    }
    assert_eq!(table.count(), 20_000);
    let end = table.memory_bytes();
    assert!(end.abs_diff(start) * 50 <= start, "{start} bytes before, {end} after");
    for session in sessions {
        table.close(session);
    }
    assert_eq!((table.count(), table.memory_bytes()), (0, 0));
}

#[test]
fn records_a_file_with_many_blocks() {
    let table = Locations::default();
    let session = table.open(WorkerId(1));
    for index in 0..20_000 {
        table.add(session, block(5, index), 1);
    }
    assert_eq!(table.of(ContainerId(5)).len(), 20_000);
    assert_eq!(table.remove_container(ContainerId(5)), [(WorkerId(1), 20_000)]);
    table.check_invariants();
}

proptest! {
    #[test]
    fn approximate_size_rounds_up_by_at_most_a_thousandth(bytes in 0..1_u64 << 41, bits in 0..41_u32) {
        let bytes = bytes >> bits;
        let rounded = ApproximateSize::from_bytes(bytes).bytes();
        prop_assert!(rounded >= bytes && rounded - bytes <= bytes / 1_000, "{bytes} was rounded to {rounded}");
    }
}

#[test]
fn slot_is_not_reused_while_it_has_rows() {
    let table = Locations::default();
    let old = table.open(WorkerId(1));
    (0..3).for_each(|container| table.add(old, block(1 + (container << ROW_CHUNK_BITS), 0), 1));
    let mut closing = table.closing(old);
    assert_eq!(closing.next(), Some(1));
    let new = table.open(WorkerId(2));
    assert_eq!(
        table.of(ContainerId(1 + (2 << ROW_CHUNK_BITS))),
        [],
        "the new session does not inherit the old session's rows"
    );
    drop(closing);
    table.close(old);
    let (third, fourth) = (table.open(WorkerId(3)), table.open(WorkerId(4)));
    for (session, worker) in [(new, 2), (third, 3), (fourth, 4)] {
        table.add(session, block(worker, 0), u64::MAX);
        assert_eq!(table.holders(ContainerId(worker)), [WorkerId(worker)]);
    }
    table.add(old, block(9, 0), 1);
    assert_eq!(table.count(), 3);
    table.check_invariants();
}

#[test]
fn large_files_match_a_reference_set_in_bounded_pages() {
    let rng = types::SeededRng::new(1);
    let table = Locations::default();
    let mut sessions = [0, 1, 2].map(|index| table.open(worker(index)));
    let mut model = BTreeSet::new();
    for round in 0..12 {
        for _ in 0..3_000 {
            let holder = rng.index(3);
            let block = block(254 + rng.below(3), rng.below(600));
            if rng.once_in(4) {
                table.remove(sessions[holder], block);
                model.remove(&(block, worker(holder)));
            } else {
                table.add(sessions[holder], block, 7);
                model.insert((block, worker(holder)));
            }
        }
        if round % 2 == 0 {
            let holder = rng.index(3);
            assert!(table.closing(sessions[holder]).all(|removed| removed <= shard::PAGE_ROWS_MAX));
            sessions[holder] = table.open(worker(holder));
            model.retain(|(_, other)| *other != worker(holder));
        } else {
            let container = ContainerId(254 + rng.below(3));
            let removed: usize = table.remove_container(container).iter().map(|(_, blocks)| blocks).sum();
            assert_eq!(removed, model.extract_if(.., |(block, _)| block.container() == container).count());
        }
        table.check_invariants();
        let listed: Vec<_> = (254..257).flat_map(|container| table.of(ContainerId(container))).collect();
        assert_eq!(listed, model.iter().map(|(block, holder)| (block.index(), *holder, 7)).collect::<Vec<_>>());
    }
}

#[test]
fn lost_worker_disappears_at_once_and_is_swept_in_steps() {
    const FILES: usize = 2_000;
    let table = Locations::default();
    let session = table.open(WorkerId(1));
    let blocks: Vec<BlockId> = (1..).take(FILES).map(|chunk| block(chunk << ROW_CHUNK_BITS, 0)).collect();
    blocks.iter().for_each(|block| table.add(session, *block, 1));
    assert_eq!(table.of_block(blocks[0]), [(0, WorkerId(1), 1)]);
    table.retire(session);
    table.open(WorkerId(2));
    assert!(blocks.iter().all(|block| !table.has(block.container()) && table.of_block(*block).is_empty()));
    assert_eq!(table.count(), FILES - PAGES_PER_RETIREMENT);
    table.sweep_retired();
    assert_eq!(table.count(), FILES - PAGES_PER_RETIREMENT - PAGES_PER_SWEEP);
    table.sweep_retired();
    assert_eq!(table.count(), 0);
    assert_eq!(table.open(WorkerId(3)).slot, session.slot);
    table.check_invariants();
}

thread_local! {
    pub(super) static VISITED_ROWS: std::cell::Cell<usize> = const { std::cell::Cell::new(0) };
}

#[test]
fn finding_one_block_visits_no_more_rows_in_a_large_file() {
    let visited_rows = |blocks: u64| {
        let table = Locations::default();
        for number in 0..3 {
            let session = table.open(worker(number));
            for index in (0..blocks).step_by(number + 1) {
                table.add_copy(session, block(1, index), 7, number == 2 && index == 3);
            }
        }
        VISITED_ROWS.set(0);
        assert_eq!(table.of_block(block(1, 3)), [(3, worker(0), 7), (3, worker(2), 7)]);
        assert_eq!(table.holders(ContainerId(1)), [0, 1, 2].map(worker));
        assert_eq!(table.extra_copies(ContainerId(1)), BTreeSet::from([(3, worker(2))]));
        VISITED_ROWS.get()
    };
    assert_eq!(visited_rows(16_000), visited_rows(16));
}
