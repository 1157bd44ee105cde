//! Measures useful and wasted prefetch for each access pattern, over an unbounded cache.

use super::*;
use crate::block_store::PrefetchBudget;
use crate::metrics::Metrics;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use testkit::TestRng;
use types::{BlockId, ContainerId};

const KIB: u64 = 1 << 10;
const MIB: u64 = 1 << 20;
const FILE_BYTES: u64 = 1 << 30;

/// Models a cache that holds no data and completes every fetch instantly.
struct Model {
    budget: PrefetchBudget,
    metrics: Arc<Metrics>,
    patterns: BTreeMap<u64, Pattern>,
    cached: BTreeSet<(BlockId, u32)>,
    fetched_bytes: u64,
    requests: u64,
}

/// The result of a series of reads.
#[derive(Debug)]
struct Summary {
    /// Share of the reads that were fully cached.
    hit_percent: u64,
    /// Fetched bytes relative to requested bytes.
    fetched_percent: u64,
}

impl Model {
    fn new() -> Model {
        let metrics = Arc::new(Metrics::default());
        Model {
            budget: PrefetchBudget::new(64 << 30, Arc::clone(&metrics)),
            metrics,
            patterns: BTreeMap::new(),
            cached: BTreeSet::new(),
            fetched_bytes: 0,
            requests: 0,
        }
    }

    fn fetch(&mut self, block: BlockId, pieces: Range<u32>) {
        let missing: Vec<u32> = pieces.filter(|piece| self.cached.insert((block, *piece))).collect();
        self.fetched_bytes += missing.len() as u64 * PIECE_BYTES;
        self.requests += u64::from(!missing.is_empty());
        missing.iter().for_each(|piece| self.budget.charge(block, FILE_BYTES, *piece..piece + 1));
    }

    /// Performs a read and its prefetch, and returns whether the read was a cache hit.
    fn read(&mut self, file: u64, start: u64, length: u64) -> bool {
        let (block, read) = (ContainerId(file).block(0).expect("the index is valid"), start..start + length);
        let pieces = |range: &Range<u64>| {
            let piece = |at: u64| u32::try_from(at).expect("the index is valid");
            piece(range.start / PIECE_BYTES)..piece(range.end.div_ceil(PIECE_BYTES))
        };
        self.budget.record_read(block, &read);
        let budget = &self.budget;
        let layout = FileLayout { length: FILE_BYTES, block_bytes: FILE_BYTES };
        let pattern = self.patterns.entry(file).or_default();
        let prediction = pattern.record_read(&read, layout, |wanted, earned| budget.grant(wanted, earned));
        let missing = pieces(&read).find(|piece| !self.cached.contains(&(block, *piece)));
        if let Some(first) = missing {
            let end = pieces(&read).end;
            self.fetch(block, first..end.max(first + prediction.min_fetch_pieces));
            self.budget.record_read(block, &read);
        }
        for part in prediction.ranges {
            assert!(part.start < part.end && part.end <= FILE_BYTES, "{part:?}");
            self.fetch(block, pieces(&part));
        }
        missing.is_none()
    }

    fn read_all(&mut self, file: u64, reads: impl IntoIterator<Item = (u64, u64)>) -> Summary {
        let before = self.fetched_bytes;
        let (mut hits, mut read_count, mut requested_bytes) = (0, 0, 0);
        for (start, length) in reads {
            hits += u64::from(self.read(file, start, length));
            read_count += 1;
            requested_bytes += length;
        }
        Summary {
            hit_percent: hits * 100 / read_count,
            fetched_percent: (self.fetched_bytes - before) * 100 / requested_bytes,
        }
    }

    /// Evicts all files and returns the share of prefetched bytes that were never read.
    fn wasted_percent(&self) -> u64 {
        for file in self.patterns.keys() {
            self.budget.record_removal(ContainerId(*file).block(0).expect("the index is valid"));
        }
        let (used, wasted) = (self.metrics.ahead_used_bytes.get(), self.metrics.ahead_wasted_bytes.get());
        wasted * 100 / (used + wasted).max(1)
    }
}

fn below(rng: &mut TestRng, bound: u64) -> u64 {
    rng.next_u64() % bound
}

fn random_reads(rng: &mut TestRng, count: usize, length: u64, aligned: u64) -> Vec<(u64, u64)> {
    (0..count).map(|_| (below(rng, (FILE_BYTES - length) / aligned) * aligned, length)).collect()
}

#[test]
fn sequential_reads_hit_the_cache() {
    for length in [4 * KIB, 100 * KIB, MIB, 5 * MIB] {
        let mut model = Model::new();
        let count = 400.min(FILE_BYTES / length);
        let summary = model.read_all(1, (0..count).map(|n| (n * length, length)));
        assert!(summary.hit_percent >= 95, "{length}: {summary:?}");
        assert!(model.requests <= 20 + count * length / (2 * MIB), "{length}: {} requests", model.requests);
    }
}

#[test]
fn only_a_short_run_is_prefetched_in_concurrent_ranges() {
    let mut pattern = Pattern::default();
    let layout = FileLayout { length: FILE_BYTES, block_bytes: FILE_BYTES };
    let mut predicted = Vec::new();
    for mib in 0..8 {
        let prediction = pattern.record_read(&(mib * MIB..(mib + 1) * MIB), layout, |wanted, _| wanted);
        predicted.extend(prediction.ranges.iter().map(|range| range.start / MIB..range.end / MIB));
    }
    assert_eq!(predicted, [2..3, 3..4, 4..5, 5..6, 6..7, 7..8, 8..12, 12..16]);
}

#[test]
fn strided_reads_are_predicted_forwards_and_backwards() {
    let mut model = Model::new();
    for (length, stride) in [(256 * KIB, 3 * MIB), (64 * KIB, 200 * KIB), (3 * MIB, 5 * MIB), (10 * KIB, MIB + 7)] {
        let forwards = model.read_all(stride, (0..200).map(|n| (n * stride, length)));
        let backwards = model.read_all(stride + 1, (0..200).rev().map(|n| (n * stride, length)));
        for summary in [forwards, backwards] {
            assert!(summary.hit_percent >= 95, "{length} every {stride}: {summary:?}");
        }
    }
    assert!(model.wasted_percent() <= 10, "{} %", model.wasted_percent());
}

#[test]
fn interleaved_readers_share_a_run_and_separate_readers_have_their_own() {
    let mut model = Model::new();
    // Eight readers each take every eighth record, and their requests arrive out of order.
    let interleaved =
        (0..100).flat_map(|round| [3, 0, 2, 1, 4, 6, 5, 7].map(|reader| ((round * 8 + reader) * 256 * KIB, 256 * KIB)));
    let summary = model.read_all(1, interleaved);
    assert!(summary.hit_percent >= 95, "{summary:?}");
    // Four readers each scan their own region. One of them reads only every third record.
    let separate = (0..300)
        .flat_map(|n| (0..4).map(move |reader| (reader * 256 * MIB + n * (1 + reader / 3 * 2) * 256 * KIB, 256 * KIB)));
    let summary = model.read_all(2, separate);
    assert!(summary.hit_percent >= 95, "{summary:?}");
    assert!(model.wasted_percent() <= 10, "{} %", model.wasted_percent());
}

#[test]
fn table_columns_are_predicted_across_row_groups() {
    let mut model = Model::new();
    // The reader starts with the footer, then reads three of ten columns from row groups of roughly 20 MiB.
    let mut reads = vec![(FILE_BYTES - 8, 8), (FILE_BYTES - 40_008, 40_000)];
    let column =
        |group: u64, at: u64| (group * 20 * MIB + group * 7919 % (16 * KIB) + at * 2 * MIB, MIB + at * 100 * KIB);
    reads.extend((0..50).flat_map(|group| [1, 4, 8].map(|at| column(group, at))));
    let summary = model.read_all(1, reads);
    assert!(summary.hit_percent >= 80 && summary.fetched_percent <= 112, "{summary:?}");
}

#[test]
fn random_reads_fetch_little_more_than_they_request() {
    for (aligned, max_percent) in [(256 * KIB, 110), (1, 140)] {
        let mut rng = TestRng::new(aligned);
        let mut model = Model::new();
        let summary = model.read_all(1, random_reads(&mut rng, 1000, 256 * KIB, aligned));
        assert!(summary.fetched_percent <= max_percent, "aligned to {aligned}: {summary:?}");
    }
}

/// Runs many concurrent jobs, most of which stop before the end of their file.
#[test]
fn a_mix_of_patterns_wastes_no_more_than_a_tenth() {
    for seed in 0..20 {
        let (mut rng, mut model) = (TestRng::new(seed), Model::new());
        let mut jobs: Vec<(u64, Vec<(u64, u64)>)> = Vec::new();
        for file in 0..60 {
            let (length, count) = ((1 + below(&mut rng, 16)) * 64 * KIB, 20 + below(&mut rng, 200));
            let stride = length * (2 + below(&mut rng, 6));
            let count = count.min(FILE_BYTES / stride);
            jobs.push((
                file,
                match file % 5 {
                    0 | 1 => (0..count).map(|n| (n * length, length)).collect(),
                    2 => (0..count).map(|n| (n * stride, length)).collect(),
                    3 => (0..count).rev().map(|n| (n * stride, length)).collect(),
                    _ => random_reads(&mut rng, 100, length, KIB),
                },
            ));
        }
        jobs.iter_mut().for_each(|(_, reads)| reads.reverse());
        while !jobs.is_empty() {
            let at = rng.below(jobs.len());
            if let Some((start, length)) = jobs[at].1.pop() {
                model.read(jobs[at].0, start, length);
            } else {
                jobs.swap_remove(at);
            }
        }
        assert!(model.wasted_percent() <= 10, "seed {seed}: {} %", model.wasted_percent());
    }
}

/// Each job reads sequentially for a short time and then stops, so the budget grants less and less.
#[test]
fn repeated_mispredictions_reduce_prefetch() {
    let mut model = Model::new();
    for file in 0..500 {
        let start = file * 7919 % 500 * MIB;
        model.read_all(file, (0..6).map(|n| (start + n * 256 * KIB, 256 * KIB)));
    }
    model.wasted_percent();
    let wasted = model.metrics.ahead_wasted_bytes.get();
    assert!(wasted <= 150 * MIB, "{} MiB of the 750 that were read", wasted / MIB);
}

#[test]
fn concurrent_misses_of_adjacent_ranges_share_requests() {
    for seed in 0..20 {
        let (mut rng, mut model) = (TestRng::new(seed), Model::new());
        // 64 concurrent readers read adjacent ranges.
        let mut remaining: Vec<u64> = (0..64).collect();
        while !remaining.is_empty() {
            let n = remaining.remove(rng.below(remaining.len().min(8)));
            model.read(1, n * 256 * KIB, 256 * KIB);
        }
        assert!(model.requests <= 24, "seed {seed}: {} requests for 16 MiB", model.requests);
    }
}
