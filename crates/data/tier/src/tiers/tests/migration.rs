//! Steady-state migration between a memory tier and an SSD tier.

use super::*;

/// Creates a MEM tier above an SSD tier, with capacities in blocks of 10 bytes and the same watermarks.
fn two_tiers(blocks: [u64; 2], watermarks: Watermarks) -> Tiers {
    let spec = |index: u16, tier, medium| {
        let capacity_bytes = 10 * blocks[usize::from(index)];
        DirectorySpec { watermarks, ..spec(index, tier, medium, capacity_bytes) }
    };
    Tiers::new(Settings::default(), vec![spec(0, 0, Medium::Mem), spec(1, 1, Medium::Ssd)])
}

fn read(tiers: &mut Tiers, index: u64) {
    if tiers.open(block(1, index)) {
        tiers.close(block(1, index));
    } else {
        put(tiers, block(1, index), 10, Class::Evictable).expect("a block can be evicted");
    }
}

/// Reads the blocks, runs the background plan after every ten reads, and returns the number of migrations.
fn read_all(tiers: &mut Tiers, indexes: impl IntoIterator<Item = u64>) -> usize {
    let mut migrated = 0;
    for (count, index) in (1..).zip(indexes) {
        read(tiers, index);
        if count % 10 == 0 {
            migrated += run_background(tiers).1;
        }
    }
    migrated
}

#[test]
fn cyclic_reads_cause_no_migrations_once_memory_is_full() {
    for watermarks in [Watermarks::default(), Watermarks::FULL] {
        let mut tiers = two_tiers([100, 400], watermarks);
        // The last blocks do not fit in memory.
        (0..200).for_each(|index| read(&mut tiers, index));
        read_all(&mut tiers, 0..200);
        assert_eq!([(); 3].map(|()| read_all(&mut tiers, 0..200)), [0, 0, 0]);
        let in_memory = tiers.directory(DirIndex(0)).expect("the directory exists").used_bytes;
        assert!(in_memory >= 950, "{in_memory} of 1000 bytes are used");
    }
}

#[test]
fn promotion_does_not_use_the_space_kept_free_for_writers() {
    let mut tiers = two_tiers([100, 400], Watermarks::default());
    tiers.settings.free_ahead_bytes = 200;
    (0..200).for_each(|index| read(&mut tiers, index));
    read_all(&mut tiers, 0..200);
    assert_eq!(read_all(&mut tiers, 0..200), 0);
    assert_eq!(tiers.directory(DirIndex(0)).expect("the directory exists").free_bytes(), 200);
}

#[test]
fn scan_keeps_its_last_blocks_across_tiers() {
    for watermarks in [Watermarks::default(), Watermarks::FULL] {
        let mut tiers = two_tiers([100, 200], watermarks);
        read_all(&mut tiers, 0..450);
        let cached: Vec<BlockId> = tiers.blocks().map(|(block, _)| block).collect();
        assert!(cached.len() >= 250, "{} of 300 blocks are cached", cached.len());
        let last: Vec<BlockId> = (0..450).map(|index| block(1, index)).skip(450 - cached.len()).collect();
        assert_eq!(cached, last);
    }
}

#[test]
fn requested_promotion_displaces_older_blocks_when_all_tiers_are_full() {
    let mut tiers = two_tiers([100, 200], Watermarks::FULL);
    (0..300).for_each(|index| read(&mut tiers, index));
    assert_eq!((tier_of(&tiers, block(1, 0)), tier_of(&tiers, block(1, 200))), (Some(0), Some(1)));
    assert!(tiers.open(block(1, 200)));
    tiers.promote(block(1, 200));
    tiers.close(block(1, 200));
    // The least recently used block in memory is demoted, which evicts a block from the SSD.
    assert_eq!(run_background(&mut tiers), (1, 2));
    assert_eq!([0, 100, 200].map(|index| tier_of(&tiers, block(1, index))), [Some(1), None, Some(0)]);
    assert_eq!(run_background(&mut tiers), (0, 0));
}

#[test]
fn hot_block_is_promoted_when_all_tiers_are_full() {
    let mut tiers = two_tiers([100, 200], Watermarks::FULL);
    (0..300).for_each(|index| read(&mut tiers, index));
    for round in 0..3 {
        (50..90).chain([250]).for_each(|index| read(&mut tiers, index));
        let (_, migrated) = run_background(&mut tiers);
        assert_eq!(migrated, if round == 0 { 2 } else { 0 }, "one promotion and one demotion, once");
    }
    assert_eq!([0, 250].map(|index| tier_of(&tiers, block(1, index))), [Some(1), Some(0)]);
}
