//! Ends drafts that their writers do not commit, and frees retired generations. Never changes the under store.

use super::{OpenDraft, commit};
use crate::effect::{Done, Effect};
use crate::entry::{LEVEL_PREFIX_RIGHTS, UfsEntry};
use crate::key::intent_key;
use crate::native::Condition;
use crate::op::{close_intent, sync};
use crate::record::{Inode, Intent, IntentKind};
use crate::reject::Reject;
use crate::step::{Outcome, Removal, Step};
use crate::store::Family;
use crate::walk::OpError;
use types::{Attempt, ContainerId, Fingerprint, IntentId, Right};

pub(super) fn apply(step: &mut Step<'_, '_>, container: ContainerId) -> Outcome {
    let Some(open) = OpenDraft::find(step, container)? else { return Ok(Done::Nothing) };
    let Some(intent) = reservation(step, &open.resolved().inode) else { return discard(step, &[container]) };
    if intent.attempt == Attempt(0) {
        // Starting an attempt fences the upload. The leader settles the key once no request can still reach the store.
        step.txn.put(Family::Intents, intent_key(intent.id), &Intent { attempt: Attempt(1), ..intent.clone() });
        step.effects.push(Effect::OpenedIntent(intent.id));
    }
    Ok(Done::Pending(intent.id))
}

/// Commits the draft if its upload was reported. Otherwise the object at its key counts as another program's.
pub(super) fn settle(step: &mut Step<'_, '_>, id: IntentId, found: Option<&UfsEntry>) -> Outcome {
    settle_with(step, id, found, false)
}

/// With `is_committed`, the object replaces a file that exists only in the cache.
fn settle_with(step: &mut Step<'_, '_>, id: IntentId, found: Option<&UfsEntry>, is_committed: bool) -> Outcome {
    let intent = close_intent::find(step, id)?;
    let IntentKind::Publish { path, container, .. } = &intent.kind else {
        return Err(Reject::Invalid(format!("{id} does not belong to a draft")).into());
    };
    let target = step.walk_unchecked(path)?;
    let draft = OpenDraft::find(step, *container)?;
    match &draft {
        Some(open) if open.is_uploaded() && target.missing.len() <= 1 => return commit::publish_sealed(step, open),
        Some(open) => step.unlink(open.hidden.parent(), open.resolved(), Removal::Everywhere)?,
        None => {}
    }
    if let Some(name) = target.missing.first() {
        // Loads skipped the reserved name.
        step.record_removal(target.last(), name, Removal::MetadataOnly)?;
        // The object may have the draft's content, so it must not get more readers than the draft.
        if step.counters.rules >= LEVEL_PREFIX_RIGHTS
            && target.missing.len() == 1
            && found.is_some_and(|found| !found.directory)
            && let Some(open) = &draft
            && (is_committed || !open.resolved().inode.access().is_public(Right::READ))
        {
            step.remember_copy(id, &target.last().inode, name, &open.resolved().inode)?;
        }
    } else if let Some(file) = target.last().inode.file()
        && let Some(found) = found
    {
        if (file.length == 0 || is_committed) && !target.last().inode.is_in_store() && !found.directory {
            // Neither an empty placeholder nor the draft's predecessor may hide the object.
            step.cancel_persist(target.last().inode.container)?;
            sync::begin_generation(step, &target, found)?;
        } else {
            sync::sync_file(step, &target, file, Some(found))?;
        }
    }
    step.effects.push(Effect::DecidedIntent(id, Ok(Done::Nothing)));
    step.drop_intent(&intent, None)?;
    Ok(Done::Nothing)
}

/// Like [`settle`], but a conditional draft counts as committed if a new object of its length has appeared, so that its
/// writer does not repeat an append. The object is still loaded like another program's, because nothing proves that it
/// has the draft's content. If it does not, the result is that of a commit followed by an overwrite.
pub(super) fn settle_in_doubt(step: &mut Step<'_, '_>, id: IntentId, found: &UfsEntry) -> Outcome {
    if let IntentKind::Publish { container, .. } = close_intent::find(step, id)?.kind
        && let Some(open) = OpenDraft::find(step, container)?
        && !open.is_uploaded()
        && open.draft.condition != Condition::Any
        && found.fingerprint.is_some()
        && found.fingerprint != open.draft.replaces
        && found.fingerprint != current_fingerprint(step, &open)?
        && open.draft.sealed.is_some_and(|(_, completion)| completion.length == found.length)
    {
        step.record_commit(container);
        return settle_with(step, id, Some(found), true);
    }
    settle(step, id, Some(found))
}

/// The file that the draft replaces may have been persisted since the draft began.
fn current_fingerprint(step: &Step<'_, '_>, open: &OpenDraft) -> Result<Option<Fingerprint>, OpError> {
    let path = &open.draft.placement.path;
    let target = step.walk_unchecked(path)?;
    Ok(target.found(path).ok().and_then(|old| old.inode.file()?.fingerprint.clone()))
}

pub(super) fn discard(step: &mut Step<'_, '_>, containers: &[ContainerId]) -> Outcome {
    for container in containers {
        if let Some(hidden) = step.locate_container(*container)?
            && hidden.last().inode.extension().placement().is_some()
            && reservation(step, &hidden.last().inode).is_none()
        {
            step.unlink(hidden.parent(), hidden.last(), Removal::Everywhere)?;
        }
    }
    Ok(Done::Nothing)
}

/// Returns the open intent of a sealed draft.
fn reservation<'s>(step: &Step<'s, '_>, inode: &Inode) -> Option<&'s Intent> {
    step.index.intents.get(&inode.extension().draft.as_ref()?.sealed.as_ref()?.0)
}
