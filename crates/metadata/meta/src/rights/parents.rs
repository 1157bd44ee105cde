//! Creates missing parent directories. Nobody has asked for their rights, so remembered ones apply again.

use super::inherit::Inheritance;
use super::table::record;
use crate::access::{Access, Requested};
use crate::entry::LEVEL_PREFIX_RIGHTS;
use crate::permission::Caller;
use crate::record::Node;
use crate::reject::Reject;
use crate::step::Step;
use crate::store::{Read, StoreError};
use crate::walk::{OpError, Resolved, ResolvedInode, split_rejection};
use std::sync::Arc;
use types::{Mode, Name, Right};

/// The leading missing directories of a path that a write brings back: the caller may traverse them all, and create
/// entries in the last.
#[derive(Default)]
pub(crate) struct Returning {
    pub count: usize,
    /// The rights of the last one.
    pub access: Option<Access>,
    /// The last one has a table of remembered rights.
    has_table: bool,
    /// A load would admit more users to the last one.
    is_private: bool,
}

impl Returning {
    /// Fails if the write would replace a private directory that does not admit the caller.
    fn find(read: &dyn Read, caller: &Caller, resolved: &Resolved, parents: &[Name]) -> Result<Returning, OpError> {
        let mut returning = Returning::default();
        let change = Right::WRITE.and(Right::EXECUTE);
        let mut directory = Inheritance::of(read, &resolved.last().inode)?;
        let mut path = resolved.last().path.clone();
        let mut is_reachable = true;
        let mut denial = None;
        for (position, name) in parents.iter().enumerate() {
            let Some(table) = directory.table else { break };
            let Some(rights) = record(read, table, name)?.filter(|rights| rights.is_directory) else { break };
            let is_private = directory.is_private(&rights);
            directory = directory.child(read, name, true)?;
            path = path.child(name);
            is_reachable &= rights.access.allows(caller, Right::EXECUTE);
            if is_reachable && rights.access.allows(caller, change) {
                let has_table = directory.table.is_some();
                returning = Returning { count: position + 1, access: Some(rights.access), has_table, is_private };
                denial = None;
            } else if is_private && denial.is_none() {
                denial = Some(Reject::Denied { user: caller.user.to_string(), right: change, path: path.clone() });
            }
        }
        denial.map_or(Ok(returning), |denial| Err(denial.into()))
    }
}

impl Resolved {
    /// Returns whether a write below the missing `parents` restores all remembered rights on its path, and ends none.
    /// The result holds from [`LEVEL_PREFIX_RIGHTS`] on.
    pub fn restores_rights(&self, read: &dyn Read, caller: &Caller, parents: &[Name]) -> Result<bool, StoreError> {
        let returning = split_rejection(Returning::find(read, caller, self, parents))?;
        Ok(returning.is_ok_and(|returning| returning.count > 0 && !returning.has_table))
    }

    /// Returns whether a request to create this missing directory brings back a private one instead. In a bucket, a
    /// directory vanishes with its last key, although nobody has asked to remove its protection. The result holds from
    /// [`crate::LEVEL_PRIVATE_DIRECTORIES`] on.
    ///
    /// Errors: the private directory does not admit the caller.
    pub(crate) fn find_private_directory(&self, read: &dyn Read, caller: &Caller, mode: Mode) -> Result<bool, OpError> {
        if self.missing.is_empty() || self.mount.has_modes() {
            return Ok(false);
        }
        let returning = Returning::find(read, caller, self, &self.missing)?;
        let is_owner_only = |mode: Mode| mode.bits() & 0o077 == 0;
        // A caller that asks for a directory of its own must not get a shared one.
        let is_acceptable = returning.access.is_some_and(|access| is_owner_only(access.mode) || !is_owner_only(mode));
        Ok(returning.count == self.missing.len() && returning.is_private && is_acceptable)
    }

    /// Returns whether creating this missing directory with `mode`, before the umask, restores its remembered rights.
    /// The result holds from [`crate::LEVEL_PRIVATE_DIRECTORIES`] on.
    pub fn restores_directory(&self, read: &dyn Read, caller: &Caller, mode: Mode) -> Result<bool, StoreError> {
        Ok(split_rejection(self.find_private_directory(read, caller, mode))?.unwrap_or(false))
    }
}

impl Step<'_, '_> {
    /// Finds those of the missing `parents` that return with their remembered rights.
    pub fn returning(&self, resolved: &Resolved, parents: &[Name]) -> Result<Returning, OpError> {
        if parents.is_empty() || self.counters.rules < LEVEL_PREFIX_RIGHTS {
            return Ok(Returning::default());
        }
        Returning::find(self.read(), self.caller, resolved, parents)
    }

    /// Fails if a new entry would take the name of a vanished private directory that does not admit the caller. That
    /// would end its protection, and its owner's next files would be open.
    pub fn check_not_private(&self, resolved: &Resolved) -> Result<(), OpError> {
        let is_checked = self.counters.rules >= crate::LEVEL_PRIVATE_DIRECTORIES && !resolved.mount.has_modes();
        if is_checked && !self.caller.superuser {
            Returning::find(self.read(), self.caller, resolved, &resolved.missing)?;
        }
        Ok(())
    }

    /// Creates the missing `parents`, and returns them from the top down.
    pub fn create_parents(
        &mut self,
        resolved: &Resolved,
        parents: &[Name],
        requested: Requested,
    ) -> Result<Vec<ResolvedInode>, OpError> {
        let change = Right::WRITE.and(Right::EXECUTE);
        let returning = self.returning(resolved, parents)?;
        let mut created: Vec<ResolvedInode> = Vec::new();
        for name in parents {
            let parent = created.last().unwrap_or(resolved.last());
            let is_returning = created.len() < returning.count;
            let rights = record(self.read(), parent.inode.rights_table(), name)?
                .filter(|rights| rights.is_directory && (is_returning || rights.access.allows(self.caller, change)));
            let directory = self.new_directory(&parent.inode);
            let mut child = self.create_child(parent, name, requested, Node::Directory(directory))?;
            if let Some(rights) = rights {
                Arc::make_mut(&mut child.inode).set_access(rights.access.clone());
                self.edit(&child, |inode| inode.set_access(rights.access))?;
            }
            created.push(child);
        }
        Ok(created)
    }
}
