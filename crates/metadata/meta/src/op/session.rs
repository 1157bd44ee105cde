//! Opens and ends client sessions, changes their locks, and fences their commits.

use crate::effect::{Done, Effect};
use crate::entry::LEVEL_SESSIONS;
use crate::lock::{HeldLock, InodeLocks, Lock, LockKind, LockOwner, LockRange, check_lockable, locks, locks_key};
use crate::native::NativeOp;
use crate::op::user::check_enabled;
use crate::op::{NOTHING, native};
use crate::reject::Reject;
use crate::session::{Session, SessionId, SessionOp, session_key};
use crate::step::{Outcome, Step};
use crate::store::Family;
use crate::system::SystemDirectory;
use crate::walk::OpError;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use types::InodeId;

const TIMEOUT_MS: RangeInclusive<u64> = 2_000..=600_000;
const DESCRIPTION_BYTES_MAX: usize = 256;
const SESSIONS_MAX: usize = 10_000;
/// Bounds the work of the entry that ends a session.
const SESSION_LOCKS_MAX: usize = 10_000;
/// Bounds the size of one record.
const INODE_LOCKS_MAX: usize = 10_000;
/// Bounds the memory of the index.
const CLUSTER_LOCKS_MAX: usize = 500_000;

pub(crate) fn apply(step: &mut Step<'_, '_>, id: SessionId, op: &SessionOp) -> Outcome {
    if step.counters.rules < LEVEL_SESSIONS {
        let level = step.counters.rules;
        let reason = format!("sessions require feature level {LEVEL_SESSIONS}, but the cluster is at {level}");
        return Err(Reject::Refused(reason).into());
    }
    match op {
        SessionOp::Open { description, timeout_ms } => open(step, id, description, *timeout_ms),
        SessionOp::Close => close(step, id),
        SessionOp::Lock { inode, lock: wanted } => lock(step, id, *inode, wanted),
        SessionOp::Unlock { inode, owner, range } => unlock(step, id, *inode, *owner, *range),
        SessionOp::Fenced(op) => fenced(step, id, op),
        SessionOp::Claim(container, completion) => native::placeholder::claim(step, id, *container, completion),
    }
}

/// Ends all sessions, because their clients may have seen a history that was lost.
pub(crate) fn close_all(step: &mut Step<'_, '_>) {
    let sessions = &step.index.sessions;
    for inode in sessions.locked() {
        step.txn.delete(Family::State, locks_key(inode));
    }
    for id in sessions.open.keys() {
        step.txn.delete(Family::State, session_key(*id));
        step.effects.push(Effect::SessionEnded(*id));
    }
}

/// Ends the sessions of `user`, and releases the user's locks in the sessions of shared mounts. Cost: a scan of all locks.
pub(super) fn end_all_of(step: &mut Step<'_, '_>, user: &str) -> Outcome {
    let sessions = &step.index.sessions;
    for (id, _) in sessions.open.iter().filter(|(_, session)| session.user == user) {
        close(step, *id)?;
    }
    for inode in sessions.locked() {
        let mut remaining = locks(step.read(), inode)?;
        if remaining.0.iter().any(|held| held.user == user) {
            remaining.0.retain(|held| held.user != user);
            put_locks(step, inode, &remaining);
        }
    }
    NOTHING
}

fn open(step: &mut Step<'_, '_>, id: SessionId, description: &str, timeout_ms: u64) -> Outcome {
    check_enabled(step, &step.caller.user)?;
    if !TIMEOUT_MS.contains(&timeout_ms) {
        let reason = format!("a session timeout of {timeout_ms} ms is not between 2 seconds and 10 minutes");
        return Err(Reject::Invalid(reason).into());
    }
    if description.len() > DESCRIPTION_BYTES_MAX || description.contains(char::is_control) {
        let reason = format!(
            "a session's description must have at most {DESCRIPTION_BYTES_MAX} bytes and no control characters"
        );
        return Err(Reject::Invalid(reason).into());
    }
    if let Some(existing) = step.index.sessions.open.get(&id) {
        let reason = || format!("the session is already open with a timeout of {} ms", existing.timeout_ms);
        return if existing.timeout_ms == timeout_ms { NOTHING } else { Err(Reject::Invalid(reason()).into()) };
    }
    if step.index.sessions.open.len() >= SESSIONS_MAX {
        let reason = format!("the cluster already has {SESSIONS_MAX} sessions; stop some mounts first");
        return Err(Reject::TooLarge(reason).into());
    }
    // The entries that retire generations for sessions reserve no ids, so they cannot create the directory.
    step.system_directory(SystemDirectory::Retired)?;
    let session = Session { user: step.caller.user.clone(), description: description.to_owned(), timeout_ms };
    step.txn.put(Family::State, session_key(id), &session);
    step.effects.push(Effect::SessionOpened(id));
    NOTHING
}

fn close(step: &mut Step<'_, '_>, id: SessionId) -> Outcome {
    let sessions = &step.index.sessions;
    let mut released = BTreeMap::new();
    for inode in sessions.locked_by(id) {
        let mut remaining = locks(step.read(), inode)?;
        released.insert(inode, InodeLocks(remaining.0.extract_if(.., |held| held.session == id).collect()));
        put_locks(step, inode, &remaining);
    }
    if sessions.open.contains_key(&id) {
        step.pass_locks_to_fences(id, released);
        step.txn.delete(Family::State, session_key(id));
        step.effects.push(Effect::SessionEnded(id));
    }
    NOTHING
}

fn lock(step: &mut Step<'_, '_>, session: SessionId, inode: InodeId, wanted: &Lock) -> Outcome {
    if inode >= step.counters.next_inode {
        // It could become another user's private file.
        return Err(Reject::LockDenied { user: step.caller.user.to_string() }.into());
    }
    check_enabled(step, &step.caller.user)?;
    check_lockable(step.read(), step.caller, inode)??;
    let new = HeldLock { session, lock: *wanted, user: step.caller.user.clone() };
    let is_fenced = step.index.sessions.fences.values().any(|fence| fence.conflict(inode, session, wanted).is_some());
    change_locks(step, session, inode, wanted.range, |locks| {
        // Any refused conversion of a `flock` drops the old lock.
        if is_fenced && wanted.owner.kind == LockKind::Flock {
            locks.release(session, wanted.owner, wanted.range);
        }
        !is_fenced && locks.acquire(new)
    })
}

fn unlock(step: &mut Step<'_, '_>, session: SessionId, inode: InodeId, owner: LockOwner, range: LockRange) -> Outcome {
    change_locks(step, session, inode, range, |locks| {
        locks.release(session, owner, range);
        locks.has_owner(session, owner)
    })
}

/// Applies a change to one session's locks on an inode. Returns `Done::Inode` if `change` returns true.
fn change_locks(
    step: &mut Step<'_, '_>,
    session: SessionId,
    inode: InodeId,
    range: LockRange,
    change: impl FnOnce(&mut InodeLocks) -> bool,
) -> Outcome {
    check_open(step, session)?;
    if range.first > range.last {
        return Err(Reject::Invalid(format!("the lock range from {} to {} is empty", range.first, range.last)).into());
    }
    let before = locks(step.read(), inode)?;
    let mut after = before.clone();
    let result = change(&mut after);
    let (sessions, added) = (&step.index.sessions, after.0.len().saturating_sub(before.0.len()));
    for (holder, count, limit) in [
        ("session", sessions.lock_count_of(session), SESSION_LOCKS_MAX),
        ("file", before.0.len(), INODE_LOCKS_MAX),
        ("cluster", sessions.lock_count, CLUSTER_LOCKS_MAX),
    ] {
        if added > 0 && count + added > limit {
            let reason = format!("the {holder} has reached its limit of {limit} locks; release some first");
            return Err(Reject::TooLarge(reason).into());
        }
    }
    if after != before {
        put_locks(step, inode, &after);
    }
    Ok(if result { Done::Inode(inode) } else { Done::Nothing })
}

fn put_locks(step: &mut Step<'_, '_>, inode: InodeId, locks: &InodeLocks) {
    if locks.0.is_empty() {
        step.txn.delete(Family::State, locks_key(inode));
    } else {
        step.txn.put(Family::State, locks_key(inode), locks);
    }
    step.effects.push(Effect::LocksChanged(inode));
}

fn fenced(step: &mut Step<'_, '_>, session: SessionId, op: &NativeOp) -> Outcome {
    if !is_past_seal(step, op)? {
        check_open(step, session)?;
    }
    let done = native::apply(step, op)?;
    if let NativeOp::Seal(container, _) = op
        && let Some(resolved) = step.locate_container(*container)?
        && let Some(draft) = &resolved.last().inode.extension().draft
        && let Some((intent, _)) = &draft.sealed
    {
        step.add_fence(*intent, session);
    }
    Ok(done)
}

/// Returns whether `op` commits a draft that was sealed or committed earlier. Its object may be in the store by now, so
/// it is too late to refuse it.
fn is_past_seal(step: &Step<'_, '_>, op: &NativeOp) -> Result<bool, OpError> {
    let NativeOp::Commit(container, _) = op else { return Ok(false) };
    let Some(resolved) = step.locate_container(*container)? else { return Ok(false) };
    Ok(resolved.last().inode.extension().draft.as_ref().is_none_or(|draft| draft.sealed.is_some()))
}

fn check_open(step: &Step<'_, '_>, session: SessionId) -> Result<(), Reject> {
    if step.index.sessions.open.contains_key(&session) { Ok(()) } else { Err(Reject::SessionEnded) }
}
