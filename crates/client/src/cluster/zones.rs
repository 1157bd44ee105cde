//! Keeps reads and writes in this client's zone. See `design/zones.md`.
//!
//! A worker is *near* if it is in the client's zone. If that zone caches for itself, all other workers are *foreign*:
//! their copies of persisted blocks are used only after the near workers have failed.

use super::workers::{LiveWorkers, distinct, owners_on};
use crate::{BlockStatus, FileStatus, FileSystem, WorkerStatus};
use placement::Ring;
use proto::convert::{id, zone};
use proto::grpc::block::WorkerInfo;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;
use types::{BlockId, PersistenceState, WorkerId};

/// The zones in a worker list.
#[derive(Default)]
pub(super) struct Labels {
    zones: BTreeMap<WorkerId, String>,
    caches_per_zone: bool,
}

impl Labels {
    pub(super) fn from_wire(workers: &[WorkerInfo]) -> Labels {
        let mut labels = Labels::default();
        for worker in workers {
            let Some(address) = &worker.address else { continue };
            if let (Ok(id), Some(name)) = (id::worker(worker.id()), zone::name(address)) {
                labels.zones.insert(id, name.to_owned());
                labels.caches_per_zone |= zone::caches_per_zone(address);
            }
        }
        labels
    }
}

impl LiveWorkers {
    /// Adds the workers' zones, for a client in `zone`.
    pub(super) fn with_zones(mut self, labels: Labels, zone: Option<&str>) -> LiveWorkers {
        if *self.ring.zones() != labels.zones {
            self.ring = Arc::new(self.ring.with_zones(labels.zones));
        }
        let zone_ring = zone.filter(|_| labels.caches_per_zone).map(|zone| self.ring.in_zone(zone));
        self.zone_ring = zone_ring.filter(|ring| !ring.owners().is_empty());
        self.zone = zone.map(str::to_owned);
        self
    }

    pub(crate) fn is_near(&self, worker: WorkerId) -> bool {
        self.zone.is_some() && self.ring.zone_of(worker) == self.zone.as_deref()
    }

    pub(crate) fn is_foreign(&self, worker: WorkerId) -> bool {
        self.zone_ring.is_some() && !self.is_near(worker)
    }

    /// Returns the ring on which this client places blocks.
    pub(crate) fn own_ring(&self) -> &Ring {
        self.zone_ring.as_ref().unwrap_or(&self.ring)
    }

    /// Like [`LiveWorkers::sources`], for a block that workers can fetch from the under store. Up to `count` healthy
    /// near workers come before as many foreign ones, even if only those have the block.
    pub(crate) fn stored_sources(
        &self,
        block: &BlockStatus,
        count: usize,
        is_avoided: impl Fn(WorkerId) -> bool,
    ) -> Vec<WorkerStatus> {
        let Some(ring) = &self.zone_ring else { return self.sources(block, count, is_avoided) };
        let is_usable = |id| self.is_near(id) && !is_avoided(id);
        let holders = block.locations.iter().map(|location| location.worker).filter(|id| is_usable(*id));
        let owners = std::iter::once_with(|| owners_on(ring, block.block, count, &is_avoided)).flatten();
        let near = distinct(holders.chain(owners).filter_map(|id| self.get(id).cloned()), count);
        let others = self.sources(block, count, |id| self.is_near(id) || is_avoided(id));
        let total = near.len() + others.len();
        distinct(near.into_iter().chain(others), total)
    }

    /// Returns up to `count` eligible workers on distinct hosts. The first is on this client's own ring, and the others
    /// are in further zones while there are any.
    pub(super) fn spread_over_zones(
        &self,
        block: BlockId,
        count: usize,
        is_eligible: impl Fn(&WorkerStatus) -> bool,
    ) -> Vec<WorkerStatus> {
        let mut chosen: Vec<WorkerStatus> = Vec::new();
        while chosen.len() < count {
            let taken: Vec<WorkerId> = chosen.iter().map(|worker| worker.worker).collect();
            let has_free_host = |worker: &WorkerStatus| chosen.iter().all(|other| other.host != worker.host);
            let is_free = |id| self.get(id).is_some_and(|worker| is_eligible(worker) && has_free_host(worker));
            let near = self.zone_ring.as_ref().filter(|_| taken.is_empty());
            let next = near.into_iter().chain([&*self.ring]).find_map(|ring| ring.next_owner(block, &taken, is_free));
            let Some(next) = next.and_then(|id| self.get(id)) else { break };
            chosen.push(next.clone());
        }
        chosen
    }
}

impl FileSystem {
    /// Sets the zone of a new client.
    pub(crate) fn set_zone(&self, name: Option<&str>) {
        if let Some(name) = name.filter(|name| !name.is_empty()) {
            self.shared.workers.native_pool.zone.get_or_init(|| name.to_owned());
        }
    }

    /// Returns `file` as this client's zone caches it. If only foreign workers hold one of its blocks, the file counts
    /// as uncached. So it does for a client with a zone that has no worker list yet.
    #[doc(hidden)]
    pub fn seen_from_zone<'a>(&self, file: &'a FileStatus) -> Cow<'a, FileStatus> {
        let workers = &self.shared.workers;
        if workers.zone().is_none() || file.cached_percent < 100 || file.persistence != PersistenceState::Persisted {
            return Cow::Borrowed(file);
        }
        let is_cached = workers.last_list().is_some_and(|live| {
            let has_copy = |block: &BlockStatus| block.locations.iter().any(|at| live.is_near(at.worker));
            live.zone_ring.is_none() || file.blocks.iter().all(has_copy)
        });
        if is_cached { Cow::Borrowed(file) } else { Cow::Owned(FileStatus { cached_percent: 0, ..file.clone() }) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::workers::tests::{block, worker};

    /// Returns the workers 1 to 9 for a client in `zone`. Worker `n` is in zone `n % 3`.
    fn live(zone: &str, caches_per_zone: bool) -> LiveWorkers {
        let zones = (1..=9).map(|id| (WorkerId(id), (id % 3).to_string())).collect();
        LiveWorkers::new((1..=9).map(worker).collect(), None).with_zones(Labels { zones, caches_per_zone }, Some(zone))
    }

    fn zones(workers: &[WorkerStatus]) -> Vec<u64> {
        workers.iter().map(|worker| worker.worker.0 % 3).collect()
    }

    #[test]
    fn a_foreign_copy_stands_in_for_the_workers_of_the_zone() {
        let sources = live("1", true).stored_sources(&block(&[2]), 3, |_| false);
        assert_eq!(zones(&sources)[..4], [1, 1, 1, 2]);
        assert_eq!(live("1", true).stored_sources(&block(&[2]), 3, |id| id.0 % 3 == 1)[0], worker(2));
        for shared in [live("1", false), live("no workers", true)] {
            assert_eq!(shared.stored_sources(&block(&[2]), 3, |_| false)[0], worker(2));
        }
    }

    #[test]
    fn durable_copies_start_in_the_own_zone_and_use_each_zone_once() {
        let zones = zones(&live("2", true).targets(block(&[]).block, 3, |_| true));
        assert!(zones == [2, 0, 1] || zones == [2, 1, 0], "{zones:?}");
    }
}
