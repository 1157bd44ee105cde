//! A copy of the workers' addresses and liveness that requests read without the registry's lock.
//!
//! The registry replaces the table when a worker's state changes. A heartbeat only stores its time in the entry.

use super::registry::{State, Worker};
use arc_swap::{ArcSwap, Guard};
use proto::grpc::WorkerNetAddress;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use types::{Monotonic, WorkerId};

#[derive(Default)]
pub struct Addresses(ArcSwap<AddressTable>);

/// The workers whose blocks can be read.
#[derive(Default)]
pub struct AddressTable {
    serving: BTreeMap<WorkerId, Arc<Endpoint>>,
    live_count: usize,
}

pub struct Endpoint {
    pub address: WorkerNetAddress,
    pub source_ip: Option<IpAddr>,
    pub is_departing: bool,
    pub is_live: bool,
    last_contact_ns: AtomicU64,
}

impl Addresses {
    pub fn load(&self) -> Guard<Arc<AddressTable>> {
        self.0.load()
    }

    pub fn live_count(&self) -> usize {
        self.load().live_count
    }

    /// Replaces the entries of the `changed` workers. The registry's lock orders these calls.
    pub(super) fn publish(&self, workers: &BTreeMap<WorkerId, Worker>, changed: impl IntoIterator<Item = WorkerId>) {
        let mut serving = self.load().serving.clone();
        for id in changed {
            match workers.get(&id).filter(|worker| worker.is_serving()) {
                Some(worker) => serving.insert(id, Arc::new(Endpoint::of(worker))),
                None => serving.remove(&id),
            };
        }
        let live_count = serving.values().filter(|endpoint| endpoint.is_live).count();
        self.0.store(Arc::new(AddressTable { serving, live_count }));
    }

    pub(super) fn record_contact(&self, id: WorkerId, now: Monotonic) {
        if let Some(endpoint) = self.load().get(id) {
            endpoint.last_contact_ns.store(crate::group::nanos(now), Ordering::Relaxed);
        }
    }
}

impl AddressTable {
    pub fn get(&self, id: WorkerId) -> Option<&Endpoint> {
        self.serving.get(&id).map(Arc::as_ref)
    }
}

impl Endpoint {
    fn of(worker: &Worker) -> Endpoint {
        Endpoint {
            address: net_address(worker),
            source_ip: worker.source_ip,
            is_departing: worker.is_departing(),
            is_live: worker.state == State::Live,
            last_contact_ns: AtomicU64::new(crate::group::nanos(worker.last_contact)),
        }
    }

    pub fn last_contact(&self) -> Monotonic {
        Monotonic(Duration::from_nanos(self.last_contact_ns.load(Ordering::Relaxed)))
    }
}

pub fn net_address(worker: &Worker) -> WorkerNetAddress {
    WorkerNetAddress {
        host: Some(worker.host.clone()),
        rpc_port: Some(i32::from(worker.rpc_port)),
        data_port: Some(i32::from(worker.rpc_port)),
        web_port: Some(i32::from(worker.web_port)),
        ..WorkerNetAddress::default()
    }
}
