//! Random eviction, the benchmark baseline defined in design/metastore.md.
//!
//! This policy is not meant for production: each eviction walks half of the segment's chained hash table on average.

use super::{Policy, slot_index};
use types::SeededRng;

/// Marks the end of a chain.
const NONE: u32 = u32::MAX;
const BUCKETS_MIN: usize = 16;

/// Evicts a uniformly random entry, which it reaches by walking from the first bucket. An eviction is linear in the
/// size of the segment. All other operations are O(1).
pub struct Random {
    /// The first slot of each bucket's chain. The length is a power of two.
    buckets: Vec<u32>,
    links: Vec<Link>,
    entries: usize,
    rng: SeededRng,
}

#[derive(Clone, Copy)]
struct Link {
    next: u32,
    hash: u64,
}

impl Random {
    pub fn new(seed: u64) -> Random {
        Random { buckets: vec![NONE; BUCKETS_MIN], links: Vec::new(), entries: 0, rng: SeededRng::new(seed) }
    }

    fn bucket(&self, hash: u64) -> usize {
        usize::try_from(hash & 0xFFFF_FFFF).expect("a u32 fits in usize") & (self.buckets.len() - 1)
    }

    fn push(&mut self, slot: u32, hash: u64) {
        let bucket = self.bucket(hash);
        self.links[slot_index(slot)] = Link { next: self.buckets[bucket], hash };
        self.buckets[bucket] = slot;
    }

    fn grow(&mut self) {
        let buckets = vec![NONE; self.buckets.len() * 2];
        for first in std::mem::replace(&mut self.buckets, buckets) {
            let mut slot = first;
            while slot != NONE {
                let Link { next, hash } = self.links[slot_index(slot)];
                self.push(slot, hash);
                slot = next;
            }
        }
    }
}

impl Policy for Random {
    fn inserted(&mut self, slot: u32, hash: u64) {
        if self.links.len() <= slot_index(slot) {
            self.links.resize(slot_index(slot) + 1, Link { next: NONE, hash: 0 });
        }
        self.push(slot, hash);
        self.entries += 1;
        if self.entries > self.buckets.len() / 4 * 3 {
            self.grow();
        }
    }

    fn touched(&mut self, _slot: u32) {}

    fn removed(&mut self, slot: u32) {
        let bucket = self.bucket(self.links[slot_index(slot)].hash);
        let mut previous = NONE;
        let mut current = self.buckets[bucket];
        while current != slot {
            (previous, current) = (current, self.links[slot_index(current)].next);
        }
        let next = self.links[slot_index(slot)].next;
        if previous == NONE {
            self.buckets[bucket] = next;
        } else {
            self.links[slot_index(previous)].next = next;
        }
        self.entries -= 1;
    }

    fn evict(&mut self) -> Option<u32> {
        if self.entries == 0 {
            return None;
        }
        let mut to_skip = self.rng.index(self.entries);
        for bucket in 0..self.buckets.len() {
            let mut slot = self.buckets[bucket];
            while slot != NONE {
                if to_skip == 0 {
                    self.removed(slot);
                    return Some(slot);
                }
                to_skip -= 1;
                slot = self.links[slot_index(slot)].next;
            }
        }
        unreachable!("the random index is below the number of entries, and every entry is in a chain")
    }
}
