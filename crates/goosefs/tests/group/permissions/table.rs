//! The expected result of every RPC for a user without permission. A new RPC needs a row here.

use super::call::{Ports, Row, Table, deadline};
use super::{Files, native};
use client::{FileStatus, NewNamespace};
use proto::admin::{self, batch_item::Change};
use proto::grpc::{block, file::*, metric};
use proto::internal;
use proto::shared::dataserver::CreateUfsFileOptions;
use std::collections::HashMap;
use tonic::Code::{self, FailedPrecondition, PermissionDenied, Unauthenticated, Unimplemented};
use tonic::Status;

const FILE_SYSTEM: &str = "/com.qcloud.cos.goosefs.grpc.file.FileSystemMasterClientService";
const WORKER_MANAGER: &str = "/com.qcloud.cos.goosefs.grpc.block.WorkerManagerMasterClientService";
const BLOCK_WORKER: &str = "/com.qcloud.cos.goosefs.grpc.block.BlockWorker";
const ADMIN: &str = "/goosefs.v1.Admin";
const CREDENTIALS: &str = "/goosefs.v1.Credentials";
const WORKER_ADMIN: &str = "/goosefs.v1.WorkerAdmin";
const WORKER_MASTER: &str = "/goosefs.internal.v1.WorkerMaster";
const PEERS: &str = "/goosefs.internal.v1.Peers";

/// Builds a message from some of its fields, converting each value with `Into`.
macro_rules! message {
    ($kind:path { $($field:ident: $value:expr),* }) => {{
        let mut message = <$kind>::default();
        $(message.$field = $value.to_owned().into();)*
        message
    }};
}

pub fn rows(private: &Files, public: &Files, store: &NewNamespace, ports: &Ports) -> Vec<Row> {
    let mut table = Table::default();
    open_to_all(&mut table);
    access_keys(&mut table);
    credentials(&mut table);
    unimplemented(&mut table);
    freshness(&mut table);
    cluster_key_only(&mut table);
    superuser_only(&mut table, ports);
    namespaces(&mut table, store);
    jobs(&mut table);
    tables(&mut table);
    for name in ["cached", "tree", "unloaded", "tree/file"] {
        let path = format!("/lake/private/{name}");
        lookups(&mut table, &path);
        changes(&mut table, &path);
    }
    table.denied(message!(GetFilePathPRequest { file_id: private.cached.file.to_wire() }));
    native::by_id(&mut table, private.cached_inode, public.draft.file());
    native::sessions(&mut table, private.cached_inode);
    for path in ["/lake/private/new", "/lake/private/unloaded", "/lake/public/cached"] {
        native::overwrite(&mut table, path);
    }
    native::objects(&mut table, "/lake/private/cached");
    changes(&mut table, "/lake/public/cached");
    changes(&mut table, "/lake/public/tree");
    for path in ["/lake/private/new", "/lake/private/tree/new", "/lake/public/new"] {
        creations(&mut table, path);
    }
    for path in ["/lake/private", "/lake/private/cached", "/lake/private/unloaded", "/lake/public/cached"] {
        let options = message!(FreePOptions { recursive: true, forced: true });
        table.denied(message!(FreePRequest { path: path, options: options }));
    }
    for files in [private, public] {
        block_reads(&mut table, &files.cached);
        block_reads(&mut table, &files.cold);
        let remove = message!(block::RemoveBlockRequest { block_id: first_block(&files.cached) });
        table.grpc(PermissionDenied, BLOCK_WORKER, "RemoveBlock", remove);
        writes(&mut table, &files.incomplete);
        let (file, ufs_path) = (files.draft.file(), proto::convert::draft::to_wire(files.draft.file().container()));
        let link = admin::LinkBlocksRequest { file: file.to_wire(), is_cached: false };
        table.grpc(PermissionDenied, WORKER_ADMIN, "LinkBlocks", link);
        let kind = Some(admin::open_transfer::Kind::Copy(admin::CopyObject::default()));
        let open = admin::OpenTransfer { file: file.to_wire(), kind, ..Default::default() };
        let step = Some(admin::transfer_request::Step::Open(open));
        table.grpc(PermissionDenied, WORKER_ADMIN, "Transfer", admin::TransferRequest { step });
        block_writes(&mut table, &FileStatus { file, ufs_path, ..files.incomplete.clone() });
    }
    table.0
}

/// Job 1 belongs to root.
fn jobs(table: &mut Table) {
    // `ListJobs` lists only the caller's own jobs.
    table.empty(Code::Ok, "/goosefs.v1.Jobs", "ListJobs");
    let paths = vec!["/lake/private/unloaded".to_owned()];
    table.denied(message!(admin::SubmitJobRequest { kind: admin::JobKind::Load, paths: paths }));
    table.denied(message!(admin::GetJobRequest { id: 1_u64 }));
    table.denied(message!(admin::CancelJobRequest { id: 1_u64 }));
    table.denied(message!(admin::RetryJobRequest { id: 1_u64 }));
    table.denied(message!(admin::SetReplicationRequest { path: "/lake/public/cached", max: 0_i32 }));
}

fn tables(table: &mut Table) {
    // `ListDatabases` lists only the caller's own rules.
    table.empty(Code::Ok, "/goosefs.v1.Tables", "ListDatabases");
    table.empty(FailedPrecondition, "/goosefs.v1.Tables", "ListTables");
    table.denied(admin::AttachDatabaseRequest::default());
    table.denied(admin::DetachDatabaseRequest::default());
    let selector = message!(admin::TableSelector { table: "/lake/private/tree" });
    let job = message!(admin::SubmitJobRequest { kind: admin::JobKind::Load });
    table.denied(message!(admin::DescribeTableRequest { selector: selector }));
    table.denied(message!(admin::SubmitTableJobsRequest { selector: selector, job: job }));
    table.denied(message!(admin::FollowTableRequest { selector: selector, replicas: 1_u32, interval_ms: 1_000_u64 }));
    table.unary(FailedPrecondition, message!(admin::UnfollowTableRequest { selector: selector }), |_| Ok(()));
}

/// Adds the RPCs that are open to all users. They reveal no file names or content, and change nothing but metrics.
fn open_to_all(table: &mut Table) {
    let mut open = |service, methods| table.empty(Code::Ok, service, methods);
    open("/com.qcloud.cos.goosefs.grpc.version.ServiceVersionClientService", "getServiceVersion");
    open("/com.qcloud.cos.goosefs.grpc.metric.MetricsMasterClientService", "MetricsHeartbeat GetMetrics");
    open(FILE_SYSTEM, "ListNamespace GetMountTable");
    open(WORKER_MANAGER, "GetWorkerManagerMasterInfo GetCapacityBytes GetUsedBytes GetClusterRateLimit");
    open(WORKER_MANAGER, "GetWorkerInfoList GetWorkerReport GetWorkerLostStorage");
    open(ADMIN, "MasterInfo ListNamespaces");
    open("/goosefs.v1.DataFreshness", "ListFreshness");
    open("/goosefs.v1.Health", "ListServers DescribeMaster");
    open("/goosefs.v1.Identity", "WhoAmI");
    open("/goosefs.v1.Members", "ListMasters");
    open("/goosefs.v1.Workers", "ListWorkers");
    open("/goosefs.v1.Limits", "ListLimits");
    open("/goosefs.v1.Upgrades", "GetUpgrade");
    open(
        "/goosefs.v1.Savings",
        "GetSavings ReportFallback ReportOpens GetZones GetRates GetActivity GetActivityReport",
    );
    // These calls reach only the caller's own operations.
    open("/goosefs.v1.TreeOperations", "ListTreeOperations StopRename");
    open(BLOCK_WORKER, "CheckBlocks");
    open(WORKER_ADMIN, "HeldBlocks CacheReport EvictionReport RequestReport StoreProgress");
    table.grpc(Code::Ok, FILE_SYSTEM, "StatNamespace", message!(StatNamespacePRequest { namespace: "lake" }));
    table.unary(Code::Ok, message!(GetMountPointPRequest { path: "/lake/private" }), |_| Ok(()));
    table.unary(Code::Ok, message!(ReverseResolvePRequest { ufs_uri: "s3://bucket/private" }), |_| Ok(()));
    // Any client may start a handshake; an empty one fails.
    table.empty(Unauthenticated, "/com.qcloud.cos.goosefs.grpc.sasl.SaslAuthenticationService", "authenticate");
    table.empty(FailedPrecondition, WORKER_MASTER, "Hello");
    table.empty(FailedPrecondition, PEERS, "Hello");
}

fn unimplemented(table: &mut Table) {
    let mut absent = |service, methods| table.empty(Unimplemented, service, methods);
    absent(
        FILE_SYSTEM,
        "Mount Unmount
         UpdateMount UpdateUfsMode GetStateLockHolders CreateSymlink GetLinkTarget",
    );
    absent(
        WORKER_MANAGER,
        "BlockApplyRate StartMigration PauseMigration
         CancelMigration GetMigrationProgress ActivateWarmingUpWorkers",
    );
    absent(BLOCK_WORKER, "OpenLocalBlock CreateLocalBlock ClearMetrics AvoidBlockDeadLock MigrateBlock");
    absent("/com.qcloud.cos.goosefs.grpc.file.FileSystemMasterJobService", "GetFileInfo GetUfsInfo");
    absent(
        "/com.qcloud.cos.goosefs.grpc.file.FileSystemMasterWorkerService",
        "FileSystemHeartbeat GetFileInfo GetPersistenceStateBatch GetUfsInfo",
    );
    absent(
        "/com.qcloud.cos.goosefs.grpc.block.WorkerManagerMasterWorkerService",
        "BlockHeartbeat GetWorkerId RegisterWorker BlockApplyRate",
    );
}

fn freshness(table: &mut Table) {
    table.empty(PermissionDenied, FILE_SYSTEM, "GetSyncPathList checkPersistenceDone retryFailedPersistence");
    table.empty(PermissionDenied, FILE_SYSTEM, "countFailedPersistence listFailedPersistence");
    table.denied(admin::ListSyncPointsRequest {});
    table.denied(message!(admin::SetFreshnessRequest { name: "lake" }));
    table.denied(admin::ListSuspendedRulesRequest::default());
    table.denied(admin::ResumeRulesRequest {});
    table.denied(admin::ListTtlsRequest::default());
    table.denied(message!(StartSyncPRequest { path: "/lake/public" }));
    table.denied(message!(StopSyncPRequest { path: "/lake/public" }));
    table.denied(message!(admin::AddSyncPointRequest { path: "/lake/public" }));
    table.denied(message!(admin::SetTtlRequest { path: "/lake/public", ttl_ms: 1_u64 }));
    table.denied(message!(admin::GetTtlRequest { path: "/lake/private/cached" }));
    table.denied(message!(CheckConsistencyPRequest { path: "/lake/private" }));
    let compare = message!(admin::CompareWithStoreRequest { path: "/lake/private", repair: true });
    table.grpc(PermissionDenied, "/goosefs.v1.DataFreshness", "CompareWithStore", compare);
}

fn cluster_key_only(table: &mut Table) {
    table.empty(Unauthenticated, WORKER_MASTER, "Prove Register Heartbeat FindCopies Resolve ResolveMany Mount");
    table.empty(Unauthenticated, WORKER_MASTER, "ReserveBlock FindMarker JudgeHistory");
    table.empty(Unauthenticated, WORKER_MASTER, "CloseStream AbortStream GrantPersist EndPersist ReportChanged");
    table.empty(Unauthenticated, WORKER_MASTER, "PollTasks ReserveRate ReportTasks SealCopy ResolveUpload");
    table.empty(Unauthenticated, WORKER_MASTER, "StopWorker ReportUploads VerifyClient ReportRefusal");
    table.denied(admin::GatewayHeartbeatRequest::default());
    table.empty(Unauthenticated, PEERS, "Deliver Fetch");
    table.unary(Unauthenticated, internal::PeerProveRequest::default(), |_| Ok(()));
    table.unary(Unauthenticated, internal::PeerNote::default(), |_| Ok(()));
    table.unary(Unauthenticated, internal::CheckpointRequest::default(), |_| Ok(()));
}

fn superuser_only(table: &mut Table, ports: &Ports) {
    table.denied(admin::ElectRequest { address: ports.journal.clone() });
    let step = Some(admin::change_members_request::Step::Remove(ports.journal.clone()));
    table.denied(admin::ChangeMembersRequest { step });
    table.denied(admin::CheckpointNowRequest {});
    table.denied(admin::CheckStoresRequest {});
    table.denied(admin::ListStoreQuirksRequest {});
    table.denied(admin::DamagedFilesRequest {});
    table.denied(admin::FailedPersistsRequest::default());
    table.denied(admin::ActivateWorkerRequest::default());
    table.denied(admin::DrainWorkerRequest::default());
    table.denied(admin::ForgetWorkerRequest::default());
    table.denied(proto::grpc::block::ManageWorkerPRequest::default());
    table.denied(proto::grpc::block::UpdateClusterRateLimitPRequest { rate_limit: Some(1e9) });
    table.denied(admin::ListLeftoversRequest {});
    table.denied(admin::GrantRequest { path: "/granted".to_owned(), ..Default::default() });
    table.denied(admin::RememberedRightsRequest {});
    table.denied(admin::ListLocksRequest::default());
    table.denied(admin::ListPinsRequest {});
    table.denied(admin::MetadataReportRequest {});
    table.denied(admin::QuarantinedRequest::default());
    table.denied(admin::LocateQuarantinedRequest::default());
    table.denied(admin::DropQuarantinedRequest::default());
    table.denied(admin::SettingWarningsRequest {});
    table.denied(admin::SkippedKeysRequest {});
    table.denied(admin::WebLoginRequest {});
    table.denied(metric::ClearMetricsPRequest {});
    table.empty(PermissionDenied, ADMIN, "Backup AuditMetadata CompactMetastore");
    table.empty(PermissionDenied, BLOCK_WORKER, "FreeWorker");
    table.empty(PermissionDenied, WORKER_ADMIN, "ProveStore ReloadSettings DescribeBlocks ExportBlock");
}

/// The requests name the test's own store, so that a check that comes too late shows up as a store request.
fn namespaces(table: &mut Table, store: &NewNamespace) {
    let secrets =
        store.secrets.iter().map(|(name, it)| (name.clone(), it.expose_str().expect("valid UTF-8").to_owned()));
    let settings: HashMap<_, _> = store.properties.clone().into_iter().chain(secrets).collect();
    let (name, uri) = (&store.name, &store.ufs_uri);
    table.denied(message!(admin::CreateNamespaceRequest { name: name, ufs_uri: uri, properties: settings }));
    let options = message!(CreateNamespacePOptions { properties: settings });
    table.denied(message!(CreateNamespacePRequest { namespace: name, ufs_path: uri, options: options }));
    let options = message!(UpdateNamespacePOptions { properties: settings });
    table.denied(message!(UpdateNamespacePRequest { namespace: "lake", options: options }));
    table.denied(message!(UpdateNamespacePRequest { namespace: "/", options: options }));
    table.denied(message!(DeleteNamespacePRequest { namespace: "lake" }));
    table.denied(message!(admin::ForceDeleteNamespaceRequest { name: "lake" }));
    let options = message!(SetNamespaceAttributePOptions { write_p_type: 1 });
    table.denied(message!(SetNamespaceAttributePRequest { namespace: "lake", options: options }));
    table.denied(message!(admin::SetPolicyRequest { name: "lake", write_policy: 1 }));
    table.denied(message!(admin::SetLimitsRequest { name: "lake" }));
    table.denied(admin::FinalizeUpgradeRequest {});
    table.denied(message!(admin::SetCacheShareRequest { name: "lake" }));
    table.denied(message!(admin::RestrictCacheRequest { paths: ["/lake/public".to_owned()] }));
}

/// The services and methods that every authenticated user may call, and no other user.
const WITH_A_CREDENTIAL: [(&str, &str); 3] = [
    ("/goosefs.v1.Identity", "GetTicket"),
    (CREDENTIALS, "CreateToken ListTokens RevokeToken"),
    (FILE_SYSTEM, "GetDelegationToken RenewDelegationToken CancelDelegationToken"),
];

fn credentials(table: &mut Table) {
    for (service, methods) in WITH_A_CREDENTIAL {
        table.empty(PermissionDenied, service, methods);
    }
    table.empty(PermissionDenied, CREDENTIALS, "RevokeCertificate ListRevokedCertificates");
    table.empty(PermissionDenied, "/goosefs.v1.Users", "ChangeGroup ListGroups SetUserDisabled DescribeUser");
}

pub fn needs_only_a_credential(row: &Row) -> bool {
    let method = row.rpc.as_deref().and_then(|rpc| rpc.rsplit('/').next());
    WITH_A_CREDENTIAL.iter().flat_map(|(_, methods)| methods.split(' ')).any(|name| Some(name) == method)
}

fn access_keys(table: &mut Table) {
    let (id, secret) = ("I".repeat(20), "S".repeat(40));
    table.denied(message!(admin::CreateAccessKeyRequest { id: id, user: "another", secret: secret }));
    table.denied(message!(admin::ListAccessKeysRequest { user: "another" }));
    table.denied(admin::ResolveAccessKeyRequest::default());
    // The gateway's tests cover revoking another user's existing key.
    table.empty(Code::InvalidArgument, "/goosefs.v1.AccessKeys", "RevokeAccessKey");
}

fn lookups(table: &mut Table, path: &str) {
    native::lookups(table, path);
    let always = i32::from(LoadMetadataPType::Always);
    let options = message!(GetStatusPOptions { load_metadata_type: always });
    table.denied(message!(GetStatusPRequest { path: path, options: options }));
    let batch = message!(GetStatusBatchPRequest { paths: [path.to_owned()], options: options });
    table.unary(PermissionDenied, batch, |response| denied_if(response.file_infos.is_empty()));
    let options = message!(ListStatusPOptions { load_metadata_type: always });
    let list = message!(ListStatusPRequest { path: path, options: options });
    table.grpc(PermissionDenied, FILE_SYSTEM, "ListStatus", list);
    table.denied(message!(CheckAccessPRequest { path: path }));
    table.denied(message!(admin::FailedPersistsRequest { path: path }));
}

fn changes(table: &mut Table, path: &str) {
    native::changes(table, path);
    for (recursive, goosefs_only) in [(false, false), (true, false), (true, true)] {
        let options = message!(DeletePOptions { recursive: recursive, goosefs_only: goosefs_only });
        table.denied(message!(DeletePRequest { path: path, options: options }));
        batch(table, path, Change::Remove(admin::BatchRemove { recursive, goosefs_only, ..Default::default() }));
    }
    table.denied(message!(RenamePRequest { path: path, dst_path: "/lake/public/renamed" }));
    for options in [
        message!(SetAttributePOptions { owner: "stranger", recursive: true }),
        message!(SetAttributePOptions { mode: proto::convert::mode::to_wire(types::Mode::new(0o777)) }),
        message!(SetAttributePOptions { write_p_type: 1 }),
    ] {
        table.denied(message!(SetAttributePRequest { path: path, options: options }));
    }
    table.denied(message!(SetAclPRequest { path: path, action: i32::from(SetAclAction::RemoveAll) }));
    table.denied(message!(admin::PinRequest { path: path, pinned: true }));
}

fn creations(table: &mut Table, path: &str) {
    native::creations(table, path);
    table.denied(message!(CreateFilePRequest { path: path }));
    table.denied(message!(CreateDirectoryPRequest { path: path }));
    batch(table, path, Change::CreateFile(message!(admin::BatchCreateFile { block_bytes: 1_048_576_u64 })));
    batch(table, path, Change::CreateDirectory(admin::BatchCreateDirectory::default()));
}

fn batch(table: &mut Table, path: &str, change: Change) {
    let operation = Some(admin::OperationId { high: table.0.len().try_into().expect("few rows"), low: 0 });
    let items = vec![admin::BatchItem { path: path.to_owned(), change: Some(change) }];
    table.unary(PermissionDenied, admin::BatchRequest { operation, items }, |response| {
        Err(Status::new(response.outcomes[0].code.into(), &response.outcomes[0].message))
    });
}

fn block_reads(table: &mut Table, file: &FileStatus) {
    let id = first_block(file);
    let read = message!(block::ReadRequest { block_id: id, offset: 0_i64, length: 4_i64 });
    table.grpc(PermissionDenied, BLOCK_WORKER, "ReadBlock", read);
    table.grpc(PermissionDenied, BLOCK_WORKER, "AsyncCache", message!(block::AsyncCacheRequest { block_id: id }));
    table.grpc(PermissionDenied, BLOCK_WORKER, "SyncCache", message!(block::SyncCacheRequest { block_id: id }));
    table.grpc(PermissionDenied, WORKER_ADMIN, "Prefetch", admin::PrefetchRequest { block: id, offset: 0, length: 4 });
    let promote = message!(block::MoveBlockRequest { block_id: id, medium_type: "MEM" });
    table.grpc(PermissionDenied, BLOCK_WORKER, "MoveBlock", promote);
    table.transfer(format!("native read of {}", file.path), async move |mut connection, _| {
        connection.send_read(&message!(internal::ReadBlock { block: id.cast_unsigned(), length: 4_u64 })).await?;
        connection.next().await.map(drop)
    });
    table.transfer(format!("short-circuit read of {}", file.path), async move |connection, login| {
        let mut local = rpc::LeaseClient::open(connection.lease_address(), login, deadline()).await.expect("connected");
        denied_if(local.acquire(vec![id.cast_unsigned()]).await?[0].is_none())
    });
}

fn writes(table: &mut Table, file: &FileStatus) {
    let path = file.path.as_str();
    // A file id takes precedence over the path.
    for inode in [0, file.file.to_wire()] {
        table.denied(message!(CompleteFilePRequest { path: path, inode_id: inode }));
        table.denied(message!(CommitLocationPRequest { path: path, inode_id: inode }));
        batch(table, path, Change::CompleteFile(message!(admin::BatchCompleteFile { file: inode })));
    }
    table.denied(message!(ScheduleAsyncPersistencePRequest { path: path }));
    block_writes(table, file);
}

fn block_writes(table: &mut Table, file: &FileStatus) {
    let id = first_block(file);
    table.denied(message!(RemoveBlocksPRequest { block_ids: [id] }));
    let target = message!(CreateUfsFileOptions { ufs_path: file.ufs_path, mount_id: file.mount_id });
    for kind in [block::RequestType::GoosefsBlock, block::RequestType::UfsFile].map(i32::from) {
        let command = message!(block::WriteRequestCommand { r#type: kind, id: id, create_ufs_file_options: target });
        let write = block::WriteRequest { value: Some(block::write_request::Value::Command(command)) };
        table.grpc(PermissionDenied, BLOCK_WORKER, "WriteBlock", write);
    }
    for write in [
        message!(internal::WriteBytes { block: id.cast_unsigned() }),
        message!(internal::WriteBytes { mount: file.mount_id.cast_unsigned(), store_path: file.ufs_path }),
    ] {
        table.transfer(format!("native {write:?}"), async move |mut connection, _| {
            connection.write(&write);
            connection.commit().await.map(drop)
        });
    }
}

pub fn first_block(file: &FileStatus) -> i64 {
    file.file.container().block(0).expect("in range").to_wire()
}

/// Converts a withheld item into a denial, for calls that refuse by omitting the item from their response.
fn denied_if(is_withheld: bool) -> Result<(), Status> {
    if is_withheld { Err(Status::permission_denied("withheld")) } else { Ok(()) }
}
