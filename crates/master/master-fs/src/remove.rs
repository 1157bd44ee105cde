//! Deletes a path, after checking the under store for entries that have not been loaded.

use super::cursor::Cursor;
use super::walk::TreeWalk;
use super::{FileSystem, Freshness, MutationKind, Order, check_changeable};
use master_shared::error::Error;
use master_shared::expiry_guards::ExpiryGuard;
use meta::{BatchOp, Reject, Remove};
use types::{GfsPath, OperationId, Principal};

impl FileSystem {
    /// Deletes a path. With `unchecked`, also deletes objects that were never listed.
    pub async fn remove_path(
        &self,
        principal: &Principal,
        operation: Option<OperationId>,
        op: Remove,
        unchecked: bool,
    ) -> Result<(), Error> {
        let prepared = self.prepare_remove(principal, operation, &op, unchecked).await;
        self.submit_after(prepared, principal, operation, self.removal(op, !unchecked).into()).await.map(drop)
    }

    /// Chooses the log entry for a delete. With `check_listed`, the delete is refused if a listed directory has gained
    /// objects in the store.
    pub fn removal(&self, op: Remove, check_listed: bool) -> BatchOp {
        let is_supported = || self.shared().counters().is_some_and(|counters| counters.rules >= meta::LEVEL_UFS_SAFETY);
        if op.recursive && check_listed && is_supported() { BatchOp::RemoveListed(op) } else { BatchOp::Remove(op) }
    }

    /// Like [`FileSystem::prepare`], for a delete. A recursive delete is refused if the under store has entries that
    /// were never loaded, unless `unchecked` is set.
    pub async fn prepare_remove(
        &self,
        principal: &Principal,
        operation: Option<OperationId>,
        op: &Remove,
        unchecked: bool,
    ) -> Result<ExpiryGuard, Error> {
        let guard = self.load_for_remove(principal, operation, op, unchecked).await?;
        let checks_tree = op.recursive && !self.caller(principal).superuser;
        if checks_tree && (self.shared().config.strict_recursive_delete || self.is_restricted(principal)) {
            Box::pin(self.check_tree_removable(principal, op)).await?;
        } else if checks_tree {
            Box::pin(self.check_sticky_tree(principal, op)).await?;
        }
        if op.recursive && op.goosefs_only {
            Box::pin(self.forget_large_tree(principal, operation, &op.path)).await?;
        }
        Ok(guard)
    }

    async fn load_for_remove(
        &self,
        principal: &Principal,
        operation: Option<OperationId>,
        op: &Remove,
        unchecked: bool,
    ) -> Result<ExpiryGuard, Error> {
        if op.goosefs_only {
            return Ok(ExpiryGuard::none());
        }
        let guard = self.prepare_for(MutationKind::REMOVE, principal, operation, &op.path).await?;
        if op.recursive && unchecked {
            return Ok(guard);
        }
        let caller = self.caller(principal);
        let Ok(resolved) = self.handle.read(|read| meta::resolve(read, &caller, &op.path)).await? else {
            return Ok(guard);
        };
        let Some(directory) = resolved.last().inode.directory().filter(|_| resolved.missing.is_empty()) else {
            return Ok(guard);
        };
        // The state machine rejects the removal of a mount point, and remembers the outcome of an earlier attempt.
        if !directory.persisted || directory.mount.is_some() || self.has_run(operation).await? {
            return Ok(guard);
        }
        check_changeable(&caller, resolved.parent())?;
        if op.recursive {
            self.reject_unloaded(principal, &op.path).await?;
        } else if !directory.loaded {
            self.list(principal, &op.path, Freshness::Once).await?;
        } else if directory.children > 0 && self.loads_ranges() {
            // Another program may have deleted the entries that would make the call fail.
            let mut cursor =
                Cursor::new(self, principal, self.demand(Freshness::Always), Order::Keys).with_expected_entries(1);
            if let Err(error) = Box::pin(async { cursor.enter(&op.path, "").await.and(cursor.next().await) }).await {
                tracing::debug!(path = %op.path, %error, "cannot recheck a directory before its removal");
            }
        }
        Ok(guard)
    }

    /// Refuses a checked recursive delete if the under store has entries that the namespace has not loaded.
    async fn reject_unloaded(&self, principal: &Principal, top: &GfsPath) -> Result<(), Error> {
        let may_hide_entries =
            |directory: &meta::Directory| !directory.flat || (directory.persisted && !directory.loaded);
        let mut walk = TreeWalk::new(&self.handle);
        let mut unchecked = vec![top.clone()];
        loop {
            for path in unchecked.drain(..) {
                match self.reject_unloaded_in(principal, &path, &mut walk).await {
                    // The directory was removed meanwhile. Applying the delete decides whether that is an error.
                    Err(Error::Rejected(Reject::NotFound(_) | Reject::ParentIsFile(_))) => {}
                    other => other?,
                }
            }
            let Some(page) = walk.next_page().await? else { return Ok(()) };
            for (name, child) in &page.entries {
                if child.directory().is_some_and(may_hide_entries) {
                    unchecked.push(page.path.join(name).map_err(|err| Error::Rejected(err.into()))?);
                }
            }
        }
    }

    /// Checks one directory, and adds it to `walk` if it may have subdirectories.
    async fn reject_unloaded_in(
        &self,
        principal: &Principal,
        path: &GfsPath,
        walk: &mut TreeWalk<'_>,
    ) -> Result<(), Error> {
        let caller = self.caller(principal);
        let status = async || self.handle.read(|read| meta::status(read, &caller, path)).await?.map_err(Error::from);
        let before = status().await?;
        let Some(directory) = before.spot.inode.directory() else { return Ok(()) };
        if directory.persisted && !directory.loaded {
            self.list(principal, path, Freshness::Once).await?;
            if status().await?.spot.inode.directory().is_some_and(|current| current.children > directory.children) {
                let message = format!(
                    "{path} has entries in the under store that had not been loaded; they are listed now: review them \
                     and remove again, or pass the unchecked option"
                );
                return Err(Error::Refused(message));
            }
        }
        if !directory.flat {
            walk.enter(path.clone(), before.spot.inode.id);
        }
        Ok(())
    }
}
