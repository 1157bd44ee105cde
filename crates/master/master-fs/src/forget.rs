//! Drops the metadata of a large tree in steps, because one log entry can remember the rights of only a few entries.

use super::FileSystem;
use super::walk::TreeWalk;
use master_shared::error::Error;
use meta::{FORGOTTEN_INODES_MAX, LEVEL_TEAMS, RightsOp};
use std::time::Duration;
use types::{GfsPath, OperationId, Principal};

/// How long a call works on a tree before it asks the client to call again.
pub(super) const CALL_BUDGET: Duration = Duration::from_secs(10);

impl FileSystem {
    /// Forgets everything below `top`, children first, unless one log entry can forget the whole tree.
    pub(super) async fn forget_large_tree(
        &self,
        principal: &Principal,
        operation: Option<OperationId>,
        top: &GfsPath,
    ) -> Result<(), Error> {
        let caller = self.caller(principal);
        let Ok(status) = self.handle.read(|read| meta::status(read, &caller, top)).await? else { return Ok(()) };
        if self.shared().feature_level() < LEVEL_TEAMS
            || self.handle.read(|read| meta::is_small_tree(read, &status.spot.inode)).await?
            || self.has_run(operation).await?
        {
            return Ok(());
        }
        let deadline = self.shared().clock.monotonic() + CALL_BUDGET;
        let mut walk = TreeWalk::new(&self.handle);
        walk.enter(top.clone(), status.spot.inode.id);
        let mut leaves = Vec::new();
        let mut parents = Vec::new();
        while let Some(page) = walk.next_page().await? {
            for (name, inode) in &page.entries {
                if inode.directory().is_some_and(|directory| directory.children > 0) {
                    walk.enter(page.path.child(name), inode.id);
                    parents.push(inode.id);
                } else {
                    leaves.push(inode.id);
                }
            }
            while leaves.len() >= FORGOTTEN_INODES_MAX {
                let inodes = leaves.drain(..FORGOTTEN_INODES_MAX).collect();
                self.submit(principal, None, RightsOp::Forget { top: top.clone(), inodes }.into()).await?;
                if self.shared().clock.monotonic() >= deadline {
                    return Err(Error::InProgress);
                }
            }
        }
        leaves.extend(parents.into_iter().rev());
        for inodes in leaves.chunks(FORGOTTEN_INODES_MAX) {
            let op = RightsOp::Forget { top: top.clone(), inodes: inodes.to_vec() };
            self.submit(principal, None, op.into()).await?;
        }
        Ok(())
    }
}
