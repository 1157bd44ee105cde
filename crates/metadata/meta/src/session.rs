//! Client sessions: their records, log entries and in-memory index. See `design/generations.md`.

use crate::fence::{Fence, parse_fence_key};
use crate::key::{StateKey, malformed, parse_u64};
use crate::lock::{InodeLocks, Lock, LockOwner, LockRange};
use crate::native::{Completion, NativeOp};
use crate::record::Record;
use crate::store::{Family, Read, StoreError};
use crate::txn::{fetch, for_each_between};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;
use types::{ContainerId, InodeId, IntentId};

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
    /// A seal or commit that fails if the session has ended. The commit of a sealed draft proceeds regardless, and
    /// from [`crate::LEVEL_OPEN_FILES`] on the session's locks stay in force until then.
    Fenced(NativeOp),
    /// Commits an empty, cache-only draft as this session's placeholder, even if the session has ended. Proposed only
    /// from [`crate::LEVEL_CLAIMS`] on.
    Claim(ContainerId, Completion),
}

/// Returns a session, or `None` if it has ended or was never opened.
pub fn session(read: &dyn Read, id: SessionId) -> Result<Option<Session>, StoreError> {
    fetch(read, Family::State, session_key(id))
}

/// Returns the open sessions of `user`. Cost: a scan of all sessions.
pub fn sessions_of(read: &dyn Read, user: &str) -> Result<Vec<Session>, StoreError> {
    let mut sessions = Vec::new();
    for_each_between::<StoreError>(
        read,
        Family::State,
        (StateKey::Session.bytes(), &StateKey::Session.end()),
        |_, value| {
            sessions.extend(Some(Session::decode(value)?).filter(|session| session.user == user));
            Ok(())
        },
    )?;
    Ok(sessions)
}

pub(crate) fn session_key(id: SessionId) -> Vec<u8> {
    [StateKey::Session.bytes(), &id.0.to_be_bytes()].concat()
}

pub(crate) fn parse_session_key(key: &[u8]) -> Result<SessionId, StoreError> {
    let id = key.strip_prefix(StateKey::Session.bytes()).and_then(|id| id.try_into().ok());
    Ok(SessionId(u128::from_be_bytes(id.ok_or_else(|| malformed("state", key))?)))
}

pub(crate) fn parse_locks_key(key: &[u8]) -> Result<InodeId, StoreError> {
    Ok(InodeId(parse_u64("state", key.strip_prefix(StateKey::InodeLocks.bytes()).unwrap_or(key))?))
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
    pub fences: BTreeMap<IntentId, Fence>,
}

impl SessionIndex {
    /// Builds the index. Cost: a scan of the sessions and locks.
    pub fn load(read: &dyn Read) -> Result<SessionIndex, StoreError> {
        let mut index = SessionIndex::default();
        for prefix in [StateKey::Session, StateKey::InodeLocks, StateKey::Fence] {
            for_each_between(read, Family::State, (prefix.bytes(), &prefix.end()), |key, value| {
                index.apply_change(key, Some(value))
            })?;
        }
        Ok(index)
    }

    /// Updates the index for one written or deleted record of [`Family::State`].
    pub fn apply_change(&mut self, key: &[u8], value: Option<&Bytes>) -> Result<(), StoreError> {
        if StateKey::Session.covers(key) {
            let id = parse_session_key(key)?;
            match value {
                Some(value) => self.open.insert(id, Session::decode(value)?),
                None => self.open.remove(&id),
            };
        } else if StateKey::InodeLocks.covers(key) {
            let locks = value.map(|value| InodeLocks::decode(value)).transpose()?;
            self.replace_locks(parse_locks_key(key)?, &locks.unwrap_or_default());
        } else if StateKey::Fence.covers(key) {
            let intent = parse_fence_key(key)?;
            match value {
                Some(value) => self.fences.insert(intent, Fence::decode(value)?),
                None => self.fences.remove(&intent),
            };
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
