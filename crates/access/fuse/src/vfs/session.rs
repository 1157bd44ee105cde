//! The mount's session with the masters, which holds its locks and keeps the generations of its open files readable.

use super::Vfs;
use crate::error::{Result, errno};
use client::FileSystem;
use client::files::{Entry, FileError, Lookup, Reason, SessionId};
use fuser::Errno;
use parking_lot::Mutex;
use rustix::time::{ClockId, clock_gettime};
use std::collections::HashSet;
use std::time::Duration;
use tokio::time::{sleep, timeout};
use types::{ErrorKind, FileId, Right};

/// The session is renewed this many times within its timeout.
const RENEWALS: u32 = 6;
/// How soon a renewal reports a file that has stayed open.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// How often a mount asks masters that have no sessions whether they have been upgraded.
const UNSUPPORTED_INTERVAL: Duration = Duration::from_secs(10);
/// The pause after the masters have refused the credential. A call that needs the session does not wait for it.
const REFUSED_INTERVAL: Duration = Duration::from_secs(5);
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(crate) struct Session {
    lease: Mutex<Lease>,
    /// Held during a renewal. It has the generations that the last one reported.
    reported: tokio::sync::Mutex<HashSet<FileId>>,
}

#[derive(Default, Clone, Copy)]
struct Lease {
    id: Option<SessionId>,
    /// When the last successful renewal was sent, on a clock that runs while the host is suspended.
    renewed: Option<Duration>,
}

impl Session {
    pub fn new(id: Option<SessionId>) -> Session {
        Session { lease: Mutex::new(Lease { id, renewed: None }), ..Session::default() }
    }

    /// Returns the latest session, which may have ended.
    pub fn id(&self) -> Option<SessionId> {
        self.lease.lock().id
    }

    /// Returns the session, if it was renewed within `time`.
    fn renewed_within(&self, time: Duration) -> Option<SessionId> {
        let lease = *self.lease.lock();
        lease.id.filter(|_| lease.renewed.is_some_and(|renewed| boot_time() < renewed + time))
    }
}

impl Vfs {
    /// Returns a session that is certainly alive. It is a new one if the old one has ended. Errors: `ENOLCK`, `EIO`.
    pub async fn current_session(&self) -> Result<SessionId> {
        let renew = async {
            loop {
                if let Some(id) = self.session.renewed_within(self.config.session_timeout) {
                    return Ok(id);
                }
                match Box::pin(self.renew(self.config.session_timeout)).await {
                    Err(error) if error.reason() == Reason::Unsupported => {
                        tracing::warn!("{error}; locks need upgraded masters, or the mount option local_lock");
                        return Err(Errno::ENOLCK);
                    }
                    renewed => renewed.map_err(errno)?,
                }
            }
        };
        timeout(self.config.retry_time(), renew).await.unwrap_or(Err(Errno::EIO))
    }

    /// Returns the successor of a session that the master has called ended.
    pub(super) async fn replace_session(&self, ended: SessionId) -> Result<SessionId> {
        if let Some(lease) = Some(&mut *self.session.lease.lock()).filter(|lease| lease.id == Some(ended)) {
            lease.renewed = None;
        }
        self.current_session().await
    }

    /// Returns false while a renewal is overdue, which means that no master responds.
    pub(super) fn is_master_responding(&self) -> bool {
        self.session.id().is_none() || self.session.renewed_within(2 * self.renewal_interval()).is_some()
    }

    /// Lets the owner of a write-only file read it for a commit, which the master allows while a session holds the file.
    pub async fn hold_if_write_only(&self, fs: &FileSystem, entry: &Entry) {
        let status = &entry.status;
        if status.length > 0
            && !Right::truncate(status.mode.owner()).contains(Right::READ)
            && let Some(id) = self.session.id()
        {
            Box::pin(fs.files().session(id).hold_entry(&status.path, Lookup::default())).await.ok();
        }
    }

    /// Releases the locks now instead of at the session's timeout.
    pub async fn close_session(&self) {
        if let Some(id) = self.session.id() {
            timeout(CLOSE_TIMEOUT, self.fs.files().session(id).close()).await.ok();
        }
    }

    pub(super) async fn keep_session(&self) {
        loop {
            // Most opens hold their generation by themselves, but not those that skip the master, and not commits.
            let open = self.open_generations(CHECK_INTERVAL);
            let is_reported = open.is_subset(&*self.session.reported.lock().await);
            let pause = match self.renew(if is_reported { self.renewal_interval() } else { Duration::ZERO }).await {
                Err(error) if error.reason() == Reason::Unsupported => UNSUPPORTED_INTERVAL,
                Err(error) if error.kind() == ErrorKind::Unauthenticated => {
                    tracing::error!(%error, "calls fail with EACCES until the mount has a valid credential");
                    REFUSED_INTERVAL
                }
                Err(error) => {
                    tracing::debug!(%error, "cannot renew the session");
                    CHECK_INTERVAL
                }
                Ok(()) => CHECK_INTERVAL,
            };
            sleep(pause).await;
        }
    }

    fn renewal_interval(&self) -> Duration {
        self.config.session_timeout / RENEWALS
    }

    /// Renews the session or opens a new one, unless that was done within `recently`. Cancel-safe.
    async fn renew(&self, recently: Duration) -> std::result::Result<(), FileError> {
        let mut reported = self.session.reported.lock().await;
        if self.session.renewed_within(recently).is_some() {
            return Ok(());
        }
        let (sent, files, open) = (boot_time(), self.fs.files(), self.open_generations(Duration::ZERO));
        if let Some(id) = self.session.id() {
            match files.session(id).renew(&Vec::from_iter(open.iter().copied())).await {
                Err(error) if error.reason() == Reason::SessionEnded => {}
                renewed => {
                    return renewed.map(|()| (self.session.lease.lock().renewed, *reported) = (Some(sent), open));
                }
            }
        }
        let (id, host) = (SessionId::random(), rustix::system::uname());
        let description = format!("{}:{}", host.nodename().to_string_lossy(), self.config.mount_point.display());
        files.session(id).open(&description, self.config.session_timeout).await?;
        self.records.save_session(id);
        reported.clear();
        if std::mem::replace(&mut *self.session.lease.lock(), Lease { id: Some(id), renewed: Some(sent) }).id.is_some()
        {
            self.report_lost_locks();
        }
        Ok(())
    }

    /// Makes reads of locked files reach the daemon, which refuses them.
    fn report_lost_locks(&self) {
        let lost = self.locks.matching(|_| true);
        tracing::warn!(lost_locks = lost.len(), "the mount's session has expired; see goosefs.fuse.session.timeout");
        for handle in self.handles.matching(|handle| lost.iter().any(|(inode, _)| *inode == handle.node.inode)) {
            self.discard_pages(&handle.node);
        }
    }

    /// Returns the generations of the files that have been open for at least `time`.
    fn open_generations(&self, time: Duration) -> HashSet<FileId> {
        let handles = self.handles.matching(|handle| handle.opened.elapsed() >= time);
        let entries = handles.iter().map(|handle| handle.node.entry());
        entries.filter(|entry| !entry.status.folder && entry.status.length > 0).map(|it| it.status.file).collect()
    }
}

fn boot_time() -> Duration {
    clock_gettime(ClockId::Boottime).try_into().expect("the time since boot is positive")
}
