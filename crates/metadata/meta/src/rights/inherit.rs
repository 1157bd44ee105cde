//! Decides the rights of a name that has no inode. Every load passes through [`Step::restore_rights`].

use super::table::record;
use super::{Priority, Remembered, TableId, pending_lookup, rights_table};
use crate::access::Access;
use crate::entry::UfsEntry;
use crate::op::sync::attributes_after;
use crate::record::Inode;
use crate::reject::Reject;
use crate::step::Step;
use crate::store::{Read, StoreError};
use crate::walk::{OpError, Resolved, locate};
use types::Name;

/// The rights of an entry that need not be loaded, and the source of its own entries' rights.
pub(crate) struct Inheritance {
    pub access: Access,
    /// `None` if the table is unused.
    pub table: Option<TableId>,
    is_owner_only: bool,
}

impl Inheritance {
    pub fn of(read: &dyn Read, directory: &Inode) -> Result<Inheritance, StoreError> {
        Inheritance::new(read, directory.access(), Some(directory.rights_table()))
    }

    fn new(read: &dyn Read, access: Access, table: Option<TableId>) -> Result<Inheritance, StoreError> {
        let header = table.map(|table| rights_table(read, table)).transpose()?.flatten();
        let table = table.filter(|_| header.is_some());
        Ok(Inheritance { access, table, is_owner_only: header.is_some_and(|header| header.is_owner_only) })
    }

    /// Returns the entry `name` as it would be loaded from a bucket.
    pub fn child(&self, read: &dyn Read, name: &Name, is_directory: bool) -> Result<Inheritance, StoreError> {
        let rights = self.table.map(|table| record(read, table, name)).transpose()?.flatten();
        let access = self.child_access(rights.as_ref(), is_directory);
        Inheritance::new(read, access, rights.and_then(|rights| rights.table))
    }

    /// Returns the rights that an entry of a bucket gets, given its record.
    pub fn child_access(&self, rights: Option<&Remembered>, is_directory: bool) -> Access {
        match rights {
            Some(rights) if rights.is_directory == is_directory => rights.access.clone(),
            Some(rights) if self.is_private(rights) => rights.access.converted(is_directory),
            Some(_) | None if self.is_owner_only => self.access.of_loaded_child(is_directory).owner_only(),
            Some(_) | None => self.access.of_loaded_child(is_directory),
        }
    }

    pub fn is_private(&self, rights: &Remembered) -> bool {
        let loaded = self.access.of_loaded_child(rights.is_directory);
        Priority::of(&rights.access, &loaded, rights.is_directory, &self.access) == Priority::Private
    }
}

/// Returns whether an inode has exactly the rights that a load from a bucket would give it.
pub fn has_inherited_rights(read: &dyn Read, inode: &Inode) -> Result<bool, StoreError> {
    if inode.extension().follows_store {
        return Ok(false);
    }
    locate(read, inode.id)?.map_or(Ok(false), |resolved| is_inherited(read, &resolved))
}

/// Like [`has_inherited_rights`], for the last inode of a path.
pub(crate) fn is_inherited(read: &dyn Read, resolved: &Resolved) -> Result<bool, StoreError> {
    let entry = &resolved.last().inode;
    let loaded = Inheritance::of(read, &resolved.parent().inode)?.child_access(None, entry.is_directory());
    Ok(!resolved.mount.has_modes() && entry.access() == loaded)
}

impl Step<'_, '_> {
    /// Gives a loaded inode its inherited or remembered rights. The inode has those that the store has supplied.
    pub fn restore_rights(
        &mut self,
        parent: &Inheritance,
        inode: &mut Inode,
        found: &UfsEntry,
    ) -> Result<(), StoreError> {
        let rights = parent.table.map(|table| self.take_remembered(table, &found.name)).transpose()?.flatten();
        if let Some(rights) = &rights {
            self.adopt_table(inode, rights)?;
        }
        if found.mode.is_none() {
            inode.set_access(parent.child_access(rights.as_ref(), found.directory));
        } else if let Some(rights) = rights.filter(|rights| rights.is_directory == found.directory) {
            // The result is that of a recheck of the forgotten inode.
            inode.set_access(rights.access);
            inode.extend(|extension| extension.follows_store = rights.follows_store);
            let (mode, owner, group) = attributes_after(inode, found);
            let access = Access { owner: owner.into(), group: group.into(), mode, acl: inode.acl().clone() };
            inode.set_access(access);
        } else if parent.is_owner_only {
            inode.set_access(inode.access().owner_only());
            inode.extend(|extension| extension.follows_store = false);
        }
        Ok(())
    }

    /// Fails if the first missing name was forgotten after the request had looked it up. The retry looks again.
    pub fn check_looked_up(&self, resolved: &Resolved) -> Result<(), OpError> {
        if !self.caller.superuser
            && let Some(pending) = pending_lookup(self.read(), resolved)?
        {
            let path = resolved.last().path.child(&pending.name);
            return Err(Reject::Busy(format!("{path} was just dropped from the cache; try again")).into());
        }
        Ok(())
    }

    /// Ends the remembered rights of a name that a user creates. A directory keeps those of its former entries, whose
    /// objects may still return.
    pub fn replace_rights(&mut self, parent: &Inode, name: &Name, inode: &mut Inode) -> Result<(), StoreError> {
        if let Some(rights) = self.take_remembered(parent.rights_table(), name)?
            && inode.directory().is_some_and(|directory| directory.mount.is_none())
        {
            self.adopt_table(inode, &rights)?;
        }
        Ok(())
    }
}
