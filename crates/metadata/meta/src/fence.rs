//! Keeps the locks of an ended session in force until its sealed drafts are settled.
//!
//! A sealed draft cannot be refused, and any lock of its session may protect its file.

use crate::effect::Effect;
use crate::entry::LEVEL_OPEN_FILES;
use crate::key::{StateKey, intent_key, parse_u64};
use crate::lock::{HeldLock, InodeLocks, Lock, is_locked};
use crate::record::Record;
use crate::session::SessionId;
use crate::step::Step;
use crate::store::{Family, Read, StoreError};
use crate::txn::for_each_between;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use types::{InodeId, IntentId};

/// The session under which a draft was sealed. It exists for as long as the draft's intent.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Fence {
    pub session: SessionId,
    /// The locks that the session had when it ended. Empty until then.
    pub locks: BTreeMap<InodeId, InodeLocks>,
}

impl Record for Fence {
    const VERSION: u8 = 1;
    const WHAT: &'static str = "fence";
}

impl Fence {
    pub fn conflict(&self, inode: InodeId, session: SessionId, wanted: &Lock) -> Option<&HeldLock> {
        self.locks.get(&inode)?.conflict(session, wanted)
    }
}

/// Returns a lock of an ended session that still prevents `wanted`. Cost: a scan of the commits that run under locks.
pub fn fenced_conflict(
    read: &dyn Read,
    inode: InodeId,
    session: SessionId,
    wanted: &Lock,
) -> Result<Option<HeldLock>, StoreError> {
    let mut found = None;
    let prefix = StateKey::Fence;
    for_each_between::<StoreError>(read, Family::State, (prefix.bytes(), &prefix.end()), |_, value| {
        if found.is_none() {
            found = Fence::decode(value)?.conflict(inode, session, wanted).cloned();
        }
        Ok(())
    })?;
    Ok(found)
}

impl Step<'_, '_> {
    /// Like [`is_locked`], but includes the locks that ended sessions still keep.
    pub(crate) fn is_locked(&self, inode: InodeId) -> Result<bool, StoreError> {
        let is_fenced = self.index.sessions.fences.values().any(|fence| fence.locks.contains_key(&inode));
        Ok(is_fenced || is_locked(self.read(), inode)?)
    }

    pub(crate) fn add_fence(&mut self, intent: IntentId, session: SessionId) {
        if self.counters.rules >= LEVEL_OPEN_FILES && !self.index.sessions.fences.contains_key(&intent) {
            self.txn.put(Family::State, fence_key(intent), &Fence { session, locks: BTreeMap::new() });
        }
    }

    /// Passes the locks of an ending session to each of its sealed drafts.
    pub(crate) fn pass_locks_to_fences(&mut self, session: SessionId, locks: BTreeMap<InodeId, InodeLocks>) {
        let ended = Fence { session, locks };
        for (intent, _) in self.index.sessions.fences.iter().filter(|(_, fence)| fence.session == session) {
            self.txn.put(Family::State, fence_key(*intent), &ended);
        }
    }

    pub(crate) fn remove_fence(&mut self, intent: IntentId) {
        if let Some(fence) = self.index.sessions.fences.get(&intent) {
            self.txn.delete(Family::State, fence_key(intent));
            self.effects.extend(fence.locks.keys().copied().map(Effect::LocksChanged));
        }
    }
}

pub(crate) fn fence_key(intent: IntentId) -> Vec<u8> {
    [StateKey::Fence.bytes(), &intent_key(intent)].concat()
}

pub(crate) fn parse_fence_key(key: &[u8]) -> Result<IntentId, StoreError> {
    Ok(IntentId(parse_u64("state", key.strip_prefix(StateKey::Fence.bytes()).unwrap_or(key))?))
}
