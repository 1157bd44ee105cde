//! The official BlockWorker gRPC service and the worker's admin service.
//!
//! Handlers translate messages into calls of [`crate::read`] and [`crate::write`]. A stream's state is dropped with it,
//! and a client's reset is never treated as a normal end.

mod admin;
#[cfg(test)]
mod fuzz;
pub(crate) mod read_block;
mod replies;
mod service;
mod transfer;
pub(crate) mod write_block;

pub use admin::Admin;
pub use service::{ASYNC_CACHES_MAX, Operators, Service};

use crate::error::WorkerError;
use tonic::Status;
use types::ErrorKind;

/// Full names of the two methods served without tonic's codec.
pub const READ_BLOCK: &str = "/com.qcloud.cos.goosefs.grpc.block.BlockWorker/ReadBlock";
pub const WRITE_BLOCK: &str = "/com.qcloud.cos.goosefs.grpc.block.BlockWorker/WriteBlock";

/// Converts an error to a gRPC status.
pub(crate) fn status_of(error: &WorkerError) -> Status {
    rpc::with_reason(rpc::status(error.kind(), error.sentence()), error.reason())
}

/// Converts a read error to a gRPC status. Official clients interpret `NOT_FOUND` and `ALREADY_EXISTS` as being about
/// files, so these become `INTERNAL`.
pub(crate) fn read_status(error: &WorkerError) -> Status {
    if error.is_store_corruption() {
        return rpc::with_reason(rpc::invalidating_status(error.sentence()), error.reason());
    }
    let kind = match error.kind() {
        ErrorKind::NotFound | ErrorKind::AlreadyExists => ErrorKind::Internal,
        kind @ (ErrorKind::Invalid
        | ErrorKind::Denied
        | ErrorKind::Precondition
        | ErrorKind::Unauthenticated
        | ErrorKind::Full
        | ErrorKind::Busy
        | ErrorKind::Unavailable
        | ErrorKind::Timeout
        | ErrorKind::Corrupt
        | ErrorKind::Unimplemented
        | ErrorKind::Internal) => kind,
    };
    rpc::with_reason(rpc::status(kind, error.sentence()), error.reason())
}

/// Parses a block id from the wire.
pub(crate) fn block_of(raw: Option<i64>) -> Result<types::BlockId, WorkerError> {
    let raw = raw.unwrap_or_default();
    types::BlockId::from_wire(raw).ok_or_else(|| {
        WorkerError::Invalid(format!("{raw} is not a valid block id; ids are positive and name a container"))
    })
}
