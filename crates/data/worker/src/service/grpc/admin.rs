//! The worker's `goosefs.v1` service: administrative calls that the official protocol lacks.

mod export;

use super::service::{Service, check_block_count};
use super::{block_of, status_of};
use crate::block_store::DirectoryReport;
use crate::error::WorkerError;
use crate::worker::reload::{SettingsLoader, reload};
use crate::write::append;
use proto::admin::worker_admin_server::WorkerAdmin;
use proto::admin::{
    CacheEstimate, CacheReportRequest, CacheReportResponse, DescribeBlocksRequest, DescribeBlocksResponse,
    DirectoryUse, EvictionReportRequest, EvictionReportResponse, ExportBlockRequest, ExportBlockResponse, HeldBlock,
    HeldBlocksRequest, HeldBlocksResponse, LinkBlocksRequest, LinkBlocksResponse, PrefetchRequest, PrefetchResponse,
    ProveStoreRequest, ProveStoreResponse, ReloadSettingsRequest, ReloadSettingsResponse, RequestReportRequest,
    RequestReportResponse, StorageDirectory, StoreProgressRequest, StoreProgressResponse, TransferRequest,
    TransferResponse,
};
use std::sync::Arc;
use std::time::Duration;
use tonic::codegen::BoxStream;
use tonic::{Request, Response, Status, Streaming};
use types::{BlockId, FileId, MountId, Principal};

/// How long `LinkBlocks` waits for the masters to learn the locations of the linked blocks.
const LINK_REPORT_TIMEOUT: Duration = Duration::from_millis(250);

/// The admin service, which runs beside the official block service.
pub struct Admin {
    pub service: Arc<Service>,
    pub settings: Arc<SettingsLoader>,
}

#[tonic::async_trait]
impl WorkerAdmin for Admin {
    /// Like `CheckBlocks`, but also returns each block's medium.
    async fn held_blocks(&self, request: Request<HeldBlocksRequest>) -> Result<Response<HeldBlocksResponse>, Status> {
        let caller = Arc::clone(rpc::caller(request.extensions())?);
        let requested = request.into_inner().blocks.into_iter().map(u64::cast_signed).collect();
        let requested = self.service.inspectable(&caller, requested).await?;
        let describe = |block: i64| {
            let (resident_bytes, medium) =
                self.service.reads.store.resident_bytes_and_medium(BlockId::from_wire(block)?)?;
            Some(HeldBlock { block: block.cast_unsigned(), resident_bytes, tier_alias: medium.name().to_owned() })
        };
        Ok(Response::new(HeldBlocksResponse { blocks: requested.into_iter().filter_map(describe).collect() }))
    }

    async fn link_blocks(&self, request: Request<LinkBlocksRequest>) -> Result<Response<LinkBlocksResponse>, Status> {
        let caller = Principal::clone(rpc::caller(request.extensions())?);
        let LinkBlocksRequest { file, is_cached } = request.into_inner();
        let invalid = || status_of(&WorkerError::Invalid(format!("{file} is not a valid file id")));
        let (draft, writes) =
            (FileId::from_wire(file).ok_or_else(invalid)?.container(), Arc::clone(&self.service.writes));
        let link = async move { append::link_blocks(&writes, &caller, draft, is_cached).await };
        let linked = self.service.tasks.spawn(link).await.unwrap_or(Err(WorkerError::Stopping));
        // The ring places the new block ids elsewhere, so readers find the blocks only through their locations.
        if !linked.map_err(|error| status_of(&error))?.sole_worker && !is_cached {
            let reported = self.service.report_waiters.wait_until_reported(LINK_REPORT_TIMEOUT);
            futures::future::join(reported, async { self.service.writes.store.wake().notify_one() }).await;
        }
        Ok(Response::new(LinkBlocksResponse {}))
    }

    async fn prefetch(&self, request: Request<PrefetchRequest>) -> Result<Response<PrefetchResponse>, Status> {
        let caller = Arc::clone(rpc::caller(request.extensions())?);
        let (PrefetchRequest { block, offset, length }, reads) = (request.into_inner(), &self.service.reads);
        let prefetch = async {
            let block = block_of(Some(block))?;
            let file = reads.resolver.for_read(&caller, block.container()).await?;
            reads.prefetch(&file, block, offset..offset.saturating_add(length)).await
        };
        Ok(Response::new(PrefetchResponse { is_cached: prefetch.await.map_err(|error| status_of(&error))? }))
    }

    async fn store_progress(
        &self,
        request: Request<StoreProgressRequest>,
    ) -> Result<Response<StoreProgressResponse>, Status> {
        rpc::caller(request.extensions())?;
        let StoreProgressRequest { mount, is_upload } = request.into_inner();
        let silence = self.service.writes.mounts.silence(MountId(mount), is_upload);
        let silent_ms = silence.map(|silence| u64::try_from(silence.as_millis()).unwrap_or(u64::MAX));
        Ok(Response::new(StoreProgressResponse { silent_ms }))
    }

    async fn transfer(
        &self,
        request: Request<Streaming<TransferRequest>>,
    ) -> Result<Response<BoxStream<TransferResponse>>, Status> {
        let caller = Principal::clone(rpc::caller(request.extensions())?);
        Ok(Response::new(Box::pin(super::transfer::serve(&self.service, caller, request.into_inner()))))
    }

    async fn describe_blocks(
        &self,
        request: Request<DescribeBlocksRequest>,
    ) -> Result<Response<DescribeBlocksResponse>, Status> {
        self.service.operators.check(rpc::caller(request.extensions())?, "list quarantined blocks")?;
        let files = request.into_inner().files;
        check_block_count(files.len())?;
        let mut blocks = Vec::new();
        for file in files.into_iter().filter_map(FileId::from_wire) {
            blocks.extend(export::describe(&self.service.reads.store, file.container()).await);
        }
        Ok(Response::new(DescribeBlocksResponse { blocks }))
    }

    async fn export_block(
        &self,
        request: Request<ExportBlockRequest>,
    ) -> Result<Response<ExportBlockResponse>, Status> {
        self.service.operators.check(rpc::caller(request.extensions())?, "export quarantined blocks")?;
        let ExportBlockRequest { block, offset } = request.into_inner();
        let block = block_of(Some(block.cast_signed())).map_err(|error| status_of(&error))?;
        export::read(&self.service.reads, block, offset).await.map(Response::new).map_err(|error| status_of(&error))
    }

    async fn cache_report(
        &self,
        request: Request<CacheReportRequest>,
    ) -> Result<Response<CacheReportResponse>, Status> {
        let report = self.service.reads.store.hit_ratio_estimates().await.map_err(|error| status_of(&error))?;
        let directory = |directory: DirectoryReport| DirectoryUse {
            tier: directory.tier.into(),
            tier_alias: directory.medium.name().to_owned(),
            path: directory.path.display().to_string(),
            capacity_bytes: directory.capacity_bytes,
            used_bytes: directory.used_bytes,
            hour_bytes: directory.recent_usage.hour_bytes,
            day_bytes: directory.recent_usage.day_bytes,
        };
        let store = &self.service.reads.store;
        let superusers = &self.service.operators.0;
        let is_superuser = rpc::caller(request.extensions()).is_ok_and(|it| superusers.contains(&it.user, &it.groups));
        let mut namespaces = store.namespaces();
        // Only the master knows which users may see a store's URI.
        if superusers.security.is_required() && !is_superuser {
            namespaces.iter_mut().for_each(|namespace| namespace.ufs_uri.clear());
        }
        Ok(Response::new(CacheReportResponse {
            capacity_bytes: report.capacity_bytes,
            reads: report.reads,
            hits: report.hits,
            sampled_reads: report.sampled,
            estimates: report.estimates.iter().map(|it| estimate_to_wire(it, it.hits)).collect(),
            namespaces,
            directories: store.directories().into_iter().map(directory).collect(),
            cached_room_bytes: Some(store.evictable_capacity_bytes()),
            fills_up: report.fills_up,
        }))
    }

    async fn eviction_report(
        &self,
        _request: Request<EvictionReportRequest>,
    ) -> Result<Response<EvictionReportResponse>, Status> {
        let reads = &self.service.reads;
        let report = reads.store.hit_ratio_estimates().await.map_err(|error| status_of(&error))?;
        Ok(Response::new(EvictionReportResponse {
            mode: report.choice.map(|choice| choice.mode.name().to_owned()),
            mode_reason: report.choice.map(|choice| choice.reason()),
            read_bytes: report.read_bytes,
            hit_bytes: report.hit_bytes,
            estimates: report.estimates.iter().map(|it| estimate_to_wire(it, it.hit_bytes)).collect(),
            prefetched_bytes: reads.metrics.read_prefetched_bytes.get(),
        }))
    }

    async fn request_report(
        &self,
        _request: Request<RequestReportRequest>,
    ) -> Result<Response<RequestReportResponse>, Status> {
        let report = self.service.reads.store.hit_ratio_estimates().await.map_err(|error| status_of(&error))?;
        let policy = report.estimates.first().map(|current| current.eviction);
        let capacities = report.estimates.iter().filter(|it| Some(it.eviction) == policy);
        let requests = capacities.map(|it| (it.capacity_percent, it.requests)).collect();
        let metrics = &self.service.reads.metrics;
        let waited_reads = Some(metrics.waited_reads.get());
        Ok(Response::new(RequestReportResponse { requests, waited_reads, client_reads: metrics.spaces.read_count() }))
    }

    async fn prove_store(&self, request: Request<ProveStoreRequest>) -> Result<Response<ProveStoreResponse>, Status> {
        self.service.operators.check(rpc::caller(request.extensions())?, "check the under stores")?;
        Ok(Response::new(self.service.writes.mounts.prove(MountId(request.get_ref().mount)).await))
    }

    async fn reload_settings(
        &self,
        request: Request<ReloadSettingsRequest>,
    ) -> Result<Response<ReloadSettingsResponse>, Status> {
        let caller = rpc::caller(request.extensions())?;
        self.service.operators.check(caller, "reload a worker's settings")?;
        tracing::info!(by = caller.user, "reloading settings");
        let store = &self.service.reads.store;
        let reloaded = reload(store, Arc::clone(&self.settings)).await.map_err(|error| status_of(&error))?;
        let directory = |directory: DirectoryReport| {
            let drain =
                if directory.retiring { store.drain_status(directory.index) } else { tier::DrainStatus::default() };
            StorageDirectory {
                path: directory.path.display().to_string(),
                tier: directory.tier.into(),
                medium: directory.medium.name().to_owned(),
                capacity_bytes: directory.capacity_bytes,
                used_bytes: directory.used_bytes,
                lost: directory.failure,
                retiring: directory.retiring,
                blocks: drain.blocks,
                stuck: drain.stuck.map(|error| error.to_string()).unwrap_or_default(),
            }
        };
        Ok(Response::new(ReloadSettingsResponse {
            changes: reloaded.changes,
            at_next_start: reloaded.at_next_start,
            directories: store.directories().into_iter().map(directory).collect(),
        }))
    }
}

fn estimate_to_wire(estimate: &tier::Estimate, hits: u64) -> CacheEstimate {
    CacheEstimate { policy: estimate.eviction.name().to_owned(), capacity_percent: estimate.capacity_percent, hits }
}
