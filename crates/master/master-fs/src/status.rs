//! Looks up a path or an inode, and loads its metadata from the under store when the requested freshness requires it.

use super::{FileSystem, MAX_LOOKUP_ATTEMPTS, store_keys};
use crate::freshness::{Absence, Bound, Demand, Freshness, Opening, PreviewAnswer, Search};
use crate::waits::Wait;
use master_shared::error::Error;
use meta::{Caller, Reject, Status};
use types::{FileId, Fingerprint, GfsPath, InodeId, Principal, Right};

/// The S3 request that a lookup serves.
#[derive(Clone, Copy, Default)]
pub struct ObjectRead<'a> {
    pub opening: Option<Opening>,
    /// The response to the preview that runs beside the lookup.
    pub preview: Option<&'a PreviewAnswer>,
}

impl ObjectRead<'_> {
    /// Returns how to check an entry that makes the object missing, if a client is asking for the object.
    fn obstacle(self) -> Option<Opening> {
        (self.opening.is_some() || self.preview.is_some()).then_some(Opening::Obstacle)
    }
}

impl FileSystem {
    /// Returns the status of a path with the requested freshness.
    pub async fn status(&self, principal: &Principal, path: &GfsPath, fresh: Freshness) -> Result<Status, Error> {
        self.status_for(principal, path, self.demand(fresh)).await
    }

    pub async fn status_for(&self, principal: &Principal, path: &GfsPath, demand: Demand) -> Result<Status, Error> {
        self.status_to_read(principal, path, demand, ObjectRead::default()).await
    }

    pub(crate) async fn status_to_read(
        &self,
        principal: &Principal,
        path: &GfsPath,
        demand: Demand,
        object: ObjectRead<'_>,
    ) -> Result<Status, Error> {
        for _ in 0..MAX_LOOKUP_ATTEMPTS {
            let expiry_count = self.shared().expiry_guards.expiry_count();
            match self.status_once(&self.caller(principal), path, demand, object).await {
                Err(Error::Rejected(Reject::NotFound(_)))
                    if self.shared().expiry_guards.expiry_count() != expiry_count => {}
                other => return other,
            }
        }
        let message = format!("Busy: the metadata of {path} expires faster than it can be loaded; try again");
        Err(Error::Rejected(Reject::Busy(message)))
    }

    async fn status_once(
        &self,
        caller: &Caller,
        path: &GfsPath,
        demand: Demand,
        object: ObjectRead<'_>,
    ) -> Result<Status, Error> {
        let read = async || self.handle.read(|read| meta::status(read, caller, path)).await;
        let mut current = read().await?;
        if demand.fresh == Freshness::Never {
            return Ok(current?);
        }
        let started = self.shared().clock.monotonic();
        let depends_on_modes = match &current {
            Ok(status) => !caller.superuser && status.mount.has_modes(),
            Err(reject) => !caller.superuser && matches!(reject, Reject::Denied { .. } | Reject::NotFound(_)),
        };
        if depends_on_modes {
            let hides_store =
                matches!(current, Err(Reject::Denied { .. })) && self.shared().config.security.is_required();
            match Box::pin(self.recheck_ancestors(path, demand)).await {
                Ok(true) => current = read().await?,
                Ok(false) => {}
                // The store's error would show its address to a caller who may not enter it.
                Err(Error::UnderStore { .. }) if hides_store => return Ok(current?),
                Err(error) => return Err(error),
            }
        }
        let has_rechecked = match &current {
            Ok(status) if may_still_grow(status) => self.recheck(status, Bound::since(demand.began)).await?,
            Ok(status) => {
                let opening = if status.spot.inode.is_directory() { object.obstacle() } else { object.opening };
                self.recheck(status, self.opening_bound(status, demand, opening)).await?
            }
            Err(Reject::ParentIsFile(file)) => self.recheck_path_for(file, demand, object.obstacle()).await?,
            Err(_) => false,
        };
        if has_rechecked {
            if let Ok(status) = &current {
                self.record_wait(&caller.user, &status.spot, Wait::Recheck, started);
            }
            current = read().await?;
        }
        if let Err(Reject::NotFound(_)) = current
            && let Ok(resolved) = self.handle.read(|read| meta::resolve(read, caller, path)).await?
        {
            match store_keys::check(path, &resolved) {
                Err(Reject::Reserved(_)) => return Ok(current?),
                Err(_) if store_keys::stays_in_cache(&resolved) => return Ok(current?),
                checked => checked?,
            }
            let is_strict = self.needs_current_absence(&Status::of(resolved.clone()), path, demand);
            // A recheck may have removed an entry that another kind of object has replaced.
            let absence = if is_strict || has_rechecked { Absence::Verified } else { Absence::ByPolicy };
            let started = self.shared().clock.monotonic();
            // A preview that was sent beside a recheck may be older than its result.
            let search = object.preview.filter(|_| !has_rechecked).map_or(Search::Lookup, Search::Preview);
            self.find_missing_by(search, path, &resolved, demand, absence).await?;
            if is_strict {
                // Another call may have loaded the path, with a request that is older than this call.
                Box::pin(self.recheck_path(path, demand)).await?;
            }
            current = read().await?;
            let entry = current.as_ref().map_or(resolved.last(), |status| &status.spot);
            self.record_wait(&caller.user, entry, if current.is_ok() { Wait::Store } else { Wait::Recheck }, started);
        }
        Ok(current?)
    }

    /// Rechecks the ancestors of `path` whose owner and mode follow the store. Returns whether any may have changed.
    async fn recheck_ancestors(&self, path: &GfsPath, demand: Demand) -> Result<bool, Error> {
        let resolved = self.handle.read(|read| meta::resolve(read, &Caller::system(), path)).await?;
        let Ok(resolved) = resolved else { return Ok(false) };
        let mut has_rechecked = false;
        for ancestor in &resolved.spots {
            if ancestor.path != *path && ancestor.inode.extension().follows_store {
                has_rechecked |= self.recheck_path(&ancestor.path, demand).await?;
            }
        }
        Ok(has_rechecked)
    }

    /// Rechecks the inode at `path`, if there is one. Returns whether it may have changed.
    pub(super) async fn recheck_path(&self, path: &GfsPath, demand: Demand) -> Result<bool, Error> {
        self.recheck_path_for(path, demand, None).await
    }

    async fn recheck_path_for(&self, path: &GfsPath, demand: Demand, opening: Option<Opening>) -> Result<bool, Error> {
        match self.handle.read(|read| meta::status(read, &Caller::system(), path)).await? {
            Ok(status) => self.recheck(&status, self.opening_bound(&status, demand, opening)).await,
            Err(_) => Ok(true),
        }
    }

    /// Returns the status of an inode that an operation has just created or checked at `path`, and marks it as fresh.
    pub async fn status_of(&self, principal: &Principal, path: &GfsPath, inode: InodeId) -> Result<Status, Error> {
        let caller = self.caller(principal);
        let find = |read: &dyn meta::Read| {
            match meta::status(read, &caller, path)? {
                // Resolving the path takes one lookup per level, of records that were just read. Resolving by id takes
                // two.
                Ok(status) if status.spot.inode.id == inode => Ok(Some(status)),
                Ok(_) | Err(_) => meta::by_inode(read, inode),
            }
        };
        let status = self.handle.read(find).await?;
        if status.as_ref().is_some_and(|status| status.write_type.is_some()) {
            self.checks.record_check(inode, self.checks.now(self.shared()));
        }
        status.ok_or_else(|| Error::NotFound("the file was removed meanwhile".to_owned()))
    }

    /// Returns the path of a file, or `None` if the caller may not list its directory.
    pub async fn visible_path(&self, caller: &Caller, id: FileId) -> Result<Option<GfsPath>, Error> {
        let status = self.handle.read(|read| meta::by_container(read, id.container())).await?;
        let status = status.ok_or_else(|| Error::NotFound(format!("{id} does not exist")))?;
        let parent = status.spot.path.parent().unwrap_or_else(GfsPath::root);
        let may_see = |read: &dyn meta::Read| {
            let needed = Right::READ.and(Right::EXECUTE);
            Ok(meta::status(read, caller, &parent)?
                .and_then(|it| caller.check(needed, &it.spot.inode, &parent))
                .is_ok())
        };
        Ok(self.handle.read(may_see).await?.then_some(status.spot.path))
    }

    /// Fails unless the caller has the `needed` permissions on `path`.
    pub async fn check_permission(&self, principal: &Principal, path: &GfsPath, needed: Right) -> Result<(), Error> {
        let status = self.status(principal, path, Freshness::Once).await?;
        Ok(self.check_entry(&self.caller(principal), needed, &status)?)
    }
}

/// Returns whether another program may have had the file open for writing when its length was loaded.
fn may_still_grow(status: &Status) -> bool {
    status.spot.inode.file().and_then(|file| file.fingerprint.as_ref()).is_some_and(Fingerprint::is_provisional)
}
