//! Compares the estimates of an LRU cache's advisor with full-size caches of each policy and capacity that run the same
//! workload.

use super::workloads::{Score, epochs, epochs_of_two, scans, scans_by_pieces};
use super::{BLOCK_BYTES, CAPACITY_BLOCKS, Cache, block, percent};
use testkit::TestRng;
use tier::{AccessEvent, AccessKind, Advisor, CacheCapacity, Settings, Watermarks};

/// A capacity in blocks that is large enough to make the advisor sample.
const LARGE_CAPACITY_BLOCKS: u64 = 8_000;
/// Block numbers from this one up belong to small files.
const FIRST_SMALL_BLOCK: u64 = 1 << 36;
const SMALL_BYTES: u64 = 24 << 10;
/// Allowed error of an estimate, in percentage points.
const TOLERANCE: f64 = 2.0;

/// Checks the estimates for a workload. Returns the number of reads that they cover, and the number sampled.
fn compare(
    label: &str,
    blocks: u64,
    workload: impl Fn(&mut TestRng, &mut dyn FnMut(u64) -> bool) -> Score,
) -> (u64, u64) {
    let capacity = CacheCapacity { capacity_bytes: blocks * BLOCK_BYTES, kept_bytes: 0, watermarks: Watermarks::FULL };
    let mut advisor = Advisor::new(&Settings::default(), capacity);
    let mut caches: Vec<(Cache, Vec<u64>)> = Vec::new();
    for candidate in advisor.estimates().estimates {
        let capacity_bytes = capacity.capacity_bytes * u64::from(candidate.capacity_percent) / 100;
        caches.push((Cache::new(candidate.eviction, capacity_bytes, capacity.watermarks), Vec::new()));
    }
    let mut sizes = Vec::new();
    workload(&mut TestRng::new(7), &mut |number| {
        // Four block sizes that average `BLOCK_BYTES`.
        let bytes = if number < FIRST_SMALL_BLOCK { BLOCK_BYTES / 4 * (1 + 2 * (number % 4)) } else { SMALL_BYTES };
        sizes.push(bytes);
        let results: Vec<bool> = caches.iter_mut().map(|(cache, _)| cache.read(block(number), bytes)).collect();
        caches.iter_mut().zip(&results).for_each(|((_, hits), hit)| hits.push(if *hit { bytes } else { 0 }));
        let label = if results[0] { AccessKind::Found } else { AccessKind::Missed };
        advisor.record(AccessEvent::whole(block(number), label, bytes));
        results[0]
    });
    let report = advisor.estimates();
    let mut covered_bytes = 0;
    let covered = sizes.iter().rev().take_while(|bytes| {
        covered_bytes += **bytes;
        covered_bytes <= report.read_bytes
    });
    let reads = covered.count();
    for (candidate, (_, hits)) in report.estimates.iter().zip(&caches) {
        let actual = percent(hits.iter().rev().take(reads).sum(), report.read_bytes);
        let estimate = percent(candidate.hit_bytes, report.read_bytes);
        let cache = format!("{} with {} % of the room", candidate.eviction.name(), candidate.capacity_percent);
        println!("{label}: {cache}: {actual:.1} %, estimated {estimate:.1} %");
        assert!((estimate - actual).abs() <= TOLERANCE, "{label}: {cache}: {actual:.1} %, estimated {estimate:.1} %");
    }
    (report.reads, report.sampled)
}

#[test]
fn small_cache_estimates_are_within_two_points() {
    compare("scans", CAPACITY_BLOCKS, |rng, read| scans(CAPACITY_BLOCKS, rng, (150, 25), read));
    compare("scans by pieces", CAPACITY_BLOCKS, |rng, read| scans_by_pieces(CAPACITY_BLOCKS, rng, read));
    compare("epochs", CAPACITY_BLOCKS, |rng, read| epochs(CAPACITY_BLOCKS, rng, (0, 20, 10), read));
    compare("epochs of two data sets", CAPACITY_BLOCKS, |rng, read| epochs_of_two(CAPACITY_BLOCKS, rng, read));
}

#[test]
fn sampled_estimates_are_within_two_points() {
    compare("scans", LARGE_CAPACITY_BLOCKS, |rng, read| scans(LARGE_CAPACITY_BLOCKS, rng, (20, 0), read));
    compare("epochs over 1.5 times the room", LARGE_CAPACITY_BLOCKS, |rng, read| {
        epochs(LARGE_CAPACITY_BLOCKS * 3 / 4, rng, (0, 10, 5), read)
    });
}

/// A cache that fits the whole data set hits on every read, whereas one that is 1% smaller misses 6% of them.
#[test]
fn sample_detects_whether_the_data_set_just_fits() {
    for (blocks, times, first, count) in [
        (LARGE_CAPACITY_BLOCKS, 2, 0, 10),
        (LARGE_CAPACITY_BLOCKS, 4, 1 << 20, 5),
        (8 * LARGE_CAPACITY_BLOCKS, 2, 1 << 32, 3),
    ] {
        let label = format!("epochs over {times} times {blocks} blocks");
        compare(&label, blocks, |rng, read| epochs(blocks * times / 2, rng, (first, count, 1), read));
    }
}

/// Short reads of many small files pay for only a low sampling rate. When a few large files replace them, every block
/// is sampled again.
#[test]
fn sampling_rate_recovers_after_many_small_files() {
    let (reads, sampled) = compare("epochs after small files", CAPACITY_BLOCKS, |rng, read| {
        for number in FIRST_SMALL_BLOCK..FIRST_SMALL_BLOCK + 100_000 {
            read(number);
        }
        epochs(CAPACITY_BLOCKS, rng, (0, 200, 0), read)
    });
    assert_eq!(sampled, reads);
}

#[test]
fn another_column_of_a_cached_block_is_no_hit_at_any_capacity() {
    let capacity = CacheCapacity { capacity_bytes: 100 * BLOCK_BYTES, kept_bytes: 0, watermarks: Watermarks::NARROW };
    let mut advisor = Advisor::new(&Settings::default(), capacity);
    let column_bytes = BLOCK_BYTES / 16;
    for (column, what) in
        [(0, AccessKind::Missed), (1, AccessKind::Missed), (2, AccessKind::Missed), (0, AccessKind::Found)]
    {
        for number in 0..50 {
            let read = AccessEvent::whole(block(number), what, column_bytes);
            advisor.record(AccessEvent { length: BLOCK_BYTES, offset: column * column_bytes, ..read });
        }
    }
    let report = advisor.estimates();
    assert_eq!(report.hit_bytes, report.read_bytes / 4);
    assert!(report.estimates.iter().all(|estimate| estimate.hit_bytes == report.hit_bytes), "{report:?}");
}

#[test]
fn the_refill_of_an_enlarged_cache_is_no_reason_to_enlarge_it_again() {
    let capacity =
        |blocks| CacheCapacity { capacity_bytes: blocks * BLOCK_BYTES, kept_bytes: 0, watermarks: Watermarks::FULL };
    let settings = Settings { eviction: tier::Eviction::Lru, ..Settings::default() };
    let mut advisor = Advisor::new(&settings, capacity(64));
    let read =
        |advisor: &mut Advisor, number, kind| advisor.record(AccessEvent::whole(block(number), kind, BLOCK_BYTES));
    (0..300).for_each(|number| read(&mut advisor, number % 100, AccessKind::Missed));
    advisor.resize(capacity(128));
    (0..36).for_each(|number| read(&mut advisor, number, AccessKind::Missed));
    (36..200).for_each(|number| read(&mut advisor, number % 100, AccessKind::Found));
    let report = advisor.estimates();
    assert!(report.estimates.iter().all(|estimate| estimate.hit_bytes <= report.hit_bytes), "{report:?}");
}

#[test]
fn estimates_for_one_capacity_are_not_reported_for_another() {
    let capacity =
        |blocks| CacheCapacity { capacity_bytes: blocks * BLOCK_BYTES, kept_bytes: 0, watermarks: Watermarks::FULL };
    let mut advisor = Advisor::new(&Settings::default(), capacity(64));
    for number in 0..300 {
        advisor.record(AccessEvent::whole(block(number % 100), AccessKind::Missed, BLOCK_BYTES));
    }
    advisor.resize(capacity(63));
    assert_eq!(advisor.estimates().read_bytes, 300 * BLOCK_BYTES);
    advisor.resize(capacity(256));
    let report = advisor.estimates();
    assert_eq!(report.reads, 0);
    assert!(report.estimates.iter().all(|estimate| estimate.hit_bytes == 0));
}
