//! Publishes a draft at its path. A draft that is uploaded is sealed first.

use super::{OpenDraft, append, check_target, hidden_name, patch};
use crate::access::Requested;
use crate::effect::{Done, Effect};
use crate::entry::CompleteFile;
use crate::extension::Retired;
use crate::key::{container_key, inode_key};
use crate::native::{Completion, Placement};
use crate::op::create_file::PARENT_MODE;
use crate::op::{complete_file, set_xattr};
use crate::record::{Inode, IntentKind};
use crate::reject::Reject;
use crate::retention::{RETIRED_MAX, Readers};
use crate::step::{Outcome, Removal, Step};
use crate::store::Family;
use crate::system::SystemDirectory;
use crate::walk::{OpError, Resolved, ResolvedInode};
use std::collections::BTreeMap;
use types::{ContainerId, InodeId, Mode};

pub(super) fn seal(step: &mut Step<'_, '_>, container: ContainerId, completion: &Completion) -> Outcome {
    let open = OpenDraft::find(step, container)?.ok_or_else(|| expired(container))?;
    if open.draft.sealed.is_some() {
        return Ok(Done::Nothing);
    }
    let target = prepare_target(step, &open, completion)?;
    if target.is_hidden() {
        return Err(Reject::Refused("staged files exist only in the cache".to_owned()).into());
    }
    // The object may appear even if its report is lost.
    step.presume_persisted(&target, open.draft.placement.path.depth())?;
    let OpenDraft { hidden, mut draft } = open;
    let Placement { path, mount, key } = draft.placement.clone();
    // The key is reserved only now, so a slow writer blocks neither its path nor the renames of its parents.
    let intent = step.open_intent(mount, IntentKind::Publish { path, key, container }, false);
    draft.sealed = Some((intent, completion.clone()));
    step.edit(hidden.last(), |inode| inode.extend(|extension| extension.draft = Some(Box::new(draft))))?;
    Ok(Done::Nothing)
}

pub(super) fn apply(step: &mut Step<'_, '_>, container: ContainerId, completion: &Completion) -> Outcome {
    let Some(open) = OpenDraft::find(step, container)? else {
        // The draft is gone. If its container still exists, recovery has already committed the draft.
        return step.locate_container(container)?.map(|_| Done::Nothing).ok_or_else(|| expired(container));
    };
    if open.draft.sealed.is_some() {
        return publish_sealed(step, &open);
    }
    let target = prepare_target(step, &open, completion)?;
    let path = &open.draft.placement.path;
    // This draft is only in the cache. An object of the target would reappear if the cached generation were lost.
    if let Ok(old) = target.found(path)
        && (old.inode.is_in_store() || step.has_uncertain_persist(old)?)
    {
        return Err(Reject::ConditionFailed(path.clone()).into());
    }
    publish(step, &open, &target, completion)
}

/// Publishes an uploaded draft. Its intent has kept the path unchanged since the checks of [`seal`].
pub(super) fn publish_sealed(step: &mut Step<'_, '_>, open: &OpenDraft) -> Outcome {
    let sealed = open.draft.sealed.as_ref().filter(|_| open.is_uploaded());
    let Some((intent, completion)) =
        sealed.and_then(|(id, completion)| Some((step.index.intents.get(id)?, completion)))
    else {
        return Err(expired(open.resolved().inode.container));
    };
    let target = step.walk_unchecked(&open.draft.placement.path)?;
    let published = publish(step, open, &target, completion)?;
    step.effects.push(Effect::DecidedIntent(intent.id, Ok(published.clone())));
    step.drop_intent(intent, None)?;
    Ok(published)
}

fn expired(container: ContainerId) -> OpError {
    Reject::write_expired(container.file()).into()
}

/// Runs all checks of a commit, and creates the missing parents.
fn prepare_target(step: &mut Step<'_, '_>, open: &OpenDraft, completion: &Completion) -> Result<Resolved, OpError> {
    let Placement { path, mount, key } = &open.draft.placement;
    let target = check_target(step, path, open.draft.condition, open.draft.recursive)?;
    if target.mount.id != *mount || target.missing_key() != *key {
        return Err(
            Reject::WriteExpired(format!("the namespace of {path} changed during the write; write it again")).into()
        );
    }
    step.check_granted(*mount, key, path)?;
    append::check_length(open, &target, completion.length)?;
    let draft = &open.resolved().inode;
    complete_file::check_blocks(draft.container, draft.file().expect("a draft is a file"), completion.length, path)?;
    // This only checks the attributes, because a draft cannot be refused once it is sealed.
    merged_xattrs(target.found(path).map_or(draft, |old| &old.inode), &open.draft.placement, completion)?;

    let [parents @ .., _] = &target.missing[..] else { return Ok(target) };
    let nearest = step.returning(&target, parents)?.access.unwrap_or_else(|| target.last().inode.access());
    // If the draft took the group of its nearest directory, so do the directories in between.
    let requested = Requested::parent(PARENT_MODE, draft.group == nearest.group);
    for parent in step.create_parents(&target, parents, requested)? {
        step.edit(&parent, |inode| inode.extend(|extension| extension.implicit = true))?;
    }
    if parents.is_empty() { Ok(target) } else { step.walk_unchecked(path) }
}

fn merged_xattrs(
    inode: &Inode,
    placement: &Placement,
    completion: &Completion,
) -> Result<BTreeMap<String, Vec<u8>>, Reject> {
    let mut inode = inode.clone();
    for (name, value) in &completion.xattrs {
        set_xattr::change(&mut inode, &placement.path, name, value.as_ref())?;
    }
    Ok(inode.xattrs)
}

/// Moves the incomplete draft to its path, and completes it there.
fn publish(step: &mut Step<'_, '_>, open: &OpenDraft, target: &Resolved, completion: &Completion) -> Outcome {
    let draft = open.resolved();
    let placement = &open.draft.placement;
    match &target.missing[..] {
        [] => replace_content(step, open, target.last(), completion.length)?,
        [name] => step.move_edge(draft, open.hidden.parent(), target.last(), name, |inode| {
            inode.extend(|extension| extension.draft = None);
        })?,
        _ => return Err(Reject::NotFound(placement.path.clone()).into()),
    }
    let resolved = step.walk_unchecked(&placement.path)?;
    let complete_op = CompleteFile {
        path: placement.path.clone(),
        file: None,
        length: completion.length,
        checksum: completion.checksum,
        locations: completion.locations.clone(),
        persist_after_ms: completion.persist_after_ms,
        force_persisted: false,
    };
    // Attributes set since the seal may leave no space for the draft's. The object is already in the store, so the
    // commit proceeds with the existing attributes.
    let xattrs = merged_xattrs(&resolved.last().inode, placement, completion).ok();
    let published = complete_file::complete(step, &resolved, &complete_op)?;
    let now = step.wall;
    let key_time = (completion.modified.is_some() && step.has_key_times()).then_some(now);
    step.edit(resolved.last(), |inode| {
        inode.modified = completion.modified.unwrap_or(inode.modified);
        inode.extend(|extension| {
            extension.etag = completion.etag.clone();
            extension.changed = completion.modified.map(|_| now);
            extension.key_time = key_time;
        });
        if let Some(xattrs) = xattrs {
            inode.xattrs = xattrs;
        }
        inode.drop_uploaded_tags();
    })?;
    if crate::read::pins(step.read())?.covers(step.read(), resolved.last().inode.id)? {
        step.effects.push(Effect::Repinned(draft.inode.container));
    }
    // After a failure, the writer asks for this outcome before it sends the data again.
    step.record_commit(draft.inode.container);
    Ok(published)
}

/// Gives the draft's container to the existing inode, which keeps its id and attributes.
fn replace_content(step: &mut Step<'_, '_>, open: &OpenDraft, old: &ResolvedInode, length: u64) -> Result<(), OpError> {
    let draft = open.resolved();
    step.txn.delete(Family::Edges, draft.edge_key());
    step.txn.delete(Family::Inodes, inode_key(draft.inode.id));
    step.update_parent_on_removal(open.hidden.parent(), draft, Removal::Everywhere)?;
    step.set_container_owner(draft.inode.container, old.inode.id);
    step.edit(old, |inode| {
        if draft.inode.owner != inode.owner {
            // Keeps only the setuid and setgid bits that the draft kept.
            inode.mode = Mode::new(inode.mode.bits() & (draft.inode.mode.bits() | 0o1777));
        }
        inode.container = draft.inode.container;
        inode.node = draft.inode.node.clone();
        inode.extend(|extension| {
            extension.headers.clone_from(&draft.inode.extension().headers);
            extension.origin = draft.inode.extension().origin;
            extension.patch_origin = patch::origin_at_commit(&draft.inode, &old.inode, length);
            extension.claimant = None;
            // The new object may belong to the worker's account.
            extension.follows_store = false;
        });
    })?;
    // Open files may still read the old generation.
    if !step.retain(&old.inode, step.former_place(old)?.as_ref(), Readers::All)? {
        retire(step, &old.inode, draft.inode.id, &open.draft.placement)?;
    }
    append::mark_extended(step, &old.inode, &draft.inode)
}

/// Keeps a replaced generation for its readers under the inode id `id`, if its blocks are evictable. Frees it
/// otherwise.
fn retire(step: &mut Step<'_, '_>, old: &Inode, id: InodeId, placement: &Placement) -> Result<(), OpError> {
    let file = old.file().expect("only files have generations");
    let retired = step.system_directory(SystemDirectory::Retired)?;
    let is_full = retired.inode.directory().is_some_and(|retired| retired.children >= RETIRED_MAX);
    if is_full || file.length == 0 || !old.is_in_store() {
        step.txn.delete(Family::Containers, container_key(old.container));
        return Ok(step.free_content(old.container, file)?);
    }
    let mut inode = Inode { id, xattrs: BTreeMap::new(), extension: None, ..old.clone() };
    inode.set_access(old.access());
    inode.extend(|extension| extension.retired = Some(Retired { placement: placement.clone(), since: step.age }));
    inode.extend(|extension| extension.origin = old.extension().origin);
    step.link(&retired, &hidden_name(old.container), inode);
    step.effects.push(Effect::Evictable(old.container));
    Ok(step.edit_directory(&retired, |retired| retired.add_entries(1, false))?)
}
