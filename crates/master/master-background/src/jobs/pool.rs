//! The workers that can run tasks, and the choice of workers for a block.

use master_shared::Shared;
use master_shared::workers::registry::Worker;
use master_shared::yielding::ENTRIES_PER_STEP;
use placement::{Member, Ring};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use types::{BlockId, ContainerId, WorkerId};

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PoolMember {
    pub zone: Option<String>,
    pub host: String,
    pub port: u16,
    /// The weight that clients are told. With 0, the worker receives no new blocks.
    pub virtual_nodes: u32,
    /// The worker is draining or stopping, so its copies can be read but do not count.
    pub is_departing: bool,
}

pub type Members = BTreeMap<WorkerId, PoolMember>;

#[derive(Default)]
pub struct Pool {
    pub members: Members,
    /// The ring that clients compute for the same workers.
    pub ring: Ring,
    /// The pool of each zone that receives new blocks. These pools have no zones themselves.
    pub zones: BTreeMap<String, Arc<Pool>>,
}

/// The intact copies of one file: block index, worker and cached bytes, and the worker's availability.
pub struct Replicas(Vec<(u64, WorkerId, u64, Availability)>);

#[derive(Clone, Copy)]
struct Availability {
    is_member: bool,
    is_departing: bool,
    is_restarting: bool,
    is_extra: bool,
}

/// The workers that hold one block.
#[derive(Default)]
pub struct Holders {
    pub complete: Vec<WorkerId>,
    /// The workers that can complete a copy most cheaply: those in `extra`, and then those with some pieces.
    pub partial: Vec<WorkerId>,
    /// Active workers with a whole extra copy. It counts towards no bound until a load makes it an ordinary copy.
    pub extra: Vec<WorkerId>,
    /// Draining and stopping workers that can still send the whole block.
    pub departing: Vec<WorkerId>,
    /// The number of whole copies on workers that are expected back after a clean shutdown.
    pub restarting: usize,
}

impl Holders {
    /// Returns whether `worker` can send the whole block.
    pub fn has_whole_copy(&self, worker: WorkerId) -> bool {
        self.complete.contains(&worker) || self.extra.contains(&worker) || self.departing.contains(&worker)
    }
}

impl Pool {
    pub fn new(members: Members) -> Pool {
        let on_ring = |(id, member): (&WorkerId, &PoolMember)| Member {
            id: *id,
            host: member.host.clone(),
            virtual_nodes: member.virtual_nodes,
        };
        let labels = members.iter().filter_map(|(id, member)| Some((*id, member.zone.clone()?)));
        let ring = Ring::new(&members.iter().map(on_ring).collect::<Vec<_>>()).with_zones(labels.collect());
        let mut zones = BTreeMap::new();
        for name in ring.owners().iter().filter_map(|id| ring.zone_of(*id)).collect::<BTreeSet<_>>() {
            let mut members = members.clone();
            members.retain(|_, member| member.zone.as_deref() == Some(name));
            zones.insert(name.to_owned(), Arc::new(Pool { members, ring: ring.in_zone(name), zones: BTreeMap::new() }));
        }
        Pool { members, ring, zones }
    }

    /// Returns the pool of a zone. It is empty if the zone has no active worker.
    pub fn zone(&self, name: &str) -> Arc<Pool> {
        self.zones.get(name).cloned().unwrap_or_default()
    }

    /// Returns the pool of the zone of `worker`, or else this one.
    pub fn near(&self, worker: WorkerId) -> &Pool {
        self.ring.zone_of(worker).and_then(|name| self.zones.get(name)).map_or(self, Arc::as_ref)
    }

    /// Returns the workers whose copies of persisted blocks the readers of `worker` can use instead.
    pub fn cache_of(&self, shared: &Shared, worker: WorkerId) -> &Pool {
        if shared.config.caches_per_zone { self.near(worker) } else { self }
    }

    pub fn address(&self, worker: WorkerId) -> Option<String> {
        self.members.get(&worker).map(|member| format!("{}:{}", member.host, member.port))
    }

    pub fn has_owners(&self) -> bool {
        !self.ring.owners().is_empty()
    }

    /// Limits a number of replicas to the number of workers that receive blocks. An empty pool counts as one worker.
    pub fn attainable(&self, replicas: u32) -> usize {
        usize::try_from(replicas).unwrap_or(usize::MAX).min(self.ring.owners().len().max(1))
    }

    pub fn replicas(&self, shared: &Shared, container: ContainerId) -> Replicas {
        self.intact(shared, container, &shared.locations.of(container))
    }

    /// Like [`Replicas::of`], without visiting the file's other blocks.
    pub fn holders(&self, shared: &Shared, block: BlockId, length: u64) -> Holders {
        self.intact(shared, block.container(), &shared.locations.of_block(block)).of(block, length)
    }

    fn intact(&self, shared: &Shared, container: ContainerId, rows: &[(u64, WorkerId, u64)]) -> Replicas {
        let extra = shared.locations.extra_copies(container);
        let availability = |worker: &Worker, index: u64| {
            let member = self.members.get(&worker.id);
            Availability {
                is_member: member.is_some(),
                is_departing: member.is_some_and(|member| member.is_departing),
                is_restarting: worker.is_restarting(),
                is_extra: extra.contains(&(index, worker.id)),
            }
        };
        let mut intact = Vec::new();
        for batch in rows.chunks(ENTRIES_PER_STEP) {
            let registry = shared.registry.lock();
            intact.extend(batch.iter().filter_map(|&(index, id, bytes)| {
                let (worker, block) = registry.get(id).zip(container.block(index))?;
                (!worker.damaged().contains_key(&block)).then(|| (index, id, bytes, availability(worker, index)))
            }));
        }
        Replicas(intact)
    }

    /// Chooses `count` workers for a block, starting with `first`.
    ///
    /// The rest follow the ring, as readers do. Two replicas share a zone or a host only when no other is left.
    pub fn place(&self, block: BlockId, first: &[WorkerId], count: usize) -> Vec<WorkerId> {
        let mut chosen: Vec<WorkerId> = first.iter().copied().take(count).collect();
        while chosen.len() < count
            && let Some(next) = self.ring.next_owner(block, &chosen, |_| true)
        {
            chosen.push(next);
        }
        chosen
    }
}

impl Replicas {
    pub fn of(&self, block: BlockId, length: u64) -> Holders {
        let start = self.0.partition_point(|(index, ..)| *index < block.index());
        let mut holders = Holders::default();
        for &(_, worker, bytes, state) in self.0[start..].iter().take_while(|(index, ..)| *index == block.index()) {
            let is_whole = bytes >= length;
            match (state.is_member, state.is_departing) {
                (true, false) if is_whole && state.is_extra => {
                    holders.extra.push(worker);
                    holders.partial.insert(0, worker);
                }
                (true, false) if is_whole => {
                    holders.complete.push(worker);
                    continue;
                }
                (true, false) => holders.partial.push(worker),
                (true, true) if is_whole => holders.departing.push(worker),
                _ => {}
            }
            holders.restarting += usize::from(is_whole && state.is_restarting && !state.is_extra);
        }
        holders
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replicas_follow_the_ring_share_a_host_last_and_avoid_departing_workers() {
        let member = |(id, host, virtual_nodes): (u64, &str, u32)| {
            let is_departing = virtual_nodes == 0;
            (WorkerId(id), PoolMember { zone: None, host: host.to_owned(), port: 1, virtual_nodes, is_departing })
        };
        let pool = Pool::new([(1, "a", 50), (2, "a", 50), (3, "b", 50), (4, "c", 0)].map(member).into());
        for block in (0..50).filter_map(|index| ContainerId(7).block(index)) {
            assert_eq!(pool.place(block, &[], 2), pool.ring.candidates(block, 2, |_| false));
            assert_eq!(pool.place(block, &[WorkerId(2)], 9), [2, 3, 1].map(WorkerId));
        }
    }
}
