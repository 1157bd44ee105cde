//! Inserts a page of an under-store listing, skipping names that exist, were removed since, or have an open intent.

use crate::effect::Done;
use crate::entry::{LEVEL_BATCHES, LoadPage, UfsEntry};
use crate::key::{edge_key, inode_key};
use crate::record::{Directory, File, Inode, Load, LoadCursor, Node, Record};
use crate::reject::Reject;
use crate::rights::inherit::Inheritance;
use crate::step::{Outcome, Step};
use crate::store::{Family, Read, StoreError};
use crate::store_time::StoreTime;
use crate::txn::after;
use crate::walk::{OpError, Resolved, ResolvedInode, child};
use bytes::Bytes;
use smol_str::SmolStr;
use std::collections::BTreeMap;
use types::{InodeId, LoadId, LogIndex, Mode, Name, PersistenceState, UnixMs, WriteType};

/// The block size of files that are loaded from an under store.
pub(crate) const BLOCK_BYTES: u64 = 64 << 20;
pub(crate) const FILE_MODE: Mode = Mode::new(0o644);
pub(crate) const DIRECTORY_MODE: Mode = Mode::new(0o755);

pub(crate) fn apply(step: &mut Step<'_, '_>, op: &LoadPage) -> Outcome {
    let load = find(step, op.directory, op.load)?;
    let stale = || Reject::Stale(format!("the directory of {} was removed, moved or replaced", op.load));
    let resolved = step.locate(op.directory)?.ok_or_else(stale)?;
    let target = resolved.last();
    if target.mount != load.mount || target.key != load.key || resolved.changed_since(LogIndex(load.id.0)) {
        return Err(stale().into());
    }
    if let Some(intent) = step.index.covering_above(target.mount, &target.key) {
        return Err(Reject::Covered { path: target.path.clone(), intent }.into());
    }

    insert(step, &resolved, &op.items, load.removed > 0, op.last && !load.holes)?;
    match op.items.last() {
        _ if op.last => step.end_load(op.directory)?,
        Some(last) if step.counters.rules >= LEVEL_BATCHES => {
            let reached = Some(LoadCursor { name: last.name.clone(), directory: last.directory, at: step.age });
            step.txn.put(Family::Loads, inode_key(op.directory), &Load { reached, ..load });
        }
        Some(_) | None => {}
    }
    Ok(Done::Nothing)
}

/// Inserts the unknown names into the directory `resolved`.
///
/// - `has_tombstones`: the directory's load session has recorded removals.
/// - `completes`: the directory now has every name of the store.
pub(super) fn insert(
    step: &mut Step<'_, '_>,
    resolved: &Resolved,
    items: &[UfsEntry],
    has_tombstones: bool,
    completes: bool,
) -> Result<(), OpError> {
    let parent = resolved.last();
    let loader = Loader::new(step, resolved, parent)?;
    let mut existing = ExistingEntries::read(step, parent, items)?;
    let mut inserted = 0;
    let mut newest: Option<UnixMs> = None;
    for item in items {
        if existing.should_insert(step, parent, item, has_tombstones)? {
            let inode = loader.new_inode(step, item)?;
            step.link(parent, &item.name, inode);
            existing.record_inserted(step, parent, &item.name)?;
            inserted += 1;
            newest = newest.max(item.modified);
        }
    }
    step.edit_directory(parent, |directory| {
        directory.add_entries(inserted, items.iter().any(|item| item.directory));
        directory.loaded |= completes;
    })?;
    if inserted > 0 {
        step.date_new_names(resolved, newest)?;
    }
    if !items.is_empty() {
        step.mark_persisted(&resolved.spots)?;
    }
    Ok(())
}

/// Returns the directory's load session if `load` is still the open session.
pub(crate) fn find(step: &Step<'_, '_>, directory: InodeId, load: LoadId) -> Result<Load, Reject> {
    let load_session = step.index.loads.get(&directory).filter(|load_session| load_session.id == load).cloned();
    load_session.ok_or_else(|| Reject::Stale(format!("{load} of {directory} is no longer open")))
}

/// A directory's existing entries within the name range of a page, by edge key. They are read with one scan, unless
/// they greatly outnumber the page's items (`None`). Most pages overlap no existing entry, and a lookup per name would
/// fill the metastore's cache with misses.
struct ExistingEntries(Option<BTreeMap<Bytes, Bytes>>);

impl ExistingEntries {
    fn read(step: &Step<'_, '_>, directory: &ResolvedInode, items: &[UfsEntry]) -> Result<ExistingEntries, StoreError> {
        let names = || items.iter().map(|item| &item.name);
        // The store sorts a directory as if its name ended in a slash, so the first and last items need not have the
        // lowest and highest names.
        let (Some(first), Some(last)) = (names().min(), names().max()) else { return Ok(ExistingEntries(None)) };
        let (start, end) = (edge_key(directory.inode.id, first), after(&edge_key(directory.inode.id, last)));
        let limit = items.len() * 2;
        let edges = step.read().scan(Family::Edges, &start, &end, limit)?;
        Ok(ExistingEntries((edges.len() < limit).then(|| edges.into_iter().collect())))
    }

    fn find(
        &self,
        step: &Step<'_, '_>,
        directory: &ResolvedInode,
        name: &Name,
    ) -> Result<Option<ResolvedInode>, StoreError> {
        let Some(existing) = &self.0 else { return child(step.read(), directory, name) };
        let record = existing.get(&edge_key(directory.inode.id, name)[..]);
        record.map(|bytes| Ok(directory.child(name.clone(), Inode::decode(bytes)?))).transpose()
    }

    /// Returns whether an item must be inserted. As a side effect, marks an existing directory as persisted if the item
    /// shows that the under store has it.
    fn should_insert(
        &self,
        step: &mut Step<'_, '_>,
        directory: &ResolvedInode,
        item: &UfsEntry,
        has_tombstones: bool,
    ) -> Result<bool, StoreError> {
        if step.check_unreserved(directory.inode.id, &item.name).is_err() {
            return Ok(false);
        }
        if let Some(entry) = self.find(step, directory, &item.name)? {
            let is_unpersisted_directory = entry.inode.directory().is_some_and(|entry| !entry.persisted);
            if item.directory && is_unpersisted_directory && !entry.is_mount_root() {
                step.edit_directory(&entry, |entry| entry.persisted = true)?;
            }
            return Ok(false);
        }
        let tombstone = edge_key(directory.inode.id, &item.name);
        let was_removed = has_tombstones && step.read().get(Family::Loads, &tombstone)?.is_some();
        let key = directory.child_key(&item.name, item.directory);
        let is_invalid_path = directory.path.join(&item.name).is_err();
        Ok(!was_removed && !is_invalid_path && step.index.covering(directory.mount, &key).is_none())
    }

    /// Records an inserted item, so that a later item with the same name is skipped.
    fn record_inserted(
        &mut self,
        step: &Step<'_, '_>,
        directory: &ResolvedInode,
        name: &Name,
    ) -> Result<(), StoreError> {
        let Some(existing) = &mut self.0 else { return Ok(()) };
        let key = edge_key(directory.inode.id, name);
        if let Some(record) = step.read().get(Family::Edges, &key)? {
            existing.insert(Bytes::copy_from_slice(&key), record);
        }
        Ok(())
    }
}

/// Builds the inodes that are loaded into one directory.
pub(crate) struct Loader {
    /// The owner and group for entries that have none in the store: the directory's or, below [`crate::LEVEL_TEAMS`],
    /// those of the mount's root.
    owner: SmolStr,
    group: SmolStr,
    /// `None` below [`crate::LEVEL_TEAMS`].
    inheritance: Option<Inheritance>,
}

impl Loader {
    /// `resolved` is any path in the mount of `directory`.
    pub fn new(step: &Step<'_, '_>, resolved: &Resolved, directory: &ResolvedInode) -> Result<Loader, StoreError> {
        let source = if step.has_teams() { &directory.inode } else { &resolved.mount_root().inode };
        let inheritance = step.has_teams().then(|| Inheritance::of(step.read(), &directory.inode)).transpose()?;
        Ok(Loader { owner: source.owner.clone(), group: source.group.clone(), inheritance })
    }

    /// Builds the inode for an under-store entry. Consumes one of the journal entry's ids.
    pub fn new_inode(&self, step: &mut Step<'_, '_>, found: &UfsEntry) -> Result<Inode, OpError> {
        let ids = step.take_ids()?;
        let modified = found.modified.unwrap_or(step.wall);
        let (mode, node) = if found.directory {
            (DIRECTORY_MODE, Node::Directory(Directory { persisted: true, ..step.empty_directory() }))
        } else {
            (FILE_MODE, Node::File(loaded_file(found)))
        };
        let ownership = (found.owner.as_deref().unwrap_or(&self.owner), found.group.as_deref().unwrap_or(&self.group));
        let mut inode = step.build_inode(ids, (ownership.0, ownership.1), found.mode.unwrap_or(mode), node);
        if found.mode.is_some() && step.has_freshness() {
            inode.extend(|extension| extension.follows_store = true);
        }
        if found.directory && found.mode.is_none() && step.has_store_times() {
            let time = found.modified.map_or(StoreTime::estimated(step.wall), StoreTime::reported);
            inode.extend(|extension| extension.store_time = Some(time));
        }
        if let Some(inheritance) = &self.inheritance {
            step.restore_rights(inheritance, &mut inode, found)?;
        }
        Ok(Inode { created: modified, modified, ..inode })
    }
}

/// Builds the file record for an object in the under store.
pub(crate) fn loaded_file(found: &UfsEntry) -> File {
    File {
        complete: true,
        length: found.length,
        block_bytes: BLOCK_BYTES,
        write_type: WriteType::CacheThrough,
        persistence: PersistenceState::Persisted,
        fingerprint: found.fingerprint.clone(),
        closed: None,
        checksum: None,
        locations: Vec::new(),
        opened: types::AgeMs(0),
    }
}
