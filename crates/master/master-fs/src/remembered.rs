//! Reads and changes remembered rights, one page at a time.

use super::FileSystem;
use master_shared::error::Error;
use master_shared::expiry_guards::ExpiryGuard;
use master_shared::timers::yield_now;
use master_shared::yielding::ENTRIES_PER_STEP;
use meta::{AccessChange, Caller, Condition, RightsOp, TableId};
use types::{ContainerId, GfsPath, Principal};

impl FileSystem {
    /// Loads a draft's target again if it was forgotten during the write, so that its rights decide the commit and
    /// survive it.
    pub(crate) async fn reload_target(
        &self,
        principal: &Principal,
        container: ContainerId,
    ) -> Result<ExpiryGuard, Error> {
        let caller = self.caller(principal);
        let has_prefix_rights = self.has_prefix_rights();
        match self.handle.read(|read| remembered_target(read, container, &caller, has_prefix_rights)).await? {
            Some(path) => Box::pin(self.prepare(principal, None, &path)).await,
            None => Ok(ExpiryGuard::none()),
        }
    }

    /// Drops a table of remembered rights.
    pub async fn clear_rights(&self, table: TableId) -> Result<(), Error> {
        while self.handle.read(|read| meta::rights_table(read, table)).await?.is_some() {
            self.submit(&Principal::system(), None, RightsOp::Clear(table).into()).await?;
        }
        Ok(())
    }

    /// Applies a recursive change to a table and to the tables below it.
    pub async fn change_remembered(
        &self,
        principal: &Principal,
        top: TableId,
        change: &AccessChange,
    ) -> Result<(), Error> {
        let mut pending = vec![top];
        while let Some(table) = pending.pop() {
            let mut after = None;
            while self.handle.read(|read| meta::rights_table(read, table)).await?.is_some() {
                let page = self.handle.read(|read| meta::remembered(read, table, after.as_ref(), ENTRIES_PER_STEP));
                let page = page.await?;
                pending.extend(page.iter().filter_map(|(_, rights)| rights.table));
                after = page.get(ENTRIES_PER_STEP - 1).map(|(name, _)| name.clone());
                let names = page.into_iter().map(|(name, _)| name).collect();
                self.submit(principal, None, RightsOp::Change { table, names, change: change.clone() }.into()).await?;
                if after.is_none() {
                    break;
                }
            }
        }
        Ok(())
    }

    /// Returns up to `limit` directories whose unknown entries are loaded for their owner only.
    pub async fn owner_only_directories(&self, limit: usize) -> Result<Vec<GfsPath>, Error> {
        let mut paths = Vec::new();
        if self.handle.read(meta::rights_usage).await?.owner_only_tables == 0 {
            return Ok(paths);
        }
        let mut after = None;
        loop {
            let page = self.handle.read(|read| meta::rights_tables(read, after, ENTRIES_PER_STEP)).await?;
            for (id, _) in page.iter().filter(|(_, table)| table.is_owner_only) {
                paths.extend(self.handle.read(|read| meta::table_place(read, *id)).await?.map(|place| place.path));
            }
            after = page.last().map(|(id, _)| *id);
            if after.is_none() || paths.len() >= limit {
                paths.truncate(limit);
                return Ok(paths);
            }
            yield_now().await;
        }
    }
}

/// Returns the path of an unsealed draft, if remembered rights apply to it that its commit would not restore.
fn remembered_target(
    read: &dyn meta::Read,
    container: ContainerId,
    caller: &Caller,
    has_prefix_rights: bool,
) -> Result<Option<GfsPath>, meta::StoreError> {
    let usage = meta::rights_usage(read)?;
    if usage.entries == 0 && usage.owner_only_tables == 0 {
        return Ok(None);
    }
    let Some(status) = meta::by_container(read, container)? else { return Ok(None) };
    let Some(draft) = status.spot.inode.extension().draft.as_ref().filter(|draft| draft.sealed.is_none()) else {
        return Ok(None);
    };
    let path = &draft.placement.path;
    let Ok(resolved) = meta::resolve(read, &Caller::system(), path)? else { return Ok(None) };
    let needs_old_file = draft.owner != caller.user || matches!(draft.condition, Condition::Generation(_));
    if has_prefix_rights
        && !needs_old_file
        && meta::pending_lookup(read, &resolved)?.is_none()
        && resolved.restores_rights(read, caller, resolved.missing_parents())?
    {
        return Ok(None);
    }
    Ok(meta::is_remembered(read, &resolved)?.then(|| path.clone()))
}
