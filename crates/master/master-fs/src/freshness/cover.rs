//! Makes sure that the keys after a position in a directory are known, and fresh enough.

use super::bound::Bound;
use super::compare::{Comparison, PAGE_KEYS, Scope};
use super::load::is_loaded;
use super::ranges::just_before;
use super::reconcile::Reconciler;
use super::renew::Renewal;
use super::request_locks::RequestKey;
use crate::{FileSystem, MAX_LIST_ATTEMPTS, POLL_INTERVAL, changes_too_fast};
use futures::future::BoxFuture;
use master_shared::error::Error;
use meta::{Reject, ReservedKeys, Status};
use std::sync::atomic::Ordering;
use types::{ErrorKind, GfsPath, LogIndex, MAX_NAME_BYTES, MountId, Reason};

/// Options for listing a range, if a listing is needed.
#[derive(Clone, Copy)]
pub struct ListPlan<'a> {
    pub bound: Bound,
    /// Number of keys to request from the store.
    pub limit: usize,
    /// The caller is walking this tree in key order, so a page may continue into other directories of it.
    pub tree: Option<&'a GfsPath>,
    /// The caller is listing, so its next calls may be for the neighbouring directories.
    pub may_list_ahead: bool,
    /// The caller can do without the listing. See [`FileSystem::load_page`].
    pub is_optional: bool,
}

impl ListPlan<'_> {
    /// Lists full pages of one directory.
    pub fn plain(bound: Bound) -> ListPlan<'static> {
        ListPlan { bound, limit: PAGE_KEYS, tree: None, may_list_ahead: false, is_optional: false }
    }
}

/// The extent to which a directory is known, starting from some position.
#[derive(Clone, Debug)]
pub struct Covered {
    /// The last known key, or `None` if the range reaches the end of the directory.
    pub until: Option<String>,
    /// A name that the directory drops after this index may be missing from the range.
    pub seen: LogIndex,
    /// This call listed the store.
    pub is_new: bool,
}

impl FileSystem {
    /// Loads the keys after `position`, unless they are known within the bound. Errors: `NotFound` if the directory is
    /// gone.
    pub fn cover<'a>(
        &'a self,
        directory: &'a Status,
        position: &'a str,
        plan: ListPlan<'a>,
    ) -> BoxFuture<'a, Result<Covered, Error>> {
        Box::pin(async move {
            if let Some(covered) = self.covered(directory, position, plan.bound) {
                return Ok(covered);
            }
            if !self.loads_ranges() {
                return self.load_whole(directory, plan.bound).await;
            }
            let cached = self.covered(directory, position, Bound::ANY_AGE);
            // While GooseFS changes the directory in the store, the namespace is the authority.
            if let Some(cached) = &cached
                && self.is_reserved(directory).await?
            {
                return Ok(cached.clone());
            }
            let load = self.load_range(directory, position, plan);
            let is_consistent = || {
                let since = self.contradicted_at(&directory.spot.path);
                self.covered(directory, position, Bound { since, ..Bound::ANY_AGE }).is_some()
            };
            let Some(cached) = cached.filter(|_| plan.bound.tolerates_failure() && is_consistent()) else {
                return load.await;
            };
            let renewal = Renewal::Range(directory.spot.inode.id, position.to_owned());
            Ok(self.recheck_or_serve_stale(directory, renewal, load).await?.unwrap_or(cached))
        })
    }

    /// Like [`FileSystem::cover`], but returns `None` instead of sending a store request.
    pub fn covered(&self, directory: &Status, position: &str, bound: Bound) -> Option<Covered> {
        let inode = &directory.spot.inode;
        let seen = inode.extension().dropped_name.unwrap_or_default();
        if (bound.since.is_none() && is_loaded(directory)) || meta::SystemDirectory::contains(&directory.spot.path) {
            return Some(Covered { until: None, seen, is_new: false });
        }
        self.checks.ranges(inode.id, |ranges| {
            let (after, listed) = ranges.following(position)?;
            (bound.accepts(listed.at) && listed.is_valid_for(inode)).then(|| {
                if bound.wants_renewal(listed.at) {
                    self.checks.renewals.push(directory.spot.mount, Renewal::Range(inode.id, after.to_owned()));
                }
                Covered { until: listed.until.clone(), seen, is_new: false }
            })
        })
    }

    /// Returns when the range that includes `key` was listed.
    pub fn listed_at(&self, directory: &Status, key: &str) -> Option<types::Monotonic> {
        self.checks.ranges(directory.spot.inode.id, |ranges| Some(ranges.containing(key)?.1.at))
    }

    async fn load_range(&self, directory: &Status, position: &str, plan: ListPlan<'_>) -> Result<Covered, Error> {
        let (reconciler, path) = (Reconciler::new(self.clone(), directory.mount.clone()), &directory.spot.path);
        // A file system needs a request for each directory anyway.
        let is_flat = !reconciler.store()?.capabilities().directories;
        if is_flat && plan.may_list_ahead && plan.tree.is_none() && position.is_empty() {
            self.list_ahead(&reconciler, directory, plan.bound).await?;
        }
        let directory_scope = || Scope { path: path.clone(), key: directory.spot.key.to_string(), is_recursive: false };
        let mut scope =
            plan.tree.filter(|_| is_flat).map_or_else(directory_scope, |root| recursive_scope(&reconciler, root));
        let _permit = self
            .with_request_timeout(
                self.checks.request_locks.acquire(RequestKey::Page(path.clone(), position.to_owned())),
            )
            .await?;
        let (mut after, mut attempts) = (store_position(directory, position, scope.is_recursive), 0);
        while attempts < MAX_LIST_ATTEMPTS {
            let directory = self.wait_until_unreserved(&reconciler, path).await?;
            if let Some(covered) = self.covered(&directory, position, plan.bound) {
                return Ok(covered);
            }
            let page = match self.load_page(&reconciler, &scope, &after, plan).await {
                Err(Error::Rejected(Reject::Stale(_))) => None,
                loaded => Some(loaded?),
            };
            if plan.may_list_ahead
                && !scope.is_recursive
                && let Some(page) = &page
                && let Err(error) = page.date_new_directories(&directory).await
            {
                tracing::debug!(%path, %error, "cannot find the times of new subdirectories");
            }
            let directory = reconciler.directory(path).await?.ok_or_else(|| Reject::NotFound(path.clone()))?;
            // The caller handles names that were dropped meanwhile, so that constant deletes cannot starve a listing.
            let listed =
                self.checks.ranges(directory.spot.inode.id, |ranges| Some(ranges.following(position)?.1.clone()));
            match (page, listed) {
                (Some(page), Some(listed)) if listed.at >= page.requested_at => {
                    return Ok(Covered { until: listed.until, seen: page.seen, is_new: true });
                }
                (Some(Comparison { next: Some(next), .. }), _) if is_before(&next, &directory, position) => {
                    after = next
                }
                // A recursive page may not cover a directory that the store lacks.
                _ => {
                    (scope, after, attempts) =
                        (directory_scope(), store_position(&directory, position, false), attempts + 1)
                }
            }
        }
        Err(changes_too_fast(path))
    }

    /// Lists one page, and makes the namespace agree with it.
    ///
    /// An optional page fails with `Busy` if it contradicts much of the namespace. The caller would otherwise wait for
    /// the lookups and changes of entries that it has not asked for.
    pub(super) async fn load_page(
        &self,
        reconciler: &Reconciler,
        scope: &Scope,
        after: &str,
        plan: ListPlan<'_>,
    ) -> Result<Comparison, Error> {
        self.shared().metrics.listed_pages.fetch_add(1, Ordering::Relaxed);
        let mut page = self.with_request_timeout(Comparison::list(reconciler, scope, after, plan.limit)).await??;
        if plan.is_optional && !page.has_few_contradictions().await? {
            return Err(Reject::Busy(format!("Busy: much of {} has changed in its store", scope.path)).into());
        }
        page.load(None).await?;
        self.checks.renewals.record_success(page.reconciler.mount.id);
        Ok(page)
    }

    /// Runs `work` with the request timeout, and reports an expiry as an unavailable under store. Fails with
    /// `NotLeader` once this master has handed over, because its successor may reach the store.
    pub(super) async fn with_request_timeout<T>(&self, work: impl Future<Output = T>) -> Result<T, Error> {
        let message = "the under store did not respond in time; try again".to_owned();
        let timed_out = Error::UnderStore { kind: ErrorKind::Unavailable, reason: Reason::Other, message };
        let shared = self.shared();
        tokio::select! {
            biased;
            output = work => Ok(output),
            () = shared.deposed() => Err(Error::NotLeader),
            () = shared.sleep(shared.config.request_timeout) => Err(timed_out),
        }
    }

    pub(crate) async fn is_reserved(&self, Status { spot: resolved, .. }: &Status) -> Result<bool, Error> {
        Ok(self.reserved_keys(resolved.mount).await?.covers(&resolved.key))
    }

    pub(crate) async fn reserved_keys(&self, mount: MountId) -> Result<ReservedKeys, Error> {
        Ok(ReservedKeys::among(&self.handle.read(|read| self.shared().intents(read)).await?, mount))
    }

    async fn wait_until_unreserved(&self, reconciler: &Reconciler, path: &GfsPath) -> Result<Status, Error> {
        let clock = &self.shared().clock;
        let deadline = clock.monotonic() + self.shared().config.intent_wait;
        loop {
            let directory = reconciler.directory(path).await?.ok_or_else(|| Reject::NotFound(path.clone()))?;
            if !self.is_reserved(&directory).await? {
                return Ok(directory);
            }
            if clock.monotonic() >= deadline {
                return Err(Reject::Busy(format!("Busy: {path} is being changed in its store; try again")).into());
            }
            self.handle.pause(POLL_INTERVAL).await?;
        }
    }
}

/// Returns the scope of the tree at `root`, or of the whole mount if `root` lies above it.
pub(super) fn recursive_scope(reconciler: &Reconciler, root: &GfsPath) -> Scope {
    match root.below(&reconciler.mount.path).filter(|key| !key.is_empty()) {
        Some(key) => Scope { path: root.clone(), key: format!("{key}/"), is_recursive: true },
        None => Scope { path: reconciler.mount.path.clone(), key: String::new(), is_recursive: true },
    }
}

/// Returns the store key after which a listing reaches the keys after `position`.
pub(super) fn store_position(directory: &Status, position: &str, is_recursive: bool) -> String {
    // A caller may name any position, but a store limits the length of a key.
    let position = &position[..position.floor_char_boundary(MAX_NAME_BYTES + 1)];
    let key = format!("{}{position}", directory.spot.key);
    match position {
        // This includes the directory's own marker, which shows that an empty directory exists.
        "" if is_recursive => just_before(&key),
        _ if is_recursive && position.ends_with('/') => format!("{key}{}", char::MAX),
        _ => key,
    }
}

/// Returns whether a page that ends at the store key `next` stopped short of the keys after `position`.
fn is_before(next: &str, directory: &Status, position: &str) -> bool {
    let key = format!("{}{position}", directory.spot.key);
    next <= key.as_str() || (position.ends_with('/') && next.starts_with(&key))
}
