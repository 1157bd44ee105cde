//! goosefs.v1.Sessions: validates requests for sessions and locks, and passes them to [`FileSystem`].

use super::files::Files;
use super::require_principal;
use super::responses::{RpcResult, done_response, entry, failure};
use crate::background::Services;
use master_fs::{FileSystem, LockOutcome, LockedFile};
use master_shared::error::Error;
use master_shared::sessions::SESSION_HOLDS_MAX;
use meta::{Caller, Lock, LockKind, LockOwner, LockRange, Reject, SessionId, Status};
use prost::Message;
use proto::admin::sessions_server::Sessions;
use proto::admin::{
    self as wire, AcquireLockRequest, AcquireLockResponse, CloseSessionRequest, DoneResponse, Entry, EntryResponse,
    FileLock, HoldEntryRequest, ListLocksRequest, ListLocksResponse, ListedLock, OpenSessionRequest,
    ReleaseLockRequest, ReleaseLockResponse, RenewSessionRequest, WaitForLockRequest, WaitForLockResponse,
};
use proto::convert::{self, operation_id::from_admin};
use std::time::Duration;
use tonic::{Request, Response};
use types::{FileId, InodeId, Principal, Right};

/// Maximum lookups of a file that is replaced again each time before its generation is held.
const HOLD_ATTEMPTS: usize = 4;
/// A page of locks ends with the file at which it reaches this size.
const PAGE_BYTES: usize = 64 << 10;

pub struct SessionService {
    fs: FileSystem,
    files: Files,
}

#[tonic::async_trait]
impl Sessions for SessionService {
    async fn open_session(&self, request: Request<OpenSessionRequest>) -> RpcResult<DoneResponse> {
        let (principal, request) = (require_principal(&request)?, request.into_inner());
        let (id, operation) = (session_id(&request.session)?, request.operation.map(from_admin));
        done_response(self.fs.open_session(&principal, operation, id, request.description, request.timeout_ms).await)
    }

    async fn renew_session(&self, request: Request<RenewSessionRequest>) -> RpcResult<DoneResponse> {
        require_principal(&request)?;
        let RenewSessionRequest { session, open_files } = request.into_inner();
        let open = open_files.into_iter().take(SESSION_HOLDS_MAX).filter_map(FileId::from_wire);
        done_response(self.fs.renew_session(session_id(&session)?, open.map(FileId::container).collect()).await)
    }

    async fn close_session(&self, request: Request<CloseSessionRequest>) -> RpcResult<DoneResponse> {
        let id = session_id(&request.get_ref().session)?;
        done_response(self.fs.close_session(&*require_principal(&request)?, id).await)
    }

    async fn hold_entry(&self, request: Request<HoldEntryRequest>) -> RpcResult<EntryResponse> {
        let principal = require_principal(&request)?;
        Ok(Response::new(match self.find_and_hold(&principal, request.into_inner()).await {
            Ok(entry) => EntryResponse { failure: None, entry: Some(entry) },
            Err(error) => EntryResponse { failure: failure(error)?, entry: None },
        }))
    }

    async fn acquire_lock(&self, request: Request<AcquireLockRequest>) -> RpcResult<AcquireLockResponse> {
        let (principal, request) = (require_principal(&request)?, request.into_inner());
        let acquired = async {
            let (session, lock) = (session_id(&request.session)?, lock_from_wire(request.lock)?);
            let (inode, operation) = (self.inode(request.inode).await?, request.operation.map(from_admin));
            Ok(match self.fs.lock(&principal, operation, session, inode, lock).await? {
                LockOutcome::Granted(Some(status)) => (true, Some(self.locked_entry(&principal, &status).await?)),
                LockOutcome::Granted(None) => (true, None),
                LockOutcome::Refused => (false, None),
            })
        };
        Ok(Response::new(match acquired.await {
            Ok((granted, entry)) => AcquireLockResponse { failure: None, granted, entry },
            Err(error) => AcquireLockResponse { failure: failure(error)?, ..Default::default() },
        }))
    }

    async fn release_lock(&self, request: Request<ReleaseLockRequest>) -> RpcResult<ReleaseLockResponse> {
        let (principal, request) = (require_principal(&request)?, request.into_inner());
        let released = async {
            let (session, lock) = (session_id(&request.session)?, lock_from_wire(request.lock)?);
            let (inode, operation) = (self.inode(request.inode).await?, request.operation.map(from_admin));
            self.fs.unlock(&principal, operation, session, inode, lock).await
        };
        Ok(Response::new(match released.await {
            Ok(has_more) => ReleaseLockResponse { failure: None, has_more },
            Err(error) => ReleaseLockResponse { failure: failure(error)?, has_more: false },
        }))
    }

    async fn wait_for_lock(&self, request: Request<WaitForLockRequest>) -> RpcResult<WaitForLockResponse> {
        let (principal, request) = (require_principal(&request)?, request.into_inner());
        let session = session_id(&request.session)?;
        let conflict = async {
            let (inode, lock) = (self.inode(request.inode).await?, lock_from_wire(request.lock)?);
            self.fs.lock_conflict(&principal, session, inode, &lock, Duration::from_millis(request.wait_ms)).await
        };
        Ok(Response::new(match conflict.await {
            Ok(held) => WaitForLockResponse {
                failure: None,
                same_session: held.as_ref().is_some_and(|held| held.session == session),
                conflict: held.map(|held| lock_to_wire(&held.lock)),
            },
            Err(error) => WaitForLockResponse { failure: failure(error)?, ..Default::default() },
        }))
    }

    async fn list_locks(&self, request: Request<ListLocksRequest>) -> RpcResult<ListLocksResponse> {
        self.fs.caller(&*require_principal(&request)?).check_superuser("list locks").map_err(Error::from)?;
        let (mut files, mut bytes, mut after) = (Vec::new(), 0, request.get_ref().after.map(InodeId));
        while bytes < PAGE_BYTES {
            let Some(file) = self.fs.next_locked_file(after).await? else {
                return Ok(Response::new(ListLocksResponse { files, next: None }));
            };
            after = Some(file.inode);
            let file = self.locked_file(file);
            bytes += file.encoded_len();
            files.push(file);
        }
        Ok(Response::new(ListLocksResponse { files, next: after.map(|inode| inode.0) }))
    }
}

impl SessionService {
    pub fn new(services: &Services) -> SessionService {
        SessionService { fs: services.fs.clone(), files: Files::new(services) }
    }

    async fn find_and_hold(&self, principal: &Principal, request: HoldEntryRequest) -> Result<Entry, Error> {
        let (session, lookup) = (session_id(&request.session)?, request.lookup.unwrap_or_default());
        if request.will_write {
            Box::pin(self.fs.wait_for_tree_operations(&super::path(Some(&lookup.path))?)).await?;
        }
        let mut entry = Entry::default();
        for _ in 0..HOLD_ATTEMPTS {
            entry = self.files.find(principal, lookup.clone()).await?;
            let file = convert::id::file(entry.info.as_ref().map_or(0, |info| info.file_id()))?;
            if self.fs.hold(session, file.container()).await? {
                break;
            }
        }
        Ok(entry)
    }

    /// Converts the inode number of a lock request. A number of an earlier incarnation belongs to an ended session.
    async fn inode(&self, number: u64) -> Result<InodeId, Error> {
        // A standby may not have applied the entry that changed the numbers.
        self.fs.handle.read(|_| Ok(())).await?;
        self.fs.shared().numbered_inode(number).ok_or(Reject::SessionEnded.into())
    }

    /// Returns the entry of a locked inode. Ids are easy to guess, so the path is `/` unless the caller owns the inode
    /// or may list its directory.
    async fn locked_entry(&self, principal: &Principal, status: &Status) -> Result<Entry, Error> {
        let (caller, mut entry) = (self.fs.caller(principal), entry(self.fs.shared(), status));
        if !self.may_see_name(&caller, status).await?
            && let Some(info) = &mut entry.info
        {
            (info.path, info.name, info.ufs_path) = (Some("/".to_owned()), None, None);
        }
        Ok(entry)
    }

    async fn may_see_name(&self, caller: &Caller, status: &Status) -> Result<bool, Error> {
        if caller.superuser || caller.user == status.spot.inode.owner {
            return Ok(true);
        }
        let parent = self.fs.handle.read(|read| meta::by_inode(read, status.spot.parent)).await?;
        Ok(parent.is_some_and(|parent| caller.check(Right::READ, &parent.spot.inode, &parent.spot.path).is_ok()))
    }

    fn locked_file(&self, file: LockedFile) -> wire::LockedFile {
        let listed = |(held, session_description): (meta::HeldLock, String)| ListedLock {
            lock: Some(lock_to_wire(&held.lock)),
            user: held.user.to_string(),
            session_description,
        };
        wire::LockedFile {
            inode: self.fs.shared().inode_number(file.inode),
            path: file.path.map(|path| path.to_string()),
            locks: file.locks.into_iter().map(listed).collect(),
        }
    }
}

pub(super) fn session_id(bytes: &[u8]) -> Result<SessionId, Error> {
    let invalid = |_| Error::Invalid(format!("a session id has 16 bytes, not {}", bytes.len()));
    Ok(SessionId(u128::from_be_bytes(bytes.try_into().map_err(invalid)?)))
}

fn lock_from_wire(lock: Option<FileLock>) -> Result<Lock, Error> {
    let FileLock { flock, owner, exclusive, first, last, pid } = lock.unwrap_or_default();
    if first > last {
        return Err(Error::Invalid(format!("the lock range from {first} to {last} is empty")));
    }
    let owner = LockOwner { kind: if flock { LockKind::Flock } else { LockKind::Posix }, id: owner };
    Ok(Lock { owner, is_exclusive: exclusive, range: LockRange { first, last }, pid })
}

/// Omits the owner, which has a meaning only within its session.
fn lock_to_wire(lock: &Lock) -> FileLock {
    let LockRange { first, last } = lock.range;
    FileLock {
        flock: lock.owner.kind == LockKind::Flock,
        owner: 0,
        exclusive: lock.is_exclusive,
        first,
        last,
        pid: lock.pid,
    }
}
