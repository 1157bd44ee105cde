//! S3-FIFO eviction: new entries must be reused in a small queue before they enter the main one.
//!
//! Source: Yang et al., "FIFO queues are all you need for cache eviction", 2023,
//! <https://doi.org/10.1145/3600006.3613147>

use super::rings::Rings;
use super::{Policy, slot_index};
use hashbrown::HashMap;
use std::collections::VecDeque;

const SMALL: usize = 0;
const MAIN: usize = 1;
/// The small queue's target size is `1 / SMALL_SHARE_DIVISOR` of all entries.
const SMALL_SHARE_DIVISOR: usize = 10;
/// The access counter saturates at this value.
const USES_MAX: u8 = 3;
/// Number of accesses in the small queue that promotes an entry to the main queue.
const PROMOTION_USES: u8 = 2;

/// A scan-resistant policy: entries that are used only once pass through a tenth of the capacity. All operations are
/// O(1), amortised for evictions.
#[derive(Default)]
pub struct S3Fifo {
    rings: Rings<2>,
    entries: Vec<Entry>,
    ghosts: Ghosts,
}

#[derive(Clone, Copy, Default)]
struct Entry {
    hash: u32,
    uses: u8,
    is_main: bool,
}

impl Entry {
    fn ring(&self) -> usize {
        if self.is_main { MAIN } else { SMALL }
    }
}

/// The ghost queue: hashes of entries evicted from the small queue, oldest first.
#[derive(Default)]
struct Ghosts {
    /// Maps each hash to the sequence number of its latest insertion.
    sequence_by_hash: HashMap<u32, u32>,
    order: VecDeque<(u32, u32)>,
    last_sequence: u32,
}

impl Ghosts {
    /// Adds a hash, and drops the oldest hashes beyond `capacity`.
    fn insert(&mut self, hash: u32, capacity: usize) {
        self.last_sequence = self.last_sequence.wrapping_add(1);
        self.sequence_by_hash.insert(hash, self.last_sequence);
        self.order.push_back((hash, self.last_sequence));
        while self.order.len() > capacity
            && let Some((hash, sequence)) = self.order.pop_front()
        {
            // Skip a hash that has since been removed or inserted again.
            if self.sequence_by_hash.get(&hash) == Some(&sequence) {
                self.sequence_by_hash.remove(&hash);
            }
        }
    }

    /// Removes a hash, and returns whether it was present.
    fn remove(&mut self, hash: u32) -> bool {
        self.sequence_by_hash.remove(&hash).is_some()
    }
}

impl S3Fifo {
    fn entry(&mut self, slot: u32) -> &mut Entry {
        &mut self.entries[slot_index(slot)]
    }

    /// Evicts from the small queue. Returns `None` if all of its entries were promoted instead.
    fn evict_small(&mut self) -> Option<u32> {
        while let Some(slot) = self.rings.pop_back(SMALL) {
            let entry = self.entry(slot);
            if entry.uses >= PROMOTION_USES {
                (entry.uses, entry.is_main) = (0, true);
                self.rings.push_front(MAIN, slot);
                continue;
            }
            let hash = entry.hash;
            self.ghosts.insert(hash, self.rings.len(MAIN));
            return Some(slot);
        }
        None
    }

    fn evict_main(&mut self) -> Option<u32> {
        while let Some(slot) = self.rings.pop_back(MAIN) {
            let entry = self.entry(slot);
            if entry.uses == 0 {
                return Some(slot);
            }
            entry.uses -= 1;
            self.rings.push_front(MAIN, slot);
        }
        None
    }
}

impl Policy for S3Fifo {
    fn inserted(&mut self, slot: u32, hash: u64) {
        let needed = slot_index(slot) + 1;
        if self.entries.len() < needed {
            self.entries.resize(needed, Entry::default());
        }
        let hash = u32::try_from(hash >> 32).expect("the upper half of a u64 fits in u32");
        let is_main = self.ghosts.remove(hash);
        *self.entry(slot) = Entry { hash, uses: 0, is_main };
        self.rings.push_front(if is_main { MAIN } else { SMALL }, slot);
    }

    fn touched(&mut self, slot: u32) {
        let entry = self.entry(slot);
        entry.uses = USES_MAX.min(entry.uses + 1);
    }

    fn removed(&mut self, slot: u32) {
        let ring = self.entry(slot).ring();
        self.rings.remove(ring, slot);
    }

    fn evict(&mut self) -> Option<u32> {
        let (small, main) = (self.rings.len(SMALL), self.rings.len(MAIN));
        let from_small = if small * SMALL_SHARE_DIVISOR > small + main { self.evict_small() } else { None };
        from_small.or_else(|| self.evict_main()).or_else(|| self.evict_small())
    }
}
