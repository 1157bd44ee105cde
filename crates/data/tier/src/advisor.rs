//! Estimates the hit ratio of other eviction policies and capacities, and chooses the mode of the adaptive policy.
//!
//! Each candidate is a shadow cache that runs its policy over a sample of the blocks, with proportionally less
//! capacity. Hits are counted in bytes. To keep the CPU cost small, each read earns a simulation budget in
//! proportion to its size, and the sampling rate adapts to that budget.
//!
//! Source: Waldspurger et al., "Efficient MRC construction with SHARDS", 2015, and "Cache modeling and optimization
//! using miniature simulations", 2017,
//! <https://www.usenix.org/conference/atc17/technical-sessions/presentation/waldspurger>

mod modes;
mod sample;
mod shadow;

pub use modes::ModeChoice;
pub(crate) use sample::hash;

use crate::access::{AccessEvent, AccessKind};
use crate::directory::Watermarks;
use crate::evict::{Eviction, Mode, merge_distance};
use crate::presence::{PIECE_BYTES, Presence};
use crate::tiers::Settings;
use sample::Sample;
use shadow::{Configuration, Outcome, ShadowCache};
use std::collections::VecDeque;

/// Capacities to simulate with the current policy, in percent of the current capacity.
const CAPACITY_PERCENTS: [u32; 3] = [50, 200, 400];
/// Maximum number of blocks in all shadow caches together, at about 200 bytes each. Exceeding it halves the sample.
const MAX_SHADOW_BLOCKS: usize = 90_000;
/// The sample of a cache that is filling up keeps this many blocks at any cost, because fewer cannot choose a mode.
const MIN_SAMPLED_BLOCKS: usize = 100;
/// Read bytes that pay for one simulated access. Simulating an access costs less than 1% of reading this many bytes.
const SIMULATION_COST_BYTES: u64 = 3 << 20;
/// Fixed cost of any read, expressed in bytes.
const READ_OVERHEAD_BYTES: u64 = 32 << 10;
/// Number of accesses that can be simulated on credit. Once it is used up, reads must pay for the simulation, or the
/// sample is halved.
const FREE_SIMULATIONS: u64 = 1 << 14;
/// Headroom factor required to double the sample, for both the block limit and the simulation budget. It leaves twice
/// what the doubled sample will need, and enough to run both samples while the wider one warms up.
const WIDEN_HEADROOM: u64 = 4;
/// Length of a counting window in reads, as a multiple of the number of cached blocks.
const WINDOW_FACTOR: u64 = 8;
/// Minimum length of a counting window, in reads.
const MIN_WINDOW_READS: u64 = 10_000;
/// A change by more than 1/N of the capacity is large. Other files on the cache's disk cause frequent small ones.
const LARGE_RESIZE_DIVISOR: u64 = 8;
/// The size of the requests in which a worker fetches a long range.
const REQUEST_BYTES: u64 = 4 << 20;

/// The capacity of the real cache.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CacheCapacity {
    pub capacity_bytes: u64,
    /// The part of the capacity that non-evictable blocks use.
    pub kept_bytes: u64,
    pub watermarks: Watermarks,
}

/// The hit count of recent reads, and estimates of it for other policies and capacities.
#[derive(Clone, PartialEq, Debug)]
pub struct HitRatioEstimates {
    pub capacity_bytes: u64,
    /// Whether the watermarks are 1 or the defaults, so that the cache fills almost completely.
    pub fills_up: bool,
    pub reads: u64,
    /// `reads`, multiplied by the fraction of their bytes that were hits.
    pub hits: u64,
    pub read_bytes: u64,
    /// The part of `read_bytes` that the under stores did not have to send.
    pub hit_bytes: u64,
    /// The mode in force, if the policy is adaptive.
    pub choice: Option<ModeChoice>,
    /// Number of sampled reads that the estimates are based on.
    pub sampled: u64,
    pub estimates: Vec<Estimate>,
}

impl HitRatioEstimates {
    /// A sample of this many reads supports advice.
    pub const SAMPLED_READS_MIN: u64 = 1_000;

    /// Returns whether estimates from `sampled` of `reads` support advice. A simulation of every read has no sampling
    /// error, however few they are.
    pub fn is_reliable(sampled: u64, reads: u64) -> bool {
        sampled >= HitRatioEstimates::SAMPLED_READS_MIN.min(reads)
    }
}

/// The estimate for one combination of policy and capacity. The current configuration is among the estimates.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Estimate {
    pub eviction: Eviction,
    /// Capacity in percent of the current capacity.
    pub capacity_percent: u32,
    /// Estimated hits among [`HitRatioEstimates::reads`].
    pub hits: u64,
    /// Estimated hits among [`HitRatioEstimates::read_bytes`].
    pub hit_bytes: u64,
    /// Estimated requests to the under stores. Small reads can save many without a hit, because a miss fetches a whole
    /// piece.
    pub requests: u64,
}

/// Runs shadow caches beside the real cache to estimate their hit ratios.
pub struct Advisor {
    capacity: CacheCapacity,
    /// Accesses that later reads may still be merged into. See [`merge_distance`].
    recent: VecDeque<Access>,
    /// Simulation budget that reads have earned and simulations have not spent.
    budget_bytes: u64,
    /// Simulation budget earned in the current window.
    earned_bytes: u64,
    simulation: Simulation,
    /// A simulation that samples twice as many blocks. It warms up until the window ends, and then replaces
    /// `simulation`. Its caches lack any older blocks that a policy would have retained.
    wider: Option<Simulation>,
    /// Counts for the current and the previous window.
    counts: [Counts; 2],
    choice: ModeChoice,
}

/// One event, or several reads of a block that follow each other closely.
struct Access {
    event: AccessEvent,
    /// The pieces that were read, or `None` for all of them.
    pieces: Option<Presence>,
    /// The number of reads that did not continue their predecessor.
    ranges: u64,
    /// The offset at which the latest read ended.
    end: u64,
}

impl Access {
    fn new(event: AccessEvent) -> Access {
        let is_partial = event.what.is_read() && event.read_bytes < event.length;
        let pieces = is_partial.then(|| Presence::empty(event.length)).flatten();
        let mut access = Access { event, pieces, ranges: 1, end: event.offset + event.read_bytes };
        access.add_pieces(&event);
        access
    }

    fn merge(&mut self, read: &AccessEvent) {
        self.event.bytes = self.event.bytes.max(read.bytes);
        self.event.read_bytes += read.read_bytes;
        self.event.missed_bytes += read.missed_bytes;
        self.ranges += u64::from(read.offset != self.end);
        self.end = read.offset + read.read_bytes;
        self.add_pieces(read);
    }

    /// Estimates the requests of a cache that lacks `fetched_bytes` of the pieces that were read.
    fn requests(&self, fetched_bytes: u64) -> u64 {
        let missed_ranges = self.pieces.as_ref().map_or(0, |pieces| {
            scale(self.ranges, fetched_bytes, pieces.resident_bytes()).min(fetched_bytes.div_ceil(PIECE_BYTES))
        });
        missed_ranges.max(fetched_bytes.div_ceil(REQUEST_BYTES))
    }

    fn add_pieces(&mut self, read: &AccessEvent) {
        let Some(pieces) = &mut self.pieces else { return };
        let end = (read.offset + read.read_bytes).min(pieces.length());
        for piece in read.offset / PIECE_BYTES..end.div_ceil(PIECE_BYTES) {
            pieces.insert(u32::try_from(piece).expect("the piece lies within the block"));
        }
    }
}

/// The reads of one window. Sampled bytes are weighted by the inverse of the sampling rate.
#[derive(Clone, Default)]
struct Counts {
    reads: u64,
    read_bytes: u64,
    missed_bytes: u64,
    sampled_reads: u64,
    sampled_missed_bytes: u64,
    /// The sampled bytes that each shadow cache missed.
    shadows: Vec<ShadowMisses>,
}

#[derive(Clone, Default)]
struct ShadowMisses {
    /// Bytes that the real cache missed too.
    shared_bytes: u64,
    /// Bytes that were hits in the real cache.
    own_bytes: u64,
    requests: u64,
}

impl Counts {
    fn new(simulation: &Simulation) -> Counts {
        Counts { shadows: vec![ShadowMisses::default(); simulation.caches.len()], ..Counts::default() }
    }
}

/// Returns `value` × `part` / `whole`, rounded to the nearest number.
fn scale(value: u64, part: u64, whole: u64) -> u64 {
    let whole = u128::from(whole.max(1));
    u64::try_from((u128::from(value) * u128::from(part) + whole / 2) / whole).unwrap_or(u64::MAX)
}

impl Advisor {
    /// Creates an advisor for an empty cache.
    pub fn new(settings: &Settings, capacity: CacheCapacity) -> Advisor {
        let current = Configuration { eviction: settings.eviction, capacity_percent: 100, mode: None };
        let policies = settings.others.iter().map(|other| Configuration { eviction: *other, ..current });
        let capacities = CAPACITY_PERCENTS.map(|capacity_percent| Configuration { capacity_percent, ..current });
        let modes = Mode::ALL.map(|mode| Configuration { eviction: Eviction::Adaptive, mode: Some(mode), ..current });
        let configurations = std::iter::once(current).chain(policies).chain(capacities).chain(modes);
        let simulation = Simulation::new(Sample::new(0), configurations, capacity);
        Advisor {
            capacity,
            recent: VecDeque::new(),
            budget_bytes: FREE_SIMULATIONS * SIMULATION_COST_BYTES,
            earned_bytes: 0,
            counts: [Counts::new(&simulation), Counts::new(&simulation)],
            simulation,
            wider: None,
            choice: ModeChoice::default(),
        }
    }

    /// Chooses `mode` until reads show that another one is better.
    pub fn resume(&mut self, mode: Mode) {
        self.choice = ModeChoice::resumed(mode, self.capacity.capacity_bytes);
    }

    /// Returns the mode in which the adaptive policy would have done best on recent reads.
    pub fn mode(&self) -> Mode {
        self.choice.mode
    }

    /// Updates the capacity of the real cache. A large change discards the counts, which describe the old capacity.
    pub fn resize(&mut self, capacity: CacheCapacity) {
        let old_bytes = self.capacity.capacity_bytes;
        if old_bytes.abs_diff(capacity.capacity_bytes) > old_bytes / LARGE_RESIZE_DIVISOR {
            while let Some(access) = self.recent.pop_front() {
                self.simulate(&access);
            }
            self.counts.fill(Counts::new(&self.simulation));
            self.simulations().for_each(Simulation::drop_head_starts);
        }
        if self.capacity != capacity {
            self.capacity = capacity;
            self.simulations().for_each(|simulation| simulation.resize(capacity));
        }
    }

    /// Records an event. Takes O(log n) for a sampled block, and negligible time otherwise.
    pub fn record(&mut self, event: AccessEvent) {
        let earned_bytes = READ_OVERHEAD_BYTES + event.read_bytes;
        self.earned_bytes += earned_bytes;
        self.budget_bytes = (self.budget_bytes + earned_bytes).min(FREE_SIMULATIONS * SIMULATION_COST_BYTES);
        let earlier = self.recent.iter().rposition(|earlier| earlier.event.block == event.block);
        let earlier_read = earlier.filter(|index| event.what.is_read() && self.recent[*index].event.what.is_read());
        self.counts[0].read_bytes += event.read_bytes;
        self.counts[0].missed_bytes += event.missed_bytes;
        if let Some(index) = earlier_read {
            return self.recent[index].merge(&event);
        }
        if let Some(completed) = earlier.and_then(|index| self.recent.remove(index)) {
            self.simulate(&completed);
        }
        match event.what {
            AccessKind::Freed => {
                let caches = self.simulations().flat_map(|simulation| &mut simulation.caches);
                return caches.for_each(|cache| cache.remove(event.block));
            }
            // Shadow caches fetch on demand, which takes as many bytes.
            AccessKind::Warmed => return,
            AccessKind::Found | AccessKind::Missed | AccessKind::Written | AccessKind::Loaded => {}
        }
        self.recent.push_back(Access::new(event));
        while self.recent.len() as u64 > 1 + merge_distance(self.estimated_blocks())
            && let Some(completed) = self.recent.pop_front()
        {
            self.simulate(&completed);
        }
    }

    pub fn estimates(&self) -> HitRatioEstimates {
        let sum = |field: &dyn Fn(&Counts) -> u64| self.counts.iter().map(field).sum::<u64>();
        let reads = sum(&|counts| counts.reads);
        let read_bytes = sum(&|counts| counts.read_bytes);
        let missed_bytes = sum(&|counts| counts.missed_bytes);
        let sampled_missed_bytes = sum(&|counts| counts.sampled_missed_bytes);
        let configurations = self.simulation.caches.iter().map(|cache| cache.configuration).enumerate();
        let estimates = configurations.filter(|(_, it)| it.mode.is_none()).map(|(index, configuration)| {
            // Real misses are spread over many rarely read blocks, so the sample represents them well, and the fraction
            // of them that a shadow cache avoids is extrapolated to all real misses. Real hits can be dominated by a few
            // blocks that may or may not be sampled, so for those only the shadow cache's weighted misses are counted.
            let avoided_bytes = sampled_missed_bytes - sum(&|counts| counts.shadows[index].shared_bytes);
            let gained_bytes = scale(missed_bytes, avoided_bytes, sampled_missed_bytes);
            let lost_bytes = sum(&|counts| counts.shadows[index].own_bytes);
            let hit_bytes = (read_bytes - missed_bytes + gained_bytes).saturating_sub(lost_bytes);
            let Configuration { eviction, capacity_percent, .. } = configuration;
            let requests = sum(&|counts| counts.shadows[index].requests);
            Estimate { eviction, capacity_percent, hits: scale(reads, hit_bytes, read_bytes), hit_bytes, requests }
        });
        let hit_bytes = read_bytes - missed_bytes;
        HitRatioEstimates {
            capacity_bytes: self.capacity.capacity_bytes,
            fills_up: matches!(self.capacity.watermarks, Watermarks::FULL | Watermarks::NARROW),
            reads,
            hits: scale(reads, hit_bytes, read_bytes),
            read_bytes,
            hit_bytes,
            choice: (self.simulation.caches[0].configuration.eviction == Eviction::Adaptive).then_some(self.choice),
            sampled: sum(&|counts| counts.sampled_reads),
            estimates: estimates.collect(),
        }
    }

    fn simulations(&mut self) -> impl Iterator<Item = &mut Simulation> {
        std::iter::once(&mut self.simulation).chain(&mut self.wider)
    }

    /// Estimates the number of blocks in the real cache.
    fn estimated_blocks(&self) -> usize {
        self.simulation.caches[0].block_count()
            * usize::try_from(self.simulation.sample.inverse_rate()).expect("usize has 64 bits")
    }

    /// Counts a sampled read with its outcome in each shadow cache.
    fn count_sampled(&mut self, access: &Access, outcomes: &[Outcome]) {
        let read = &access.event;
        let weight = self.simulation.sample.inverse_rate();
        let counts = &mut self.counts[0];
        counts.sampled_reads += 1;
        counts.sampled_missed_bytes += weight * read.missed_bytes;
        for (misses, outcome) in counts.shadows.iter_mut().zip(outcomes) {
            misses.shared_bytes += weight * read.missed_bytes.min(outcome.missed_bytes);
            misses.own_bytes += weight * outcome.missed_bytes.saturating_sub(read.missed_bytes);
            misses.requests += weight * access.requests(outcome.fetched_bytes);
        }
        let by_mode = outcomes.last_chunk().expect("the last shadow caches run the modes");
        let capacity_bytes = self.capacity.capacity_bytes.saturating_sub(self.capacity.kept_bytes);
        self.choice.record(weight * read.read_bytes, by_mode.map(|it| weight * it.missed_bytes), capacity_bytes);
    }

    /// Feeds a completed access to the shadow caches.
    fn simulate(&mut self, access: &Access) {
        let mode = self.mode();
        let outcomes = self.simulation.access(access, self.capacity, mode);
        let is_sampled = outcomes.is_some();
        self.counts[0].reads += u64::from(access.event.what.is_read());
        if let Some(outcomes) = outcomes.filter(|_| access.event.what.is_read()) {
            self.count_sampled(access, &outcomes);
        }
        let is_sampled_by_wider = self.wider.as_mut().and_then(|it| it.access(access, self.capacity, mode)).is_some();
        if is_sampled || is_sampled_by_wider {
            self.budget_bytes = self
                .budget_bytes
                .saturating_sub(SIMULATION_COST_BYTES * (u64::from(is_sampled) + u64::from(is_sampled_by_wider)));
            while (self.budget_bytes == 0 && !self.simulation.has_fewer_blocks_than(2 * MIN_SAMPLED_BLOCKS))
                || self.simulations().map(|simulation| simulation.block_count()).sum::<usize>() > MAX_SHADOW_BLOCKS
            {
                self.reduce_sampling();
            }
        }
        let window =
            MIN_WINDOW_READS.max(WINDOW_FACTOR * u64::try_from(self.estimated_blocks()).expect("usize fits in u64"));
        if self.counts[0].reads >= window {
            self.end_window();
        }
    }

    /// Starts a new window, and switches to the wider sample if one has been warming up.
    fn end_window(&mut self) {
        self.counts.swap(0, 1);
        self.counts[0] = Counts::new(&self.simulation);
        if let Some(wider) = self.wider.take() {
            self.simulation = wider;
        }
        self.simulation.sample.end_window();
        self.simulation.resize(self.capacity);
        let earned_bytes = std::mem::take(&mut self.earned_bytes);
        let sampled_accesses = std::mem::take(&mut self.simulation.sampled_accesses);
        let block_count = u64::try_from(self.simulation.block_count()).expect("usize fits in u64");
        let has_headroom = block_count * WIDEN_HEADROOM <= u64::try_from(MAX_SHADOW_BLOCKS).expect("usize fits in u64");
        let is_affordable = sampled_accesses * SIMULATION_COST_BYTES * WIDEN_HEADROOM <= earned_bytes;
        if has_headroom && (is_affordable || self.simulation.has_fewer_blocks_than(MIN_SAMPLED_BLOCKS)) {
            self.wider = self.simulation.wider(self.capacity);
        }
    }

    /// Reduces the cost of simulation: drops the wider sample if there is one, and otherwise halves the current sample.
    fn reduce_sampling(&mut self) {
        self.budget_bytes = FREE_SIMULATIONS * SIMULATION_COST_BYTES;
        if self.wider.take().is_none() {
            self.simulation.halve_sample_rate(self.capacity);
        }
    }
}

/// The shadow caches of all candidate configurations, driven by one sample of the blocks.
struct Simulation {
    sample: Sample,
    caches: Vec<ShadowCache>,
    /// Accesses to sampled blocks in the current window.
    sampled_accesses: u64,
}

impl Simulation {
    fn new(sample: Sample, configurations: impl Iterator<Item = Configuration>, capacity: CacheCapacity) -> Simulation {
        let caches =
            configurations.map(|it| ShadowCache::new(it, capacity.capacity_bytes / sample.inverse_rate())).collect();
        let mut simulation = Simulation { sample, caches, sampled_accesses: 0 };
        simulation.resize(capacity);
        simulation
    }

    /// Returns the same caches, empty, with twice the sampling rate. Returns `None` if every block is sampled already.
    fn wider(&self, capacity: CacheCapacity) -> Option<Simulation> {
        let configurations = self.caches.iter().map(|cache| cache.configuration);
        Some(Simulation::new(self.sample.wider()?, configurations, capacity))
    }

    /// Drops the blocks that only the larger caches have kept. An enlarged real cache must fetch those once, which does
    /// not show that it is still too small.
    fn drop_head_starts(&mut self) {
        let (current, others) = self.caches.split_first_mut().expect("the first cache stands for the real one");
        for larger in others.iter_mut().filter(|cache| cache.configuration.capacity_percent > 100) {
            larger.keep_only_blocks_of(current);
        }
    }

    /// Returns the number of blocks in all shadow caches.
    fn block_count(&self) -> usize {
        self.caches.iter().map(ShadowCache::block_count).sum()
    }

    /// Returns whether the real cache is filling up, and fewer than `blocks` of its blocks are sampled.
    fn has_fewer_blocks_than(&self, blocks: usize) -> bool {
        self.caches[0].is_half_full() && self.caches[0].block_count() < blocks
    }

    /// Records an access. If the block is sampled, returns its outcome in each shadow cache.
    fn access(&mut self, access: &Access, capacity: CacheCapacity, mode: Mode) -> Option<Vec<Outcome>> {
        let Access { event, pieces, .. } = access;
        self.sample.record(event.block, event.bytes);
        if !self.sample.contains(event.block) {
            return None;
        }
        self.sampled_accesses += 1;
        if self.sample.is_first_window() {
            self.resize(capacity);
        }
        Some(self.caches.iter_mut().map(|cache| cache.access(event, pieces.as_ref(), mode)).collect())
    }

    /// Halves the sampling rate.
    fn halve_sample_rate(&mut self, capacity: CacheCapacity) {
        self.sample.halve_sample_rate();
        self.caches.iter_mut().for_each(|cache| cache.halve_sample_rate(&self.sample));
        self.resize(capacity);
    }

    /// Scales each shadow cache's capacity and watermarks to the sample.
    fn resize(&mut self, capacity: CacheCapacity) {
        self.caches.iter_mut().for_each(|cache| cache.resize(capacity, &self.sample));
    }
}
