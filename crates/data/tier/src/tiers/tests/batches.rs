//! Background work in bounded batches.

use super::*;
use crate::evict::BatchPlanner;

const BATCH: usize = 100;

/// Fills the first directory with 10,000 blocks of one byte.
fn filled(mut tiers: Tiers) -> Tiers {
    for index in 0..10_000 {
        assert!(tiers.adopt(block(1, index), DirIndex(0), NamespaceIndex(1), Class::Evictable, 1));
    }
    tiers
}

/// Applies batches until one is empty, and checks their size.
fn run_batches(tiers: &mut Tiers) {
    let mut planner = BatchPlanner::default();
    loop {
        let plan = planner.plan(tiers, BATCH);
        let steps = plan.moves.len() + plan.over.len() + plan.carries.len();
        assert!(steps <= BATCH, "{steps} steps");
        if steps == 0 {
            return tiers.check_invariants();
        }
        for step in plan.moves.iter().chain(&plan.over) {
            tiers.apply(step);
        }
        for migration in &plan.carries {
            assert!(tiers.begin_migration(migration) && tiers.finish_migration(migration.block));
        }
    }
}

#[test]
fn batches_evict_down_to_the_low_watermark() {
    for eviction in [Eviction::Lru, Eviction::S3Fifo, Eviction::Epoch] {
        let settings = Settings { eviction, ..Settings::default() };
        let mut tiers = filled(Tiers::new(settings, vec![spec(0, 0, Medium::Ssd, 10_000)]));
        run_batches(&mut tiers);
        assert_eq!(tiers.used_bytes(), 7000);
    }
}

#[test]
fn batches_enforce_a_share() {
    let mut tiers = filled(ssd(20_000, 1));
    let tenth = Permille::new(100).expect("below 1000");
    tiers.set_shares([(NamespaceIndex(1), Share { guaranteed: tenth, most: tenth, eviction: Eviction::Lru })].into());
    run_batches(&mut tiers);
    assert_eq!(tiers.used_bytes(), 2000);
}

#[test]
fn batches_drain_a_directory_and_keep_its_pinned_and_hottest_blocks() {
    let specs = vec![spec(0, 0, Medium::Ssd, 10_000), spec(1, 0, Medium::Ssd, 1000)];
    let mut tiers = filled(Tiers::new(Settings::default(), specs));
    tiers.set_class(block(1, 5000), Class::Pinned);
    tiers.retire(DirIndex(0));
    run_batches(&mut tiers);
    assert_eq!(tiers.drained_directories(), [DirIndex(0)]);
    assert!(tiers.blocks().map(|(block, _)| block.index()).eq([5000].into_iter().chain(9051..10_000)));
}
