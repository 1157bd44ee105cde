//! Decides which reads count as an access to a block.

/// Two reads of a block are one access if at most this many accesses to other blocks lie between them.
const MAX_MERGE_DISTANCE: u64 = 64;
/// The merge distance is also capped at the number of cached blocks divided by this number.
const MERGE_DISTANCE_DIVISOR: u64 = 16;

/// Returns the merge distance for a cache of `blocks` blocks.
pub(crate) fn merge_distance(blocks: usize) -> u64 {
    MAX_MERGE_DISTANCE.min(u64::try_from(blocks).unwrap_or(u64::MAX) / MERGE_DISTANCE_DIVISOR)
}

/// A logical clock that numbers accesses and merges closely spaced reads. A block that is read in a hundred consecutive
/// pieces, interleaved with other such readers, counts as accessed once.
#[derive(Default)]
pub(crate) struct AccessClock {
    now: u64,
    merging_disabled: bool,
    /// How often the sampling rate was halved. See [`super::policy::Policy::halve_sample_rate`].
    sample_shift: u32,
}

impl AccessClock {
    /// Creates a clock for a cache whose reads have been merged already.
    pub fn without_merging() -> AccessClock {
        AccessClock { merging_disabled: true, ..AccessClock::default() }
    }

    /// Counts a read of a block whose last counted access was `previous`. Returns the new access number, or `None` if
    /// the read is merged into that access. `blocks` is the number of cached blocks.
    pub fn count(&mut self, previous: Option<u64>, blocks: usize) -> Option<u64> {
        if !self.merging_disabled && previous.is_some_and(|previous| self.now - previous <= merge_distance(blocks)) {
            return None;
        }
        self.now += 1 << self.sample_shift;
        Some(self.now)
    }

    /// Doubles the step of the clock, because it now sees half as many accesses.
    pub fn halve_sample_rate(&mut self) {
        self.sample_shift += 1;
    }

    /// Returns the number of the last access.
    pub fn now(&self) -> u64 {
        self.now
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn interleaved_piecewise_reads_count_as_one_access() {
        let mut clock = AccessClock::default();
        let blocks = 30 * 16;
        let last: Vec<_> = (0..30).map(|_| clock.count(None, blocks)).collect();
        for _ in 0..100 {
            assert!(last.iter().all(|access| clock.count(*access, blocks).is_none()));
        }
        let others = [clock.count(None, blocks), clock.count(None, blocks)];
        assert!(others.iter().all(Option::is_some));
        assert!(clock.count(last[0], blocks).is_some(), "31 other blocks were accessed in between");
        assert_eq!(clock.count(last[2], blocks), None, "only 30 other blocks were accessed in between");
    }

    #[test]
    fn small_cache_merges_only_consecutive_reads() {
        let mut clock = AccessClock::default();
        let first = clock.count(None, 8);
        assert_eq!(clock.count(first, 8), None);
        assert!(clock.count(None, 8).is_some());
        assert!(clock.count(first, 8).is_some());
    }
}
