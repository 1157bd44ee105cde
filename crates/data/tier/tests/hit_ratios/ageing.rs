//! Blocks of different sizes, and tables whose partitions die, under the adaptive policy.

use super::workloads::shuffle;
use super::{Cache, block, percent};
use testkit::TestRng;
use tier::{Eviction, Watermarks};

const CAPACITY_BYTES: u64 = 32 << 20;
const SMALL_BYTES: u64 = 64 << 10;
const MEDIUM_BYTES: u64 = 256 << 10;
const LARGE_BYTES: u64 = 1 << 20;
/// The numbers of a table's blocks start here. Those of samples start at 0.
const TABLE: u64 = 1 << 20;
const SEEDS: [u64; 2] = [1, 2];

#[derive(Clone, Copy, Default, Debug)]
struct Misses {
    samples: u64,
    table: u64,
}

fn cache() -> Cache {
    Cache::new(Eviction::Adaptive, CAPACITY_BYTES, Watermarks::NARROW)
}

fn shuffled(numbers: std::ops::Range<u64>, rng: &mut TestRng) -> Vec<u64> {
    let mut order: Vec<u64> = numbers.collect();
    shuffle(&mut order, rng);
    order
}

/// Returns a cache that holds a reused table of large blocks, and the numbers of these blocks.
fn with_table(blocks: u64) -> (Cache, Vec<u64>) {
    let mut cache = cache();
    let table: Vec<u64> = (TABLE..TABLE + blocks).collect();
    table.repeat(3).iter().for_each(|number| _ = cache.read(block(*number), LARGE_BYTES));
    (cache, table)
}

/// Reads small samples, and spreads the reads of a table's large blocks evenly among them.
fn read_both(cache: &mut Cache, samples: &[u64], table: &[u64]) -> Misses {
    let mut misses = Misses::default();
    for (index, sample) in samples.iter().enumerate() {
        misses.samples += u64::from(!cache.read(block(*sample), SMALL_BYTES));
        for number in &table[index * table.len() / samples.len()..(index + 1) * table.len() / samples.len()] {
            misses.table += u64::from(!cache.read(block(*number), LARGE_BYTES));
        }
    }
    misses
}

/// Reads blocks of equal size, and returns the number of misses.
fn read_medium(cache: &mut Cache, numbers: &[u64]) -> u64 {
    numbers.iter().map(|number| u64::from(!cache.read(block(*number), MEDIUM_BYTES))).sum()
}

/// Runs six shuffled epochs over `samples`, each beside `passes` over a table. Returns the misses of the last one.
fn train_beside_table(samples: u64, table_blocks: u64, passes: usize, seed: u64) -> Misses {
    let mut rng = TestRng::new(seed);
    let (mut cache, table) = with_table(table_blocks);
    let epochs = (0..6).map(|_| read_both(&mut cache, &shuffled(0..samples, &mut rng), &table.repeat(passes)));
    let epochs: Vec<Misses> = epochs.collect();
    println!("{epochs:?}");
    cache.tiers.check_invariants();
    epochs[5]
}

#[test]
fn small_files_of_a_training_replace_large_blocks_that_save_fewer_requests() {
    for seed in SEEDS {
        let misses = train_beside_table(306, 26, 2, seed);
        assert!(percent(misses.samples, 306) < 35.0, "{misses:?}");
    }
}

#[test]
fn small_files_lose_their_favour_at_two_thirds_of_the_cache() {
    for seed in SEEDS {
        let misses = train_beside_table(1_024, 8, 3, seed);
        assert_eq!(misses.table, 0);
    }
}

#[test]
fn scan_of_small_files_earns_no_favour() {
    let (mut cache, table) = with_table(15);
    let scan: Vec<u64> = (0..2_048).collect();
    assert_eq!(read_both(&mut cache, &scan, &table.repeat(4)).table, 0);
}

#[test]
fn dead_partitions_yield_to_a_training() {
    for seed in SEEDS {
        let mut rng = TestRng::new(seed);
        let mut cache = cache();
        let mut table_end = TABLE + 24;
        let mut misses = Misses::default();
        for epoch in 0..8 {
            if epoch == 3 {
                misses = Misses::default();
            }
            for samples in shuffled(0..160, &mut rng).chunks(32) {
                misses.samples += read_medium(&mut cache, samples);
                table_end += 5;
                let latest: Vec<u64> = (table_end - 24..table_end).collect();
                misses.table += read_medium(&mut cache, &latest.repeat(2));
            }
        }
        assert!(percent(misses.samples, 5 * 160) < 55.0, "{misses:?}");
        assert_eq!(misses.table, 5 * 5 * 5, "each file of the table is fetched once");
    }
}

#[test]
fn table_that_is_read_in_bursts_stays_beside_a_training() {
    for seed in SEEDS {
        let mut rng = TestRng::new(seed);
        let mut cache = cache();
        let burst: Vec<u64> = (TABLE..TABLE + 20).collect();
        let epochs = (0..10).map(|_| {
            read_medium(&mut cache, &shuffled(0..256, &mut rng));
            read_medium(&mut cache, &burst.repeat(6))
        });
        let misses: Vec<u64> = epochs.collect();
        assert_eq!(misses[5..], [0; 5], "{misses:?}");
    }
}

#[test]
fn frequently_read_table_survives_a_scan_after_a_training() {
    let mut cache = cache();
    let samples: Vec<u64> = (0..256).collect();
    read_medium(&mut cache, &samples.repeat(4));
    let table: Vec<u64> = (TABLE..TABLE + 12).collect();
    read_medium(&mut cache, &table.repeat(6));
    let scan: Vec<u64> = (1_000..1_256).collect();
    read_medium(&mut cache, &scan);
    assert_eq!(read_medium(&mut cache, &table), 0);
}
