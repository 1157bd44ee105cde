//! Gives a directory and its contents to a team. Nothing is listed: entries that are loaded later inherit their rights.

use super::FileSystem;
use super::forget::CALL_BUDGET;
use super::walk::TreeWalk;
use master_shared::error::Error;
use meta::{CreateDirectory, Feature, Grant, Inode, Op, Reject, RightsOp};
use types::{GfsPath, InodeId, Mode, Principal};

/// The mode of the missing parents of a granted directory.
const PARENT_MODE: Mode = Mode::new(0o755);

impl FileSystem {
    /// Applies a grant. Returns the ancestors that the team or a reader may be unable to traverse. Idempotent: after
    /// [`Error::InProgress`], the next call skips the entries that are done.
    pub async fn grant(&self, principal: &Principal, grant: Grant) -> Result<Vec<GfsPath>, Error> {
        let caller = self.caller(principal);
        caller.check_superuser("grant a directory to a team")?;
        self.shared().check_feature(Feature::TEAMS)?;
        grant.check()?;
        let path = &grant.path;
        let _guard = self.prepare(principal, None, path).await?;
        if let Err(Reject::NotFound(_)) = self.handle.read(|read| meta::status(read, &caller, path)).await? {
            let op = CreateDirectory { path: path.clone(), recursive: true, allow_exists: true, mode: PARENT_MODE };
            self.submit_new(principal, None, path, Op::CreateDirectory(op)).await?;
        }
        self.submit(principal, None, RightsOp::Grant(grant.clone()).into()).await?;

        let resolved = self.handle.read(|read| meta::resolve(read, &caller, path)).await??;
        self.inherit_below(principal, path, &resolved.found(path)?.inode).await?;
        let closed = resolved.spots.iter().filter(|ancestor| !grant.may_traverse(&ancestor.inode));
        Ok(closed.map(|ancestor| ancestor.path.clone()).collect())
    }

    /// Gives the loaded entries of a tree the rights that a load would give them, parents first.
    async fn inherit_below(&self, principal: &Principal, path: &GfsPath, top: &Inode) -> Result<(), Error> {
        // The budget starts with the first change, so that a repeated call always makes progress.
        let mut deadline = None;
        let mut walk = TreeWalk::new(&self.handle);
        self.clear_rights(top.rights_table()).await?;
        walk.enter(path.clone(), top.id);
        while let Some(mut page) = walk.next_page().await? {
            let Some(parent) = self.handle.read(|read| meta::by_inode(read, page.directory)).await? else { continue };
            page.entries.retain(|(_, inode)| inode.can_inherit());
            let differing = page.entries.iter().filter(|(_, inode)| !inode.has_granted_rights(&parent.spot.inode));
            let inodes: Vec<InodeId> = differing.map(|(_, inode)| inode.id).collect();
            if !inodes.is_empty() {
                self.submit(principal, None, RightsOp::Inherit { directory: page.directory, inodes }.into()).await?;
                let now = self.shared().clock.monotonic();
                if now >= *deadline.get_or_insert(now + CALL_BUDGET) {
                    return Err(Error::InProgress);
                }
            }
            for (name, inode) in page.entries.iter().filter(|(_, inode)| inode.is_directory()) {
                self.clear_rights(inode.rights_table()).await?;
                walk.enter(page.path.child(name), inode.id);
            }
            // An entry may have been forgotten, with its old rights, before the walk reached it.
            self.clear_rights(parent.spot.inode.rights_table()).await?;
        }
        Ok(())
    }
}
