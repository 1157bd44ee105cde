//! Namespace cache shares. In these tests a file's number is also its namespace's.

use super::*;

pub fn share(guaranteed: u16, max: u16, eviction: Eviction) -> Share {
    let permille = |thousandths| Permille::new(thousandths).expect("at most 1000");
    Share { guaranteed: permille(guaranteed), most: permille(max), eviction }
}

fn put_many(tiers: &mut Tiers, container: u64, blocks: u64) {
    for index in 0..blocks {
        put(tiers, block(container, index), 100, Class::Evictable).expect("a block can be evicted");
    }
}

#[test]
fn guaranteed_share_is_protected_from_other_namespaces() {
    let mut tiers = ssd(1000, 1);
    tiers.set_shares([(NamespaceIndex(1), share(300, 1000, Eviction::Lru))].into());
    put_many(&mut tiers, 1, 5);
    put_many(&mut tiers, 2, 50);
    assert_eq!((tiers.namespace_bytes(NamespaceIndex(1)), tiers.namespace_bytes(NamespaceIndex(2))), (300, 700));
    assert!(tiers.get(block(1, 4)).is_some() && tiers.get(block(1, 0)).is_none(), "its oldest blocks are evicted");
    put_many(&mut tiers, 1, 2);
    assert_eq!(tiers.namespace_bytes(NamespaceIndex(1)), 400, "above the guarantee, eviction follows LRU order");
}

#[test]
fn eviction_prefers_a_directory_without_guaranteed_blocks() {
    let mut tiers = ssd(300, 2);
    tiers.set_shares([(NamespaceIndex(1), share(500, 1000, Eviction::Lru))].into());
    // Each namespace fills one directory.
    for index in 0..3 {
        put(&mut tiers, block(1, index), 100, Class::Evictable).expect("the block fits");
        put(&mut tiers, block(2, index), 100, Class::Evictable).expect("the block fits");
    }
    put_many(&mut tiers, 3, 20);
    assert_eq!(tiers.namespace_bytes(NamespaceIndex(1)), 300);
}

#[test]
fn excess_over_the_maximum_is_evicted_by_the_namespace_policy() {
    let mut tiers = ssd(1000, 1);
    put_many(&mut tiers, 1, 5);
    put_many(&mut tiers, 2, 1);
    assert_eq!(plan_background(&tiers), BackgroundPlan::default());
    // The epoch policy evicts the newest blocks.
    tiers.set_shares([(NamespaceIndex(1), share(0, 300, Eviction::Epoch))].into());
    let evictions = plan_background(&tiers).over;
    let victims: Vec<_> = evictions.iter().map(|Move::Evict { block, .. }| *block).collect();
    assert_eq!(victims, [block(1, 4), block(1, 3)]);
    evictions.iter().for_each(|step| {
        tiers.apply(step);
    });
    tiers.check_invariants();
    assert_eq!(plan_background(&tiers), BackgroundPlan::default());
}

#[test]
fn policy_that_keeps_old_blocks_is_not_chosen_more_often() {
    let mut tiers = ssd(1000, 1);
    tiers.set_shares([(NamespaceIndex(1), share(0, 1000, Eviction::Epoch))].into());
    put_many(&mut tiers, 1, 5);
    put_many(&mut tiers, 2, 5);
    put_many(&mut tiers, 3, 5);
    // Namespace 1 had the five oldest blocks, so it lost one for each new block. The others come next.
    assert_eq!([1, 2, 3].map(|namespace| tiers.namespace_bytes(NamespaceIndex(namespace))), [0, 500, 500]);

    let mut tiers = ssd(1000, 1);
    tiers.set_shares([(NamespaceIndex(1), share(0, 1000, Eviction::Epoch))].into());
    for index in 0..5 {
        put(&mut tiers, block(1, index), 100, Class::Evictable).expect("the block fits");
        put(&mut tiers, block(2, index), 100, Class::Evictable).expect("the block fits");
    }
    put_many(&mut tiers, 3, 4);
    assert_eq!(
        [1, 2].map(|namespace| tiers.namespace_bytes(NamespaceIndex(namespace))),
        [300, 300],
        "the namespaces alternate"
    );
    assert!((0..3).all(|index| tiers.get(block(1, index)).is_some()), "the epoch policy keeps its first blocks");
}

#[test]
fn migrating_an_open_block_keeps_the_eviction_order_intact() {
    let mut tiers = mem_over_ssd();
    tiers.set_shares([(NamespaceIndex(1), share(0, 1000, Eviction::Lru))].into());
    put_many(&mut tiers, 1, 3);
    assert!(tiers.open(block(1, 1)));
    let migration = Migration { block: block(1, 1), from: DirIndex(0), to: DirIndex(1), bytes: 100 };
    assert!(tiers.begin_migration(&migration) && tiers.finish_migration(block(1, 1)));
    tiers.check_invariants();
}

proptest! {
    /// Shares with the same policy, no guarantee and no limit do not affect the eviction order.
    #[test]
    fn unconstrained_shares_do_not_change_the_eviction_order(
        uses in proptest::collection::vec((1u64..4, 0u64..5), 1..150), many in any::<bool>(),
    ) {
        let (mut plain, mut shared) = (ssd(1000, 1), ssd(1000, 1));
        let unconstrained = |namespace| (NamespaceIndex(namespace), share(0, 1000, Eviction::Lru));
        shared.set_shares(if many { [unconstrained(1), unconstrained(2)].into() } else { [unconstrained(3)].into() });
        for (container, index) in uses {
            let id = block(container, index);
            for tiers in [&mut plain, &mut shared] {
                if tiers.open(id) {
                    tiers.close(id);
                } else {
                    put(tiers, id, 100, Class::Evictable).expect("a block can be evicted");
                }
            }
            let order = |tiers: &Tiers| tiers.victims(DirIndex(0)).collect::<Vec<_>>();
            prop_assert_eq!(order(&plain), order(&shared));
        }
    }
}

#[test]
fn shares_are_relative_to_the_file_system_capacity() {
    let mut tiers = ssd(1000, 1);
    tiers.set_shares([(NamespaceIndex(1), share(0, 500, Eviction::Lru))].into());
    put_many(&mut tiers, 1, 3);
    assert_eq!(plan_background(&tiers), BackgroundPlan::default());
    tiers.set_disk_capacity(DirIndex(0), 400);
    assert_eq!((tiers.capacity().capacity_bytes, plan_background(&tiers).over.len()), (400, 1), "half of 400");
}

#[test]
fn extra_copies_are_evicted_first_once_they_have_cooled() {
    let mut tiers = ssd(1000, 1);
    put_many(&mut tiers, 1, 4);
    tiers.set_extra(block(1, 2), true);
    tiers.set_extra(block(1, 3), true);
    let order = |tiers: &Tiers| tiers.victims(DirIndex(0)).map(|(block, _)| block.index()).collect::<Vec<_>>();
    assert_eq!(order(&tiers), [0, 1, 2, 3]);
    tiers.advance_time(types::Monotonic(std::time::Duration::from_secs(61)));
    tiers.open(block(1, 2));
    tiers.close(block(1, 2));
    assert_eq!(order(&tiers), [3, 0, 1, 2], "a copy that is still read keeps its place");
    tiers.set_shares([(NamespaceIndex(1), share(0, 300, Eviction::Lru))].into());
    assert_eq!(plan_background(&tiers).over, [Move::Evict { block: block(1, 3), dir: DirIndex(0), bytes: 100 }]);
    tiers.remove(block(1, 3));
    assert_eq!(tiers.extra_bytes(), 100);
    tiers.check_invariants();
}
