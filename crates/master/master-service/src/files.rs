//! goosefs.v1.FileSystem: translates the native protocol to and from [`FileSystem`] operations.

use super::objects::{self, object_key};
use super::pages::page_response;
use super::responses::{RpcResult, done_response, entry, entry_response, failure};
use super::{path, require_principal};
use crate::background::Services;
use crate::grants::Grants;
use futures::FutureExt;
use master_background::jobs::Jobs;
use master_driver::LONG_CALL;
use master_fs::freshness::{Opening, PreviewAnswer, PreviewRequest, Previewed, Stability};
use master_fs::{FileSystem, Freshness, ObjectRead, Order, PageQuery, SummaryStep};
use master_shared::error::Error;
use meta::{
    CreateDirectory, Creation, Done, NativeOp, NewTime, Op, Reject, Remove, Rename, SetAcl, SetAttribute, SetXattr,
    Status, XattrMode,
};
use proto::admin::{
    self as wire, ChangeEntryRequest, ChangeXattrRequest, DoneResponse, Entry, EntryResponse, Headers,
    ListEntriesRequest, ListEntriesResponse, LookupInodeRequest, LookupRequest, MakeDirectoryRequest,
    MakeSymlinkRequest, RemoveEntryRequest, RemovePlaceholderRequest, RenameEntryRequest, StagingDirectoryRequest,
    StagingDirectoryResponse, SummarizeRequest, SummarizeResponse, change_xattr_request, file_system_server,
    list_entries_request, lookup_request::Dating, lookup_request::View, opening,
};
use proto::convert::{self, operation_id::from_admin};
use proto::grpc::file::FileSystemMasterCommonPOptions;
use std::sync::Arc;
use tonic::{Request, Response};
use types::{ErrorKind, MAX_NAME_BYTES, Principal, Right, UnixMs};

const PAGE_ENTRIES_MAX: usize = 1000;
/// Longest prefix or cursor. Renames can make a key longer than the path limit.
const KEY_BYTES_MAX: usize = 64 << 10;

pub struct Files {
    fs: FileSystem,
    jobs: Arc<Jobs>,
    grants: Arc<Grants>,
}

impl Files {
    pub fn new(services: &Services) -> Files {
        Files { fs: services.fs.clone(), jobs: services.jobs.clone(), grants: services.grants.clone() }
    }
}

#[tonic::async_trait]
impl file_system_server::FileSystem for Files {
    async fn lookup(&self, request: Request<LookupRequest>) -> RpcResult<EntryResponse> {
        let principal = require_principal(&request)?;
        Ok(Response::new(match self.find(&principal, request.into_inner()).await {
            Ok(entry) => EntryResponse { failure: None, entry: Some(entry) },
            Err(error) => EntryResponse { failure: failure(error)?, entry: None },
        }))
    }

    async fn lookup_inode(&self, request: Request<LookupInodeRequest>) -> RpcResult<EntryResponse> {
        let (requester, number) = (self.fs.caller(&*require_principal(&request)?), request.get_ref().inode);
        // A standby may not have applied the entry that changed the numbers.
        self.fs.handle.read(|_| Ok(())).await?;
        let Some(inode) = self.fs.shared().numbered_inode(number) else {
            let message = format!("inode {number} dates from before the cluster was restored");
            return entry_response(self.fs.shared(), Err(Error::NotFound(message)));
        };
        let Some(found) = self.fs.visible_inode(&requester, inode).await.transpose() else {
            let message =
                format!("{} may not list the directory that holds {inode}; look it up by path", requester.user);
            return Err(rpc::status(ErrorKind::Denied, message));
        };
        let mut stability = Stability::new(&self.fs, Freshness::Once);
        let stable_for_ms = found.as_ref().map_or(0, |status| stability.stable_for_ms(status));
        let is_in_table_log = found.as_ref().is_ok_and(|status| stability.is_in_table_log(status));
        let is_listing_due = found.as_ref().is_ok_and(|status| stability.is_listing_due(status));
        let mut response = entry_response(self.fs.shared(), found)?;
        if let Some(entry) = &mut response.get_mut().entry {
            entry.stable_for_ms = stable_for_ms;
            entry.is_in_table_log = is_in_table_log;
            entry.is_listing_due = is_listing_due;
        }
        Ok(response)
    }

    async fn list_entries(&self, request: Request<ListEntriesRequest>) -> RpcResult<ListEntriesResponse> {
        let (principal, request) = (require_principal(&request)?, request.into_inner());
        let page = async {
            let (path, mut query) = (path(Some(&request.path))?, page_query(&request)?);
            query.is_exact &= self.fs.shared().has_objects();
            let stability = if query.order == Order::Names { Stability::new } else { Stability::of_keys };
            Ok((self.fs.page(&principal, &path, &query).await?, stability(&self.fs, query.fresh)))
        };
        Ok(Response::new(match page.await {
            Ok((page, stability)) => page_response(&self.fs, page, &request, stability).await,
            Err(error) => ListEntriesResponse { failure: failure(error)?, ..Default::default() },
        }))
    }

    async fn summarize(&self, request: Request<SummarizeRequest>) -> RpcResult<SummarizeResponse> {
        let (principal, request) = (require_principal(&request)?, request.into_inner());
        let step = async {
            let (path, after) = (path(Some(&request.path))?, bounded_key(&request.after)?);
            self.fs.summary_step(&principal, &path, after, freshness(request.freshness)?).await
        };
        Ok(Response::new(match step.await {
            Ok(SummaryStep { files, directories, bytes, next }) => {
                SummarizeResponse { failure: None, files, directories, bytes, next }
            }
            Err(error) => SummarizeResponse { failure: failure(error)?, ..Default::default() },
        }))
    }

    async fn make_directory(&self, request: Request<MakeDirectoryRequest>) -> RpcResult<EntryResponse> {
        let (principal, request) = (require_principal(&request)?, request.into_inner());
        let mut has_remembered_rights = false;
        let created = async {
            let (path, mode) = (path(Some(&request.path))?, convert::mode::from_number(request.mode.into())?);
            let MakeDirectoryRequest { recursive, allow_exists, .. } = request;
            let (op, operation) = (
                CreateDirectory { path: path.clone(), recursive, allow_exists, mode },
                request.operation.map(from_admin),
            );
            let creation = parse_creation(request.creation)?;
            if let Some(marker) = request.marker.filter(|_| self.fs.shared().has_objects()) {
                return Box::pin(self.fs.put_marker(
                    &principal,
                    operation,
                    op,
                    creation,
                    marker.values.into_iter().collect(),
                ))
                .await;
            }
            let unmasked_mode = creation.unmasked_mode.unwrap_or(mode);
            has_remembered_rights = self.fs.restores_directory(&principal, &path, unmasked_mode).await?;
            if let Done::Inode(inode) =
                self.fs.submit_new(&principal, operation, &path, self.fs.directory_creation(op, creation)).await?
            {
                return self.fs.status_of(&principal, &path, inode).await;
            }
            self.fs.status(&principal, &path, Freshness::Once).await
        };
        let mut response = entry_response(self.fs.shared(), created.await)?;
        if let Some(entry) = &mut response.get_mut().entry {
            entry.has_remembered_rights = has_remembered_rights;
        }
        Ok(response)
    }

    async fn make_symlink(&self, request: Request<MakeSymlinkRequest>) -> RpcResult<EntryResponse> {
        let (principal, request) = (require_principal(&request)?, request.into_inner());
        let operation = request.operation.map(from_admin);
        let created =
            async { self.fs.make_symlink(&principal, operation, path(Some(&request.path))?, request.target).await };
        entry_response(self.fs.shared(), created.await)
    }

    async fn remove_entry(&self, request: Request<RemoveEntryRequest>) -> RpcResult<DoneResponse> {
        let (principal, request) = (require_principal(&request)?, request.into_inner());
        let RemoveEntryRequest { operation, recursive, goosefs_only, unchecked, .. } = request;
        let removed = async {
            let op = Remove { path: path(Some(&request.path))?, recursive, goosefs_only };
            self.fs.remove_path(&principal, operation.map(from_admin), op, unchecked).await
        };
        done_response(removed.await)
    }

    async fn remove_placeholder(&self, request: Request<RemovePlaceholderRequest>) -> RpcResult<DoneResponse> {
        let (principal, request) = (require_principal(&request)?, request.into_inner());
        let removed = async {
            let (path, file) = (path(Some(&request.path))?, convert::id::file(request.file)?);
            self.fs.submit(&principal, None, Op::Native(NativeOp::RemovePlaceholder(path, file.container()))).await
        };
        done_response(removed.await.map(drop))
    }

    async fn rename_entry(&self, request: Request<RenameEntryRequest>) -> RpcResult<DoneResponse> {
        let principal = require_principal(&request)?;
        let renamed = tokio::time::timeout(LONG_CALL, Box::pin(self.rename(&principal, request.into_inner())));
        done_response(renamed.await.unwrap_or(Err(Error::InProgress)))
    }

    async fn change_entry(&self, request: Request<ChangeEntryRequest>) -> RpcResult<EntryResponse> {
        let principal = require_principal(&request)?;
        entry_response(self.fs.shared(), self.change(&principal, request.into_inner()).await)
    }

    async fn change_tree_mode(&self, request: Request<wire::ChangeTreeModeRequest>) -> RpcResult<DoneResponse> {
        let principal = require_principal(&request)?;
        let request = request.into_inner();
        let changed = async {
            let path = path(Some(&request.path))?;
            let operation = request.operation.map(from_admin);
            let mode = Some(convert::mode::from_number(request.mode.into())?);
            let _guard = self.fs.prepare(&principal, operation, &path).await?;
            let op = SetAttribute { path, mode, owner: None, group: None, recursive: true };
            self.jobs.set_owner_and_mode(&principal, operation, op).await
        };
        done_response(changed.await)
    }

    async fn change_acl(&self, request: Request<wire::ChangeAclRequest>) -> RpcResult<EntryResponse> {
        let principal = require_principal(&request)?;
        entry_response(self.fs.shared(), Box::pin(self.set_acl(&principal, request.into_inner())).await)
    }

    async fn change_xattr(&self, request: Request<ChangeXattrRequest>) -> RpcResult<DoneResponse> {
        let (principal, request) = (require_principal(&request)?, request.into_inner());
        let changed = async {
            let (path, operation) = (path(Some(&request.path))?, request.operation.map(from_admin));
            let mode = match convert::known(request.mode, "the mode of an attribute change")? {
                change_xattr_request::Mode::Any => XattrMode::Any,
                change_xattr_request::Mode::Create => XattrMode::Create,
                change_xattr_request::Mode::Replace => XattrMode::Replace,
            };
            let op = SetXattr { path, name: request.name, value: request.value.map(Vec::from) };
            self.fs.change_xattr(&principal, operation, op, mode).await
        };
        done_response(changed.await)
    }

    async fn delete_objects(
        &self,
        request: Request<wire::DeleteObjectsRequest>,
    ) -> RpcResult<wire::DeleteObjectsResponse> {
        let (principal, request) = (require_principal(&request)?, request.into_inner());
        Ok(Response::new(match objects::delete(self.fs.clone(), principal, request).await {
            Ok(outcomes) => wire::DeleteObjectsResponse { failure: None, outcomes },
            Err(error) => wire::DeleteObjectsResponse { failure: failure(error)?, ..Default::default() },
        }))
    }

    async fn get_tags(&self, request: Request<wire::GetTagsRequest>) -> RpcResult<wire::GetTagsResponse> {
        let (principal, request) = (require_principal(&request)?, request.into_inner());
        let tags =
            async { self.fs.get_tags(&principal, &object_key(request.key.as_ref())?, request.if_readable).await };
        Ok(Response::new(match tags.await {
            Ok(tags) => wire::GetTagsResponse { failure: None, tags: tags.into_iter().collect() },
            Err(error) => wire::GetTagsResponse { failure: failure(error)?, ..Default::default() },
        }))
    }

    async fn set_tags(&self, request: Request<wire::SetTagsRequest>) -> RpcResult<DoneResponse> {
        let (principal, wire::SetTagsRequest { key, tags }) = (require_principal(&request)?, request.into_inner());
        let tags = tags.into_iter().collect();
        done_response(async { self.fs.set_tags(&principal, &object_key(key.as_ref())?, &tags).await }.await)
    }

    async fn staging_directory(
        &self,
        request: Request<StagingDirectoryRequest>,
    ) -> RpcResult<StagingDirectoryResponse> {
        require_principal(&request)?;
        Ok(Response::new(match self.fs.staging_directory().await {
            Ok(path) => StagingDirectoryResponse { failure: None, path: path.to_string() },
            Err(error) => StagingDirectoryResponse { failure: failure(error)?, path: String::new() },
        }))
    }
}

impl Files {
    pub(super) async fn find(&self, principal: &Principal, request: LookupRequest) -> Result<Entry, Error> {
        let (path, bits) = (path(Some(&request.path))?, request.access);
        let access = u8::try_from(bits).ok().and_then(Right::from_bits);
        let access = access.ok_or_else(|| Error::Invalid(format!("{bits} is not a set of rwx bits; pass 0 to 7")))?;
        let view = if self.fs.shared().has_objects() { request.view() } else { View::Entry };
        let grant_time = request.wants_grant.then(|| self.grants.now_ms());
        let opening = request.opening.filter(|_| request.headers).map(parse_opening);
        // The second iteration handles an object that changed before its headers were read.
        for fresh in [freshness(request.freshness)?, Freshness::Always] {
            let answer =
                (view == View::Object && (request.will_read || opening.is_some())).then(PreviewAnswer::default);
            let answer = answer.as_ref();
            let object = ObjectRead { opening, preview: answer };
            let lookup = match view {
                View::Entry if request.dating() != Dating::None => {
                    self.fs.dated_status(principal, &path, fresh, request.dating() == Dating::Listing).boxed()
                }
                View::Object => self.fs.object_status(principal, &path, fresh, object).boxed(),
                View::Entry | View::Marker => self.fs.status(principal, &path, fresh).boxed(),
            };
            let wants_headers = request.headers && view != View::Marker;
            let wants_content = request.will_read && view != View::Marker;
            let preview = PreviewRequest { principal, path: &path, fresh, wants_headers, wants_content, answer };
            let Previewed { status, mut headers } = self.fs.with_preview(preview, lookup).await?;
            self.fs.check_entry(&self.fs.caller(principal), access, &status)?;
            self.fs.shared().access_tracker.record(status.spot.inode.container);
            let mut stability = Stability::new(&self.fs, fresh);
            let stable_for_ms = stability.lookup_stable_for_ms(&status);
            let is_in_table_log = stability.is_in_table_log(&status);
            let uses_kms_key = !request.kms_key_id.is_empty() && self.fs.uses_kms_key(&status, &request.kms_key_id)?;
            let mut entry = Entry { stable_for_ms, is_in_table_log, uses_kms_key, ..entry(self.fs.shared(), &status) };
            entry.is_listing_due = stability.is_listing_due(&status);
            if let Some(began_ms) = grant_time
                && let Some(info) = &mut entry.info
            {
                self.grants.attach(info, &status, principal, began_ms);
            }
            if view == View::Marker && status.spot.inode.is_directory() {
                let marker = Box::pin(self.fs.marker_object(&status, fresh, request.headers)).await?;
                let headers = marker.as_ref().map(|it| Headers { values: it.clone().into_iter().collect() });
                return Ok(Entry { implicit: marker.is_none(), headers: headers.filter(|_| request.headers), ..entry });
            }
            if !request.headers {
                return Ok(entry);
            }
            if headers.is_none() {
                headers = Box::pin(self.fs.headers(&self.fs.stores, &status, fresh)).await?;
            }
            if let Some(headers) = headers {
                if view == View::Object {
                    entry.storage.extend(self.fs.storage_headers(&status).unwrap_or_default());
                }
                return Ok(Entry { headers: Some(Headers { values: headers.into_iter().collect() }), ..entry });
            }
        }
        Err(Reject::Busy(format!("{path} is being rewritten in the under store; try again")).into())
    }

    async fn rename(&self, principal: &Principal, request: RenameEntryRequest) -> Result<(), Error> {
        let operation = request.operation.map(from_admin);
        let to = path(Some(&request.to))?;
        let op = Rename { path: path(Some(&request.path))?, to: to.clone() };
        if !request.content_type.is_empty() {
            Box::pin(self.fs.add_content_type(principal, &op.path, request.content_type)).await?;
        }
        if !request.replace {
            return self.fs.rename_path(principal, operation, op, request.persist).await;
        }
        self.fs.replace_path(principal, operation, op).await?;
        if request.persist { self.fs.schedule_persists(principal, &to).await } else { Ok(()) }
    }

    async fn set_acl(&self, principal: &Principal, request: wire::ChangeAclRequest) -> Result<Status, Error> {
        let path = path(Some(&request.path))?;
        let change = convert::acl::change_from_wire(convert::needed(request.change.as_ref(), "the change")?)?;
        let op = SetAcl { path: path.clone(), change, recursive: request.recursive };
        self.jobs.set_acl(principal, request.operation.map(from_admin), op).await?;
        self.fs.status(principal, &path, Freshness::Never).await
    }

    async fn change(&self, principal: &Principal, request: ChangeEntryRequest) -> Result<Status, Error> {
        let (path, operation) = (path(Some(&request.path))?, request.operation.map(from_admin));
        let op = SetAttribute {
            path,
            mode: request.mode.map(|bits| convert::mode::from_number(bits.into())).transpose()?,
            owner: request.owner.map(account_name).transpose()?,
            group: request.group.map(account_name).transpose()?,
            recursive: false,
        };
        let times = (request.modified.map(new_time), request.accessed.map(new_time));
        self.fs.change_attributes(principal, operation, op, times).await
    }
}

pub(crate) fn parse_creation(requested: Option<wire::Creation>) -> Result<Creation, Error> {
    let wire::Creation { unmasked_mode, takes_directory_group } = requested.unwrap_or_default();
    let unmasked_mode = unmasked_mode.map(|bits| convert::mode::from_number(bits.into())).transpose()?;
    Ok(Creation { unmasked_mode, takes_directory_group })
}

fn freshness(requested: Option<wire::Freshness>) -> Result<Freshness, Error> {
    let Some(wire::Freshness { load, sync_interval_ms }) = requested else { return Ok(Freshness::Once) };
    let common = FileSystemMasterCommonPOptions { sync_interval_ms: Some(sync_interval_ms), operation_id: None };
    super::file_system::freshness(Some(load), Some(&common))
}

fn parse_opening(requested: wire::Opening) -> Opening {
    match requested.kind() {
        opening::Kind::Status => Opening::Status,
        opening::Kind::Suffix => Opening::Suffix,
        opening::Kind::Range => Opening::Range { start: requested.start, end: requested.end },
        opening::Kind::Refusal => Opening::Refusal,
        opening::Kind::Revalidation => Opening::Revalidation,
    }
}

fn page_query(request: &ListEntriesRequest) -> Result<PageQuery<'_>, Error> {
    let order = match convert::known(request.order, "the order of a listing")? {
        list_entries_request::Order::Names => Order::Names,
        list_entries_request::Order::Keys => Order::Keys,
        list_entries_request::Order::KeysRecursive => Order::KeysRecursive,
    };
    let limit = usize::try_from(request.limit).ok().filter(|limit| (1..PAGE_ENTRIES_MAX).contains(limit));
    Ok(PageQuery {
        order,
        prefix: bounded_key(&request.prefix)?,
        after: bounded_key(&request.after)?,
        limit: limit.unwrap_or(PAGE_ENTRIES_MAX),
        fresh: freshness(request.freshness)?,
        is_exact: request.exact && order != Order::Names,
        skips_unreadable: request.skip_unreadable,
    })
}

fn bounded_key(key: &str) -> Result<&str, Error> {
    if key.len() > KEY_BYTES_MAX {
        return Err(Error::Invalid(format!(
            "a prefix or cursor has {} bytes; the limit is {KEY_BYTES_MAX}",
            key.len()
        )));
    }
    Ok(key)
}

fn account_name(name: String) -> Result<String, Error> {
    if name.is_empty() || name.len() > MAX_NAME_BYTES || name.contains(char::is_control) {
        let message = format!("an owner or group name must have 1 to {MAX_NAME_BYTES} bytes and no control characters");
        return Err(Error::Invalid(message));
    }
    Ok(name)
}

fn new_time(time: wire::NewTime) -> NewTime {
    time.unix_ms.map_or(NewTime::Now, |ms| NewTime::At(UnixMs(ms)))
}
