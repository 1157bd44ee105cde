//! Cluster-wide advisory locks. They belong to an inode, so they survive rewrites and renames of its file.

use super::{Entry, FileError, Files, Result, Session};
use proto::admin::{
    self as wire, AcquireLockRequest, FileLock, ListLocksRequest, ReleaseLockRequest, WaitForLockRequest,
};
use std::ops::RangeInclusive;
use std::time::Duration;
use tokio::time::{Instant, timeout};
use types::InodeId;

/// The interval at which a caller polls while the connection has no capacity for another long poll.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// A family of locks. Locks of different families never conflict.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum LockKind {
    /// A lock on the whole file, regardless of the range.
    Flock,
    /// A byte-range lock, as with `fcntl`.
    Posix,
}

/// The owner of a lock within its session. Locks of different owners conflict, even within one session.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct LockOwner {
    /// The family of the owner's locks.
    pub kind: LockKind,
    /// Chosen by the client.
    pub id: u64,
}

/// A request for a lock.
#[derive(Clone, Debug)]
pub struct Lock {
    /// The new lock replaces the owner's other locks within its range.
    pub owner: LockOwner,
    /// Whether the lock excludes shared locks too.
    pub is_exclusive: bool,
    /// The byte offsets. Must not be empty.
    pub range: RangeInclusive<u64>,
    /// The requesting process, for display only.
    pub pid: u32,
}

/// The result of [`Session::lock`].
#[derive(Clone, Debug)]
pub enum LockOutcome {
    /// Holds the inode's current entry, or `None` if the inode was removed or belongs to an uncommitted draft. Its
    /// generation is held as by [`Session::hold_entry`], and is as fresh as its namespace requires. Its path is `/`
    /// unless the caller owns the inode or may list its directory.
    Granted(Option<Box<Entry>>),
    /// Another owner holds a conflicting lock.
    Refused,
}

/// A lock that prevents another.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct LockConflict {
    /// Whether the lock excludes shared locks too.
    pub is_exclusive: bool,
    /// The locked byte offsets.
    pub range: RangeInclusive<u64>,
    /// The holder's process, on the host of its session.
    pub pid: u32,
    /// Whether the holder belongs to the caller's session.
    pub is_same_session: bool,
}

/// An inode and its locks, as [`Files::locks`] lists them.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct LockedFile {
    /// The locked inode.
    pub inode: InodeId,
    /// `None` if the file was removed.
    pub path: Option<String>,
    /// The locks, in no particular order.
    pub locks: Vec<ListedLock>,
}

/// One lock of a [`LockedFile`].
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct ListedLock {
    /// The lock's family.
    pub kind: LockKind,
    /// Whether the lock excludes shared locks too.
    pub is_exclusive: bool,
    /// The locked byte offsets.
    pub range: RangeInclusive<u64>,
    /// The holder's process, on the host of its session.
    pub pid: u32,
    /// The user that requested the lock.
    pub user: String,
    /// The description of the holder's session.
    pub session: String,
}

impl Session {
    /// Takes a lock unless it conflicts with another. Never waits for a holder, but a grant waits for a commit of the
    /// file that is already under way. A refused conversion of a `flock` drops the old lock, as on Linux.
    ///
    /// Errors: `SessionEnded`; `TooLarge` beyond 10,000 locks of a session or a file; `Denied` unless the caller can
    /// reach the file, and owns it or may read or write it. After any other error, or if the call is dropped, the lock
    /// may have been taken.
    pub async fn lock(&self, inode: InodeId, lock: &Lock) -> Result<LockOutcome> {
        let (operation, subject) = (self.files.fs.new_operation(), inode.to_string());
        let request =
            AcquireLockRequest { operation, session: self.id.to_wire(), inode: inode.0, lock: lock.to_wire() };
        let response = self.call("lock", &subject, request).await?;
        FileError::check("lock", &subject, response.failure)?;
        let entry = response.entry.map(Entry::from_wire).transpose()?;
        Ok(if response.granted { LockOutcome::Granted(entry.map(Box::new)) } else { LockOutcome::Refused })
    }

    /// Releases a range, which needs no permission. Returns whether the owner still has locks on the inode.
    ///
    /// Errors: `SessionEnded`; `TooLarge` if splitting a lock would exceed a limit.
    pub async fn unlock(&self, inode: InodeId, owner: LockOwner, range: RangeInclusive<u64>) -> Result<bool> {
        let (operation, subject) = (self.files.fs.new_operation(), inode.to_string());
        let lock = Lock { owner, is_exclusive: false, range, pid: 0 }.to_wire();
        let request = ReleaseLockRequest { operation, session: self.id.to_wire(), inode: inode.0, lock };
        let response = self.call("unlock", &subject, request).await?;
        FileError::check("unlock", &subject, response.failure)?;
        Ok(response.has_more)
    }

    /// Waits up to `wait` until `lock` has no conflict, and returns the first conflict that remains. Changes nothing, so
    /// it is cancel-safe.
    ///
    /// Errors: `SessionEnded` and `Denied`, as for [`Session::lock`].
    pub async fn conflict(&self, inode: InodeId, lock: &Lock, wait: Duration) -> Result<Option<LockConflict>> {
        let started = Instant::now();
        let remaining = || wait.saturating_sub(started.elapsed());
        loop {
            let permit =
                timeout(remaining().min(POLL_INTERVAL), self.files.fs.shared.master.long_polls.acquire()).await;
            let conflict = self.poll(inode, lock, if permit.is_ok() { remaining() } else { Duration::ZERO }).await?;
            if conflict.is_none() || remaining().is_zero() {
                return Ok(conflict);
            }
        }
    }

    async fn poll(&self, inode: InodeId, lock: &Lock, wait: Duration) -> Result<Option<LockConflict>> {
        // A poll must end well before the call times out.
        let wait = wait.min(self.files.fs.config().rpc_timeout / 2);
        let (wait_ms, subject) =
            (u64::try_from(wait.as_micros().div_ceil(1_000)).unwrap_or(u64::MAX), inode.to_string());
        let request = WaitForLockRequest { session: self.id.to_wire(), inode: inode.0, lock: lock.to_wire(), wait_ms };
        let response = self.call("test a lock on", &subject, request).await?;
        FileError::check("test a lock on", &subject, response.failure)?;
        Ok(response.conflict.map(|held| LockConflict {
            is_exclusive: held.exclusive,
            range: held.first..=held.last,
            pid: held.pid,
            is_same_session: response.same_session,
        }))
    }
}

impl Files {
    /// Lists the locks of all sessions. Only a superuser may.
    pub async fn locks(&self) -> Result<Vec<LockedFile>> {
        let (mut files, mut after) = (Vec::new(), None);
        loop {
            let page = self.fs.shared.master.call("list", "locks", ListLocksRequest { after }).await?;
            files.extend(page.files.into_iter().map(|file| LockedFile {
                inode: InodeId(file.inode),
                path: file.path,
                locks: file.locks.into_iter().map(ListedLock::from_wire).collect(),
            }));
            after = page.next;
            if after.is_none() {
                return Ok(files);
            }
        }
    }
}

impl Lock {
    fn to_wire(&self) -> Option<FileLock> {
        Some(FileLock {
            flock: self.owner.kind == LockKind::Flock,
            owner: self.owner.id,
            exclusive: self.is_exclusive,
            first: *self.range.start(),
            last: *self.range.end(),
            pid: self.pid,
        })
    }
}

impl ListedLock {
    fn from_wire(listed: wire::ListedLock) -> ListedLock {
        let lock = listed.lock.unwrap_or_default();
        ListedLock {
            kind: if lock.flock { LockKind::Flock } else { LockKind::Posix },
            is_exclusive: lock.exclusive,
            range: lock.first..=lock.last,
            pid: lock.pid,
            user: listed.user,
            session: listed.session_description,
        }
    }
}
