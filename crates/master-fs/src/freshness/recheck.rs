//! Checks single names in the under store: known names whose metadata is stale, and missing names.
//!
//! A page of the directory's listing replaces the lookups once it is likely to cost less.

use super::bound::{Bound, Demand};
use super::compare::PAGE_KEYS;
use super::cover::ListPlan;
use super::load::is_loaded;
use super::ranges::{Listed, just_before};
use super::reconcile::Reconciler;
use super::renew::Renewal;
use super::request_locks::RequestKey;
use crate::FileSystem;
use futures::future::BoxFuture;
use master_core::LoadRequest;
use master_shared::error::Error;
use meta::{Caller, Node, Reject, Resolved, ResolvedInode, Status};
use std::sync::atomic::Ordering;
use std::time::Duration;
use types::{GfsPath, Monotonic, PersistenceState};

/// How long the result of a lookup stays valid for the operation that follows it, such as a mount's `create`.
const SAME_OPERATION_WINDOW: Duration = Duration::from_secs(1);

/// The evidence that a caller accepts for a name being absent from the store.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Absence {
    /// Only a current store request.
    Verified,
    /// Also a listing, if the namespace's policy trusts it.
    ByPolicy,
    /// Also the lookup that has just preceded the call. Used for changes that harm no object if the presumption is
    /// wrong.
    Presumed,
}

impl FileSystem {
    /// Compares a known inode with the store unless that was done within the bound. Returns whether it may have
    /// changed.
    pub async fn recheck(&self, status: &Status, bound: Bound) -> Result<bool, Error> {
        if bound.since.is_none() || !is_backed_by_store(&status.spot) || self.is_fresh(&status.spot, bound) {
            return Ok(false);
        }
        self.recheck_stale(status, bound).await.map(|()| true)
    }

    fn is_fresh(&self, resolved: &ResolvedInode, bound: Bound) -> bool {
        let listed = self.checks.ranges(resolved.parent, |ranges| {
            let (after, listed) = ranges.containing(position_of(resolved))?;
            let renewal = || bound.wants_renewal(listed.at).then(|| Renewal::Range(resolved.parent, after.to_owned()));
            bound.accepts(listed.at).then(renewal)
        });
        let renewal = listed.or_else(|| {
            let checked_at =
                self.checks.checked_at(resolved.inode.id).filter(|checked_at| bound.accepts(*checked_at))?;
            Some(bound.wants_renewal(checked_at).then_some(Renewal::Inode(resolved.inode.id)))
        });
        renewal.map(|renewal| renewal.into_iter().for_each(|renewal| self.checks.renewals.push(renewal))).is_some()
    }

    fn recheck_stale<'a>(&'a self, status: &'a Status, bound: Bound) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let check = async {
                let exact = Bound { renew_before: None, ..bound };
                if !self.recheck_by_page(status, exact).await? {
                    self.look_up_known(status, exact).await?;
                }
                Ok(())
            };
            if !bound.tolerates_failure() {
                return check.await;
            }
            self.recheck_or_serve_stale(status.spot.mount, Renewal::Inode(status.spot.inode.id), check).await.map(drop)
        })
    }

    /// Lists the page that contains the inode, if other entries of its directory are being rechecked too. Returns
    /// whether that listing made the inode fresh.
    async fn recheck_by_page(&self, status: &Status, bound: Bound) -> Result<bool, Error> {
        let age = bound.since.map_or(Duration::ZERO, |since| self.shared().clock.monotonic().max(since) - since);
        // A page that could serve only this call costs more than a lookup.
        if age < SAME_OPERATION_WINDOW || !self.loads_ranges() {
            return Ok(false);
        }
        let Some(parent) = self.handle.read(|read| meta::by_inode(read, status.spot.parent)).await? else {
            return Ok(false);
        };
        Ok(self.relist(&parent, position_of(&status.spot), bound, false).await? && self.is_fresh(&status.spot, bound))
    }

    /// Lists the page that includes `key` again, if it was listed before and a listing is cheaper than lookups. Returns
    /// whether it listed the page.
    async fn relist(&self, directory: &Status, key: &str, bound: Bound, is_eager: bool) -> Result<bool, Error> {
        let id = directory.spot.inode.id;
        let pages = directory.spot.inode.directory().map_or(0, |directory| directory.children) / PAGE_KEYS as u64;
        let earlier = self.checks.ranges(id, |ranges| Some(ranges.containing(key)?.0.to_owned()));
        let start = || if pages == 0 { String::new() } else { just_before(key) };
        let Some(position) = earlier.or_else(|| is_loaded(directory).then(start)) else { return Ok(false) };
        let is_cheaper = self.checks.neighbours.lock().record_recheck(id, self.shared().clock.monotonic(), pages);
        if !(is_cheaper || (is_eager && pages == 0)) {
            return Ok(false);
        }
        ignore_refusal(self.cover(directory, &position, ListPlan::plain(bound)).await).map(|it| it.is_some())
    }

    async fn look_up_known(&self, status: &Status, bound: Bound) -> Result<(), Error> {
        let resolved = &status.spot;
        let _permit = self
            .with_request_timeout(self.checks.request_locks.acquire(RequestKey::Lookup(resolved.path.clone())))
            .await?;
        if self.is_fresh(resolved, bound) {
            return Ok(());
        }
        let requested_at = self.checks.now(self.shared());
        self.shared().metrics.rechecked_names.fetch_add(1, Ordering::Relaxed);
        if resolved.inode.is_directory() && self.loads_ranges() {
            self.look_up_directory(status, requested_at).await?;
        } else {
            self.handle
                .load(LoadRequest::Inode {
                    inode: resolved.inode.id,
                    mount: resolved.mount,
                    key: resolved.key.to_string(),
                })
                .await?;
        }
        self.checks.record_check(resolved.inode.id, requested_at);
        self.checks.renewals.record_success(resolved.mount);
        Ok(())
    }

    /// Looks up a directory. If the store lacks it, lists it, which removes its entries and then the directory itself.
    async fn look_up_directory(&self, directory: &Status, requested_at: Monotonic) -> Result<(), Error> {
        let reconciler = Reconciler::new(self.clone(), directory.mount.clone());
        let Some(key) = reconciler.key(&directory.spot.path) else { return Ok(()) };
        let seen = self.shared().applied();
        if let Some(found) = self.with_request_timeout(self.stores.stat(directory.spot.mount, &key.to_dir())).await?? {
            let found = master_ufs::tasks::lookup::to_found(&found);
            return reconciler
                .apply(&[meta::Observation { path: directory.spot.path.clone(), found, seen }])
                .await
                .map(drop);
        }
        match self.cover(directory, "", ListPlan::plain(Bound::since(requested_at))).await {
            Err(Error::Rejected(Reject::NotFound(_))) => return Ok(()),
            covered => covered?,
        };
        // A directory that remains after its objects are gone is still replaced by a file of the same name.
        let is_empty = |status: Status| status.spot.inode.directory().is_some_and(|it| it.children == 0);
        if reconciler.directory(&directory.spot.path).await?.is_some_and(is_empty) {
            reconciler.refresh(vec![directory.spot.path.clone()]).await?;
        }
        Ok(())
    }

    /// Loads a path that the namespace lacks, if the store has it. `resolved` is the known part of the path.
    pub fn find_missing<'a>(
        &'a self,
        path: &'a GfsPath,
        resolved: &'a Resolved,
        demand: Demand,
        absence: Absence,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let Some(LoadRequest::Path { mount, key, directory, .. }) = LoadRequest::path(path, resolved) else {
                return Ok(());
            };
            let max_age = match absence {
                Absence::Verified => Duration::ZERO,
                Absence::ByPolicy => self.shared().config.negative_cache,
                Absence::Presumed => self.shared().config.negative_cache.max(SAME_OPERATION_WINDOW),
            };
            let is_known_missing =
                || self.checks.missing_at(path).is_some_and(|requested_at| requested_at + max_age >= demand.began);
            let loads_ranges = self.loads_ranges();
            if is_known_missing() || (loads_ranges && self.find_by_page(resolved, demand, absence).await?) {
                return Ok(());
            }
            let _permit =
                self.with_request_timeout(self.checks.request_locks.acquire(RequestKey::Lookup(path.clone()))).await?;
            if is_known_missing() || self.is_known(path).await? {
                return Ok(());
            }
            let requested_at = self.checks.now(self.shared());
            let directory = directory.filter(|_| !loads_ranges);
            self.handle.load(LoadRequest::Path { path: path.clone(), mount, key, directory }).await?;
            match self.handle.read(|read| meta::resolve(read, &Caller::system(), path)).await? {
                Ok(found) if found.missing.is_empty() => {
                    let mut loaded = found.spots.iter().skip(resolved.spots.len());
                    loaded
                        .by_ref()
                        .for_each(|loaded_inode| self.checks.record_check(loaded_inode.inode.id, requested_at));
                    self.checks.neighbours.lock().record_hit(resolved.last().inode.id);
                }
                // Record the absence only if the directory dropped no name meanwhile. The store is not queried for a
                // name that GooseFS is changing there, and a loaded entry may already have expired.
                Ok(missing)
                    if missing.last().inode.extension().dropped_name
                        == resolved.last().inode.extension().dropped_name =>
                {
                    self.checks.record_missing(path, requested_at);
                }
                Ok(_) | Err(_) => {}
            }
            Ok(())
        })
    }

    /// Returns whether a listing of the deepest known directory has made a lookup unnecessary.
    async fn find_by_page(&self, resolved: &Resolved, demand: Demand, absence: Absence) -> Result<bool, Error> {
        let (name, path) = (&resolved.missing[0], resolved.last().path.child(&resolved.missing[0]));
        let directory = Status::of(resolved.clone());
        let bound = self.bound(&directory.mount, demand);
        let trusts_listing = bound.trusts_absence && absence != Absence::Verified;
        if trusts_listing && self.is_unlisted(&directory.spot, name.as_str(), bound) {
            return Ok(true);
        }
        let is_stored = directory.spot.inode.is_in_store() || directory.spot.path == directory.mount.path;
        let has_listed = if is_loaded(&directory) {
            trusts_listing && self.relist(&directory, name.as_str(), bound, true).await?
        } else {
            is_stored && resolved.missing.len() == 1 && self.list_neighbours(&directory, &path, bound).await?
        };
        if !has_listed {
            return Ok(false);
        }
        // The directory may have dropped a name, and may have gained the first of several missing ones.
        let Ok(current) = self.handle.read(|read| meta::resolve(read, &Caller::system(), &path)).await? else {
            return Ok(false);
        };
        let is_missing =
            current.missing.len() == 1 && trusts_listing && self.is_unlisted(current.last(), name.as_str(), bound);
        Ok(is_missing || (current.missing.is_empty() && resolved.missing.len() == 1))
    }

    /// Loads the first unknown page of a directory in which several names were looked up. Returns whether it did.
    async fn list_neighbours(&self, directory: &Status, path: &GfsPath, bound: Bound) -> Result<bool, Error> {
        let (inode, now) = (&directory.spot.inode, self.shared().clock.monotonic());
        let gap =
            self.checks.ranges(inode.id, |ranges| Some(ranges.first_gap(|it| it.is_valid_for(inode))?.to_owned()));
        let gap = gap.unwrap_or_default();
        if !self.checks.neighbours.lock().record_miss(inode.id, now, !gap.is_empty())
            || self.is_reserved(directory).await?
        {
            return Ok(false);
        }
        let covered = ignore_refusal(self.cover(directory, &gap, ListPlan::plain(Bound::ANY_AGE)).await)?;
        if covered.as_ref().is_none_or(|covered| covered.is_new && covered.until.is_some()) {
            let was_useful = self.is_known(path).await?;
            self.checks.neighbours.lock().record_page(inode.id, was_useful);
        }
        // Under a strict bound, the page may have been requested before this call.
        let is_recent = |listed: &Listed| bound.accepts(listed.at);
        Ok(self.checks.ranges(inode.id, |ranges| ranges.following(&gap).map(|(_, it)| is_recent(it))) == Some(true))
    }

    /// Returns whether listings within the bound lack `name`, both as a file and as a directory.
    fn is_unlisted(&self, directory: &ResolvedInode, name: &str, bound: Bound) -> bool {
        let inode = &directory.inode;
        let lacks = |key: &str| {
            self.checks.ranges(inode.id, |ranges| {
                let (after, listed) =
                    ranges.containing(key).filter(|(_, it)| bound.accepts(it.at) && it.is_valid_for(inode))?;
                if bound.wants_renewal(listed.at) {
                    self.checks.renewals.push(Renewal::Range(inode.id, after.to_owned()));
                }
                Some(())
            })
        };
        lacks(name).and_then(|()| lacks(&format!("{name}/"))).is_some()
    }

    async fn is_known(&self, path: &GfsPath) -> Result<bool, Error> {
        Ok(self.handle.read(|read| meta::status(read, &Caller::system(), path)).await?.is_ok())
    }
}

/// Returns whether an inode represents something that can change in the store. The root of a mount always exists, and
/// an inode that was never stored cannot have changed there.
pub(super) fn is_backed_by_store(resolved: &ResolvedInode) -> bool {
    match &resolved.inode.node {
        Node::Directory(directory) => directory.persisted && directory.mount.is_none(),
        Node::File(file) => {
            file.complete
                && file.persistence == PersistenceState::Persisted
                && resolved.inode.extension().placement().is_none()
        }
    }
}

/// Returns the key of an inode relative to its directory.
pub(super) fn position_of(resolved: &ResolvedInode) -> &str {
    let start = resolved.key.trim_end_matches('/').rfind('/').map_or(0, |slash| slash + 1);
    &resolved.key[start..]
}

/// Converts a refused listing to `None`, so that the caller falls back to a lookup. A credential may allow lookups but
/// no listing, and the directory may be gone or busy.
fn ignore_refusal<T>(listed: Result<T, Error>) -> Result<Option<T>, Error> {
    match listed {
        Err(error) if error.is_final() || matches!(error, Error::Rejected(_)) => Ok(None),
        other => other.map(Some),
    }
}
