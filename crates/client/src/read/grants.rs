//! Keeps a read grant from a file's lookup until its first read, which presents it to the worker.
//!
//! The client cannot create or check a grant. If one is lost or has expired, the worker asks the leader instead.

use bytes::Bytes;
use parking_lot::Mutex;
use proto::grpc::file::FileInfo;
use rpc::GrantKey;
use types::{FileId, RecentMap};

/// The number of unused grants to keep. The table holds at most twice as many.
const KEPT_GRANTS: usize = 1024;

pub(crate) struct Grants(Mutex<RecentMap<i64, Bytes>>);

impl Default for Grants {
    fn default() -> Grants {
        Grants(Mutex::new(RecentMap::new(KEPT_GRANTS)))
    }
}

impl Grants {
    /// Moves the grant out of a status, if it has one.
    pub fn extract(&self, info: &mut FileInfo) {
        if let Some(grant) = info.xattr.remove(GrantKey::XATTR) {
            // The copy releases the connection's buffer.
            self.0.lock().insert(info.file_id(), Bytes::copy_from_slice(&grant));
        }
    }

    /// Removes and returns the grant for a file. The result is empty if there is none.
    pub fn take(&self, file: FileId) -> Bytes {
        self.0.lock().remove(&file.to_wire()).unwrap_or_default()
    }
}
