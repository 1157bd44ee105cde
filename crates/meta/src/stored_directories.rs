//! Marks the directories that are in the under store, or that an upload may create there at any moment.

use crate::entry::LEVEL_PRESUMED_DIRECTORIES;
use crate::record::Inode;
use crate::step::Step;
use crate::store::StoreError;
use crate::walk::{Resolved, ResolvedInode};

impl Step<'_, '_> {
    /// Marks directories as persisted, because one of their descendants is in the under store. `ancestors` is ordered
    /// from `/` downwards. Works upwards, and stops at the first directory that is already known to be there.
    pub fn mark_persisted(&mut self, ancestors: &[ResolvedInode]) -> Result<(), StoreError> {
        let is_unconfirmed = |inode: &Inode| !is_marked(inode) || inode.extension().presumed;
        for ancestor in ancestors.iter().rev().take_while(|ancestor| is_unconfirmed(&ancestor.inode)) {
            self.edit_directory(ancestor, |directory| directory.persisted = true)?;
            if ancestor.inode.extension().presumed {
                self.edit(ancestor, |inode| inode.extend(|extension| extension.presumed = false))?;
            }
        }
        Ok(())
    }

    /// Marks the parents of a file as persisted before its upload completes. They are the first `depth` inodes of
    /// `file`.
    ///
    /// The uploader may die before it creates them, so their absence from the store does not show that another program
    /// has removed them. In a bucket, [`crate::Extension::emptied`] keeps such a directory.
    pub fn presume_persisted(&mut self, file: &Resolved, depth: usize) -> Result<(), StoreError> {
        let records_presumption = self.has_presumed_directories() && file.mount.has_modes() && !file.is_hidden();
        for parent in file.spots[..depth].iter().rev().take_while(|parent| !is_marked(&parent.inode)) {
            self.edit_directory(parent, |directory| directory.persisted = true)?;
            // No client has asked for an implicit directory, so it need not outlive the failed write.
            if records_presumption && !parent.inode.extension().implicit {
                self.edit(parent, |inode| inode.extend(|extension| extension.presumed = true))?;
            }
        }
        Ok(())
    }

    /// Returns whether the feature level is at least [`LEVEL_PRESUMED_DIRECTORIES`].
    pub fn has_presumed_directories(&self) -> bool {
        self.counters.rules >= LEVEL_PRESUMED_DIRECTORIES
    }
}

fn is_marked(inode: &Inode) -> bool {
    inode.directory().is_some_and(|directory| directory.persisted)
}
