//! Advisory locks: the record of one inode's locks, and the rules by which they conflict, split and merge.

use crate::key::{StateKey, inode_key};
use crate::permission::Caller;
use crate::record::Record;
use crate::reject::Reject;
use crate::session::{SessionId, parse_locks_key};
use crate::store::{Family, Read, StoreError};
use crate::txn::fetch;
use crate::walk::locate;
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;
use types::{InodeId, Right};

/// A family of locks. Locks of different families never conflict.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum LockKind {
    /// Covers the whole file, regardless of the requested range.
    Flock,
    Posix,
}

/// The owner of a lock within its session.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LockOwner {
    pub kind: LockKind,
    pub id: u64,
}

/// The bytes from `first` to `last`. The range is inclusive, so that it can cover every offset.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LockRange {
    pub first: u64,
    pub last: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Lock {
    pub owner: LockOwner,
    pub is_exclusive: bool,
    pub range: LockRange,
    /// The requesting process, for display only.
    pub pid: u32,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct HeldLock {
    pub session: SessionId,
    pub lock: Lock,
    /// The user that requested the lock.
    pub user: SmolStr,
}

/// The locks on one inode. The inode need not exist.
///
/// Invariants: no two locks conflict. The locks of one owner are disjoint, and adjacent ones differ in their mode.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct InodeLocks(pub Vec<HeldLock>);

impl Record for InodeLocks {
    const VERSION: u8 = 1;
    const WHAT: &'static str = "locks";
}

impl LockOwner {
    /// Returns the bytes that a request for `range` affects.
    fn effective(self, range: LockRange) -> LockRange {
        match self.kind {
            LockKind::Flock => LockRange { first: 0, last: u64::MAX },
            LockKind::Posix => range,
        }
    }
}

impl LockRange {
    fn overlaps(self, other: LockRange) -> bool {
        self.first <= other.last && other.first <= self.last
    }

    fn overlaps_or_adjoins(self, other: LockRange) -> bool {
        self.overlaps(LockRange { first: other.first.saturating_sub(1), last: other.last.saturating_add(1) })
    }

    /// Returns the parts of this range before and after `hole`, which must overlap it.
    fn without(self, hole: LockRange) -> impl Iterator<Item = LockRange> {
        let before = (self.first < hole.first).then(|| LockRange { last: hole.first - 1, ..self });
        let after = (hole.last < self.last).then(|| LockRange { first: hole.last + 1, ..self });
        before.into_iter().chain(after)
    }
}

impl HeldLock {
    fn belongs_to(&self, session: SessionId, owner: LockOwner) -> bool {
        self.session == session && self.lock.owner == owner
    }
}

impl InodeLocks {
    /// Returns the lock with the lowest offset among those that prevent `session` from taking `wanted`.
    pub fn conflict(&self, session: SessionId, wanted: &Lock) -> Option<&HeldLock> {
        let range = wanted.owner.effective(wanted.range);
        let conflicts = |held: &&HeldLock| {
            held.lock.owner.kind == wanted.owner.kind
                && !held.belongs_to(session, wanted.owner)
                && (held.lock.is_exclusive || wanted.is_exclusive)
                && held.lock.range.overlaps(range)
        };
        self.0.iter().filter(conflicts).min_by_key(|held| held.lock.range.first)
    }

    /// Returns whether a request would be refused without any change, so that it needs no log entry.
    pub fn refuses_unchanged(&self, session: SessionId, wanted: &Lock) -> bool {
        let is_conversion = wanted.owner.kind == LockKind::Flock && self.has_owner(session, wanted.owner);
        !is_conversion && self.conflict(session, wanted).is_some()
    }

    pub(crate) fn has_owner(&self, session: SessionId, owner: LockOwner) -> bool {
        self.0.iter().any(|held| held.belongs_to(session, owner))
    }

    /// Takes a lock unless it conflicts, and returns whether it did. The lock replaces those of its owner in its range.
    ///
    /// A refused conversion of a `flock` drops the old lock, as on Linux. Two upgraders would otherwise deadlock.
    pub(crate) fn acquire(&mut self, mut new: HeldLock) -> bool {
        let (session, owner) = (new.session, new.lock.owner);
        let is_granted = self.conflict(session, &new.lock).is_none();
        if is_granted || owner.kind == LockKind::Flock {
            self.release(session, owner, new.lock.range);
        }
        if is_granted {
            let (is_exclusive, range) = (new.lock.is_exclusive, owner.effective(new.lock.range));
            let merges = |held: &mut HeldLock| {
                held.belongs_to(session, owner)
                    && held.lock.is_exclusive == is_exclusive
                    && held.lock.range.overlaps_or_adjoins(range)
            };
            new.lock.range = self.0.extract_if(.., merges).fold(range, |merged, held| LockRange {
                first: merged.first.min(held.lock.range.first),
                last: merged.last.max(held.lock.range.last),
            });
            self.0.push(new);
        }
        is_granted
    }

    /// Removes a range from the locks of one owner, which may split a lock in two.
    pub(crate) fn release(&mut self, session: SessionId, owner: LockOwner, range: LockRange) {
        let hole = owner.effective(range);
        let is_affected = |held: &mut HeldLock| held.belongs_to(session, owner) && held.lock.range.overlaps(hole);
        for held in self.0.extract_if(.., is_affected).collect::<Vec<_>>() {
            let remainder = |range| HeldLock { lock: Lock { range, ..held.lock }, ..held.clone() };
            self.0.extend(held.lock.range.without(hole).map(remainder));
        }
    }
}

/// Returns the locks on an inode. Cost: one lookup.
pub fn locks(read: &dyn Read, inode: InodeId) -> Result<InodeLocks, StoreError> {
    Ok(fetch(read, Family::State, locks_key(inode))?.unwrap_or_default())
}

/// Returns the first locked inode after `after`, with its locks.
pub fn next_locks(read: &dyn Read, after: Option<InodeId>) -> Result<Option<(InodeId, InodeLocks)>, StoreError> {
    let start = after.map_or(StateKey::InodeLocks.bytes().into(), |inode| crate::txn::after(&locks_key(inode)));
    let page = read.scan(Family::State, &start, &StateKey::InodeLocks.end(), 1)?;
    page.first().map(|(key, value)| Ok((parse_locks_key(key)?, InodeLocks::decode(value)?))).transpose()
}

/// Fails unless the caller may lock an inode, or query its locks. The caller must be able to reach the inode, and must
/// own it or have read or write permission. Anyone may lock an inode that no longer exists.
pub fn check_lockable(read: &dyn Read, caller: &Caller, inode: InodeId) -> Result<Result<(), Reject>, StoreError> {
    let Some(resolved) = locate(read, inode)? else { return Ok(Ok(())) };
    let (target, ancestors) = resolved.spots.split_last().expect("a resolved path starts at the root");
    let allows = |right, it: &crate::ResolvedInode| caller.check(right, &it.inode, &it.path).is_ok();
    // A new file is locked under the inode id of its draft, which is in a hidden directory.
    let is_reachable =
        target.inode.extension().draft.is_some() || ancestors.iter().all(|ancestor| allows(Right::EXECUTE, ancestor));
    let has_access = caller.user == target.inode.owner || allows(Right::READ, target) || allows(Right::WRITE, target);
    Ok(if is_reachable && has_access { Ok(()) } else { Err(Reject::LockDenied { user: caller.user.to_string() }) })
}

/// Returns whether an inode has any lock. Such an inode must keep its id, so the cluster never drops it by itself.
pub(crate) fn is_locked(read: &dyn Read, inode: InodeId) -> Result<bool, StoreError> {
    Ok(read.get(Family::State, &locks_key(inode))?.is_some())
}

pub(crate) fn locks_key(inode: InodeId) -> Vec<u8> {
    [StateKey::InodeLocks.bytes(), &inode_key(inode)].concat()
}
