//! The further permission checks that apply to ordinary users while authentication is required.

use super::walk::TreeWalk;
use super::{FileSystem, Freshness, check_changeable};
use master_shared::error::Error;
use meta::{Caller, Inode, Mount, Reject, Remove};
use std::collections::HashMap;
use std::sync::Arc;
use types::{GfsPath, Principal, Right};

impl FileSystem {
    pub(super) fn is_restricted(&self, principal: &Principal) -> bool {
        self.shared().config.security.is_required() && !self.caller(principal).superuser
    }

    /// Returns the mounts as [`FileSystem::shown_mount`] does.
    pub async fn shown_mounts(&self, principal: &Principal) -> Result<Vec<Mount>, Error> {
        let mut shown = Vec::new();
        for mount in self.mounts().await? {
            shown.push(self.shown_mount(principal, mount).await?);
        }
        Ok(shown)
    }

    /// Removes the store's settings, and also its URI unless the caller may enter the mount. Users who may enter it need
    /// the URI to map the store's paths.
    pub async fn shown_mount(&self, principal: &Principal, mut mount: Mount) -> Result<Mount, Error> {
        if !self.is_restricted(principal) {
            return Ok(mount);
        }
        mount.properties.clear();
        mount.secrets.clear();
        let root = self.inode_at(&self.caller(principal), &mount.path).await?;
        if root.and_then(|root| self.caller(principal).check(Right::EXECUTE, &root, &mount.path)).is_err() {
            mount.uri.clear();
        }
        Ok(mount)
    }

    /// Fails unless the caller could remove each entry of the tree by itself. The log entry checks only the top.
    ///
    /// Cost: a listing of each directory that has not been loaded, and a scan of those that have subdirectories.
    pub(super) async fn check_tree_removable(&self, principal: &Principal, op: &Remove) -> Result<(), Error> {
        let caller = self.caller(principal);
        let resolved = self.handle.read(|read| meta::resolve(read, &caller, &op.path)).await??;
        if resolved.found(&op.path)?.path == resolved.mount.path {
            return Ok(());
        }
        check_changeable(&caller, resolved.parent())?;

        let (mut walk, mut entered) = (TreeWalk::new(&self.handle), HashMap::new());
        let mut unchecked = vec![op.path.clone()];
        loop {
            for path in unchecked.drain(..) {
                if let Some(inode) = self.check_emptiable(principal, &path, !op.goosefs_only).await? {
                    walk.enter(path, inode.id);
                    entered.insert(inode.id, inode);
                }
            }
            let Some(page) = walk.next_page().await? else { return Ok(()) };
            let parent = entered.get(&page.directory).ok_or_else(|| changed(&page.path))?;
            for (name, child) in page.entries.iter().filter(|(_, child)| !child.extension().hidden) {
                let path = page.path.child(name);
                caller.check_sticky(parent, child, &path)?;
                unchecked.extend(child.is_directory().then_some(path));
            }
            if page.is_last {
                entered.remove(&page.directory);
            }
        }
    }

    /// Checks the permission to empty one directory. Returns its inode if its entries must be checked too.
    async fn check_emptiable(
        &self,
        principal: &Principal,
        path: &GfsPath,
        loads: bool,
    ) -> Result<Option<Arc<Inode>>, Error> {
        let caller = self.caller(principal);
        // A directory that has vanished may have been renamed into the part of the tree that was checked already.
        let current = async || self.inode_at(&caller, path).await?.map_err(|_| changed(path));
        let mut inode = current().await?;
        if loads && inode.directory().is_some_and(|directory| directory.persisted && !directory.loaded) {
            self.list(principal, path, Freshness::Once).await?;
            inode = current().await?;
        }
        let Some(directory) = inode.directory().filter(|directory| directory.children > 0) else { return Ok(None) };
        caller.check(Right::READ.and(Right::WRITE).and(Right::EXECUTE), &inode, path)?;
        Ok((!directory.flat || inode.access().is_sticky_for(&caller)).then_some(inode))
    }

    async fn inode_at(&self, caller: &Caller, path: &GfsPath) -> Result<Result<Arc<Inode>, Reject>, Error> {
        Ok(self.handle.read(|read| meta::status(read, caller, path)).await?.map(|status| status.spot.inode))
    }
}

fn changed(path: &GfsPath) -> Error {
    Reject::Busy(format!("{path} changed while its permissions were checked; retry")).into()
}
