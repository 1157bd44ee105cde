//! Blocks that are larger than the cache, beside a hot set of 40%.

use super::*;
use crate::directory::Permille;

const CAPACITY: u64 = 1_000;
const SMALL_BYTES: u64 = 10;
const STEP_BYTES: u64 = 5;
const HOT: std::ops::Range<u64> = 0..40;
const NAMESPACE: NamespaceIndex = NamespaceIndex(1);

fn with_hot_set(capacities: &[u64]) -> Tiers {
    let spec = |(index, bytes)| DirectorySpec { watermarks: Watermarks::NARROW, ..spec(index, 0, Medium::Ssd, bytes) };
    let specs = (0..).zip(capacities.iter().copied()).map(spec).collect();
    let mut tiers = Tiers::new(Settings { eviction: Eviction::Adaptive, ..Settings::default() }, specs);
    for index in HOT.chain(HOT).chain(100..155) {
        let small = block(1, index);
        let is_missing = tiers.get(small).is_none();
        if is_missing {
            put(&mut tiers, small, SMALL_BYTES, Class::Evictable).expect("the block fits");
        }
        let what = if is_missing { AccessKind::Missed } else { AccessKind::Found };
        tiers.record(&AccessEvent::whole(small, what, SMALL_BYTES));
    }
    tiers
}

fn hot_blocks(tiers: &Tiers) -> usize {
    HOT.filter(|index| tiers.get(block(1, *index)).is_some()).count()
}

/// Fills `count` blocks of `length` in turns, until each is whole or refused. Returns their cached bytes.
fn fill_in_steps(tiers: &mut Tiers, count: u64, length: u64, stage: Stage) -> u64 {
    let blocks: Vec<BlockId> = (0..count).map(|index| block(1, 1_000 + index)).collect();
    let size = AllocationSize { first_bytes: 0, whole_bytes: length };
    for large in &blocks {
        if !tiers.open(*large) {
            let placement = tiers.place_fetched(*large, size).expect("an empty block fits");
            tiers.begin(*large, placement.dir, NAMESPACE, Class::Evictable, stage, size);
        }
    }
    for large in (0..length / STEP_BYTES).flat_map(|_| &blocks) {
        let Ok(moves) = tiers.place_more(*large, STEP_BYTES) else { continue };
        moves.iter().for_each(|step| _ = tiers.apply(step));
        tiers.reserve(*large, STEP_BYTES);
        tiers.fill(*large, STEP_BYTES);
        let plan = plan_background(tiers);
        plan.moves.iter().chain(&plan.over).for_each(|step| _ = tiers.apply(step));
    }
    tiers.check_invariants();
    blocks.iter().for_each(|large| tiers.close(*large));
    blocks.iter().filter_map(|large| tiers.get(*large)).map(|info| info.resident_bytes).sum()
}

#[test]
fn hot_set_survives_reads_and_writes_of_blocks_that_exceed_the_cache() {
    for (count, length, stage) in [(1, 1_500, Stage::Committed), (1, 1_500, Stage::Writing), (4, 400, Stage::Committed)]
    {
        let mut tiers = with_hot_set(&[CAPACITY]);
        let cached_bytes = fill_in_steps(&mut tiers, count, length, stage);
        assert_eq!(hot_blocks(&tiers), 40, "after {count} blocks of {length} bytes in {stage:?}");
        assert!(cached_bytes >= CAPACITY / 2, "only {cached_bytes} bytes replaced the data that was read once");
    }
}

#[test]
fn hot_set_survives_a_block_that_exceeds_its_directory_or_its_share() {
    let mut tiers = with_hot_set(&[CAPACITY / 2, CAPACITY / 2]);
    fill_in_steps(&mut tiers, 1, 800, Stage::Committed);
    assert_eq!(hot_blocks(&tiers), 40);

    let mut tiers = with_hot_set(&[4 * CAPACITY]);
    let permille = |thousandths| Permille::new(thousandths).expect("at most 1000");
    let share = Share { guaranteed: permille(0), most: permille(250), eviction: Eviction::Adaptive };
    tiers.set_shares([(NAMESPACE, share)].into());
    fill_in_steps(&mut tiers, 1, 1_500, Stage::Committed);
    assert_eq!(hot_blocks(&tiers), 40);
}

#[test]
fn hot_set_survives_a_reused_block_that_exceeds_the_cache() {
    let mut tiers = with_hot_set(&[CAPACITY]);
    let cached_bytes = fill_in_steps(&mut tiers, 1, 1_500, Stage::Committed);
    tiers.record(&AccessEvent::whole(block(1, 1_000), AccessKind::Loaded, cached_bytes));
    fill_in_steps(&mut tiers, 1, 1_500, Stage::Committed);
    assert_eq!(hot_blocks(&tiers), 40);
}

#[test]
fn block_that_exceeds_the_cache_gets_half_of_a_cache_of_reused_data() {
    let mut tiers = with_hot_set(&[CAPACITY]);
    (100..155).for_each(|index| tiers.record(&AccessEvent::whole(block(1, index), AccessKind::Loaded, SMALL_BYTES)));
    assert_eq!(fill_in_steps(&mut tiers, 1, 1_500, Stage::Committed), CAPACITY / 2);
}

#[test]
fn block_that_fits_is_cached_whole_as_a_load_requires() {
    assert_eq!(fill_in_steps(&mut with_hot_set(&[CAPACITY]), 1, 900, Stage::Committed), 900);
}

#[test]
fn large_block_that_is_evicted_between_two_ranges_does_not_count_as_reused() {
    let mut tiers = with_hot_set(&[CAPACITY]);
    let large = block(1, 1_000);
    let read_range = |tiers: &mut Tiers| {
        let bytes = fill_in_steps(tiers, 1, 1_500, Stage::Committed);
        let range = AccessEvent::whole(large, AccessKind::Missed, STEP_BYTES);
        tiers.record(&AccessEvent { bytes, length: 1_500, ..range });
    };
    read_range(&mut tiers);
    let evicted = put(&mut tiers, block(1, 200), 10 * SMALL_BYTES, Class::Evictable).expect("the block fits");
    assert!(evicted.contains(&large), "{evicted:?}");
    read_range(&mut tiers);
    assert_eq!(tiers.blocks[&large].rank.status, Status::Rejected);
    assert_eq!(hot_blocks(&tiers), 40);
}
