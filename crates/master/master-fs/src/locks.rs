//! Takes, releases, waits for and lists the locks of client sessions.

use super::{FileSystem, Freshness, MAX_LOOKUP_ATTEMPTS, POLL_INTERVAL};
use master_shared::error::Error;
use meta::{Done, Family, HeldLock, IntentKind, Lock, Op, Read, Reject, SessionId, SessionOp, Status, StoreError};
use std::time::Duration;
use tokio::time::{Instant, timeout_at};
use types::{GfsPath, InodeId, OperationId, Principal};

/// The longest wait of one long poll. It is short so that polls do not delay a shutdown.
const WAIT_MAX: Duration = Duration::from_secs(2);

pub enum LockOutcome {
    /// The inode's current status, or `None` if it has no name.
    Granted(Option<Box<Status>>),
    Refused,
}

/// The locks on one inode, each with the description of its session.
pub struct LockedFile {
    pub inode: InodeId,
    /// `None` if the file was removed.
    pub path: Option<GfsPath>,
    pub locks: Vec<(HeldLock, String)>,
}

impl FileSystem {
    /// Takes a lock unless it conflicts with another. A grant holds the inode's current generation for the session.
    pub async fn lock(
        &self,
        principal: &Principal,
        operation: Option<OperationId>,
        session: SessionId,
        inode: InodeId,
        lock: Lock,
    ) -> Result<LockOutcome, Error> {
        let op = Op::Session(session, SessionOp::Lock { inode, lock });
        let prepared = self.prepare_lock(principal, session, inode, &lock).await;
        match self.submit_after(prepared, principal, operation, op).await {
            // A reused operation id yields the outcome of another call, which proves no access to this inode.
            Ok(Done::Inode(id)) if id == inode => {
                Ok(LockOutcome::Granted(self.locked_status(session, inode).await?.map(Box::new)))
            }
            Ok(_) | Err(Error::Rejected(Reject::Locked)) => Ok(LockOutcome::Refused),
            Err(error) => Err(error),
        }
    }

    /// Releases the range of `lock`. Returns whether its owner still has locks on the inode.
    pub async fn unlock(
        &self,
        principal: &Principal,
        operation: Option<OperationId>,
        session: SessionId,
        inode: InodeId,
        lock: Lock,
    ) -> Result<bool, Error> {
        let op = Op::Session(session, SessionOp::Unlock { inode, owner: lock.owner, range: lock.range });
        Ok(matches!(self.submit(principal, operation, op).await?, Done::Inode(_)))
    }

    /// Waits up to `wait` until `lock` has no conflict, and returns a conflict that remains. Cancel-safe.
    pub async fn lock_conflict(
        &self,
        principal: &Principal,
        session: SessionId,
        inode: InodeId,
        lock: &Lock,
        wait: Duration,
    ) -> Result<Option<HeldLock>, Error> {
        let (caller, deadline) = (self.caller(principal), Instant::now() + wait.min(WAIT_MAX));
        self.handle.read(|read| meta::check_lockable(read, &caller, inode)).await??;
        loop {
            let changed = self.shared().lock_waiters.changed(inode);
            self.check_session(session).await?;
            let conflict = match self.handle.read(|read| meta::locks(read, inode)).await?.conflict(session, lock) {
                Some(held) => Some(held.clone()),
                None => self.handle.read(|read| meta::fenced_conflict(read, inode, session, lock)).await?,
            };
            if conflict.is_none() || Instant::now() >= deadline || timeout_at(deadline, changed).await.is_err() {
                return Ok(conflict);
            }
        }
    }

    /// Returns the first locked inode after `after`.
    pub async fn next_locked_file(&self, after: Option<InodeId>) -> Result<Option<LockedFile>, Error> {
        let Some((inode, held)) = self.handle.read(|read| meta::next_locks(read, after)).await? else {
            return Ok(None);
        };
        let placed = |read: &dyn Read| meta::by_inode(read, inode)?.map_or(Ok(None), |status| status.placed(read));
        let path = self.handle.read(placed).await?.map(|status| status.spot.path);
        let mut locks = Vec::with_capacity(held.0.len());
        for lock in held.0 {
            let session = self.handle.read(|read| meta::session(read, lock.session)).await?;
            locks.extend(session.map(|session| (lock, session.description)));
        }
        Ok(Some(LockedFile { inode, path, locks }))
    }

    /// Refuses a request without a log entry where possible, and brings the inode up to date with its store. That
    /// precedes the grant, because a locked inode is never dropped.
    async fn prepare_lock(
        &self,
        principal: &Principal,
        session: SessionId,
        inode: InodeId,
        lock: &Lock,
    ) -> Result<(), Error> {
        let caller = self.caller(principal);
        self.handle.read(|read| meta::check_lockable(read, &caller, inode)).await??;
        self.check_session(session).await?;
        if self.handle.read(|read| meta::locks(read, inode)).await?.refuses_unchanged(session, lock) {
            return Err(Reject::Locked.into());
        }
        self.handle.admit_change()?;
        if let Some(status) = self.handle.read(|read| named_status(read, inode)).await?
            && !status.spot.inode.is_directory()
        {
            self.recheck(&status, self.entry_bound(&status, self.demand(Freshness::Once))).await?;
        }
        Ok(())
    }

    /// Returns the status of an inode that was just locked, including all commits of earlier holders.
    async fn locked_status(&self, session: SessionId, inode: InodeId) -> Result<Option<Status>, Error> {
        self.wait_for_publication(inode).await?;
        self.check_session(session).await?;
        let mut status = None;
        for _ in 0..MAX_LOOKUP_ATTEMPTS {
            status = self.handle.read(|read| named_status(read, inode)).await?;
            let Some(current) = &status else { break };
            if self.hold(session, current.spot.inode.container).await? {
                break;
            }
        }
        Ok(status)
    }

    /// Waits until a sealed draft of the file has been committed or discarded. Its writer may have given up its lock
    /// after a timeout, or lost it below [`meta::LEVEL_OPEN_FILES`], and the commit must not overtake the next holder.
    async fn wait_for_publication(&self, inode: InodeId) -> Result<(), Error> {
        let find = |read: &dyn Read| {
            let status = meta::by_inode(read, inode)?.map_or(Ok(None), |status| status.placed(read))?;
            let Some(file) = status.map(|status| status.spot.path) else { return Ok(None) };
            let publishes_file = |kind: &IntentKind| matches!(kind, IntentKind::Publish { path, .. } if *path == file);
            Ok(meta::intents(read)?.into_iter().find(|intent| publishes_file(&intent.kind)).map(|intent| intent.id))
        };
        let Some(intent) = self.handle.read(find).await? else { return Ok(()) };
        let shared = self.shared();
        let deadline = shared.clock.monotonic() + shared.config.request_timeout;
        while self.handle.read(|read| read.get(Family::Intents, &meta::intent_key(intent))).await?.is_some() {
            if shared.clock.monotonic() >= deadline {
                return Err(
                    Reject::Busy("an earlier write of the locked file is still being committed".to_owned()).into()
                );
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }
}

/// Returns the status of an inode, unless it was removed or is a hidden generation.
fn named_status(read: &dyn Read, inode: InodeId) -> Result<Option<Status>, StoreError> {
    Ok(meta::by_inode(read, inode)?.filter(|status| status.spot.inode.extension().placement().is_none()))
}
