//! The calls of goosefs.v1.FileSystem that take S3 keys.

use super::path;
use super::responses::describe;
use master_fs::{FileSystem, ObjectKey};
use master_shared::error::Error;
use proto::admin::{self as wire, DeleteObjectsRequest, DoneResponse};
use proto::convert;
use std::sync::Arc;
use types::Principal;

const DELETED_KEYS_MAX: usize = 1000;

pub fn object_key(key: Option<&wire::ObjectKey>) -> Result<ObjectKey, Error> {
    Ok(ObjectKey { path: path(key.map(|key| key.path.as_str()))?, is_marker: key.is_some_and(|key| key.is_marker) })
}

/// Returns the outcome of each key. The work continues if the caller disconnects.
pub async fn delete(
    fs: FileSystem,
    principal: Arc<Principal>,
    request: DeleteObjectsRequest,
) -> Result<Vec<DoneResponse>, Error> {
    let Some(operation) = request.operation.filter(|_| request.keys.len() <= DELETED_KEYS_MAX) else {
        return Err(Error::Invalid(format!("a delete needs an operation id, and at most {DELETED_KEYS_MAX} keys")));
    };
    let operation = convert::operation_id::from_admin(operation);
    let mode = convert::mode::from_number(request.directory_mode.into())?;
    let keys = request.keys.iter().map(|key| object_key(Some(key))).collect::<Result<Vec<_>, _>>()?;
    let task = tokio::spawn(async move { fs.delete_objects(&principal, operation, &keys, mode).await });
    let outcomes = task.await.map_err(|_| Error::Stopping)??;
    Ok(outcomes.into_iter().map(|outcome| DoneResponse { failure: outcome.err().map(describe) }).collect())
}
