//! The unary calls of BlockWorker.

use super::{block_of, status_of};
use crate::error::WorkerError;
use crate::hot::extra;
use crate::master_client::report_waiters::ReportWaiters;
use crate::read::{BlockRead, ReadSpec, Reads};
use crate::service::cross_zone::CrossZone;
use crate::write::Writes;
use proto::grpc::block::block_worker_server::BlockWorker;
use proto::grpc::block::{
    AsyncCacheRequest, AsyncCacheResponse, CheckBlocksRequest, CheckBlocksResponse, FreeWorkerRequest,
    FreeWorkerResponse, MoveBlockRequest, MoveBlockResponse, RemoveBlockRequest, RemoveBlockResponse, SyncCacheRequest,
    SyncCacheResponse,
};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio_util::task::TaskTracker;
use tonic::{Request, Response, Status};
use types::{BlockId, ErrorKind, Principal, RateKind};

/// Maximum number of blocks in one request.
const CHECK_BLOCKS_MAX: usize = 100_000;
/// Maximum number of concurrent background loads. Further requests fail as busy.
pub const ASYNC_CACHES_MAX: usize = 256;

/// The state that all calls share.
pub struct Service {
    pub reads: Arc<Reads>,
    pub writes: Arc<Writes>,
    pub tasks: TaskTracker,
    /// One permit per background load.
    pub loads: Arc<Semaphore>,
    pub operators: Operators,
    pub cross_zone: CrossZone,
    pub report_waiters: Arc<ReportWaiters>,
}

/// How long `FreeWorker` waits for the masters to learn about the removals before it responds.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);

/// The users that may administer the worker.
pub struct Operators(pub rpc::security::Superusers);

impl Operators {
    /// Checks that `caller` is an operator. `action` names the operation in the error.
    pub(super) fn check(&self, caller: &Principal, action: &str) -> Result<(), Status> {
        if self.0.contains(&caller.user, &caller.groups) {
            return Ok(());
        }
        let user = if self.0.security.is_required() { "the listed superusers" } else { &self.0.account };
        let group = &self.0.supergroup;
        let why = format!("only {user} and members of {group} may {action}; {} is neither", caller.user);
        Err(rpc::status(ErrorKind::Denied, why))
    }
}

impl Service {
    /// Returns those of `blocks` whose presence `caller` may learn. While authentication is required, these are the
    /// blocks of files that the caller may read or is writing.
    pub(super) async fn inspectable(&self, caller: &Principal, blocks: Vec<i64>) -> Result<Vec<i64>, Status> {
        check_block_count(blocks.len())?;
        let (superusers, resolver) = (&self.operators.0, &self.reads.resolver);
        if !superusers.security.is_required() || superusers.contains(&caller.user, &caller.groups) {
            return Ok(blocks);
        }
        let mut allowed = Vec::new();
        let cached = blocks
            .into_iter()
            .filter_map(BlockId::from_wire)
            .filter(|block| self.reads.store.resident_bytes(*block).is_some());
        for block in cached {
            let resolved = match resolver.for_read(caller, block.container()).await {
                Err(error) if !error.kind().is_transient() => resolver.for_write(caller, block.container()).await,
                resolved => resolved,
            };
            match resolved {
                Ok(_) => allowed.push(block.to_wire()),
                Err(error) if error.kind().is_transient() => return Err(status_of(&error)),
                Err(_) => {}
            }
        }
        Ok(allowed)
    }
}

/// Rejects a request that names more than [`CHECK_BLOCKS_MAX`] blocks.
pub(super) fn check_block_count(blocks: usize) -> Result<(), Status> {
    if blocks <= CHECK_BLOCKS_MAX {
        return Ok(());
    }
    let why = format!("the request names {blocks} blocks; send at most {CHECK_BLOCKS_MAX} per request");
    Err(status_of(&WorkerError::Invalid(why)))
}

/// Reads a whole block into the cache. `is_prefetch` means that no reader has requested it yet.
async fn load(reads: Arc<Reads>, caller: Principal, block: BlockId, is_prefetch: bool) -> Result<(), WorkerError> {
    let spec = ReadSpec { is_load: true, is_hinted: is_prefetch, ..ReadSpec::whole(block) };
    BlockRead::open(Arc::clone(&reads), caller, spec).await?.load().await?;
    reads.fetcher.wait_for_fetches(block).await;
    Ok(())
}

#[tonic::async_trait]
impl BlockWorker for Service {
    async fn check_blocks(
        &self,
        request: Request<CheckBlocksRequest>,
    ) -> Result<Response<CheckBlocksResponse>, Status> {
        let caller = Arc::clone(rpc::caller(request.extensions())?);
        let requested = self.inspectable(&caller, request.into_inner().block_ids).await?;
        let resident = |raw: i64| {
            let bytes = self.reads.store.resident_bytes(BlockId::from_wire(raw)?)?;
            Some((raw, i64::try_from(bytes).unwrap_or(i64::MAX)))
        };
        let block_cached_bytes = requested.into_iter().filter_map(resident).collect();
        Ok(Response::new(CheckBlocksResponse { block_cached_bytes }))
    }

    /// Removes an evictable block from the cache.
    async fn remove_block(
        &self,
        request: Request<RemoveBlockRequest>,
    ) -> Result<Response<RemoveBlockResponse>, Status> {
        let caller = Principal::clone(rpc::caller(request.extensions())?);
        let result = async {
            let block = block_of(request.get_ref().block_id)?;
            let Some(lease) = self.reads.store.lease(block).await? else { return Ok(()) };
            self.reads.resolver.for_read(&caller, block.container()).await?;
            if lease.class() != tier::Class::Evictable {
                return Err(WorkerError::Refused(format!(
                    "{block} is not evictable and may be the only copy; remove its file instead"
                )));
            }
            self.reads.store.remove(block);
            Ok(())
        };
        result.await.map_err(|error| status_of(&error))?;
        Ok(Response::new(RemoveBlockResponse {}))
    }

    /// Migrates a cached block to another medium, and responds when that is done.
    async fn move_block(&self, request: Request<MoveBlockRequest>) -> Result<Response<MoveBlockResponse>, Status> {
        let caller = Principal::clone(rpc::caller(request.extensions())?);
        let result = async {
            let MoveBlockRequest { block_id, medium_type } = request.into_inner();
            let block = block_of(block_id)?;
            self.reads.resolver.for_read(&caller, block.container()).await?;
            let name = medium_type.unwrap_or_default();
            let medium = tier::Medium::from_name(&name.to_ascii_uppercase());
            let unknown = || WorkerError::Invalid(format!("unknown medium {name:?}; use MEM, SSD or HDD"));
            self.reads.store.move_to(block, medium.ok_or_else(unknown)?).await
        };
        result.await.map_err(|error| status_of(&error))?;
        Ok(Response::new(MoveBlockResponse {}))
    }

    /// Removes every evictable block that is not open. Responds once the masters know, so that a subsequent load sees
    /// the blocks as missing.
    async fn free_worker(&self, request: Request<FreeWorkerRequest>) -> Result<Response<FreeWorkerResponse>, Status> {
        let caller = rpc::caller(request.extensions())?;
        self.operators.check(caller, "free a worker's cache")?;
        let (blocks, bytes) = self.reads.store.free_all();
        tracing::info!(by = caller.user, blocks, bytes, "freed the worker's cache");
        self.report_waiters.wait_until_reported(REPORT_TIMEOUT).await;
        Ok(Response::new(FreeWorkerResponse {}))
    }

    /// Loads a block in the background, unless such blocks are seldom read afterwards. Returns after the permission
    /// check.
    async fn async_cache(&self, request: Request<AsyncCacheRequest>) -> Result<Response<AsyncCacheResponse>, Status> {
        let caller = Principal::clone(rpc::caller(request.extensions())?);
        let block = block_of(request.get_ref().block_id).map_err(|error| status_of(&error))?;
        let file = self.reads.resolver.for_read(&caller, block.container()).await;
        let file = file.map_err(|error| super::read_status(&error))?;
        let mount = file.mount;
        let busy = WorkerError::Busy { what: "background block loads", limit: ASYNC_CACHES_MAX };
        if self.reads.rates.has_own(mount, &RateKind::STORE) && self.loads.available_permits() <= ASYNC_CACHES_MAX / 2 {
            return Err(status_of(&busy));
        }
        let permit = Arc::clone(&self.loads).try_acquire_owned().map_err(|_| status_of(&busy))?;
        let reads = Arc::clone(&self.reads);
        let AsyncCacheRequest { source_host, source_port, length, open_ufs_block_options, .. } = request.into_inner();
        let is_load = length.is_some() || open_ufs_block_options.is_some();
        // The explicit load of an official client overrides the admission rules. A hint does not.
        let is_admitted = open_ufs_block_options.is_some() || reads.may_follow_hint(&file, block);
        let source = source_host.filter(|host| !host.is_empty() && !is_load).zip(source_port);
        self.tasks.spawn(async move {
            let _permit = permit;
            // A request that names only a block and its source asks for passive caching.
            if let Some((host, port)) = source {
                if let Err(error) = extra::copy_for_client(&reads, &caller, block, &format!("{host}:{port}")).await {
                    tracing::debug!(%block, error = %error.sentence(), "cannot keep a copy for a local reader");
                }
                return;
            }
            let is_cached =
                reads.store.lease(block).await.is_ok_and(|lease| lease.is_some_and(|lease| lease.is_whole()));
            let block_range = file.range_of(block);
            let has_space = || reads.store.has_space_for_hint(block, block_range.end - block_range.start);
            if is_cached || !is_admitted || !reads.store.prefetch_budget().may_load() || !has_space() {
                return;
            }
            if let Err(error) = load(reads, caller, block, true).await {
                tracing::warn!(%block, error = %error.sentence(), "cannot load a block");
            }
        });
        Ok(Response::new(AsyncCacheResponse {}))
    }

    /// Loads a block, and responds when that is done.
    async fn sync_cache(&self, request: Request<SyncCacheRequest>) -> Result<Response<SyncCacheResponse>, Status> {
        let caller = Principal::clone(rpc::caller(request.extensions())?);
        let block = block_of(request.get_ref().block_id).map_err(|error| status_of(&error))?;
        load(Arc::clone(&self.reads), caller, block, false).await.map_err(|error| super::read_status(&error))?;
        let is_whole = match self.reads.store.lease(block).await {
            Ok(lease) => lease.is_some_and(|lease| lease.is_whole()),
            Err(error) => return Err(super::read_status(&error)),
        };
        Ok(Response::new(SyncCacheResponse { result: Some(is_whole) }))
    }
}
