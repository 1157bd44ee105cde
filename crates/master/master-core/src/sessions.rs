//! Expires client sessions, and discards the retired generations that no session has open.

use super::{Core, Now, Origin};
use master_shared::sessions::SessionTable;
use meta::{Caller, Inode, NativeOp, Op, SessionId, SessionOp, StoreError, SystemDirectory};
use std::sync::atomic::Ordering;
use types::{ContainerId, Name};

/// Number of generations that one log entry frees.
const DISCARD_BATCH: usize = 200;
/// Maximum number of such entries in flight. This exceeds the rate at which removed directories are collected.
const MAX_DISCARDS_IN_FLIGHT: usize = 3;
/// Number of retired generations that a new leader reads in one tick.
const SCAN_PAGE: usize = 1_000;

#[derive(Default)]
pub struct Sessions {
    /// Set while this leader searches for the generations that were retired before its term. Holds the last name read.
    scan: Option<Option<Name>>,
    /// Timed-out sessions whose entry is not queued.
    expired: Vec<SessionId>,
    discards_in_flight: usize,
}

impl Sessions {
    /// Called when a discard entry was applied or dropped. The periodic sweep frees the generations of a dropped one.
    pub fn discard_done(&mut self) {
        self.discards_in_flight = self.discards_in_flight.saturating_sub(1);
    }
}

impl Core {
    pub(super) fn begin_sessions(&mut self, now: Now) {
        let sessions = self.namespace.sessions().iter().map(|(id, session)| (*id, session.timeout()));
        *self.shared.sessions.lock() = SessionTable::inheriting(sessions, now.mono);
        self.sessions = Sessions { scan: Some(None), ..Sessions::default() };
    }

    pub(super) fn end_sessions(&mut self) {
        *self.shared.sessions.lock() = SessionTable::default();
        self.shared.lock_waiters.wake_all();
    }

    pub(super) fn session_opened(&mut self, now: Now, id: SessionId) {
        if let Some(session) = self.namespace.sessions().get(&id).filter(|_| self.is_leading) {
            self.shared.sessions.lock().insert(id, session.timeout(), now.mono);
        }
    }

    pub(super) fn session_ended(&mut self, id: SessionId) {
        self.shared.sessions.lock().remove(id);
        self.shared.lock_waiters.wake_all();
    }

    pub(super) fn generation_retained(&mut self, container: ContainerId) {
        if self.is_leading {
            self.shared.sessions.lock().add_retired(container);
        }
    }

    /// Called when the entry that expires a session was dropped. If it belongs to an earlier term, the session has a
    /// new timeout.
    pub(super) fn retry_session_expiry(&mut self, id: SessionId) {
        if self.shared.sessions.lock().is_expiring(id) {
            self.sessions.expired.push(id);
        }
    }

    pub(super) fn update_session_gauges(&self) {
        let metrics = &self.shared.metrics;
        metrics.sessions.store(self.namespace.sessions().len() as u64, Ordering::Relaxed);
        metrics.locks.store(self.namespace.lock_count() as u64, Ordering::Relaxed);
    }

    pub(super) fn tick_sessions(&mut self, now: Now) {
        let mut expired = std::mem::take(&mut self.sessions.expired);
        expired.extend(self.shared.sessions.lock().take_expired(now.mono));
        for id in expired {
            let Some(session) = self.namespace.sessions().get(&id) else { continue };
            tracing::warn!(client = session.description, "a session has expired; releasing its locks");
            self.queue_internal(now, Origin::ExpireSession(id), Op::Session(id, SessionOp::Close));
        }
        self.scan_retired();
        while self.sessions.discards_in_flight < MAX_DISCARDS_IN_FLIGHT && !self.is_behind {
            let unheld = self.shared.sessions.lock().take_unheld(DISCARD_BATCH);
            if unheld.is_empty() {
                break;
            }
            self.sessions.discards_in_flight += 1;
            self.queue_internal(now, Origin::DiscardUnheld, Op::Native(NativeOp::Discard(unheld)));
        }
    }

    /// Queues one page of the generations that earlier leaders retained. The periodic sweep covers a failed read.
    fn scan_retired(&mut self) {
        let Some(after) = self.sessions.scan.take() else { return };
        let page = self.retired_page(after.as_ref()).unwrap_or_default();
        self.sessions.scan = page.get(SCAN_PAGE - 1).map(|(last, _)| Some(last.clone()));
        for (_, inode) in page {
            // An append may have the blocks of an earlier generation that is open. Only the sweep knows that.
            let is_append = inode.extension().origin.is_some();
            if !is_append && inode.extension().retention.as_ref().is_some_and(|retention| !retention.has_grace) {
                self.generation_retained(inode.container);
            }
        }
    }

    fn retired_page(&self, after: Option<&Name>) -> Result<Vec<(Name, Inode)>, StoreError> {
        let state = self.shared.state.latest();
        match meta::status(&state, &Caller::system(), &SystemDirectory::Retired.path())? {
            Ok(directory) => meta::children(&state, directory.spot.inode.id, after, SCAN_PAGE),
            Err(_) => Ok(Vec::new()),
        }
    }
}
