//! Finds the times of directories, so that they can be sorted by age and watched for new names.
//!
//! A bucket lists subdirectories without a time, so they start with the time of their load. One recursive page dates
//! those that it reaches, and loads no names. A listing pays for one such page. The remaining directories are dated
//! when a caller asks for their times, so that a walk that needs none does not pay for them.

use super::bound::{Demand, Freshness};
use super::compare::{Comparison, PAGE_KEYS};
use super::cover::ListPlan;
use super::load::is_loaded;
use super::ranges::just_before;
use super::recheck::{ignore_refusal, position_of};
use super::reconcile::Reconciler;
use super::renew::Renewal;
use super::request_locks::RequestKey;
use crate::FileSystem;
use master_shared::error::Error;
use master_shared::level::{Level, Order};
use master_shared::timers::yield_now;
use master_shared::yielding::ENTRIES_PER_STEP;
use master_ufs::stores::store_error;
use master_ufs::tasks::lookup::to_found;
use meta::{Observation, Status};
use std::collections::BTreeMap;
use std::time::Duration;
use types::{GfsPath, Monotonic, Name, Principal};
use ufs::{FOLDER_SUFFIX, Key, ObjectInfo, PageToken};

/// A directory of more pages is not listed again for its times.
const RELISTED_PAGES_MAX: usize = 10;
/// The delay before another attempt to date a directory, whose listing the store may keep refusing.
const RETRY_INTERVAL: Duration = Duration::from_secs(60);
/// Fewer steps to an earlier sibling in a row are no walk.
const BACKWARD_STEPS_MIN: usize = 2;
/// Maximum entries that one call examines in search of an earlier sibling. A page dates at most half as many.
const SIBLINGS_MAX: usize = 2 * PAGE_KEYS;

/// The leader's record of the requests for times in one directory.
#[derive(Default)]
pub(super) struct Dating {
    /// When a page last failed to date the directory.
    failed_at: Option<Monotonic>,
    /// The position of the subdirectory whose times were last fetched.
    last: String,
    backward_steps: usize,
    /// While the requests go backwards, the position up to which the subdirectories have been fetched ahead of them.
    swept: String,
}

impl FileSystem {
    /// Returns the status of a directory with times from the store, or with its last ones if the store fails. A known
    /// directory is not rechecked.
    ///
    /// If the caller `lists`, the times come from the directory's listing. That also renews the times of a loaded
    /// directory, and costs a walk nothing, because it lists the directory next.
    pub async fn dated_status(
        &self,
        principal: &Principal,
        path: &GfsPath,
        fresh: Freshness,
        lists: bool,
    ) -> Result<Status, Error> {
        let demand = self.demand(fresh);
        let directory = self.directory_status(principal, path, demand).await?;
        if !self.lacks_times(&directory, demand, lists) || self.is_reserved(&directory).await? {
            return Ok(directory);
        }
        let fetch = Box::pin(async {
            if let Some(sibling) = self.earlier_sibling(&directory, demand, lists).await? {
                self.fetch_times(&sibling, demand, lists).await?;
            }
            self.fetch_times(&directory, demand, lists).await
        });
        let renewal = Renewal::Range(directory.spot.inode.id, String::new());
        if directory.spot.inode.is_undated() && !self.stale_stores().contains_key(&directory.spot.mount) {
            // The time of the load is no earlier state of the store, so only a failure ends the wait.
            let fetched = std::future::ready(fetch.await);
            self.recheck_or_serve_stale(&directory, renewal, fetched).await?;
        } else {
            self.recheck_or_serve_stale(&directory, renewal, fetch).await?;
        }
        self.status(principal, path, Freshness::Never).await
    }

    /// Returns whether a loaded directory must be listed again before its times reflect the names that the call expects.
    pub(super) fn is_listing_due(&self, directory: &Status, demand: Demand) -> bool {
        let inode = &directory.spot.inode;
        let is_small = |it: &meta::Directory| it.children < (RELISTED_PAGES_MAX * PAGE_KEYS) as u64;
        if !is_loaded(directory) || !inode.directory().is_some_and(is_small) {
            return false;
        }
        let bound = self.listing_bound(directory, demand);
        let is_covered =
            self.checks.ranges(inode.id, |ranges| Some(ranges.first_gap(|it| bound.accepts(it.at)).is_none()));
        bound.since.is_some() && is_covered != Some(true)
    }

    fn lacks_times(&self, directory: &Status, demand: Demand, lists: bool) -> bool {
        let is_undated = demand.fresh != Freshness::Never && directory.spot.inode.is_undated();
        is_undated || (lists && self.is_listing_due(directory, demand))
    }

    /// Returns the first sibling that lacks its times, if the requests in this parent go backwards, as those of Python's
    /// `os.walk` do. A page runs forwards, so each of those requests would otherwise need its own.
    async fn earlier_sibling(&self, directory: &Status, demand: Demand, lists: bool) -> Result<Option<Status>, Error> {
        let (parent, position) = (directory.spot.parent, position_of(&directory.spot));
        let swept = self.checks.dating(parent, |dating| {
            if position < dating.last.as_str() {
                dating.backward_steps += 1;
            } else {
                dating.backward_steps = 0;
                dating.swept.clear();
            }
            position.clone_into(&mut dating.last);
            (dating.backward_steps >= BACKWARD_STEPS_MIN).then(|| dating.swept.clone())
        });
        let Some(swept) = swept else { return Ok(None) };
        let Some(status) = self.handle.read(|read| meta::by_inode(read, parent)).await? else { return Ok(None) };
        let mut siblings = Level::open(status, Order::Keys, "", &swept);
        for _ in 0..SIBLINGS_MAX {
            let Some(sibling) = siblings.next(self.shared()).await?.filter(|it| it.key.as_str() < position) else {
                break;
            };
            let is_passed = sibling.key <= swept || sibling.status.spot.mount != directory.spot.mount;
            self.checks.dating(parent, |dating| dating.swept = sibling.key);
            if !is_passed && self.lacks_times(&sibling.status, demand, lists) {
                return Ok(Some(sibling.status));
            }
        }
        Ok(None)
    }

    async fn fetch_times(&self, directory: &Status, demand: Demand, lists: bool) -> Result<(), Error> {
        let bound = self.listing_bound(directory, demand);
        let is_reusable = bound.since != Some(demand.began);
        let is_due = self.is_listing_due(directory, demand);
        if lists && (is_due || is_reusable) {
            let plan = ListPlan { may_list_ahead: is_reusable, ..ListPlan::plain(bound) };
            let mut position = Some(String::new());
            for _ in 0..if is_due { RELISTED_PAGES_MAX } else { 1 } {
                let Some(after) = position else { break };
                position = ignore_refusal(self.cover(directory, &after, plan).await)?.and_then(|covered| covered.until);
            }
        }
        if directory.spot.inode.is_undated() { self.date_if_undated(directory).await } else { Ok(()) }
    }

    async fn date_if_undated(&self, directory: &Status) -> Result<(), Error> {
        let (id, path) = (directory.spot.inode.id, &directory.spot.path);
        let reconciler = Reconciler::new(self.clone(), directory.mount.clone());
        // The page of a concurrent call may reach this directory.
        let siblings = RequestKey::Walk(path.parent().unwrap_or_else(GfsPath::root));
        let _permit = self.with_request_timeout(self.checks.request_locks.acquire(siblings)).await?;
        let Some(directory) = reconciler.undated_directory(path).await? else { return Ok(()) };
        let now = self.shared().clock.monotonic();
        if self.checks.dating(id, |dating| dating.failed_at).is_some_and(|failed| now < failed + RETRY_INTERVAL) {
            return Ok(());
        }
        ignore_refusal(reconciler.date_from(&directory).await)?;
        if reconciler.undated_directory(path).await?.is_some() {
            self.checks.dating(id, |dating| dating.failed_at = Some(now));
        }
        Ok(())
    }
}

impl Comparison {
    /// Dates the subdirectories that this page of one level has added to `parent`, whose status is older than the page.
    /// Cost: one request, unless the first listing of `parent` finds only one, which has no other to be sorted with.
    pub(super) async fn date_new_directories(&self, parent: &Status) -> Result<(), Error> {
        let names: Vec<&str> =
            self.objects.iter().filter_map(|it| it.key.strip_suffix('/')?.rsplit('/').next()).collect();
        if names.len() < 2 && !is_loaded(parent) {
            return Ok(());
        }
        for (name, number) in names.into_iter().zip(1_usize..) {
            if let Ok(path) = Name::new(name).and_then(|name| parent.spot.path.join(&name))
                && let Some(directory) = self.reconciler.undated_directory(&path).await?
                && directory.spot.inode.changed > self.seen
            {
                return self.reconciler.date_from(&directory).await;
            }
            if number.is_multiple_of(ENTRIES_PER_STEP) {
                yield_now().await;
            }
        }
        Ok(())
    }
}

impl Reconciler {
    async fn undated_directory(&self, path: &GfsPath) -> Result<Option<Status>, Error> {
        Ok(self.directory(path).await?.filter(|directory| directory.spot.inode.is_undated()))
    }

    /// Lists one recursive page from the start of `first`. Dates it, and the undated siblings that end on that page.
    async fn date_from(&self, first: &Status) -> Result<(), Error> {
        let first_key = first.spot.key.to_string();
        let parent_key = &first_key[..first_key.len() - position_of(&first.spot).len()];
        let (Ok(scope), Some(parent)) = (Key::parse(parent_key), first.spot.path.parent()) else { return Ok(()) };
        let after = PageToken::after(&just_before(&first_key));
        let store = self.store()?;
        let seen = self.fs.shared().applied();
        let listing = store.list_recursive(&scope, Some(&after), PAGE_KEYS);
        let page = self.fs.with_request_timeout(listing).await?.map_err(store_error)?;
        // The newest objects of the last directory may be on the next page. A page of its own shows more of them.
        let cut = page.next.as_ref().map(PageToken::key).filter(|next| !next.starts_with(&first_key));
        let mut observations = Vec::new();
        for ((name, newest_ns), number) in newest_by_directory(&page.entries, parent_key).into_iter().zip(1_usize..) {
            if let Ok(key) = Key::parse(&format!("{parent_key}{name}/"))
                && !cut.is_some_and(|next| next.starts_with(key.as_str()))
                && let Some(found) = to_found(&ObjectInfo { mtime_ns: Some(newest_ns), ..ObjectInfo::dir(key) })
                && let Ok(path) = parent.join(&found.name)
                && self.undated_directory(&path).await?.is_some()
            {
                observations.push(Observation { path, found: Some(found), seen });
            }
            if number.is_multiple_of(ENTRIES_PER_STEP) {
                yield_now().await;
            }
        }
        self.apply(&observations).await.map(drop)
    }
}

/// Returns the newest time at or below each subdirectory of `parent_key`, in nanoseconds and by name.
fn newest_by_directory<'a>(objects: &'a [ObjectInfo], parent_key: &str) -> BTreeMap<&'a str, i128> {
    let mut newest = BTreeMap::new();
    for object in objects {
        let below = object.key.as_str().strip_prefix(parent_key).unwrap_or_default();
        let name = below.split_once('/').map(|(name, _)| name).or_else(|| below.strip_suffix(FOLDER_SUFFIX));
        if let (Some(name), Some(time_ns)) = (name, object.mtime_ns) {
            let known = newest.entry(name).or_insert(time_ns);
            *known = time_ns.max(*known);
        }
    }
    newest
}
