//! Lists ahead of a client that walks a tree one directory at a time.
//!
//! Once several directories of one tree have needed the store in quick succession, the next one is listed with a
//! recursive page that continues into the directories after it. A page that covers too few of them makes the next
//! attempt wait twice as long, so trees of large directories are listed one directory at a time.
//!
//! The client may take any time over the directories of a page. Its walk continues when it lists one beyond the page.

use super::bound::Bound;
use super::compare::Comparison;
use super::cover::{ListPlan, recursive_scope, store_position};
use super::recheck::ignore_refusal;
use super::reconcile::Reconciler;
use super::request_locks::RequestKey;
use crate::FileSystem;
use master_shared::error::Error;
use meta::{Caller, ResolvedInode, Status};
use std::collections::BTreeMap;
use std::time::Duration;
use types::{InodeId, Monotonic};
use ufs::PrefetchKind;

/// Maximum number of trees tracked at once.
const MAX_WALKS: usize = 10_000;
/// Listings at most this far apart belong to one walk.
const BURST_WINDOW: Duration = Duration::from_secs(10);
/// Bounds for the number of directories that are listed singly before a recursive page is tried.
const THRESHOLD_MIN: u32 = 2;
const THRESHOLD_MAX: u32 = 256;
/// A recursive page is useful if it covers at least this many whole directories.
const USEFUL_DIRECTORIES: usize = 3;

#[derive(Default)]
pub struct Walks(BTreeMap<InodeId, Walk>);

struct Walk {
    last_listing: Monotonic,
    last_directory: Option<InodeId>,
    listings: u32,
    threshold: u32,
    /// The store key at which the last useful page ended, until the walk passes it.
    page_end: Option<String>,
}

impl Walks {
    /// Records that a directory below `root` must be listed in the store, and returns whether to list ahead.
    fn record_listing(&mut self, root: InodeId, directory: InodeId, key: &str, now: Monotonic) -> bool {
        if self.0.len() >= MAX_WALKS {
            self.0.clear();
        }
        let new =
            || Walk { last_listing: now, last_directory: None, listings: 0, threshold: THRESHOLD_MIN, page_end: None };
        let walk = self.0.entry(root).or_insert_with(new);
        let pause = now - std::mem::replace(&mut walk.last_listing, now);
        let passes_page = walk.page_end.take_if(|end| end.as_str() < key).is_some();
        if pause >= BURST_WINDOW && !passes_page {
            *walk = new();
        }
        // Repeated listings of one directory, for example by many clients, are not a walk.
        if walk.last_directory.replace(directory) != Some(directory) {
            walk.listings = walk.listings.saturating_add(1);
        }
        walk.listings > walk.threshold && PrefetchKind::ListAhead.is_enabled()
    }

    fn is_listing_ahead(&self, root: InodeId) -> bool {
        self.0.get(&root).is_some_and(|walk| walk.listings > walk.threshold)
    }

    fn record_page(&mut self, root: InodeId, end: Option<String>) {
        if let Some(walk) = self.0.get_mut(&root) {
            walk.page_end = end;
        }
    }

    fn back_off(&mut self, root: InodeId) {
        if let Some(walk) = self.0.get_mut(&root) {
            (walk.listings, walk.threshold) = (0, THRESHOLD_MAX.min(walk.threshold * 2));
        }
    }
}

impl FileSystem {
    /// Loads one recursive page from the start of `directory`, if it is part of a walk.
    pub(super) async fn list_ahead(
        &self,
        reconciler: &Reconciler,
        directory: &Status,
        bound: Bound,
    ) -> Result<(), Error> {
        let Some(ResolvedInode { inode, path, .. }) = self.walk_root(directory, bound).await? else { return Ok(()) };
        let root = inode.id;
        let now = self.shared().clock.monotonic();
        if !self.checks.walks.lock().record_listing(root, directory.spot.inode.id, &directory.spot.key, now) {
            return Ok(());
        }
        let _permit =
            self.with_request_timeout(self.checks.request_locks.acquire(RequestKey::Walk(path.clone()))).await?;
        if self.covered(directory, "", bound).is_some() || !self.checks.walks.lock().is_listing_ahead(root) {
            return Ok(());
        }
        let after = store_position(directory, "", true);
        let scope = recursive_scope(reconciler, &path);
        let plan = ListPlan { is_optional: true, ..ListPlan::plain(bound) };
        // A refusal may mean that the credential allows only the directory's own prefix.
        match ignore_refusal(self.load_page(reconciler, &scope, &after, plan).await)? {
            Some(page) if is_useful(&page) => self.checks.walks.lock().record_page(root, page.next),
            Some(_) | None => self.checks.walks.lock().back_off(root),
        }
        Ok(())
    }

    /// Returns the highest ancestor that is connected to `directory` by recently listed directories, or else the
    /// parent.
    async fn walk_root(&self, directory: &Status, bound: Bound) -> Result<Option<ResolvedInode>, Error> {
        let (path, now) = (&directory.spot.path, self.shared().clock.monotonic());
        let Ok(resolved) = self.handle.read(|read| meta::resolve(read, &Caller::system(), path)).await? else {
            return Ok(None);
        };
        let is_listed = |ancestor: &&ResolvedInode| {
            let listed_at = self.checks.ranges(ancestor.inode.id, |ranges| Some(ranges.following("")?.1.at));
            listed_at.is_some_and(|listed_at| bound.accepts(listed_at) || now < listed_at + BURST_WINDOW)
        };
        let mut ancestors =
            resolved.spots.iter().rev().skip(1).take_while(|ancestor| ancestor.mount == directory.spot.mount);
        let Some(parent) = ancestors.next() else { return Ok(None) };
        let root = ancestors.take_while(|ancestor| is_listed(&parent) && is_listed(ancestor)).last().unwrap_or(parent);
        Ok(Some(root.clone()))
    }
}

fn is_useful(page: &Comparison) -> bool {
    page.next.is_none() || page.ranges.iter().filter(|it| it.is_whole()).count() >= USEFUL_DIRECTORIES
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_walk_continues_beyond_its_last_page() {
        let root = InodeId(0);
        for (page_end, continues) in [(Some("t/4/f"), true), (Some("t/6/f"), false), (None, false)] {
            let mut walks = Walks::default();
            for number in 1..=3 {
                let key = format!("t/{number}/");
                assert_eq!(walks.record_listing(root, InodeId(number), &key, Monotonic(Duration::ZERO)), number == 3);
            }
            walks.record_page(root, page_end.map(str::to_owned));
            assert_eq!(walks.record_listing(root, InodeId(5), "t/5/", Monotonic(BURST_WINDOW * 100)), continues);
        }
    }
}
