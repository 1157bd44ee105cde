//! Tracks the reuse distance of blocks, whether or not they stayed cached.

use super::order::Order;
use types::BlockId;

/// Number of blocks whose last access a tracker remembers.
const MAX_TRACKED_BLOCKS: usize = 4_096;
/// The sampled tracker must cover data sets of this many times the cached blocks. Its sampling rate drops accordingly.
const RANGE_FACTOR: usize = 32;
/// Approximate number of reuses that the moving average covers.
const AVERAGE_WINDOW: u64 = 64;
/// Minimum number of reuses for an average, because the first few may be immediate rereads.
const MIN_REUSES: u64 = 8;

/// The fraction of accesses that must be reuses for the unsampled tracker to be trusted. It sees every reuse of a small
/// working set, however many blocks are cached, but misses the long distances of a larger one.
const MIN_REUSE_FRACTION: (u64, u64) = (7, 8);

#[derive(Default)]
pub(super) struct ReuseDistance {
    /// Tracks a sample of the blocks, with the range set by [`RANGE_FACTOR`].
    sampled: Tracker,
    /// Tracks all blocks, but only their recent accesses.
    recent: Tracker,
}

/// The last accesses of up to [`MAX_TRACKED_BLOCKS`] blocks, and their average reuse distance.
#[derive(Default)]
struct Tracker {
    last_access: Order<u64>,
    /// Moving sum of up to [`AVERAGE_WINDOW`] reuse distances.
    sum: u64,
    count: u64,
    /// Number of recent accesses, at most [`MAX_TRACKED_BLOCKS`].
    accesses: u64,
    /// Number of those accesses that were reuses.
    reuses: u64,
}

impl ReuseDistance {
    /// Records access number `now` to `block`. `blocks` is the number of cached blocks.
    pub fn record(&mut self, block: BlockId, now: u64, blocks: usize) {
        let sample_shift = (RANGE_FACTOR * blocks).div_ceil(MAX_TRACKED_BLOCKS).max(1).next_power_of_two().ilog2();
        if sample_shift > 0 {
            self.recent.record(block, now);
        } else if self.recent.accesses > 0 {
            self.recent = Tracker::default();
        }
        // Sample by the high bits, to stay independent of the advisor, which samples by the low bits of another hash.
        let mixed = block.to_wire().cast_unsigned().wrapping_mul(0xC2B2_AE3D_27D4_EB4F);
        if (mixed ^ (mixed >> 29)).wrapping_mul(0x9E37_79B9_7F4A_7C15).leading_zeros() >= sample_shift {
            self.sampled.record(block, now);
        }
    }

    /// Returns the average reuse distance in accesses, or `None` if there were too few reuses.
    pub fn mean(&self) -> Option<u64> {
        let (numerator, denominator) = MIN_REUSE_FRACTION;
        let is_small_working_set = self.recent.accesses * numerator <= self.recent.reuses * denominator;
        self.recent.mean().filter(|_| is_small_working_set).or_else(|| self.sampled.mean())
    }
}

impl Tracker {
    fn record(&mut self, block: BlockId, now: u64) {
        if self.accesses == u64::try_from(MAX_TRACKED_BLOCKS).expect("the limit fits in u64") {
            (self.accesses, self.reuses) = (self.accesses / 2, self.reuses / 2);
        }
        self.accesses += 1;
        if let Some(previous) = self.last_access.remove(block) {
            let distance = now - previous;
            if self.count == AVERAGE_WINDOW {
                self.sum -= self.sum / AVERAGE_WINDOW;
            } else {
                self.count += 1;
            }
            self.sum += distance;
            self.reuses += 1;
        }
        self.last_access.insert(block, now);
        if self.last_access.len() > MAX_TRACKED_BLOCKS {
            let oldest = self.last_access.iter().next().map(|(_, block)| block);
            oldest.map(|block| self.last_access.remove(block));
        }
    }

    fn mean(&self) -> Option<u64> {
        (self.count >= MIN_REUSES).then(|| self.sum / self.count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use types::ContainerId;

    fn block(number: u64) -> BlockId {
        ContainerId(1 + number).block(0).expect("a small index")
    }

    #[test]
    fn immediate_rereads_give_no_estimate() {
        let mut reuse = ReuseDistance::default();
        for now in 1..=MIN_REUSES {
            reuse.record(block(0), now, 10);
        }
        assert_eq!(reuse.mean(), None);
    }

    #[test]
    fn reuse_distance_equals_the_data_set_size() {
        for (blocks, data) in [(10, 40), (400, 1_600), (10_000, 300_000)] {
            let mut reuse = ReuseDistance::default();
            for now in 0..data {
                reuse.record(block(now), 1 + now, blocks);
            }
            assert_eq!(reuse.mean(), None);
            for now in data..2 * data {
                reuse.record(block(now - data), 1 + now, blocks);
            }
            assert_eq!(reuse.mean(), Some(data));
            assert!(
                reuse.sampled.last_access.len() <= MAX_TRACKED_BLOCKS
                    && reuse.recent.last_access.len() <= MAX_TRACKED_BLOCKS
            );
        }
    }
    #[test]
    fn small_working_set_is_detected_after_a_large_scan() {
        const SCANNED_BLOCKS: u64 = 100_000;
        let mut reuse = ReuseDistance::default();
        let blocks = usize::try_from(SCANNED_BLOCKS).expect("the count fits in usize");
        for now in 0..SCANNED_BLOCKS {
            reuse.record(block(now), 1 + now, blocks);
        }
        for now in SCANNED_BLOCKS..SCANNED_BLOCKS + 16 * 800 {
            reuse.record(block(SCANNED_BLOCKS + now % 800), 1 + now, blocks);
        }
        assert_eq!(reuse.mean(), Some(800));
    }
}
