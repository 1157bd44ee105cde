//! Remembers when evicted blocks were last read, in eight bytes for each.
//!
//! A block is known by a 32-bit hash. A collision makes a new block look like a returning one, which costs at most one
//! more fetch.

use crate::advisor::hash;
use crate::dense_map::DenseMap;
use types::BlockId;

/// Entries for each cached block.
const ENTRIES_PER_BLOCK: usize = 8;
const ENTRIES_MIN: usize = 1_024;
/// A full history drops the oldest of this many neighbouring entries, which are a random sample.
const SAMPLE_ENTRIES: usize = 16;
/// One block in this many is remembered [`LONG_LIFE_FACTOR`] times as long. Those blocks can fill the cache if the data
/// set is too large for the history.
const LONG_LIVED_DIVISOR: u32 = 8;
const LONG_LIFE_FACTOR: u32 = 3;
/// The time in which clients read the cache's capacity has about this many ticks.
const TICKS_PER_CAPACITY: u64 = 1 << 14;

pub(crate) struct History {
    pub tick_bytes: u64,
    /// The tick of each hash. Ticks wrap around.
    pub ticks: DenseMap<u32, u32>,
}

impl History {
    pub fn new(capacity_bytes: u64) -> History {
        History { tick_bytes: (capacity_bytes / TICKS_PER_CAPACITY).next_power_of_two(), ticks: DenseMap::default() }
    }

    /// Records that `block` was last read at `time`. `blocks` is the number of cached blocks.
    pub fn insert(&mut self, block: BlockId, time: u64, now: u64, blocks: usize) {
        let key = key_of(block);
        let now = self.tick_at(now);
        let excess = (self.ticks.len() + 1).saturating_sub(ENTRIES_MIN.max(ENTRIES_PER_BLOCK * blocks));
        // Dropping a second entry lets the history shrink with the number of blocks.
        for _ in 0..excess.min(2) {
            let sample = self.ticks.range(key..).chain(self.ticks.iter()).take(SAMPLE_ENTRIES);
            let oldest = sample.max_by_key(|(key, tick)| now.wrapping_sub(**tick) / life_factor(**key));
            if let Some((&oldest, _)) = oldest {
                self.ticks.remove(&oldest);
            }
        }
        self.ticks.insert(key, self.tick_at(time));
    }

    /// Returns the time since the last read of an evicted block.
    pub fn gap(&self, block: BlockId, now: u64) -> Option<u64> {
        let tick = self.ticks.get(&key_of(block))?;
        Some(u64::from(self.tick_at(now).wrapping_sub(*tick)).saturating_mul(self.tick_bytes).min(now))
    }

    pub fn forget(&mut self, block: BlockId) {
        self.ticks.remove(&key_of(block));
    }

    fn tick_at(&self, time: u64) -> u32 {
        (time / self.tick_bytes) as u32
    }
}

/// Takes the high bits of the hash, because the advisor samples by the low ones.
fn key_of(block: BlockId) -> u32 {
    (hash(block) >> u32::BITS) as u32
}

fn life_factor(key: u32) -> u32 {
    if key.is_multiple_of(LONG_LIVED_DIVISOR) { LONG_LIFE_FACTOR } else { 1 }
}

#[cfg(test)]
mod tests {
    use super::*;
    use types::ContainerId;

    #[test]
    fn history_is_bounded_and_keeps_the_recent_evictions() {
        let block = |number| ContainerId(number).block(0).expect("a small index");
        let mut history = History::new(1_000);
        for time in 1..=50_000 {
            history.insert(block(time), time, time, 1_000);
        }
        assert_eq!(history.ticks.len(), 8_000);
        let remembered = (0..4_000).filter(|gap| history.gap(block(50_000 - gap), 50_000) == Some(*gap)).count();
        assert!(remembered >= 3_980, "{remembered} of the last 4,000");
    }
}
