//! Repairs of audit findings. Each finding is checked again first, because it may be stale.
//!
//! A repair never drops unpersisted data. Orphans move to `/lost+found-inode-N`. See
//! design/namespace.md.

use super::fault::{Fault, Place};
use super::lookup::{
    Counts, RecordLookup, awaits_persist, count_entries, count_tombstones, edge_at, find_inode, has_entries,
    is_attached_to_root, is_decidable, is_lowest_of_loop, is_only_cached, is_open_since, owner_of, place_of_mount,
    recorded_place,
};
use crate::effect::{Done, Effect};
use crate::key::{
    ROOT, container_key, edge_range, incomplete_key, inode_key, intent_key, mount_key, operation_age_key,
    operation_key, place_key,
};
use crate::record::{Directory, Inode, Intent, Load, MAX_TOMBSTONES, Mount, Node, OperationRecord, Parent, Persist};
use crate::reject::Reject;
use crate::step::{Outcome, Step};
use crate::store::{Family, Read, StoreError};
use crate::walk::OpError;
use types::{AgeMs, ContainerId, InodeId, IntentId, Mode, MountId, Name, OperationId};

/// The maximum number of entries that a repair counts itself. For a larger directory, the repair uses the audit's count
/// if no entry was added or removed since.
pub(crate) const MAX_RECOUNT_ENTRIES: usize = 10_000;
/// The mode of a directory that a repair creates. Its owner decides whether to grant access to others.
const RECOVERED_MODE: Mode = Mode::new(0o700);
const MOUNT_MODE: Mode = Mode::new(0o755);

/// Returns the name in `/` for an inode that has lost its place in the tree.
pub(crate) fn lost_and_found(inode: InodeId) -> Name {
    Name::new(&format!("lost+found-{inode}")).expect("digits and letters form a valid name")
}

/// Returns the rejection for a fault that has since disappeared or turned into a different fault.
fn stale(fault: &Fault) -> OpError {
    Reject::Stale(format!("the finding no longer applies: {fault}")).into()
}

fn refused(fault: &Fault) -> OpError {
    Reject::Refused(format!("{fault}: {}", fault.advice())).into()
}

/// Returns the record, or rejects the repair as stale if the record is missing or unreadable.
fn require_present<R>(lookup: RecordLookup<R>, fault: &Fault) -> Result<R, OpError> {
    match lookup {
        RecordLookup::Present(record) => Ok(record),
        RecordLookup::Absent | RecordLookup::Unreadable => Err(stale(fault)),
    }
}

/// Rejects the repair as stale unless `condition` is true.
fn require(condition: bool, fault: &Fault) -> Result<(), OpError> {
    if condition { Ok(()) } else { Err(stale(fault)) }
}

/// Repairs `fault`. Returns `Reject::Stale` if it no longer applies, and `Reject::Refused` if the correct state cannot
/// be derived from the records. Ids: 1.
pub(crate) fn repair(step: &mut Step<'_, '_>, fault: &Fault) -> Outcome {
    if !fault.is_repairable() {
        return Err(refused(fault));
    }
    match fault {
        Fault::PlaceMissing { inode, place } | Fault::PlaceWrong { inode, place } => {
            set_place(step, fault, *inode, place)
        }
        Fault::TwoEdges { inode, place } => separate_edges(step, fault, *inode, place),
        Fault::PlaceWithoutEdge { inode } => drop_place(step, fault, *inode),
        Fault::ContainerMissing { place, .. } => set_owner(step, fault, place),
        Fault::ContainerShared { place, .. } => renew_container(step, fault, place),
        Fault::ContainerWithoutInode { container } => drop_container(step, fault, *container),
        Fault::Miscounted { directory, says, counted, removed_at } => {
            let before = Counts { children: *says, removed_at: *removed_at };
            set_count(step, fault, *directory, before, *counted)
        }
        Fault::Orphans { directory } => adopt_orphans(step, fault, *directory),
        Fault::Loop { directory } => break_loop(step, fault, *directory),
        Fault::IncompleteMissing { place } => index_incomplete(step, fault, place),
        Fault::IncompleteStale { opened, container } => drop_incomplete(step, fault, *opened, *container),
        Fault::PersistMissing { place } => reschedule_persist(step, fault, place),
        Fault::PersistStale { container } => drop_persist(step, fault, *container),
        Fault::DetachedAttached { directory } | Fault::DetachedEmpty { directory } => {
            drop_detached(step, fault, *directory)
        }
        Fault::OutcomeUnindexed { operation } => index_outcome(step, fault, *operation),
        Fault::IndexStale { age, operation } => drop_index(step, fault, *age, *operation),
        Fault::OutcomeUndecided { operation } => forget_outcome(step, fault, *operation),
        Fault::LoadMiscounted { directory } | Fault::LoadOfNothing { directory } => end_load(step, fault, *directory),
        Fault::RemovalsWithoutLoad { directory } => drop_removals(step, fault, *directory),
        Fault::NotMarked { place } => mark_parent_persisted(step, fault, place),
        Fault::MountWithoutDirectory { mount, .. } => make_mount_root(step, fault, *mount),
        Fault::IntentOfNoMount { intent } => drop_intent(step, fault, *intent),
        Fault::IdsBehind { inode, container } => raise_ids(step, fault, *inode, *container),
        Fault::Unreadable { .. }
        | Fault::RootMissing
        | Fault::BelowFile { .. }
        | Fault::KeyWithoutMove { .. }
        | Fault::MoveWithoutKey { .. }
        | Fault::RootOfNoMount { .. }
        | Fault::Misplaced { .. } => Err(refused(fault)),
    }
}

const DONE: Outcome = Ok(Done::Nothing);

// ---- edges, places, containers

fn put_edge(step: &mut Step<'_, '_>, place: &Place, inode: &Inode) {
    step.txn.put(Family::Edges, place_key(place.parent, place.name.as_ref()), inode);
}

fn put_place(step: &mut Step<'_, '_>, inode: InodeId, place: &Place) {
    if let Some(name) = &place.name {
        let record = Parent { parent: place.parent, name: name.clone() };
        step.txn.put(Family::Inodes, inode_key(inode), &record);
    }
}

/// Applies `change` to a directory. Does nothing if the directory is missing or unreadable.
fn update_directory(
    step: &mut Step<'_, '_>,
    directory: InodeId,
    change: impl FnOnce(&mut Directory),
) -> Result<(), StoreError> {
    if let RecordLookup::Present((place, mut inode)) = find_inode(step.txn, directory)?
        && let Node::Directory(directory) = &mut inode.node
    {
        change(directory);
        put_edge(step, &place, &inode);
    }
    Ok(())
}

fn count_added_entry(step: &mut Step<'_, '_>, directory: InodeId) -> Result<(), StoreError> {
    update_directory(step, directory, |directory| directory.children = directory.children.saturating_add(1))
}

/// Decrements a directory's entry count, and advances `removed_at` to invalidate earlier counts.
fn count_removed_entry(step: &mut Step<'_, '_>, directory: InodeId) -> Result<(), StoreError> {
    let log_index = step.log_index;
    update_directory(step, directory, |directory| {
        directory.children = directory.children.saturating_sub(1);
        directory.removed_at = log_index;
    })
}

fn set_place(step: &mut Step<'_, '_>, fault: &Fault, inode: InodeId, place: &Place) -> Outcome {
    let occupant = require_present(edge_at(step.txn, place)?, fault)?;
    require(occupant.id == inode && inode != ROOT && place.name.is_some(), fault)?;
    // If the inode also has an edge at its recorded place, the location record is correct.
    require(!matches!(find_inode(step.txn, inode)?, RecordLookup::Present(_)), fault)?;

    put_place(step, inode, place);
    Ok(Done::Inode(inode))
}

/// Repairs an inode that has two edges. Removes the edge at `place` if both have the same container, and otherwise
/// gives it a new inode id.
fn separate_edges(step: &mut Step<'_, '_>, fault: &Fault, inode: InodeId, place: &Place) -> Outcome {
    let occupant = require_present(edge_at(step.txn, place)?, fault)?;
    let (other_place, other) = require_present(find_inode(step.txn, inode)?, fault)?;
    require(occupant.id == inode && other_place != *place, fault)?;

    if occupant.container == other.container {
        step.txn.delete(Family::Edges, place_key(place.parent, place.name.as_ref()));
        count_removed_entry(step, place.parent)?;
        return Ok(Done::Inode(inode));
    }
    let (id, _) = step.take_ids()?;
    let (log_index, container) = (step.log_index, occupant.container);
    let mut separated = Inode { id, changed: log_index, ..occupant };
    if let Node::Directory(directory) = &mut separated.node {
        // The children of the old id stay with the other edge.
        directory.children = 0;
        directory.loaded = false;
    }
    put_edge(step, place, &separated);
    put_place(step, id, place);
    step.set_container_owner(container, id);
    Ok(Done::Inode(id))
}

fn drop_place(step: &mut Step<'_, '_>, fault: &Fault, inode: InodeId) -> Outcome {
    if inode != ROOT {
        require(matches!(recorded_place(step.txn, inode)?, RecordLookup::Present(_)), fault)?;
        require(matches!(find_inode(step.txn, inode)?, RecordLookup::Absent), fault)?;
    }
    step.txn.delete(Family::Inodes, inode_key(inode));
    DONE
}

fn set_owner(step: &mut Step<'_, '_>, fault: &Fault, place: &Place) -> Outcome {
    let occupant = require_present(edge_at(step.txn, place)?, fault)?;
    let is_free = match owner_of(step.txn, occupant.container)? {
        RecordLookup::Present(owner) if owner == occupant.id => false,
        RecordLookup::Present(owner) => match find_inode(step.txn, owner)? {
            RecordLookup::Present((_, other)) => other.container != occupant.container,
            RecordLookup::Absent => true,
            RecordLookup::Unreadable => false,
        },
        RecordLookup::Absent => true,
        RecordLookup::Unreadable => false,
    };
    require(is_free, fault)?;

    step.set_container_owner(occupant.container, occupant.id);
    Ok(Done::Inode(occupant.id))
}

fn renew_container(step: &mut Step<'_, '_>, fault: &Fault, place: &Place) -> Outcome {
    let mut occupant = require_present(edge_at(step.txn, place)?, fault)?;
    let owner = require_present(owner_of(step.txn, occupant.container)?, fault)?;
    let (_, other) = require_present(find_inode(step.txn, owner)?, fault)?;
    require(owner != occupant.id && other.container == occupant.container, fault)?;
    if is_only_cached(&occupant) {
        return Err(refused(fault));
    }

    let (_, container) = step.take_ids()?;
    occupant.container = container;
    occupant.changed = step.log_index;
    put_edge(step, place, &occupant);
    step.set_container_owner(container, occupant.id);
    Ok(Done::Inode(occupant.id))
}

fn drop_container(step: &mut Step<'_, '_>, fault: &Fault, container: ContainerId) -> Outcome {
    let owner = require_present(owner_of(step.txn, container)?, fault)?;
    let is_owned = match find_inode(step.txn, owner)? {
        RecordLookup::Present((_, inode)) => inode.container == container,
        RecordLookup::Absent => false,
        RecordLookup::Unreadable => true,
    };
    require(!is_owned, fault)?;

    step.txn.delete(Family::Containers, container_key(container));
    step.effects.push(Effect::FreeContainer(container));
    DONE
}

// ---- directories

fn set_count(step: &mut Step<'_, '_>, fault: &Fault, directory: InodeId, before: Counts, counted: u64) -> Outcome {
    let (place, mut inode) = require_present(find_inode(step.txn, directory)?, fault)?;
    let Node::Directory(record) = &mut inode.node else { return Err(stale(fault)) };
    let recounted = count_entries(step.txn, directory, MAX_RECOUNT_ENTRIES + 1)?;
    let is_small = recounted <= u64::try_from(MAX_RECOUNT_ENTRIES).expect("the constant fits in u64");
    let counted = if is_small { recounted } else { counted };
    require(record.children != counted && (is_small || Counts::from(&*record) == before), fault)?;

    record.children = counted;
    put_edge(step, &place, &inode);
    Ok(Done::Inode(directory))
}

/// Builds the inode of a new directory in `/`, with the owner and group of `/`.
fn new_directory(
    step: &Step<'_, '_>,
    root: &Inode,
    id: InodeId,
    container: ContainerId,
    directory: Directory,
) -> Inode {
    let mode = if directory.mount.is_some() { MOUNT_MODE } else { RECOVERED_MODE };
    step.build_inode((id, container), (&root.owner, &root.group), mode, Node::Directory(directory))
}

/// Recreates the missing parent of orphaned entries in `/`, under the inode id that their edges refer to.
fn adopt_orphans(step: &mut Step<'_, '_>, fault: &Fault, directory: InodeId) -> Outcome {
    let is_missing = matches!(find_inode(step.txn, directory)?, RecordLookup::Absent)
        && step.read().get(Family::Detached, &inode_key(directory))?.is_none()
        && has_entries(step.txn, directory)?;
    require(is_missing, fault)?;
    let (_, root) = require_present(find_inode(step.txn, ROOT)?, fault)?;
    let place = vacant_lost_and_found_place(step, directory)?;

    let (_, container) = step.take_ids()?;
    let children = count_entries(step.txn, directory, MAX_RECOUNT_ENTRIES)?;
    // Some of its entries may be in an under store.
    let node = Directory { children, persisted: true, removed_at: step.log_index, ..Directory::default() };
    let created = new_directory(step, &root, directory, container, node);
    put_edge(step, &place, &created);
    put_place(step, directory, &place);
    step.set_container_owner(container, directory);
    count_added_entry(step, ROOT)?;
    Ok(Done::Inode(directory))
}

fn vacant_lost_and_found_place(step: &Step<'_, '_>, inode: InodeId) -> Result<Place, OpError> {
    let name = lost_and_found(inode);
    let place = Place { parent: ROOT, name: Some(name.clone()) };
    match edge_at(step.txn, &place)? {
        RecordLookup::Absent => Ok(place),
        RecordLookup::Present(_) | RecordLookup::Unreadable => {
            Err(Reject::Refused(format!("/{name} already exists; rename it and try again")).into())
        }
    }
}

fn break_loop(step: &mut Step<'_, '_>, fault: &Fault, directory: InodeId) -> Outcome {
    require(is_lowest_of_loop(step.txn, directory)?, fault)?;
    let (from, mut inode) = require_present(find_inode(step.txn, directory)?, fault)?;
    let to = vacant_lost_and_found_place(step, directory)?;

    step.txn.delete(Family::Edges, place_key(from.parent, from.name.as_ref()));
    inode.changed = step.log_index;
    inode.store_key = None;
    put_edge(step, &to, &inode);
    put_place(step, directory, &to);
    // The directory may have been its own parent.
    count_removed_entry(step, from.parent)?;
    count_added_entry(step, ROOT)?;
    Ok(Done::Inode(directory))
}

fn mark_parent_persisted(step: &mut Step<'_, '_>, fault: &Fault, place: &Place) -> Outcome {
    let occupant = require_present(edge_at(step.txn, place)?, fault)?;
    require(is_attached_to_root(step.txn, place.parent)?, fault)?;
    let Some(parent) = step.locate(place.parent)? else { return Err(stale(fault)) };
    let is_marked = parent.last().inode.directory().is_none_or(|directory| directory.persisted);
    require(occupant.is_in_store() && !is_marked, fault)?;

    step.mark_persisted(&parent.spots)?;
    Ok(Done::Inode(parent.last().inode.id))
}

fn make_mount_root(step: &mut Step<'_, '_>, fault: &Fault, mount: MountId) -> Outcome {
    let Some(mount) = step.index.mounts.get(&mount).cloned() else { return Err(stale(fault)) };
    let place = place_of_mount(&mount);
    require(place.parent == ROOT && matches!(edge_at(step.txn, &place)?, RecordLookup::Absent), fault)?;
    let (_, root) = require_present(find_inode(step.txn, ROOT)?, fault)?;

    let (id, container) = step.take_ids()?;
    let node = Directory { persisted: true, removed_at: step.log_index, mount: Some(mount.id), ..Directory::default() };
    let created = new_directory(step, &root, id, container, node);
    put_edge(step, &place, &created);
    put_place(step, id, &place);
    step.set_container_owner(container, id);
    count_added_entry(step, ROOT)?;
    step.effects.push(Effect::MountsChanged);
    Ok(Done::Inode(id))
}

// ---- incomplete and unpersisted files

fn index_incomplete(step: &mut Step<'_, '_>, fault: &Fault, place: &Place) -> Outcome {
    let occupant = require_present(edge_at(step.txn, place)?, fault)?;
    let Some(file) = occupant.file().filter(|file| !file.complete) else { return Err(stale(fault)) };
    let key = incomplete_key(file.opened, occupant.container);
    require(step.read().get(Family::Incomplete, &key)?.is_none(), fault)?;

    step.txn.put_raw(Family::Incomplete, key, &[]);
    Ok(Done::Inode(occupant.id))
}

/// Returns the inode that owns a container, or `None` if there is none. Rejects the repair as stale if a record is
/// unreadable.
fn find_owner(step: &Step<'_, '_>, fault: &Fault, container: ContainerId) -> Result<Option<Inode>, OpError> {
    match owner_of(step.txn, container)? {
        RecordLookup::Present(owner) => match find_inode(step.txn, owner)? {
            RecordLookup::Present((_, inode)) => Ok(Some(inode).filter(|inode| inode.container == container)),
            RecordLookup::Absent => Ok(None),
            RecordLookup::Unreadable => Err(stale(fault)),
        },
        RecordLookup::Absent => Ok(None),
        RecordLookup::Unreadable => Err(stale(fault)),
    }
}

fn drop_incomplete(step: &mut Step<'_, '_>, fault: &Fault, opened: AgeMs, container: ContainerId) -> Outcome {
    let key = incomplete_key(opened, container);
    require(step.read().get(Family::Incomplete, &key)?.is_some(), fault)?;
    require(!find_owner(step, fault, container)?.is_some_and(|inode| is_open_since(&inode, opened)), fault)?;

    step.txn.delete(Family::Incomplete, key);
    DONE
}

fn reschedule_persist(step: &mut Step<'_, '_>, fault: &Fault, place: &Place) -> Outcome {
    let occupant = require_present(edge_at(step.txn, place)?, fault)?;
    let is_missing = step.read().get(Family::Persists, &container_key(occupant.container))?.is_none();
    require(awaits_persist(&occupant) && is_missing, fault)?;

    step.schedule_persist(occupant.container, occupant.id, 0);
    Ok(Done::Inode(occupant.id))
}

fn drop_persist(step: &mut Step<'_, '_>, fault: &Fault, container: ContainerId) -> Outcome {
    let persist =
        require_present(RecordLookup::<Persist>::fetch(step.txn, Family::Persists, container_key(container))?, fault)?;
    let file = find_owner(step, fault, container)?;
    require(!file.is_some_and(|inode| awaits_persist(&inode) && persist.inode == inode.id), fault)?;

    step.txn.delete(Family::Persists, container_key(container));
    step.effects.push(Effect::CancelPersist(container));
    DONE
}

// ---- work in progress

fn drop_detached(step: &mut Step<'_, '_>, fault: &Fault, directory: InodeId) -> Outcome {
    require(step.read().get(Family::Detached, &inode_key(directory))?.is_some(), fault)?;
    let is_attached = matches!(find_inode(step.txn, directory)?, RecordLookup::Present(_));
    require(is_attached || !has_entries(step.txn, directory)?, fault)?;

    step.txn.delete(Family::Detached, inode_key(directory));
    DONE
}

fn find_outcome(step: &Step<'_, '_>, operation: OperationId) -> Result<RecordLookup<OperationRecord>, StoreError> {
    match step.index.outcome_key(step.txn, operation)? {
        Some(key) => RecordLookup::fetch(step.txn, Family::Operations, key),
        None => Ok(RecordLookup::Absent),
    }
}

fn index_outcome(step: &mut Step<'_, '_>, fault: &Fault, operation: OperationId) -> Outcome {
    let record: OperationRecord =
        require_present(RecordLookup::fetch(step.txn, Family::Operations, operation_key(operation))?, fault)?;
    let key = operation_age_key(record.age, operation);
    require(step.read().get(Family::Operations, &key)?.is_none(), fault)?;

    step.txn.put_raw(Family::Operations, key, &[]);
    DONE
}

fn drop_index(step: &mut Step<'_, '_>, fault: &Fault, age: AgeMs, operation: OperationId) -> Outcome {
    let lookup = RecordLookup::<OperationRecord>::fetch(step.txn, Family::Operations, operation_key(operation))?;
    let is_valid = match lookup {
        RecordLookup::Present(record) => record.age == age,
        RecordLookup::Absent => false,
        RecordLookup::Unreadable => true,
    };
    let key = operation_age_key(age, operation);
    require(!is_valid && step.read().get(Family::Operations, &key)?.is_some(), fault)?;

    step.txn.delete(Family::Operations, key);
    DONE
}

fn forget_outcome(step: &mut Step<'_, '_>, fault: &Fault, operation: OperationId) -> Outcome {
    let record = require_present(find_outcome(step, operation)?, fault)?;
    require(!is_decidable(step.txn, operation, &record)?, fault)?;

    step.delete_outcome(operation)?;
    DONE
}

fn end_load(step: &mut Step<'_, '_>, fault: &Fault, directory: InodeId) -> Outcome {
    let load = require_present(RecordLookup::<Load>::fetch(step.txn, Family::Loads, inode_key(directory))?, fault)?;
    let is_directory = match find_inode(step.txn, directory)? {
        RecordLookup::Present((_, inode)) => inode.is_directory(),
        RecordLookup::Absent => false,
        RecordLookup::Unreadable => true,
    };
    require(!is_directory || load.removed != count_tombstones(step.txn, directory)?, fault)?;

    step.end_load(directory)?;
    DONE
}

fn drop_removals(step: &mut Step<'_, '_>, fault: &Fault, directory: InodeId) -> Outcome {
    require(step.read().get(Family::Loads, &inode_key(directory))?.is_none(), fault)?;
    let (start, end) = edge_range(directory, None);
    let limit = usize::try_from(MAX_TOMBSTONES).expect("the constant fits in usize");
    let names = step.read().scan(Family::Loads, &start, &end, limit)?;
    require(!names.is_empty(), fault)?;

    for (key, _) in names {
        step.txn.delete(Family::Loads, key);
    }
    DONE
}

fn drop_intent(step: &mut Step<'_, '_>, fault: &Fault, intent: IntentId) -> Outcome {
    let intent = require_present(RecordLookup::<Intent>::fetch(step.txn, Family::Intents, intent_key(intent))?, fault)?;
    let mount = RecordLookup::<Mount>::fetch(step.txn, Family::Mounts, mount_key(intent.mount))?;
    require(matches!(mount, RecordLookup::Absent), fault)?;
    if let Some(operation) = intent.operation {
        require(!matches!(find_outcome(step, operation)?, RecordLookup::Unreadable), fault)?;
    }

    step.drop_intent(&intent, None)?;
    DONE
}

fn raise_ids(step: &mut Step<'_, '_>, fault: &Fault, inode: InodeId, container: ContainerId) -> Outcome {
    if container >= ContainerId::MAX || inode >= InodeId(u64::MAX >> 1) {
        let reason =
            format!("{fault}, and raising the counters would exhaust the ids; a record with that id is corrupt");
        return Err(Reject::Refused(reason).into());
    }
    // Only an id that is in use raises a counter. An arbitrary id in a journal entry must not.
    let has_inode = matches!(find_inode(step.txn, inode)?, RecordLookup::Present(_));
    let has_container = matches!(owner_of(step.txn, container)?, RecordLookup::Present(_));
    let counters = &mut *step.counters;
    let raises_inode = has_inode && counters.next_inode <= inode;
    let raises_container = has_container && counters.next_container <= container;
    require(raises_inode || raises_container, fault)?;

    if raises_inode {
        counters.next_inode = InodeId(inode.0 + 1);
    }
    if raises_container {
        counters.next_container = ContainerId(container.0 + 1);
    }
    DONE
}
