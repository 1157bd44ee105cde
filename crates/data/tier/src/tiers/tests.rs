use super::*;
use crate::access::{AccessEvent, AccessKind};
use crate::directory::{Medium, Watermarks};
use crate::error::AllocationError;
use crate::evict::{BackgroundPlan, Mode, plan_background};
use proptest::prelude::*;
use std::time::Duration;
use types::{Monotonic, Ordinal};

mod batches;
mod migration;
mod overflow;
mod shares;

fn block(container: u64, index: u64) -> BlockId {
    ContainerId(container).block(index).expect("a small index")
}

fn spec(index: u16, tier: u8, medium: Medium, capacity_bytes: u64) -> DirectorySpec {
    DirectorySpec {
        index: DirIndex(index),
        tier: Ordinal(tier),
        medium,
        capacity_bytes,
        watermarks: Watermarks::default(),
    }
}

fn ssd(capacity_bytes: u64, count: u16) -> Tiers {
    let specs = (0..count).map(|index| spec(index, 0, Medium::Ssd, capacity_bytes)).collect();
    Tiers::new(Settings::default(), specs)
}

/// Returns the namespace of `block`. In these tests each file has its own.
fn namespace_of(block: BlockId) -> NamespaceIndex {
    NamespaceIndex(u16::try_from(block.container().0).expect("a small number"))
}

/// Places, fills and commits a block, and returns the blocks that were evicted for it.
fn put(tiers: &mut Tiers, block: BlockId, bytes: u64, class: Class) -> Result<Vec<BlockId>, AllocationError> {
    let size = AllocationSize { first_bytes: bytes, whole_bytes: bytes };
    let placement = tiers.place(block, size, class)?;
    let evicted = placement.moves.iter().map(|Move::Evict { block, .. }| *block).collect();
    for step in &placement.moves {
        tiers.apply(step);
    }
    tiers.begin(block, placement.dir, namespace_of(block), class, Stage::Writing, size);
    assert_eq!(tiers.fill(block, bytes), bytes);
    tiers.commit(block, class);
    tiers.close(block);
    tiers.check_invariants();
    Ok(evicted)
}

#[test]
fn least_recently_used_block_is_evicted_first() {
    let mut tiers = ssd(100, 1);
    for index in 0..4 {
        put(&mut tiers, block(1, index), 25, Class::Evictable).expect("the block fits");
    }
    assert!(tiers.open(block(1, 0)));
    tiers.close(block(1, 0));
    assert_eq!(put(&mut tiers, block(2, 0), 30, Class::Evictable), Ok(vec![block(1, 1), block(1, 2)]));
}

#[test]
fn non_evictable_and_open_blocks_are_never_evicted() {
    let mut tiers = ssd(100, 1);
    put(&mut tiers, block(1, 0), 40, Class::Unpersisted).expect("the block fits");
    put(&mut tiers, block(1, 1), 30, Class::Pinned).expect("the block fits");
    put(&mut tiers, block(2, 0), 20, Class::Evictable).expect("the block fits");
    tiers.open(block(2, 0));
    let error = put(&mut tiers, block(3, 0), 20, Class::Evictable).expect_err("no block can be evicted");
    assert_eq!(error.kind(), types::ErrorKind::Full);
    assert!(error.to_string().contains("tier-0 has 10 bytes free"), "{error}");
    tiers.close(block(2, 0));
    assert_eq!(put(&mut tiers, block(3, 0), 20, Class::Evictable), Ok(vec![block(2, 0)]));
}

#[test]
fn the_read_cache_keeps_its_share() {
    let mut tiers = ssd(100, 1);
    put(&mut tiers, block(1, 0), 90, Class::Unpersisted).expect("90% may be non-evictable");
    let refused = put(&mut tiers, block(1, 1), 1, Class::Pinned);
    assert!(matches!(refused, Err(AllocationError::ReadShare { kept_bytes: 90, limit_bytes: 90, .. })), "{refused:?}");
    put(&mut tiers, block(2, 0), 10, Class::Evictable).expect("the share is for evictable blocks");
    tiers.set_class(block(1, 0), Class::Evictable);
    assert_eq!(tiers.non_evictable_bytes(), 0);
    put(&mut tiers, block(1, 1), 50, Class::Pinned).expect("persisted blocks can be evicted");
}

#[test]
fn unpersisted_blocks_are_not_stored_in_memory() {
    let specs = vec![spec(0, 0, Medium::Mem, 100), spec(1, 1, Medium::Ssd, 100)];
    let mut tiers = Tiers::new(Settings::default(), specs);
    put(&mut tiers, block(1, 0), 10, Class::Unpersisted).expect("the block fits on the SSD");
    assert_eq!(tiers.get(block(1, 0)).map(|info| info.dir), Some(DirIndex(1)));
    put(&mut tiers, block(2, 0), 10, Class::Evictable).expect("the block fits in memory");
    assert_eq!(tiers.get(block(2, 0)).map(|info| info.dir), Some(DirIndex(0)));
    tiers.mark_lost(DirIndex(1), "input/output error");
    assert!(matches!(put(&mut tiers, block(1, 1), 1, Class::Unpersisted), Err(AllocationError::OnlyVolatile { .. })));
    tiers.mark_lost(DirIndex(0), "input/output error");
    assert!(matches!(put(&mut tiers, block(1, 1), 1, Class::Evictable), Err(AllocationError::NoDirectory { .. })));
}

#[test]
fn allocators_choose_the_documented_directories() {
    let chosen = |allocator: Allocator| -> Vec<u16> {
        let settings = Settings { allocator, ..Settings::default() };
        let specs = vec![spec(0, 0, Medium::Ssd, 60), spec(1, 0, Medium::Ssd, 100), spec(2, 0, Medium::Ssd, 80)];
        let mut tiers = Tiers::new(settings, specs);
        let place = |index| {
            put(&mut tiers, block(1, index), 20, Class::Evictable).expect("the block fits");
            tiers.get(block(1, index)).expect("the block was just added").dir.0
        };
        (0..5).map(place).collect()
    };
    assert_eq!(chosen(Allocator::MaxFree), [1, 1, 2, 0, 1]);
    assert_eq!(chosen(Allocator::RoundRobin), [1, 2, 0, 1, 2]);
    // A third block would take the first directory above its high watermark, and trigger eviction down to the low one.
    assert_eq!(chosen(Allocator::Greedy), [0, 0, 1, 1, 1]);
}

#[test]
fn round_robin_cycles_within_one_tier() {
    let specs = vec![spec(0, 0, Medium::Mem, 100), spec(1, 1, Medium::Ssd, 100), spec(2, 1, Medium::Ssd, 100)];
    let mut tiers = Tiers::new(Settings { allocator: Allocator::RoundRobin, ..Settings::default() }, specs);
    let chosen = (0..4).map(|index| {
        put(&mut tiers, block(1, index), 10, Class::Unpersisted).expect("the block fits");
        tiers.get(block(1, index)).expect("the block was just added").dir.0
    });
    assert_eq!(chosen.collect::<Vec<_>>(), [1, 2, 1, 2]);
}

#[test]
fn new_block_goes_where_its_full_size_fits() {
    let specs = vec![spec(0, 0, Medium::Mem, 400), spec(1, 1, Medium::Ssd, 4000)];
    let mut tiers = Tiers::new(Settings::default(), specs);
    for index in 0..3 {
        put(&mut tiers, block(1, index), 90, Class::Pinned).expect("the block fits");
    }
    let size = AllocationSize { first_bytes: 1, whole_bytes: 50 };
    let mut begin = |index| {
        let placement = tiers.place(block(2, index), size, Class::Pinned).expect("the block fits");
        tiers.begin(block(2, index), placement.dir, NamespaceIndex::default(), Class::Pinned, Stage::Writing, size);
        placement.dir.0
    };
    assert_eq!([begin(0), begin(1), begin(2)], [0, 1, 1], "the first block's expected size is not free");
    for (index, bytes) in [(0, 49), (1, 49), (2, 49)] {
        assert_eq!(tiers.place_more(block(2, index), bytes), Ok(Vec::new()));
        tiers.reserve(block(2, index), bytes);
        tiers.check_invariants();
    }
}

#[test]
fn memory_tier_demotes_after_a_new_block_did_not_fit() {
    let specs = vec![spec(0, 0, Medium::Mem, 100), spec(1, 1, Medium::Ssd, 1000)];
    let mut tiers = Tiers::new(Settings::default(), specs);
    for index in 0..9 {
        put(&mut tiers, block(1, index), 10, Class::Evictable).expect("the block fits");
    }
    assert_eq!(plan_background(&tiers), BackgroundPlan::default(), "90 of 100 is not above the watermark");
    put(&mut tiers, block(2, 0), 20, Class::Evictable).expect("the block fits");
    assert_eq!(tiers.get(block(2, 0)).map(|info| info.dir.0), Some(1));
    assert_eq!(plan_background(&tiers).carries.len(), 2, "down to 70");
}

#[test]
fn watermarks_follow_a_file_system_smaller_than_the_quota() {
    let mut tiers = ssd(1000, 1);
    for index in 0..9 {
        put(&mut tiers, block(1, index), 50, Class::Evictable).expect("the block fits");
    }
    tiers.set_disk_capacity(DirIndex(0), 460);
    assert_eq!(plan_background(&tiers).moves.len(), 3, "450 are above 95 % of 460: down to 70 %");
    let placement = tiers.place(block(2, 0), AllocationSize { first_bytes: 50, whole_bytes: 50 }, Class::Evictable);
    assert_eq!(placement.expect("a block can be evicted").moves.len(), 1);
    tiers.set_disk_capacity(DirIndex(0), 5000);
    assert_eq!(plan_background(&tiers), BackgroundPlan::default());
}

#[test]
fn durable_pinned_block_does_not_migrate_to_memory() {
    let specs = vec![spec(0, 0, Medium::Mem, 100), spec(1, 1, Medium::Ssd, 100), spec(2, 1, Medium::Ssd, 100)];
    let mut tiers = Tiers::new(Settings { allocator: Allocator::Greedy, ..Settings::default() }, specs);
    put(&mut tiers, block(1, 0), 80, Class::Evictable).expect("the block fits");
    put(&mut tiers, block(1, 1), 60, Class::Pinned).expect("the block fits");
    assert_eq!(tiers.remove(block(1, 0)).map(|info| info.dir.0), Some(0));
    put(&mut tiers, block(1, 2), 60, Class::Evictable).expect("the block fits");
    assert_eq!(tiers.get(block(1, 1)).map(|info| info.dir.0), Some(1));
    assert!(tiers.plan_migration(block(1, 1), Medium::Mem).is_err());
    tiers.retire(DirIndex(1));
    let to: Vec<u16> = plan_background(&tiers).carries.iter().map(|migration| migration.to.0).collect();
    assert_eq!(to, [2]);
}

#[test]
fn watermarks_and_free_ahead_evict_before_space_is_needed() {
    let mut tiers = ssd(1000, 1);
    for index in 0..19 {
        put(&mut tiers, block(1, index), 50, Class::Evictable).expect("the block fits");
    }
    assert_eq!(plan_background(&tiers), BackgroundPlan::default(), "950 of 1000 is not above the watermark");
    put(&mut tiers, block(2, 0), 1, Class::Evictable).expect("the block fits");
    let moves = plan_background(&tiers).moves;
    assert_eq!(moves.len(), 6, "down to 700 of 951: six blocks of 50");
    for step in &moves {
        tiers.apply(step);
    }
    assert_eq!(plan_background(&tiers), BackgroundPlan::default());
    tiers.settings.free_ahead_bytes = 400;
    assert_eq!(plan_background(&tiers).moves.len(), 2, "651 down to 600");
}

#[test]
fn failing_disk_is_drained_non_evictable_blocks_first() {
    let mut tiers = ssd(100, 2);
    for (index, class) in
        [(0, Class::Evictable), (1, Class::Evictable), (2, Class::Unpersisted), (3, Class::Unpersisted)]
    {
        put(&mut tiers, block(1, index), 30, class).expect("the block fits");
    }
    let full = ReadOnlyReason { why: "its file system is full".into(), may_pass: true };
    tiers.set_read_only(DirIndex(0), Some(full));
    assert_eq!(plan_background(&tiers), BackgroundPlan::default(), "a full disk may recover");
    tiers.set_read_only(DirIndex(0), Some(ReadOnlyReason { why: "input/output error".into(), may_pass: false }));
    let blocks_in_first =
        |tiers: &Tiers| tiers.blocks().filter(|(_, info)| info.dir.0 == 0).map(|(block, _)| block).collect::<Vec<_>>();
    assert_eq!(blocks_in_first(&tiers), [block(1, 0), block(1, 2)]);
    let background = plan_background(&tiers);
    assert_eq!(
        background.carries.iter().map(|migration| migration.block).collect::<Vec<_>>(),
        [block(1, 2)],
        "only one block fits"
    );
    assert_eq!(run_background(&mut tiers), (0, 1));
    assert_eq!(blocks_in_first(&tiers), [block(1, 0)]);
}

/// Creates two SSD directories of 1000 bytes with eight blocks of 100 each, and retires the second. Its fourth block is
/// pinned.
fn two_ssds_one_retiring() -> Tiers {
    let mut tiers = ssd(1000, 2);
    for index in 0..16 {
        let class = if index == 7 { Class::Pinned } else { Class::Evictable };
        put(&mut tiers, block(1, index), 100, class).expect("the block fits");
    }
    assert_eq!(tier_of(&tiers, block(1, 7)), Some(1), "the directories are filled alternately");
    tiers.retire(DirIndex(1));
    tiers
}

#[test]
fn retiring_directory_is_drained_and_keeps_recent_blocks() {
    let mut tiers = two_ssds_one_retiring();
    assert_eq!((tiers.capacity_bytes(), tiers.drained_directories()), (1000, vec![]));
    assert_eq!(tiers.drain_status(DirIndex(1)), DrainStatus { blocks: 8, bytes: 800, stuck: None });
    put(&mut tiers, block(2, 0), 50, Class::Evictable).expect("the block fits");
    assert_eq!(tier_of(&tiers, block(2, 0)), Some(0), "a retiring directory accepts no new blocks");
    // Only the pinned block fits in the other directory. The evictable blocks are evicted.
    assert_eq!(run_background(&mut tiers), (7, 1));
    assert_eq!(tier_of(&tiers, block(1, 7)), Some(0));
    assert_eq!(tiers.drained_directories(), [DirIndex(1)]);
    tiers.finish_retirement(DirIndex(1));
    tiers.check_invariants();
    assert_eq!((tiers.drained_directories(), tiers.used_bytes()), (vec![], 950));

    let mut tiers = two_ssds_one_retiring();
    tiers.remove(block(1, 0));
    tiers.remove(block(1, 2));
    assert_eq!(run_background(&mut tiers), (5, 3));
    assert_eq!([7, 15, 13, 11].map(|index| tier_of(&tiers, block(1, index))), [Some(0), Some(0), Some(0), None]);
}

#[test]
fn non_evictable_block_displaces_others_or_blocks_the_drain() {
    let mut tiers = two_ssds_one_retiring();
    for index in 0..2 {
        put(&mut tiers, block(2, index), 100, Class::Evictable).expect("the block fits");
    }
    assert_eq!(tiers.directory(DirIndex(0)).expect("the directory exists").free_bytes(), 0);
    run_background(&mut tiers);
    assert_eq!((tier_of(&tiers, block(1, 7)), tier_of(&tiers, block(1, 0))), (Some(0), None));

    let mut tiers = two_ssds_one_retiring();
    for index in (0..16).step_by(2) {
        assert!(tiers.open(block(1, index)), "readers hold the other directory's blocks open");
    }
    put(&mut tiers, block(2, 0), 150, Class::Evictable).expect("the block fits");
    assert!(tiers.open(block(2, 0)));
    assert_eq!(run_background(&mut tiers), (7, 0));
    let DrainStatus { blocks, bytes, stuck } = tiers.drain_status(DirIndex(1));
    assert_eq!((blocks, bytes, tiers.drained_directories()), (1, 100, vec![]));
    let reason = stuck.expect("the block has no destination").to_string();
    assert!(reason.contains("no space for 100 bytes") && reason.contains("tier-0 has 50 bytes free"), "{reason}");
    tiers.set_class(block(1, 7), Class::Evictable);
    assert_eq!(run_background(&mut tiers), (1, 0), "the block is persisted now");
    assert_eq!(tiers.drained_directories(), [DirIndex(1)]);
}

#[test]
fn directory_can_be_restored_grown_and_shrunk() {
    let mut tiers = two_ssds_one_retiring();
    let spec = |capacity_bytes| spec(1, 0, Medium::Ssd, capacity_bytes);
    tiers.reconfigure_directory(spec(2000));
    assert_eq!((run_background(&mut tiers), tiers.capacity_bytes()), ((0, 0), 3000), "the directory is in use again");
    tiers.reconfigure_directory(spec(400));
    assert_eq!(run_background(&mut tiers).0, 6, "down to 280 of 800");
    assert_eq!(tier_of(&tiers, block(1, 7)), Some(1), "a pinned block stays");
    tiers.add_directory(DirectorySpec { index: DirIndex(2), ..spec(5000) });
    put(&mut tiers, block(3, 0), 3000, Class::Evictable).expect("the block fits");
    assert_eq!((tier_of(&tiers, block(3, 0)), tiers.capacity_bytes()), (Some(2), 6400));
}

/// Creates a MEM tier of 1000 bytes above an SSD tier of 2000, with watermarks of 95% and 70%.
fn mem_over_ssd() -> Tiers {
    Tiers::new(Settings::default(), vec![spec(0, 0, Medium::Mem, 1000), spec(1, 1, Medium::Ssd, 2000)])
}

/// Plans and applies the background work, and returns the numbers of evictions and migrations.
fn run_background(tiers: &mut Tiers) -> (usize, usize) {
    let background = plan_background(tiers);
    background.moves.iter().for_each(|step| {
        tiers.apply(step);
    });
    for migration in &background.carries {
        tiers.evictions_for_migration(migration).expect("the block fits").iter().for_each(|step| {
            tiers.apply(step);
        });
        assert!(tiers.begin_migration(migration) && tiers.finish_migration(migration.block), "{migration:?}");
    }
    tiers.check_invariants();
    (background.moves.len(), background.carries.len())
}

fn tier_of(tiers: &Tiers, block: BlockId) -> Option<u16> {
    tiers.get(block).map(|info| info.dir.0)
}

#[test]
fn fast_tier_demotes_and_only_the_slowest_evicts() {
    let mut tiers = mem_over_ssd();
    for index in 0..20 {
        put(&mut tiers, block(1, index), 50, Class::Evictable).expect("the block fits");
    }
    assert_eq!(run_background(&mut tiers), (0, 6), "1000 down to 700");
    assert_eq!((tier_of(&tiers, block(1, 0)), tier_of(&tiers, block(1, 6))), (Some(1), Some(0)));
    assert_eq!(run_background(&mut tiers), (0, 0));
    for index in 20..100 {
        put(&mut tiers, block(1, index), 50, Class::Evictable).expect("the block fits");
        run_background(&mut tiers);
    }
    assert_eq!(tier_of(&tiers, block(1, 99)), Some(0), "the newest block is in the fast tier");
    assert_eq!(tier_of(&tiers, block(1, 0)), None, "the oldest block is evicted");
    assert!(tiers.used_bytes() > 2000, "{} of both tiers are used", tiers.used_bytes());
}

#[test]
fn block_hotter_than_the_faster_tiers_victim_is_promoted() {
    let mut tiers = mem_over_ssd();
    let read = |tiers: &mut Tiers, index| {
        assert!(tiers.open(block(1, index)));
        tiers.close(block(1, index));
    };
    for index in 0..39 {
        put(&mut tiers, block(1, index), 50, Class::Evictable).expect("the block fits");
        run_background(&mut tiers);
    }
    let slow: Vec<u64> = (0..39).filter(|index| tier_of(&tiers, block(1, *index)) == Some(1)).collect();
    // In a cyclic scan no block would have been a hit in memory, whose first victim was accessed more recently.
    for round in 0..3 {
        (0..39).for_each(|index| read(&mut tiers, index));
        let (evicted, migrated) = run_background(&mut tiers);
        assert_eq!(evicted, 0);
        assert!(migrated <= 5, "round {round}: {migrated} migrations, but memory only fills to its watermark");
    }
    let hot = slow[slow.len() - 1];
    for index in (0..39).filter(|index| *index != hot) {
        read(&mut tiers, index);
        if index % 10 == 9 {
            read(&mut tiers, hot);
        }
    }
    run_background(&mut tiers);
    assert_eq!(tier_of(&tiers, block(1, hot)), Some(0));
}

#[test]
fn block_migrates_to_the_requested_medium() {
    let mut tiers = mem_over_ssd();
    put(&mut tiers, block(1, 0), 50, Class::Evictable).expect("the block fits");
    put(&mut tiers, block(1, 1), 50, Class::Unpersisted).expect("the block fits");
    assert_eq!(tiers.plan_migration(block(1, 0), Medium::Mem), Ok(None), "the block is already in memory");
    let migration = tiers.plan_migration(block(1, 0), Medium::Ssd).expect("the block fits").expect("a migration");
    assert!(tiers.begin_migration(&migration) && tiers.finish_migration(block(1, 0)));
    assert_eq!(tier_of(&tiers, block(1, 0)), Some(1));
    // An unpersisted block cannot move to volatile memory, and there is no HDD directory.
    for (index, medium) in [(1, Medium::Mem), (0, Medium::Hdd)] {
        assert_eq!(
            tiers.plan_migration(block(1, index), medium),
            Err(AllocationError::NoMedium { block: block(1, index), medium })
        );
    }
    assert!(matches!(tiers.plan_migration(block(9, 0), Medium::Ssd), Err(AllocationError::Gone { .. })));
}

#[test]
fn recent_usage_covers_an_hour_and_a_day() {
    let mut tiers = ssd(1000, 1);
    for (container, bytes) in [(1, 100), (2, 30)] {
        put(&mut tiers, block(container, 0), bytes, Class::Evictable).expect("the block fits");
    }
    let hours = |hours: u64| Monotonic(Duration::from_secs(60 * 60 * hours));
    let usage = |tiers: &Tiers| (tiers.recent_usage(DirIndex(0)).hour_bytes, tiers.recent_usage(DirIndex(0)).day_bytes);
    assert_eq!(usage(&tiers), (0, 0), "no client has read the blocks");
    tiers.record_client_access(block(1, 0));
    tiers.advance_time(hours(2));
    tiers.record_client_access(block(2, 0));
    assert_eq!(usage(&tiers), (30, 130));
    tiers.advance_time(hours(25));
    assert_eq!(usage(&tiers), (0, 30));
    assert_eq!([1, 2, 3].map(|namespace| tiers.namespace_bytes(NamespaceIndex(namespace))), [100, 30, 0]);
}

#[test]
fn blocks_of_returns_one_generation() {
    let mut tiers = ssd(1000, 1);
    for (container, index) in [(1, 0), (2, 0), (2, 5), (3, 1)] {
        put(&mut tiers, block(container, index), 1, Class::Evictable).expect("the block fits");
    }
    let blocks_of = |container| tiers.blocks_of(ContainerId(container)).map(|(block, _)| block).collect::<Vec<_>>();
    assert_eq!(blocks_of(2), [block(2, 0), block(2, 5)]);
    assert_eq!((blocks_of(1).len(), blocks_of(3).len(), blocks_of(4).len()), (1, 1, 0));
}

#[derive(Clone, Debug)]
enum Step {
    Put { number: u64, bytes: u64, class: Class },
    Begin { number: u64, bytes: u64, class: Class },
    Fill { number: u64, bytes: u64 },
    Reserve { number: u64, bytes: u64 },
    Commit { number: u64 },
    Open { number: u64 },
    Close { number: u64 },
    Persisted { number: u64 },
    Shrink { number: u64, bytes: u64 },
    Remove { number: u64 },
    Background,
    BeginMigration { number: u64, dir: u16 },
    FinishMigration { number: u64 },
    Lose { dir: u16 },
    ClientAccess { number: u64 },
    Event { number: u64, what: AccessKind },
    SetMode(Mode),
    AdvanceTime { minutes: u64 },
    Share { guaranteed: u16, most: u16, eviction: Eviction },
    Retire { dir: u16 },
    Reconfigure { dir: u16, capacity_bytes: u64 },
}

fn eviction() -> impl Strategy<Value = Eviction> {
    let lrfu = Eviction::Lrfu { step: 0.1, attenuation: 2.0 };
    prop_oneof![
        Just(Eviction::Lru),
        Just(lrfu),
        Just(Eviction::S3Fifo),
        Just(Eviction::Epoch),
        Just(Eviction::Adaptive)
    ]
}

fn class() -> impl Strategy<Value = Class> {
    prop_oneof![4 => Just(Class::Evictable), 1 => Just(Class::Pinned), 1 => Just(Class::Unpersisted)]
}

fn step() -> impl Strategy<Value = Step> {
    let number = || 0u64..12;
    let kinds = vec![AccessKind::Found, AccessKind::Missed, AccessKind::Written, AccessKind::Loaded];
    prop_oneof![
        6 => (number(), 0u64..60, class()).prop_map(|(number, bytes, class)| Step::Put { number, bytes, class }),
        3 => (number(), 0u64..60, class()).prop_map(|(number, bytes, class)| Step::Begin { number, bytes, class }),
        3 => (number(), 0u64..60).prop_map(|(number, bytes)| Step::Fill { number, bytes }),
        2 => (number(), 0u64..60).prop_map(|(number, bytes)| Step::Reserve { number, bytes }),
        2 => number().prop_map(|number| Step::Commit { number }),
        2 => number().prop_map(|number| Step::Open { number }),
        3 => number().prop_map(|number| Step::Close { number }),
        1 => number().prop_map(|number| Step::Persisted { number }),
        1 => (number(), 0u64..60).prop_map(|(number, bytes)| Step::Shrink { number, bytes }),
        2 => number().prop_map(|number| Step::Remove { number }),
        8 => (number(), proptest::sample::select(kinds)).prop_map(|(number, what)| Step::Event { number, what }),
        1 => proptest::sample::select(Mode::ALL.to_vec()).prop_map(Step::SetMode),
        2 => Just(Step::Background),
        2 => (number(), 0u16..3).prop_map(|(number, dir)| Step::BeginMigration { number, dir }),
        2 => number().prop_map(|number| Step::FinishMigration { number }),
        1 => (0u16..3).prop_map(|dir| Step::Lose { dir }),
        3 => number().prop_map(|number| Step::ClientAccess { number }),
        1 => prop_oneof![0u64..40, 0u64..3_000].prop_map(|minutes| Step::AdvanceTime { minutes }),
        1 => (0u16..600, 0u16..1000, eviction()).prop_map(|(guaranteed, most, eviction)| Step::Share {
            guaranteed, most: most.max(guaranteed), eviction
        }),
        1 => (0u16..3).prop_map(|dir| Step::Retire { dir }),
        1 => (0u16..3, 0u64..200).prop_map(|(dir, capacity_bytes)| Step::Reconfigure { dir, capacity_bytes }),
    ]
}

/// Applies a plan, and checks that it evicts only evictable blocks and frees `need_bytes`.
fn check_plan(tiers: &mut Tiers, dir: DirIndex, moves: &[Move], need_bytes: u64) {
    for step in moves {
        let Move::Evict { block, dir: from, bytes } = step;
        let info = tiers.get(*block).expect("a plan contains only cached blocks");
        assert_eq!((info.class, info.stage, info.opens), (Class::Evictable, Stage::Committed, 0));
        assert_eq!((info.dir, info.resident_bytes), (*from, *bytes));
        let status = |tiers: &Tiers, block| tiers.share_status(namespace_of(block), 0);
        let first = tiers.victims(*from).map(|(other, _)| status(tiers, other)).min();
        assert_eq!(
            Some(status(tiers, *block)),
            first,
            "namespaces over their limit lose blocks first, and guaranteed ones last"
        );
        tiers.apply(step);
    }
    assert!(tiers.directory(dir).expect("the directory exists").free_bytes() >= need_bytes || need_bytes == 0);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(400))]

    /// The model tracks the expected size, class, stage and open count of each block until `Tiers` reports its removal.
    #[test]
    fn tiers_agree_with_the_model(steps in proptest::collection::vec(step(), 1..120), eviction in eviction()) {
        let specs =
            vec![spec(0, 0, Medium::Mem, 100), spec(1, 1, Medium::Ssd, 120), spec(2, 1, Medium::Ssd, 90)];
        let mut tiers = Tiers::new(Settings { eviction, ..Settings::default() }, specs);
        let mut model: BTreeMap<BlockId, (u64, Class, Stage, u32)> = BTreeMap::new();
        let mut now = Monotonic::default();
        let mut allocated_before = [0; 3];
        for step in steps {
            let id = |number| block(1 + number / 4, number % 4);
            match step {
                Step::Put { number, bytes, class } => {
                    if let Ok(evicted) = put(&mut tiers, id(number), bytes, class) {
                        evicted.iter().for_each(|block| { model.remove(block); });
                        prop_assert!(model.insert(id(number), (bytes, class, Stage::Committed, 0)).is_none());
                    }
                }
                Step::Begin { number, bytes, class } => {
                    let size = AllocationSize { first_bytes: bytes, whole_bytes: 3 * bytes };
                    if let Ok(placement) = tiers.place(id(number), size, class) {
                        check_plan(&mut tiers, placement.dir, &placement.moves, bytes);
                        placement.moves.iter().for_each(|Move::Evict { block, .. }| { model.remove(block); });
                        tiers.begin(id(number), placement.dir, namespace_of(id(number)), class, Stage::Writing, size);
                        model.insert(id(number), (0, class, Stage::Writing, 1));
                    }
                }
                Step::Fill { number, bytes } => {
                    let counted = tiers.fill(id(number), bytes);
                    prop_assert!(counted <= bytes);
                    if let Some(expected) = model.get_mut(&id(number)) { expected.0 += counted; }
                }
                Step::Reserve { number, bytes } => {
                    let expected = tiers.get(id(number));
                    let open = expected.filter(|info| info.opens > 0);
                    if let (Ok(moves), Some(info)) = (tiers.place_more(id(number), bytes), open) {
                        check_plan(&mut tiers, info.dir, &moves, bytes);
                        moves.iter().for_each(|Move::Evict { block, .. }| { model.remove(block); });
                        tiers.reserve(id(number), bytes);
                    }
                }
                Step::Commit { number } => {
                    if let Some(expected) = model.get_mut(&id(number)) {
                        tiers.commit(id(number), expected.1);
                        expected.2 = Stage::Committed;
                    }
                }
                Step::Open { number } => {
                    let cached = tiers.open(id(number));
                    prop_assert_eq!(cached, model.contains_key(&id(number)));
                    if let Some(expected) = model.get_mut(&id(number)) { expected.3 += 1; }
                }
                Step::Close { number } => {
                    // A writer closes after its commit or abort, never before.
                    let idle = |expected: &&mut (u64, Class, Stage, u32)| expected.2 == Stage::Committed || expected.3 > 1;
                    if let Some(expected) = model.get_mut(&id(number)).filter(idle) {
                        tiers.close(id(number));
                        expected.3 = expected.3.saturating_sub(1);
                    }
                }
                Step::Persisted { number } => {
                    tiers.set_class(id(number), Class::Evictable);
                    if let Some(expected) = model.get_mut(&id(number)) { expected.1 = Class::Evictable; }
                }
                Step::Shrink { number, bytes } => {
                    tiers.shrink(id(number), bytes);
                    if let Some(expected) = model.get_mut(&id(number)) { expected.0 = expected.0.saturating_sub(bytes); }
                }
                Step::Remove { number } => {
                    prop_assert_eq!(tiers.remove(id(number)).is_some(), model.remove(&id(number)).is_some());
                }
                Step::Background => {
                    let background = plan_background(&tiers);
                    for step in background.moves.into_iter().chain(background.over) {
                        let Move::Evict { block, .. } = step;
                        tiers.apply(&step);
                        model.remove(&block);
                    }
                    // Later migrations can fail if a non-evictable block displaces their block, or if an earlier one is
                    // cancelled and frees no space.
                    let is_non_evictable = |migration: &Migration| model.get(&migration.block).is_some_and(|expected| expected.1.is_non_evictable());
                    let mut is_plan_stale = background.carries.iter().any(is_non_evictable);
                    for migration in background.carries {
                        for step in tiers.evictions_for_migration(&migration).unwrap_or_default() {
                            let Move::Evict { block, .. } = step;
                            tiers.apply(&step);
                            model.remove(&block);
                        }
                        let has_begun = tiers.begin_migration(&migration);
                        prop_assert!(has_begun || is_plan_stale, "{migration:?} fits and can begin");
                        if !has_begun { continue }
                        tiers.check_invariants();
                        prop_assert!(!tiers.begin_migration(&migration), "a migration begins only once");
                        let dir = if migration.bytes % 3 == 0 {
                            tiers.cancel_migration(migration.block);
                            is_plan_stale = true;
                            migration.from
                        } else {
                            prop_assert!(tiers.finish_migration(migration.block));
                            // Existing readers continue in the old copy.
                            if let Some(expected) = model.get_mut(&migration.block) { expected.3 = 0; }
                            migration.to
                        };
                        prop_assert_eq!(tiers.get(migration.block).map(|info| info.dir), Some(dir));
                        tiers.check_invariants();
                    }
                }
                Step::BeginMigration { number, dir } => {
                    let cached = tiers.get(id(number)).filter(|info| info.dir.0 != dir);
                    if let Some(info) = cached {
                        let (from, bytes) = (info.dir, info.resident_bytes);
                        tiers.begin_migration(&Migration { block: id(number), from, to: DirIndex(dir), bytes });
                    }
                }
                Step::FinishMigration { number } => {
                    // Existing readers continue in the old copy.
                    if tiers.finish_migration(id(number)) && let Some(expected) = model.get_mut(&id(number)) { expected.3 = 0; }
                }
                Step::Retire { dir } => {
                    tiers.retire(DirIndex(dir));
                    for dir in tiers.drained_directories() {
                        prop_assert_eq!(tiers.drain_status(dir), DrainStatus::default());
                    }
                }
                Step::Reconfigure { dir, capacity_bytes } => {
                    let spec = tiers.directory(DirIndex(dir)).expect("the directory exists").spec.clone();
                    tiers.reconfigure_directory(DirectorySpec { capacity_bytes, ..spec });
                }
                Step::Lose { dir } => {
                    // Only one directory can be lost, so that blocks can still be placed.
                    if dir == 2 {
                        for (block, _) in tiers.mark_lost(DirIndex(2), "pulled out") { model.remove(&block); }
                    }
                }
                Step::Event { number, what } => tiers.record(&AccessEvent::whole(id(number), what, 30)),
                Step::SetMode(mode) => tiers.set_mode(mode),
                Step::ClientAccess { number } => tiers.record_client_access(id(number)),
                Step::Share { guaranteed, most, eviction } => {
                    tiers.set_shares([(NamespaceIndex(2), shares::share(guaranteed, most, eviction))].into());
                }
                Step::AdvanceTime { minutes } => {
                    now = now + Duration::from_secs(60 * minutes);
                    tiers.advance_time(now);
                }
            }
            tiers.check_invariants();
            for (directory, before) in tiers.directories().zip(&mut allocated_before) {
                let (dir, allocated) = (directory.spec.index, directory.used_bytes + directory.reserved_bytes);
                // A directory above a lowered quota must not grow.
                prop_assert!(allocated <= directory.spec.capacity_bytes.max(*before));
                *before = allocated;
                prop_assert_eq!(tiers.recent_usage(dir), tiers.recount_recent_usage(dir));
            }
            let info: BTreeMap<_, _> = tiers
                .blocks()
                .map(|(block, info)| (block, (info.resident_bytes, info.class, info.stage, info.opens)))
                .collect();
            prop_assert_eq!(&info, &model);
        }
    }
}
