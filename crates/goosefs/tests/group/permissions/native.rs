//! The rows of the native `FileSystem`, `Generations` and `Sessions` services, which report a refusal in the response.

use super::call::Table;
use proto::Unary;
use proto::admin::*;
use std::fmt::Debug;
use tonic::Code::{self, PermissionDenied};
use tonic::Status;
use types::{FileId, InodeId};

/// Adds calls by id: `inode` is in a private directory, and `draft` belongs to another user.
pub fn by_id(table: &mut Table, inode: InodeId, draft: FileId) {
    let file = draft.to_wire();
    let completion = Some(Completion { file, path: "/lake/public/draft".into(), ..Default::default() });
    entry_denied(table, LookupInodeRequest { inode: inode.0 });
    denied(table, RenewGenerationRequest { file });
    denied(table, SealGenerationRequest { completion: completion.clone() });
    entry_denied(table, CommitGenerationRequest { operation: None, completion });
    denied(table, AbortGenerationRequest { file });
    table.unary(PermissionDenied, SettleGenerationRequest { file }, |response| outcome(response.failure));
    let directory = "/lake/private".to_owned();
    let begin = BeginStoreUploadRequest { file, directory: directory.clone(), tagging: String::new() };
    table.unary(PermissionDenied, begin, |response| outcome(response.failure));
    denied(table, AbortStoreUploadRequest { directory });
    table.denied(DiscardIncompleteRequest { file });
    table.unary(Code::Ok, StagingDirectoryRequest {}, |response| outcome(response.failure));
}

/// Adds the calls of a session that does not exist. `inode` is in a private directory.
pub fn sessions(table: &mut Table, inode: InodeId) {
    let (session, inode, lock) = (|| vec![7; 16].into(), inode.0, Some(FileLock::default()));
    // Any user may open a session. This request has no valid timeout, so it changes nothing.
    let open = OpenSessionRequest { session: session(), ..Default::default() };
    table.unary(Code::InvalidArgument, open, |response| outcome(response.failure));
    let renew = RenewSessionRequest { session: session(), open_files: Vec::new() };
    table.unary(Code::FailedPrecondition, renew, |response| outcome(response.failure));
    table.unary(Code::Ok, CloseSessionRequest { session: session() }, |response| outcome(response.failure));
    let lookup = Some(LookupRequest { path: "/lake/private/cached".into(), ..Default::default() });
    entry_denied(table, HoldEntryRequest { session: session(), lookup, will_write: true });
    let acquire = AcquireLockRequest { operation: None, session: session(), inode, lock };
    table.unary(PermissionDenied, acquire, |response| outcome(response.failure));
    let wait = WaitForLockRequest { session: session(), inode, lock, wait_ms: 0 };
    table.unary(PermissionDenied, wait, |response| outcome(response.failure));
    let release = ReleaseLockRequest { operation: None, session: session(), inode, lock };
    table.unary(Code::FailedPrecondition, release, |response| outcome(response.failure));
}

pub fn lookups(table: &mut Table, path: &str) {
    let load = proto::convert::load_metadata::to_wire(types::LoadMetadata::Always);
    let freshness = Some(Freshness { load, sync_interval_ms: 0 });
    entry_denied(table, LookupRequest { path: path.into(), freshness, headers: true, ..Default::default() });
    let list = ListEntriesRequest { path: path.into(), freshness, ..Default::default() };
    let (order, prefix) = (list_entries_request::Order::KeysRecursive.into(), path[1..].to_owned());
    for request in [ListEntriesRequest { path: "/".into(), order, prefix, ..Default::default() }, list] {
        table.unary(PermissionDenied, request, |response| outcome(response.failure));
    }
    let summarize = SummarizeRequest { path: path.into(), freshness, after: String::new() };
    table.unary(PermissionDenied, summarize, |response| outcome(response.failure));
}

pub fn changes(table: &mut Table, path: &str) {
    denied(table, RemoveEntryRequest { path: path.into(), recursive: true, ..Default::default() });
    denied(table, proto::admin::RemovePlaceholderRequest { path: path.into(), file: 5 << 24 | 0xFF_FFFF });
    for replace in [false, true] {
        denied(
            table,
            RenameEntryRequest { path: path.into(), to: "/lake/public/cold".into(), replace, ..Default::default() },
        );
    }
    let change = || ChangeEntryRequest { path: path.into(), ..Default::default() };
    entry_denied(table, ChangeEntryRequest { mode: Some(0o777), ..change() });
    entry_denied(table, ChangeEntryRequest { owner: Some("stranger".into()), ..change() });
    denied(table, ChangeTreeModeRequest { path: path.into(), mode: 0o1777, operation: None });
    entry_denied(table, ChangeEntryRequest { modified: Some(NewTime::default()), ..change() });
    let change = Some(AclChange { action: acl_change::Action::RemoveAll.into(), ..Default::default() });
    entry_denied(table, ChangeAclRequest { path: path.into(), change, ..Default::default() });
    let value = Some("x".into());
    denied(table, ChangeXattrRequest { path: path.into(), name: "user.a".into(), value, ..Default::default() });
}

/// Adds the calls that take S3 keys. `path` is a file in a private directory.
pub fn objects(table: &mut Table, path: &str) {
    let get_tags = proto::admin::GetTagsRequest { key: Some(object_key(path)), if_readable: false };
    table.unary(PermissionDenied, get_tags, |response| outcome(response.failure));
    let operation = Some(proto::convert::operation_id::to_admin(types::OperationId(7 << 64)));
    let delete = proto::admin::DeleteObjectsRequest { operation, keys: vec![object_key(path)], directory_mode: 0o755 };
    table.unary(PermissionDenied, delete, |response| {
        outcome(response.outcomes.into_iter().next().and_then(|it| it.failure))
    });
    denied(table, proto::admin::SetTagsRequest { key: Some(object_key(path)), ..Default::default() });
}

pub fn creations(table: &mut Table, path: &str) {
    entry_denied(table, MakeDirectoryRequest { path: path.into(), ..Default::default() });
    entry_denied(table, MakeSymlinkRequest { operation: None, path: path.into(), target: "x".into() });
}

pub fn overwrite(table: &mut Table, path: &str) {
    let begin = BeginGenerationRequest { path: path.into(), block_bytes: 1 << 20, ..Default::default() };
    table.unary(PermissionDenied, begin, |response| outcome(response.failure));
}

fn object_key(path: &str) -> proto::admin::ObjectKey {
    proto::admin::ObjectKey { path: path.into(), is_marker: false }
}

fn denied(table: &mut Table, request: impl Unary<Answer = DoneResponse> + Debug) {
    table.unary(PermissionDenied, request, |response| outcome(response.failure));
}

fn entry_denied(table: &mut Table, request: impl Unary<Answer = EntryResponse> + Debug) {
    table.unary(PermissionDenied, request, |response| outcome(response.failure));
}

fn outcome(failure: Option<Failure>) -> Result<(), Status> {
    failure.map_or(Ok(()), |failure| Err(Status::new(failure.code.into(), failure.message)))
}
