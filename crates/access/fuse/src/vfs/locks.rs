//! `flock` and `fcntl` locks, which the master grants for all mounts.
//!
//! Unlocking commits first, and locking moves the file to its current generation, so the next holder sees everything
//! that the last one wrote.

use super::Vfs;
use crate::edit::Editor;
use crate::error::{Result, errno};
use crate::handle::Handle;
use crate::node::Node;
use crate::process::Caller;
use crate::recovery::record::Holder;
use client::files::{Entry, Lock, LockConflict, LockKind, LockOutcome, LockOwner, Reason, SessionId};
use fuser::{Errno, FileHandle};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::sleep;
use types::GfsPath;

const WHOLE_FILE: RangeInclusive<u64> = 0..=u64::MAX;
/// The longest wait of one call to the master.
const POLL_TIME: Duration = Duration::from_secs(10);
/// `close` returns before its `flock` is released, so a call that must not block waits this long for the release.
const RELEASE_TIME: Duration = Duration::from_millis(50);
const UNLOCK_RETRY_DELAY: Duration = Duration::from_secs(1);

/// Who makes a change. It counts as made under the locks of its handle and of its process group, because programs
/// often lock one file to protect others, or lock in one process and write in its child.
#[derive(Clone, Copy)]
pub(crate) struct Actor {
    pub handle: Option<FileHandle>,
    pub process_group: u32,
}

impl Actor {
    pub fn of(caller: Caller) -> Actor {
        Actor { handle: None, process_group: caller.process_group() }
    }

    fn relies_on(self, holder: &Holder) -> bool {
        // All processes that the mount cannot see have the group 0.
        let is_in_group = self.process_group != 0 && self.process_group == holder.process_group;
        self.handle == Some(FileHandle(holder.handle)) || is_in_group
    }
}

impl Vfs {
    pub async fn test_lock(&self, handle: FileHandle, lock: Lock) -> Result<Option<LockConflict>> {
        let (handle, session) = (self.handles.get(handle)?, self.current_session().await?);
        handle.fs.files().session(session).conflict(handle.node.inode, &lock, Duration::ZERO).await.map_err(errno)
    }

    /// Errors: `EAGAIN` unless it `waits`, `EINTR`, `ESTALE`, and `EIO` if the owner has lost an earlier lock.
    pub async fn lock(self: Arc<Vfs>, caller: Caller, handle: FileHandle, lock: Lock, waits: bool) -> Result<()> {
        let handle = self.handles.get(handle)?;
        let mut may_be_releasing = lock.owner.kind == LockKind::Flock;
        while let Some(session) = self.try_lock(caller, &handle, &lock).await? {
            if !waits && !std::mem::take(&mut may_be_releasing) {
                return Err(Errno::EAGAIN);
            }
            let (session, signal) = (handle.fs.files().session(session), self.interrupts.signal(caller));
            loop {
                let wait = if waits { POLL_TIME.min(self.config.timeout / 2) } else { RELEASE_TIME };
                let conflict = session.conflict(handle.node.inode, &lock, wait);
                match if waits { signal.run_until_cancelled(conflict).await } else { Some(conflict.await) } {
                    None => return Err(Errno::EINTR),
                    Some(Ok(Some(_))) if waits => {}
                    Some(Ok(Some(_))) => return Err(Errno::EAGAIN),
                    Some(Ok(None)) => break,
                    Some(Err(error)) if error.reason() == Reason::SessionEnded => break,
                    Some(Err(error)) => return Err(errno(error)),
                }
            }
        }
        Ok(())
    }

    /// Returns the session in which to wait, if another owner has the lock.
    async fn try_lock(self: &Arc<Vfs>, caller: Caller, handle: &Handle, lock: &Lock) -> Result<Option<SessionId>> {
        let (node, owner) = (&handle.node, lock.owner);
        let turn = self.locks.turn(node.inode).await;
        let (mut session, before) = (self.current_session().await?, self.locks.holder(node.inode, owner));
        if before.is_some_and(|before| before.session() != session) {
            return Err(lost(node));
        }
        if let Some(before) = before.filter(|before| before.is_exclusive && !lock.is_exclusive) {
            self.commit_before_unlock(node, &before).await?;
        }
        let (holder, requested, outcome) = loop {
            let holder = Holder {
                owner: owner.id,
                is_flock: owner.kind == LockKind::Flock,
                is_exclusive: lock.is_exclusive || before.is_some_and(|before| before.is_exclusive),
                handle: handle.id.0,
                process_group: caller.process_group(),
                session: session.0.into(),
            };
            // The holder comes first, so that `close` unlocks even if the outcome is lost.
            self.locks.set(node.inode, owner, Some(holder), &self.records);
            let requested = Instant::now();
            match handle.fs.files().session(session).lock(node.inode, lock).await {
                Err(error) if error.reason() == Reason::SessionEnded && before.is_none() => {
                    self.locks.set(node.inode, owner, None, &self.records);
                    session = self.replace_session(session).await?;
                }
                outcome => break (holder, requested, outcome),
            }
        };
        let path = node.path();
        let granted = match outcome {
            Ok(LockOutcome::Refused) => {
                // A conversion of a `flock` gives up the old lock.
                self.locks.set(node.inode, owner, before.filter(|before| !before.is_flock), &self.records);
                return Ok(Some(session));
            }
            Ok(LockOutcome::Granted(current)) => self.enter(caller, handle, current.map(Arc::from), requested).await,
            Err(error) if error.reason() == Reason::TooLarge => Err(Errno::ENOLCK),
            Err(error) => Err(errno(error)),
        };
        // A caller that was killed meanwhile may have closed its file before there was a holder to release.
        if (granted.is_err() || self.interrupts.is_abandoned(caller)) && before.is_none() {
            let (vfs, node) = (self.clone(), node.clone());
            tokio::spawn(async move { (vfs.send_unlock(&node, holder, WHOLE_FILE).await, turn).0 });
        } else if before.is_none() {
            self.expire_recent_names(node, &path).await;
        }
        granted.map(|()| None)
    }

    /// Shows the new holder the file as the master has described it.
    async fn enter(
        &self,
        caller: Caller,
        handle: &Handle,
        current: Option<Arc<Entry>>,
        requested: Instant,
    ) -> Result<()> {
        let (node, mut content) = (&handle.node, handle.node.content.write().await);
        let mut current = current.filter(|current| node.is_inode_of(current));
        // The master withholds a path that the caller could not find by listing.
        if let Some(current) = current.as_mut().filter(|current| current.status.path == GfsPath::root()) {
            Arc::make_mut(current).status.path = node.path();
        }
        let is_other = |current: &Entry| current.status.file != node.entry().status.file;
        // A commit by this mount may have overtaken the response.
        if current.as_deref().is_some_and(is_other) && node.state.lock().fetched > requested {
            current = Some(self.locate_entry(&handle.fs, node).await?);
        }
        // The previous daemon may have moved the file without dropping its pages.
        let mut has_stale_pages = caller.is_resent;
        match current {
            None => self.mark_removed(node),
            Some(current) if !is_other(&current) => drop(node.update(&current, requested)),
            Some(_) if node.state.lock().backing_id.is_some() => return Err(Errno::ESTALE),
            Some(current) => {
                // The move may commit changes, which a reader has no permission to do.
                let writer = self.handles.writers(node).pop().filter(|_| !handle.open.is_writable);
                Editor::of(self, writer.as_deref().unwrap_or(handle), &mut content).move_to(current).await?;
                has_stale_pages = true;
            }
        }
        drop(content);
        if has_stale_pages {
            self.kernel.invalidate_pages(node.id).await.ok();
        }
        self.kernel.invalidate_attributes(node.id);
        Ok(())
    }

    /// Errors: those of the commit, and `EIO` if the lock was lost. The lock is released in either case.
    pub async fn unlock(self: &Arc<Vfs>, node: &Arc<Node>, owner: LockOwner, range: RangeInclusive<u64>) -> Result<()> {
        let turn = self.locks.turn(node.inode).await;
        let Some(holder) = self.locks.holder(node.inode, owner) else { return Ok(()) };
        let committed = self.commit_before_unlock(node, &holder).await;
        let (vfs, node) = (self.clone(), node.clone());
        // The task outlasts an outage of the masters, because the session may do so too.
        let unlocked = tokio::spawn(async move { (vfs.send_unlock(&node, holder, range).await, turn).0 });
        let unlocked = tokio::time::timeout(self.config.retry_time(), unlocked).await;
        committed.and(unlocked.ok().and_then(std::result::Result::ok).unwrap_or(Err(Errno::EIO)))
    }

    /// Releases the locks of the holders that match.
    pub(super) async fn unlock_all(
        self: &Arc<Vfs>,
        node: &Arc<Node>,
        is_wanted: impl Fn(&Holder) -> bool,
    ) -> Result<()> {
        let mut outcome = Ok(());
        for holder in self.locks.holders(node.inode).into_iter().filter(is_wanted) {
            outcome = outcome.and(Box::pin(self.unlock(node, holder.owner(), WHOLE_FILE)).await);
        }
        outcome
    }

    async fn send_unlock(&self, node: &Node, holder: Holder, range: RangeInclusive<u64>) -> Result<()> {
        let session = self.fs.files().session(holder.session());
        let remains = loop {
            if self.session.id() != Some(holder.session()) {
                break Err(lost(node));
            }
            match session.unlock(node.inode, holder.owner(), range.clone()).await {
                Ok(remains) => break Ok(remains),
                Err(error) if error.reason() == Reason::SessionEnded => break Err(lost(node)),
                Err(error) if error.kind().is_transient() => sleep(UNLOCK_RETRY_DELAY).await,
                Err(error) => return Err(errno(error)),
            }
        };
        // A holder that has lost its locks keeps getting errors until it gives up all of them.
        if !remains.unwrap_or(!holder.is_flock && (*range.start() > 0 || *range.end() < i64::MAX.unsigned_abs())) {
            self.locks.set(node.inode, holder.owner(), None, &self.records);
        }
        remains.map(drop)
    }

    /// Commits the locked file, and the appends and new files of the holder's process group. If the lock is lost, it
    /// discards all of the group's changes instead.
    async fn commit_before_unlock(&self, locked: &Node, holder: &Holder) -> Result<()> {
        let is_on_file = |handle: &Handle| handle.node.inode == locked.inode;
        let writers = self.handles.matching(|handle| {
            let is_related = handle.actor().relies_on(holder) || (holder.is_exclusive && is_on_file(handle));
            handle.open.is_writable && is_related && handle.check().is_ok()
        });
        if holder.is_exclusive && writers.iter().any(|handle| is_on_file(handle)) && locked.state.lock().length() > 0 {
            // Makes the kernel send what was written through a mapping.
            self.kernel.invalidate_pages(locked.id).await.ok();
        }
        let mut outcome = Ok(());
        for handle in writers.iter().filter(|handle| handle.node.dirty().is_some()) {
            let is_lost = self.current_session().await != Ok(holder.session());
            let mut content = handle.node.content.write().await;
            let length = handle.node.state.lock().length();
            let may_commit = content.edit().is_some_and(|edit| edit.may_commit_early(length));
            if is_on_file(handle) || may_commit || is_lost {
                outcome = outcome.and(Editor::of(self, handle, &mut content).commit().await);
            }
        }
        outcome
    }

    /// Returns the session on whose locks a change relies, if any. Errors: `EIO` if those locks are lost.
    pub async fn check_locks(&self, actor: Actor) -> Result<Option<SessionId>> {
        let holders = self.locks.matching(|holder| actor.relies_on(holder));
        self.check_holders(holders.iter().map(|(_, holder)| holder)).await
    }

    /// Like [`Vfs::check_locks`], for a call on a path.
    pub(super) async fn check_locks_of(&self, caller: Caller) -> Result<()> {
        if self.locks.is_empty() { Ok(()) } else { self.check_locks(Actor::of(caller)).await.map(drop) }
    }

    /// Like [`Vfs::check_locks`], for the locks on the handle's own file.
    pub(super) async fn check_file_locks(&self, handle: &Handle) -> Result<()> {
        let holders = self.locks.holders(handle.node.inode);
        self.check_holders(holders.iter().filter(|holder| handle.actor().relies_on(holder))).await.map(drop)
    }

    async fn check_holders(&self, holders: impl Iterator<Item = &Holder>) -> Result<Option<SessionId>> {
        let sessions: Vec<_> = holders.map(Holder::session).collect();
        if sessions.is_empty() {
            return Ok(None);
        }
        let current = Box::pin(self.current_session()).await?;
        if sessions.iter().all(|session| *session == current) { Ok(Some(current)) } else { Err(Errno::EIO) }
    }
}

fn lost(node: &Node) -> Errno {
    tracing::warn!(path = %node.path(), "a lock was lost with the mount's session, and another host may have taken it");
    Errno::EIO
}
