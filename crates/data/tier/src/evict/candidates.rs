//! A set of evictable blocks under one policy.

use super::adaptive::{Ageing, Queues, Rank, Rules, Urgency};
use super::clock::AccessClock;
use super::policy::{Eviction, Policy, RemovalCause};
use types::BlockId;

/// The facts by which the policies order a block.
#[derive(Clone, Copy)]
pub(crate) struct Candidate {
    pub block: BlockId,
    pub bytes: u64,
    pub last_access: u64,
    pub rank: Rank,
}

pub(crate) enum Candidates {
    /// Sorts by the ranks that the adaptive policy gives to the blocks of all directories.
    Ranked(Box<Queues>),
    /// Has a policy with its own state.
    Fixed(Box<dyn Policy>),
}

impl Candidates {
    pub fn new(eviction: Eviction, clock: AccessClock) -> Candidates {
        eviction.policy(clock).map_or_else(|| Candidates::Ranked(Box::default()), Candidates::Fixed)
    }

    /// See [`Policy::mark_evictable`].
    pub fn mark_evictable(&mut self, Candidate { block, bytes, last_access, rank }: Candidate) {
        match self {
            Candidates::Ranked(queues) => queues.insert(block, rank, bytes),
            Candidates::Fixed(policy) => policy.mark_evictable(block, bytes, last_access),
        }
    }

    pub fn mark_unevictable(&mut self, block: BlockId, rank: Rank, bytes: u64) {
        match self {
            Candidates::Ranked(queues) => queues.remove(block, rank, bytes),
            Candidates::Fixed(policy) => policy.mark_unevictable(block),
        }
    }

    /// See [`Policy::remove`].
    pub fn remove(&mut self, block: BlockId, cause: RemovalCause) {
        if let Candidates::Fixed(policy) = self {
            policy.remove(block, cause);
        }
    }

    /// Returns all blocks in eviction order. `bytes` returns the size of a block.
    pub fn victims<'a>(
        &'a self,
        rules: Rules,
        bytes: impl Fn(BlockId) -> u64 + 'a,
    ) -> Box<dyn Iterator<Item = (Urgency, BlockId)> + 'a> {
        match self {
            Candidates::Ranked(queues) => Box::new(queues.victims(rules, bytes)),
            Candidates::Fixed(policy) => Box::new(policy.victims().map(|block| (Urgency::LeastRecent, block))),
        }
    }

    /// Returns all blocks, starting with those most worth keeping.
    pub fn hottest(&self) -> Box<dyn Iterator<Item = BlockId> + '_> {
        match self {
            Candidates::Ranked(queues) => Box::new(queues.hottest()),
            Candidates::Fixed(policy) => policy.hottest(),
        }
    }

    pub fn is_ranked(&self) -> bool {
        matches!(self, Candidates::Ranked(_))
    }

    /// Returns the greatest age of a block, if the policy is adaptive.
    pub fn oldest_age(&self, ageing: Ageing) -> Option<u64> {
        match self {
            Candidates::Ranked(queues) => queues.oldest_age(ageing),
            Candidates::Fixed(_) => None,
        }
    }

    pub fn len(&self) -> usize {
        match self {
            Candidates::Ranked(queues) => queues.len(),
            Candidates::Fixed(policy) => policy.len(),
        }
    }
}
