//! Eviction order within one directory.

use super::clock::AccessClock;
use super::epoch::Epoch;
use super::lrfu::Lrfu;
use super::lru::Lru;
use super::s3fifo::S3Fifo;
use types::{BlockId, CachePolicy};

/// Orders the evictable blocks of one directory. A policy keeps its state for a block that is temporarily not
/// evictable.
///
/// Every method takes amortised O(log n).
pub trait Policy: Send {
    /// Adds a block to the eviction order after it was written, filled, read or migrated. The block must not be in the
    /// order already. `last_access` is the number of its last access, counted across all directories.
    fn mark_evictable(&mut self, block: BlockId, bytes: u64, last_access: u64);
    /// Takes a block out of the eviction order temporarily.
    fn mark_unevictable(&mut self, block: BlockId);
    /// Drops the state of a block that is no longer cached here. The block must not be in the eviction order.
    fn remove(&mut self, block: BlockId, cause: RemovalCause);
    /// Returns all evictable blocks in eviction order.
    fn victims(&self) -> Box<dyn Iterator<Item = BlockId> + '_>;
    /// Returns all evictable blocks, starting with those most worth keeping.
    fn hottest(&self) -> Box<dyn Iterator<Item = BlockId> + '_>;
    /// Returns the number of evictable blocks.
    fn len(&self) -> usize;
    /// Tells the policy that it now sees only half as many blocks, so that each access represents twice as many.
    fn halve_sample_rate(&mut self) {}
}

/// The reason why a block was removed from a directory.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RemovalCause {
    /// The block was evicted for space and may return.
    Evicted,
    /// The block was freed or is obsolete.
    Removed,
}

/// The eviction policy, set by `goosefs.worker.block.annotator.class`.
#[derive(Clone, Copy, PartialEq, Debug, Default)]
pub enum Eviction {
    /// Adapts to scans, epochs and changing working sets.
    #[default]
    Adaptive,
    /// Evicts the least recently used block first.
    Lru,
    /// Combines recency and frequency: an access weighs `attenuation`^(−`step` × later accesses).
    Lrfu { step: f64, attenuation: f64 },
    /// Confines blocks that were accessed once to a tenth of the capacity. Suits scans mixed with reuse.
    S3Fifo,
    /// Fills the cache, then keeps its contents. Suits data sets that are read in full repeatedly and do not fit.
    Epoch,
}

impl Eviction {
    /// Returns the name used in `goosefs.worker.block.annotator.class`.
    pub fn name(self) -> &'static str {
        if self == Eviction::Adaptive { "AdaptiveAnnotator" } else { self.kind().name() }
    }

    /// Returns the policy without its parameters. Namespaces cannot name the adaptive policy, which counts as LRU here.
    pub fn kind(self) -> CachePolicy {
        match self {
            Eviction::Adaptive | Eviction::Lru => CachePolicy::Lru,
            Eviction::Lrfu { .. } => CachePolicy::Lrfu,
            Eviction::S3Fifo => CachePolicy::S3Fifo,
            Eviction::Epoch => CachePolicy::Epoch,
        }
    }

    /// Creates the policy's state for one directory. The adaptive policy has none, because it spans all directories.
    pub(crate) fn policy(self, clock: AccessClock) -> Option<Box<dyn Policy>> {
        match self {
            Eviction::Adaptive => None,
            Eviction::Lru => Some(Box::new(Lru::default())),
            Eviction::Lrfu { step, attenuation } => Some(Box::new(Lrfu::new(step, attenuation, clock))),
            Eviction::S3Fifo => Some(Box::new(S3Fifo::new(clock))),
            Eviction::Epoch => Some(Box::new(Epoch::new(clock))),
        }
    }
}
