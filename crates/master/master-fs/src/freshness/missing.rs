//! Looks for names that the namespace lacks in the under store.

use super::bound::{Bound, Demand};
use super::compare::PAGE_KEYS;
use super::cover::ListPlan;
use super::load::is_loaded;
use super::preview::{Answer, PreviewAnswer};
use super::ranges::Listed;
use super::recheck::ignore_refusal;
use super::reconcile::Prior;
use super::renew::Renewal;
use super::request_locks::RequestKey;
use crate::{FileSystem, POLL_INTERVAL};
use futures::future::BoxFuture;
use master_shared::error::Error;
use meta::{Caller, Intent, Resolved, ResolvedInode, Status};
use std::time::Duration;
use types::{GfsPath, Monotonic};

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

/// The way in which the store is asked for a missing name.
#[derive(Clone, Copy)]
pub(crate) enum Search<'a> {
    Lookup,
    /// The name is a directory that a mutation is about to create.
    NewDirectory,
    /// The caller wants only an object. The response to its preview replaces the lookup, if it is conclusive.
    Preview(&'a PreviewAnswer),
}

impl FileSystem {
    /// Loads a path that the namespace lacks, if the store has it. `resolved` is the known part of the path.
    pub fn find_missing<'a>(
        &'a self,
        path: &'a GfsPath,
        resolved: &'a Resolved,
        demand: Demand,
        absence: Absence,
    ) -> BoxFuture<'a, Result<(), Error>> {
        self.find_missing_by(Search::Lookup, path, resolved, demand, absence)
    }

    /// Like [`FileSystem::find_missing`], with a choice of the requests.
    pub(crate) fn find_missing_by<'a>(
        &'a self,
        search: Search<'a>,
        path: &'a GfsPath,
        resolved: &'a Resolved,
        demand: Demand,
        absence: Absence,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            if resolved.missing.is_empty() || !resolved.last().inode.is_directory() || resolved.is_hidden() {
                return Ok(());
            }
            let config = &self.shared().config;
            let max_age = match absence {
                Absence::Verified => Duration::ZERO,
                Absence::ByPolicy => config.negative_cache,
                Absence::Presumed => config.negative_cache.max(config.reuse_windows.same_operation),
            };
            // A difference that was found in the directory puts the earlier responses about it in doubt.
            let due = self.checks.due.read().of(resolved.last().path.as_str()).listing;
            let is_known_missing = || {
                let missing_at = self.checks.missing_at(resolved.mount.id, path);
                missing_at.is_some_and(|at| at + max_age >= demand.began && Some(at) >= due)
            };
            let loads_ranges = self.loads_ranges();
            if is_known_missing() || (loads_ranges && self.find_by_page(resolved, demand, absence).await?) {
                return Ok(());
            }
            // This wait precedes the permit, because it may depend on another caller's lookup.
            let answer = match search {
                Search::Preview(preview) if config.negative_cache.is_zero() => preview.wait().await,
                Search::Preview(_) | Search::Lookup | Search::NewDirectory => None,
            };
            // The name may still be a directory, so its absence is not recorded.
            if let Some(Answer::NoSuchKey) = answer {
                return Ok(());
            }
            let _permit =
                self.with_request_timeout(self.checks.request_locks.acquire(RequestKey::Lookup(path.clone()))).await?;
            // The previous holder of the permit may have looked up the same path.
            if is_known_missing() || self.is_known(path).await? {
                return Ok(());
            }
            let mut requested_at = self.checks.now(self.shared());
            let mut prior = if let Search::NewDirectory = search { Prior::Unlisted } else { Prior::None };
            if let Some(Answer::Found { info, seen, sent_at }) = answer {
                // A response's age counts from the sending of its request.
                requested_at = *sent_at;
                prior = Prior::Found { info, seen: *seen };
            }
            if loads_ranges {
                self.with_request_timeout(self.wait_for_ancestors(path)).await??;
                self.look_up(&resolved.mount, path, requested_at, prior).await?;
            } else {
                self.find_in_core(path, resolved).await?;
            }
            self.record_lookup(path, resolved, requested_at).await
        })
    }

    /// Records the time of a lookup whose result has been applied. `resolved` is the part of `path` that was known
    /// before.
    pub(super) async fn record_lookup(
        &self,
        path: &GfsPath,
        resolved: &Resolved,
        requested_at: Monotonic,
    ) -> Result<(), Error> {
        match self.handle.read(|read| meta::resolve(read, &Caller::system(), path)).await? {
            Ok(found) if found.missing.is_empty() => {
                let mut loaded = found.spots.iter().skip(resolved.spots.len());
                loaded.by_ref().for_each(|loaded_inode| self.checks.record_check(loaded_inode.inode.id, requested_at));
                // A listing pays only if reads follow, so successful lookups must earn each further page.
                self.checks.neighbours.lock().record_hit(resolved.last().inode.id);
            }
            // Record the absence only if the directory dropped no name meanwhile. The store is not queried for a
            // name that GooseFS is changing there, and a loaded entry may already have expired.
            Ok(missing)
                if missing.last().inode.extension().dropped_name == resolved.last().inode.extension().dropped_name =>
            {
                self.checks.record_missing(resolved.mount.id, path, requested_at);
            }
            Ok(_) | Err(_) => {}
        }
        Ok(())
    }

    /// Waits while a directory above `path` is being moved or changed in the store, which leaves its content unknown.
    async fn wait_for_ancestors(&self, path: &GfsPath) -> Result<(), Error> {
        while self.has_unsettled_ancestor(path).await? {
            self.handle.pause(POLL_INTERVAL).await?;
        }
        Ok(())
    }

    pub(super) async fn has_unsettled_ancestor(&self, path: &GfsPath) -> Result<bool, Error> {
        let is_unsettled = |read: &dyn meta::Read| {
            let inodes: Vec<_> = self.shared().intents(read)?.iter().filter_map(Intent::unsettled_inode).collect();
            let is_affected = |known: Resolved| known.spots.iter().any(|it| inodes.contains(&it.inode.id));
            Ok(!inodes.is_empty() && meta::resolve(read, &Caller::system(), path)?.is_ok_and(is_affected))
        };
        self.handle.read(is_unsettled).await
    }

    /// Returns whether a listing of the deepest known directory has made a lookup unnecessary.
    pub(super) async fn find_by_page(
        &self,
        resolved: &Resolved,
        demand: Demand,
        absence: Absence,
    ) -> Result<bool, Error> {
        let name = &resolved.missing[0];
        let path = resolved.last().path.child(name);
        let directory = Status::of(resolved.clone());
        let bound = self.listing_bound(&directory, demand);
        let trusts_listing = bound.trusts_absence && absence != Absence::Verified;
        if trusts_listing && self.is_unlisted(&directory.spot, name.as_str(), bound) {
            return Ok(true);
        }
        let is_stored = directory.spot.inode.is_in_store() || directory.spot.path == directory.mount.path;
        let has_listed = if is_loaded(&directory) {
            // The lookup of a missing name includes a listing, so the only page of a directory costs no more.
            let is_one_page = directory.spot.inode.directory().is_some_and(|it| it.children < PAGE_KEYS as u64);
            trusts_listing && self.relist(&directory, name.as_str(), bound, is_one_page).await?
        } else {
            demand.may_list_neighbours
                && is_stored
                && resolved.missing.len() == 1
                && self.list_neighbours(&directory, &path, bound).await?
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
        let inode = &directory.spot.inode;
        let now = self.shared().clock.monotonic();
        let gap =
            self.checks.ranges(inode.id, |ranges| Some(ranges.first_gap(|it| it.is_valid_for(inode))?.to_owned()));
        let gap = gap.unwrap_or_default();
        if !self.checks.neighbours.lock().record_miss(inode.id, now, !gap.is_empty())
            || self.is_reserved(directory).await?
        {
            return Ok(false);
        }
        let plan = ListPlan { is_optional: true, ..ListPlan::plain(Bound::ANY_AGE) };
        let covered = ignore_refusal(self.cover(directory, &gap, plan).await)?;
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
                    self.checks.renewals.push(directory.mount, Renewal::Range(inode.id, after.to_owned()));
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
