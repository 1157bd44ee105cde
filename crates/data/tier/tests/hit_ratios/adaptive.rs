//! The adaptive policy in a cache that starts full, at the default watermarks. Results are fetched bytes per byte read.

use super::workloads::shuffle;
use super::{BLOCK_BYTES, Cache, block, percent};
use std::time::Duration;
use testkit::TestRng;
use tier::{AccessKind, Class, Eviction, Mode, NamespaceIndex, OrderCursor, Permille, Share, Watermarks};
use types::Monotonic;

/// The way in which data that is never read again has filled the cache.
#[derive(Clone, Copy, Debug)]
enum Filler {
    Scanned,
    Written,
    Loaded,
    Trained,
}

const FILLERS: [Filler; 4] = [Filler::Scanned, Filler::Written, Filler::Loaded, Filler::Trained];

struct FullCache {
    cache: Cache,
    blocks: u64,
    next_number: u64,
    rng: TestRng,
}

impl FullCache {
    fn new(filler: Filler) -> FullCache {
        FullCache::with_directories(filler, &[0])
    }

    /// Creates one directory of 100 blocks for each entry of `tiers`.
    fn with_directories(filler: Filler, tiers: &[u8]) -> FullCache {
        let blocks = 100 * tiers.len() as u64;
        let cache = Cache::with_directories(Eviction::Adaptive, tiers, blocks * BLOCK_BYTES, Watermarks::NARROW);
        let mut full = FullCache { cache, blocks, next_number: 0, rng: TestRng::new(7) };
        let data = full.data_set(120);
        match filler {
            Filler::Scanned => _ = full.read(&data),
            Filler::Written => full.put(&data, AccessKind::Written),
            Filler::Loaded => full.put(&data, AccessKind::Loaded),
            Filler::Trained => _ = full.read(&data.repeat(4)),
        }
        full
    }

    /// Returns new blocks that take this percentage of the cache.
    fn data_set(&mut self, percent: u64) -> Vec<u64> {
        let first = self.next_number;
        self.next_number += self.blocks * percent / 100;
        (first..self.next_number).collect()
    }

    fn shuffled(&mut self, data: &[u64]) -> Vec<u64> {
        let mut order = data.to_vec();
        shuffle(&mut order, &mut self.rng);
        order
    }

    fn put(&mut self, data: &[u64], what: AccessKind) {
        data.iter().for_each(|number| self.cache.access(block(*number), BLOCK_BYTES, Some(what)));
    }

    /// Reads blocks, and returns the percentage that had to be fetched.
    fn read(&mut self, data: &[u64]) -> f64 {
        let fetched_before = self.cache.fetched_bytes;
        for number in data {
            self.cache.read(block(*number), BLOCK_BYTES);
        }
        percent(self.cache.fetched_bytes - fetched_before, data.len() as u64 * BLOCK_BYTES)
    }

    fn scan(&mut self, percent: u64) {
        let data = self.data_set(percent);
        self.read(&data);
    }

    /// Runs seven epochs, and returns the mean result from the fourth on.
    fn train(&mut self, mut epoch: impl FnMut(&mut FullCache) -> f64) -> f64 {
        let results: Vec<f64> = (0..7).map(|_| epoch(self)).collect();
        println!("epochs: {results:.0?}");
        results[3..].iter().sum::<f64>() / 4.0
    }

    fn read_shuffled(&mut self, data: &[u64]) -> f64 {
        let order = self.shuffled(data);
        self.read(&order)
    }

    fn restart(&mut self) {
        let restarted = Cache::new(Eviction::Adaptive, self.blocks * BLOCK_BYTES, Watermarks::NARROW);
        let stopped = std::mem::replace(&mut self.cache, restarted).tiers;
        let Cache { tiers, advisor, .. } = &mut self.cache;
        for (block, info) in stopped.blocks() {
            tiers.adopt(block, info.dir, info.space, Class::Evictable, info.resident_bytes);
        }
        let mut cursor = OrderCursor::default();
        tiers.restore_order(std::iter::from_fn(|| stopped.export_order(&mut cursor, 16)));
        tiers.check_invariants();
        advisor.as_mut().expect("the policy is adaptive").resume(tiers.mode());
    }

    fn mode(&self) -> Mode {
        self.cache.advisor.as_ref().expect("the policy is adaptive").mode()
    }

    /// Reads `data` in random order while a warming job loads it in order, eight times as fast. Returns the number of
    /// reads that waited for the store.
    fn read_with_warming(&mut self, data: &[u64]) -> usize {
        let mut job = data.iter().map(|number| block(*number));
        let mut is_running = true;
        let mut waits = 0;
        for number in self.shuffled(data) {
            waits += usize::from(self.cache.tiers.get(block(number)).is_none());
            self.read(&[number]);
            for next in job.by_ref().take(8) {
                is_running &= self.cache.tiers.may_warm(self.cache.namespace, BLOCK_BYTES);
                if is_running && self.cache.tiers.get(next).is_none() {
                    self.cache.access(next, BLOCK_BYTES, Some(AccessKind::Warmed));
                }
            }
        }
        waits
    }
}

fn share(guaranteed: u16, most: u16) -> Share {
    let permille = |thousandths| Permille::new(thousandths).expect("at most 1000");
    Share { guaranteed: permille(guaranteed), most: permille(most), eviction: Eviction::Adaptive }
}

#[test]
fn epochs_fetch_little_more_than_the_part_that_does_not_fit() {
    for filler in FILLERS {
        for (size, bound) in [(120, 24.0), (200, 56.0), (500, 84.0)] {
            for epoch in [FullCache::read, FullCache::read_shuffled] {
                let mut full = FullCache::new(filler);
                let data = full.data_set(size);
                let fetched = full.train(|full| epoch(full, &data));
                assert!(fetched <= bound, "{fetched:.1}% of {size} blocks after {filler:?}");
            }
        }
    }
}

#[test]
fn second_epoch_finds_most_of_the_first() {
    let mut full = FullCache::new(Filler::Scanned);
    let data = full.data_set(120);
    full.read(&data);
    let fetched = full.read(&data);
    assert!(fetched <= 45.0, "{fetched:.1}%");
}

#[test]
fn epochs_over_more_than_the_history_covers_still_use_the_cache() {
    let mut full = FullCache::new(Filler::Scanned);
    let data = full.data_set(1200);
    let fetched = full.train(|full| full.read(&data));
    assert!(fetched <= 95.0, "{fetched:.1}%");
}

#[test]
fn several_directories_and_tiers_act_as_one_cache() {
    for tiers in [[0, 0, 0], [0, 1, 1], [0, 1, 2]] {
        let mut full = FullCache::with_directories(Filler::Scanned, &tiers);
        let hot = full.data_set(40);
        full.read(&hot.repeat(3));
        full.scan(200);
        let fetched = full.read(&hot);
        assert!(fetched <= 5.0, "{fetched:.1}% of the hot set with {tiers:?}");
        let data = full.data_set(200);
        let fetched = full.train(|full| full.read_shuffled(&data));
        assert!(fetched <= 56.0, "{fetched:.1}% of the epochs with {tiers:?}");
    }
}

#[test]
fn rank_that_follows_another_adds_few_fetches() {
    for (lag, bound) in [(0, 56.0), (1, 58.0), (6, 68.0)] {
        let mut full = FullCache::new(Filler::Scanned);
        let data = full.data_set(200);
        let fetched = full.train(|full| {
            let order = full.shuffled(&data);
            let positions = (0..order.len() + lag).flat_map(|position| [Some(position), position.checked_sub(lag)]);
            let both: Vec<u64> = positions.filter_map(|position| order.get(position?).copied()).collect();
            2.0 * full.read(&both)
        });
        assert!(fetched <= bound, "{fetched:.1}% with a lag of {lag} blocks");
    }
}

#[test]
fn new_set_is_fetched_once_and_survives_scans_and_writes() {
    for filler in FILLERS {
        let mut full = FullCache::new(filler);
        let hot = full.data_set(40);
        full.read(&hot);
        assert!(full.read(&hot) <= 5.0, "the second pass after {filler:?}");
        full.scan(200);
        let output = full.data_set(200);
        full.put(&output, AccessKind::Written);
        assert_eq!(full.read(&hot), 0.0, "the pass after one-off work and {filler:?}");
    }
}

#[test]
fn output_stays_for_the_next_job_although_the_input_is_larger() {
    for filler in FILLERS {
        let mut full = FullCache::new(filler);
        let output = full.data_set(30);
        for number in &output {
            full.scan(2);
            full.put(&[*number], AccessKind::Written);
        }
        assert_eq!(full.read(&output), 0.0, "after {filler:?}");
    }
}

#[test]
fn small_output_waits_for_a_late_reader_beside_a_hot_set_and_scans() {
    let mut full = FullCache::new(Filler::Scanned);
    let hot = full.data_set(80);
    let fetched = full.train(|full| {
        full.scan(200);
        full.read(&hot.repeat(2));
        let output = full.data_set(5);
        full.put(&output, AccessKind::Written);
        full.scan(70);
        full.read(&output)
    });
    assert_eq!(fetched, 0.0);
    assert_eq!(full.read(&hot), 0.0);
}

#[test]
fn checkpoints_that_nobody_reads_cost_a_training_no_more_than_their_size() {
    let mut full = FullCache::new(Filler::Scanned);
    let data = full.data_set(200);
    let fetched = full.train(|full| {
        let checkpoint = full.data_set(10);
        full.put(&checkpoint, AccessKind::Written);
        full.read_shuffled(&data)
    });
    assert!(fetched <= 61.0, "{fetched:.1}%");
}

#[test]
fn mode_follows_the_workload() {
    let mut full = FullCache::new(Filler::Scanned);
    let hot = full.data_set(80);
    let fetched = full.train(|full| {
        full.scan(200);
        full.read(&hot.repeat(2))
    });
    assert_eq!((full.mode(), fetched), (Mode::Selective, 0.0));
    full.restart();
    full.scan(200);
    assert_eq!(full.read(&hot), 0.0, "a restart keeps the mode");

    let fetched = full.train(|full| {
        let data = full.data_set(80);
        full.read(&data);
        full.read(&data)
    });
    assert_eq!((full.mode(), fetched), (Mode::Open, 0.0));

    let data = full.data_set(200);
    let fetched = full.train(|full| full.read_shuffled(&data));
    assert!(fetched <= 56.0 && full.mode() != Mode::Open, "{fetched:.1}%");
}

#[test]
fn load_keeps_its_own_blocks_beside_a_scan() {
    for filler in FILLERS {
        let mut full = FullCache::new(filler);
        let data = full.data_set(88);
        for number in &data {
            full.put(&[*number], AccessKind::Loaded);
            full.scan(1);
        }
        assert_eq!(full.read(&data), 0.0, "after {filler:?}");
    }
}

#[test]
fn scan_in_one_share_spares_the_hot_set_of_another_namespace() {
    let mut full = FullCache::new(Filler::Scanned);
    full.cache.tiers.set_shares([(NamespaceIndex(1), share(100, 1000))].into());
    let hot = full.data_set(40);
    full.read(&hot.repeat(2));
    full.cache.namespace = NamespaceIndex(1);
    full.scan(300);
    assert_eq!(full.read(&hot), 0.0);
    full.cache.tiers.check_invariants();
}

#[test]
fn epochs_use_all_of_a_capped_share() {
    let mut full = FullCache::with_directories(Filler::Scanned, &[0, 0]);
    full.cache.tiers.set_shares([(NamespaceIndex(1), share(0, 500))].into());
    full.cache.namespace = NamespaceIndex(1);
    let data = full.data_set(60);
    let fetched = full.train(|full| full.read(&data));
    assert!(fetched <= 24.0, "{fetched:.1}%");
}

#[test]
fn warming_replaces_cold_data_but_neither_a_hot_set_nor_its_own() {
    for (size, waits_max) in [(40, 15), (300, 520)] {
        let mut full = FullCache::with_directories(Filler::Scanned, &[0, 0]);
        let hot = full.data_set(30);
        full.read(&hot.repeat(2));
        full.scan(100);
        let data = full.data_set(size);
        let fetched_before = full.cache.fetched_bytes;
        let waits = full.read_with_warming(&data);
        assert!(waits <= waits_max, "{waits} of {} reads waited", data.len());
        let fetched = percent(full.cache.fetched_bytes - fetched_before, data.len() as u64 * BLOCK_BYTES);
        assert!(fetched <= 105.0, "{fetched:.1}% of {} blocks", data.len());
        assert_eq!(full.read(&hot), 0.0);
    }
}

#[test]
fn warming_replaces_reused_data_only_after_an_idle_hour() {
    let tiers = &mut FullCache::new(Filler::Loaded).cache.tiers;
    for (minutes, expected) in [(0, false), (50, false), (70, true)] {
        tiers.advance_time(Monotonic(Duration::from_secs(60 * minutes)));
        assert_eq!(tiers.may_warm(NamespaceIndex(0), 4 * BLOCK_BYTES), expected, "after {minutes} minutes");
    }
}

#[test]
fn warming_replaces_cold_blocks_that_are_far_smaller_than_its_own() {
    let mut cache = Cache::with_directories(Eviction::Adaptive, &[0], 2_000 * BLOCK_BYTES, Watermarks::NARROW);
    for number in 0..2_400 {
        cache.read(block(number), BLOCK_BYTES);
    }
    assert!(cache.tiers.may_warm(cache.namespace, 500 * BLOCK_BYTES));
}

#[test]
fn a_burst_of_replacements_evicts_only_the_blocks_that_yielded() {
    let mut full = FullCache::new(Filler::Scanned);
    let data = full.data_set(300);
    full.train(|full| full.read_shuffled(&data));
    let cache = &mut full.cache;
    let (cached, uncached): (Vec<_>, Vec<_>) =
        data.iter().map(|number| block(*number)).partition(|block| cache.tiers.get(*block).is_some());
    let yielded: Vec<_> = cached.iter().filter(|block| cache.tiers.yield_place(**block) > 0).take(20).collect();
    assert_eq!(yielded.len(), 20);
    for block in &uncached[..20] {
        cache.access(*block, BLOCK_BYTES, Some(AccessKind::Warmed));
        cache.tiers.keep(*block);
    }
    cache.tiers.check_invariants();
    assert!(uncached[..20].iter().all(|block| cache.tiers.get(*block).is_some()));
    // The few blocks that were about to leave anyway may have gone first.
    let lost = cached.iter().filter(|block| cache.tiers.get(**block).is_none() && !yielded.contains(block));
    assert!(lost.count() <= 3);
}

#[test]
fn neither_a_pinned_nor_a_loaded_block_yields_even_after_a_restart() {
    let mut full = FullCache::new(Filler::Scanned);
    let data = full.data_set(3);
    full.put(&data[..1], AccessKind::Loaded);
    full.read(&data);
    full.restart();
    let tiers = &mut full.cache.tiers;
    tiers.set_class(block(data[1]), Class::Pinned);
    let yielded: Vec<u64> = data.iter().map(|number| tiers.yield_place(block(*number))).collect();
    assert_eq!(yielded, [0, 0, BLOCK_BYTES]);
    assert_eq!(tiers.yield_place(block(data[2])), 0, "a place is given up only once");
}

#[test]
fn restored_order_continues_a_training() {
    let mut full = FullCache::new(Filler::Scanned);
    let data = full.data_set(200);
    full.train(|full| full.read(&data));
    full.restart();
    let fetched = full.read(&data.repeat(2));
    assert!(fetched <= 56.0, "{fetched:.1}%");
}

#[test]
fn tiny_set_is_reused_after_many_passes_or_a_pause_but_not_by_ranks_in_step() {
    let mut full = FullCache::new(Filler::Scanned);
    let looped = full.data_set(2);
    full.read(&looped.repeat(10));
    let in_step = full.data_set(2);
    full.read(&in_step.repeat(8));
    let paused = full.data_set(2);
    full.read(&paused);
    (1..=60).for_each(|seconds| full.cache.tiers.advance_time(Monotonic(Duration::from_secs(seconds))));
    full.read(&paused);
    full.scan(200);
    assert_eq!([looped, paused, in_step].map(|data| full.read(&data)), [0.0, 0.0, 100.0]);
}

#[test]
fn scan_by_two_ranks_is_one_use_in_a_cache_of_many_blocks() {
    let mut full = FullCache::with_directories(Filler::Scanned, &[0; 10]);
    let hot = full.data_set(40);
    full.read(&hot.repeat(2));
    let scan = full.data_set(150);
    scan.chunks(6).for_each(|batch| _ = full.read(&batch.repeat(2)));
    assert_eq!(full.read(&hot), 0.0);
}

#[test]
fn scan_by_slow_readers_is_one_use() {
    let mut full = FullCache::new(Filler::Scanned);
    let hot = full.data_set(40);
    full.read(&hot.repeat(2));
    let scan = full.data_set(200);
    scan.chunks(10).for_each(|batch| full.put(&batch.repeat(2), AccessKind::Missed));
    assert_eq!(full.read(&hot), 0.0);
}

#[test]
fn epochs_over_sixteen_times_the_cache_still_use_it() {
    let mut full = FullCache::with_directories(Filler::Scanned, &[0, 0]);
    let data = full.data_set(1600);
    let fetched = full.train(|full| full.read(&data));
    assert!(fetched <= 97.0, "{fetched:.1}%");
}
