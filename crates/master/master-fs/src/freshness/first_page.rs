//! Lists an unknown directory of a bucket in one round trip.
//!
//! A lookup asks whether a name is an object, and then whether it has keys below it. The first page of the directory
//! answers the second question, so it is requested together with the HEAD.

use super::bound::{Demand, Freshness};
use super::compare::{Comparison, Scope, Start};
use super::load::is_loaded;
use super::missing::Absence;
use super::recheck::ignore_refusal;
use super::reconcile::{Prior, Reconciler};
use super::request_locks::RequestKey;
use crate::waits::Wait;
use crate::{FileSystem, store_keys};
use futures::future;
use master_shared::error::Error;
use master_ufs::stores::store_error;
use meta::{Resolved, Status};
use std::sync::atomic::Ordering;
use types::{GfsPath, Principal};
use ufs::{Key, ObjectInfo};

/// The state of a listing's prefix after [`FileSystem::load_first_page`].
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Prefix {
    /// The store has neither an object nor a directory of that name.
    Missing,
    /// The walk must enter the directory, and look it up if it is still unknown.
    MayExist,
}

impl FileSystem {
    /// Loads the directory at `path` with its first `limit` keys, if it is unknown. Leaves an object of the same name
    /// and any refusal to the ordinary lookup.
    pub(crate) async fn load_first_page(
        &self,
        principal: &Principal,
        path: &GfsPath,
        is_recursive: bool,
        limit: usize,
        demand: Demand,
    ) -> Result<Prefix, Error> {
        let Some(resolved) = self.resolve_unknown(principal, path, demand).await? else { return Ok(Prefix::MayExist) };
        let reconciler = Reconciler::new(self.clone(), resolved.mount.clone());
        let Some(key) = reconciler.key(path) else { return Ok(Prefix::MayExist) };
        let Some(permit) = self.checks.request_locks.try_acquire(RequestKey::Lookup(path.clone())) else {
            return Ok(Prefix::MayExist);
        };
        let scope = Scope { path: path.clone(), key: key.to_dir().as_str().to_owned(), is_recursive };
        let seen = self.shared().applied();
        let sent_at = self.checks.now(self.shared());
        let start = if is_loaded(&Status::of(resolved.clone())) { Start::Unlisted } else { Start::After("") };
        let Some(mut page) = self.list_unless_object(&reconciler, &key, &scope, start, limit).await? else {
            return Ok(Prefix::MayExist);
        };
        if !page.ranges[0].exists {
            self.record_lookup(path, &resolved, sent_at).await?;
            drop(permit);
            self.record_wait(&principal.user, resolved.last(), Wait::Recheck, sent_at);
            // Repeated misses load the parent, after which each costs one request less.
            let is_settled = self.find_by_page(&resolved, demand, Absence::Verified).await?;
            return Ok(if is_settled { Prefix::MayExist } else { Prefix::Missing });
        }
        let found = Prior::Found { info: &ObjectInfo::dir(key.to_dir()), seen };
        self.look_up(&resolved.mount, path, sent_at, found).await?;
        if let Some(directory) = reconciler.directory(path).await? {
            self.record_lookup(path, &resolved, sent_at).await?;
            ignore_refusal(page.load(None).await)?;
            self.record_wait(&principal.user, &directory.spot, Wait::for_listing(&directory, demand), sent_at);
        }
        Ok(Prefix::MayExist)
    }

    /// Returns the known part of `path`, if the rest lies in a part of a bucket that GooseFS is not changing.
    async fn resolve_unknown(
        &self,
        principal: &Principal,
        path: &GfsPath,
        demand: Demand,
    ) -> Result<Option<Resolved>, Error> {
        let caller = self.caller(principal);
        let Ok(resolved) = self.handle.read(|read| meta::resolve(read, &caller, path)).await? else { return Ok(None) };
        if resolved.missing.is_empty() || demand.fresh == Freshness::Never || !self.loads_ranges() {
            return Ok(None);
        }
        if resolved.is_hidden() || store_keys::check(path, &resolved).is_err() {
            return Ok(None);
        }
        let mount = &resolved.mount;
        let key = path.below(&mount.path).unwrap_or_default();
        let is_changing = self.stores.was_vacated(mount.id, &format!("{key}/"))
            || self.reserved_keys(mount.id).await?.covers(key)
            || self.has_unsettled_ancestor(path).await?;
        let is_listable = !is_changing && self.with_request_timeout(self.bucket(mount)).await??.is_some();
        Ok(is_listable.then_some(resolved))
    }

    /// Returns the first page of `scope`, unless `key` is an object or the store refuses one of the two requests.
    async fn list_unless_object(
        &self,
        reconciler: &Reconciler,
        key: &Key,
        scope: &Scope,
        start: Start<'_>,
        limit: usize,
    ) -> Result<Option<Comparison>, Error> {
        let store = reconciler.store()?;
        self.shared().metrics.listed_pages.fetch_add(1, Ordering::Relaxed);
        let page = Comparison::list_from(reconciler, scope, start, limit);
        let requests = future::join(store.stat_version(key.as_str()), page);
        let (object, page) = self.with_request_timeout(requests).await?;
        let object = ignore_refusal(object.map_err(|error| Error::from(store_error(error))))?;
        if !matches!(object, Some(None)) {
            return Ok(None);
        }
        ignore_refusal(page)
    }
}
