//! goosefs.v1.Workers: removes lost workers from the cluster.

use super::require_principal;
use crate::damage::files_only_on;
use crate::error::Error;
use crate::fs::FileSystem;
use crate::workers::registry::{State, Worker};
use meta::{ForgetWorker, Op};
use proto::admin::workers_server::Workers;
use proto::admin::{ForgetWorkerRequest, ForgetWorkerResponse};
use tonic::{Request, Response, Status};

pub struct WorkersService(pub FileSystem);

#[tonic::async_trait]
impl Workers for WorkersService {
    async fn forget_worker(
        &self,
        request: Request<ForgetWorkerRequest>,
    ) -> Result<Response<ForgetWorkerResponse>, Status> {
        let (principal, request, fs) = (require_principal(&request)?, request.into_inner(), &self.0);
        fs.caller(&principal).check_superuser("forget a worker").map_err(Error::from)?;
        fs.shared().must_lead()?;
        let (addresses, entries): (Vec<String>, Vec<ForgetWorker>) = self.lost_workers(&request.worker)?;
        let ids: Vec<_> = entries.iter().map(|entry| entry.worker).collect();
        let (lost_files, lost_file_count) = files_only_on(&fs.handle, &ids).await?;
        if lost_file_count > 0 && !request.force {
            return Ok(Response::new(ForgetWorkerResponse { forgotten: Vec::new(), lost_files, lost_file_count }));
        }
        for entry in entries {
            fs.submit(&principal, None, Op::ForgetWorker(entry)).await?;
        }
        tracing::info!(workers = ?addresses, lost_file_count, "forgot workers");
        Ok(Response::new(ForgetWorkerResponse { forgotten: addresses, lost_files, lost_file_count }))
    }
}

impl WorkersService {
    /// Returns the address of each lost worker that `name` matches, and the entry that forgets it.
    fn lost_workers(&self, name: &str) -> Result<(Vec<String>, Vec<ForgetWorker>), Error> {
        let shared = self.0.shared();
        let address = |worker: &Worker| format!("{}:{}", worker.host, worker.rpc_port);
        // The registry has the epoch with which a worker last registered at this master, and the log may have a later one.
        let records = shared.read_any(meta::workers)?;
        let registry = shared.registry.lock();
        let known = records.iter().filter_map(|record| Some((registry.get(record.id)?, record.epoch)));
        let named: Vec<_> = known.filter(|(worker, _)| worker.host == name || address(worker) == name).collect();
        if named.is_empty() {
            return Err(Error::NotFound(format!("no worker is named {name:?}; see goosefs fsadmin report capacity")));
        }
        if named.iter().all(|(worker, _)| worker.state != State::Lost) {
            let timeout = shared.config.worker_timeout;
            return Err(Error::Refused(format!("{name} is not lost; stop it, wait {timeout:?}, and try again")));
        }
        let lost = named.into_iter().filter(|(worker, _)| worker.state == State::Lost);
        Ok(lost.map(|(worker, epoch)| (address(worker), ForgetWorker { worker: worker.id, epoch })).unzip())
    }
}
