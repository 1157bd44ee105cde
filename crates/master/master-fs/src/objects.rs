//! The namespace as S3 keys: objects, directory markers and tags. See `design/s3-gateway.md`.

mod delete;
mod marker;
mod omitted;
mod prune;
mod storage;
mod tags;

use super::pages::is_object;
use super::{FileSystem, Freshness, ObjectRead};
use master_shared::error::Error;
use meta::{NativeOp, ObjectChange, Op, Reject, Status};
use types::{GfsPath, OperationId, Principal};
use ufs::Key;

/// Names the object at a path, or the marker of the directory there.
#[derive(Clone, Debug)]
pub struct ObjectKey {
    pub path: GfsPath,
    pub is_marker: bool,
}

impl FileSystem {
    /// Returns the file or directory that a key names. It does not check that a directory has a marker.
    async fn object(&self, principal: &Principal, key: &ObjectKey, fresh: Freshness) -> Result<Option<Status>, Error> {
        let found = match key.is_marker {
            true => self.status(principal, &key.path, fresh).await,
            false => self.object_status(principal, &key.path, fresh, ObjectRead::default()).await,
        };
        let is_named = |Status { spot, .. }: &Status| match spot.inode.is_directory() {
            true => key.is_marker,
            false => !key.is_marker && is_object(&spot.inode),
        };
        Ok(if_present(found)?.filter(is_named))
    }

    pub(super) fn has_prefix_rights(&self) -> bool {
        self.shared().feature_level() >= meta::LEVEL_PREFIX_RIGHTS
    }

    /// Fails below [`meta::LEVEL_OBJECTS`]. Only a leader that has applied its log knows the level.
    async fn check_objects(&self) -> Result<(), Error> {
        self.handle.read(|_| Ok(())).await?;
        self.shared().check_feature(meta::Feature::OBJECTS)
    }

    async fn change_objects(&self, operation: Option<OperationId>, changes: Vec<ObjectChange>) -> Result<(), Error> {
        if !changes.is_empty() {
            self.submit(&Principal::system(), operation, Op::Native(NativeOp::ChangeObjects(changes))).await?;
        }
        Ok(())
    }
}

/// Turns the error for a missing path into `None`.
pub(super) fn if_present<T>(result: Result<T, Error>) -> Result<Option<T>, Error> {
    match result {
        Err(Error::Rejected(Reject::NotFound(_) | Reject::ParentIsFile(_))) => Ok(None),
        other => other.map(Some),
    }
}

fn store_key(key: &str) -> Result<Key, Error> {
    Key::parse(key).map_err(|error| Error::invalid_key(error.reason(), format!("{key:?} is not a valid key: {error}")))
}
