//! goosefs.v1.Workers and the official `ManageWorker`: list, drain, activate and forget workers.

mod only_copies;

use super::require_principal;
use crate::background::Services;
use master_shared::error::Error;
use master_shared::workers::registry::{State, Worker};
use meta::{ForgetWorker, Op, OrderChange, WorkerOp};
use only_copies::files_only_on;
use proto::admin::workers_server::Workers;
use proto::admin::{
    ActivateWorkerRequest, ActivateWorkerResponse, DrainProgress, DrainWorkerRequest, DrainWorkerResponse,
    ForgetWorkerRequest, ForgetWorkerResponse, ListWorkersRequest, ListWorkersResponse, WorkerDetails,
};
use proto::grpc::ManageWorkerAction;
use proto::grpc::block::{ManageWorkerPRequest, ManageWorkerPResponse, UpdateAttributeParams};
use std::collections::BTreeMap;
use std::time::Duration;
use tonic::{Request, Response, Status};
use types::{Principal, WorkerId};

/// Bounds the size of the ring that every client builds.
const VIRTUAL_NODES_MAX: u32 = 10_000;

type RpcResult<T> = Result<Response<T>, Status>;

pub struct WorkersService(pub Services);

#[tonic::async_trait]
impl Workers for WorkersService {
    async fn list_workers(&self, request: Request<ListWorkersRequest>) -> RpcResult<ListWorkersResponse> {
        let principal = require_principal(&request)?;
        self.0.shared().must_lead()?;
        let mut workers = self.details(&request.get_ref().worker)?;
        if self.0.caller(&principal).check_superuser("see the files that delay a drain").is_err() {
            let obstacles = workers.iter_mut().filter_map(|worker| Some(&mut worker.progress.as_mut()?.obstacle));
            obstacles.filter(|text| !text.is_empty()).for_each(|text| *text = "a superuser can see the cause".into());
        }
        Ok(Response::new(ListWorkersResponse { workers }))
    }

    async fn drain_worker(&self, request: Request<DrainWorkerRequest>) -> RpcResult<DrainWorkerResponse> {
        let (principal, DrainWorkerRequest { worker, hand_over }) =
            (require_principal(&request)?, request.into_inner());
        self.change(&principal, &worker, OrderChange::Drain { hand_over }).await?;
        Ok(Response::new(DrainWorkerResponse { workers: self.details(&worker)? }))
    }

    async fn activate_worker(&self, request: Request<ActivateWorkerRequest>) -> RpcResult<ActivateWorkerResponse> {
        let (principal, worker) = (require_principal(&request)?, request.into_inner().worker);
        self.change(&principal, &worker, OrderChange::Activate).await?;
        Ok(Response::new(ActivateWorkerResponse { workers: self.details(&worker)? }))
    }

    async fn forget_worker(&self, request: Request<ForgetWorkerRequest>) -> RpcResult<ForgetWorkerResponse> {
        let (principal, request) = (require_principal(&request)?, request.into_inner());
        Ok(Response::new(self.forget(&principal, &request.worker, request.force).await?))
    }
}

impl WorkersService {
    pub(super) async fn manage(&self, request: Request<ManageWorkerPRequest>) -> RpcResult<ManageWorkerPResponse> {
        let (principal, request) = (require_principal(&request)?, request.into_inner());
        self.authorize(&principal)?;
        let address = request.address.unwrap_or_default();
        let name = match address.rpc_port() {
            0 => address.host().to_owned(),
            port => format!("{}:{port}", address.host()),
        };
        let change = match request.action.and_then(|action| ManageWorkerAction::try_from(action).ok()) {
            Some(ManageWorkerAction::Isolate) => OrderChange::Drain { hand_over: false },
            Some(ManageWorkerAction::Activate) => OrderChange::Activate,
            Some(ManageWorkerAction::UpdateAttribute) => {
                attributes(request.update_attribute_params.unwrap_or_default())?
            }
            Some(ManageWorkerAction::Delete) => {
                return match self.forget(&principal, &name, false).await?.lost_file_count {
                    0 => Ok(Response::new(ManageWorkerPResponse {})),
                    count => {
                        let remedy = "goosefs fsadmin worker forget lists them";
                        Err(Error::Refused(format!("{count} files exist only on {name}; {remedy}")).into())
                    }
                };
            }
            None => return Err(Error::Invalid("the request has no known action".to_owned()).into()),
        };
        self.change(&principal, &name, change).await?;
        Ok(Response::new(ManageWorkerPResponse {}))
    }

    fn authorize(&self, principal: &Principal) -> Result<(), Error> {
        self.0.caller(principal).check_superuser("manage workers")?;
        self.0.shared().must_lead()
    }

    /// Returns `value` of each worker that `name` selects. Fails if there is none.
    fn named<T>(&self, name: &str, value: impl Fn(&Worker) -> T) -> Result<Vec<T>, Error> {
        let registry = self.0.shared().registry.lock();
        let named: Vec<T> = registry.list().filter(|it| is_named(it, name)).map(value).collect();
        if named.is_empty() {
            return Err(Error::NotFound(format!("no worker is named {name:?}; see goosefs fsadmin worker ls")));
        }
        Ok(named)
    }

    async fn change(&self, principal: &Principal, name: &str, change: OrderChange) -> Result<(), Error> {
        self.authorize(principal)?;
        for id in self.named(name, |worker| worker.id)? {
            self.0.submit(principal, None, Op::Worker(WorkerOp::Change(id, change))).await?;
        }
        tracing::info!(worker = name, ?change, "changed the orders of a worker");
        Ok(())
    }

    /// Describes the workers that `name` selects, or all if it is empty, sorted by address.
    fn details(&self, name: &str) -> Result<Vec<WorkerDetails>, Error> {
        let shared = self.0.shared();
        let (config, now) = (&shared.config, shared.clock.monotonic());
        let weights: BTreeMap<WorkerId, u32> = {
            let registry = shared.registry.lock();
            registry.listed(config.virtual_nodes).iter().map(|it| (it.worker.id, it.virtual_nodes)).collect()
        };
        let millis = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        let describe = |worker: &Worker| WorkerDetails {
            id: worker.id.0,
            host: worker.host.clone(),
            rpc_port: worker.rpc_port.into(),
            phase: worker.phase().into(),
            version: worker.release.clone(),
            capacity_bytes: worker.capacity_bytes(),
            used_bytes: worker.used_bytes(),
            unevictable_bytes: worker.persist_used_bytes,
            virtual_nodes: weights.get(&worker.id).copied().unwrap_or(0),
            listed: weights.contains_key(&worker.id),
            drain_requested: worker.orders.drain.is_some(),
            last_contact_ms: millis(now.max(worker.last_contact) - worker.last_contact),
            progress: worker.departure.as_ref().map(|departure| DrainProgress {
                list_expiry_ms: millis(worker.list_expiry(now, config.worker_list_lifetime)),
                ..departure.progress.clone()
            }),
        };
        let mut workers: Vec<WorkerDetails> = match name {
            "" => shared.registry.lock().list().map(describe).collect(),
            name => self.named(name, describe)?,
        };
        workers.sort_by(|one, other| (&one.host, one.rpc_port).cmp(&(&other.host, other.rpc_port)));
        Ok(workers)
    }

    async fn forget(&self, principal: &Principal, name: &str, force: bool) -> Result<ForgetWorkerResponse, Error> {
        self.authorize(principal)?;
        // The registry has the epoch with which a worker last registered at this master, and the log may have a later one.
        let records = self.0.shared().read_any(meta::workers)?;
        let is_down = |worker: &Worker| matches!(worker.state, State::Lost | State::Stopped);
        let down = self.named(name, |worker| is_down(worker).then_some(worker.id))?;
        let ids: Vec<WorkerId> = down.into_iter().flatten().collect();
        if ids.is_empty() {
            return Err(Error::Refused(format!(
                "{name} is neither stopped nor lost; drain it and stop it with SIGTERM, or wait until it is lost"
            )));
        }
        let (lost_files, lost_file_count) = files_only_on(&self.0.handle, &ids).await?;
        let mut response = ForgetWorkerResponse { forgotten: Vec::new(), lost_files, lost_file_count };
        if lost_file_count > 0 && !force {
            return Ok(response);
        }
        for record in records.iter().filter(|record| ids.contains(&record.id)) {
            let op = Op::ForgetWorker(ForgetWorker { worker: record.id, epoch: record.epoch });
            self.0.submit(principal, None, op).await?;
            response.forgotten.push(format!("{}:{}", record.host, record.rpc_port));
        }
        tracing::info!(workers = ?response.forgotten, lost_file_count, "forgot workers");
        Ok(response)
    }
}

/// Returns whether `name` is a worker's host, address, node or `id=ID`.
fn is_named(worker: &Worker, name: &str) -> bool {
    worker.host == name
        || worker.address() == name
        || worker.settings.get("goosefs.node.name").is_some_and(|node| node == name)
        || name.strip_prefix("id=").is_some_and(|id| id.parse::<u64>() == Ok(worker.id.0))
}

/// A negative number of virtual nodes restores the weight by capacity.
fn attributes(params: UpdateAttributeParams) -> Result<OrderChange, Error> {
    let virtual_nodes = params.virtual_node_num.map(|count| u32::try_from(count).ok());
    if virtual_nodes.flatten().is_some_and(|count| count > VIRTUAL_NODES_MAX) {
        return Err(Error::Invalid(format!("a worker can have at most {VIRTUAL_NODES_MAX} virtual nodes")));
    }
    Ok(OrderChange::Attributes { forbid_write: params.forbid_write, virtual_nodes })
}
