//! The hash ring and the lookup of a block's workers.

use crate::hash::position;
use std::collections::BTreeMap;
use std::sync::Arc;
use types::{BlockId, WorkerId};

/// Maximum number of ring lookups per block. Official clients have the same limit, so further lookups would find
/// workers that they never contact.
pub const MAX_ATTEMPTS: i32 = 100;
/// The number of ring points that a client assumes for a worker that does not report one.
pub const VIRTUAL_NODES: u32 = 5000;

/// One worker on the ring.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Member {
    /// The worker's id. It determines the worker's points, so it must be stable across restarts.
    pub id: WorkerId,
    /// The worker's host. Two replicas are never placed on one host. An empty name means an unknown host, which differs
    /// from every other.
    pub host: String,
    /// The number of the worker's points on the ring, which is its weight.
    pub virtual_nodes: u32,
}

/// A consistent-hashing ring, which places workers on a circle of 2⁶⁴ positions.
///
/// Invariants: `points` holds pairs of a position and a member index, sorted by position and without duplicate
/// positions. `hosts[i]` is the index of the first member with the same host as member `i`.
#[derive(Clone, Debug, Default)]
pub struct Ring {
    points: Arc<Vec<(i64, u32)>>,
    ids: Vec<WorkerId>,
    /// The members that have points and are not excluded.
    owners: Vec<WorkerId>,
    hosts: Vec<u32>,
    /// Whether lookups skip each member. See [`Ring::in_zone`].
    excluded: Vec<bool>,
    /// The zone of each member that has one.
    zones: Arc<BTreeMap<WorkerId, String>>,
}

impl Ring {
    /// Builds the ring of `members`. If two points collide, the later member wins, as it does in the official clients.
    /// The members must therefore be in the order in which those clients receive them.
    ///
    /// Cost: `members × virtual_nodes` hashes and a sort of as many points of 16 bytes.
    pub fn new(members: &[Member]) -> Ring {
        let mut points = Vec::new();
        let mut hosts: Vec<u32> = Vec::with_capacity(members.len());
        let mut first_of_host = std::collections::HashMap::new();
        for (index, member) in (0u32..).zip(members) {
            let host = if member.host.is_empty() {
                index
            } else {
                *first_of_host.entry(member.host.as_str()).or_insert(index)
            };
            hosts.push(host);
            let nodes = i32::try_from(member.virtual_nodes).unwrap_or(i32::MAX);
            points.extend((0..nodes).map(|node| (position(member.id.0.cast_signed(), node), index)));
        }
        points.sort_unstable();
        // Among points at the same position, keep the last, which belongs to the latest member.
        points.dedup_by(|later, kept| {
            let same = later.0 == kept.0;
            if same {
                kept.1 = later.1;
            }
            same
        });
        let owners = members.iter().filter(|member| member.virtual_nodes > 0).map(|member| member.id).collect();
        Ring {
            points: Arc::new(points),
            ids: members.iter().map(|member| member.id).collect(),
            owners,
            hosts,
            excluded: vec![false; members.len()],
            zones: Arc::default(),
        }
    }

    /// Returns this ring with the members' zones. They change no result of [`Ring::candidates`].
    pub fn with_zones(&self, zones: BTreeMap<WorkerId, String>) -> Ring {
        Ring { zones: Arc::new(zones), ..self.clone() }
    }

    /// Returns the ring of one zone's workers, which shares this ring's points.
    ///
    /// Its lookups skip the other workers. A block's owner on the whole ring is therefore also the owner in its zone,
    /// and clients without a zone cause no further copy.
    pub fn in_zone(&self, zone: &str) -> Ring {
        let is_inside = |id: &WorkerId| self.zone_of(*id) == Some(zone);
        Ring {
            owners: self.owners.iter().copied().filter(is_inside).collect(),
            excluded: self.ids.iter().map(|id| !is_inside(id)).collect(),
            ..self.clone()
        }
    }

    pub fn zones(&self) -> &BTreeMap<WorkerId, String> {
        &self.zones
    }

    pub fn zone_of(&self, worker: WorkerId) -> Option<&str> {
        self.zones.get(&worker).map(String::as_str)
    }

    /// Returns the workers that lookups can choose.
    pub fn owners(&self) -> &[WorkerId] {
        &self.owners
    }

    /// Returns the number of workers on the ring.
    pub fn len(&self) -> usize {
        self.ids.len()
    }

    /// Returns whether the ring has no workers.
    pub fn is_empty(&self) -> bool {
        self.ids.is_empty()
    }

    /// Returns up to `count` distinct workers for `block` on distinct hosts, best first.
    ///
    /// - `failed`: selects the workers to skip. If it selects all of them, the list is empty. Clients then repeat the
    ///   call without skipping any, to find the workers on which the block would normally be.
    /// - Returns fewer than `count` when hosts run out or after [`MAX_ATTEMPTS`] lookups. Errors: none.
    /// - Cost: a binary search per attempt, usually about `count` of them. Removing a worker moves only its blocks.
    pub fn candidates(&self, block: BlockId, count: usize, failed: impl Fn(WorkerId) -> bool) -> Vec<WorkerId> {
        self.walk(block.to_wire(), count, failed)
    }

    /// Returns the worker for another replica of `block`: the first eligible one on the ring that is not `taken`. It
    /// shares a zone or a host with one of those only if no other is left. Workers without points are never chosen.
    pub fn next_owner(
        &self,
        block: BlockId,
        taken: &[WorkerId],
        is_eligible: impl Fn(WorkerId) -> bool,
    ) -> Option<WorkerId> {
        let host = |id: &WorkerId| self.ids.iter().position(|other| other == id).map(|index| self.hosts[index]);
        let is_free = |id: WorkerId| !taken.contains(&id) && is_eligible(id);
        let is_on_other_host = |id: WorkerId| taken.iter().all(|other| host(other) != host(&id));
        let is_in_other_zone = |id: WorkerId| taken.iter().all(|other| self.zone_of(*other) != self.zone_of(id));
        if !self.zones.is_empty()
            && let Some(owner) = self.candidates(block, 1, |id| !is_free(id) || !is_in_other_zone(id)).pop()
        {
            return Some(owner);
        }
        self.candidates(block, 1, |id| !is_free(id) || !is_on_other_host(id))
            .pop()
            .or_else(|| self.candidates(block, 1, |id| !is_free(id)).pop())
            .or_else(|| self.owners.iter().copied().find(|id| is_free(*id)))
    }

    /// Implements [`Ring::candidates`]. Each attempt hashes `key` with the attempt number, and takes the next point.
    fn walk(&self, key: i64, count: usize, failed: impl Fn(WorkerId) -> bool) -> Vec<WorkerId> {
        let mut chosen = Vec::with_capacity(count.min(self.ids.len()));
        let mut hosts_taken: Vec<u32> = Vec::with_capacity(chosen.capacity());
        let mut seen = self.excluded.clone();
        let mut unseen = self.owners.len();
        for attempt in 0..MAX_ATTEMPTS {
            if chosen.len() == count || unseen == 0 {
                break;
            }
            let Some(index) = self.ceiling(position(key, attempt)) else { break };
            if std::mem::replace(&mut seen[index], true) {
                continue;
            }
            unseen -= 1;
            let (id, host) = (self.ids[index], self.hosts[index]);
            if !failed(id) && !hosts_taken.contains(&host) {
                hosts_taken.push(host);
                chosen.push(id);
            }
        }
        chosen
    }

    /// Returns the index of the member that owns the first point at or after `target`, wrapping around at the end.
    fn ceiling(&self, target: i64) -> Option<usize> {
        let at = self.points.partition_point(|(point, _)| *point < target);
        let (_, index) = self.points.get(at).or_else(|| self.points.first())?;
        Some(usize::try_from(*index).expect("member numbers index a Vec"))
    }
}

#[cfg(test)]
mod tests;
