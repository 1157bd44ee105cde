//! Sets TTL rules and removes expired files.

use crate::clock::deletion_time;
use crate::entry::Remove;
use crate::op::{NOTHING, remove};
use crate::read::pins;
use crate::reject::Reject;
use crate::step::{Outcome, Step};
use crate::store::Family;
use crate::suspended::{self, is_ttl_suspended};
use crate::tree::DeleteScope;
use crate::ttl::{Ttl, TtlAction, TtlOp, TtlRule, effective_ttl, ttl_key};
use types::{ContainerId, GfsPath};

pub(crate) fn apply(step: &mut Step<'_, '_>, op: &TtlOp) -> Outcome {
    match op {
        TtlOp::Set { path, ttl } => set(step, path, *ttl),
        TtlOp::Remove { container } => remove_expired(step, *container),
        TtlOp::Forget { inodes } => {
            for inode in inodes {
                if step.locate(*inode)?.is_none() {
                    step.txn.delete(Family::State, ttl_key(*inode));
                    suspended::clear_marker(step, &ttl_key(*inode))?;
                }
            }
            NOTHING
        }
    }
}

fn set(step: &mut Step<'_, '_>, path: &GfsPath, ttl: Option<Ttl>) -> Outcome {
    let resolved = step.walk(path)?;
    let target = resolved.found(path)?;
    if step.caller.user != target.inode.owner {
        step.caller.check_superuser("change the TTL of another user's file or directory")?;
    }
    suspended::clear_marker(step, &ttl_key(target.inode.id))?;
    let Some(ttl) = ttl else {
        step.txn.delete(Family::State, ttl_key(target.inode.id));
        return NOTHING;
    };
    if ttl.action == TtlAction::Delete {
        resolved.check_writable()?;
    }
    if ttl.action != TtlAction::Free && !target.inode.is_directory() {
        step.check_removable(resolved.parent(), target)?;
    }
    step.txn.put(Family::State, ttl_key(target.inode.id), &TtlRule { ttl, owner: step.caller.clone() });
    NOTHING
}

/// Removes an expired file. Checks the conditions again, because the file or its rule may have changed since the
/// leader's scan.
fn remove_expired(step: &mut Step<'_, '_>, container: ContainerId) -> Outcome {
    super::user::check_enabled(step, &step.caller.user)?;
    let stale = || Reject::Stale(format!("{} is no longer expired", container.file()));
    let resolved = step.locate_container(container)?.ok_or_else(stale)?;
    let (top, TtlRule { ttl, owner }) = effective_ttl(step.read(), &resolved)?.ok_or_else(stale)?;
    if is_ttl_suspended(step.read(), resolved.spots[top.depth()].inode.id)? {
        return Err(stale().into());
    }
    let target = resolved.last();
    let now = match ttl.action {
        TtlAction::Delete => deletion_time(step.read(), step.counters, ttl.lifetime_ms)?,
        TtlAction::Free | TtlAction::DeleteOnlyGoosefs => step.wall,
    };
    let is_due =
        ttl.removes(step.read(), &target.inode)? && owner.user == step.caller.user && ttl.is_due(&target.inode, now);
    // Dropping only the metadata would let the name return with a new inode id, and without its locks.
    let would_lose_locks = ttl.action != TtlAction::Delete && step.is_locked(target.inode.id)?;
    if !is_due || would_lose_locks || pins(step.read())?.covers(step.read(), target.inode.id)? {
        return Err(stale().into());
    }
    // Only a recursive delete has a scope. The path is a file, so nothing else is affected.
    let op = Remove { path: target.path.clone(), recursive: true, goosefs_only: ttl.action != TtlAction::Delete };
    remove::apply(step, &op, DeleteScope::NotModifiedAfter(ttl.cutoff(now)))
}
