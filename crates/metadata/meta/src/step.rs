//! The context of the entry being applied, and primitive tree mutations.
//!
//! The modules in `op/` validate requests and then call these primitives. A primitive rejects only when ids run out.

use crate::access::Requested;
use crate::effect::{Done, Effect};
use crate::entry::{
    Ids, LEVEL_BATCHES, LEVEL_DISTINCT_MTIME, LEVEL_FLAT_DIRECTORIES, LEVEL_FRESHNESS, LEVEL_NATIVE,
    LEVEL_ORDERED_OUTCOMES, LEVEL_UFS_SAFETY,
};
use crate::index::{CleanupProgress, Index, reserved_keys, trim_slash};
use crate::key::{
    container_key, edge_key, edge_range, incomplete_key, inode_key, intent_key, mount_key, operation_age_key,
    operation_key, outcome_key, parse_outcome_key,
};
use crate::permission::Caller;
use crate::read::pins;
use crate::record::{
    Counters, Detached, Directory, File, Inode, Intent, IntentKind, Load, MAX_TOMBSTONES, Node, OperationRecord,
    Parent, Persist,
};
use crate::reject::Reject;
use crate::retention::{FormerPlace, Readers};
use crate::store::{Family, Read, StoreError};
use crate::txn::{Txn, fetch, missing};
use crate::walk::{OpError, Resolved, ResolvedInode, inode_at, locate, put_inode, walk};
use std::collections::BTreeMap;
use std::sync::Arc;
use types::{
    AgeMs, Attempt, ContainerId, Fingerprint, GfsPath, InodeId, IntentId, LogIndex, Mode, MountId, Name, OperationId,
    PersistenceState, Right, UnixMs,
};

pub(crate) type Outcome = Result<Done, OpError>;

/// The context of the entry being applied.
pub(crate) struct Step<'s, 'r> {
    pub txn: &'s mut Txn<'r>,
    /// The index as it was before this entry.
    pub index: &'s Index,
    pub counters: &'s mut Counters,
    pub log_index: LogIndex,
    /// The position of the item within a batch, or 0 if the entry is not a batch.
    pub item: u16,
    pub wall: UnixMs,
    pub age: AgeMs,
    pub caller: &'s Caller,
    pub operation: Option<OperationId>,
    pub ids: Ids,
    pub effects: Vec<Effect>,
    /// The position that a clean-up entry reached. It is applied to the index if the entry is accepted.
    pub cleanup_progress: Option<CleanupProgress>,
}

/// The way in which a name was removed from a directory.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Removal {
    /// The under store does not have the name, or is about to delete it.
    Everywhere,
    /// The under store does not have the name, because another program deleted it.
    External,
    /// Only the metadata is dropped. The under store may still have the name.
    MetadataOnly,
    /// Like `MetadataOnly`, but caused by metadata expiry. To its users, the directory is unmodified.
    Expired,
}

impl Removal {
    fn may_remain_in_store(self) -> bool {
        matches!(self, Removal::MetadataOnly | Removal::Expired)
    }
}

impl<'r> Step<'_, 'r> {
    pub fn read(&self) -> &Txn<'r> {
        self.txn
    }

    /// Returns whether the feature level is at least [`LEVEL_UFS_SAFETY`].
    pub fn has_ufs_safety(&self) -> bool {
        self.counters.rules >= LEVEL_UFS_SAFETY
    }

    /// Returns whether the feature level is at least [`LEVEL_NATIVE`].
    pub fn has_native_service(&self) -> bool {
        self.counters.rules >= LEVEL_NATIVE
    }

    /// Returns whether the feature level is at least [`LEVEL_FRESHNESS`].
    pub fn has_freshness(&self) -> bool {
        self.counters.rules >= LEVEL_FRESHNESS
    }

    /// Returns whether the feature level is at least [`crate::LEVEL_TEAMS`].
    pub fn has_teams(&self) -> bool {
        self.counters.rules >= crate::LEVEL_TEAMS
    }

    // ---- lookups and checks

    pub fn walk(&self, path: &GfsPath) -> Result<Resolved, OpError> {
        walk(self.txn, self.caller, path)
    }

    /// Like [`Step::walk`], but without permission checks, for entries that act on behalf of the cluster.
    pub fn walk_unchecked(&self, path: &GfsPath) -> Result<Resolved, OpError> {
        walk(self.txn, &Caller::system(), path)
    }

    pub fn locate(&self, inode: InodeId) -> Result<Option<Resolved>, StoreError> {
        locate(self.txn, inode)
    }

    /// Resolves the inode that owns a container. Returns `None` if the inode was removed or is detached.
    pub fn locate_container(&self, container: ContainerId) -> Result<Option<Resolved>, StoreError> {
        match container_owner(self.txn, container)? {
            Some(inode) => self.locate(inode),
            None => Ok(None),
        }
    }

    /// Fails if an intent reserves `key` or one of its ancestors or, if `key` is a directory's, one of its descendants.
    pub fn check_covered(&self, mount: MountId, key: &str, path: &GfsPath) -> Result<(), Reject> {
        match self.index.covering(mount, key) {
            Some(intent) => Err(Reject::Covered { path: path.clone(), intent }),
            None => Ok(()),
        }
    }

    /// Fails if a granted upload to `key`, or below `key` if it is a directory's, may complete at any time.
    pub fn check_granted(&self, mount: MountId, key: &str, path: &GfsPath) -> Result<(), Reject> {
        match self.index.granted(mount, key) {
            Some(container) => Err(Reject::Uploading { path: path.clone(), container }),
            None => Ok(()),
        }
    }

    /// Fails unless the caller may remove `entry` from `parent`.
    pub fn check_removable(&self, parent: &ResolvedInode, entry: &ResolvedInode) -> Result<(), Reject> {
        self.caller.check(Right::WRITE.and(Right::EXECUTE), &parent.inode, &parent.path)?;
        let extension = entry.inode.extension();
        if extension.hidden || extension.placement().is_some() {
            return Err(Reject::Reserved(format!(
                "{} belongs to GooseFS and cannot be removed or renamed",
                entry.path
            )));
        }
        self.caller.check_sticky(&parent.inode, &entry.inode, &entry.path)
    }

    /// Fails unless the caller may write the file. The owner always may, regardless of the mode.
    pub fn check_writer(&self, file: &ResolvedInode) -> Result<(), Reject> {
        if self.caller.user == file.inode.owner {
            return Ok(());
        }
        self.caller.check(Right::WRITE, &file.inode, &file.path)
    }

    // ---- creation

    /// Takes the next inode id and container from the ids reserved for the entry.
    pub fn take_ids(&mut self) -> Result<(InodeId, ContainerId), Reject> {
        let Ids { inode, container, count } = self.ids;
        if count == 0 {
            return Err(Reject::Invalid(format!(
                "{} reserved too few ids; this is a bug in the leader",
                self.log_index
            )));
        }
        if container > ContainerId::MAX {
            return Err(Reject::Refused(
                "this cluster has run out of file ids; no more files can be created".to_owned(),
            ));
        }
        self.ids = Ids { inode: InodeId(inode.0 + 1), container: ContainerId(container.0 + 1), count: count - 1 };
        Ok((inode, container))
    }

    /// Builds an inode owned by the caller, without writing it.
    pub fn new_inode(&mut self, parent: &Inode, requested: Requested, node: Node) -> Result<Inode, Reject> {
        let ids = self.take_ids()?;
        let group = self.caller.groups.first().unwrap_or(&parent.group);
        let mut inode = self.build_inode(ids, (&self.caller.user, group), requested.mode, node);
        if self.has_teams() {
            let access = parent.access().of_created_child(self.caller, requested, inode.is_directory());
            inode.set_access(access);
        }
        Ok(inode)
    }

    /// Builds an inode with this entry's time and log index, without writing it. `ownership` is the user and the group.
    pub fn build_inode(
        &self,
        (id, container): (InodeId, ContainerId),
        ownership: (&str, &str),
        mode: Mode,
        node: Node,
    ) -> Inode {
        Inode {
            id,
            container,
            owner: ownership.0.into(),
            group: ownership.1.into(),
            mode,
            created: self.wall,
            modified: self.wall,
            changed: self.log_index,
            store_key: None,
            xattrs: BTreeMap::new(),
            node,
            extension: None,
        }
    }

    /// Returns a directory that does not exist in the under store yet. It inherits `loaded` from its parent: if the
    /// parent is fully loaded and lacked the name, the store has no entries below that name.
    pub fn new_directory(&self, parent: &Inode) -> Directory {
        let loaded = parent.directory().is_some_and(|directory| directory.loaded);
        Directory { loaded, ..self.empty_directory() }
    }

    /// Returns a directory that has never had an entry.
    pub fn empty_directory(&self) -> Directory {
        Directory { flat: self.counters.rules >= LEVEL_FLAT_DIRECTORIES, ..Directory::default() }
    }

    /// Writes a new inode under `name`. The caller must update the parent's record.
    pub fn link(&mut self, parent: &ResolvedInode, name: &Name, inode: Inode) -> ResolvedInode {
        self.txn.put(Family::Edges, edge_key(parent.inode.id, name), &inode);
        let place = Parent { parent: parent.inode.id, name: name.clone() };
        self.txn.put(Family::Inodes, inode_key(inode.id), &place);
        self.set_container_owner(inode.container, inode.id);
        if let Some(file) = inode.file().filter(|file| !file.complete) {
            self.txn.put_raw(Family::Incomplete, incomplete_key(file.opened, inode.container), &[]);
        }
        parent.child(name.clone(), inode)
    }

    pub fn set_container_owner(&mut self, container: ContainerId, inode: InodeId) {
        self.txn.put_raw(Family::Containers, container_key(container), &inode_key(inode));
    }

    /// Creates the missing components of a path: the parent directories, then `node`. Updates the entry count and
    /// modification time of each parent.
    pub fn create_path(
        &mut self,
        resolved: &Resolved,
        parent_mode: Mode,
        requested: Requested,
        node: Node,
    ) -> Result<ResolvedInode, OpError> {
        let (last, parents) = resolved.missing.split_last().expect("the caller checked that the path does not exist");
        let parents = self.create_parents(resolved, parents, requested.for_parents(parent_mode))?;
        self.create_child(parents.last().unwrap_or(resolved.last()), last, requested, node)
    }

    pub fn create_child(
        &mut self,
        parent: &ResolvedInode,
        name: &Name,
        requested: Requested,
        node: Node,
    ) -> Result<ResolvedInode, OpError> {
        let mut inode = self.new_inode(&parent.inode, requested, node)?;
        self.replace_rights(&parent.inode, name, &mut inode)?;
        let created = self.link(parent, name, inode);
        self.edit_entries(parent, |directory| directory.add_entries(1, created.inode.is_directory()))?;
        Ok(created)
    }

    /// Fails while an intent may still add or remove the deepest existing component of a path. This keeps the items of
    /// a batch in order: an item that depends on an earlier item waits for it.
    pub fn check_settled(&self, resolved: &Resolved, path: &GfsPath) -> Result<(), Reject> {
        let last = resolved.last();
        match self.index.covering_above(last.mount, &last.key).filter(|_| self.has_ufs_safety()) {
            Some(intent) => Err(Reject::Covered { path: path.clone(), intent }),
            None => Ok(()),
        }
    }

    /// Fails unless `path` does not exist and the caller may create its missing components.
    pub fn check_new(&self, resolved: &Resolved, path: &GfsPath, recursive: bool) -> Result<(), OpError> {
        self.check_new_below(resolved, resolved.missing_parents(), path, recursive)
    }

    /// Like [`Step::check_new`]. The leading missing names in `parents` may return with their remembered rights.
    pub fn check_new_below(
        &self,
        resolved: &Resolved,
        parents: &[Name],
        path: &GfsPath,
        recursive: bool,
    ) -> Result<(), OpError> {
        self.check_settled(resolved, path)?;
        if resolved.missing.is_empty() {
            return Err(Reject::AlreadyExists(path.clone()).into());
        }
        if !recursive && resolved.missing.len() > 1 {
            return Err(Reject::NotFound(path.parent().unwrap_or_else(GfsPath::root)).into());
        }
        let parent = resolved.last();
        self.check_unreserved(parent.inode.id, &resolved.missing[0])?;
        resolved.check_writable()?;
        let is_returning = self.returning(resolved, parents)?.count > 0;
        let needed = if is_returning { Right::EXECUTE } else { Right::WRITE.and(Right::EXECUTE) };
        self.caller.check(needed, &parent.inode, &parent.path)?;
        self.check_not_private(resolved)?;
        self.check_looked_up(resolved)?;
        Ok(self.check_covered(parent.mount, &resolved.missing_key(), path)?)
    }

    // ---- updates

    /// Applies `change` to the current record of `target`, which may be newer than the copy in `target`.
    pub fn edit(&mut self, target: &ResolvedInode, change: impl FnOnce(&mut Inode)) -> Result<(), StoreError> {
        let key = target.edge_key();
        let mut inode = inode_at(self.txn, &key)?.ok_or_else(|| missing::<Inode>(Family::Edges, &key))?;
        change(Arc::make_mut(&mut inode));
        put_inode(self.txn, &key, inode);
        Ok(())
    }

    /// Like [`Step::edit`], but also records the time of the attribute change.
    pub fn edit_attributes(
        &mut self,
        target: &ResolvedInode,
        change: impl FnOnce(&mut Inode),
    ) -> Result<(), StoreError> {
        let changed = self.has_native_service().then_some(self.wall);
        let has_key_times = self.has_key_times();
        self.edit(target, |inode| {
            if has_key_times {
                inode.set_key_time(inode.key_time());
            }
            change(inode);
            inode.extend(|extension| extension.changed = changed);
        })
    }

    pub fn edit_directory(
        &mut self,
        target: &ResolvedInode,
        change: impl FnOnce(&mut Directory),
    ) -> Result<(), StoreError> {
        self.edit(target, |inode| match &mut inode.node {
            Node::Directory(directory) => change(directory),
            Node::File(_) => {}
        })
    }

    /// Like [`Step::edit_directory`], but also updates the modification time. Used when entries are added or removed.
    pub fn edit_entries(
        &mut self,
        target: &ResolvedInode,
        change: impl FnOnce(&mut Directory),
    ) -> Result<(), StoreError> {
        let modified = self.modified_now(target);
        self.edit(target, |inode| {
            inode.touch(modified);
            if let Node::Directory(directory) = &mut inode.node {
                change(directory);
            }
        })
    }

    /// Returns the modification time for a change made now. From [`LEVEL_DISTINCT_MTIME`] on, it never equals the
    /// inode's creation time. The two could otherwise be equal, because the wall clock stalls after it is set back, and
    /// several changes can happen in one millisecond.
    pub fn modified_now(&self, target: &ResolvedInode) -> UnixMs {
        let equals_created = self.counters.rules >= LEVEL_DISTINCT_MTIME && self.wall == target.inode.created;
        UnixMs(self.wall.0 + i64::from(equals_created))
    }

    pub fn edit_file(&mut self, target: &ResolvedInode, change: impl FnOnce(&mut File)) -> Result<(), StoreError> {
        self.edit(target, |inode| match &mut inode.node {
            Node::File(file) => change(file),
            Node::Directory(_) => {}
        })
    }

    /// Permanently removes an inode from the tree. The descendants of a directory are queued for garbage collection.
    /// Unless a user has deleted the entry, its rights and those of its descendants are remembered.
    pub fn unlink(
        &mut self,
        parent: &ResolvedInode,
        entry: &ResolvedInode,
        removal: Removal,
    ) -> Result<(), StoreError> {
        if removal != Removal::Everywhere {
            self.remember_tree(&parent.inode, entry, removal)?;
        }
        self.txn.delete(Family::Edges, entry.edge_key());
        self.update_parent_on_removal(parent, entry, removal)?;
        if removal == Removal::External {
            self.announce_store_change(entry.mount, &entry.key, true);
        }
        self.delete_inode_records(&entry.inode, self.former_place(entry)?.as_ref())
    }

    /// Deletes all records of an inode except its edge. Given its `place`, the content is retired for open sessions.
    pub fn delete_inode_records(&mut self, inode: &Inode, place: Option<&FormerPlace>) -> Result<(), StoreError> {
        self.txn.delete(Family::Inodes, inode_key(inode.id));
        self.txn.delete(Family::Containers, container_key(inode.container));
        match &inode.node {
            Node::File(_) if self.retain(inode, place, Readers::Sessions)? => Ok(()),
            Node::File(file) => self.free_content(inode.container, file),
            Node::Directory(directory) => {
                self.end_load(inode.id)?;
                if directory.children > 0 {
                    self.txn.put(Family::Detached, inode_key(inode.id), &Detached { since: self.age });
                    self.put_former_place(inode.id, place);
                    self.effects.push(Effect::Collect(inode.id));
                }
                Ok(())
            }
        }
    }

    pub fn free_content(&mut self, container: ContainerId, file: &File) -> Result<(), StoreError> {
        if !file.complete {
            self.txn.delete(Family::Incomplete, incomplete_key(file.opened, container));
        }
        self.cancel_persist(container)?;
        self.effects.push(Effect::FreeContainer(container));
        Ok(())
    }

    pub fn cancel_persist(&mut self, container: ContainerId) -> Result<(), StoreError> {
        if self.persist(container)?.is_some() {
            self.txn.delete(Family::Persists, container_key(container));
            self.effects.push(Effect::CancelPersist(container));
        }
        Ok(())
    }

    pub fn persist(&self, container: ContainerId) -> Result<Option<Persist>, StoreError> {
        fetch(self.txn, Family::Persists, container_key(container))
    }

    /// Returns whether a failed persist may have left the file's object in the store.
    pub fn has_uncertain_persist(&self, entry: &ResolvedInode) -> Result<bool, StoreError> {
        let is_pending = entry.inode.file().is_some_and(|file| file.persistence == PersistenceState::ToBePersisted);
        Ok(is_pending && self.persist(entry.inode.container)?.is_some_and(|persist| persist.uncertain))
    }

    pub fn put_persist(&mut self, container: ContainerId, persist: &Persist) {
        self.txn.put(Family::Persists, container_key(container), persist);
    }

    /// Schedules a file's upload to the under store, to start in `after_ms`.
    pub fn schedule_persist(&mut self, container: ContainerId, inode: InodeId, after_ms: u64) {
        let due = AgeMs(self.age.0.saturating_add(after_ms));
        let mount = MountId::default();
        let key = String::new();
        let last_error = String::new();
        let attempt = Attempt(0);
        let persist =
            Persist { inode, mount, key, attempt, due, granted: false, uncertain: false, failures: 0, last_error };
        self.put_persist(container, &persist);
        self.effects.push(Effect::Persist(container));
    }

    /// Brings the next attempt forward to `after_ms` from now, if it is due later. A running attempt is unaffected,
    /// because it is already due.
    pub fn expedite_persist(&mut self, container: ContainerId, after_ms: u64) -> Result<(), StoreError> {
        let due = AgeMs(self.age.0.saturating_add(after_ms));
        if let Some(persist) = self.persist(container)?.filter(|persist| persist.due > due) {
            self.put_persist(container, &Persist { due, ..persist });
            self.effects.push(Effect::Persist(container));
        }
        Ok(())
    }

    /// Moves one edge. The inode keeps its ids, and both parents get a new modification time.
    pub fn move_edge(
        &mut self,
        entry: &ResolvedInode,
        from: &ResolvedInode,
        to: &ResolvedInode,
        name: &Name,
        change: impl FnOnce(&mut Inode),
    ) -> Result<(), StoreError> {
        let key = entry.edge_key();
        let mut inode = inode_at(self.txn, &key)?.ok_or_else(|| missing::<Inode>(Family::Edges, &key))?;
        self.txn.delete(Family::Edges, key);
        self.update_parent_on_removal(from, entry, Removal::Everywhere)?;
        self.take_remembered(to.inode.rights_table(), name)?;
        let moved = Arc::make_mut(&mut inode);
        moved.changed = self.log_index;
        // A draft that moves to its path is not renamed.
        let is_rename = !crate::SystemDirectory::contains(&entry.path);
        if is_rename && self.counters.rules >= crate::LEVEL_RENAME_TIMES {
            moved.extend(|extension| extension.renamed = Some(self.wall));
        }
        if is_rename && self.has_key_times() {
            moved.set_key_time(self.wall);
        }
        change(moved);
        let place = Parent { parent: to.inode.id, name: name.clone() };
        self.txn.put(Family::Inodes, inode_key(inode.id), &place);
        let is_directory = inode.is_directory();
        let container = inode.container;
        put_inode(self.txn, &edge_key(to.inode.id, name), inode);
        if self.has_freshness() && is_rename {
            self.effects.push(Effect::Renamed { from: entry.path.clone(), to: to.path.child(name) });
        }
        let pins = pins(self.txn)?;
        if pins.covers(self.txn, from.inode.id)? != pins.covers(self.txn, to.inode.id)? {
            self.effects.push(if is_directory { Effect::PinsChanged } else { Effect::Repinned(container) });
        }
        self.edit_entries(to, |directory| directory.add_entries(1, is_directory))
    }

    /// Updates the parent directory after `entry` was removed from it.
    pub fn update_parent_on_removal(
        &mut self,
        parent: &ResolvedInode,
        entry: &ResolvedInode,
        removal: Removal,
    ) -> Result<(), StoreError> {
        let log_index = self.log_index;
        let mut is_empty = false;
        let change = |directory: &mut Directory| {
            // A count that is too low is corrupt, possibly on this member only, and an audit reports it. The entry must
            // still have the same effect on all members.
            directory.children = directory.children.saturating_sub(1);
            directory.removed_at = log_index;
            is_empty = directory.children == 0 && directory.persisted && directory.mount.is_none();
        };
        match removal {
            Removal::Everywhere | Removal::External | Removal::MetadataOnly => self.edit_entries(parent, change)?,
            Removal::Expired => self.edit_directory(parent, change)?,
        }
        if is_empty && self.has_freshness() {
            let is_failed_write = entry.inode.file().is_some_and(|file| !file.complete);
            let emptied = removal == Removal::Everywhere || is_failed_write;
            self.edit(parent, |inode| inode.extend(|extension| extension.emptied = emptied))?;
        }
        if removal.may_remain_in_store() {
            self.mark_not_loaded(parent)?;
        }
        match &entry.name {
            // Removing an entry that was never in the store must not hide an object of the same name from a load.
            Some(name) if removal.may_remain_in_store() || entry.inode.is_in_store() => {
                self.record_removal_in_load(parent.inode.id, name, removal)
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Records that a name was removed, so that under-store responses older than this entry cannot restore it.
    pub fn record_removal(&mut self, parent: &ResolvedInode, name: &Name, removal: Removal) -> Result<(), StoreError> {
        let log_index = self.log_index;
        self.edit_directory(parent, |directory| directory.removed_at = log_index)?;
        if removal.may_remain_in_store() {
            self.mark_not_loaded(parent)?;
        }
        self.record_removal_in_load(parent.inode.id, name, removal)
    }

    /// Records that the under store may have names that a directory lacks.
    pub fn mark_not_loaded(&mut self, directory: &ResolvedInode) -> Result<(), StoreError> {
        let log_index = self.has_freshness().then_some(self.log_index);
        self.edit(directory, |inode| {
            if let Node::Directory(directory) = &mut inode.node {
                directory.loaded = false;
                inode.extend(|extension| extension.dropped_name = log_index);
            }
        })
    }

    fn announce_store_change(&mut self, mount: MountId, key: &str, is_vacated: bool) {
        if self.has_freshness() {
            self.effects.push(Effect::StoreChanged { mount, key: trim_slash(key).to_owned(), is_vacated });
        }
    }

    fn record_removal_in_load(&mut self, directory: InodeId, name: &Name, removal: Removal) -> Result<(), StoreError> {
        let load: Option<Load> = fetch(self.txn, Family::Loads, inode_key(directory))?;
        let Some(mut load) = load else { return Ok(()) };
        match removal {
            Removal::MetadataOnly | Removal::Expired => load.holes = true,
            Removal::Everywhere | Removal::External => {
                let key = edge_key(directory, name);
                if self.txn.get(Family::Loads, &key)?.is_some() {
                    return Ok(());
                }
                if load.removed == MAX_TOMBSTONES {
                    return self.end_load(directory);
                }
                load.removed += 1;
                self.txn.put_raw(Family::Loads, key, &[]);
            }
        }
        self.txn.put(Family::Loads, inode_key(directory), &load);
        Ok(())
    }

    /// Ends the load session of a directory, if one is open. Cost: at most [`MAX_TOMBSTONES`] deletions.
    pub fn end_load(&mut self, directory: InodeId) -> Result<(), StoreError> {
        if self.txn.get(Family::Loads, &inode_key(directory))?.is_none() {
            return Ok(());
        }
        let (start, end) = edge_range(directory, None);
        let limit = usize::try_from(MAX_TOMBSTONES).expect("the constant fits in usize");
        for (key, _) in self.txn.scan(Family::Loads, &start, &end, limit)? {
            self.txn.delete(Family::Loads, key);
        }
        self.txn.delete(Family::Loads, inode_key(directory));
        Ok(())
    }

    // ---- intents and operations

    /// Opens an intent for an under-store mutation. If `decides_outcome` is true, closing the intent decides the
    /// outcome of the caller's operation.
    pub fn open_intent(&mut self, mount: MountId, kind: IntentKind, decides_outcome: bool) -> IntentId {
        let id = self.intent_id();
        let operation = self.operation.filter(|_| decides_outcome);
        let intent = Intent { id, mount, attempt: Attempt(0), operation, opened: self.age, kind };
        self.txn.put(Family::Intents, intent_key(id), &intent);
        self.effects.push(Effect::OpenedIntent(id));
        id
    }

    /// Returns an intent id that is unique and in log order. Each entry, or item of a batch, opens at most one intent.
    fn intent_id(&self) -> IntentId {
        if self.counters.rules < LEVEL_BATCHES {
            return IntentId(self.log_index.0);
        }
        assert!(
            self.log_index.0 < 1 << (u64::BITS - u16::BITS),
            "log index {} does not fit in an intent id",
            self.log_index
        );
        // A batch has fewer than 2¹⁶ items.
        IntentId(self.log_index.0 << u16::BITS | u64::from(self.item))
    }

    /// Opens an intent that deletes the object of the file `target`.
    pub fn delete_object(
        &mut self,
        target: &ResolvedInode,
        fingerprint: Option<Fingerprint>,
        decides_outcome: bool,
    ) -> IntentId {
        let name = target.name.clone().expect("a file has a name");
        self.open_intent(
            target.mount,
            IntentKind::DeleteFile { key: target.key.to_string(), fingerprint, parent: target.parent, name },
            decides_outcome,
        )
    }

    /// Deletes an intent, and records `decided` as the outcome of the operation that waited for it. With `None`, no
    /// outcome is recorded, so the operation may run again.
    pub fn drop_intent(&mut self, intent: &Intent, decided: Option<Option<InodeId>>) -> Result<(), StoreError> {
        self.txn.delete(Family::Intents, intent_key(intent.id));
        self.remove_fence(intent.id);
        if let Some(tree) = intent.tree() {
            (0..tree.page_count()).for_each(|page| self.txn.delete(Family::State, tree.page_key(intent.id, page)));
        }
        // A published file keeps its name, so no listing can restore another object in its place.
        if !matches!(intent.kind, IntentKind::Publish { .. }) {
            for (mount, key) in reserved_keys(intent) {
                let is_source = intent.tree().is_some_and(|tree| trim_slash(&tree.source.key) == key);
                self.announce_store_change(mount, &key, is_source);
            }
        }
        self.effects.push(Effect::ClosedIntent(intent.id));
        let Some(operation) = intent.operation else { return Ok(()) };
        self.delete_outcome(operation)?;
        if let Some(inode) = decided {
            let record = OperationRecord { inode, mount: None, pending: None, age: self.age, failure: None };
            self.record_outcome(operation, &record);
        }
        Ok(())
    }

    pub fn record_outcome(&mut self, operation: OperationId, record: &OperationRecord) {
        if self.counters.rules >= LEVEL_ORDERED_OUTCOMES {
            self.txn.put(Family::Operations, outcome_key(self.log_index, operation), record);
        } else {
            self.txn.put(Family::Operations, operation_key(operation), record);
            self.txn.put_raw(Family::Operations, operation_age_key(record.age, operation), &[]);
        }
    }

    pub fn delete_outcome(&mut self, operation: OperationId) -> Result<(), StoreError> {
        let Some((key, record)) = self.index.outcome(self.txn, operation)? else { return Ok(()) };
        if parse_outcome_key(&key).is_none() {
            self.txn.delete(Family::Operations, operation_age_key(record.age, operation));
        }
        self.txn.delete(Family::Operations, key);
        Ok(())
    }

    /// Deletes a mount's record. The caller must remove its root directory.
    pub fn drop_mount(&mut self, mount: MountId) {
        self.txn.delete(Family::Mounts, mount_key(mount));
        self.effects.push(Effect::MountsChanged);
    }
}

/// Returns the inode that owns a container, even if the inode is detached.
pub(crate) fn container_owner(read: &dyn Read, container: ContainerId) -> Result<Option<InodeId>, StoreError> {
    let value = read.get(Family::Containers, &container_key(container))?;
    value.map(|bytes| Ok(InodeId(crate::key::parse_u64("containers", &bytes)?))).transpose()
}
