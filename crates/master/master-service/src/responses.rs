//! Converts entries and errors to messages of the native file-system services.

use super::file_info::file_info;
use master_shared::Shared;
use master_shared::error::Error;
use meta::Status;
use proto::admin::{DoneResponse, Entry, EntryResponse, Failure, Headers};
use proto::grpc::file::FileInfo;
use tonic::Response;

pub type RpcResult<T> = Result<Response<T>, tonic::Status>;

/// The numbers by which clients know an entry's inode and its directory.
#[derive(Clone, Copy)]
pub struct InodeNumbers {
    pub own: u64,
    pub parent: u64,
}

impl InodeNumbers {
    pub fn new(shared: &Shared, status: &Status) -> InodeNumbers {
        InodeNumbers { own: shared.inode_number(status.spot.inode.id), parent: shared.inode_number(status.spot.parent) }
    }
}

pub fn entry_response(shared: &Shared, result: Result<Status, Error>) -> RpcResult<EntryResponse> {
    Ok(Response::new(match result {
        Ok(status) => EntryResponse { failure: None, entry: Some(entry(shared, &status)) },
        Err(error) => EntryResponse { failure: failure(error)?, entry: None },
    }))
}

pub fn done_response(result: Result<(), Error>) -> RpcResult<DoneResponse> {
    Ok(Response::new(DoneResponse { failure: result.map_or_else(failure, |()| Ok(None))? }))
}

pub fn entry(shared: &Shared, status: &Status) -> Entry {
    entry_with(InodeNumbers::new(shared, status), file_info(shared, status), status)
}

pub fn entry_with(numbers: InodeNumbers, info: FileInfo, status: &Status) -> Entry {
    let inode = &status.spot.inode;
    let extension = inode.extension();
    Entry {
        info: Some(info),
        inode: numbers.own,
        parent: Some(numbers.parent),
        changed_unix_ms: inode.change_time().0,
        etag: extension.etag.clone(),
        headers: extension.headers.clone().map(|headers| Headers { values: headers.into_iter().collect() }),
        implicit: extension.implicit,
        origin: extension.origin.map_or(0, |origin| origin.file().to_wire()),
        patch_origin: extension.patch_origin.map_or(0, |origin| origin.file().to_wire()),
        stable_for_ms: 0,
        stored_unix_ms: inode.modified_in_store().map(|time| time.0),
        has_remembered_rights: false,
        is_stored_estimated: inode.is_store_time_estimated(),
        key_time_unix_ms: Some(status.spot.key_time()).filter(|time| *time != inode.modified).map(|time| time.0),
        is_undated: inode.is_undated(),
        is_listing_due: false,
        is_in_table_log: false,
        storage: Default::default(),
        uses_kms_key: false,
    }
}

/// Returns the `failure` field for a final error. Any other error becomes a status, which the client may retry.
pub fn failure(error: Error) -> Result<Option<Failure>, tonic::Status> {
    if !error.is_final() {
        return Err(error.into());
    }
    Ok(Some(describe(error)))
}

pub fn describe(error: Error) -> Failure {
    let reason = error.reason().to_wire();
    let status = tonic::Status::from(error);
    Failure { code: status.code().into(), reason: reason.into(), message: status.message().to_owned() }
}
