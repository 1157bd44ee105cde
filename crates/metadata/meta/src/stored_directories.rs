//! Marks the directories that are in the under store, or that an upload or a rename may create there at any moment.

use crate::entry::LEVEL_PRESUMED_DIRECTORIES;
use crate::record::Inode;
use crate::step::Step;
use crate::store::StoreError;
use crate::walk::{Resolved, ResolvedInode};

impl Step<'_, '_> {
    /// Marks directories as persisted, because one of their descendants is in the under store. `ancestors` is ordered
    /// from `/` downwards. None of them is only presumed to be there afterwards.
    pub fn mark_persisted(&mut self, ancestors: &[ResolvedInode]) -> Result<(), StoreError> {
        for ancestor in ancestors.iter().rev().take_while(|ancestor| !is_marked(&ancestor.inode)) {
            self.edit_directory(ancestor, |directory| directory.persisted = true)?;
        }
        for ancestor in ancestors.iter().filter(|ancestor| ancestor.inode.extension().presumed) {
            self.edit(ancestor, |inode| inode.extend(|extension| extension.presumed = false))?;
        }
        Ok(())
    }

    /// Marks the parents of an upload's or a rename's target as persisted, before the operation completes. They are the
    /// first `depth` inodes of `target`.
    ///
    /// The operation may fail before it creates them, so their absence from the store does not show that another
    /// program has removed them.
    pub fn presume_persisted(&mut self, target: &Resolved, depth: usize) -> Result<(), StoreError> {
        let records_presumption = self.has_presumed_directories() && !target.is_hidden();
        for parent in target.spots[..depth].iter().rev().take_while(|parent| !is_marked(&parent.inode)) {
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
