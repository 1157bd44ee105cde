//! Client sessions: their records, log entries and in-memory index. See `docs/design/0039-sessions.md`.

use crate::key::{malformed, parse_u64};
use crate::lock::{InodeLocks, LOCKS_PREFIX, LOCKS_PREFIX_END, Lock, LockOwner, LockRange};
use crate::native::NativeOp;
use crate::record::Record;
use crate::store::{Family, Read, StoreError};
use crate::txn::{fetch, for_each_between};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;
use types::InodeId;

/// Each [`Session`] is stored under this prefix and its id, in [`Family::State`].
pub(crate) const SESSION_PREFIX: &[u8] = b"session/";
const SESSION_PREFIX_END: &[u8] = b"session0";

/// The id of a session, which its client chooses at random. Knowing the id is the permission to use the session, so it
/// is never printed.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SessionId(pub u128);

impl fmt::Debug for SessionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SessionId(..)")
    }
}

/// An open session. The time of its last renewal is known only to the leader.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Session {
    /// The user that opened the session.
    pub user: SmolStr,
    /// Identifies the client to operators, for example `host:/mnt/data`.
    pub description: String,
    pub timeout_ms: u64,
}

impl Record for Session {
    const VERSION: u8 = 1;
    const WHAT: &'static str = "session";
}

impl Session {
    pub fn timeout(&self) -> Duration {
        Duration::from_millis(self.timeout_ms)
    }
}

/// An operation on one session. Proposed only from [`crate::LEVEL_SESSIONS`] on. Add new variants at the end.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum SessionOp {
    /// Opens the session, unless it is open.
    Open { description: String, timeout_ms: u64 },
    /// Ends the session, if it is open, and releases its locks. The leader proposes this when the session expires.
    Close,
    /// Returns `Done::Inode` if the lock was granted, and `Done::Nothing` if it conflicts with another.
    Lock { inode: InodeId, lock: Lock },
    /// Returns `Done::Inode` if the owner still has locks on the inode, and `Done::Nothing` otherwise.
    Unlock { inode: InodeId, owner: LockOwner, range: LockRange },
    /// A seal or commit that fails if the session has ended. The commit of a sealed draft proceeds regardless.
    Fenced(NativeOp),
}

impl SessionOp {
    /// Returns the number of inodes that the entry may create.
    pub fn id_count(&self) -> usize {
        match self {
            // The directory of retired generations and its parent.
            SessionOp::Open { .. } => 2,
            SessionOp::Fenced(op) => op.id_count(),
            SessionOp::Close | SessionOp::Lock { .. } | SessionOp::Unlock { .. } => 0,
        }
    }
}

/// Returns a session, or `None` if it has ended or was never opened.
pub fn session(read: &dyn Read, id: SessionId) -> Result<Option<Session>, StoreError> {
    fetch(read, Family::State, session_key(id))
}

pub(crate) fn session_key(id: SessionId) -> Vec<u8> {
    [SESSION_PREFIX, &id.0.to_be_bytes()].concat()
}

pub(crate) fn parse_session_key(key: &[u8]) -> Result<SessionId, StoreError> {
    let id = key.strip_prefix(SESSION_PREFIX).and_then(|id| id.try_into().ok());
    Ok(SessionId(u128::from_be_bytes(id.ok_or_else(|| malformed("state", key))?)))
}

pub(crate) fn parse_locks_key(key: &[u8]) -> Result<InodeId, StoreError> {
    Ok(InodeId(parse_u64("state", key.strip_prefix(LOCKS_PREFIX).unwrap_or(key))?))
}

/// The open sessions and the number of their locks. Derived from the records.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct SessionIndex {
    pub open: BTreeMap<SessionId, Session>,
    /// The number of locks on each locked inode, by session.
    by_inode: BTreeMap<InodeId, BTreeMap<SessionId, usize>>,
    /// The total number of locks of each session that has any.
    by_session: BTreeMap<SessionId, usize>,
    /// The keys of `by_inode` and of its values, ordered by session.
    holdings: BTreeSet<(SessionId, InodeId)>,
    pub lock_count: usize,
}

impl SessionIndex {
    /// Builds the index. Cost: a scan of the sessions and locks.
    pub fn load(read: &dyn Read) -> Result<SessionIndex, StoreError> {
        let mut index = SessionIndex::default();
        for range in [(SESSION_PREFIX, SESSION_PREFIX_END), (LOCKS_PREFIX, LOCKS_PREFIX_END)] {
            for_each_between(read, Family::State, range, |key, value| index.apply_change(key, Some(value)))?;
        }
        Ok(index)
    }

    /// Updates the index for one written or deleted record of [`Family::State`].
    pub fn apply_change(&mut self, key: &[u8], value: Option<&Bytes>) -> Result<(), StoreError> {
        if key.starts_with(SESSION_PREFIX) {
            let id = parse_session_key(key)?;
            match value {
                Some(value) => self.open.insert(id, Session::decode(value)?),
                None => self.open.remove(&id),
            };
        } else if key.starts_with(LOCKS_PREFIX) {
            let locks = value.map(|value| InodeLocks::decode(value)).transpose()?;
            self.replace_locks(parse_locks_key(key)?, &locks.unwrap_or_default());
        }
        Ok(())
    }

    fn replace_locks(&mut self, inode: InodeId, locks: &InodeLocks) {
        for (session, count) in self.by_inode.remove(&inode).unwrap_or_default() {
            self.holdings.remove(&(session, inode));
            self.lock_count -= count;
            match self.lock_count_of(session) - count {
                0 => self.by_session.remove(&session),
                left => self.by_session.insert(session, left),
            };
        }
        for held in &locks.0 {
            self.holdings.insert((held.session, inode));
            self.lock_count += 1;
            *self.by_session.entry(held.session).or_default() += 1;
            *self.by_inode.entry(inode).or_default().entry(held.session).or_default() += 1;
        }
    }

    pub fn lock_count_of(&self, session: SessionId) -> usize {
        self.by_session.get(&session).copied().unwrap_or(0)
    }

    /// Returns the inodes on which a session has locks, in ascending order.
    pub fn locked_by(&self, session: SessionId) -> impl Iterator<Item = InodeId> {
        self.holdings.range((session, InodeId(0))..=(session, InodeId(u64::MAX))).map(|(_, inode)| *inode)
    }

    /// Returns all locked inodes, in ascending order.
    pub fn locked(&self) -> impl Iterator<Item = InodeId> {
        self.by_inode.keys().copied()
    }
}
