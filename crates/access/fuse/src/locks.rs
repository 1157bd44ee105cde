//! The lock owners of this mount. The master decides who gets a lock; this table tells which `close` must unlock, and
//! which changes depend on the session.

use crate::recovery::record::{Holder, LocksRecord};
use crate::recovery::{Change, Kind, Records};
use client::files::{LockKind, LockOwner, SessionId};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::{Arc, Weak};
use tokio::sync::OwnedMutexGuard;
use types::InodeId;

#[derive(Default)]
pub(crate) struct Locks {
    holders: Mutex<HashMap<InodeId, Vec<Holder>>>,
    turns: Mutex<HashMap<InodeId, Weak<tokio::sync::Mutex<()>>>>,
}

impl Holder {
    pub fn owner(&self) -> LockOwner {
        LockOwner { kind: if self.is_flock { LockKind::Flock } else { LockKind::Posix }, id: self.owner }
    }

    pub fn session(&self) -> SessionId {
        SessionId(self.session.into())
    }
}

impl Locks {
    /// Waits for earlier lock and unlock calls on the inode, so that the table and the master agree about their order.
    pub async fn turn(&self, inode: InodeId) -> OwnedMutexGuard<()> {
        let turn = {
            let mut turns = self.turns.lock();
            turns.retain(|_, turn| turn.strong_count() > 0);
            let turn = turns.get(&inode).and_then(Weak::upgrade).unwrap_or_default();
            turns.insert(inode, Arc::downgrade(&turn));
            turn
        };
        turn.lock_owned().await
    }

    pub fn holders(&self, inode: InodeId) -> Vec<Holder> {
        self.holders.lock().get(&inode).cloned().unwrap_or_default()
    }

    pub fn holder(&self, inode: InodeId, owner: LockOwner) -> Option<Holder> {
        self.holders.lock().get(&inode)?.iter().find(|holder| holder.owner() == owner).copied()
    }

    /// Returns the holders of all inodes that match.
    pub fn matching(&self, is_wanted: impl Fn(&Holder) -> bool) -> Vec<(InodeId, Holder)> {
        let holders = self.holders.lock();
        let all = holders.iter().flat_map(|(inode, holders)| holders.iter().map(|holder| (*inode, *holder)));
        all.filter(|(_, holder)| is_wanted(holder)).collect()
    }

    pub fn is_empty(&self) -> bool {
        self.holders.lock().is_empty()
    }

    pub fn has_range_locks(&self, inode: InodeId) -> bool {
        self.holders.lock().get(&inode).is_some_and(|holders| holders.iter().any(|holder| !holder.is_flock))
    }

    /// Replaces or removes the holder with this owner.
    pub fn set(&self, inode: InodeId, owner: LockOwner, holder: Option<Holder>, records: &Records) {
        let mut all = self.holders.lock();
        let mut holders = all.remove(&inode).unwrap_or_default();
        holders.retain(|other| other.owner() != owner);
        holders.extend(holder);
        if holders.is_empty() {
            return records.write([Change::delete(Kind::Locks, inode.0)]);
        }
        let record = LocksRecord { holders };
        records.write([Change::put(Kind::Locks, inode.0, &record)]);
        all.insert(inode, record.holders);
    }

    pub fn restore(&self, inode: InodeId, record: LocksRecord) {
        self.holders.lock().insert(inode, record.holders);
    }
}
