//! Decides which workers are cut off from an under store, by comparing their probes.
//!
//! A worker is cut off only while another one reaches the store, so a store that is down or slow for all shuts out none.
//! Cache disks are compared in the same way, under the number [`CACHE_DISKS`].

use super::{Registry, State, Worker};
use proto::CACHE_DISKS;
use proto::internal::{ProbeResult, StoreOrders, StoreProbe, StoreProbes};
use std::collections::BTreeSet;
use std::time::Duration;
use types::{Monotonic, MountId, SessionEpoch, WorkerId};

/// Number of other workers that probe a store while some worker cannot reach it.
const WITNESSES: usize = 2;
/// A worker that is silent for this long is replaced as a witness.
const WITNESS_SILENCE_MAX: Duration = Duration::from_secs(30);
/// Only reports up to this age can cut a worker off. An older one may predate the start or the end of an outage.
const REPORT_AGE_MAX: Duration = Duration::from_secs(3);

/// One worker's access to the under stores.
#[derive(Clone, Default, Debug)]
pub(super) struct Reachability {
    /// `None` if the worker's release does not probe.
    reported: Option<StoreProbes>,
    cut_off: BTreeSet<u64>,
    /// The mounts that the worker probes for comparison.
    witnessed: Vec<u64>,
    /// Whether the worker list omits the worker.
    pub is_excluded: bool,
    /// Whether the worker owns no part of the ring, because of a slow cache disk.
    pub is_avoided: bool,
}

impl Worker {
    pub fn is_cut_off_from(&self, mount: MountId) -> bool {
        self.reachability.cut_off.contains(&mount.0)
    }

    pub fn is_cut_off(&self) -> bool {
        self.reachability.cut_off.iter().any(|mount| *mount != CACHE_DISKS)
    }

    pub fn has_slow_disk(&self) -> bool {
        self.reachability.cut_off.contains(&CACHE_DISKS)
    }

    /// Returns the paths of the namespaces from whose stores the worker is cut off.
    pub fn unreachable_namespaces(&self) -> impl Iterator<Item = &str> {
        let stores = self.probes().iter().filter(|probe| probe.mount != CACHE_DISKS);
        stores.filter(|probe| self.is_cut_off_from(MountId(probe.mount))).map(|probe| probe.path.as_str())
    }

    fn probes(&self) -> &[StoreProbe] {
        match &self.reachability.reported {
            Some(reported) if self.state == State::Live => reported.probes.as_slice(),
            Some(_) | None => &[],
        }
    }

    /// Returns whether the worker has failed to reach the store of `probe`, and has not shown its recovery yet.
    fn is_suspect(&self, probe: &StoreProbe) -> bool {
        probe.result() == ProbeResult::Failed || (!probe.is_steady && self.is_cut_off_from(MountId(probe.mount)))
    }

    fn proves(&self, probe: &StoreProbe, result: ProbeResult, now: Monotonic) -> bool {
        probe.result() == result && probe.is_steady && now - self.last_contact <= REPORT_AGE_MAX
    }

    fn can_witness(&self, mount: u64, now: Monotonic) -> bool {
        self.state == State::Live
            && self.reachability.reported.is_some()
            && now - self.last_contact < WITNESS_SILENCE_MAX
            && !self.probes().iter().any(|probe| probe.mount == mount && self.is_suspect(probe))
    }
}

impl Registry {
    pub fn set_store_probes(&mut self, id: WorkerId, epoch: SessionEpoch, probes: Option<StoreProbes>) {
        if let Some(worker) = self.worker_in_epoch(id, epoch) {
            worker.reachability.reported = probes;
        }
    }

    pub fn store_orders(&self, id: WorkerId) -> Option<StoreOrders> {
        let Reachability { cut_off, witnessed, .. } = &self.get(id)?.reachability;
        Some(StoreOrders {
            probe: cut_off.iter().chain(witnessed).copied().collect(),
            cut_off: cut_off.iter().copied().collect(),
            has_peers: !self.has_sole_worker(),
        })
    }

    /// Updates the verdicts, the witnesses and the worker list from the latest probes.
    pub(super) fn compare_probes(&mut self, now: Monotonic) {
        let suspected = self.probed_mounts(Worker::is_suspect);
        let reached = self.probed_mounts(|worker, probe| worker.can_witness(probe.mount, now));
        let proven = self.probed_mounts(|worker, probe| worker.proves(probe, ProbeResult::Quick, now));
        for worker in self.workers.values_mut() {
            let is_cut_off = |probe: &&StoreProbe| match worker.is_cut_off_from(MountId(probe.mount)) {
                true => worker.is_suspect(probe) && reached.contains(&probe.mount),
                false => worker.proves(probe, ProbeResult::Failed, now) && proven.contains(&probe.mount),
            };
            let cut_off: BTreeSet<u64> = worker.probes().iter().filter(is_cut_off).map(|probe| probe.mount).collect();
            for mount in cut_off.difference(&worker.reachability.cut_off) {
                if *mount == CACHE_DISKS {
                    tracing::warn!(worker = %worker.address(), "a worker has a slow cache disk");
                } else {
                    tracing::warn!(worker = %worker.address(), %mount, "a worker is cut off from an under store");
                }
            }
            worker.reachability.cut_off = cut_off;
            worker.reachability.witnessed.clear();
        }
        for mount in suspected {
            for witness in self.workers.values_mut().filter(|worker| worker.can_witness(mount, now)).take(WITNESSES) {
                witness.reachability.witnessed.push(mount);
            }
        }
        self.exclude_minority();
    }

    fn probed_mounts(&self, is_selected: impl Fn(&Worker, &StoreProbe) -> bool) -> BTreeSet<u64> {
        let mut mounts = BTreeSet::new();
        for worker in self.list() {
            mounts.extend(worker.probes().iter().filter(|probe| is_selected(worker, probe)).map(|probe| probe.mount));
        }
        mounts
    }

    /// Takes cut-off workers off the list, because official clients upload through any listed worker. The list serves
    /// all namespaces, so one store must not remove most of it.
    fn exclude_minority(&mut self) {
        let active = || self.list().filter(|worker| worker.is_active());
        let is_minority = 2 * active().filter(|worker| worker.is_cut_off()).count() < active().count();
        let impaired_count = active().filter(|worker| worker.has_slow_disk() || worker.is_cut_off()).count();
        let has_spare_workers = 2 * impaired_count <= active().count();
        for worker in self.workers.values_mut() {
            worker.reachability.is_excluded = is_minority && worker.is_cut_off();
            worker.reachability.is_avoided = has_spare_workers && worker.has_slow_disk();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::workers::locations::Locations;
    use proto::internal::ProbeResult::{Failed, Quick, Slow};

    const EPOCH: SessionEpoch = SessionEpoch(1);
    const NOW: Monotonic = Monotonic(Duration::ZERO);
    const MOUNT: u64 = 7;

    fn fleet(results: [ProbeResult; 3]) -> Registry {
        let mut registry = Registry::default();
        let locations = Locations::default();
        for (number, result) in (1..).zip(results) {
            let id = WorkerId(number);
            let record =
                meta::WorkerRecord { id, host: "w".into(), rpc_port: 1, web_port: 2, epoch: EPOCH, identity: 1 };
            registry.begin_registration(&record, locations.open(id), 0, NOW);
            registry.finish_registration(id, EPOCH, NOW);
            report(&mut registry, number, result, true);
        }
        registry
    }

    fn report(registry: &mut Registry, worker: u64, result: ProbeResult, is_steady: bool) {
        let probe = StoreProbe { mount: MOUNT, path: "/data".into(), result: result.into(), is_steady };
        registry.set_store_probes(WorkerId(worker), EPOCH, Some(StoreProbes { probes: vec![probe] }));
        registry.compare_probes(NOW);
    }

    fn listed(registry: &Registry) -> Vec<u64> {
        registry.listed(100).iter().map(|entry| entry.worker.id.0).collect()
    }

    #[test]
    fn a_cut_off_worker_is_unlisted_until_its_recovery_is_steady() {
        let mut registry = fleet([Failed, Quick, Quick]);
        assert_eq!(listed(&registry), [2, 3]);
        assert_eq!(registry.store_orders(WorkerId(2)).expect("registered").probe, [MOUNT]);
        report(&mut registry, 1, Quick, false);
        assert_eq!(listed(&registry), [2, 3]);
        report(&mut registry, 1, Quick, true);
        assert_eq!(listed(&registry), [1, 2, 3]);
        assert!(registry.store_orders(WorkerId(2)).expect("registered").probe.is_empty());
    }

    #[test]
    fn a_store_that_is_down_slow_or_just_back_shuts_out_no_worker() {
        for results in [[Failed; 3], [Failed, Slow, Slow]] {
            let mut registry = fleet(results);
            assert!(!registry.list().any(Worker::is_cut_off));
            report(&mut registry, 2, Quick, false);
            assert!(!registry.list().any(Worker::is_cut_off));
        }
    }

    #[test]
    fn a_worker_with_a_slow_disk_stays_listed_but_owns_no_blocks() {
        let mut registry = fleet([Quick; 3]);
        let mut weights = |results: [ProbeResult; 3]| -> Vec<u32> {
            for (number, result) in (1..).zip(results) {
                let probe =
                    StoreProbe { mount: CACHE_DISKS, path: String::new(), result: result.into(), is_steady: true };
                registry.set_store_probes(WorkerId(number), EPOCH, Some(StoreProbes { probes: vec![probe] }));
            }
            registry.compare_probes(NOW);
            assert!(!registry.list().any(Worker::is_cut_off));
            registry.listed(100).iter().map(|entry| entry.virtual_nodes).collect()
        };
        assert_eq!(weights([Failed; 3]), [100; 3]);
        assert_eq!(weights([Failed, Slow, Slow]), [100; 3]);
        assert_eq!(weights([Failed, Quick, Quick]), [0, 100, 100]);
        assert_eq!(weights([Quick; 3]), [100; 3]);
    }

    #[test]
    fn a_cut_off_majority_stays_listed() {
        let mut registry = fleet([Failed, Failed, Quick]);
        assert_eq!(registry.store_orders(WorkerId(1)).expect("registered").cut_off, [MOUNT]);
        assert_eq!(listed(&registry), [1, 2, 3]);
        report(&mut registry, 3, Failed, false);
        assert!(!registry.list().any(Worker::is_cut_off));
    }
}
