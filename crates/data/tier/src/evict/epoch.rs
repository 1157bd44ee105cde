//! Epoch eviction: fills the cache, then keeps its contents.
//!
//! Suits a data set that is read repeatedly in shuffled order. If half of it fits, keeping the same half gives a 50%
//! hit ratio, whereas LRU tends to evict blocks just before they are needed.

use super::clock::{AccessClock, merge_distance};
use super::order::Order;
use super::policy::{Policy, RemovalCause};
use super::reuse::ReuseDistance;
use crate::dense_map::DenseMap;
use std::collections::VecDeque;
use types::BlockId;

/// A block that was not accessed for this many epochs belongs to another data set. With shuffling, a block of the
/// current data set can go unread for two.
const STALE_EPOCHS: u64 = 3;
/// Number of recently evicted blocks to remember, so that reading their next piece does not count as a new access.
const MAX_RECENTLY_EVICTED: usize = 64;
/// The workload counts as piecewise if there is more than one merged read per this many counted accesses.
const PIECEWISE_RATIO: u64 = 4;
/// The counts of accesses and merged reads are halved after this many accesses, so they reflect recent reads.
const PIECEWISE_WINDOW: u64 = 256;

/// Evicts stale blocks (those of another data set) in LRU order, and then the most recently added blocks. If blocks are
/// read piecewise, those that are currently being read are evicted last.
#[derive(Default)]
pub(super) struct Epoch {
    blocks: DenseMap<BlockId, BlockState>,
    by_arrival: Order<u64>,
    by_access: Order<u64>,
    clock: AccessClock,
    arrivals: u64,
    reuse: ReuseDistance,
    /// Blocks whose last access precedes this [`AccessClock`] value are stale.
    stale_before: u64,
    /// Recently evicted blocks with their last access.
    recently_evicted: VecDeque<(BlockId, u64)>,
    /// Recent accesses that counted.
    counted_reads: u64,
    /// Recent reads that were merged into an earlier access.
    merged_reads: u64,
}

/// The policy's state for a cached block.
#[derive(Clone, Copy)]
struct BlockState {
    arrival: u64,
    /// The last access that counted.
    last_access: u64,
}

impl Epoch {
    pub fn new(clock: AccessClock) -> Epoch {
        Epoch { clock, ..Epoch::default() }
    }

    /// Returns the clock value after which an accessed block is considered to be still being read.
    fn read_since(&self) -> u64 {
        let is_piecewise = self.merged_reads > self.counted_reads / PIECEWISE_RATIO;
        if is_piecewise { self.clock.now().saturating_sub(merge_distance(self.blocks.len())) } else { self.clock.now() }
    }
}

impl Policy for Epoch {
    fn mark_evictable(&mut self, block: BlockId, _bytes: u64, _last_access: u64) {
        let state = self.blocks.get(&block).copied();
        let previous = state.map(|state| state.last_access).or_else(|| {
            let index = self.recently_evicted.iter().position(|(evicted, _)| *evicted == block)?;
            self.recently_evicted.remove(index).map(|(_, last_access)| last_access)
        });
        let counted = self.clock.count(previous, self.blocks.len());
        match counted {
            Some(_) => self.counted_reads += 1,
            None => self.merged_reads += 1,
        }
        if self.counted_reads > PIECEWISE_WINDOW {
            (self.counted_reads, self.merged_reads) = (self.counted_reads / 2, self.merged_reads / 2);
        }
        if let Some(now) = counted {
            self.reuse.record(block, now, self.blocks.len());
            self.stale_before =
                self.reuse.mean().map_or(0, |epoch_length| now.saturating_sub(STALE_EPOCHS * epoch_length));
        }
        let last_access = counted.or(previous).expect("the first access to a block always counts");
        let arrival = state.map_or_else(
            || {
                self.arrivals += 1;
                self.arrivals
            },
            |state| state.arrival,
        );
        let state = BlockState { arrival, last_access };
        self.blocks.insert(block, state);
        self.by_arrival.insert(block, state.arrival);
        self.by_access.insert(block, state.last_access);
    }

    fn mark_unevictable(&mut self, block: BlockId) {
        self.by_arrival.remove(block);
        self.by_access.remove(block);
    }

    fn remove(&mut self, block: BlockId, cause: RemovalCause) {
        let (Some(state), RemovalCause::Evicted) = (self.blocks.remove(&block), cause) else { return };
        if self.recently_evicted.len() == MAX_RECENTLY_EVICTED {
            self.recently_evicted.pop_front();
        }
        self.recently_evicted.push_back((block, state.last_access));
    }

    fn victims(&self) -> Box<dyn Iterator<Item = BlockId> + '_> {
        let stale = self.by_access.range(0, self.stale_before).map(|(_, block)| block);
        let read_since = self.read_since();
        let newest = |is_being_read: bool| {
            let newest = self.by_arrival.iter().rev().map(|(_, block)| block);
            newest.filter(move |block| {
                let last_access = self.blocks[block].last_access;
                last_access >= self.stale_before && (last_access > read_since) == is_being_read
            })
        };
        Box::new(stale.chain(newest(false)).chain(newest(true)))
    }

    fn hottest(&self) -> Box<dyn Iterator<Item = BlockId> + '_> {
        Box::new(self.by_access.iter().rev().map(|(_, block)| block))
    }

    fn len(&self) -> usize {
        self.by_arrival.len()
    }

    fn halve_sample_rate(&mut self) {
        self.clock.halve_sample_rate();
    }
}
