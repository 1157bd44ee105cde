//! Appends: generations that start with the content of the generation that they replace, their *base*.

use super::{OpenDraft, begin, patch};
use crate::access::Creation;
use crate::effect::Done;
use crate::native::{BeginGeneration, Condition};
use crate::record::Inode;
use crate::reject::Reject;
use crate::step::{Outcome, Step};
use crate::walk::{OpError, Resolved};

/// Creates a draft with the origin and the block size of its base.
pub(super) fn begin(step: &mut Step<'_, '_>, op: &BeginGeneration) -> Outcome {
    if !matches!(op.condition, Condition::Generation(_)) {
        return Err(Reject::Invalid(format!("an append to {} must name its base", op.file.path)).into());
    }
    let done = begin::apply(step, op, Creation::default())?;
    let Done::Inode(draft) = done else { return Ok(done) };
    let draft = step.locate(draft)?.expect("the draft was created");
    let target = step.walk_unchecked(&op.file.path)?;
    let base = &target.last().inode;
    let block_bytes = base.file().expect("the condition holds").block_bytes;
    step.edit_file(draft.last(), |file| file.block_bytes = block_bytes)?;
    step.edit(draft.last(), |inode| inode.extend(|extension| extension.origin = Some(base.origin())))?;
    // An append of no bytes, as after an `ftruncate` to the present length, is also a patch.
    patch::continue_chain(step, draft.last(), base)?;
    Ok(done)
}

/// Rejects an append that is shorter than its base, which is the file at `target`.
pub(super) fn check_length(open: &OpenDraft, target: &Resolved, length: u64) -> Result<(), Reject> {
    let base_bytes = target.last().inode.file().map_or(0, |base| base.length);
    if open.resolved().inode.extension().origin.is_none() || length >= base_bytes {
        return Ok(());
    }
    let path = &open.draft.placement.path;
    Err(Reject::Invalid(format!("an append cannot shorten {path} from {base_bytes} to {length} bytes")))
}

/// Records in the retired generation `old` where its content lives on, if `draft` is an append.
pub(super) fn mark_extended(step: &mut Step<'_, '_>, old: &Inode, draft: &Inode) -> Result<(), OpError> {
    if draft.extension().origin.is_some()
        && let Some(retired) = step.locate_container(old.container)?
    {
        step.edit(retired.last(), |inode| inode.extend(|extension| extension.extended_in = Some(old.id)))?;
    }
    Ok(())
}
