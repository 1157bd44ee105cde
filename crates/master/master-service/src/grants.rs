//! Issues read grants, which save a worker from repeating the lookup that a client has just made.
//!
//! A grant is only a shortcut. Without one, the worker calls `Resolve`, which also handles every special case.

use crate::worker_master::describe;
use master_fs::FileSystem;
use meta::Status;
use proto::grpc::file::FileInfo;
use proto::internal::{Access, GrantIssuer, ReadGrant};
use rpc::{GrantKey, SessionKey};
use types::{PersistenceState, Principal, Right};

/// Beside the transfer of a larger file, one more call is negligible.
const FILE_BYTES_MAX: u64 = 4 << 20;
/// A grant must fit into a read request.
const GRANT_BYTES_MAX: usize = 2 << 10;

pub(crate) struct Grants {
    fs: FileSystem,
    key: GrantKey,
}

impl Grants {
    pub fn new(fs: FileSystem) -> Grants {
        Grants { fs, key: GrantKey::random() }
    }

    /// Reads the clock by which grants expire.
    pub fn now_ms(&self) -> u64 {
        u64::try_from(self.fs.shared().clock.monotonic().0.as_millis()).unwrap_or(u64::MAX)
    }

    /// Returns the key and the time for one worker.
    pub fn issuer(&self, session: &SessionKey) -> GrantIssuer {
        GrantIssuer { sealed_key: self.key.seal(session).into(), now_ms: self.now_ms() }
    }

    /// Adds a grant to `info` if the file is small, persisted and cached, and `reader` may read it.
    ///
    /// `status` must come from a lookup by `reader`, which has checked the ancestors and began after `began_ms`.
    pub fn attach(&self, info: &mut FileInfo, status: &Status, reader: &Principal, began_ms: u64) {
        let shared = self.fs.shared();
        let Some(file) = status.spot.inode.file() else { return };
        let is_eligible = file.complete
            && file.persistence == PersistenceState::Persisted
            && (1..=FILE_BYTES_MAX).contains(&file.length)
            && info.in_goose_fs_percentage == Some(100)
            && status.spot.inode.extension().placement().is_none();
        if !is_eligible || self.fs.check_entry(&self.fs.caller(reader), Right::READ, status).is_err() {
            return;
        }
        // The user table may have changed since the request arrived. The signature covers only asserted groups.
        let users = shared.groups.table();
        let has_current_groups = rpc::forwarded_groups(reader).is_some()
            || shared.groups.cached(&reader.user).is_some_and(|groups| *groups == *reader.groups);
        if !has_current_groups {
            return;
        }
        let grant = ReadGrant { issued_ms: began_ms, file: Some(describe(shared, status, file, Access::Read)) };
        let signed = self.key.sign(&grant, reader, &users);
        if signed.len() <= GRANT_BYTES_MAX {
            info.xattr.insert(GrantKey::XATTR.to_owned(), signed.into());
        }
    }
}
