//! Checks known names whose metadata is due in the under store, by a lookup or by a page of a listing.

use super::bound::{Bound, Freshness};
use super::compare::PAGE_KEYS;
use super::cover::ListPlan;
use super::due::Evidence;
use super::load::is_loaded;
use super::price::{Page, SERVED_BEFORE_NEXT_PAGE, Served, TreePage};
use super::ranges::just_before;
use super::reconcile::{Prior, Reconciler};
use super::renew::Renewal;
use super::request_locks::RequestKey;
use super::tree::TreeRecheck;
use crate::FileSystem;
use futures::future::BoxFuture;
use master_shared::error::Error;
use meta::{Caller, Mount, Node, Read, Reject, ResolvedInode, Status, StoreError};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use types::{GfsPath, Monotonic, MountId, PersistenceState};

/// A bound below this age leaves no time for other calls to profit from a store request.
const SHARED_AGE_MIN: Duration = Duration::from_millis(500);
/// Limits of the search for a file that shows that its directory exists.
const WITNESS_DEPTH: usize = 16;
const WITNESS_CANDIDATES: usize = 8;

impl FileSystem {
    /// Compares a known inode with the store unless that was done within the bound. Returns whether it may have
    /// changed.
    pub async fn recheck(&self, status: &Status, bound: Bound) -> Result<bool, Error> {
        if bound.since.is_none() || !self.follows_store(&status.spot)? || self.is_fresh(&status.spot, bound) {
            return Ok(false);
        }
        self.recheck_stale(status, bound).await.map(|()| true)
    }

    /// Returns whether a change in the store can replace an inode.
    fn follows_store(&self, resolved: &ResolvedInode) -> Result<bool, Error> {
        match resolved.inode.claimant() {
            Some(_) => self.shared().read_any(|read| meta::is_abandoned_placeholder(read, &resolved.inode)),
            None => Ok(is_backed_by_store(resolved)),
        }
    }

    /// Returns whether an inode was checked within the bound. If that check is about to expire, queues its renewal.
    fn is_fresh(&self, resolved: &ResolvedInode, bound: Bound) -> bool {
        let id = resolved.inode.id;
        let listed_at = self.checks.ranges(resolved.parent, |ranges| {
            let (after, listed) = ranges.containing(position_of(resolved)).filter(|(_, it)| bound.accepts(it.at))?;
            self.count_served(resolved, &listed.served);
            if bound.wants_renewal(listed.at) && listed.served.has_paid_off() {
                match listed.served.tree_page() {
                    Some(page) => self.queue_page(resolved.mount, page),
                    None => {
                        self.checks.renewals.push(resolved.mount, Renewal::Range(resolved.parent, after.to_owned()))
                    }
                }
                return bound.renew_before;
            }
            Some(listed.at)
        });
        if listed_at.is_some_and(|at| !bound.wants_renewal(at)) {
            return true;
        }
        let checked_at = listed_at.max(self.checks.checked_at(id)).filter(|at| bound.accepts(*at));
        if checked_at.is_some_and(|at| bound.wants_renewal(at)) {
            self.checks.renewals.push(resolved.mount, Renewal::Inode(id));
        }
        checked_at.is_some()
    }

    /// Credits a listing with the lookup that it has saved, and renews the next page ahead of a dense reader.
    fn count_served(&self, resolved: &ResolvedInode, served: &Served) {
        // A directory on the way to a file saves no request, because the file's lookup would renew it.
        if resolved.inode.directory().is_some_and(|it| it.children > 0) {
            return;
        }
        let Some(count) = served.add(resolved.inode.id) else { return };
        self.checks.bets.lock().record_saved_lookup(resolved.mount);
        if count == SERVED_BEFORE_NEXT_PAGE
            && let Some(next) = served.tree_page().and_then(|page| page.next.clone())
        {
            self.checks.renewals.push(resolved.mount, Renewal::Page(next));
        }
    }

    /// Queues the renewal of a recursive page once. Its successor may end earlier, and leave some directories to it.
    fn queue_page(&self, mount: MountId, page: &TreePage) {
        if !page.is_renewal_queued.load(Ordering::Relaxed) && self.checks.bets.lock().is_solvent(mount) {
            page.is_renewal_queued.store(true, Ordering::Relaxed);
            self.checks.renewals.push(mount, Renewal::Page(page.after.clone()));
        }
    }

    fn recheck_stale<'a>(&'a self, status: &'a Status, bound: Bound) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let check = async {
                let exact = Bound { renew_before: None, ..bound };
                let key = RequestKey::Lookup(status.spot.path.clone());
                let is_shared = bound.tolerates_failure()
                    || bound.since.is_some_and(|since| since + SHARED_AGE_MIN <= self.shared().clock.monotonic());
                let _permit = self.with_request_timeout(self.checks.request_locks.acquire(key)).await?;
                if is_shared && !bound.needs_lookup && self.loads_ranges() && !self.is_fresh(&status.spot, exact) {
                    self.recheck_with_others(status, exact).await?;
                }
                if self.is_fresh(&status.spot, exact) { Ok(()) } else { self.look_up_known(status).await }
            };
            if !bound.tolerates_failure() {
                return check.await;
            }
            self.recheck_or_serve_stale(status, Renewal::Inode(status.spot.inode.id), check).await.map(drop)
        })
    }

    /// Tries to renew an inode by a request that renews other inodes too.
    async fn recheck_with_others(&self, status: &Status, bound: Bound) -> Result<(), Error> {
        // In a bucket, the lookup of a directory is a listing. Any object below it proves as much, for far less.
        if status.spot.inode.is_directory()
            && !status.mount.has_modes()
            && let Some(witness) = self.handle.read(|read| witness(read, status)).await?
        {
            self.recheck_in_tree(&witness, bound).await?;
            if !self.is_fresh(&status.spot, bound) {
                ignore_refusal(self.look_up_known(&witness).await)?;
            }
            return Ok(());
        }
        let in_tree = self.recheck_in_tree(status, bound).await?;
        if in_tree == TreeRecheck::Pending || self.is_fresh(&status.spot, bound) {
            return Ok(());
        }
        let Some(parent) = self.handle.read(|read| meta::by_inode(read, status.spot.parent)).await? else {
            return Ok(());
        };
        let key = position_of(&status.spot);
        // Where the pages of a large directory are unknown, only the spans can tell dense reads from sparse ones.
        let is_page_known = parent.spot.inode.directory().is_some_and(|it| it.children < PAGE_KEYS as u64)
            || self.listed_at(&parent, key).is_some();
        if is_page_known || in_tree == TreeRecheck::NotApplicable {
            self.relist(&parent, key, bound, false).await?;
        }
        Ok(())
    }

    /// Lists the page that includes `key` again, if it was listed before and a listing is likely to cost less than
    /// lookups. Returns whether it listed the page.
    pub(super) async fn relist(
        &self,
        directory: &Status,
        key: &str,
        bound: Bound,
        is_cheaper: bool,
    ) -> Result<bool, Error> {
        let id = directory.spot.inode.id;
        let entries = directory.spot.inode.directory().map_or(0, |directory| directory.children);
        let after = self.checks.ranges(id, |ranges| Some(ranges.containing(key)?.0.to_owned()));
        let start = || if entries < PAGE_KEYS as u64 { String::new() } else { just_before(key) };
        let Some(position) = after.clone().or_else(|| is_loaded(directory).then(start)) else { return Ok(false) };
        let page = Page { mount: directory.spot.mount, directory: id, after };
        let now = self.shared().clock.monotonic();
        // Each change that a lookup finds raises the bound, which must not restart the count.
        let since = bound.since.min(self.bound(&directory.mount, self.demand(Freshness::Once)).since);
        let is_worthwhile = is_cheaper
            || self.checks.request_locks.is_held(&RequestKey::Page(directory.spot.path.clone(), position.clone()))
            || self.checks.bets.lock().record_recheck(&page, entries, since.unwrap_or_default(), now);
        if !is_worthwhile {
            return Ok(false);
        }
        ignore_refusal(self.cover(directory, &position, ListPlan::plain(bound)).await).map(|it| it.is_some())
    }

    async fn look_up_known(&self, status: &Status) -> Result<(), Error> {
        let resolved = &status.spot;
        let requested_at = self.checks.now(self.shared());
        self.shared().metrics.rechecked_names.fetch_add(1, Ordering::Relaxed);
        let mut has_answered = true;
        if !self.loads_ranges() {
            self.recheck_in_core(resolved).await?;
        } else if resolved.inode.is_directory() {
            self.checks.bets.lock().record_sent_lookup(resolved.mount);
            self.look_up_directory(status, requested_at).await?;
        } else {
            has_answered = self.look_up(&status.mount, &resolved.path, requested_at, Prior::None).await?;
        }
        self.checks.record_check(resolved.inode.id, requested_at);
        if has_answered {
            self.checks.renewals.record_success(resolved.mount);
        }
        Ok(())
    }

    /// Makes one path agree with the store. An object that exists also renews the directories of a bucket above it.
    /// Returns whether the store was asked.
    pub(super) async fn look_up(
        &self,
        mount: &Arc<Mount>,
        path: &GfsPath,
        requested_at: Monotonic,
        prior: Prior<'_>,
    ) -> Result<bool, Error> {
        // While GooseFS changes a key, the namespace is the authority. The store may still show the old state.
        let reserved = self.reserved_keys(mount.id).await?;
        if path.below(&mount.path).is_some_and(|key| reserved.covers(key)) {
            return Ok(false);
        }
        self.checks.bets.lock().record_sent_lookup(mount.id);
        let reconciler = Reconciler::new(self.clone(), mount.clone()).with_evidence(Evidence::Lookup(requested_at));
        self.with_request_timeout(Box::pin(reconciler.refresh_one(path, prior))).await??;
        if !mount.has_modes()
            && let Ok(found) = self.handle.read(|read| meta::resolve(read, &Caller::system(), path)).await?
            && found.missing.is_empty()
            && is_backed_by_store(found.last())
        {
            let ancestors = found.spots.iter().rev().skip(1).take_while(|it| it.path != mount.path);
            ancestors.for_each(|ancestor| self.checks.record_check(ancestor.inode.id, requested_at));
        }
        Ok(true)
    }

    /// Looks up a directory. If the store lacks it, lists it, which removes its entries and then the directory itself.
    async fn look_up_directory(&self, directory: &Status, requested_at: Monotonic) -> Result<(), Error> {
        let reconciler =
            Reconciler::new(self.clone(), directory.mount.clone()).with_evidence(Evidence::Lookup(requested_at));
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
}

/// Returns one of the first stored files below a directory. It is not empty, because such a lookup needs a listing too.
fn witness(read: &dyn Read, directory: &Status) -> Result<Option<Status>, StoreError> {
    let mut directory = directory.clone();
    for _ in 0..WITNESS_DEPTH {
        let mut entries = meta::entries_from(read, &directory, "", WITNESS_CANDIDATES)?;
        entries.retain(|entry| is_backed_by_store(&entry.spot));
        if let Some(file) = entries.iter().find(|entry| entry.spot.inode.file().is_some_and(|file| file.length > 0)) {
            return Ok(Some(file.clone()));
        }
        let has_entries = |entry: &Status| entry.spot.inode.directory().is_some_and(|it| it.children > 0);
        let Some(inner) = entries.into_iter().find(has_entries) else { break };
        directory = inner;
    }
    Ok(None)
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
pub(super) fn ignore_refusal<T>(listed: Result<T, Error>) -> Result<Option<T>, Error> {
    match listed {
        Err(error) if error.is_final() || matches!(error, Error::Rejected(_)) => Ok(None),
        other => other.map(Some),
    }
}
