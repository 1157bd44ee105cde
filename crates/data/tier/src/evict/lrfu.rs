//! LRFU eviction: each access starts with weight 1, which decays with every access to another block.
//!
//! Source: Lee et al., "LRFU: a spectrum of policies that subsumes the least recently used and least frequently used
//! policies", 2001, <https://doi.org/10.1109/TC.2001.970573>

use super::clock::AccessClock;
use super::order::Order;
use super::policy::{Policy, RemovalCause};
use crate::dense_map::DenseMap;
use types::BlockId;

/// Orders blocks by weight. All weights decay at the same rate, so each is stored as a logarithm relative to the start
/// of the clock, and changes only when its block is accessed.
pub(super) struct Lrfu {
    /// The base-2 logarithm of the factor by which weights decay with each access.
    decay: f64,
    blocks: DenseMap<BlockId, BlockState>,
    /// Keyed by the bits of the weight, which sort like the number because weights are not negative. The access number
    /// breaks ties.
    evictable: Order<(u64, u64)>,
    clock: AccessClock,
    /// The logarithmic weight of an access that happens now.
    current_weight: f64,
}

/// The policy's state for a cached block.
#[derive(Clone, Copy)]
struct BlockState {
    weight: f64,
    /// The last access that counted.
    last_access: u64,
}

impl Lrfu {
    /// Creates a policy in which an access weighs `attenuation`^(−`step` × later accesses). With a `step` of 0, only
    /// frequency matters.
    pub fn new(step: f64, attenuation: f64, clock: AccessClock) -> Lrfu {
        let decay = (step * attenuation.log2()).max(0.0);
        Lrfu { decay, blocks: DenseMap::default(), evictable: Order::default(), clock, current_weight: 0.0 }
    }
}

impl Policy for Lrfu {
    fn mark_evictable(&mut self, block: BlockId, _bytes: u64, _last_access: u64) {
        let state = self.blocks.get(&block).copied();
        let counted = self.clock.count(state.map(|state| state.last_access), self.blocks.len()).map(|last_access| {
            self.current_weight += self.decay;
            let decayed = state.map_or(0.0, |state| (state.weight - self.current_weight).exp2());
            BlockState { weight: self.current_weight + (1.0 + decayed).log2(), last_access }
        });
        let state = counted.or(state).expect("the first access to a block always counts");
        self.blocks.insert(block, state);
        self.evictable.insert(block, (state.weight.to_bits(), state.last_access));
    }

    fn mark_unevictable(&mut self, block: BlockId) {
        self.evictable.remove(block);
    }

    fn remove(&mut self, block: BlockId, _cause: RemovalCause) {
        self.blocks.remove(&block);
    }

    fn victims(&self) -> Box<dyn Iterator<Item = BlockId> + '_> {
        Box::new(self.evictable.iter().map(|(_, block)| block))
    }

    fn hottest(&self) -> Box<dyn Iterator<Item = BlockId> + '_> {
        Box::new(self.evictable.iter().rev().map(|(_, block)| block))
    }

    fn len(&self) -> usize {
        self.evictable.len()
    }

    fn halve_sample_rate(&mut self) {
        self.clock.halve_sample_rate();
        self.decay *= 2.0;
    }
}
