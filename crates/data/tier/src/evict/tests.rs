//! Compares each policy with a simple list-based model.

use super::clock::AccessClock;
use super::policy::{Eviction, RemovalCause};
use proptest::prelude::*;
use std::collections::{BTreeMap, BTreeSet};
use types::{BlockId, ContainerId};

fn block(number: u64) -> BlockId {
    ContainerId(1 + number).block(0).expect("a small index")
}

#[derive(Clone, Debug)]
enum Step {
    /// Opens and closes the block.
    Use(u64),
    /// Opens the block and keeps it open until its next `Use`.
    Hold(u64),
    /// Evicts this many victims.
    Evict(usize),
    Remove(u64),
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let step = prop_oneof![
        12 => (0u64..24).prop_map(Step::Use),
        1 => (0u64..24).prop_map(Step::Hold),
        2 => (1usize..4).prop_map(Step::Evict),
        1 => (0u64..24).prop_map(Step::Remove),
    ];
    proptest::collection::vec(step, 1..250)
}

/// The reference behaviour of a policy.
trait Model {
    fn record_access(&mut self, block: BlockId, blocks: usize, evictable: &BTreeSet<BlockId>);
    fn remove(&mut self, block: BlockId, cause: RemovalCause, evictable: &BTreeSet<BlockId>);
    /// Returns the evictable blocks in eviction order.
    fn order(&self, evictable: &BTreeSet<BlockId>) -> Vec<BlockId>;
}

/// Returns a size that depends on the block's number, so that sizes vary.
fn bytes(block: BlockId) -> u64 {
    10 + block.container().0 % 7
}

fn check_against_model(eviction: Eviction, mut model: impl Model, steps: Vec<Step>) -> Result<(), TestCaseError> {
    let mut policy = eviction.policy(AccessClock::default()).expect("a fixed policy");
    let (mut cached, mut evictable) = (BTreeSet::new(), BTreeSet::new());
    for (access, step) in (1..).zip(steps) {
        match step {
            Step::Use(number) => {
                let block = block(number);
                if evictable.remove(&block) {
                    policy.mark_unevictable(block);
                }
                model.record_access(block, cached.len(), &evictable);
                policy.mark_evictable(block, bytes(block), access);
                cached.insert(block);
                evictable.insert(block);
            }
            Step::Hold(number) => {
                if evictable.remove(&block(number)) {
                    policy.mark_unevictable(block(number));
                }
            }
            Step::Evict(count) => {
                let victims: Vec<_> = policy.victims().take(count).collect();
                for block in victims {
                    policy.mark_unevictable(block);
                    policy.remove(block, RemovalCause::Evicted);
                    evictable.remove(&block);
                    cached.remove(&block);
                    model.remove(block, RemovalCause::Evicted, &evictable);
                }
            }
            Step::Remove(number) => {
                let block = block(number);
                if evictable.remove(&block) {
                    policy.mark_unevictable(block);
                }
                if cached.remove(&block) {
                    policy.remove(block, RemovalCause::Removed);
                    model.remove(block, RemovalCause::Removed, &evictable);
                }
            }
        }
        let order: Vec<_> = policy.victims().collect();
        prop_assert_eq!(order.len(), policy.len());
        prop_assert_eq!(order, model.order(&evictable));
    }
    Ok(())
}

/// The blocks of all counted accesses, in order. Mirrors [`AccessClock`].
#[derive(Default)]
struct History(Vec<BlockId>);

impl History {
    /// Records a read and returns whether it counts. `is_cached` is false if the block was removed since its last
    /// access.
    fn record_access(&mut self, block: BlockId, is_cached: bool, blocks: usize) -> bool {
        let previous = self.last(block).filter(|_| is_cached);
        let counts = previous.is_none_or(|previous| self.0.len() - previous > 64.min(blocks / 16));
        if counts {
            self.0.push(block);
        }
        counts
    }

    /// Returns the number of the last counted access to `block`.
    fn last(&self, block: BlockId) -> Option<usize> {
        Some(self.0.iter().rposition(|other| *other == block)? + 1)
    }
}

/// Blocks in the order of their last access.
#[derive(Default)]
struct LruModel(Vec<BlockId>);

impl Model for LruModel {
    fn record_access(&mut self, block: BlockId, _: usize, _: &BTreeSet<BlockId>) {
        self.0.retain(|other| *other != block);
        self.0.push(block);
    }
    fn remove(&mut self, block: BlockId, _: RemovalCause, _: &BTreeSet<BlockId>) {
        self.0.retain(|other| *other != block);
    }
    fn order(&self, evictable: &BTreeSet<BlockId>) -> Vec<BlockId> {
        self.0.iter().copied().filter(|block| evictable.contains(block)).collect()
    }
}

/// Keeps the numbers of all counted accesses to each block.
struct LrfuModel {
    step: f64,
    attenuation: f64,
    history: History,
    now: i32,
    uses: BTreeMap<BlockId, Vec<i32>>,
}

impl Model for LrfuModel {
    fn record_access(&mut self, block: BlockId, blocks: usize, _: &BTreeSet<BlockId>) {
        if self.history.record_access(block, self.uses.contains_key(&block), blocks) {
            self.now += 1;
            self.uses.entry(block).or_default().push(self.now);
        }
    }
    fn remove(&mut self, block: BlockId, _: RemovalCause, _: &BTreeSet<BlockId>) {
        self.uses.remove(&block);
    }
    fn order(&self, evictable: &BTreeSet<BlockId>) -> Vec<BlockId> {
        let weight = |block: &BlockId| -> f64 {
            self.uses[block].iter().map(|access| self.attenuation.powf(-self.step * f64::from(self.now - access))).sum()
        };
        let last = |block: &BlockId| self.uses[block].last().copied();
        let mut order: Vec<_> = evictable.iter().copied().collect();
        order.sort_by(|a, b| weight(a).total_cmp(&weight(b)).then(last(a).cmp(&last(b))));
        order
    }
}

/// Both queues in insertion order. Blocks in the main queue have their frequency.
#[derive(Default)]
struct S3FifoModel {
    history: History,
    small: Vec<BlockId>,
    main: Vec<(BlockId, u8)>,
    ghosts: BTreeSet<BlockId>,
}

impl Model for S3FifoModel {
    fn record_access(&mut self, block: BlockId, blocks: usize, _: &BTreeSet<BlockId>) {
        let is_cached = self.small.contains(&block) || self.main.iter().any(|(other, _)| *other == block);
        let counts = self.history.record_access(block, is_cached, blocks);
        let small = self.small.iter().position(|other| *other == block);
        let main = self.main.iter_mut().find(|(other, _)| *other == block);
        match (small, main) {
            (None, None) if self.ghosts.remove(&block) => self.main.push((block, 0)),
            (None, None) => self.small.push(block),
            (Some(index), _) if counts => {
                self.small.remove(index);
                self.main.push((block, 0));
            }
            (_, Some((_, frequency))) if counts => *frequency = 3.min(*frequency + 1),
            _ => {}
        }
    }

    fn remove(&mut self, block: BlockId, cause: RemovalCause, evictable: &BTreeSet<BlockId>) {
        if let Some(index) = self.small.iter().position(|other| *other == block) {
            self.small.remove(index);
            if cause == RemovalCause::Evicted {
                self.ghosts.insert(block);
            }
        } else if let Some(index) = self.main.iter().position(|(other, _)| *other == block) {
            let (_, frequency) = self.main.remove(index);
            if cause == RemovalCause::Evicted {
                let is_skipped = |(other, other_frequency): &(BlockId, u8)| {
                    *other_frequency > frequency && evictable.contains(other)
                };
                let skipped: Vec<_> = self.main[..index].iter().copied().filter(|entry| is_skipped(entry)).collect();
                self.main.retain(|entry| !skipped.contains(entry));
                self.main.extend(skipped.iter().map(|(block, frequency)| (*block, frequency - 1)));
            }
        }
    }

    fn order(&self, evictable: &BTreeSet<BlockId>) -> Vec<BlockId> {
        let mut small: Vec<_> = self.small.iter().copied().filter(|block| evictable.contains(block)).collect();
        let mut main: Vec<_> = self.main.iter().copied().filter(|(block, _)| evictable.contains(block)).collect();
        main.sort_by_key(|(_, frequency)| *frequency);
        let mut main: Vec<_> = main.into_iter().map(|(block, _)| block).collect();
        let mut order = Vec::new();
        let sum = |blocks: &[BlockId]| blocks.iter().map(|block| bytes(*block)).sum::<u64>();
        while !small.is_empty() || !main.is_empty() {
            let is_small = main.is_empty() || (!small.is_empty() && sum(&small) * 10 > sum(&small) + sum(&main));
            order.push(if is_small { small.remove(0) } else { main.remove(0) });
        }
        order
    }
}

/// Keeps the blocks in arrival order, and all reuse distances.
#[derive(Default)]
struct EpochModel {
    history: History,
    arrivals: Vec<BlockId>,
    reuse_distances: Vec<usize>,
    stale_before: usize,
    /// Evicted blocks, which a read of their next piece may bring back.
    evicted: BTreeSet<BlockId>,
    counted_reads: usize,
    merged_reads: usize,
}

impl Model for EpochModel {
    fn record_access(&mut self, block: BlockId, blocks: usize, _: &BTreeSet<BlockId>) {
        let previous = self.history.last(block);
        let is_known = self.arrivals.contains(&block) || self.evicted.remove(&block);
        let counts = self.history.record_access(block, is_known, blocks);
        (self.counted_reads, self.merged_reads) =
            (self.counted_reads + usize::from(counts), self.merged_reads + usize::from(!counts));
        if !self.arrivals.contains(&block) {
            self.arrivals.push(block);
        }
        let now = self.history.0.len();
        if let Some(previous) = previous.filter(|_| counts) {
            self.reuse_distances.push(now - previous);
        }
        if counts {
            let (first, later) = self.reuse_distances.split_at(64.min(self.reuse_distances.len()));
            let sum = later.iter().fold(first.iter().sum::<usize>(), |sum, distance| sum - sum / 64 + distance);
            self.stale_before = if first.len() < 8 { 0 } else { now.saturating_sub(3 * (sum / first.len())) };
        }
    }

    fn remove(&mut self, block: BlockId, cause: RemovalCause, _: &BTreeSet<BlockId>) {
        self.arrivals.retain(|other| *other != block);
        if cause == RemovalCause::Evicted {
            self.evicted.insert(block);
        }
    }

    fn order(&self, evictable: &BTreeSet<BlockId>) -> Vec<BlockId> {
        let last_access = |block: &BlockId| self.history.last(*block).expect("the block was accessed");
        let merge_distance =
            if self.merged_reads > self.counted_reads / 4 { 64.min(self.arrivals.len() / 16) } else { 0 };
        let is_being_read = |block: &BlockId| last_access(block) + merge_distance > self.history.0.len();
        let mut stale: Vec<_> =
            evictable.iter().copied().filter(|block| last_access(block) < self.stale_before).collect();
        stale.sort_by_key(|block| last_access(block));
        let newest = self.arrivals.iter().rev().copied();
        let rest = newest.filter(|block| evictable.contains(block) && last_access(block) >= self.stale_before);
        let (being_read, rest): (Vec<_>, Vec<_>) = rest.partition(is_being_read);
        stale.into_iter().chain(rest).chain(being_read).collect()
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(200))]

    #[test]
    fn lru_agrees_with_a_list(steps in steps()) {
        check_against_model(Eviction::Lru, LruModel::default(), steps)?;
    }

    #[test]
    fn lrfu_agrees_with_summed_access_weights(steps in steps(), step in 0u8..5, attenuation in 2u8..5) {
        let (step, attenuation) = (f64::from(step) / 4.0, f64::from(attenuation));
        let model = LrfuModel { step, attenuation, history: History::default(), now: 0, uses: BTreeMap::new() };
        let eviction = Eviction::Lrfu { step, attenuation };
        check_against_model(eviction, model, steps)?;
    }

    #[test]
    fn s3fifo_agrees_with_two_lists(steps in steps()) {
        check_against_model(Eviction::S3Fifo, S3FifoModel::default(), steps)?;
    }

    #[test]
    fn epoch_agrees_with_a_list_of_arrivals(steps in steps()) {
        check_against_model(Eviction::Epoch, EpochModel::default(), steps)?;
    }
}

#[test]
fn lrfu_keeps_hot_blocks_during_a_piecewise_scan() {
    let mut policy =
        Eviction::Lrfu { step: 0.01, attenuation: 2.0 }.policy(AccessClock::default()).expect("a fixed policy");
    let mut read = |number: u64| {
        policy.mark_unevictable(block(number));
        policy.mark_evictable(block(number), 1, 0);
    };
    (0..5).for_each(|_| (0..5).for_each(&mut read));
    (5..30).for_each(|scanned| (0..20).for_each(|_| read(scanned)));
    assert!(policy.victims().take(25).all(|first| first >= block(5)));
}

#[test]
fn one_s3fifo_eviction_requeues_a_bounded_number_of_blocks() {
    let mut policy = Eviction::S3Fifo.policy(AccessClock::without_merging()).expect("a fixed policy");
    // The second access moves a block to the main queue, and the third makes an eviction skip it.
    for number in (0..=1000).chain(0..=1000).chain(0..1000) {
        policy.mark_unevictable(block(number));
        policy.mark_evictable(block(number), 1, 0);
    }
    policy.mark_unevictable(block(1000));
    policy.remove(block(1000), RemovalCause::Evicted);
    for _ in 0..2 {
        policy.mark_unevictable(block(2000));
        policy.mark_evictable(block(2000), 1, 0);
    }
    assert_eq!(policy.victims().position(|victim| victim == block(2000)), Some(super::s3fifo::REQUEUED_MAX));
}
