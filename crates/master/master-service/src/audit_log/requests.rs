//! Defines the fields that the audit log records for each request. A method of an audited service does not compile
//! without a row here.
//!
//! Rows name their fields one by one, so credentials, store properties and attribute values never reach the log.

use super::{Call, Failure};
use crate::authentication::token_text::TokenText;
use meta::TokenId;
use proto::admin::batch_item::Change;
use proto::admin::change_members_request::Step;
use proto::admin::{self as native, DoneResponse, EntryResponse};
use proto::convert;
use proto::grpc::file::*;
use tonic::{Code, Response, Status};

/// Operations recorded for one batch. The master rejects larger batches as a whole.
const BATCH_OPERATIONS_MAX: usize = 10_000;

/// A request whose response is `R`.
#[diagnostic::on_unimplemented(message = "`{Self}` needs a row in the master's audit_log/requests.rs")]
pub trait Audited<R> {
    /// Adds the request's operations to `call`. A request without any is not logged.
    fn describe(&self, call: &mut Call);

    /// Returns the failure that a successful response reports for the operation with this index.
    fn failure(_response: &Response<R>, _index: usize) -> Option<Failure<'_>> {
        None
    }
}

/// A response extension: the failed items of a batch, by ascending index, where the protocol has no field for the
/// cause.
#[derive(Clone)]
pub struct ItemFailures(pub Vec<(usize, Status)>);

const NO_PATHS: [&str; 0] = [];

/// Rows for requests that fail with a status.
macro_rules! requests {
    (|$it:ident, $call:ident| $($($request:ty),+ => $description:expr;)+) => {$($(
        impl<R> Audited<R> for $request {
            fn describe(&self, $call: &mut Call) {
                #[allow(unused_variables)]
                let $it = self;
                $description;
            }
        }
    )+)+};
}

/// Rows for requests whose response has a `failure` field.
macro_rules! requests_with_failure {
    (|$it:ident, $call:ident| $($request:ty, $response:ty => $description:expr;)+) => {$(
        impl Audited<$response> for $request {
            fn describe(&self, $call: &mut Call) {
                #[allow(unused_variables)]
                let $it = self;
                $description;
            }

            fn failure(response: &Response<$response>, _: usize) -> Option<Failure<'_>> {
                let failure = response.get_ref().failure.as_ref()?;
                Some(Failure { code: Code::from(failure.code), message: &failure.message })
            }
        }
    )+};
}

// The official service.
requests! { |it, call|
    CheckAccessPRequest, CheckConsistencyPRequest, CommitLocationPRequest, CompleteFilePRequest,
    CreateDirectoryPRequest, CreateFilePRequest, FreePRequest, GetStatusPRequest, ListStatusPRequest,
    ScheduleAsyncPersistencePRequest, StartSyncPRequest, StopSyncPRequest => call.paths([it.path()]);
    GetMountPointPRequest => call.paths([it.path.as_str()]);
    MountPRequest, UnmountPRequest, UpdateMountPRequest => call.paths([it.goosefs_path()]);
    CreateSymlinkPRequest, GetLinkTargetPRequest => call.paths([it.link()]);
    RenamePRequest => call.paths([it.path(), it.dst_path()]);
    DeletePRequest => {
        let options = it.options.unwrap_or_default();
        call.paths([it.path()]).flag("recursive", options.recursive()).flag("goosefsOnly", options.goosefs_only())
    };
    SetAttributePRequest => {
        call.paths([it.path()]);
        if let Some(options) = &it.options {
            let mode = options.mode.as_ref().and_then(|mode| convert::mode::from_wire(mode).ok());
            attributes(call, options.owner(), options.group(), mode.map(|mode| mode.bits().into()));
            call.flag("recursive", options.recursive());
        }
    };
    SetAclPRequest => {
        let recursive = it.options.as_ref().is_some_and(SetAclPOptions::recursive);
        acl(call.paths([it.path()]), convert::acl::change_from_official(it).ok()).flag("recursive", recursive)
    };
    GetFilePathPRequest => call.paths(NO_PATHS).number("fileId", it.file_id());
    CreateNamespacePRequest, DeleteNamespacePRequest, SetNamespaceAttributePRequest, StatNamespacePRequest,
    UpdateNamespacePRequest => call.namespace(it.namespace());
    CheckPersistenceDonePRequest, CountFailedPersistencePRequest,
    GetMountTablePRequest, GetStateLockHoldersPRequest, GetSyncPathListPRequest,
    ListFailedPersistencePRequest, ListNamespacePRequest, RemoveBlocksPRequest,
    RetryFailedPersistencePRequest, ReverseResolvePRequest, UpdateUfsModePRequest => call.paths(NO_PATHS);
}

// The native file system and its generations.
requests_with_failure! { |it, call|
    native::LookupRequest, EntryResponse => call.paths([it.path.as_str()]);
    native::LookupInodeRequest, EntryResponse => call.paths(NO_PATHS).number("inode", it.inode);
    native::ListEntriesRequest, native::ListEntriesResponse => call.paths([it.path.as_str()]).text("prefix", &it.prefix);
    native::SummarizeRequest, native::SummarizeResponse => call.paths([it.path.as_str()]);
    native::MakeDirectoryRequest, EntryResponse => call.paths([it.path.as_str()]);
    native::MakeSymlinkRequest, EntryResponse => call.paths([it.path.as_str()]).text("target", &it.target);
    native::RemoveEntryRequest, DoneResponse =>
        call.paths([it.path.as_str()]).flag("recursive", it.recursive).flag("goosefsOnly", it.goosefs_only);
    native::RemovePlaceholderRequest, DoneResponse => call.paths([it.path.as_str()]).number("fileId", it.file);
    native::RenameEntryRequest, DoneResponse => call.paths([it.path.as_str(), &it.to]).flag("replace", it.replace);
    native::ChangeEntryRequest, EntryResponse =>
        attributes(call.paths([it.path.as_str()]), it.owner(), it.group(), it.mode);
    native::ChangeTreeModeRequest, DoneResponse =>
        attributes(call.paths([it.path.as_str()]).flag("recursive", true), "", "", Some(it.mode));
    native::ChangeAclRequest, EntryResponse => {
        let change = it.change.as_ref().and_then(|change| convert::acl::change_from_wire(change).ok());
        acl(call.paths([it.path.as_str()]), change).flag("recursive", it.recursive)
    };
    native::ChangeXattrRequest, DoneResponse => call.paths([it.path.as_str()]).text("attribute", &it.name);
    native::GetTagsRequest, native::GetTagsResponse => call.paths(it.key.as_ref().map(|key| key.path.as_str()));
    native::SetTagsRequest, DoneResponse => call.paths(it.key.as_ref().map(|key| key.path.as_str()));
    native::StagingDirectoryRequest, native::StagingDirectoryResponse => call.paths(NO_PATHS);
    native::BeginGenerationRequest, native::BeginGenerationResponse => call.paths([it.path.as_str()]);
    native::SealGenerationRequest, DoneResponse => completion(call, it.completion.as_ref());
    native::CommitGenerationRequest, EntryResponse => completion(call, it.completion.as_ref());
    native::RenewGenerationRequest, DoneResponse => call.paths(NO_PATHS).number("fileId", it.file);
    native::BeginStoreUploadRequest, native::BeginStoreUploadResponse => call.paths([it.directory.as_str()]);
    native::AbortStoreUploadRequest, DoneResponse => call.paths([it.directory.as_str()]);
    native::AbortGenerationRequest, DoneResponse => call.paths(NO_PATHS).number("fileId", it.file);
    native::SettleGenerationRequest, native::SettleGenerationResponse => call.paths(NO_PATHS).number("fileId", it.file);
}

requests! { |it, call|
    native::DiscardIncompleteRequest => call.paths(NO_PATHS).number("fileId", it.file);
}

// Sessions and locks. A session's id is a secret.
requests_with_failure! { |it, call|
    native::OpenSessionRequest, DoneResponse => call.paths(NO_PATHS).text("description", &it.description);
    native::CloseSessionRequest, DoneResponse => call.paths(NO_PATHS);
    native::HoldEntryRequest, EntryResponse =>
        call.operation("Lookup", it.lookup.as_ref().map(|lookup| lookup.path.as_str()));
    native::AcquireLockRequest, native::AcquireLockResponse =>
        call.paths(NO_PATHS).number("inode", it.inode).flag("exclusive", it.lock.is_some_and(|lock| lock.exclusive));
    native::ReleaseLockRequest, native::ReleaseLockResponse => call.paths(NO_PATHS).number("inode", it.inode);
}

requests! { |it, call|
    native::ListLocksRequest => call.paths(NO_PATHS);
    // Idle clients repeat these continuously, and they change nothing in the namespace.
    native::RenewSessionRequest, native::WaitForLockRequest => _ = call;
}

// Credentials. Only a well-formed id is recorded, because a user may pass the token itself by mistake.
requests! { |it, call|
    native::CreateTokenRequest =>
        token_id(call, Some(TokenId(it.id))).text("owner", it.user()).number("lifetimeMs", it.lifetime_ms);
    native::RevokeTokenRequest => token_id(call, TokenId::parse(&it.id));
    native::RevokeCertificateRequest => call.paths(NO_PATHS).text("serial", &it.serial).flag("force", it.force);
    native::ListTokensRequest, native::ListRevokedCertificatesRequest => call.paths(NO_PATHS);
    GetDelegationTokenPRequest => call.paths(NO_PATHS).text("renewer", &it.renewer);
    RenewDelegationTokenPRequest, CancelDelegationTokenPRequest =>
        token_id(call, TokenText::parse(&it.token.password).map(|text| text.id));
}

// Users and groups.
requests! { |it, call|
    native::ChangeGroupRequest =>
        call.paths(NO_PATHS).text("group", &it.group).text("members", &it.users.join(",")).flag("remove", it.remove);
    native::SetUserDisabledRequest =>
        call.operation(if it.disabled { "DisableUser" } else { "EnableUser" }, NO_PATHS).text("name", &it.user);
    native::DescribeUserRequest => call.paths(NO_PATHS).text("name", &it.user);
    native::ListGroupsRequest => call.paths(NO_PATHS);
}

// Jobs, freshness, access keys and administration.
requests! { |it, call|
    native::AddSyncPointRequest, native::CompareWithStoreRequest, native::GetTtlRequest,
    native::SetReplicationRequest => call.paths([it.path.as_str()]);
    native::SetTtlRequest => {
        call.paths([it.path.as_str()]);
        if let Some(ttl_ms) = it.ttl_ms {
            call.number("ttlMs", ttl_ms).text("action", it.action().as_str_name().trim_start_matches("TTL_ACTION_"));
        }
    };
    native::PinRequest => call.operation(if it.pinned { "Pin" } else { "Unpin" }, [it.path.as_str()]);
    native::FailedPersistsRequest => call.paths(Some(it.path.as_str()).filter(|path| !path.is_empty()));
    native::RestrictCacheRequest => call.paths(it.paths.iter().map(String::as_str));
    native::SubmitJobRequest => {
        let kind = it.kind().as_str_name().trim_start_matches("JOB_KIND_");
        call.paths(it.paths.iter().map(String::as_str)).text("kind", kind).text("target", &it.target)
    };
    native::GetJobRequest, native::CancelJobRequest, native::RetryJobRequest =>
        call.paths(NO_PATHS).number("jobId", it.id);
    native::CreateNamespaceRequest, native::ForceDeleteNamespaceRequest, native::SetCacheShareRequest,
    native::SetFreshnessRequest, native::SetPolicyRequest => call.namespace(&it.name);
    native::CreateAccessKeyRequest => call.paths(NO_PATHS).text("accessKeyId", &it.id).text("owner", &it.user);
    native::RevokeAccessKeyRequest => call.paths(NO_PATHS).text("accessKeyId", &it.id);
    native::SetLimitsRequest => {
        let scope = it.scope().as_str_name().trim_start_matches("LIMIT_SCOPE_KIND_");
        let describe = |change: &native::LimitChange| match change.value {
            Some(value) => format!("{}={value}", change.limit),
            None => format!("{}=none", change.limit),
        };
        let changes: Vec<String> = it.changes.iter().take(BATCH_OPERATIONS_MAX).map(describe).collect();
        call.paths(NO_PATHS).text("scope", scope).text("name", &it.name).text("limits", &changes.join(","))
    };
    native::ListLimitsRequest => call.paths(NO_PATHS);
    native::GetUpgradeRequest, native::FinalizeUpgradeRequest => call.paths(NO_PATHS);
    native::ListDatabasesRequest => call.paths(NO_PATHS);
    native::AttachDatabaseRequest => {
        call.paths(NO_PATHS).text("database", it.database.as_ref().map_or("", |database| database.name.as_str()))
    };
    native::DetachDatabaseRequest => call.paths(NO_PATHS).text("database", &it.name);
    native::ListTablesRequest => call.paths(NO_PATHS).text("database", &it.database);
    native::DescribeTableRequest, native::UnfollowTableRequest => table(call, it.selector.as_ref());
    native::FollowTableRequest => table(call, it.selector.as_ref()).flag("pin", it.pin);
    native::SubmitTableJobsRequest => {
        table(call, it.selector.as_ref()).text("kind", it.job.as_ref().map_or("", |job| job.kind().as_str_name()))
    };
    native::BackupRequest => call.paths(NO_PATHS).text("target", &it.directory);
    native::ForgetWorkerRequest => call.paths(NO_PATHS).text("worker", &it.worker).flag("force", it.force);
    native::DrainWorkerRequest => call.paths(NO_PATHS).text("worker", &it.worker).flag("handOver", it.hand_over);
    native::ActivateWorkerRequest => call.paths(NO_PATHS).text("worker", &it.worker);
    native::ListWorkersRequest => call.paths(NO_PATHS);
    native::LocateQuarantinedRequest => {
        call.paths(NO_PATHS);
        if let Some(file) = it.file {
            call.number("fileId", file);
        }
    };
    native::DropQuarantinedRequest => {
        let files: Vec<String> = it.files.iter().take(BATCH_OPERATIONS_MAX).map(i64::to_string).collect();
        call.paths(NO_PATHS).text("fileIds", &files.join(",")).flag("all", it.all)
    };
    native::GrantRequest => call.paths([it.path.as_str()]).text("owner", &it.owner).text("group", &it.group)
        .text("readerUsers", &it.reader_users.join(",")).text("readerGroups", &it.reader_groups.join(","));
    native::RememberedRightsRequest => call.paths(NO_PATHS);
    native::ElectRequest => call.paths(NO_PATHS).text("master", &it.address);
    native::ChangeMembersRequest => match &it.step {
        Some(Step::Add(address)) => call.operation("AddMaster", NO_PATHS).text("master", address),
        Some(Step::Replace(address)) => call.operation("ReplaceMaster", NO_PATHS).text("master", address),
        Some(Step::Remove(address)) => call.operation("RemoveMaster", NO_PATHS).text("master", address),
        None => call.paths(NO_PATHS),
    };
    native::AuditMetadataRequest => call.paths(NO_PATHS).flag("repair", it.repair);
    native::ListStoreQuirksRequest,
    native::CheckStoresRequest, native::CheckpointNowRequest, native::CompactMetastoreRequest,
    native::DamagedFilesRequest, native::ListAccessKeysRequest, native::ListJobsRequest, native::ListLeftoversRequest,
    native::ListFreshnessRequest, native::ListSuspendedRulesRequest, native::ResumeRulesRequest,
    native::ListNamespacesRequest, native::ListPinsRequest, native::ListSyncPointsRequest,
    native::ListTreeOperationsRequest, native::ListTtlsRequest, native::MasterInfoRequest,
    native::MetadataReportRequest, native::QuarantinedRequest, native::ResolveAccessKeyRequest,
    native::SettingWarningsRequest, native::SkippedKeysRequest, native::StopRenameRequest,
    native::WebLoginRequest => call.paths(NO_PATHS);
}

impl Audited<GetStatusBatchPResponse> for GetStatusBatchPRequest {
    fn describe(&self, call: &mut Call) {
        for path in self.paths.iter().take(BATCH_OPERATIONS_MAX) {
            call.operation("GetStatus", [path.as_str()]);
        }
        if self.paths.is_empty() {
            call.paths(NO_PATHS);
        }
    }

    fn failure(response: &Response<GetStatusBatchPResponse>, index: usize) -> Option<Failure<'_>> {
        let ItemFailures(failures) = response.extensions().get()?;
        let position = failures.binary_search_by_key(&index, |(index, _)| *index).ok()?;
        Some(Failure::from(&failures[position].1))
    }
}

impl Audited<native::DeleteObjectsResponse> for native::DeleteObjectsRequest {
    fn describe(&self, call: &mut Call) {
        for key in self.keys.iter().take(BATCH_OPERATIONS_MAX) {
            call.operation("DeleteObject", [key.path.as_str()]).flag("marker", key.is_marker);
        }
        if self.keys.is_empty() {
            call.paths(NO_PATHS);
        }
    }

    fn failure(response: &Response<native::DeleteObjectsResponse>, index: usize) -> Option<Failure<'_>> {
        let response = response.get_ref();
        let failure = response.failure.as_ref().or_else(|| response.outcomes.get(index)?.failure.as_ref())?;
        Some(Failure { code: Code::from(failure.code), message: &failure.message })
    }
}

impl Audited<native::BatchResponse> for native::BatchRequest {
    fn describe(&self, call: &mut Call) {
        for item in self.items.iter().take(BATCH_OPERATIONS_MAX) {
            let path = [item.path.as_str()];
            match &item.change {
                Some(Change::CreateFile(_)) => call.operation("CreateFile", path),
                Some(Change::CompleteFile(_)) => call.operation("CompleteFile", path),
                Some(Change::CreateDirectory(_)) => call.operation("CreateDirectory", path),
                Some(Change::Remove(remove)) => call
                    .operation("Remove", path)
                    .flag("recursive", remove.recursive)
                    .flag("goosefsOnly", remove.goosefs_only),
                None => call.paths(path),
            };
        }
        if self.items.is_empty() {
            call.paths(NO_PATHS);
        }
    }

    fn failure(response: &Response<native::BatchResponse>, index: usize) -> Option<Failure<'_>> {
        let outcome = response.get_ref().outcomes.get(index).filter(|outcome| outcome.code != 0)?;
        Some(Failure { code: Code::from(outcome.code), message: &outcome.message })
    }
}

fn attributes(call: &mut Call, owner: &str, group: &str, mode: Option<u32>) {
    let mode = mode.map(|bits| format!("{bits:o}")).unwrap_or_default();
    call.text("owner", owner).text("group", group).text("mode", &mode);
}

fn acl(call: &mut Call, change: Option<types::AclChange>) -> &mut Call {
    let bounded = change.filter(|change| change.check().is_ok());
    call.text("acl", &bounded.map(|change| change.to_string()).unwrap_or_default())
}

fn token_id(call: &mut Call, id: Option<TokenId>) -> &mut Call {
    call.paths(NO_PATHS).text("tokenId", &id.map(|id| id.to_string()).unwrap_or_default())
}

fn completion(call: &mut Call, completion: Option<&native::Completion>) {
    call.paths(completion.map(|completion| completion.path.as_str()));
    call.number("fileId", completion.map_or(0, |completion| completion.file));
}

fn table<'a>(call: &'a mut Call, selector: Option<&native::TableSelector>) -> &'a mut Call {
    let Some(selector) = selector else { return call.paths(NO_PATHS) };
    call.paths(NO_PATHS).text("database", selector.database()).text("table", &selector.table)
}
