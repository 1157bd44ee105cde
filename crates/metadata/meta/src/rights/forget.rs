//! Remembers the rights of inodes that are dropped without being deleted. [`Step::unlink`] calls
//! [`Step::remember_tree`] for every kind of forgetting.

use super::inherit::Inheritance;
use super::table::held_table;
use super::{Priority, Remembered, RightsTable, TableHolder, TableId, rights_table, rights_usage};
use crate::access::Access;
use crate::entry::LEVEL_PRIVATE_DIRECTORIES;
use crate::op::close_stream::may_stream;
use crate::read::children;
use crate::record::Inode;
use crate::step::{Removal, Step};
use crate::store::{Read, StoreError};
use crate::system::SystemDirectory;
use crate::walk::ResolvedInode;
use types::{Acl, IntentId, MountId, Name};

/// The maximum number of inodes below a directory that one log entry forgets.
pub const FORGOTTEN_INODES_MAX: usize = 1_000;
/// Records that lead to other records may exceed their capacity by an eighth of the limit, and at least by this many.
const HOLDER_ALLOWANCE_MIN: u64 = 256;
/// The tables of a copied tree have no inode to take their ids from. These start above all inode ids.
const FIRST_COPY_TABLE: u64 = 1 << 63;

/// An inode below the top of a tree.
struct Descendant {
    /// The position of its parent in the list, or `None` for the top.
    parent: Option<usize>,
    name: Name,
    inode: Inode,
}

/// The source of a returning entry's rights, if none are remembered.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Source {
    /// The directory, because a bucket has no owners.
    Directory,
    /// The same file in a store that has owners and modes.
    SameFile,
    /// A new file in such a store.
    NewFile,
}

/// Returns whether one log entry can forget an inode with all its descendants.
pub fn is_small_tree(read: &dyn Read, top: &Inode) -> Result<bool, StoreError> {
    Ok(descendants(read, top)?.is_some())
}

/// Returns the descendants of `top`, parents first, or `None` if they exceed [`FORGOTTEN_INODES_MAX`].
fn descendants(read: &dyn Read, top: &Inode) -> Result<Option<Vec<Descendant>>, StoreError> {
    let has_entries = |inode: &Inode| inode.directory().is_some_and(|directory| directory.children > 0);
    let mut found = Vec::new();
    let mut pending = Vec::from_iter(has_entries(top).then_some((None, top.id)));
    while let Some((parent, directory)) = pending.pop() {
        for (name, inode) in children(read, directory, None, FORGOTTEN_INODES_MAX + 1 - found.len())? {
            pending.extend(has_entries(&inode).then_some((Some(found.len()), inode.id)));
            found.push(Descendant { parent, name, inode });
        }
        if found.len() > FORGOTTEN_INODES_MAX {
            return Ok(None);
        }
    }
    Ok(Some(found))
}

impl Step<'_, '_> {
    /// Remembers the rights of `top` and its descendants, wherever a load would give them others.
    pub fn remember_tree(&mut self, parent: &Inode, top: &ResolvedInode, removal: Removal) -> Result<(), StoreError> {
        let can_return = self.has_teams() && !top.is_mount_root() && !SystemDirectory::contains(&top.path);
        let Some(name) = top.name.as_ref().filter(|_| can_return) else { return Ok(()) };
        let source = self.source(top.mount, removal);
        match descendants(self.read(), &top.inode)? {
            Some(below) => {
                for entry in below.iter().rev() {
                    let directory = entry.parent.map_or(&*top.inode, |position| &below[position].inode);
                    self.remember(directory, &entry.name, &entry.inode, source, removal)?;
                }
            }
            None => self.make_owner_only(&top.inode)?,
        }
        self.remember(parent, name, &top.inode, source, removal)
    }

    /// Keeps the objects that a rename of `original` has left at another name as private as the original. A directory
    /// that may contain private entries is closed as a whole.
    pub fn remember_copy(
        &mut self,
        intent: IntentId,
        parent: &Inode,
        name: &Name,
        original: &Inode,
    ) -> Result<(), StoreError> {
        let mut access = original.access();
        let is_closed = self.may_hold_private(original)?;
        if is_closed {
            access = access.owner_only();
        }
        let is_directory = original.is_directory();
        if access == Inheritance::of(self.read(), parent)?.child_access(None, is_directory) {
            return Ok(());
        }
        let priority = inherited_priority(parent, &access, is_directory);
        let mut table = self.take_remembered(parent.rights_table(), name)?.and_then(|rights| rights.table);
        if is_closed && table.is_none() && self.counters.rules >= LEVEL_PRIVATE_DIRECTORIES {
            table = self.remember_copied_entries(intent, original, &access)?;
        }
        let rights =
            Remembered { access, is_directory, follows_store: false, table, since: self.wall, needs_lookup: false };
        self.insert_remembered(parent, name, &rights, priority)
    }

    /// Remembers the rights below `original` for a copy of it that has the rights `access`, and returns the copy's table.
    /// Private entries then stay private when their owner moves them out of the closed directory.
    fn remember_copied_entries(
        &mut self,
        intent: IntentId,
        original: &Inode,
        access: &Access,
    ) -> Result<Option<TableId>, StoreError> {
        let Some(mut below) = descendants(self.read(), original)? else { return Ok(None) };
        let usage = rights_usage(self.read())?;
        // If a directory's record were refused, the table below it would name the original as its holder.
        if usage.entries + below.len() as u64 >= Priority::Ordinary.capacity(usage.limit) {
            return Ok(None);
        }
        let mut top = original.clone();
        top.set_access(access.clone());
        let first_table = FIRST_COPY_TABLE + intent.0 * (FORGOTTEN_INODES_MAX as u64 + 1);
        let copies = std::iter::once(&mut top).chain(below.iter_mut().map(|entry| &mut entry.inode));
        for (table, copy) in (first_table..).zip(copies) {
            copy.extend(|extension| extension.rights_table = Some(TableId(table)));
        }
        for entry in below.iter().rev() {
            let directory = entry.parent.map_or(&top, |position| &below[position].inode);
            self.remember(directory, &entry.name, &entry.inode, Source::Directory, Removal::External)?;
        }
        Ok(held_table(self.read(), &top)?.map(|_| top.rights_table()))
    }

    /// Returns whether a record of the lowest priority would be accepted.
    pub fn has_spare_rights_capacity(&self) -> Result<bool, StoreError> {
        let usage = rights_usage(self.read())?;
        Ok(usage.entries < Priority::Ordinary.capacity(usage.limit))
    }

    fn source(&self, mount: MountId, removal: Removal) -> Source {
        match self.index.mounts.get(&mount).is_some_and(|mount| mount.has_modes()) {
            false => Source::Directory,
            true if removal == Removal::External => Source::NewFile,
            true => Source::SameFile,
        }
    }

    fn may_hold_private(&self, top: &Inode) -> Result<bool, StoreError> {
        let Some(below) = descendants(self.read(), top)? else { return Ok(true) };
        for inode in below.iter().map(|entry| &entry.inode).chain([top]) {
            if held_table(self.read(), inode)?.is_some_and(|table| table.priority == Priority::Private) {
                return Ok(true);
            }
        }
        Ok(below.iter().any(|entry| {
            let directory = entry.parent.map_or(top, |position| &below[position].inode);
            inherited_priority(directory, &entry.inode.access(), entry.inode.is_directory()) == Priority::Private
        }))
    }

    fn remember(
        &mut self,
        parent: &Inode,
        name: &Name,
        inode: &Inode,
        source: Source,
        removal: Removal,
    ) -> Result<(), StoreError> {
        let below = held_table(self.read(), inode)?.map(|table| table.priority);
        let own = self.own_priority(parent, inode, source)?;
        let Some(priority) = own.max(below) else { return Ok(()) };
        let rights = Remembered {
            access: inode.access(),
            is_directory: inode.is_directory(),
            follows_store: inode.extension().follows_store || (own.is_none() && source != Source::Directory),
            table: below.map(|_| inode.rights_table()),
            since: self.wall,
            needs_lookup: removal == Removal::MetadataOnly && priority == Priority::Private,
        };
        self.insert_remembered(parent, name, &rights, priority)
    }

    /// Ranks an inode's own rights. Returns `None` if they need no record.
    fn own_priority(&self, parent: &Inode, inode: &Inode, source: Source) -> Result<Option<Priority>, StoreError> {
        // Forgetting a file that exists only in the cache deletes it.
        if let Some(file) = inode.file().filter(|_| !inode.is_in_store()) {
            let is_streaming = !file.complete && may_stream(file.write_type, self.counters.rules);
            if !is_streaming && !self.persist(inode.container)?.is_some_and(|persist| persist.uncertain) {
                return Ok(None);
            }
        }
        let own = inode.access();
        let is_directory = inode.is_directory();
        if source == Source::Directory {
            let loaded = Inheritance::of(self.read(), parent)?.child_access(None, is_directory);
            return Ok((own != loaded).then(|| inherited_priority(parent, &own, is_directory)));
        }
        if own.acl.is_empty() && (source == Source::NewFile || inode.extension().follows_store) {
            return Ok(None);
        }
        let stored = Access { mode: inode.store_mode(), acl: Acl::EMPTY, ..own.clone() };
        Ok(Some(Priority::of(&own, &stored, is_directory, &parent.access())))
    }

    /// Adds a record if its priority has capacity left. Otherwise a private entry makes its directory owner-only.
    fn insert_remembered(
        &mut self,
        parent: &Inode,
        name: &Name,
        rights: &Remembered,
        priority: Priority,
    ) -> Result<(), StoreError> {
        let table = parent.rights_table();
        // A repair may have given the name an inode while it had a record.
        self.take_remembered(table, name)?;
        let usage = rights_usage(self.read())?;
        let allowance = rights.table.map_or(0, |_| HOLDER_ALLOWANCE_MIN.max(usage.limit.entries / 8));
        // Only a private record may take the capacity that is reserved for private ones.
        let allowance = if priority == Priority::Private { allowance } else { allowance.min(usage.limit.entries / 8) };
        if usage.entries >= priority.capacity(usage.limit).saturating_add(allowance) {
            return if priority == Priority::Private { self.make_owner_only(parent) } else { Ok(()) };
        }
        let mut header = self.header_of(parent)?;
        header.entries += 1;
        header.priority = header.priority.max(priority);
        self.put_table(table, &header)?;
        self.put_remembered(table, name, rights);
        rights.table.map_or(Ok(()), |below| self.set_holder(below, TableHolder::Forgotten(table, name.clone())))
    }

    fn set_holder(&mut self, table: TableId, holder: TableHolder) -> Result<(), StoreError> {
        let Some(header) = rights_table(self.read(), table)? else { return Ok(()) };
        self.put_table(table, &RightsTable { holder, ..header })
    }

    fn make_owner_only(&mut self, directory: &Inode) -> Result<(), StoreError> {
        if !rights_usage(self.read())?.limit.is_enforced {
            return Ok(());
        }
        let header = RightsTable { priority: Priority::Private, is_owner_only: true, ..self.header_of(directory)? };
        self.put_table(directory.rights_table(), &header)
    }

    fn header_of(&self, directory: &Inode) -> Result<RightsTable, StoreError> {
        let holder = TableHolder::Loaded(directory.id);
        let unused = RightsTable { holder, entries: 0, priority: Priority::Ordinary, is_owner_only: false };
        Ok(held_table(self.read(), directory)?.unwrap_or(unused))
    }
}

/// Ranks rights against those that an entry of `parent` inherits.
fn inherited_priority(parent: &Inode, own: &Access, is_directory: bool) -> Priority {
    let parent = parent.access();
    Priority::of(own, &parent.of_loaded_child(is_directory), is_directory, &parent)
}
