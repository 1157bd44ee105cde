//! Patches: generations that change their predecessor in place and keep its length. A mount merges its changes only
//! across an unbroken chain of them.

use super::begin;
use crate::access::Creation;
use crate::effect::Done;
use crate::entry::LEVEL_OPEN_FILES;
use crate::native::{BeginGeneration, Condition};
use crate::record::Inode;
use crate::reject::Reject;
use crate::step::{Outcome, Step};
use crate::walk::{OpError, ResolvedInode};
use types::ContainerId;

/// Creates a draft that continues the chain of the generation in its condition.
pub(super) fn begin(step: &mut Step<'_, '_>, op: &BeginGeneration) -> Outcome {
    if !matches!(op.condition, Condition::Generation(_)) {
        return Err(Reject::Invalid(format!("a change in place of {} must name its base", op.file.path)).into());
    }
    let done = begin::apply(step, op, Creation::default())?;
    let Done::Inode(draft) = done else { return Ok(done) };
    let draft = step.locate(draft)?.expect("the draft was created");
    let target = step.walk_unchecked(&op.file.path)?;
    continue_chain(step, draft.last(), &target.last().inode)?;
    Ok(done)
}

/// Creates a draft that edits the generation in its condition, but starts a new chain.
pub(super) fn begin_edit(step: &mut Step<'_, '_>, op: &BeginGeneration) -> Outcome {
    let done = begin(step, op)?;
    let Done::Inode(draft) = done else { return Ok(done) };
    let draft = step.locate(draft)?.expect("the draft was created");
    let origin = draft.last().inode.container;
    step.edit(draft.last(), |inode| inode.extend(|extension| extension.patch_origin = Some(origin)))?;
    Ok(done)
}

/// Marks `draft` as a patch of `base`. The commit drops the mark if their lengths differ.
pub(super) fn continue_chain(step: &mut Step<'_, '_>, draft: &ResolvedInode, base: &Inode) -> Result<(), OpError> {
    if step.counters.rules >= LEVEL_OPEN_FILES {
        let origin = base.extension().patch_origin.unwrap_or(base.container);
        step.edit(draft, |inode| inode.extend(|extension| extension.patch_origin = Some(origin)))?;
    }
    Ok(())
}

/// Returns the first generation of the chain that `draft` continues, if it replaces `old` with `length` bytes.
pub(super) fn origin_at_commit(draft: &Inode, old: &Inode, length: u64) -> Option<ContainerId> {
    draft.extension().patch_origin.filter(|_| old.file().is_some_and(|file| file.length == length))
}
