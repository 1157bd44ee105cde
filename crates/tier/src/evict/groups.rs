//! Eviction order within a directory when namespaces have their own shares and policies.
//!
//! The namespace is chosen first: those above their maximum come first, those within their guarantee last, and
//! otherwise the owner of the least recently used block. Its policy then chooses the victim. If that is a different
//! block, the two swap LRU positions, so that a policy that keeps old blocks is not chosen repeatedly.
//!
//! Source: Cao et al., "Application-controlled file caching policies", 1994 (LRU-SP),
//! <https://www.usenix.org/conference/usenix-summer-1994-technical-conference/application-controlled-file-caching-policies>

use super::clock::AccessClock;
use super::order::Order;
use super::policy::{Eviction, Policy, RemovalCause};
use crate::tiers::NamespaceIndex;
use std::collections::{BTreeMap, VecDeque};
use types::BlockId;

/// The eviction policy of each namespace that has a share.
pub(crate) type NamespacePolicies = BTreeMap<NamespaceIndex, Eviction>;

/// The evictable blocks of one directory, grouped by namespace. Every method except [`Groups::victims`] is O(log n).
pub(crate) struct Groups {
    /// The group of all namespaces without their own share.
    common: Group,
    dedicated: BTreeMap<NamespaceIndex, Group>,
}

struct Group {
    policy: Box<dyn Policy>,
    /// The evictable blocks by last access. Unused and empty while there is only one group.
    by_access: Order<u64>,
}

/// A group's usage relative to its share. Groups are evicted from in this order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum ShareStatus {
    /// The group exceeds its maximum.
    OverLimit,
    Normal,
    /// The group is within its guarantee.
    Guaranteed,
}

/// A cursor over one group's victims during victim selection.
struct VictimCursor<'a> {
    namespace: Option<NamespaceIndex>,
    accesses: Box<dyn Iterator<Item = u64> + 'a>,
    victims: Box<dyn Iterator<Item = BlockId> + 'a>,
    next: Option<(u64, BlockId)>,
    evicted_bytes: u64,
}

impl VictimCursor<'_> {
    fn advance(&mut self) {
        self.next = self.accesses.next().zip(self.victims.next());
    }
}

impl Group {
    fn new(eviction: Eviction) -> Group {
        Group { policy: eviction.policy(AccessClock::default()), by_access: Order::default() }
    }

    fn victim_cursor(&self, namespace: Option<NamespaceIndex>) -> VictimCursor<'_> {
        let accesses = Box::new(self.by_access.iter().map(|(last_access, _)| last_access));
        let mut candidate =
            VictimCursor { namespace, accesses, victims: self.policy.victims(), next: None, evicted_bytes: 0 };
        candidate.advance();
        candidate
    }
}

impl Groups {
    pub fn new(eviction: Eviction, policies: &NamespacePolicies) -> Groups {
        let dedicated = policies.iter().map(|(namespace, eviction)| (*namespace, Group::new(*eviction))).collect();
        Groups { common: Group::new(eviction), dedicated }
    }

    fn group_mut(&mut self, namespace: NamespaceIndex) -> &mut Group {
        self.dedicated.get_mut(&namespace).unwrap_or(&mut self.common)
    }

    /// See [`Policy::mark_evictable`].
    pub fn mark_evictable(&mut self, namespace: NamespaceIndex, block: BlockId, bytes: u64, last_access: u64) {
        let has_multiple_groups = !self.dedicated.is_empty();
        let group = self.group_mut(namespace);
        group.policy.mark_evictable(block, bytes, last_access);
        if has_multiple_groups {
            group.by_access.insert(block, last_access);
        }
    }

    pub fn mark_unevictable(&mut self, namespace: NamespaceIndex, block: BlockId) {
        let group = self.group_mut(namespace);
        group.policy.mark_unevictable(block);
        group.by_access.remove(block);
    }

    pub fn remove(&mut self, namespace: NamespaceIndex, block: BlockId, cause: RemovalCause) {
        self.group_mut(namespace).policy.remove(block, cause);
    }

    /// Prepares the eviction of `block`: if it is evictable, swaps its LRU position with that of the least recently
    /// used block of its group.
    pub fn swap_with_oldest(&mut self, namespace: NamespaceIndex, block: BlockId) {
        let by_access = &mut self.group_mut(namespace).by_access;
        let Some(last_access) = by_access.remove(block) else { return };
        let oldest = by_access.iter().next().filter(|(oldest_access, _)| *oldest_access < last_access);
        let mut position = last_access;
        if let Some((oldest_access, oldest)) = oldest {
            by_access.remove(oldest);
            by_access.insert(oldest, last_access);
            position = oldest_access;
        }
        by_access.insert(block, position);
    }

    /// Returns all evictable blocks in eviction order. Each item costs one step of a policy's iterator and a pass over
    /// the groups.
    ///
    /// `status` returns the status of a namespace with a share after it has lost the given number of bytes. `bytes`
    /// returns the size of a block.
    pub fn victims<'a>(
        &'a self,
        status: impl Fn(NamespaceIndex, u64) -> ShareStatus + 'a,
        bytes: impl Fn(BlockId) -> u64 + 'a,
    ) -> Box<dyn Iterator<Item = BlockId> + 'a> {
        if self.dedicated.is_empty() {
            return self.common.policy.victims();
        }
        let dedicated = self.dedicated.iter().map(|(namespace, group)| group.victim_cursor(Some(*namespace)));
        let mut candidates: Vec<VictimCursor<'a>> = dedicated.chain([self.common.victim_cursor(None)]).collect();
        Box::new(std::iter::from_fn(move || {
            let rank = |candidate: &&mut VictimCursor<'_>| {
                let status = candidate
                    .namespace
                    .map_or(ShareStatus::Normal, |namespace| status(namespace, candidate.evicted_bytes));
                (status, candidate.next.map(|(last_access, _)| last_access))
            };
            let candidate = candidates.iter_mut().filter(|candidate| candidate.next.is_some()).min_by_key(rank)?;
            let (_, block) = candidate.next?;
            candidate.evicted_bytes += bytes(block);
            candidate.advance();
            Some(block)
        }))
    }

    /// Returns the evictable blocks of one namespace with a share, in eviction order.
    pub fn victims_of(&self, namespace: NamespaceIndex) -> impl Iterator<Item = BlockId> {
        self.dedicated.get(&namespace).into_iter().flat_map(|group| group.policy.victims())
    }

    /// Returns all evictable blocks, starting with those most worth keeping. The groups take turns.
    pub fn hottest(&self) -> impl Iterator<Item = BlockId> {
        let groups = self.dedicated.values().chain([&self.common]);
        let mut queues: VecDeque<_> = groups.map(|group| group.policy.hottest()).collect();
        std::iter::from_fn(move || {
            loop {
                let mut queue = queues.pop_front()?;
                if let Some(block) = queue.next() {
                    queues.push_back(queue);
                    return Some(block);
                }
            }
        })
    }

    pub fn len(&self) -> usize {
        self.common.policy.len() + self.dedicated.values().map(|group| group.policy.len()).sum::<usize>()
    }
}
