//! FileSystemMasterClientService: translates the official protocol to and from file-system operations.

use super::credentials::delegation;
use super::file_info::{file_info, file_info_for, mount_point_info, source_ip};
use super::freshness::{inconsistent_paths, sync_point_info};
use super::{path, persistence, require_principal};
use crate::audit_log::ItemFailures;
use crate::background::Services;
use futures::stream::{self, StreamExt};
use master_driver::LONG_CALL;
use master_fs::{Freshness, Listing, persist_delay};
use master_shared::Shared;
use master_shared::error::Error;
use meta::{ActiveSyncOp, Checksum, CreateDirectory, CreateFile, Done, Op, Remove, Rename, SetAttribute};
use prost::Message;
use proto::convert;
use proto::grpc::Bits;
use proto::grpc::file::file_system_master_client_service_server::FileSystemMasterClientService;
use proto::grpc::file::*;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use tonic::codegen::BoxStream;
use tonic::{Request, Response};
use types::{BlockId, FileId, LoadMetadata, Mode, OperationId, WorkerId};

/// Target size of one listing message. Official clients refuse messages of 4 MiB.
const LIST_MESSAGE_BYTES: usize = 1 << 20;
/// Default modes of files and directories, for a call that specifies none.
const FILE_MODE: u16 = 0o644;
const DIRECTORY_MODE: u16 = 0o755;
/// The default block size of the official clients.
const DEFAULT_BLOCK_BYTES: i64 = 64 << 20;
/// Maximum paths in one batched status call.
const STATUS_BATCH_MAX: usize = 10_000;
/// Paths of a batch that are looked up concurrently, so that a slow store delays few of them.
const CONCURRENT_STATUS_LOOKUPS: usize = 64;
/// Maximum encoding overhead of one entry of a repeated field.
const ENTRY_OVERHEAD_BYTES: usize = 6;

type RpcResult<T> = Result<Response<T>, tonic::Status>;

/// Returns the freshness that a call requests. With a positive sync interval, metadata younger than the interval is not
/// rechecked.
pub fn freshness(kind: Option<i32>, common: Option<&FileSystemMasterCommonPOptions>) -> Result<Freshness, Error> {
    let interval_ms = common.and_then(|common| common.sync_interval_ms).unwrap_or(-1);
    let kind = convert::load_metadata::from_wire(kind)?;
    Ok(match (kind, interval_ms) {
        (LoadMetadata::Never, _) => Freshness::Never,
        (LoadMetadata::Always, _) | (LoadMetadata::Once, 0) => Freshness::Always,
        (LoadMetadata::Once, ms) => {
            u64::try_from(ms).map_or(Freshness::Once, |ms| Freshness::Within(Duration::from_millis(ms)))
        }
    })
}

pub fn operation(common: Option<&FileSystemMasterCommonPOptions>) -> Result<Option<OperationId>, Error> {
    let id = common.and_then(|common| common.operation_id.as_ref());
    Ok(id.map(convert::operation_id::from_wire).transpose()?)
}

fn wire_mode(mode: Option<&proto::grpc::PMode>, default: u16) -> Result<Mode, Error> {
    match mode {
        Some(mode) => Ok(convert::mode::from_wire(mode)?),
        None => Ok(Mode::new(default)),
    }
}

pub(super) fn file_id(raw: Option<i64>) -> Result<Option<FileId>, Error> {
    match raw {
        None | Some(0) => Ok(None),
        Some(raw) => Ok(Some(convert::id::file(raw)?)),
    }
}

pub(super) fn locations(list: &[proto::shared::shared::FileLocation]) -> Result<Vec<(BlockId, Vec<WorkerId>)>, Error> {
    list.iter()
        .map(|location| {
            let block = convert::id::block(location.block_id.unwrap_or(0))?;
            Ok((block, location.worker_id.iter().filter_map(|id| u64::try_from(*id).ok()).map(WorkerId).collect()))
        })
        .collect()
}

#[tonic::async_trait]
impl FileSystemMasterClientService for Services {
    async fn get_status(&self, request: Request<GetStatusPRequest>) -> RpcResult<GetStatusPResponse> {
        let principal = require_principal(&request)?;
        let reader = source_ip(&request);
        let request = request.into_inner();
        let options = request.options.unwrap_or_default();
        let path = path(request.path.as_deref())?;
        let fresh = freshness(options.load_metadata_type, options.common_options.as_ref())?;
        // A grant's lifetime counts from before the lookup, so that a slow lookup cannot delay a revocation.
        let grant_time = (options.access_mode() == Bits::Read).then(|| self.grants.now_ms());
        let status = self.status(&principal, &path, fresh).await?;
        // The metadata of a file that is in use must not expire.
        self.shared().access_tracker.record(status.spot.inode.container);
        let mut info = file_info_for(self.shared(), &status, reader);
        if let Some(began_ms) = grant_time {
            self.grants.attach(&mut info, &status, &principal, began_ms);
        }
        Ok(Response::new(GetStatusPResponse { file_info: Some(info) }))
    }

    async fn get_status_batch(&self, request: Request<GetStatusBatchPRequest>) -> RpcResult<GetStatusBatchPResponse> {
        let principal = require_principal(&request)?;
        let reader = source_ip(&request);
        let request = request.into_inner();
        if request.paths.len() > STATUS_BATCH_MAX {
            let message =
                format!("{} paths in one call exceed the limit of {STATUS_BATCH_MAX}; split it", request.paths.len());
            return Err(Error::Invalid(message).into());
        }
        let options = request.options.unwrap_or_default();
        let fresh = freshness(options.load_metadata_type, options.common_options.as_ref())?;
        let count = request.paths.len();
        let grant_time = (options.access_mode() == Bits::Read).then(|| self.grants.now_ms());
        let caller = principal.clone();
        let this = self.clone();
        let lookup = move |text: String| {
            let this = this.clone();
            let principal = caller.clone();
            async move {
                let status = async { this.status(&principal, &path(Some(&text))?, fresh).await };
                (status.await, text)
            }
        };
        let mut lookups = stream::iter(request.paths).map(lookup).buffered(CONCURRENT_STATUS_LOOKUPS);
        let mut batch = GetStatusBatchPResponse::default();
        let mut bytes = 0;
        let mut failures = Vec::new();
        while let Some((status, text)) = lookups.next().await {
            match status {
                Ok(status) => {
                    self.shared().access_tracker.record(status.spot.inode.container);
                    let mut info = file_info_for(self.shared(), &status, reader);
                    if let Some(began_ms) = grant_time {
                        self.grants.attach(&mut info, &status, &principal, began_ms);
                    }
                    bytes += info.encoded_len() + ENTRY_OVERHEAD_BYTES;
                    batch.file_infos.push(info);
                }
                Err(err) if err.is_master_failure() => return Err(err.into()),
                // The protocol has no field for the cause. A client gets it by calling GetStatus for this path.
                Err(err) => {
                    failures.push((batch.file_infos.len() + batch.failed_paths.len(), err.into()));
                    bytes += text.len() + ENTRY_OVERHEAD_BYTES;
                    batch.failed_paths.push(text);
                }
            }
            if (batch.file_infos.len() + batch.failed_paths.len()).is_multiple_of(CONCURRENT_STATUS_LOOKUPS) {
                self.shared().yield_queue.yield_step().await;
            }
            if bytes > rpc::MAX_RESPONSE_BYTES {
                let fit = batch.file_infos.len() + batch.failed_paths.len() - 1;
                let message = format!(
                    "the response for {count} paths exceeds {} bytes, and only {fit} fit; split the call",
                    rpc::MAX_RESPONSE_BYTES
                );
                return Err(Error::Invalid(message).into());
            }
        }
        let mut response = Response::new(batch);
        response.extensions_mut().insert(ItemFailures(failures));
        Ok(response)
    }

    async fn list_status(&self, request: Request<ListStatusPRequest>) -> RpcResult<BoxStream<ListStatusPResponse>> {
        let principal = require_principal(&request)?;
        let request = request.into_inner();
        let options = request.options.unwrap_or_default();
        let path = path(request.path.as_deref())?;
        let fresh = freshness(options.load_metadata_type, options.common_options.as_ref())?;
        self.list(&principal, &path, fresh).await?;
        if options.load_metadata_only() {
            return Ok(Response::new(Box::pin(tokio_stream::empty())));
        }
        let mut listing = Listing::new(self.fs.clone(), principal, path, fresh);
        // An error on the first page fails the call instead of ending its stream.
        let ready = messages(self.shared(), &listing.next_page().await?).into();
        let pages = ListingStream { shared: self.shared().clone(), listing, ready };
        Ok(Response::new(Box::pin(stream::try_unfold(pages, ListingStream::next))))
    }

    async fn create_file(&self, request: Request<CreateFilePRequest>) -> RpcResult<CreateFilePResponse> {
        let is_grpc = request.metadata().contains_key("content-type");
        let principal = require_principal(&request)?;
        let request = request.into_inner();
        let options = request.options.unwrap_or_default();
        let path = path(request.path.as_deref())?;
        let block_bytes = options.block_size_bytes.unwrap_or(DEFAULT_BLOCK_BYTES);
        let block_bytes = u64::try_from(block_bytes).ok().filter(|bytes| *bytes > 0).ok_or_else(|| {
            Error::Invalid(format!("block size {block_bytes} is not positive; pass for example {DEFAULT_BLOCK_BYTES}"))
        })?;
        let create = CreateFile {
            path: path.clone(),
            block_bytes,
            recursive: options.recursive.unwrap_or(false),
            mode: wire_mode(options.mode.as_ref(), FILE_MODE)?,
            write_type: convert::write_type::from_wire(options.write_type).map_err(Error::from)?,
        };
        // Official clients always send the wait time. Ours send it only for ASYNC_THROUGH, and prefer their own protocol.
        let is_async = create.write_type == Some(types::WriteType::AsyncThrough);
        let is_official = options.persistence_wait_time.is_some() && (is_grpc || !is_async);
        let is_marked = is_official && self.shared().feature_level() >= meta::Feature::OFFICIAL_FILES.level;
        let op = if is_marked { Op::CreateOfficialFile(create) } else { Op::CreateFile(create) };
        let operation = operation(options.common_options.as_ref())?;
        let done = self.submit_new(&principal, operation, &path, op).await?;
        let Done::Inode(inode) = done else { return Err(unexpected("create", &done)) };
        let status = self.status_of(&principal, &path, inode).await?;
        let shared = self.shared();
        if is_official {
            master_fs::broken_writes::watch(shared, &status.spot.inode);
        }
        let info = file_info(shared, &status);
        Ok(Response::new(CreateFilePResponse { file_info: Some(info) }))
    }

    async fn complete_file(&self, request: Request<CompleteFilePRequest>) -> RpcResult<CompleteFilePResponse> {
        let principal = require_principal(&request)?;
        let request = request.into_inner();
        let options = request.options.unwrap_or_default();
        let delay = self.shared().config.persist_delay;
        let persist_after_ms = options
            .async_persist_options
            .as_ref()
            .and_then(|persist| persist_delay(persist.persistence_wait_time.unwrap_or(0), delay));
        let length = options.ufs_length.unwrap_or(0);
        let length = u64::try_from(length)
            .map_err(|_| Error::Invalid(format!("length {length} is negative; pass the number of bytes written")))?;
        let operation = operation(options.common_options.as_ref())?;
        let op = Op::CompleteFile(meta::CompleteFile {
            path: path(request.path.as_deref())?,
            file: file_id(request.inode_id)?,
            length,
            checksum: checksum(options.crc_type, options.crc_value.unwrap_or(0))?,
            locations: locations(&options.locations)?,
            persist_after_ms,
            force_persisted: options.force_persisted(),
        });
        let done = self.submit(&principal, operation, op).await?;
        let completed = match (file_id(request.inode_id)?, done) {
            (Some(file), _) => Some(file.container()),
            (None, Done::Inode(inode)) => {
                self.shared().read_any(|read| meta::by_inode(read, inode))?.map(|status| status.spot.inode.container)
            }
            (None, _) => None,
        };
        if let Some(container) = completed {
            self.shared().streams.lock().official.forget(container);
        }
        Ok(Response::new(CompleteFilePResponse {}))
    }

    async fn create_directory(&self, request: Request<CreateDirectoryPRequest>) -> RpcResult<CreateDirectoryPResponse> {
        let principal = require_principal(&request)?;
        let request = request.into_inner();
        let options = request.options.unwrap_or_default();
        let path = path(request.path.as_deref())?;
        let operation = operation(options.common_options.as_ref())?;
        let op = Op::CreateDirectory(CreateDirectory {
            path: path.clone(),
            recursive: options.recursive.unwrap_or(false),
            allow_exists: options.allow_exists.unwrap_or(false),
            mode: wire_mode(options.mode.as_ref(), DIRECTORY_MODE)?,
        });
        self.submit_new(&principal, operation, &path, op).await?;
        Ok(Response::new(CreateDirectoryPResponse {}))
    }

    async fn remove(&self, request: Request<DeletePRequest>) -> RpcResult<DeletePResponse> {
        let principal = require_principal(&request)?;
        let request = request.into_inner();
        let options = request.options.unwrap_or_default();
        let path = path(request.path.as_deref())?;
        let operation = operation(options.common_options.as_ref())?;
        let op = Remove { path, recursive: options.recursive(), goosefs_only: options.goosefs_only() };
        self.remove_path(&principal, operation, op, options.unchecked()).await?;
        Ok(Response::new(DeletePResponse {}))
    }

    async fn rename(&self, request: Request<RenamePRequest>) -> RpcResult<RenamePResponse> {
        let principal = require_principal(&request)?;
        let request = request.into_inner();
        let options = request.options.unwrap_or_default();
        let from = path(request.path.as_deref())?;
        let to = path(request.dst_path.as_deref())?;
        let operation = operation(options.common_options.as_ref())?;
        let rename = self.rename_path(&principal, operation, Rename { path: from, to }, options.persist());
        // A large rename outlasts the client's timeout. `InProgress` tells the client to repeat the call and wait.
        tokio::time::timeout(LONG_CALL, rename).await.unwrap_or(Err(Error::InProgress))?;
        Ok(Response::new(RenamePResponse {}))
    }

    async fn set_attribute(&self, request: Request<SetAttributePRequest>) -> RpcResult<SetAttributePResponse> {
        let principal = require_principal(&request)?;
        let request = request.into_inner();
        let options = request.options.unwrap_or_default();
        let path = path(request.path.as_deref())?;
        let operation = operation(options.common_options.as_ref())?;
        let _guard = self.prepare(&principal, operation, &path).await?;
        if let Some(write_type) = convert::write_type::from_wire(options.write_p_type).map_err(Error::from)? {
            self.set_write_type(&principal, path.clone(), write_type).await?;
        }
        let op = SetAttribute {
            path,
            mode: options.mode.as_ref().map(|mode| wire_mode(Some(mode), 0)).transpose()?,
            owner: options.owner.clone().filter(|owner| !owner.is_empty()),
            group: options.group.clone().filter(|group| !group.is_empty()),
            recursive: options.recursive(),
        };
        self.jobs.set_owner_and_mode(&principal, operation, op).await?;
        Ok(Response::new(SetAttributePResponse {}))
    }

    async fn set_acl(&self, request: Request<SetAclPRequest>) -> RpcResult<SetAclPResponse> {
        let principal = require_principal(&request)?;
        let request = request.into_inner();
        let change = convert::acl::change_from_official(&request).map_err(Error::from)?;
        let options = request.options.unwrap_or_default();
        let op = meta::SetAcl { path: path(request.path.as_deref())?, change, recursive: options.recursive() };
        Box::pin(self.jobs.set_acl(&principal, operation(options.common_options.as_ref())?, op)).await?;
        Ok(Response::new(SetAclPResponse {}))
    }

    async fn remove_blocks(&self, request: Request<RemoveBlocksPRequest>) -> RpcResult<RemoveBlocksPResponse> {
        let principal = require_principal(&request)?;
        let blocks = request.into_inner().block_ids.into_iter().filter_map(BlockId::from_wire);
        let mut containers: Vec<_> = blocks.map(BlockId::container).collect();
        containers.dedup();
        self.free_cancelled(&principal, containers).await?;
        Ok(Response::new(RemoveBlocksPResponse {}))
    }

    async fn commit_location(&self, request: Request<CommitLocationPRequest>) -> RpcResult<CommitLocationPResponse> {
        let principal = require_principal(&request)?;
        let request = request.into_inner();
        let options = request.options.unwrap_or_default();
        let op = Op::CommitLocation(meta::CommitLocation {
            path: path(request.path.as_deref())?,
            file: file_id(request.inode_id)?,
            locations: locations(&options.locations)?,
        });
        self.submit(&principal, None, op).await?;
        Ok(Response::new(CommitLocationPResponse {}))
    }

    async fn schedule_async_persistence(
        &self,
        request: Request<ScheduleAsyncPersistencePRequest>,
    ) -> RpcResult<ScheduleAsyncPersistencePResponse> {
        let principal = require_principal(&request)?;
        let request = request.into_inner();
        let options = request.options.unwrap_or_default();
        let operation = operation(options.common_options.as_ref())?;
        let wait = options.persistence_wait_time.unwrap_or(0);
        if let Some(after_ms) = persist_delay(wait, self.shared().config.persist_delay) {
            let op = meta::SchedulePersist { path: path(request.path.as_deref())?, after_ms };
            self.submit(&principal, operation, Op::SchedulePersist(op)).await?;
        }
        Ok(Response::new(ScheduleAsyncPersistencePResponse {}))
    }

    async fn check_persistence_done(
        &self,
        request: Request<CheckPersistenceDonePRequest>,
    ) -> RpcResult<CheckPersistenceDonePResponse> {
        Ok(Response::new(persistence::check_done(self, &*require_principal(&request)?).await?))
    }

    async fn retry_failed_persistence(
        &self,
        request: Request<RetryFailedPersistencePRequest>,
    ) -> RpcResult<RetryFailedPersistencePResponse> {
        Ok(Response::new(persistence::retry_failed(self, &*require_principal(&request)?).await?))
    }

    async fn count_failed_persistence(
        &self,
        request: Request<CountFailedPersistencePRequest>,
    ) -> RpcResult<CountFailedPersistencePResponse> {
        Ok(Response::new(persistence::count_failed(self, &*require_principal(&request)?, request.into_inner()).await?))
    }

    async fn list_failed_persistence(
        &self,
        request: Request<ListFailedPersistencePRequest>,
    ) -> RpcResult<ListFailedPersistencePResponse> {
        Ok(Response::new(persistence::list_failed(self, &*require_principal(&request)?, request.into_inner()).await?))
    }

    async fn start_sync(&self, request: Request<StartSyncPRequest>) -> RpcResult<StartSyncPResponse> {
        let principal = require_principal(&request)?;
        let request = request.into_inner();
        let op = ActiveSyncOp::Start { path: path(request.path.as_deref())?, prefetch: false };
        self.active_sync
            .change_sync_point(&principal, operation(request.options.unwrap_or_default().common_options.as_ref())?, op)
            .await?;
        Ok(Response::new(StartSyncPResponse {}))
    }

    async fn stop_sync(&self, request: Request<StopSyncPRequest>) -> RpcResult<StopSyncPResponse> {
        let principal = require_principal(&request)?;
        let request = request.into_inner();
        let op = ActiveSyncOp::Stop { path: path(request.path.as_deref())? };
        self.active_sync
            .change_sync_point(&principal, operation(request.options.unwrap_or_default().common_options.as_ref())?, op)
            .await?;
        Ok(Response::new(StopSyncPResponse {}))
    }

    async fn get_sync_path_list(
        &self,
        request: Request<GetSyncPathListPRequest>,
    ) -> RpcResult<GetSyncPathListPResponse> {
        let sync_paths = self
            .active_sync
            .sync_points(&*require_principal(&request)?)
            .await?
            .into_iter()
            .map(sync_point_info)
            .collect();
        Ok(Response::new(GetSyncPathListPResponse { sync_paths }))
    }

    async fn check_consistency(
        &self,
        request: Request<CheckConsistencyPRequest>,
    ) -> RpcResult<CheckConsistencyPResponse> {
        let principal = require_principal(&request)?;
        let request = request.into_inner();
        Ok(Response::new(inconsistent_paths(self, &principal, path(request.path.as_deref())?).await?))
    }

    async fn free(&self, request: Request<FreePRequest>) -> RpcResult<FreePResponse> {
        let principal = require_principal(&request)?;
        let request = request.into_inner();
        let options = request.options.unwrap_or_default();
        let path = path(request.path.as_deref())?;
        let freed = self.free_below(&principal, &path, options.recursive(), options.forced()).await?;
        self.wait_until_freed(&freed).await?;
        Ok(Response::new(FreePResponse {}))
    }

    async fn get_file_path(&self, request: Request<GetFilePathPRequest>) -> RpcResult<GetFilePathPResponse> {
        let requester = self.caller(&*require_principal(&request)?);
        let id =
            file_id(request.into_inner().file_id)?.ok_or_else(|| Error::Invalid("a file id is required".to_owned()))?;
        let Some(path) = self.visible_path(&requester, id).await? else {
            let message = format!("{} may not list the directory that holds {id}", requester.user);
            return Err(rpc::status(types::ErrorKind::Denied, message));
        };
        Ok(Response::new(GetFilePathPResponse { path: Some(path.as_str().to_owned()) }))
    }

    async fn check_access(&self, request: Request<CheckAccessPRequest>) -> RpcResult<CheckAccessPResponse> {
        let principal = require_principal(&request)?;
        let request = request.into_inner();
        let path = path(request.path.as_deref())?;
        let bits = request.options.unwrap_or_default().bits.unwrap_or(1);
        let permissions = u8::try_from(bits - 1).ok().and_then(types::Right::from_bits);
        let permissions =
            permissions.ok_or_else(|| Error::Invalid(format!("{bits} is not a valid permission set; pass 1 to 8")))?;
        self.check_permission(&principal, &path, permissions).await?;
        Ok(Response::new(CheckAccessPResponse {}))
    }

    async fn get_mount_table(&self, request: Request<GetMountTablePRequest>) -> RpcResult<GetMountTablePResponse> {
        let mounts = self.shown_mounts(&*require_principal(&request)?).await?;
        let mount_points = mounts.into_iter().map(|mount| (mount.path.to_string(), mount_point_info(mount))).collect();
        Ok(Response::new(GetMountTablePResponse { mount_points }))
    }

    async fn get_mount_point(&self, request: Request<GetMountPointPRequest>) -> RpcResult<GetMountPointPResponse> {
        let principal = require_principal(&request)?;
        let mount = self.mount_at(&path(Some(&request.get_ref().path))?).await?;
        let mount = self.shown_mount(&principal, mount).await?;
        Ok(Response::new(GetMountPointPResponse { mount_point_info: mount_point_info(mount) }))
    }

    async fn reverse_resolve(&self, request: Request<ReverseResolvePRequest>) -> RpcResult<ReverseResolvePResponse> {
        let principal = require_principal(&request)?;
        let path = self.path_of_uri(&principal, request.get_ref().ufs_uri()).await?;
        Ok(Response::new(ReverseResolvePResponse { goosefs_path: Some(path.to_string()) }))
    }

    async fn create_namespace(&self, request: Request<CreateNamespacePRequest>) -> RpcResult<CreateNamespacePResponse> {
        super::namespace::create(self, request).await
    }
    async fn update_namespace(&self, request: Request<UpdateNamespacePRequest>) -> RpcResult<UpdateNamespacePResponse> {
        super::namespace::update(self, request).await
    }
    async fn delete_namespace(&self, request: Request<DeleteNamespacePRequest>) -> RpcResult<DeleteNamespacePResponse> {
        super::namespace::delete(self, request).await
    }
    async fn list_namespace(
        &self,
        request: Request<ListNamespacePRequest>,
    ) -> RpcResult<BoxStream<ListNamespacePResponse>> {
        super::namespace::list(self, request).await
    }
    async fn stat_namespace(&self, request: Request<StatNamespacePRequest>) -> RpcResult<StatNamespacePResponse> {
        super::namespace::stat(self, request).await
    }
    async fn set_namespace_attribute(
        &self,
        request: Request<SetNamespaceAttributePRequest>,
    ) -> RpcResult<SetNamespaceAttributePResponse> {
        super::namespace::set_attribute(self, request).await
    }

    async fn get_delegation_token(
        &self,
        request: Request<GetDelegationTokenPRequest>,
    ) -> RpcResult<GetDelegationTokenPResponse> {
        Ok(Response::new(GetDelegationTokenPResponse { token: delegation::get(self, request).await? }))
    }

    async fn renew_delegation_token(
        &self,
        request: Request<RenewDelegationTokenPRequest>,
    ) -> RpcResult<RenewDelegationTokenPResponse> {
        Ok(Response::new(RenewDelegationTokenPResponse { token: delegation::renew(self, request).await? }))
    }

    async fn cancel_delegation_token(
        &self,
        request: Request<CancelDelegationTokenPRequest>,
    ) -> RpcResult<CancelDelegationTokenPResponse> {
        delegation::cancel(self, request).await?;
        Ok(Response::new(CancelDelegationTokenPResponse {}))
    }
}

pub(super) fn checksum(kind: Option<i32>, value: i64) -> Result<Option<Checksum>, Error> {
    let Some(kind) = kind else { return Ok(None) };
    let kind = u8::try_from(kind).ok().filter(|kind| *kind <= 2);
    let kind = kind.ok_or_else(|| Error::Invalid("the checksum type is unknown; pass 0, 1 or 2".to_owned()))?;
    let value = u32::try_from(value & 0xFFFF_FFFF).expect("masked to 32 bits");
    Ok(Some(Checksum { kind, value }))
}

/// Streams a listing at the client's pace, and yields to other requests between pages.
struct ListingStream {
    shared: Arc<Shared>,
    listing: Listing,
    /// Unsent messages of the last page.
    ready: VecDeque<ListStatusPResponse>,
}

impl ListingStream {
    async fn next(mut self) -> Result<Option<(ListStatusPResponse, ListingStream)>, tonic::Status> {
        while self.ready.is_empty() && !self.listing.is_finished() {
            self.shared.yield_queue.yield_step().await;
            let page = self.listing.next_page().await?;
            self.ready.extend(messages(&self.shared, &page));
        }
        Ok(self.ready.pop_front().map(|message| (message, self)))
    }
}

/// Splits a page into messages that stay well below the clients' size limit.
fn messages(shared: &Shared, page: &meta::Page) -> Vec<ListStatusPResponse> {
    let mut out = Vec::new();
    let mut message = ListStatusPResponse::default();
    let mut bytes = 0;
    for status in &page.entries {
        let info = file_info(shared, status);
        bytes += info.encoded_len();
        message.file_infos.push(info);
        if bytes >= LIST_MESSAGE_BYTES {
            out.push(std::mem::take(&mut message));
            bytes = 0;
        }
    }
    if !message.file_infos.is_empty() {
        out.push(message);
    }
    out
}

pub(super) fn unexpected(action: &str, done: &Done) -> tonic::Status {
    rpc::status(types::ErrorKind::Internal, format!("{action} returned {done:?}, which is a bug; report it"))
}
