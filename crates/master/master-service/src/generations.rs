//! goosefs.v1.Generations: validates requests for drafts and passes them to [`FileSystem`].
//!
//! A *generation* is one version of a file's content, and a *draft* is a generation that is still being written. A
//! writer begins a draft and renews its lease while it writes. It seals the draft to reserve the key in the under store
//! before its upload completes, and then commits the draft to publish it atomically at its path. A *completion* holds
//! the properties that the writer knows only at the end, such as the length and the checksum.

use super::file_system::{checksum, locations};
use super::responses::{done_response, entry, failure};
use super::{path, require_principal};
use crate::background::Services;
use master_fs::freshness::Stability;
use master_fs::store_uploads::LEVEL_TRANSFERS;
use master_fs::{CommitSession, FileSystem, Freshness, persist_delay};
use master_shared::error::Error;
use meta::{BeginGeneration, Completion, Condition, CreateFile, ExpireIncomplete, Headers, NativeOp, Op, Reject};
use prost::Message;
use proto::admin::generations_server::Generations;
use proto::admin::{
    self as wire, AbortGenerationRequest, BeginGenerationRequest, BeginGenerationResponse, CommitGenerationRequest,
    DiscardIncompleteRequest, DiscardIncompleteResponse, DoneResponse, EntryResponse, RenewGenerationRequest,
    SealGenerationRequest, SettleGenerationRequest, SettleGenerationResponse, begin_generation_request,
};
use proto::convert;
use std::time::Duration;
use tonic::{Request, Response};
use types::{ContainerId, GfsPath, UnixMs};

/// Maximum size of a completion, because a sealed draft stores it in its inode record.
const COMPLETION_BYTES_MAX: usize = 256 << 10;
const ETAG_BYTES_MAX: usize = 128;
const UPLOAD_POLL_INTERVAL: Duration = Duration::from_millis(50);

type RpcResult<T> = Result<Response<T>, tonic::Status>;

#[tonic::async_trait]
impl Generations for Services {
    async fn begin_generation(&self, request: Request<BeginGenerationRequest>) -> RpcResult<BeginGenerationResponse> {
        let principal = require_principal(&request)?;
        let request = request.into_inner();
        let operation = request.operation.map(convert::operation_id::from_admin);
        let begun = async {
            let creation = super::files::parse_creation(request.creation)?;
            match request.append {
                true => self.begin_append(&principal, operation, parse_begin(request)?).await,
                false if request.patch => self.begin_patch(&principal, operation, parse_begin(request)?).await,
                false if request.edit => self.begin_edit(&principal, operation, parse_begin(request)?).await,
                false => self.begin_draft_with(&principal, operation, parse_begin(request)?, creation).await,
            }
        };
        Ok(Response::new(match begun.await {
            Ok((draft, inode)) => BeginGenerationResponse {
                failure: None,
                entry: Some(wire::Entry {
                    inode: self.shared().inode_number(inode),
                    is_in_table_log: Stability::new(self, Freshness::Once).is_in_table_log(&draft),
                    ..entry(self.shared(), &draft)
                }),
                write_type: convert::write_type::to_wire(draft.spot.inode.file().map(|file| file.write_type)),
                allows_transfers: self.shared().feature_level() >= LEVEL_TRANSFERS,
            },
            Err(error) => BeginGenerationResponse { failure: failure(error)?, ..Default::default() },
        }))
    }

    async fn renew_generation(&self, request: Request<RenewGenerationRequest>) -> RpcResult<DoneResponse> {
        done_response(self.renew_draft(&*require_principal(&request)?, container(request.get_ref().file)?).await)
    }

    async fn seal_generation(&self, request: Request<SealGenerationRequest>) -> RpcResult<DoneResponse> {
        let principal = require_principal(&request)?;
        let sealed = async {
            let fence = parse_fence(request.get_ref().completion.as_ref())?;
            let (_, container, completion) = parse_completion(self, request.into_inner().completion)?;
            self.seal_draft(&principal, container, completion, fence).await
        };
        done_response(sealed.await)
    }

    async fn commit_generation(&self, request: Request<CommitGenerationRequest>) -> RpcResult<EntryResponse> {
        let principal = require_principal(&request)?;
        let request = request.into_inner();
        let operation = request.operation.map(convert::operation_id::from_admin);
        let committed = async {
            let session = parse_session(request.completion.as_ref())?;
            let (path, container, completion) = parse_completion(self, request.completion)?;
            self.commit_draft_in(&principal, operation, &path, container, completion, session).await
        };
        Ok(Response::new(match committed.await {
            Ok(status) => EntryResponse { failure: None, entry: status.map(|status| entry(self.shared(), &status)) },
            Err(error) => EntryResponse { failure: failure(error)?, entry: None },
        }))
    }

    async fn abort_generation(&self, request: Request<AbortGenerationRequest>) -> RpcResult<DoneResponse> {
        let op = Op::Native(NativeOp::Abort(container(request.get_ref().file)?));
        done_response(self.submit(&*require_principal(&request)?, None, op).await.map(drop))
    }

    async fn settle_generation(
        &self,
        request: Request<SettleGenerationRequest>,
    ) -> RpcResult<SettleGenerationResponse> {
        let principal = require_principal(&request)?;
        let container = container(request.get_ref().file)?;
        Ok(Response::new(match self.settle_draft(&principal, container).await {
            Ok(committed) => SettleGenerationResponse { failure: None, committed },
            Err(error) => SettleGenerationResponse { failure: failure(error)?, committed: false },
        }))
    }

    async fn begin_store_upload(
        &self,
        request: Request<wire::BeginStoreUploadRequest>,
    ) -> RpcResult<wire::BeginStoreUploadResponse> {
        let principal = require_principal(&request)?;
        let request = request.into_inner();
        let draft = container(request.file)?;
        let directory = path(Some(&request.directory))?;
        Ok(Response::new(match self.create_store_upload(&principal, draft, &directory, &request.tagging).await {
            Ok(begun) => wire::BeginStoreUploadResponse { failure: None, begun },
            Err(error) => wire::BeginStoreUploadResponse { failure: failure(error)?, begun: false },
        }))
    }

    async fn abort_store_upload(&self, request: Request<wire::AbortStoreUploadRequest>) -> RpcResult<DoneResponse> {
        let principal = require_principal(&request)?;
        let directory = path(Some(&request.get_ref().directory))?;
        done_response(async { self.abort_in_store(&self.store_upload(&principal, &directory).await?).await }.await)
    }

    async fn discard_incomplete(
        &self,
        request: Request<DiscardIncompleteRequest>,
    ) -> RpcResult<DiscardIncompleteResponse> {
        let principal = require_principal(&request)?;
        let container = container(request.get_ref().file)?;
        if let Some(status) = self.handle.read(|read| meta::by_container(read, container)).await? {
            let inode = &status.spot.inode;
            let file = container.file();
            // The error must not name the path: the caller has only an id, and may lack the permission to learn the
            // path.
            if self.caller(&principal).check_owner("content", inode, &status.spot.path).is_err() {
                let action = "discard another user's file";
                return Err(Error::from(Reject::NotSuperuser { user: principal.user.clone(), what: action }).into());
            }
            if inode.extension().draft.is_some() {
                return Err(Error::Invalid(format!("{file} is a draft; abort it instead")).into());
            }
            match self.submit(&principal, None, Op::ExpireIncomplete(ExpireIncomplete { container })).await {
                Ok(_) => {}
                Err(Error::Rejected(Reject::Stale(_))) => return Ok(Response::new(DiscardIncompleteResponse {})),
                Err(error) => return Err(error.into()),
            }
        }
        // A worker whose upload completes now deletes the object again. Until then, the caller could take that object
        // for a stored file, or lose a new one with the same content.
        let shared = self.shared();
        while shared.uploads.lock().is_completing(container, shared.clock.monotonic()) {
            tokio::time::sleep(UPLOAD_POLL_INTERVAL).await;
        }
        Ok(Response::new(DiscardIncompleteResponse {}))
    }
}

fn container(file: i64) -> Result<ContainerId, Error> {
    Ok(convert::id::file(file)?.container())
}

fn parse_fence(completion: Option<&wire::Completion>) -> Result<Option<meta::SessionId>, Error> {
    completion.filter(|it| !it.session.is_empty()).map(|it| super::sessions::session_id(&it.session)).transpose()
}

fn parse_session(completion: Option<&wire::Completion>) -> Result<CommitSession, Error> {
    if let Some(fence) = parse_fence(completion)? {
        return Ok(CommitSession::Fence(fence));
    }
    match completion.filter(|it| !it.claimant.is_empty()) {
        Some(completion) => super::sessions::session_id(&completion.claimant).map(CommitSession::Claim),
        None => Ok(CommitSession::None),
    }
}

fn parse_begin(request: BeginGenerationRequest) -> Result<BeginGeneration, Error> {
    use begin_generation_request::Condition::{Absent, Generation};
    let condition = match request.condition {
        None | Some(Absent(false)) => Condition::Any,
        Some(Absent(true)) => Condition::Absent,
        Some(Generation(file)) => Condition::Generation(container(file)?),
    };
    let headers: Option<Headers> = request.headers.map(|headers| headers.values.into_iter().collect());
    headers.iter().try_for_each(ufs::check_headers).map_err(Error::Invalid)?;
    if i64::try_from(request.block_bytes).is_err() {
        return Err(Error::Invalid(format!("block size {} is too large", request.block_bytes)));
    }
    let file = CreateFile {
        path: path(Some(&request.path))?,
        block_bytes: request.block_bytes,
        recursive: request.recursive,
        mode: convert::mode::from_number(request.mode.into())?,
        write_type: convert::write_type::from_wire(request.write_type)?,
    };
    Ok(BeginGeneration { file, condition, headers })
}

fn parse_completion(
    fs: &FileSystem,
    message: Option<wire::Completion>,
) -> Result<(GfsPath, ContainerId, Completion), Error> {
    let message = message.unwrap_or_default();
    let path = path(Some(&message.path))?;
    if message.encoded_len() > COMPLETION_BYTES_MAX || i64::try_from(message.length).is_err() {
        return Err(Reject::TooLarge(format!("the length or the attributes of {path} exceed their limits")).into());
    }
    if message.etag().len() > ETAG_BYTES_MAX || !message.etag().bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err(Error::Invalid(format!("an ETag must be at most {ETAG_BYTES_MAX} printable ASCII characters")));
    }
    let set = message.set_xattrs.into_iter().map(|(name, value)| (name, Some(value.to_vec())));
    let completion = Completion {
        depth: u16::try_from(path.depth()).expect("paths are bounded"),
        length: message.length,
        checksum: checksum(Some(message.checksum_type), message.checksum.into())?,
        locations: locations(&message.locations)?,
        persist_after_ms: message
            .persist_wait_ms
            .and_then(|wait| persist_delay(wait, fs.shared().config.persist_delay)),
        etag: message.etag,
        modified: message.modified_unix_ms.map(UnixMs),
        xattrs: message.remove_xattrs.into_iter().map(|name| (name, None)).chain(set).collect(),
    };
    Ok((path, container(message.file)?, completion))
}
