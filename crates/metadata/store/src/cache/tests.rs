use super::*;
use crate::conformance::FrozenClock;
use proptest::prelude::*;
use std::collections::BTreeMap;

mod policies;

fn value(byte: u8, length: usize) -> CachedRecord {
    CachedRecord(Some(Bytes::from(vec![byte; length])))
}

fn cache(entries: usize, bytes: usize, eviction: Eviction) -> Cache<CachedRecord> {
    Cache::new(&CacheConfig { entries, bytes, eviction }, Arc::new(FrozenClock), 7)
}

fn lru(bytes: usize) -> Cache<CachedRecord> {
    cache(usize::MAX, bytes, Eviction::LRU)
}

fn statistics<V: Cacheable>(cache: &Cache<V>) -> CacheStatistics {
    let mut total = CacheStatistics::default();
    cache.add_to(&mut total);
    total
}

fn fill(cache: &Cache<CachedRecord>, key: &[u8], value: CachedRecord) {
    cache.fill(Family::Edges, key, value, Duration::from_nanos(3), || true);
}

#[test]
fn missing_records_are_cached() {
    let cache = lru(1 << 20);
    assert_eq!(cache.get(Family::Edges, b"k"), None);
    fill(&cache, b"k", CachedRecord(None));
    assert_eq!(cache.get(Family::Edges, b"k"), Some(CachedRecord(None)));
    assert_eq!(cache.get(Family::Inodes, b"k"), None, "families have separate key spaces");
    cache.update(Family::Edges, b"k", || value(7, 3));
    assert_eq!(cache.get(Family::Edges, b"k"), Some(value(7, 3)));
    cache.update(Family::Edges, b"other", || value(7, 3));
    assert_eq!(cache.get(Family::Edges, b"other"), None, "an update does not insert a key");
    cache.invalidate(Family::Edges, b"k");
    assert_eq!(cache.get(Family::Edges, b"k"), None);
    let statistics = statistics(&cache);
    assert_eq!((statistics.edges.hits, statistics.edges.misses, statistics.inodes.misses), (2, 3, 1));
    assert_eq!(
        (statistics.edges.loading, statistics.total().entries, statistics.bytes),
        (Duration::from_nanos(3), 0, 0)
    );
}

#[test]
fn outdated_fill_is_dropped() {
    let cache = lru(1 << 20);
    cache.fill(Family::Edges, b"k", value(1, 1), Duration::ZERO, || false);
    assert_eq!(cache.get(Family::Edges, b"k"), None);
    assert_eq!(statistics(&cache).fills_dropped, 1);
}

#[test]
fn invalid_entry_is_removed_and_counts_as_a_miss() {
    let cache = lru(1 << 20);
    fill(&cache, b"k", value(1, 1));
    assert_eq!(cache.get_if(Family::Edges, b"k", |cached| *cached == value(2, 1)), None);
    assert_eq!((statistics(&cache).edges.misses, statistics(&cache).edges.entries), (1, 0));
}

#[test]
fn memory_is_bounded_and_unused_entries_are_evicted_first() {
    let cache = lru(64 << 10);
    let hot = b"hot";
    fill(&cache, hot, value(1, 100));
    for number in 0..10_000u32 {
        fill(&cache, &number.to_be_bytes(), value(2, 100));
        assert!(cache.get(Family::Edges, hot).is_some(), "the hot key is accessed before every fill");
    }
    cache.check_invariants();
    let statistics = statistics(&cache);
    assert!(statistics.bytes <= 64 << 10 && statistics.bytes > 48 << 10, "{statistics:?}");
    assert_eq!(statistics.edges.entries + statistics.edges.evictions, 10_001);
    fill(&cache, b"huge", value(3, 64 << 10));
    assert_eq!(cache.get(Family::Edges, b"huge"), None, "the entry exceeds the capacity of a segment");
}

#[test]
fn entry_limit_is_enforced_at_every_size() {
    for eviction in Eviction::ALL {
        for entries in [1, 2, 3, 63, 64, 65, 127, 128, 1000, 5000] {
            let cache = cache(entries, usize::MAX, eviction);
            for number in 0..20_000u32 {
                fill(&cache, &number.to_be_bytes(), value(1, 1));
                let is_cached = cache.get(Family::Edges, &number.to_be_bytes()).is_some();
                assert!(is_cached || eviction.name != "LRU", "the newest entry was evicted at capacity {entries}");
            }
            cache.check_invariants();
            let cached = usize::try_from(statistics(&cache).edges.entries).unwrap();
            assert!(cached <= entries && cached * 2 > entries, "{} holds {cached} of {entries}", eviction.name);
            assert!(statistics(&cache).capacity_entries <= entries);
        }
    }
}

/// A page counts as its number of entries, and a lookup removes an outdated page.
#[test]
fn pages_are_weighed_by_their_entries() {
    let config = CacheConfig { entries: 100, bytes: 1 << 20, eviction: Eviction::LRU };
    let cache: Cache<Page> = Cache::new(&config, Arc::new(FrozenClock), 7);
    let entries: Vec<_> = (0..30u8).map(|n| (Bytes::from(vec![n; 9]), Bytes::from(vec![n; 80]))).collect();
    for page in 0..10u8 {
        let copy = Page::copy(u64::from(page), &entries);
        assert_eq!(copy.entries.to_vec(), entries);
        cache.fill(Family::Edges, &[page], copy, Duration::ZERO, || true);
    }
    cache.check_invariants();
    assert_eq!(statistics(&cache).listings.entries, 90);
    assert!(cache.get_if(Family::Edges, &[9], |page| page.version == 9).is_some());
    assert!(cache.get_if(Family::Edges, &[8], |page| page.version == 9).is_none());
    assert_eq!(statistics(&cache).listings.entries, 60);
    let oversized: Vec<_> = (0..101u8).map(|n| (Bytes::from(vec![n]), Bytes::new())).collect();
    cache.fill(Family::Edges, b"more", Page::copy(1, &oversized), Duration::ZERO, || true);
    assert!(cache.get(Family::Edges, b"more").is_none(), "the page exceeds the capacity of the cache");
}

#[test]
fn page_keys_differ_for_different_scans() {
    let scans: [(&[u8], &[u8], usize); 5] =
        [(b"a", b"b", 1), (b"a", b"b", 2), (b"ab", b"", 1), (b"", b"ab", 1), (b"a", b"c", 1)];
    let keys: std::collections::BTreeSet<_> =
        scans.iter().map(|(start, end, limit)| page_key(start, end, *limit)).collect();
    assert_eq!(keys.len(), scans.len());
    let recent_pages = RecentPages::new();
    assert!(!recent_pages.check_and_insert(5 << 32) && recent_pages.check_and_insert(5 << 32));
    assert!(
        !recent_pages.check_and_insert(6 << 32) && !recent_pages.check_and_insert(5 << 32),
        "a colliding hash replaces the previous one"
    );
}

/// The policy sees the last access to every entry, however many accesses occur between two writes.
#[test]
fn lru_order_is_exact_without_concurrency() {
    let cache = cache(50, usize::MAX, Eviction::LRU);
    for number in 0..50u8 {
        fill(&cache, &[number], value(1, 1));
    }
    let uses: Vec<u8> = (0..500u16).map(|n| u8::try_from(n * 5 % 49).unwrap()).collect();
    uses.iter().for_each(|key| drop(cache.get(Family::Edges, &[*key]).expect("the key is cached")));
    let mut eviction_order: Vec<u8> = (0..50).collect();
    eviction_order.sort_by_key(|key| {
        uses.iter().rposition(|used| used == key).map_or(-1, |position| i32::try_from(position).unwrap())
    });
    for (evicted, key) in eviction_order.iter().enumerate().take(20) {
        fill(&cache, format!("new {evicted}").as_bytes(), value(1, 1));
        // Looking up an evicted key does not affect the order.
        assert_eq!(cache.get(Family::Edges, &[*key]), None, "{key} is the next victim in {eviction_order:?}");
    }
}

#[test]
fn scan_evicts_hot_entries_from_lru_but_not_s3fifo() {
    let hot_survivors = |eviction| {
        let cache = cache(10_000, usize::MAX, eviction);
        let hot = |n: u32| [&b"hot"[..], &n.to_be_bytes()].concat();
        for _ in 0..4 {
            for n in 0..5_000 {
                if cache.get(Family::Edges, &hot(n)).is_none() {
                    fill(&cache, &hot(n), value(1, 1));
                }
            }
        }
        for n in 0..1_000_000u32 {
            fill(&cache, &n.to_be_bytes(), value(2, 1));
        }
        (0..5_000).filter(|n| cache.get(Family::Edges, &hot(*n)).is_some()).count()
    };
    assert_eq!(hot_survivors(Eviction::LRU), 0);
    assert!(hot_survivors(Eviction::S3FIFO) > 4_900);
}

#[derive(Clone, Debug)]
enum Step {
    Fill(u8, usize),
    Update(u8, usize),
    Invalidate(u8),
    Get(u8),
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let step = prop_oneof![
        1 => (any::<u8>(), 0usize..600).prop_map(|(key, length)| Step::Fill(key, length)),
        1 => (any::<u8>(), 0usize..600).prop_map(|(key, length)| Step::Update(key, length)),
        1 => any::<u8>().prop_map(Step::Invalidate),
        3 => any::<u8>().prop_map(Step::Get),
    ];
    proptest::collection::vec(step, 1..400)
}

proptest! {
    /// A cached value is always the last one written, although any value may be evicted.
    #[test]
    fn cache_never_returns_a_stale_value(
        steps in steps(), entries in 1usize..200, eviction in proptest::sample::select(Eviction::ALL.to_vec()),
    ) {
        let cache = cache(entries, 24 << 10, eviction);
        let mut model: BTreeMap<u8, CachedRecord> = BTreeMap::new();
        for (number, step) in steps.into_iter().enumerate() {
            match step {
                Step::Fill(key, _) if model.contains_key(&key) => fill(&cache, &[key], model[&key].clone()),
                Step::Fill(key, length) | Step::Update(key, length) => {
                    let new_value = value(u8::try_from(number % 251).unwrap(), length);
                    cache.update(Family::Edges, &[key], || new_value.clone());
                    model.insert(key, new_value);
                }
                Step::Invalidate(key) => cache.invalidate(Family::Edges, &[key]),
                Step::Get(key) => if let Some(cached) = cache.get(Family::Edges, &[key]) {
                    prop_assert_eq!(Some(&cached), model.get(&key));
                }
            }
            cache.check_invariants();
        }
    }
}

/// Runs hits, misses and invalidations concurrently. No counter update is lost, and readers see only values that were
/// written.
#[test]
fn concurrent_readers_and_writer_stay_consistent() {
    for eviction in Eviction::ALL {
        let cache = cache(256, usize::MAX, eviction);
        std::thread::scope(|scope| {
            for reader in 0..3u32 {
                let cache = &cache;
                scope.spawn(move || {
                    for n in 0..60_000u32 {
                        let key = (n.wrapping_mul(2_654_435_761).wrapping_add(reader) >> 8) % 400;
                        match cache.get(Family::Edges, &key.to_be_bytes()) {
                            Some(cached) => {
                                assert_eq!(cached, CachedRecord(Some(Bytes::copy_from_slice(&key.to_be_bytes()))))
                            }
                            None => {
                                fill(
                                    cache,
                                    &key.to_be_bytes(),
                                    CachedRecord(Some(Bytes::copy_from_slice(&key.to_be_bytes()))),
                                );
                            }
                        }
                    }
                });
            }
            for n in 0..60_000u32 {
                cache.invalidate(Family::Edges, &(n % 400).to_be_bytes());
            }
        });
        cache.check_invariants();
        let total = statistics(&cache).total();
        assert_eq!(total.hits + total.misses, 180_000);
    }
}
