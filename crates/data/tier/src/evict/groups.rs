//! Eviction order within a directory when namespaces have their own shares and policies.
//!
//! The namespace is chosen first: those above their maximum come first, those within their guarantee last, and
//! otherwise the owner of the least recently used block. Its policy then chooses the victim. If that is a different
//! block, the two swap LRU positions, so that a policy that keeps old blocks is not chosen repeatedly. All
//! namespaces with the adaptive policy act as one owner, so that a scan in one does not flush the hot set of another.
//!
//! Source: Cao et al., "Application-controlled file caching policies", 1994 (LRU-SP),
//! <https://www.usenix.org/conference/usenix-summer-1994-technical-conference/application-controlled-file-caching-policies>

use super::adaptive::{Ageing, Rank, Rules, Urgency};
use super::candidates::{Candidate, Candidates};
use super::clock::AccessClock;
use super::order::Order;
use super::policy::{Eviction, RemovalCause};
use crate::tiers::NamespaceIndex;
use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::iter::Peekable;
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
    policy: Candidates,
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

/// Blocks in eviction order.
type Victims<'a> = Box<dyn Iterator<Item = (Urgency, BlockId)> + 'a>;

/// A cursor over one group's victims during victim selection.
struct VictimCursor<'a> {
    namespace: Option<NamespaceIndex>,
    group: &'a Group,
    accesses: Peekable<Box<dyn Iterator<Item = u64> + 'a>>,
    victims: Peekable<Victims<'a>>,
    evicted_bytes: u64,
}

/// The victim that a group would give up next.
#[derive(Clone, Copy)]
struct Offer {
    cursor: usize,
    status: ShareStatus,
    is_ranked: bool,
    /// The LRU position of the group's least recently used block.
    oldest_access: u64,
    urgency: Urgency,
    block: BlockId,
}

impl VictimCursor<'_> {
    fn offer(&mut self, cursor: usize, status: impl Fn(NamespaceIndex, u64) -> ShareStatus) -> Option<Offer> {
        let &(urgency, block) = self.victims.peek()?;
        Some(Offer {
            cursor,
            status: self.namespace.map_or(ShareStatus::Normal, |namespace| status(namespace, self.evicted_bytes)),
            is_ranked: self.group.policy.is_ranked(),
            oldest_access: *self.accesses.peek()?,
            urgency,
            block,
        })
    }
}

/// Chooses the group that loses the next block.
fn best_offer(offers: &[Offer], age: impl Fn(BlockId) -> u64) -> Option<&Offer> {
    let oldest = offers.iter().min_by_key(|offer| (offer.status, offer.oldest_access))?;
    if !oldest.is_ranked {
        return Some(oldest);
    }
    let ranked = offers.iter().filter(|offer| offer.is_ranked);
    ranked.min_by_key(|offer| (offer.status, offer.urgency, Reverse(age(offer.block))))
}

impl Group {
    fn new(eviction: Eviction) -> Group {
        Group { policy: Candidates::new(eviction, AccessClock::default()), by_access: Order::default() }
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

    fn group(&self, namespace: NamespaceIndex) -> &Group {
        self.dedicated.get(&namespace).unwrap_or(&self.common)
    }

    pub fn mark_evictable(&mut self, namespace: NamespaceIndex, candidate: Candidate) {
        let has_multiple_groups = !self.dedicated.is_empty();
        let group = self.group_mut(namespace);
        group.policy.mark_evictable(candidate);
        if has_multiple_groups {
            group.by_access.insert(candidate.block, candidate.last_access);
        }
    }

    pub fn mark_unevictable(&mut self, namespace: NamespaceIndex, block: BlockId, rank: Rank, bytes: u64) {
        let group = self.group_mut(namespace);
        group.policy.mark_unevictable(block, rank, bytes);
        group.by_access.remove(block);
    }

    /// See [`Candidates::oldest_age`].
    pub fn oldest_age(&self, namespace: NamespaceIndex, ageing: Ageing) -> Option<u64> {
        self.group(namespace).policy.oldest_age(ageing)
    }

    pub fn remove(&mut self, namespace: NamespaceIndex, block: BlockId, cause: RemovalCause) {
        self.group_mut(namespace).policy.remove(block, cause);
    }

    /// Prepares the eviction of `block`: if it is evictable, swaps its LRU position with that of the least recently
    /// used block of its owner.
    pub fn swap_with_oldest(&mut self, namespace: NamespaceIndex, block: BlockId) {
        let Some(last_access) = self.group_mut(namespace).by_access.remove(block) else { return };
        let owner = if self.group(namespace).policy.is_ranked() {
            let groups = self.dedicated.values_mut().chain([&mut self.common]);
            let ranked = groups.filter(|group| group.policy.is_ranked() && group.by_access.len() > 0);
            ranked.min_by_key(|group| group.by_access.iter().next())
        } else {
            Some(self.group_mut(namespace))
        };
        let mut position = last_access;
        if let Some(Group { by_access, .. }) = owner {
            let oldest = by_access.iter().next().filter(|(oldest_access, _)| *oldest_access < last_access);
            if let Some((oldest_access, oldest)) = oldest {
                by_access.remove(oldest);
                by_access.insert(oldest, last_access);
                position = oldest_access;
            }
        }
        self.group_mut(namespace).by_access.insert(block, position);
    }

    /// Returns all evictable blocks in eviction order. Each item costs one step of a policy's iterator and a pass over
    /// the groups.
    ///
    /// `status` returns the status of a namespace with a share after it has lost the given number of bytes. `bytes`
    /// returns the size of a block, `age` its age, and `rules` the rules for a group.
    pub fn victims<'a>(
        &'a self,
        status: impl Fn(NamespaceIndex, u64) -> ShareStatus + 'a,
        bytes: impl Fn(BlockId) -> u64 + Copy + 'a,
        age: impl Fn(BlockId) -> u64 + 'a,
        rules: impl Fn(Option<NamespaceIndex>) -> Rules,
    ) -> Victims<'a> {
        if self.dedicated.is_empty() {
            return self.common.policy.victims(rules(None), bytes);
        }
        let cursor = |namespace, group: &'a Group| {
            let accesses: Box<dyn Iterator<Item = u64>> = Box::new(group.by_access.iter().map(|(access, _)| access));
            let victims = group.policy.victims(rules(namespace), bytes).peekable();
            VictimCursor { namespace, group, accesses: accesses.peekable(), victims, evicted_bytes: 0 }
        };
        let dedicated = self.dedicated.iter().map(|(namespace, group)| cursor(Some(*namespace), group));
        let mut cursors: Vec<VictimCursor<'a>> = dedicated.chain([cursor(None, &self.common)]).collect();
        Box::new(std::iter::from_fn(move || {
            let offers = cursors.iter_mut().enumerate().filter_map(|(index, cursor)| cursor.offer(index, &status));
            let offers: Vec<Offer> = offers.collect();
            let cursor = &mut cursors[best_offer(&offers, &age)?.cursor];
            cursor.accesses.next();
            cursor.victims.next().inspect(|(_, block)| cursor.evicted_bytes += bytes(*block))
        }))
    }

    /// Returns the evictable blocks of one namespace with a share, in eviction order.
    pub fn victims_of<'a>(
        &'a self,
        namespace: NamespaceIndex,
        rules: Rules,
        bytes: impl Fn(BlockId) -> u64 + 'a,
    ) -> Victims<'a> {
        self.dedicated[&namespace].policy.victims(rules, bytes)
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
