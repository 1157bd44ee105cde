//! Cluster administration and reports.

use crate::op::load::PARALLEL_CHECKS;
use crate::{Error, FileSystem, MasterInfo, Result, WorkerStatus, transport};
use futures::stream::{self, StreamExt};
use proto::admin::admin_client::AdminClient;
use proto::admin::change_members_request::Step;
use proto::admin::worker_admin_client::WorkerAdminClient;
use proto::admin::{
    AuditMetadataRequest, AuditMetadataResponse, BackupRequest, BackupResponse as Backup, CacheReportResponse,
    ChangeMembersRequest, CheckStoresRequest, CheckpointNowRequest, CompactMetastoreRequest, CompactMetastoreResponse,
    DamagedFile, DamagedFilesRequest, ElectRequest, EvictionReportResponse, MasterInfoRequest, MetadataReportRequest,
    MetadataReportResponse, ProveStoreRequest, ProveStoreResponse, QuarantinedFile, QuarantinedRequest,
    ReloadSettingsResponse, RequestReportRequest, RequestReportResponse, SettingWarning, SettingWarningsRequest,
    SkippedKeysRequest, SkippedKeysResponse, StoreFailure,
};
use proto::grpc::block::{
    GetCapacityBytesPOptions, GetUsedBytesPOptions, GetWorkerLostStoragePOptions, GetWorkerReportPOptions, WorkerRange,
};
use proto::grpc::file::GetMountTablePRequest;
use proto::grpc::metric::GetMetricsPOptions;
use std::collections::BTreeMap;

/// One metric's value.
#[derive(Clone, PartialEq, Debug)]
pub enum MetricValue {
    /// A counter or gauge.
    Number(f64),
    /// A textual value.
    Text(String),
}

/// An under store mounted in the file system.
#[derive(Clone, PartialEq, Debug)]
pub struct Mount {
    /// The mount point.
    pub path: String,
    /// The URI of the under store.
    pub ufs_uri: String,
    /// The kind of under store.
    pub ufs_type: String,
    /// Capacity of the under store, if it reports one.
    pub capacity_bytes: Option<u64>,
    /// Usage of the under store, if it reports one.
    pub used_bytes: Option<u64>,
    /// Whether writes are rejected.
    pub read_only: bool,
    /// The mount's `shared` flag.
    pub shared: bool,
    /// Under-store properties.
    pub properties: BTreeMap<String, String>,
}

/// The storage directories of one worker that no longer accept writes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LostStorage {
    /// The worker's host.
    pub host: String,
    /// The worker's RPC port.
    pub port: u16,
    /// Each directory with the cause that the worker reported.
    pub directories: Vec<String>,
}

impl FileSystem {
    /// Runs `call` on a gRPC connection to the leader, with retries and failover. It must be safe to repeat.
    #[doc(hidden)]
    pub async fn call_leader<T, F>(&self, method: &str, call: impl Fn(rpc::Service) -> F) -> Result<T>
    where
        F: Future<Output = std::result::Result<T, tonic::Status>>,
    {
        self.shared.master.call_streaming("call", method, call).await
    }

    /// Returns the leader's status and the usage of each tier.
    pub async fn master_info(&self) -> Result<MasterInfo> {
        self.shared.master.call("read", "the master's status", MasterInfoRequest {}).await
    }

    /// Transfers leadership to the master at `address`, as listed in `goosefs.master.embedded.journal.addresses`.
    pub async fn elect(&self, address: &str) -> Result<()> {
        let request = ElectRequest { address: address.to_owned() };
        self.shared.master.call("transfer leadership to", address, request).await.map(drop)
    }

    /// Adds the master waiting at `address` to the group.
    pub async fn add_master(&self, address: &str) -> Result<()> {
        self.change_members("add the master", address, Step::Add(address.to_owned())).await
    }

    /// Replaces the group member at `address` with the empty master now waiting there.
    pub async fn replace_master(&self, address: &str) -> Result<()> {
        self.change_members("replace the master", address, Step::Replace(address.to_owned())).await
    }

    /// Removes a master from the group.
    pub async fn remove_master(&self, address: &str) -> Result<()> {
        self.change_members("remove the master", address, Step::Remove(address.to_owned())).await
    }

    async fn change_members(&self, verb: &'static str, address: &str, step: Step) -> Result<()> {
        self.shared.master.call(verb, address, ChangeMembersRequest { step: Some(step) }).await.map(drop)
    }

    /// Makes the leader flush its state and truncate its journal. Returns the index of the last entry covered.
    pub async fn checkpoint_now(&self) -> Result<u64> {
        Ok(self.shared.master.call("request", "a checkpoint", CheckpointNowRequest {}).await?.index)
    }

    /// Compacts the leader's metastore. Returns its size in bytes before and after.
    ///
    /// `progress` receives the current size about once a second. Dropping the call cancels the compaction within
    /// seconds. The master rewrites the whole database while it keeps serving.
    ///
    /// Errors: Denied except for superusers; another compaction is running; database errors.
    pub async fn compact_metastore(&self, mut progress: impl FnMut(u64)) -> Result<(u64, u64)> {
        let call = |service| async move {
            Ok(AdminClient::new(service).compact_metastore(CompactMetastoreRequest {}).await?.into_inner())
        };
        let refused = |status: tonic::Status| Error::refused("compact", "the metadata database", &status);
        let mut reports = self.shared.master.call_streaming("compact", "the metadata database", call).await?;
        let mut last = CompactMetastoreResponse::default();
        while let Some(report) = reports.message().await.map_err(refused)? {
            progress(report.bytes);
            last = report;
        }
        Ok((last.bytes_before, last.bytes))
    }

    /// Backs up the leader's metadata, including every change acknowledged before the call.
    ///
    /// `directory` is in the root under store, or on the leader's host if `local` is set. It defaults to
    /// `goosefs.master.backup.directory`. `progress` receives the bytes written so far. Dropping the call cancels the
    /// backup. The master reads its whole state while it keeps serving.
    ///
    /// Errors: Denied except for superusers; another backup is running; under-store or disk errors.
    pub async fn backup(&self, directory: Option<&str>, local: bool, mut progress: impl FnMut(u64)) -> Result<Backup> {
        let call = |service| {
            let request = BackupRequest { directory: directory.unwrap_or_default().to_owned(), local };
            async move { AdminClient::new(service).backup(request).await.map(tonic::Response::into_inner) }
        };
        let refused = |status: tonic::Status| Error::refused("write", "a backup", &status);
        let mut reports = self.shared.master.call_streaming("write", "a backup", call).await?;
        let mut last = Backup::default();
        while let Some(report) = reports.message().await.map_err(refused)? {
            progress(report.bytes);
            last = report;
        }
        Ok(last)
    }

    /// Returns the composition and size of the leader's metadata. The cost does not depend on the number of files.
    ///
    /// Errors: Denied except for superusers.
    pub async fn metadata_report(&self) -> Result<MetadataReportResponse> {
        self.shared.master.call("report on", "the metadata", MetadataReportRequest {}).await
    }

    /// Checks the leader's metadata for inconsistencies and, if `repair` is set, repairs those that it can.
    ///
    /// `on_report` receives each report; the last is marked done. Dropping the call stops the audit and keeps completed
    /// repairs. The master reads all records while it keeps serving.
    ///
    /// Errors: Denied except for superusers; another audit is running.
    pub async fn audit_metadata(&self, repair: bool, mut on_report: impl FnMut(&AuditMetadataResponse)) -> Result<()> {
        let call = |service| async move {
            Ok(AdminClient::new(service).audit_metadata(AuditMetadataRequest { repair }).await?.into_inner())
        };
        let refused = |status: tonic::Status| Error::refused("audit", "the metadata", &status);
        let mut reports = self.shared.master.call_streaming("audit", "the metadata", call).await?;
        let mut is_done = false;
        while let Some(report) = reports.message().await.map_err(refused)? {
            on_report(&report);
            is_done = report.done;
        }
        match is_done {
            true => Ok(()),
            false => Err(refused(tonic::Status::unavailable("the master stopped the audit early; run it again"))),
        }
    }

    /// Lists live and lost workers. Unlike [`FileSystem::workers`], it always queries the master.
    pub async fn worker_report(&self) -> Result<Vec<WorkerStatus>> {
        let options = GetWorkerReportPOptions {
            worker_range: Some(WorkerRange::All.into()),
            ..GetWorkerReportPOptions::default()
        };
        let response = self.shared.master.call("report", "workers", options).await?;
        response.worker_infos.into_iter().map(WorkerStatus::from_wire).collect()
    }

    /// Returns each live worker's recent cache hits, with estimates for other policies and capacities.
    ///
    /// Errors: NoWorker. An unreachable worker has an error in its own entry. Cost: one call per worker.
    pub async fn cache_reports(&self) -> Result<Vec<(WorkerStatus, Result<CacheReportResponse>)>> {
        let live = self.shared.workers.live(&self.shared.master, "report on", "caches").await?;
        let query = |worker: WorkerStatus| async move {
            let response = self.cache_report(&worker).await;
            (worker, response)
        };
        Ok(stream::iter(live.members.clone()).map(query).buffered(PARALLEL_CHECKS).collect().await)
    }

    /// Returns one entry of [`FileSystem::cache_reports`]. It never waits for a worker to register.
    #[doc(hidden)]
    pub async fn cache_report(&self, worker: &WorkerStatus) -> Result<CacheReportResponse> {
        let response = self.shared.workers.call(worker, transport::cache_report).await;
        let subject = || format!("the cache of worker {}:{}", worker.host, worker.port);
        response.map_err(|status| Error::refused("report on", subject(), &status))
    }

    /// Makes a worker check its access to the store of a mount.
    ///
    /// Errors: Denied except for superusers; Unimplemented for a worker before 0.5.0.
    #[doc(hidden)]
    pub async fn prove_store(&self, worker: &WorkerStatus, mount: u64) -> Result<ProveStoreResponse> {
        let call = |service| async move {
            Ok(WorkerAdminClient::new(service).prove_store(ProveStoreRequest { mount }).await?.into_inner())
        };
        self.shared.workers.call(worker, call).await.map_err(|status| Error::refused("call", "the worker", &status))
    }

    /// Returns a worker's eviction mode and its hits in bytes. Errors: Unimplemented for a worker before 0.5.0.
    #[doc(hidden)]
    pub async fn eviction_report(&self, worker: &WorkerStatus) -> Result<EvictionReportResponse> {
        let response = self.shared.workers.call(worker, transport::eviction_report).await;
        let subject = || format!("the eviction of worker {}:{}", worker.host, worker.port);
        response.map_err(|status| Error::refused("report on", subject(), &status))
    }

    /// Returns the store requests that a worker's recent reads would need at other capacities, and the reads that
    /// waited. Errors: Unimplemented for a worker before 0.7.0.
    #[doc(hidden)]
    pub async fn request_report(&self, worker: &WorkerStatus) -> Result<RequestReportResponse> {
        let call = |service| async move {
            let report = WorkerAdminClient::new(service).request_report(RequestReportRequest {}).await?;
            Ok(report.into_inner())
        };
        self.shared.workers.call(worker, call).await.map_err(|status| Error::refused("call", "the worker", &status))
    }

    /// Makes a worker reload its settings and apply those that can change at run time. Call it again to see progress.
    ///
    /// Errors: Denied except for superusers; invalid settings, in which case nothing changes. Cost: a scan of each new
    /// directory.
    pub async fn reload_worker(&self, worker: &WorkerStatus) -> Result<ReloadSettingsResponse> {
        let response = self.shared.workers.call(worker, transport::reload_settings).await;
        let subject = || format!("the settings of worker {}:{}", worker.host, worker.port);
        response.map_err(|status| Error::refused("reload", subject(), &status))
    }

    /// Lists the workers that reported failed storage directories.
    pub async fn lost_storage(&self) -> Result<Vec<LostStorage>> {
        let response = self.shared.master.call("request", "lost storage", GetWorkerLostStoragePOptions {}).await?;
        let lost = response.worker_lost_storage_info.into_iter().map(|info| {
            let address = info.address.unwrap_or_default();
            LostStorage {
                host: address.host.unwrap_or_default(),
                port: address.rpc_port.and_then(|port| u16::try_from(port).ok()).unwrap_or(0),
                directories: info.lost_storage.map(|list| list.storage).unwrap_or_default(),
            }
        });
        Ok(lost.filter(|worker| !worker.directories.is_empty()).collect())
    }

    /// Lists the under-store keys skipped since the master started because they are not valid paths.
    ///
    /// Errors: Denied except for superusers.
    pub async fn skipped_keys(&self) -> Result<SkippedKeysResponse> {
        self.shared.master.call("list", "skipped store keys", SkippedKeysRequest {}).await
    }

    /// Lists cached blocks of files unknown to the current namespace history, by worker and file. Also returns the
    /// number of blocks omitted from the list.
    ///
    /// Errors: Denied except for superusers.
    pub async fn quarantined(&self) -> Result<(Vec<QuarantinedFile>, u64)> {
        let mut files: Vec<QuarantinedFile> = Vec::new();
        loop {
            let last = files.last().map_or((0, 0), |file| (file.worker, file.container));
            let request = QuarantinedRequest { after_worker: last.0, after_container: last.1 };
            let response = self.shared.master.call("list", "quarantined blocks", request).await?;
            files.extend(response.files);
            if !response.more {
                return Ok((files, response.not_listed));
            }
        }
    }

    /// Lists files with corrupt data that has no intact copy on any worker or in an under store.
    ///
    /// Errors: Denied except for superusers; Unimplemented by a master of an earlier release.
    pub async fn damaged_files(&self) -> Result<Vec<DamagedFile>> {
        Ok(self.shared.master.call("list", "damaged files", DamagedFilesRequest {}).await?.files)
    }

    /// Makes the master send one request to every under store, and returns the failures.
    /// Errors: Denied for all but superusers, Unimplemented by a master of an earlier release.
    pub async fn check_stores(&self) -> Result<Vec<StoreFailure>> {
        Ok(self.shared.master.call("check", "the under stores", CheckStoresRequest {}).await?.failures)
    }

    /// Lists the start-up warnings of the leader and the live workers. Errors: as [`FileSystem::check_stores`].
    pub async fn setting_warnings(&self) -> Result<Vec<SettingWarning>> {
        Ok(self.shared.master.call("list", "warnings about settings", SettingWarningsRequest {}).await?.warnings)
    }

    /// Returns a link that logs in to the leader's web UI, and how long it is valid. Treat it like a password.
    /// Errors: as [`FileSystem::check_stores`].
    pub async fn web_login(&self) -> Result<(String, std::time::Duration)> {
        let link = self.shared.master.call("request", "a login link", proto::admin::WebLoginRequest {}).await?;
        Ok((link.url, std::time::Duration::from_millis(link.valid_ms)))
    }

    /// Returns the total cache capacity of the live workers.
    pub async fn capacity_bytes(&self) -> Result<u64> {
        let response = self.shared.master.call("request", "the capacity", GetCapacityBytesPOptions {}).await?;
        Ok(u64::try_from(response.bytes.unwrap_or(0)).unwrap_or(0))
    }

    /// Returns the total bytes cached on the live workers.
    pub async fn used_bytes(&self) -> Result<u64> {
        let response = self.shared.master.call("request", "the used bytes", GetUsedBytesPOptions {}).await?;
        Ok(u64::try_from(response.bytes.unwrap_or(0)).unwrap_or(0))
    }

    /// Lists the mounts, sorted by path.
    pub async fn mounts(&self) -> Result<Vec<Mount>> {
        let response = self.shared.master.call("read", "the mount table", GetMountTablePRequest {}).await?;
        let size = |bytes: Option<i64>| bytes.and_then(|bytes| u64::try_from(bytes).ok());
        let mut mounts: Vec<Mount> = response
            .mount_points
            .into_iter()
            .map(|(path, info)| Mount {
                path,
                ufs_uri: info.ufs_uri.unwrap_or_default(),
                ufs_type: info.ufs_type.unwrap_or_default(),
                capacity_bytes: size(info.ufs_capacity_bytes),
                used_bytes: size(info.ufs_used_bytes),
                read_only: info.read_only.unwrap_or(false),
                shared: info.shared.unwrap_or(false),
                properties: info.properties.into_iter().collect(),
            })
            .collect();
        mounts.sort_by(|a, b| a.path.cmp(&b.path));
        Ok(mounts)
    }

    /// Returns the master's cluster metrics by name.
    pub async fn metrics(&self) -> Result<BTreeMap<String, MetricValue>> {
        let response = self.shared.master.call("read", "the metrics", GetMetricsPOptions {}).await?;
        let value = |metric: proto::grpc::metric::MetricValue| match metric.string_value {
            Some(text) => MetricValue::Text(text),
            None => MetricValue::Number(metric.double_value.unwrap_or(0.0)),
        };
        Ok(response.metrics.into_iter().map(|(name, metric)| (name, value(metric))).collect())
    }
}
