//! Protects the entries of sticky directories from recursive deletes while authentication is not required.
//! [`super::restricted`] has the stricter check of secured clusters.

use super::walk::TreeWalk;
use super::{FileSystem, Freshness, check_changeable};
use master_shared::error::Error;
use meta::{Inode, Remove};
use std::collections::HashMap;
use types::Principal;

impl FileSystem {
    /// Fails if a sticky directory in the loaded or remembered part of the tree has an entry that the caller may not remove.
    ///
    /// Cost: a scan of the directories that have subdirectories, and a listing of other users' sticky directories.
    pub(super) async fn check_sticky_tree(&self, principal: &Principal, op: &Remove) -> Result<(), Error> {
        let caller = self.caller(principal);
        // Applying the delete reports the errors of the path itself.
        let Ok(resolved) = self.handle.read(|read| meta::resolve(read, &caller, &op.path)).await? else {
            return Ok(());
        };
        let is_entry = resolved.missing.is_empty() && op.path != resolved.mount.path;
        if !is_entry || check_changeable(&caller, resolved.parent()).is_err() {
            return Ok(());
        }
        let mut walk = TreeWalk::new(&self.handle);
        let mut sticky = HashMap::new();
        let mut unchecked = vec![(op.path.clone(), Inode::clone(&resolved.last().inode))];
        loop {
            for (path, inode) in unchecked.drain(..) {
                let Some(directory) = inode.directory() else { continue };
                // A forgotten subdirectory may be sticky.
                let reloads = !op.goosefs_only
                    && !directory.loaded
                    && self.handle.read(|read| meta::rights_table(read, inode.rights_table())).await?.is_some();
                if reloads {
                    self.list(&Principal::system(), &path, Freshness::Once).await?;
                }
                if inode.access().is_sticky_for(&caller) {
                    if !op.goosefs_only && directory.persisted && !directory.loaded {
                        self.list(principal, &path, Freshness::Once).await?;
                    }
                    walk.enter(path, inode.id);
                    sticky.insert(inode.id, inode);
                } else if reloads || !directory.flat {
                    walk.enter(path, inode.id);
                }
            }
            let Some(page) = walk.next_page().await? else { return Ok(()) };
            for (name, child) in page.entries.into_iter().filter(|(_, child)| !child.extension().hidden) {
                if let Some(parent) = sticky.get(&page.directory) {
                    caller.check_sticky(parent, &child, &page.path.child(&name))?;
                }
                if child.is_directory() {
                    unchecked.push((page.path.child(&name), child));
                }
            }
            if page.is_last {
                sticky.remove(&page.directory);
            }
        }
    }
}
