//! Administration of the cluster, namespaces, jobs and access keys.

use client::jobs::{JobList, JobStatus, NewJob, ReplicationBounds, SetReplication};
use client::{
    AccessKey, AccessKeySecret, AuditReport, Backup, CacheReport, CheckConsistency, DamagedFile, FailedPersist,
    FailedPersists, FileStatus, FileSystem, Held, Inconsistency, Leftover, Loaded, LostStorage, MasterInfo,
    MetadataReport, MetricValue, Mount, Namespace, NamespaceChange, NewNamespace, QuarantinedFile, ReloadedSettings,
    Result, Savings, SettingWarning, SkippedKeys, StoreFailure, SyncPoint, TreeOperation, TtlAction, TtlRule,
    WorkerStatus,
};
use rpc::WorkerToken;
use std::collections::{BTreeMap, HashMap};
use std::fmt::Debug;
use std::time::Duration;
use types::{BlockId, CacheShare, GfsPath, ReadPolicy, Secret, WorkerId, WriteType};

structs! {
    Mount: Clone, PartialEq, Debug {
        path: String, ufs_uri: String, ufs_type: String, capacity_bytes: Option<u64>, used_bytes: Option<u64>,
        read_only: bool, shared: bool, properties: BTreeMap<String, String>,
    }
    LostStorage: Clone, Eq, Debug { host: String, port: u16, directories: Vec<String> }
    NewNamespace: Clone, Debug {
        name: String, ufs_uri: String, read_only: bool, shared: bool, write_policy: Option<WriteType>,
        read_policy: Option<ReadPolicy>, properties: BTreeMap<String, String>, secrets: BTreeMap<String, Secret>,
    }
    NamespaceChange: Clone, Debug {
        read_only: Option<bool>, shared: Option<bool>, properties: BTreeMap<String, Secret>,
    }
    Loaded: Copy, Eq, Debug { block: BlockId, bytes: u64 }
    Held: Clone, Ord, Debug { worker: WorkerId, bytes: u64, tier: String }
    CheckConsistency: Copy, Default, Debug { repair: bool, concurrency: u32 }
}

enums! {
    MetricValue: Clone, PartialEq, Debug { Number(value: f64), Text(value: String) }
}

traits! {
    AccessKeySecret: Clone, Debug;
}

functions! {
    impl FileSystem {
        async fn master_info(self: &Self) -> Result<MasterInfo>;
        async fn elect(self: &Self, address: &str) -> Result<()>;
        async fn add_master(self: &Self, address: &str) -> Result<()>;
        async fn replace_master(self: &Self, address: &str) -> Result<()>;
        async fn remove_master(self: &Self, address: &str) -> Result<()>;
        async fn checkpoint_now(self: &Self) -> Result<u64>;
        async fn compact_metastore(self: &Self, progress: impl FnMut(u64) + Send) -> Result<(u64, u64)>;
        async fn backup(
            self: &Self, directory: Option<&str>, local: bool, progress: impl FnMut(u64) + Send,
        ) -> Result<Backup>;
        async fn metadata_report(self: &Self) -> Result<MetadataReport>;
        async fn audit_metadata(self: &Self, repair: bool, see: impl FnMut(&AuditReport) + Send) -> Result<()>;
        async fn worker_report(self: &Self) -> Result<Vec<WorkerStatus>>;
        async fn cache_reports(self: &Self) -> Result<Vec<(WorkerStatus, Result<CacheReport>)>>;
        async fn reload_worker(self: &Self, worker: &WorkerStatus) -> Result<ReloadedSettings>;
        async fn lost_storage(self: &Self) -> Result<Vec<LostStorage>>;
        async fn skipped_keys(self: &Self) -> Result<SkippedKeys>;
        async fn quarantined(self: &Self) -> Result<(Vec<QuarantinedFile>, u64)>;
        async fn damaged_files(self: &Self) -> Result<Vec<DamagedFile>>;
        async fn check_stores(self: &Self) -> Result<Vec<StoreFailure>>;
        async fn setting_warnings(self: &Self) -> Result<Vec<SettingWarning>>;
        async fn web_login(self: &Self) -> Result<(String, Duration)>;
        async fn capacity_bytes(self: &Self) -> Result<u64>;
        async fn used_bytes(self: &Self) -> Result<u64>;
        async fn mounts(self: &Self) -> Result<Vec<Mount>>;
        async fn metrics(self: &Self) -> Result<BTreeMap<String, MetricValue>>;
        async fn create_namespace(self: &Self, new: NewNamespace) -> Result<()>;
        async fn delete_namespace(self: &Self, name: &str) -> Result<()>;
        async fn force_delete_namespace(self: &Self, name: &str) -> Result<()>;
        async fn namespaces(self: &Self) -> Result<Vec<Namespace>>;
        async fn set_policy(
            self: &Self, name: &str, write: Option<Option<WriteType>>, read: Option<Option<ReadPolicy>>,
        ) -> Result<()>;
        async fn restrict_cache(self: &Self, paths: &[GfsPath]) -> Result<()>;
        async fn pin(self: &Self, path: &GfsPath, pinned: bool) -> Result<()>;
        async fn pins(self: &Self) -> Result<Vec<GfsPath>>;
        async fn set_cache_share(self: &Self, name: &str, share: Option<CacheShare>) -> Result<()>;
        async fn update_namespace(self: &Self, name: &str, change: NamespaceChange) -> Result<()>;
        async fn workers(self: &Self) -> Result<Vec<WorkerStatus>>;
        async fn free_worker(self: &Self, worker: &WorkerStatus) -> Result<()>;
        // This future is not `Send` in the release.
        fn held_blocks(self: &Self, blocks: &[BlockId]) -> impl Future<Output = Result<HashMap<BlockId, Vec<Held>>>>;
        async fn load(self: &Self, file: &FileStatus, progress: impl FnMut(Loaded) + Send) -> Result<()>;
        async fn places(self: &Self, file: &FileStatus) -> Result<Vec<(WorkerId, u64)>>;
        async fn start_sync(self: &Self, path: &GfsPath, prefetch: bool) -> Result<()>;
        async fn stop_sync(self: &Self, path: &GfsPath) -> Result<()>;
        async fn sync_points(self: &Self) -> Result<Vec<SyncPoint>>;
        async fn check_consistency(
            self: &Self, path: &GfsPath, options: CheckConsistency, report: impl FnMut(Inconsistency) + Send,
        ) -> Result<()>;
        async fn set_ttl(self: &Self, path: &GfsPath, ttl: Option<(Duration, TtlAction)>) -> Result<()>;
        async fn ttl(self: &Self, path: &GfsPath) -> Result<Option<TtlRule>>;
        async fn ttls(self: &Self) -> Result<Vec<TtlRule>>;
        async fn retry_failed_persists(self: &Self) -> Result<bool>;
        async fn schedule_persist(self: &Self, path: &GfsPath, wait: Duration) -> Result<()>;
        async fn persist_failure(self: &Self, path: &GfsPath) -> Result<Option<FailedPersist>>;
        async fn failed_persists(self: &Self) -> Result<FailedPersists>;
        async fn tree_operations(self: &Self) -> Result<Vec<TreeOperation>>;
        async fn leftovers(self: &Self) -> Result<Vec<Leftover>>;
        async fn savings(self: &Self, period: Duration) -> Result<Savings>;
        async fn report_counters(self: &Self, increments: Vec<(String, u64)>) -> Result<()>;
        async fn create_access_key(self: &Self, user: &str) -> Result<AccessKeySecret>;
        async fn access_keys(self: &Self, user: Option<&str>) -> Result<Vec<AccessKey>>;
        async fn revoke_access_key(self: &Self, id: &str) -> Result<()>;
        async fn resolve_access_key(self: &Self, id: &str, token: &WorkerToken) -> Result<Option<AccessKeySecret>>;
        async fn submit_job(self: &Self, job: NewJob) -> Result<JobStatus>;
        async fn job(self: &Self, id: u64) -> Result<JobStatus>;
        async fn poll_job(self: &Self, id: u64) -> Result<JobStatus>;
        async fn jobs(self: &Self) -> Result<JobList>;
        async fn cancel_job(self: &Self, id: u64) -> Result<JobStatus>;
        async fn retry_job(self: &Self, id: u64) -> Result<JobStatus>;
        async fn set_replication(self: &Self, change: SetReplication) -> Result<ReplicationBounds>;
    }
}

// `AccessKeySecret` is non-exhaustive, so it may gain fields.
const _: fn(AccessKeySecret) -> (String, String, Secret) =
    |AccessKeySecret { id, user, secret, .. }| (id, user, secret);

/// Passes callbacks that are neither `Send` nor `'static`.
fn local_callbacks(fs: &FileSystem, file: &FileStatus, calls: &std::cell::Cell<u64>) {
    drop(fs.compact_metastore(|_| calls.set(1)));
    drop(fs.backup(None, false, |_| calls.set(1)));
    drop(fs.audit_metadata(false, |_| calls.set(1)));
    drop(fs.check_consistency(&file.path, CheckConsistency::default(), |_| calls.set(1)));
    drop(fs.load(file, |_| calls.set(1)));
}
