//! Incremental, read-only consistency check of the metadata records.
//!
//! A cursor checks each record against the others, in bounded memory. Changes between two steps are not reported as
//! faults. Repairing one finding may resolve later ones.
//! [`Namespace::check_invariants`](crate::Namespace::check_invariants) uses the same checks:
//!
//! - Edges, inode locations and containers correspond one to one.
//! - Directory entry counts are correct. Every inode descends from `/` or from a directory awaiting collection.
//! - The index of incomplete files is exact, and every file to be persisted has a persist record.
//! - A directory overrides its under-store key exactly while it is being renamed.
//! - The ancestors of a persisted inode are marked as persisted.
//! - Each mount has one directory. Operation outcomes match their index by age.
//! - Every lock belongs to an open session.
//! - All remembered rights belong to a table.
//! - No id in use can be allocated again.

mod fault;
#[cfg(any(test, feature = "test-support"))]
pub mod inject;
mod lookup;
pub(crate) mod repair;

pub use fault::{Fault, Place};
use lookup::{RecordLookup, counts_of, edge_at, find_inode, has_entries, owner_of, reaches_root, recorded_place};

use crate::job;
use crate::key::{
    ABOVE_ROOT, ROOT, StateKey, container_key, incomplete_key, inode_key, mount_key, operation_age_key, operation_key,
    parse_edge_key, parse_incomplete_key, parse_operation_age_key, parse_outcome_key, parse_u64, place_key,
};
use crate::record::{
    AccessBitmap, Counters, Detached, Inode, Intent, IntentKind, Load, Mount, Node, OperationRecord, Parent, Persist,
    Pins, Record, SkippedContainers, TrackingPeriods, WorkerRecord,
};
use crate::rights;
use crate::session;
use crate::store::{Family, Read, StoreError};
use crate::tree::{Leftovers, ManifestPage};
use crate::txn::{KEYS_END, after};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use types::{ContainerId, InodeId, OperationId, PersistenceState};

/// The maximum number of suspect inodes, and of suspect containers, that an audit tracks. Beyond this limit, the audit
/// draws no conclusions from missing records. The next audit, after a repair, covers them.
const MAX_SUSPECTS: usize = 10_000;
/// How many times the audit recounts the entries of a directory that changes during the count.
const MAX_RECOUNTS: u8 = 3;

/// The stages of an audit. [`STAGES`] orders them so that earlier stages identify the suspect records before later
/// stages draw conclusions from a missing record.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stage {
    State,
    Edges,
    /// Checks each directory that has entries.
    Parents,
    Records(Family),
    Ids,
}

const STAGES: [Stage; 15] = [
    Stage::State,
    Stage::Records(Family::State),
    Stage::Edges,
    Stage::Parents,
    Stage::Records(Family::Inodes),
    Stage::Records(Family::Containers),
    Stage::Records(Family::Mounts),
    Stage::Records(Family::Intents),
    Stage::Records(Family::Detached),
    Stage::Records(Family::Loads),
    Stage::Records(Family::Persists),
    Stage::Records(Family::Incomplete),
    Stage::Records(Family::Operations),
    Stage::Records(Family::Workers),
    Stage::Ids,
];

/// An audit in progress. Each step needs a consistent view, but the state may change between steps.
#[derive(Clone, Debug, Default)]
pub struct Audit {
    stage: usize,
    /// The key at which the current stage resumes.
    cursor: Bytes,
    entry_count: Option<EntryCount>,
    /// Inodes with a wrong or missing location record, and containers with a wrong or missing owner record. Later
    /// stages draw no conclusions from those records.
    suspect_inodes: BTreeSet<InodeId>,
    suspect_containers: BTreeSet<ContainerId>,
    /// Whether a set of suspects has reached [`MAX_SUSPECTS`].
    overflowed: bool,
    highest_ids: (InodeId, ContainerId),
    records_checked: u64,
    uncounted_directories: u64,
}

/// The directory whose entries are being counted.
#[derive(Clone, Debug)]
struct EntryCount {
    directory: InodeId,
    entries: u64,
    /// The directory's counters when the count started. If they are the same at the end, no entry was added or removed:
    /// a removal advances `removed_at`, and without a removal an insertion raises the count.
    before: Option<lookup::Counts>,
    recounts: u8,
    /// The directory is marked as persisted. The mark is never cleared, so it can be cached.
    is_marked: bool,
}

/// The context of one audit step.
struct AuditContext<'a> {
    read: &'a dyn Read,
    faults: &'a mut Vec<Fault>,
    /// The directories being renamed, with their source keys. Loaded on first use.
    moving: Option<BTreeMap<InodeId, String>>,
}

impl Audit {
    /// Returns whether all stages have finished.
    pub fn is_done(&self) -> bool {
        self.stage >= STAGES.len()
    }

    /// Returns the number of records checked so far.
    pub fn records_checked(&self) -> u64 {
        self.records_checked
    }

    /// Returns the number of directories whose entry count could not be verified, because they changed during every
    /// count.
    pub fn uncounted_directories(&self) -> u64 {
        self.uncounted_directories
    }

    /// Checks up to `limit` more records (at least one), and returns the faults found. `read` must be a consistent
    /// view.
    ///
    /// Fails only on a database error. A malformed record is reported as a fault.
    ///
    /// Cost: a few point lookups per record, plus one per ancestor of each directory that has entries.
    pub fn step(&mut self, read: &dyn Read, limit: usize) -> Result<Vec<Fault>, StoreError> {
        let mut faults = Vec::new();
        let Some(stage) = STAGES.get(self.stage) else { return Ok(faults) };
        let mut context = AuditContext { read, faults: &mut faults, moving: None };
        let limit = limit.max(1);
        let has_more = match stage {
            Stage::State => check_fixed_state(&mut context).map(|()| false),
            Stage::Edges => self.check_edges(&mut context, limit),
            Stage::Parents => self.check_parents(&mut context, limit),
            Stage::Records(family) => self.check_records(&mut context, *family, limit),
            Stage::Ids => self.check_ids(&mut context).map(|()| false),
        }?;
        if !has_more {
            self.stage += 1;
            self.cursor = Bytes::new();
        }
        Ok(faults)
    }

    fn mark_suspect(&mut self, inode: InodeId) {
        self.overflowed |= self.suspect_inodes.len() >= MAX_SUSPECTS;
        if !self.overflowed {
            self.suspect_inodes.insert(inode);
        }
    }

    /// Returns whether a failed lookup of this inode proves that it does not exist.
    fn is_absence_conclusive(&self, inode: InodeId) -> bool {
        !self.overflowed && !self.suspect_inodes.contains(&inode)
    }

    // ---- edges

    fn check_edges(&mut self, context: &mut AuditContext<'_>, limit: usize) -> Result<bool, StoreError> {
        let page = context.read.scan(Family::Edges, &self.cursor, KEYS_END, limit)?;
        for (key, value) in &page {
            let (directory, name) = match parse_edge_key(key) {
                Ok(parts) => parts,
                Err(err) => {
                    context.report_unreadable(Family::Edges, key, err.what);
                    self.cursor = after(key);
                    continue;
                }
            };
            if self.entry_count.as_ref().is_none_or(|entry_count| entry_count.directory != directory) {
                if self.finish_entry_count(context)? {
                    return Ok(true);
                }
                let before = counts_of(context.read, directory)?;
                let is_marked = is_marked(context.read, directory)?;
                self.entry_count = Some(EntryCount { directory, entries: 0, before, recounts: 0, is_marked });
            }
            self.cursor = after(key);
            let Some(entry_count) = &mut self.entry_count else { continue };
            entry_count.entries += 1;
            if entry_count.recounts == 0 {
                let is_marked = entry_count.is_marked;
                self.records_checked += 1;
                self.check_edge(context, Place { parent: directory, name }, (key, value), is_marked)?;
            }
        }
        Ok(page.len() == limit || self.finish_entry_count(context)?)
    }

    /// Compares the finished count with the directory's own. Returns `true` if the directory changed during the count,
    /// in which case the cursor is rewound to count again.
    fn finish_entry_count(&mut self, context: &mut AuditContext<'_>) -> Result<bool, StoreError> {
        let Some(entry_count) = self.entry_count.take() else { return Ok(false) };
        let current = counts_of(context.read, entry_count.directory)?;
        let (Some(before), Some(current)) = (entry_count.before, current) else { return Ok(false) };
        if current.children == entry_count.entries {
            return Ok(false);
        }
        if before == current {
            let lookup::Counts { children: recorded, removed_at } = current;
            let (directory, counted) = (entry_count.directory, entry_count.entries);
            context.faults.push(Fault::Miscounted { directory, says: recorded, counted, removed_at });
            return Ok(false);
        }
        if entry_count.recounts == MAX_RECOUNTS {
            self.uncounted_directories += 1;
            return Ok(false);
        }
        self.cursor = first_key(entry_count.directory);
        self.entry_count =
            Some(EntryCount { entries: 0, before: Some(current), recounts: entry_count.recounts + 1, ..entry_count });
        Ok(true)
    }

    /// Checks one edge. `is_marked` is true if the parent directory is already known to be marked as persisted.
    fn check_edge(
        &mut self,
        context: &mut AuditContext<'_>,
        place: Place,
        (key, value): (&Bytes, &Bytes),
        is_marked: bool,
    ) -> Result<(), StoreError> {
        let inode = match Inode::decode(value) {
            Ok(inode) => inode,
            Err(err) => {
                context.report_unreadable(Family::Edges, key, err.what);
                return Ok(());
            }
        };
        let is_root = place.parent == ABOVE_ROOT;
        if is_root != place.name.is_none() || is_root && inode.id != ROOT {
            match is_root && place.name.is_none() {
                true => context.faults.push(Fault::RootMissing),
                false => context.report_unreadable(Family::Edges, key, "it is not a valid directory entry".to_owned()),
            }
            return Ok(());
        }
        // The id of a retained generation is derived from its container, not allocated.
        let allocated_id = if inode.extension().retention.is_some() { ROOT } else { inode.id };
        self.highest_ids = (self.highest_ids.0.max(allocated_id), self.highest_ids.1.max(inode.container));
        if !self.check_place(context, &inode, &place)? {
            return Ok(());
        }
        self.check_container(context, &inode, &place)?;
        match &inode.node {
            Node::File(file) => {
                let index_key = incomplete_key(file.opened, inode.container);
                if !file.complete && context.read.get(Family::Incomplete, &index_key)?.is_none() {
                    context.faults.push(Fault::IncompleteMissing { place: place.clone() });
                }
                let awaits_persist = file.persistence == PersistenceState::ToBePersisted;
                if awaits_persist && context.read.get(Family::Persists, &container_key(inode.container))?.is_none() {
                    context.faults.push(Fault::PersistMissing { place: place.clone() });
                }
            }
            Node::Directory(directory) => {
                if directory.children > 0 && !has_entries(context.read, inode.id)? {
                    let (directory, recorded, removed_at) = (inode.id, directory.children, directory.removed_at);
                    context.faults.push(Fault::Miscounted { directory, says: recorded, counted: 0, removed_at });
                }
                if let Some(mount) = directory.mount
                    && !lookup::is_mounted_at(context.read, mount, &place)?
                {
                    context.faults.push(Fault::RootOfNoMount { place: place.clone() });
                }
            }
        }
        if inode.store_key.is_some() && !context.is_moving(&inode)? && reaches_root(context.read, inode.id)? {
            context.faults.push(Fault::KeyWithoutMove { place: place.clone() });
        }
        let is_mount_root = inode.directory().is_some_and(|directory| directory.mount.is_some());
        if inode.is_in_store() && !is_mount_root && !is_marked && !self::is_marked(context.read, place.parent)? {
            context.faults.push(Fault::NotMarked { place });
        }
        Ok(())
    }

    /// Checks the inode's location record. Returns whether the other checks of the edge should run.
    fn check_place(
        &mut self,
        context: &mut AuditContext<'_>,
        inode: &Inode,
        place: &Place,
    ) -> Result<bool, StoreError> {
        match recorded_place(context.read, inode.id)? {
            RecordLookup::Present(recorded) if recorded == *place => Ok(true),
            RecordLookup::Present(recorded) => {
                let other = edge_at(context.read, &recorded)?;
                if matches!(other, RecordLookup::Present(other) if other.id == inode.id) {
                    context.faults.push(Fault::TwoEdges { inode: inode.id, place: place.clone() });
                    return Ok(false);
                }
                context.faults.push(Fault::PlaceWrong { inode: inode.id, place: place.clone() });
                self.mark_suspect(inode.id);
                Ok(true)
            }
            RecordLookup::Absent => {
                context.faults.push(Fault::PlaceMissing { inode: inode.id, place: place.clone() });
                self.mark_suspect(inode.id);
                Ok(true)
            }
            // The stage for the inodes family reports the unreadable record.
            RecordLookup::Unreadable => {
                self.mark_suspect(inode.id);
                Ok(true)
            }
        }
    }

    fn check_container(
        &mut self,
        context: &mut AuditContext<'_>,
        inode: &Inode,
        place: &Place,
    ) -> Result<(), StoreError> {
        let container = inode.container;
        let fault = match owner_of(context.read, container)? {
            RecordLookup::Present(owner) if owner == inode.id => return Ok(()),
            RecordLookup::Present(owner) => match find_inode(context.read, owner)? {
                RecordLookup::Present((_, other)) if other.container == container => {
                    let only_cached = lookup::is_only_cached(inode);
                    Fault::ContainerShared { container, place: place.clone(), only_cached }
                }
                RecordLookup::Present(_) | RecordLookup::Absent => {
                    Fault::ContainerMissing { container, place: place.clone() }
                }
                RecordLookup::Unreadable => return Ok(()),
            },
            RecordLookup::Absent => Fault::ContainerMissing { container, place: place.clone() },
            RecordLookup::Unreadable => return Ok(()),
        };
        context.faults.push(fault);
        self.overflowed |= self.suspect_containers.len() >= MAX_SUSPECTS;
        if !self.overflowed {
            self.suspect_containers.insert(container);
        }
        Ok(())
    }

    // ---- directories that have entries

    fn check_parents(&mut self, context: &mut AuditContext<'_>, limit: usize) -> Result<bool, StoreError> {
        // Each directory costs a walk up to the root, so a step checks fewer of them.
        for _ in 0..limit.div_ceil(4) {
            let page = context.read.scan(Family::Edges, &self.cursor, KEYS_END, 1)?;
            let Some((key, _)) = page.first() else { return Ok(false) };
            let Some(directory) = key.first_chunk().map(|id| InodeId(u64::from_be_bytes(*id))) else {
                self.cursor = after(key);
                continue;
            };
            self.cursor = first_key(InodeId(directory.0.saturating_add(1)));
            self.records_checked += 1;
            if directory != ABOVE_ROOT {
                self.check_parent(context, directory)?;
            }
        }
        Ok(true)
    }

    fn check_parent(&self, context: &mut AuditContext<'_>, directory: InodeId) -> Result<(), StoreError> {
        match find_inode(context.read, directory)? {
            RecordLookup::Present((_, inode)) if !inode.is_directory() => {
                context.faults.push(Fault::BelowFile { file: directory })
            }
            RecordLookup::Present(_) => {
                if lookup::is_lowest_of_loop(context.read, directory)? {
                    context.faults.push(Fault::Loop { directory });
                }
            }
            RecordLookup::Absent => {
                let detached = context.read.get(Family::Detached, &inode_key(directory))?.is_some();
                // A missing root is reported as `Fault::RootMissing`.
                if !detached && directory != ROOT && self.is_absence_conclusive(directory) {
                    context.faults.push(Fault::Orphans { directory });
                }
            }
            RecordLookup::Unreadable => {}
        }
        Ok(())
    }

    // ---- the other families

    fn check_records(
        &mut self,
        context: &mut AuditContext<'_>,
        family: Family,
        limit: usize,
    ) -> Result<bool, StoreError> {
        let page = context.read.scan(family, &self.cursor, KEYS_END, limit)?;
        for (key, value) in &page {
            // Skips records that an earlier iteration has already reported as a group.
            if key < &self.cursor {
                continue;
            }
            self.records_checked += 1;
            self.cursor = after(key);
            let result = match family {
                Family::Inodes => self.check_place_record(context, key, value),
                Family::Containers => self.check_container_record(context, key, value),
                Family::Mounts => context.check_mount(key, value),
                Family::Intents => context.check_intent(key, value),
                Family::Detached => context.check_detached(key, value),
                Family::Loads => self.check_load(context, key, value),
                Family::Persists => self.check_persist(context, key, value),
                Family::Incomplete => self.check_incomplete(context, key),
                Family::Operations => context.check_operation(key, value),
                Family::Workers => context.check_worker(key, value),
                Family::State => check_state_record(context.read, key, value),
                Family::Edges => Ok(()),
            };
            match result {
                Ok(()) => {}
                Err(AuditError::Record(reason)) => context.report_unreadable(family, key, reason),
                Err(AuditError::Database(err)) => return Err(err),
            }
        }
        Ok(page.len() == limit)
    }

    fn check_place_record(&self, context: &mut AuditContext<'_>, key: &Bytes, value: &Bytes) -> Result<(), AuditError> {
        let inode = InodeId(parse_id(key)?);
        let place = Place::from(decode_record::<Parent>(value)?);
        let has_edge = match edge_at(context.read, &place)? {
            RecordLookup::Present(occupant) => occupant.id == inode,
            RecordLookup::Absent => false,
            RecordLookup::Unreadable => true,
        };
        if (!has_edge && self.is_absence_conclusive(inode)) || inode == ROOT {
            context.faults.push(Fault::PlaceWithoutEdge { inode });
        }
        Ok(())
    }

    fn check_container_record(
        &self,
        context: &mut AuditContext<'_>,
        key: &Bytes,
        value: &Bytes,
    ) -> Result<(), AuditError> {
        let (container, owner) = (ContainerId(parse_id(key)?), InodeId(parse_id(value)?));
        let is_owned = match find_inode(context.read, owner)? {
            RecordLookup::Present((_, inode)) => inode.container == container,
            RecordLookup::Absent => !self.is_absence_conclusive(owner),
            RecordLookup::Unreadable => true,
        };
        if !is_owned && !self.suspect_containers.contains(&container) {
            context.faults.push(Fault::ContainerWithoutInode { container });
        }
        Ok(())
    }

    /// Returns the inode that owns a container. Also returns `Unreadable` if another finding makes the owner uncertain.
    fn find_owner(&self, read: &dyn Read, container: ContainerId) -> Result<RecordLookup<Inode>, StoreError> {
        if self.overflowed || self.suspect_containers.contains(&container) {
            return Ok(RecordLookup::Unreadable);
        }
        Ok(match owner_of(read, container)? {
            RecordLookup::Present(owner) => match find_inode(read, owner)? {
                RecordLookup::Present((_, inode)) if inode.container == container => RecordLookup::Present(inode),
                RecordLookup::Present(_) => RecordLookup::Absent,
                RecordLookup::Absent if self.is_absence_conclusive(owner) => RecordLookup::Absent,
                RecordLookup::Absent | RecordLookup::Unreadable => RecordLookup::Unreadable,
            },
            RecordLookup::Absent => RecordLookup::Absent,
            RecordLookup::Unreadable => RecordLookup::Unreadable,
        })
    }

    fn check_persist(&self, context: &mut AuditContext<'_>, key: &Bytes, value: &Bytes) -> Result<(), AuditError> {
        let container = ContainerId(parse_id(key)?);
        let persist = decode_record::<Persist>(value)?;
        let is_needed = match self.find_owner(context.read, container)? {
            RecordLookup::Present(inode) => lookup::awaits_persist(&inode) && persist.inode == inode.id,
            RecordLookup::Absent => false,
            RecordLookup::Unreadable => true,
        };
        if !is_needed {
            context.faults.push(Fault::PersistStale { container });
        }
        Ok(())
    }

    fn check_incomplete(&self, context: &mut AuditContext<'_>, key: &Bytes) -> Result<(), AuditError> {
        let (opened, container) = or_malformed(parse_incomplete_key(key))?;
        let is_open = match self.find_owner(context.read, container)? {
            RecordLookup::Present(inode) => lookup::is_open_since(&inode, opened),
            RecordLookup::Absent => false,
            RecordLookup::Unreadable => true,
        };
        if !is_open {
            context.faults.push(Fault::IncompleteStale { opened, container });
        }
        Ok(())
    }

    /// Checks a load session, or the tombstone of a name that was removed during a session.
    fn check_load(&mut self, context: &mut AuditContext<'_>, key: &Bytes, value: &Bytes) -> Result<(), AuditError> {
        let (directory, name) = or_malformed(parse_edge_key(key))?;
        if name.is_some() {
            if context.read.get(Family::Loads, &inode_key(directory))?.is_none() {
                context.faults.push(Fault::RemovalsWithoutLoad { directory });
                self.cursor = first_key(InodeId(directory.0.saturating_add(1)));
            }
            return Ok(());
        }
        let load = decode_record::<Load>(value)?;
        let is_directory = match find_inode(context.read, directory)? {
            RecordLookup::Present((_, inode)) => inode.is_directory(),
            RecordLookup::Absent => !self.is_absence_conclusive(directory),
            RecordLookup::Unreadable => true,
        };
        if !is_directory {
            context.faults.push(Fault::LoadOfNothing { directory });
        } else if load.removed != lookup::count_tombstones(context.read, directory)? {
            context.faults.push(Fault::LoadMiscounted { directory });
        }
        Ok(())
    }

    fn check_ids(&self, context: &mut AuditContext<'_>) -> Result<(), StoreError> {
        let RecordLookup::Present(counters) =
            RecordLookup::<Counters>::fetch(context.read, Family::State, StateKey::Counters)?
        else {
            return Ok(());
        };
        let (inode, container) = self.highest_ids;
        if inode >= counters.next_inode && inode > InodeId(0)
            || container >= counters.next_container && container > ContainerId(0)
        {
            context.faults.push(Fault::IdsBehind { inode, container });
        }
        Ok(())
    }
}

/// The reason why a record could not be checked.
enum AuditError {
    /// The record is malformed.
    Record(String),
    Database(StoreError),
}

impl From<StoreError> for AuditError {
    fn from(err: StoreError) -> AuditError {
        AuditError::Database(err)
    }
}

/// Decodes a record.
fn decode_record<R: Record>(value: &Bytes) -> Result<R, AuditError> {
    R::decode(value).map_err(|err| AuditError::Record(err.what))
}

/// Parses a key or value that consists of one id.
fn parse_id(bytes: &Bytes) -> Result<u64, AuditError> {
    parse_u64("", bytes).map_err(|_| AuditError::Record(format!("{:02x?} is not a valid id", &bytes[..])))
}

/// Converts a key parsing error into [`AuditError::Record`].
fn or_malformed<T>(parsed: Result<T, StoreError>) -> Result<T, AuditError> {
    parsed.map_err(|err| AuditError::Record(err.what))
}

fn check_fixed_state(context: &mut AuditContext<'_>) -> Result<(), StoreError> {
    let root = context.read.get(Family::Edges, &place_key(ABOVE_ROOT, None))?;
    match context.read.get(Family::State, StateKey::Counters.bytes())?.map(|value| Counters::decode(&value)) {
        Some(Ok(counters)) if counters.cluster.is_some() && root.is_none() => context.faults.push(Fault::RootMissing),
        Some(Ok(_)) => {}
        Some(Err(err)) => context.report_unreadable(Family::State, StateKey::Counters.bytes(), err.what),
        None if root.is_some() => {
            context.report_unreadable(Family::State, StateKey::Counters.bytes(), "it is missing".to_owned())
        }
        None => {}
    }
    if let Some(Err(err)) = context
        .read
        .get(Family::State, StateKey::SkippedContainers.bytes())?
        .map(|value| SkippedContainers::decode(&value))
    {
        context.report_unreadable(Family::State, StateKey::SkippedContainers.bytes(), err.what);
    }
    if let Some(Err(err)) = context.read.get(Family::State, StateKey::Pins.bytes())?.map(|value| Pins::decode(&value)) {
        context.report_unreadable(Family::State, StateKey::Pins.bytes(), err.what);
    }
    Ok(())
}

/// Checks that a record of the state family decodes. Nothing reads a key that is not in the table, so it is ignored.
#[deny(clippy::wildcard_enum_match_arm, clippy::match_wildcard_for_single_variants)]
fn check_state_record(read: &dyn Read, key: &[u8], value: &Bytes) -> Result<(), AuditError> {
    let Some(row) = StateKey::of(key) else { return Ok(()) };
    match row {
        // The metastore and the master decode these themselves.
        StateKey::Applied | StateKey::LiveIndex | StateKey::LiveChunk | StateKey::Members => Ok(()),
        // `check_fixed_state` checks these.
        StateKey::Counters | StateKey::SkippedContainers | StateKey::Pins => Ok(()),
        // The value is never read.
        StateKey::Suspended | StateKey::TokenChild | StateKey::Leadership => Ok(()),
        StateKey::TrackingPeriods => decode_record::<TrackingPeriods>(value).map(drop),
        StateKey::AccessBitmap => decode_record::<AccessBitmap>(value).map(drop),
        StateKey::ManifestPage => decode_record::<ManifestPage>(value).map(drop),
        StateKey::Leftovers => decode_record::<Leftovers>(value).map(drop),
        StateKey::AccessKey => decode_record::<crate::AccessKey>(value).map(drop),
        StateKey::JobTable => decode_record::<job::JobTable>(value).map(drop),
        StateKey::Job => decode_record::<job::Job>(value).map(drop),
        StateKey::JobPaths => decode_record::<job::JobPaths>(value).map(drop),
        StateKey::ReplicationRules => decode_record::<job::ReplicationRules>(value).map(drop),
        StateKey::SyncPoints => decode_record::<crate::SyncPoints>(value).map(drop),
        StateKey::TtlRule => decode_record::<crate::TtlRule>(value).map(drop),
        StateKey::UsageBucket => decode_record::<crate::UsageBucket>(value).map(drop),
        StateKey::UsageSequence => decode_record::<crate::savings::UsageSequence>(value).map(drop),
        StateKey::FormerPlace => decode_record::<crate::retention::FormerPlace>(value).map(drop),
        StateKey::Pinners => decode_record::<crate::Pinners>(value).map(drop),
        StateKey::Limits => decode_record::<crate::Limits>(value).map(drop),
        StateKey::ClockJumps => decode_record::<crate::clock::ClockJumps>(value).map(drop),
        StateKey::Warehouse => decode_record::<crate::Warehouse>(value).map(drop),
        StateKey::WorkerOrders => decode_record::<crate::WorkerOrders>(value).map(drop),
        StateKey::Users => decode_record::<types::UserTable>(value).map(drop),
        StateKey::TokenCount => decode_record::<crate::token_index::TokenCount>(value).map(drop),
        StateKey::Token => decode_record::<crate::Token>(value).map(drop),
        StateKey::RevokedCertificate => decode_record::<crate::RevokedCertificate>(value).map(drop),
        StateKey::Session => {
            or_malformed(session::parse_session_key(key))?;
            decode_record::<session::Session>(value).map(drop)
        }
        StateKey::InodeLocks => check_locks(read, key, value),
        StateKey::Fence => check_fence(read, key, value),
        StateKey::RememberedRights => check_remembered(read, key, value),
        StateKey::RightsTable => {
            or_malformed(rights::table::parse_header_key(key))?;
            decode_record::<rights::RightsTable>(value).map(drop)
        }
        StateKey::RightsUsage => decode_record::<rights::RightsUsage>(value).map(drop),
    }
}

fn check_remembered(read: &dyn Read, key: &[u8], value: &Bytes) -> Result<(), AuditError> {
    let (table, _) = or_malformed(rights::table::parse_record_key(key))?;
    if read.get(Family::State, &rights::table::header_key(table))?.is_none() {
        return Err(AuditError::Record("it has remembered rights whose table is missing".to_owned()));
    }
    decode_record::<rights::Remembered>(value).map(drop)
}

fn check_fence(read: &dyn Read, key: &[u8], value: &Bytes) -> Result<(), AuditError> {
    let intent = or_malformed(crate::fence::parse_fence_key(key))?;
    if read.get(Family::Intents, &crate::intent_key(intent))?.is_none() {
        return Err(AuditError::Record("it keeps locks for a commit that has ended".to_owned()));
    }
    decode_record::<crate::fence::Fence>(value).map(drop)
}

fn check_locks(read: &dyn Read, key: &[u8], value: &Bytes) -> Result<(), AuditError> {
    or_malformed(session::parse_locks_key(key))?;
    for held in decode_record::<crate::InodeLocks>(value)?.0 {
        if read.get(Family::State, &session::session_key(held.session))?.is_none() {
            return Err(AuditError::Record("it has a lock of a session that has ended".to_owned()));
        }
    }
    Ok(())
}

/// Returns whether a directory is marked as persisted. Returns `true` for a missing or unreadable directory, so that no
/// fault is reported.
fn is_marked(read: &dyn Read, directory: InodeId) -> Result<bool, StoreError> {
    Ok(match find_inode(read, directory)? {
        RecordLookup::Present((_, inode)) => inode.directory().is_none_or(|directory| directory.persisted),
        RecordLookup::Absent | RecordLookup::Unreadable => true,
    })
}

impl AuditContext<'_> {
    fn report_unreadable(&mut self, family: Family, key: &[u8], reason: String) {
        self.faults.push(Fault::Unreadable { family, key: key.to_vec(), why: reason });
    }

    /// Returns whether an open rename explains a directory's store key. Cost: one scan of the open intents per step.
    fn is_moving(&mut self, inode: &Inode) -> Result<bool, StoreError> {
        if self.moving.is_none() {
            self.moving = Some(lookup::moving_directories(self.read)?);
        }
        let moved_from = self.moving.as_ref().and_then(|moving| moving.get(&inode.id));
        Ok(moved_from.is_some() && moved_from == inode.store_key.as_ref())
    }

    fn check_mount(&mut self, key: &Bytes, value: &Bytes) -> Result<(), AuditError> {
        let mount = decode_record::<Mount>(value)?;
        if parse_id(key)? != mount.id.0 {
            self.faults.push(Fault::Misplaced { family: Family::Mounts, key: key.to_vec() });
            return Ok(());
        }
        match edge_at(self.read, &lookup::place_of_mount(&mount))? {
            RecordLookup::Present(inode)
                if inode.directory().is_some_and(|directory| directory.mount == Some(mount.id)) => {}
            RecordLookup::Present(_) => {
                self.faults.push(Fault::MountWithoutDirectory { mount: mount.id, is_free: false })
            }
            // A missing root is reported as `Fault::RootMissing`.
            RecordLookup::Absent if mount.path.is_root() => {}
            RecordLookup::Absent => self.faults.push(Fault::MountWithoutDirectory { mount: mount.id, is_free: true }),
            RecordLookup::Unreadable => {}
        }
        Ok(())
    }

    fn check_intent(&mut self, key: &Bytes, value: &Bytes) -> Result<(), AuditError> {
        let intent = decode_record::<Intent>(value)?;
        if parse_id(key)? != intent.id.0 {
            self.faults.push(Fault::Misplaced { family: Family::Intents, key: key.to_vec() });
            return Ok(());
        }
        if self.read.get(Family::Mounts, &mount_key(intent.mount))?.is_none() {
            self.faults.push(Fault::IntentOfNoMount { intent: intent.id });
        } else if let IntentKind::MoveTree { inode, from, .. } = &intent.kind
            && let RecordLookup::Present((_, moved)) = find_inode(self.read, *inode)?
            && moved.store_key.as_ref() != Some(from)
            && reaches_root(self.read, *inode)?
        {
            self.faults.push(Fault::MoveWithoutKey { intent: intent.id });
        }
        Ok(())
    }

    fn check_detached(&mut self, key: &Bytes, value: &Bytes) -> Result<(), AuditError> {
        decode_record::<Detached>(value)?;
        let directory = InodeId(parse_id(key)?);
        if matches!(find_inode(self.read, directory)?, RecordLookup::Present(_)) {
            self.faults.push(Fault::DetachedAttached { directory });
        } else if !has_entries(self.read, directory)? {
            self.faults.push(Fault::DetachedEmpty { directory });
        }
        Ok(())
    }

    /// Checks a log-ordered outcome, a legacy outcome, or an entry of the legacy age index.
    fn check_operation(&mut self, key: &Bytes, value: &Bytes) -> Result<(), AuditError> {
        if let Some((_, operation)) = parse_outcome_key(key) {
            if !lookup::is_decidable(self.read, operation, &decode_record(value)?)? {
                self.faults.push(Fault::OutcomeUndecided { operation });
            }
            return Ok(());
        }
        if let Some(([0], id)) = key.split_first_chunk::<1>() {
            let id = <[u8; 16]>::try_from(id)
                .map_err(|_| AuditError::Record("its key is not a valid operation key".to_owned()))?;
            let operation = OperationId(u128::from_be_bytes(id));
            let record = decode_record::<OperationRecord>(value)?;
            if self.read.get(Family::Operations, &operation_age_key(record.age, operation))?.is_none() {
                self.faults.push(Fault::OutcomeUnindexed { operation });
            }
            if !lookup::is_decidable(self.read, operation, &record)? {
                self.faults.push(Fault::OutcomeUndecided { operation });
            }
            return Ok(());
        }
        let (age, operation) = or_malformed(parse_operation_age_key(key))?;
        match RecordLookup::<OperationRecord>::fetch(self.read, Family::Operations, operation_key(operation))? {
            RecordLookup::Present(record) if record.age == age => {}
            RecordLookup::Unreadable => {}
            RecordLookup::Present(_) | RecordLookup::Absent => self.faults.push(Fault::IndexStale { age, operation }),
        }
        Ok(())
    }

    fn check_worker(&mut self, key: &Bytes, value: &Bytes) -> Result<(), AuditError> {
        let worker = decode_record::<WorkerRecord>(value)?;
        if parse_id(key)? != worker.id.0 {
            self.faults.push(Fault::Misplaced { family: Family::Workers, key: key.to_vec() });
        }
        Ok(())
    }
}

/// Returns the first key of a directory's records in the edges and loads families.
fn first_key(directory: InodeId) -> Bytes {
    Bytes::copy_from_slice(&inode_key(directory))
}
