//! A shadow cache: a scaled-down simulation of one policy and capacity, which counts the bytes that it would fetch.

use super::CacheCapacity;
use super::sample::Sample;
use crate::access::{AccessEvent, AccessKind};
use crate::evict::{
    AccessClock, Adaptive, Candidate, Candidates, Eviction, Mode, Pool, Rank, RemovalCause, Status, StatusBytes,
};
use crate::presence::Presence;
use std::collections::BTreeMap;
use types::BlockId;

/// The cache that a shadow cache stands for.
#[derive(Clone, Copy)]
pub struct Configuration {
    pub eviction: Eviction,
    /// Capacity in percent of the real capacity.
    pub capacity_percent: u32,
    /// The mode of the adaptive policy, or `None` for the mode that is currently chosen.
    pub mode: Option<Mode>,
}

/// The result of one access to a shadow cache.
#[derive(Clone, Copy)]
pub struct Outcome {
    /// The read bytes that were no hits.
    pub missed_bytes: u64,
    /// The size of the pieces that the cache lacked.
    pub fetched_bytes: u64,
}

pub struct ShadowCache {
    pub configuration: Configuration,
    candidates: Candidates,
    adaptive: Adaptive,
    blocks: BTreeMap<BlockId, ShadowBlock>,
    pool: Pool,
    accesses: u64,
    high_bytes: u64,
    low_bytes: u64,
}

struct ShadowBlock {
    /// The cached pieces, or `None` if the block is whole.
    pieces: Option<Box<Presence>>,
    bytes: u64,
    /// The fetched bytes that no read has been charged for.
    unread_bytes: u64,
    rank: Rank,
}

impl ShadowBlock {
    /// Adds `pieces` of the block of `event`, or all pieces, and returns the bytes that were missing.
    fn fill(&mut self, event: &AccessEvent, pieces: Option<&Presence>) -> u64 {
        let bytes_before = self.bytes;
        match (&mut self.pieces, pieces) {
            (Some(cached), Some(pieces)) => {
                cached.insert_all(pieces);
                self.bytes = cached.resident_bytes();
            }
            (None, Some(_)) => {}
            (_, None) => {
                self.pieces = None;
                self.bytes = self.bytes.max(event.bytes);
            }
        }
        self.bytes - bytes_before
    }
}

impl ShadowCache {
    pub fn new(configuration: Configuration, capacity_bytes: u64) -> ShadowCache {
        ShadowCache {
            configuration,
            candidates: Candidates::new(configuration.eviction, AccessClock::without_merging()),
            adaptive: Adaptive::new(capacity_bytes),
            blocks: BTreeMap::new(),
            pool: Pool { capacity_bytes: 0, bytes: StatusBytes::default() },
            accesses: 0,
            high_bytes: 0,
            low_bytes: 0,
        }
    }

    pub fn block_count(&self) -> usize {
        self.blocks.len()
    }

    pub fn is_half_full(&self) -> bool {
        self.pool.bytes.total() >= self.low_bytes / 2
    }

    /// Scales the capacity and the watermarks to the sample.
    pub fn resize(&mut self, capacity: CacheCapacity, sample: &Sample) {
        let capacity_bytes = capacity.capacity_bytes.saturating_mul(self.configuration.capacity_percent.into()) / 100;
        let scale_down = |bytes: u64| sample.scale_down(bytes.saturating_sub(capacity.kept_bytes));
        self.pool.capacity_bytes = scale_down(capacity_bytes);
        self.high_bytes = scale_down(capacity.watermarks.high.of(capacity_bytes));
        self.low_bytes = scale_down(capacity.watermarks.low.of(capacity_bytes));
    }

    /// Records an access to `pieces` of a block, or to all of it.
    pub fn access(&mut self, event: &AccessEvent, pieces: Option<&Presence>, chosen_mode: Mode) -> Outcome {
        self.adaptive.mode = self.configuration.mode.unwrap_or(chosen_mode);
        let mut block = self.take(event.block).unwrap_or_else(|| ShadowBlock {
            pieces: pieces.and_then(|pieces| Presence::empty(pieces.length())).map(Box::new),
            bytes: 0,
            unread_bytes: 0,
            rank: self.adaptive.next_rank(Status::Unread, 0),
        });
        let added_bytes = block.fill(event, pieces);
        if event.what != AccessKind::Written {
            block.unread_bytes += added_bytes;
        }
        let missed_bytes = block.unread_bytes.min(event.read_bytes);
        block.unread_bytes -= missed_bytes;
        self.evict(self.pool.capacity_bytes.saturating_sub(block.bytes));

        if self.candidates.is_ranked() {
            let event = AccessEvent { bytes: block.bytes, unread_bytes: 0, missed_bytes, ..*event };
            let oldest_age = self.candidates.oldest_age(self.adaptive.ageing(&self.pool));
            block.rank = self.adaptive.record(&event, block.rank, &self.pool, oldest_age);
        }
        self.accesses += 1;
        let ShadowBlock { bytes, rank, .. } = block;
        self.candidates.mark_evictable(Candidate { block: event.block, bytes, last_access: self.accesses, rank });
        self.pool.bytes.add(rank.status, bytes);
        self.blocks.insert(event.block, block);
        if self.pool.bytes.total() > self.high_bytes {
            self.evict(self.low_bytes);
        }
        Outcome { missed_bytes, fetched_bytes: added_bytes }
    }

    /// Evicts until at most `max_bytes` are cached or no victim remains.
    fn evict(&mut self, max_bytes: u64) {
        let mut surplus = self.pool.bytes.total().saturating_sub(max_bytes);
        if surplus == 0 {
            return;
        }
        let mut victims = Vec::new();
        for (_, block) in self.candidates.victims(self.adaptive.rules(&self.pool), |block| self.blocks[&block].bytes) {
            surplus = surplus.saturating_sub(self.blocks[&block].bytes);
            victims.push(block);
            if surplus == 0 {
                break;
            }
        }
        for block in victims {
            let evicted = self.take(block).expect("a victim is cached");
            self.candidates.remove(block, RemovalCause::Evicted);
            self.adaptive.record_eviction(block, evicted.rank, self.blocks.len());
        }
    }

    /// Takes a block out of the totals and the eviction order.
    fn take(&mut self, id: BlockId) -> Option<ShadowBlock> {
        let block = self.blocks.remove(&id)?;
        self.pool.bytes.subtract(block.rank.status, block.bytes);
        self.candidates.mark_unevictable(id, block.rank, block.bytes);
        Some(block)
    }

    pub fn remove(&mut self, block: BlockId) {
        if self.take(block).is_some() {
            self.candidates.remove(block, RemovalCause::Removed);
        }
    }

    pub fn keep_only_blocks_of(&mut self, other: &ShadowCache) {
        let surplus: Vec<_> = self.blocks.keys().copied().filter(|block| !other.blocks.contains_key(block)).collect();
        surplus.into_iter().for_each(|block| self.remove(block));
    }

    pub fn halve_sample_rate(&mut self, sample: &Sample) {
        let unsampled: Vec<_> = self.blocks.keys().copied().filter(|block| !sample.contains(*block)).collect();
        unsampled.into_iter().for_each(|block| self.remove(block));
        match &mut self.candidates {
            Candidates::Fixed(policy) => policy.halve_sample_rate(),
            Candidates::Ranked(queues) => {
                self.adaptive.halve_times();
                for (id, block) in &mut self.blocks {
                    queues.remove(*id, block.rank, block.bytes);
                    block.rank.time /= 2;
                    queues.insert(*id, block.rank, block.bytes);
                }
            }
        }
    }
}
