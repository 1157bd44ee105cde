//! Per-namespace cache guarantees, limits and eviction policies.

use super::{Entry, NamespaceIndex, Tiers};
use crate::directory::Permille;
use crate::evict::{Eviction, Groups, NamespacePolicies, Pace, Rules, ShareStatus, Urgency};
use std::collections::BTreeMap;
use types::{BlockId, DirIndex};

/// A namespace's share of the capacity that is available to evictable blocks.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Share {
    /// While the namespace uses no more than this, its blocks are evicted only if there are no other victims. An
    /// eviction can take it below the guarantee by at most one block.
    pub guaranteed: Permille,
    /// The maximum share. Blocks beyond it are evicted in the background, even if the space is not needed.
    pub most: Permille,
    /// The eviction policy for the namespace's blocks.
    pub eviction: Eviction,
}

impl Tiers {
    /// Sets the namespaces' shares. All other namespaces share the rest.
    ///
    /// Adding or removing a share, or changing its policy, costs O(n log n) and resets the fixed policies, which
    /// then know only the last access to each block. A change of percentages visits no block.
    pub fn set_shares(&mut self, shares: BTreeMap<NamespaceIndex, Share>) {
        let previous = self.namespace_policies();
        self.shares = shares;
        let policies = self.namespace_policies();
        if policies == previous {
            return;
        }
        self.orders.iter_mut().for_each(|order| *order = Groups::new(self.settings.eviction, &policies));
        let mut evictable: Vec<_> = self.blocks.iter().filter(|(_, entry)| entry.is_in_order()).collect();
        evictable.sort_unstable_by_key(|(_, entry)| entry.accesses.last);
        for (block, entry) in evictable {
            let info = &entry.info;
            let order = &mut self.orders[usize::from(info.dir.0)];
            order.mark_evictable(info.space, entry.candidate(*block));
        }
    }

    /// Returns the eviction policy of each namespace that has a share.
    pub(super) fn namespace_policies(&self) -> NamespacePolicies {
        self.shares.iter().map(|(namespace, share)| (*namespace, share.eviction)).collect()
    }

    /// Returns the evictable blocks of `dir` in eviction order, each with its size in bytes. Extra copies that have
    /// cooled come first.
    pub fn victims(&self, dir: DirIndex) -> impl Iterator<Item = (BlockId, u64)> {
        // Most plans need no victim, so the order is set up only when the first one is taken.
        let victims = std::iter::once_with(move || self.victims_by(dir, |group| self.rules(group))).flatten();
        victims.map(|(_, block)| (block, self.blocks[&block].info.resident_bytes))
    }

    /// Like [`Tiers::victims`], with the given `rules` for each group of the adaptive policy.
    pub(super) fn victims_by(
        &self,
        dir: DirIndex,
        rules: impl Fn(Option<NamespaceIndex>) -> Rules,
    ) -> Box<dyn Iterator<Item = (Urgency, BlockId)> + '_> {
        let status = |namespace, evicted_bytes| self.share_status(namespace, evicted_bytes);
        let ageing = rules(None).ageing;
        let age = move |block| {
            let Entry { info, rank, .. } = &self.blocks[&block];
            ageing.age(Pace::of(*rank, info.resident_bytes), rank.time)
        };
        let victims = self.orders[usize::from(dir.0)].victims(status, self.sizes(), age, rules);
        let cooled = self.extra.cooled(dir).map(|block| (Urgency::Rejected, block));
        Box::new(cooled.chain(victims.filter(|(_, block)| !self.extra.has_cooled(*block))))
    }

    /// Returns a function that gives the cached bytes of a block.
    pub(super) fn sizes(&self) -> impl Fn(BlockId) -> u64 + Copy {
        |block| self.blocks[&block].info.resident_bytes
    }

    /// Returns the bytes that a namespace can add within its share and below the low watermarks.
    pub fn spare_bytes(&self, namespace: NamespaceIndex) -> u64 {
        let writable = self.active_directories().filter(|dir| dir.is_writable());
        let spare_bytes: u64 = writable
            .map(|dir| {
                dir.low_watermark_bytes().min(self.eviction_threshold(dir)).saturating_sub(dir.allocated_bytes())
            })
            .sum();
        spare_bytes.min(self.limit_bytes(namespace).saturating_sub(self.evictable_bytes(namespace)))
    }

    /// Returns the maximum share of a namespace in bytes, or `u64::MAX` if it has no share.
    pub(super) fn limit_bytes(&self, namespace: NamespaceIndex) -> u64 {
        self.shares.get(&namespace).map_or(u64::MAX, |share| share.most.of(self.shareable_bytes()))
    }

    /// Returns the namespaces that exceed their maximum, each with the excess in bytes.
    pub(crate) fn namespaces_over_limit(&self) -> impl Iterator<Item = (NamespaceIndex, u64)> {
        let excess = |(namespace, share): (&NamespaceIndex, &Share)| {
            let max_bytes = share.most.of(self.shareable_bytes());
            (*namespace, self.evictable_bytes(*namespace).saturating_sub(max_bytes))
        };
        self.shares.iter().map(excess).filter(|(_, bytes)| *bytes > 0)
    }

    /// Returns the evictable blocks in `dir` of one namespace with a share, in its own eviction order.
    pub(crate) fn victims_of(&self, dir: DirIndex, namespace: NamespaceIndex) -> impl Iterator<Item = (BlockId, u64)> {
        let victims = self.orders[usize::from(dir.0)].victims_of(namespace, self.rules(Some(namespace)), self.sizes());
        let victims = victims.map(|(_, block)| block);
        let cooled = self.extra.cooled(dir).filter(move |block| self.blocks[block].info.space == namespace);
        let victims = cooled.chain(victims.filter(|block| !self.extra.has_cooled(*block)));
        victims.map(|block| (block, self.blocks[&block].info.resident_bytes))
    }

    /// Returns how many guaranteed bytes namespaces would lose if `blocks` were evicted.
    pub(super) fn guaranteed_bytes(&self, blocks: impl Iterator<Item = (BlockId, u64)>) -> u64 {
        if self.shares.is_empty() {
            return 0;
        }
        let mut evicted: BTreeMap<NamespaceIndex, u64> = BTreeMap::new();
        let mut guaranteed_bytes = 0;
        for (block, bytes) in blocks {
            let namespace = self.blocks[&block].info.space;
            let evicted_bytes = evicted.entry(namespace).or_default();
            if self.share_status(namespace, *evicted_bytes) == ShareStatus::Guaranteed {
                guaranteed_bytes += bytes;
            }
            *evicted_bytes += bytes;
        }
        guaranteed_bytes
    }

    pub(super) fn share_status(&self, namespace: NamespaceIndex, evicted_bytes: u64) -> ShareStatus {
        let Some(share) = self.shares.get(&namespace) else { return ShareStatus::Normal };
        let (capacity, usage) = (self.shareable_bytes(), self.evictable_bytes(namespace).saturating_sub(evicted_bytes));
        if usage > share.most.of(capacity) {
            ShareStatus::OverLimit
        } else if usage > share.guaranteed.of(capacity) {
            ShareStatus::Normal
        } else {
            ShareStatus::Guaranteed
        }
    }

    /// Returns whether the namespace of `block` is within its guarantee.
    pub(crate) fn is_guaranteed(&self, block: BlockId) -> bool {
        self.share_status(self.blocks[&block].info.space, 0) == ShareStatus::Guaranteed
    }

    /// Returns the capacity that non-evictable blocks leave for the others.
    pub(super) fn shareable_bytes(&self) -> u64 {
        self.capacity_bytes().saturating_sub(self.non_evictable_bytes())
    }

    /// Returns the bytes of a namespace's evictable blocks, including those that are open.
    pub(super) fn evictable_bytes(&self, namespace: NamespaceIndex) -> u64 {
        self.namespace_bytes.get(usize::from(namespace.0)).map_or(0, |bytes| bytes.evictable.total())
    }
}
