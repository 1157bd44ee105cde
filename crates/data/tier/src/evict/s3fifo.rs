//! S3-FIFO eviction. New blocks must be reused in a queue with 10% of the capacity before they enter the main queue,
//! which makes the policy scan-resistant.
//!
//! Source: Yang et al., "FIFO queues are all you need for cache eviction", 2023,
//! <https://doi.org/10.1145/3600006.3613147>

use super::clock::AccessClock;
use super::ghosts::Ghosts;
use super::order::Order;
use super::policy::{Policy, RemovalCause};
use crate::dense_map::DenseMap;
use types::BlockId;

/// The small queue gets the capacity divided by this number.
const SMALL_QUEUE_DIVISOR: u64 = 10;
/// Upper limit of a block's frequency counter.
const MAX_FREQUENCY: u8 = 3;
/// Minimum number of ghost entries for blocks evicted from the small queue. The usual number is that of the cached
/// blocks.
const MIN_GHOSTS: usize = 128;
/// Maximum number of blocks per frequency that one eviction requeues. Later evictions requeue the rest.
pub(super) const REQUEUED_MAX: usize = 64;

/// The small queue, the main queue and the ghost entries.
///
/// Prefers the same victims as the paper but acts at different times: an access moves a block out of the small queue
/// immediately, and blocks that a main-queue eviction skipped are requeued when the eviction is applied.
#[derive(Default)]
pub(super) struct S3Fifo {
    blocks: DenseMap<BlockId, BlockState>,
    /// Ordered by insertion.
    small: Order<u64>,
    small_bytes: u64,
    /// Ordered by frequency, then by insertion.
    main: Order<(u8, u64)>,
    main_bytes: u64,
    ghosts: Ghosts,
    clock: AccessClock,
    last_sequence: u64,
}

/// The policy's state for a cached block.
#[derive(Clone, Copy)]
struct BlockState {
    position: QueuePosition,
    last_access: u64,
    bytes: u64,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum QueuePosition {
    Small(u64),
    Main(u8, u64),
}

impl S3Fifo {
    pub fn new(clock: AccessClock) -> S3Fifo {
        S3Fifo { clock, ..S3Fifo::default() }
    }

    fn next_sequence(&mut self) -> u64 {
        self.last_sequence += 1;
        self.last_sequence
    }

    /// Requeues the blocks that the eviction of a main-queue block with this `frequency` and `sequence` skipped. Each
    /// has its frequency decremented and moves to the back.
    fn requeue_skipped(&mut self, frequency: u8, sequence: u64) {
        let skipped = (frequency + 1..=MAX_FREQUENCY)
            .flat_map(|higher| self.main.range((higher, 0), (higher, sequence)).take(REQUEUED_MAX));
        let mut skipped: Vec<_> = skipped.collect();
        skipped.sort_unstable_by_key(|((_, sequence), _)| *sequence);
        for ((frequency, _), block) in skipped {
            self.main.remove(block);
            let sequence = self.next_sequence();
            self.main.insert(block, (frequency - 1, sequence));
            let state = self.blocks.get_mut(&block).expect("a queued block has a state");
            state.position = QueuePosition::Main(frequency - 1, sequence);
        }
    }
}

impl Policy for S3Fifo {
    fn mark_evictable(&mut self, block: BlockId, bytes: u64, _last_access: u64) {
        let state = self.blocks.get(&block).copied();
        let counted = self.clock.count(state.map(|state| state.last_access), self.blocks.len());
        let position = match state.map(|state| state.position) {
            None if self.ghosts.remove(block) => QueuePosition::Main(0, self.next_sequence()),
            None => QueuePosition::Small(self.next_sequence()),
            Some(position) if counted.is_none() => position,
            Some(QueuePosition::Small(_)) => QueuePosition::Main(0, self.next_sequence()),
            Some(QueuePosition::Main(frequency, sequence)) => {
                QueuePosition::Main(MAX_FREQUENCY.min(frequency + 1), sequence)
            }
        };
        let last_access =
            counted.or(state.map(|state| state.last_access)).expect("the first access to a block always counts");
        self.blocks.insert(block, BlockState { position, last_access, bytes });
        match position {
            QueuePosition::Small(sequence) => {
                self.small.insert(block, sequence);
                self.small_bytes += bytes;
            }
            QueuePosition::Main(frequency, sequence) => {
                self.main.insert(block, (frequency, sequence));
                self.main_bytes += bytes;
            }
        }
    }

    fn mark_unevictable(&mut self, block: BlockId) {
        let bytes = self.blocks.get(&block).map_or(0, |state| state.bytes);
        if self.small.remove(block).is_some() {
            self.small_bytes -= bytes;
        } else if self.main.remove(block).is_some() {
            self.main_bytes -= bytes;
        }
    }

    fn remove(&mut self, block: BlockId, cause: RemovalCause) {
        let (Some(state), RemovalCause::Evicted) = (self.blocks.remove(&block), cause) else { return };
        match state.position {
            QueuePosition::Small(_) => self.ghosts.insert(block, self.blocks.len().max(MIN_GHOSTS)),
            QueuePosition::Main(frequency, sequence) => self.requeue_skipped(frequency, sequence),
        }
    }

    fn victims(&self) -> Box<dyn Iterator<Item = BlockId> + '_> {
        let (mut small, mut main) = (self.small.iter().peekable(), self.main.iter().peekable());
        let (mut small_bytes, mut remaining_bytes) = (self.small_bytes, self.small_bytes + self.main_bytes);
        Box::new(std::iter::from_fn(move || {
            let is_small = main.peek().is_none() || small_bytes.saturating_mul(SMALL_QUEUE_DIVISOR) > remaining_bytes;
            let from_small = if is_small { small.next() } else { None };
            let block = match from_small {
                Some((_, block)) => {
                    small_bytes -= self.blocks[&block].bytes;
                    block
                }
                None => main.next()?.1,
            };
            remaining_bytes -= self.blocks[&block].bytes;
            Some(block)
        }))
    }

    fn hottest(&self) -> Box<dyn Iterator<Item = BlockId> + '_> {
        Box::new(self.main.iter().rev().map(|(_, block)| block).chain(self.small.iter().rev().map(|(_, block)| block)))
    }

    fn len(&self) -> usize {
        self.small.len() + self.main.len()
    }
}
