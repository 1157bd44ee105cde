//! Loads a directory from the under store, and reads its entries page by page.

use super::{FileSystem, Freshness};
use super::{MAX_LIST_ATTEMPTS, changes_too_fast};
use crate::freshness::{Demand, ListPlan};
use crate::waits::Wait;
use master_shared::error::Error;
use master_shared::yielding::ENTRIES_PER_STEP;
use meta::{Caller, Reject, Status};
use std::sync::Arc;
use types::{GfsPath, LogIndex, Name, Principal};

impl FileSystem {
    /// Makes sure that the entries of a directory are known, with the requested freshness.
    pub async fn list(&self, principal: &Principal, path: &GfsPath, fresh: Freshness) -> Result<(), Error> {
        self.list_for(principal, path, self.demand(fresh), fresh != Freshness::Always).await
    }

    /// Like [`FileSystem::list`]. Set `may_list_ahead` if later calls can use a listing of the neighbouring
    /// directories, even if this listing must be current.
    pub async fn list_for(
        &self,
        principal: &Principal,
        path: &GfsPath,
        demand: Demand,
        may_list_ahead: bool,
    ) -> Result<(), Error> {
        for attempt in 0..MAX_LIST_ATTEMPTS {
            let directory = self.directory_status(principal, path, demand).await?;
            if demand.fresh == Freshness::Never || !directory.spot.inode.is_directory() {
                return Ok(());
            }
            let bound = self.listing_bound(&directory, demand);
            let is_strict = demand.fresh == Freshness::Once && bound.since == Some(demand.began);
            let plan = ListPlan { may_list_ahead: may_list_ahead && !is_strict, ..ListPlan::plain(bound) };
            match self.cover_all(principal, directory, plan, demand).await {
                // The directory is gone. The next attempt resolves the path again.
                Err(Error::Rejected(Reject::NotFound(_) | Reject::ParentIsFile(_))) => {}
                // A lookup has overtaken the listing, which would otherwise show its result without the earlier writes.
                Ok(()) if attempt == 0 && self.contradicted_at(path) > Some(demand.began) => {}
                other => return other,
            }
        }
        Err(changes_too_fast(path))
    }

    async fn cover_all(
        &self,
        principal: &Principal,
        mut directory: Status,
        plan: ListPlan<'_>,
        demand: Demand,
    ) -> Result<(), Error> {
        let (path, mut position) = (directory.spot.path.clone(), Some(String::new()));
        self.caller(principal).check(types::Right::READ, &directory.spot.inode, &path)?;
        let was_loaded = directory.spot.inode.directory().is_some_and(|directory| directory.loaded);
        while let Some(after) = position {
            let started = self.shared().clock.monotonic();
            let covered = self.cover(&directory, &after, plan).await?;
            if covered.is_new {
                self.record_wait(&principal.user, &directory.spot, Wait::for_listing(&directory, demand), started);
            }
            position = covered.until;
            if position.is_some() {
                directory = self.known_directory(&path).await?;
            }
        }
        if was_loaded || !self.loads_ranges() { Ok(()) } else { self.mark_if_complete(&directory).await }
    }

    /// Returns the status of a path that is about to be listed. A known directory is not rechecked, because the listing
    /// rechecks it.
    pub(super) async fn directory_status(
        &self,
        principal: &Principal,
        path: &GfsPath,
        demand: Demand,
    ) -> Result<Status, Error> {
        let caller = self.caller(principal);
        match self.handle.read(|read| meta::status(read, &caller, path)).await? {
            Ok(status) if status.spot.inode.is_directory() && self.loads_ranges() => Ok(status),
            Ok(_) | Err(_) => Box::pin(self.status_for(principal, path, demand)).await,
        }
    }

    pub(super) async fn known_directory(&self, path: &GfsPath) -> Result<Status, Error> {
        let status = self.handle.read(|read| meta::status(read, &Caller::system(), path)).await??;
        if status.spot.inode.is_directory() { Ok(status) } else { Err(Reject::ParentIsFile(path.clone()).into()) }
    }

    /// Returns whether entries of a directory may have expired after `seen`.
    pub(super) fn has_lost_names(&self, directory: &Status, seen: LogIndex) -> bool {
        let inode = &directory.spot.inode;
        self.shared().expiry_guards.is_enabled()
            && inode.directory().is_some_and(|directory| directory.persisted && !directory.loaded)
            && (inode.extension().dropped_name > Some(seen) || !self.loads_ranges())
    }
}

/// A cursor over a directory that [`FileSystem::list`] has loaded.
pub struct Listing {
    fs: FileSystem,
    principal: Arc<Principal>,
    caller: Caller,
    path: GfsPath,
    fresh: Freshness,
    /// The name after which the next page starts.
    after: Option<Name>,
    is_finished: bool,
}

impl Listing {
    pub fn new(fs: FileSystem, principal: Arc<Principal>, path: GfsPath, fresh: Freshness) -> Listing {
        let caller = fs.caller(&principal);
        Listing { fs, principal, caller, path, fresh, after: None, is_finished: false }
    }

    /// Returns whether the last page has been read.
    pub fn is_finished(&self) -> bool {
        self.is_finished
    }

    /// Reads the next page. Reloads the directory first if some of its entries have expired.
    pub async fn next_page(&mut self) -> Result<meta::Page, Error> {
        for _ in 0..MAX_LIST_ATTEMPTS {
            let list = |read: &dyn meta::Read| {
                meta::list(read, &self.caller, &self.path, self.after.as_ref(), ENTRIES_PER_STEP)
            };
            let page = self.fs.handle.read(list).await?.map_err(Error::from)?;
            if self.fresh != Freshness::Never && self.fs.has_lost_names(&page.parent, LogIndex(0)) {
                self.fs.list(&self.principal, &self.path, self.fresh).await?;
                continue;
            }
            (self.after, self.is_finished) = (page.next.clone(), page.next.is_none());
            return Ok(page);
        }
        let message = format!("Busy: entries of {} expire faster than they can be listed; try again", self.path);
        Err(Error::Rejected(Reject::Busy(message)))
    }
}
