//! goosefs.v1.Quarantine: finds and removes the blocks of files that the masters have lost by
//! continuing from an older state.

use super::require_principal;
use crate::background::Services;
use master_shared::error::Error;
use master_shared::workers::registry::{Registry, State, Worker};
use proto::admin::quarantine_server::Quarantine;
use proto::admin::{
    DropQuarantinedRequest, DropQuarantinedResponse, LocateQuarantinedRequest, LocateQuarantinedResponse,
    QuarantineHolder,
};
use std::collections::BTreeSet;
use tonic::{Request, Response, Status};
use types::{BlockId, ContainerId, FileId, Principal};

/// Maximum number of files that one request names.
const FILES_MAX: usize = 10_000;

type RpcResult<T> = Result<Response<T>, Status>;

pub struct QuarantineService(pub Services);

/// The files that a request applies to. Another history allocated their ids, so no live file has one.
enum Selection {
    All,
    Files(BTreeSet<ContainerId>),
}

impl Selection {
    /// Returns the selected blocks in the worker's quarantine list, with their sizes in bytes.
    fn blocks(&self, worker: &Worker) -> Vec<(BlockId, u64)> {
        let of_file = |file: ContainerId| worker.quarantine(file).take_while(move |(it, _)| it.container() == file);
        match self {
            Selection::All => worker.quarantine(ContainerId(0)).collect(),
            Selection::Files(files) => files.iter().copied().flat_map(of_file).collect(),
        }
    }

    fn holders(&self, registry: &Registry) -> Vec<QuarantineHolder> {
        let describe = |worker: &Worker| {
            let blocks = self.blocks(worker);
            QuarantineHolder {
                worker: worker.id.0,
                host: worker.host.clone(),
                rpc_port: worker.rpc_port.into(),
                is_live: worker.state == State::Live,
                blocks: u64::try_from(blocks.len()).unwrap_or(u64::MAX),
                bytes: blocks.iter().map(|(_, bytes)| bytes).sum(),
                unlisted_blocks: worker.unlisted_quarantine(),
            }
        };
        registry.list().map(describe).filter(|it| it.blocks > 0 || it.unlisted_blocks > 0 || !it.is_live).collect()
    }

    /// Queues the removal on the live workers. Other workers get no command, so nothing is removed after the caller was
    /// told that they keep their blocks.
    fn queue_removal(&self, registry: &mut Registry) {
        let mut commands = BTreeSet::new();
        for worker in registry.list().filter(|worker| worker.state == State::Live) {
            commands.extend(self.blocks(worker).into_iter().map(|(block, _)| (worker.id, block.container())));
            if let Selection::Files(files) = self
                && worker.unlisted_quarantine() > 0
            {
                commands.extend(files.iter().map(|file| (worker.id, *file)));
            }
        }
        for (worker, container) in commands {
            registry.queue_free(worker, container, 1);
        }
    }
}

impl QuarantineService {
    /// Checks the caller's permission and that every file is quarantined. No `files` selects all. Returns `None` if
    /// the cluster has never skipped an id, and no worker is known to have set a block aside.
    async fn select(
        &self,
        caller: &Principal,
        action: &'static str,
        files: &[i64],
    ) -> Result<Option<Selection>, Error> {
        let handle = &self.0.handle;
        handle.shared.authority.caller(caller).check_superuser(action)?;
        if files.len() > FILES_MAX {
            return Err(Error::Invalid(format!("the request names {} files; name at most {FILES_MAX}", files.len())));
        }
        let skipped_ids = handle.read(|read| meta::skipped_containers(read)).await?;
        if files.is_empty() {
            let has_blocks = |worker: &Worker| worker.quarantine(ContainerId(0)).next().is_some();
            let may_have_blocks =
                !skipped_ids.ranges.is_empty() || handle.shared.registry.lock().list().any(has_blocks);
            return Ok(may_have_blocks.then_some(Selection::All));
        }
        let next = handle.shared.counters().map(|counters| counters.next_container).unwrap_or_default();
        let check = |raw: &i64| {
            let container = FileId::from_wire(*raw).filter(|file| file.to_wire() == *raw).map(FileId::container);
            container.filter(|it| skipped_ids.is_foreign(*it, next) && !handle.shared.state.is_live(*it)).ok_or_else(
                || Error::Refused(format!("file-{raw} is not quarantined; see goosefs fsadmin quarantine ls")),
            )
        };
        Ok(Some(Selection::Files(files.iter().map(check).collect::<Result<_, _>>()?)))
    }
}

#[tonic::async_trait]
impl Quarantine for QuarantineService {
    async fn locate_quarantined(
        &self,
        request: Request<LocateQuarantinedRequest>,
    ) -> RpcResult<LocateQuarantinedResponse> {
        let (principal, file) = (require_principal(&request)?, request.get_ref().file);
        let selection = self.select(&principal, "locate quarantined blocks", file.as_slice()).await?;
        let workers = selection.map(|it| it.holders(&self.0.handle.shared.registry.lock())).unwrap_or_default();
        Ok(Response::new(LocateQuarantinedResponse { workers }))
    }

    async fn drop_quarantined(&self, request: Request<DropQuarantinedRequest>) -> RpcResult<DropQuarantinedResponse> {
        let principal = require_principal(&request)?;
        let DropQuarantinedRequest { files, all } = request.into_inner();
        let selection = self.select(&principal, "drop quarantined blocks", &files).await?;
        if all != files.is_empty() {
            return Err(Error::Invalid("select either some quarantined files or all of them".to_owned()).into());
        }
        let Some(selection) = selection else { return Ok(Response::new(DropQuarantinedResponse::default())) };
        let shared = &self.0.handle.shared;
        shared.must_lead()?;
        let mut registry = shared.registry.lock();
        selection.queue_removal(&mut registry);
        Ok(Response::new(DropQuarantinedResponse { workers: selection.holders(&registry) }))
    }
}
