//! WorkerManagerMasterClientService: worker membership and capacity.
//!
//! A standby also serves the worker list, because old clients do not fail over for it. Other requests need the leader.

use super::file_info::net_address;
use super::require_principal;
use super::workers::WorkersService;
use crate::audit_log::{Audited, Auditor, Call, Interface};
use crate::background::Services;
use crate::rates;
use master_shared::Shared;
use master_shared::error::Error;
use master_shared::workers::registry::{Listed, State, Worker};
use proto::grpc::WorkerStatus;
use proto::grpc::block::worker_manager_master_client_service_server::WorkerManagerMasterClientService;
use proto::grpc::block::*;
use proto::{Observed, Observer};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tonic::{Request, Response, Status};

/// How long after the master's start a worker list waits for the workers recorded in the log, once at least one is
/// live.
const EXPECTED_WORKERS_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a worker list waits for the first live worker.
const FIRST_WORKER_TIMEOUT: Duration = Duration::from_secs(60);
/// The interval between checks while a worker list waits.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
type RpcResult<T> = Result<Response<T>, Status>;

pub struct WorkerManager {
    shared: Arc<Shared>,
    /// Serves the calls that change something, which are audited.
    admin: Arc<Observed<WorkersService, Auditor>>,
}

impl WorkerManager {
    pub fn new(services: &Services) -> WorkerManager {
        let auditor = Auditor { log: services.audit_log.clone(), interface: Interface::Rpc };
        WorkerManager {
            shared: services.handle.shared.clone(),
            admin: auditor.wrap(Arc::new(WorkersService(services.clone()))),
        }
    }

    /// Waits for workers to register. Clients cache an empty worker list for their whole lifetime, so the master never
    /// sends one.
    async fn wait_for_workers(&self) -> Result<(), Error> {
        let started = self.shared.clock.monotonic();
        loop {
            let now = self.shared.clock.monotonic();
            let (live, expected) = {
                let registry = self.shared.registry.lock();
                (registry.live_count(), registry.expected_count())
            };
            let has_waited_for_expected = now - self.shared.started >= EXPECTED_WORKERS_TIMEOUT;
            if live > 0 && (expected == 0 || has_waited_for_expected) {
                return Ok(());
            }
            if now - started >= FIRST_WORKER_TIMEOUT {
                return Err(Error::Starting("no worker has registered yet"));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    fn info(&self, worker: &Worker, virtual_nodes: u32, rate_share: Option<f64>) -> WorkerInfo {
        let silence = self.shared.clock.monotonic() - worker.last_contact;
        let live = worker.state == State::Live;
        let is_isolated = worker.is_departing() && virtual_nodes == 0;
        WorkerInfo {
            id: Some(worker.id.0.cast_signed()),
            address: Some(net_address(worker)),
            last_contact_sec: i32::try_from(silence.as_secs()).ok(),
            state: Some(if live && !is_isolated { WorkerStatus::Active } else { WorkerStatus::Inactive } as i32),
            capacity_bytes: Some(worker.capacity_bytes().cast_signed()),
            used_bytes: Some(worker.used_bytes().cast_signed()),
            cache_used_bytes: Some(worker.used_bytes().saturating_sub(worker.persist_used_bytes).cast_signed()),
            persist_used_bytes: Some(worker.persist_used_bytes.cast_signed()),
            start_time_ms: Some(worker.started_unix_ms),
            virtual_node_num: i32::try_from(virtual_nodes).ok(),
            alive: Some(live),
            forbid_write: Some(worker.orders.forbid_write || is_isolated),
            sync_cache_rate_limit: rate_share.filter(|_| live),
        }
    }

    /// Describes the workers that `filter` selects. Its second argument says whether a worker is in the worker list.
    fn infos(&self, filter: impl Fn(&Worker, bool) -> bool) -> GetWorkerInfoListPResponse {
        let registry = self.shared.registry.lock();
        let listed = registry.listed(self.shared.config.virtual_nodes).into_iter();
        let weights: BTreeMap<_, _> =
            listed.map(|Listed { worker, virtual_nodes }| (worker.id, virtual_nodes)).collect();
        let rate_share = rates::worker_share(&self.shared, registry.live_count());
        let selected = registry.list().filter(|worker| filter(worker, weights.contains_key(&worker.id)));
        GetWorkerInfoListPResponse {
            worker_infos: selected
                .map(|it| self.info(it, weights.get(&it.id).copied().unwrap_or(0), rate_share))
                .collect(),
            last_updated_timestamp: Some(self.shared.clock.unix().0),
        }
    }

    fn sum(&self, value: impl Fn(&Worker) -> u64) -> i64 {
        let registry = self.shared.registry.lock();
        registry.list().filter(|worker| worker.state == State::Live).map(value).sum::<u64>().cast_signed()
    }
}

#[tonic::async_trait]
impl WorkerManagerMasterClientService for WorkerManager {
    async fn get_worker_info_list(
        &self,
        request: Request<GetWorkerInfoListPOptions>,
    ) -> RpcResult<GetWorkerInfoListPResponse> {
        self.wait_for_workers().await?;
        let mut list = self.infos(|_, is_listed| is_listed);
        // Our clients up to 0.2 take a weight of 0 for the default of 5,000. Later ones ignore an inactive worker's weight.
        let is_native = !request.metadata().contains_key("content-type");
        let registry = self.shared.registry.lock();
        for info in list.worker_infos.iter_mut().filter(|_| is_native) {
            info.virtual_node_num = info.virtual_node_num.max(Some(1));
            // Official clients get no zones, so that a worker has the same address here as in a block's locations.
            let zone = registry.get(types::WorkerId(info.id().cast_unsigned())).and_then(Worker::zone);
            if let Some((address, zone)) = info.address.as_mut().zip(zone) {
                address.tiered_identity = Some(proto::convert::zone::to_wire(zone, self.shared.config.caches_per_zone));
            }
        }
        Ok(Response::new(list))
    }

    async fn manage_worker(&self, request: Request<ManageWorkerPRequest>) -> RpcResult<ManageWorkerPResponse> {
        let Observed { service, observer } = &*self.admin;
        observer.observe("ManageWorker", request, |request| Box::pin(service.manage(request))).await
    }

    async fn update_cluster_rate_limit(
        &self,
        request: Request<UpdateClusterRateLimitPRequest>,
    ) -> RpcResult<UpdateClusterRateLimitPResponse> {
        let Observed { service, observer } = &*self.admin;
        let method = "UpdateClusterRateLimit";
        observer.observe(method, request, |request| Box::pin(rates::update_cluster_limit(&service.0, request))).await
    }

    async fn get_cluster_rate_limit(
        &self,
        request: Request<GetClusterRateLimitPRequest>,
    ) -> RpcResult<GetClusterRateLimitPResponse> {
        require_principal(&request)?;
        let rate_limit = Some(rates::cluster_limit(&self.admin.service.0).await?);
        Ok(Response::new(GetClusterRateLimitPResponse { rate_limit }))
    }

    async fn get_worker_report(
        &self,
        request: Request<GetWorkerReportPOptions>,
    ) -> RpcResult<GetWorkerInfoListPResponse> {
        require_principal(&request)?;
        self.shared.must_lead()?;
        let options = request.into_inner();
        let named: BTreeSet<String> = options.addresses.iter().cloned().collect();
        let range = options.worker_range();
        Ok(Response::new(self.infos(|worker, _| match range {
            WorkerRange::All => true,
            WorkerRange::Live => worker.state == State::Live,
            WorkerRange::Lost => worker.state == State::Lost,
            WorkerRange::Specified => named.contains(&worker.host) || named.contains(&worker.address()),
            WorkerRange::ForbidWrite => worker.orders.forbid_write || worker.is_departing(),
        })))
    }

    async fn get_worker_manager_master_info(
        &self,
        request: Request<GetWorkerManagerMasterInfoPOptions>,
    ) -> RpcResult<GetWorkerManagerMasterInfoPResponse> {
        require_principal(&request)?;
        self.shared.must_lead()?;
        let (capacity, used) = (self.sum(Worker::capacity_bytes), self.sum(Worker::used_bytes));
        let (live, lost) = {
            let registry = self.shared.registry.lock();
            (registry.live_count(), registry.lost_count())
        };
        let info = WorkerManagerMasterInfo {
            capacity_bytes: Some(capacity),
            free_bytes: Some(capacity - used),
            used_bytes: Some(used),
            live_worker_num: i32::try_from(live).ok(),
            lost_worker_num: i32::try_from(lost).ok(),
        };
        Ok(Response::new(GetWorkerManagerMasterInfoPResponse { worker_manager_master_info: Some(info) }))
    }

    async fn get_capacity_bytes(
        &self,
        request: Request<GetCapacityBytesPOptions>,
    ) -> RpcResult<GetCapacityBytesPResponse> {
        require_principal(&request)?;
        self.shared.must_lead()?;
        Ok(Response::new(GetCapacityBytesPResponse { bytes: Some(self.sum(Worker::capacity_bytes)) }))
    }

    async fn get_used_bytes(&self, request: Request<GetUsedBytesPOptions>) -> RpcResult<GetUsedBytesPResponse> {
        require_principal(&request)?;
        self.shared.must_lead()?;
        Ok(Response::new(GetUsedBytesPResponse { bytes: Some(self.sum(Worker::used_bytes)) }))
    }

    async fn get_worker_lost_storage(
        &self,
        request: Request<GetWorkerLostStoragePOptions>,
    ) -> RpcResult<GetWorkerLostStoragePResponse> {
        require_principal(&request)?;
        self.shared.must_lead()?;
        let registry = self.shared.registry.lock();
        let lost = |worker: &Worker| {
            let storage: Vec<String> = worker
                .directories
                .iter()
                .filter(|directory| !directory.failure.is_empty())
                .map(|directory| format!("{} ({})", directory.path, directory.failure))
                .collect();
            (!storage.is_empty()).then(|| WorkerLostStorageInfo {
                address: Some(net_address(worker)),
                lost_storage: Some(StorageList { storage }),
            })
        };
        let worker_lost_storage_info = registry.list().filter_map(lost).collect();
        Ok(Response::new(GetWorkerLostStoragePResponse { worker_lost_storage_info }))
    }
}

impl Audited<ManageWorkerPResponse> for ManageWorkerPRequest {
    fn describe(&self, call: &mut Call) {
        let address = self.address.clone().unwrap_or_default();
        let worker = format!("{}:{}", address.host(), address.rpc_port());
        call.paths([""; 0]).text("worker", &worker).text("action", self.action().as_str_name());
    }
}
