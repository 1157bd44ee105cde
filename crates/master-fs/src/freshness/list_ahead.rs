//! Lists ahead of a client that walks a tree one directory at a time.
//!
//! Once several directories of one tree have needed the store in quick succession, the next one is listed with a
//! recursive page that continues into the directories after it. A page that covers too few of them makes the next
//! attempt wait twice as long, so trees of large directories are listed one directory at a time.

use super::bound::Bound;
use super::compare::PAGE_KEYS;
use super::cover::{recursive_scope, store_position};
use super::reconcile::Reconciler;
use super::request_locks::RequestKey;
use crate::FileSystem;
use master_shared::error::Error;
use meta::{Caller, Status};
use std::collections::BTreeMap;
use std::time::Duration;
use types::{GfsPath, InodeId, Monotonic};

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
pub struct Walks(BTreeMap<GfsPath, Walk>);

struct Walk {
    last_listing: Monotonic,
    last_directory: Option<InodeId>,
    listings: u32,
    threshold: u32,
}

impl Walks {
    /// Records that a directory below `root` must be listed in the store, and returns whether to list ahead.
    fn record_listing(&mut self, root: &GfsPath, directory: InodeId, now: Monotonic) -> bool {
        if self.0.len() >= MAX_WALKS {
            self.0.clear();
        }
        let new = || Walk { last_listing: now, last_directory: None, listings: 0, threshold: THRESHOLD_MIN };
        let walk = self.0.entry(root.clone()).or_insert_with(new);
        if now - std::mem::replace(&mut walk.last_listing, now) >= BURST_WINDOW {
            *walk = new();
        }
        // Repeated listings of one directory, for example by many clients, are not a walk.
        if walk.last_directory.replace(directory) != Some(directory) {
            walk.listings = walk.listings.saturating_add(1);
        }
        walk.listings > walk.threshold
    }

    fn is_listing_ahead(&self, root: &GfsPath) -> bool {
        self.0.get(root).is_some_and(|walk| walk.listings > walk.threshold)
    }

    fn back_off(&mut self, root: &GfsPath) {
        if let Some(walk) = self.0.get_mut(root) {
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
        let Some(root) = self.walk_root(directory, bound).await? else { return Ok(()) };
        if !self.checks.walks.lock().record_listing(&root, directory.spot.inode.id, self.shared().clock.monotonic()) {
            return Ok(());
        }
        let _permit =
            self.with_request_timeout(self.checks.request_locks.acquire(RequestKey::Walk(root.clone()))).await?;
        if self.covered(directory, "", bound).is_some() || !self.checks.walks.lock().is_listing_ahead(&root) {
            return Ok(());
        }
        let after = store_position(directory, "", true);
        let is_useful = match self.load_page(reconciler, &recursive_scope(reconciler, &root), &after, PAGE_KEYS).await {
            Ok(page) => {
                page.next.is_none() || page.ranges.iter().filter(|it| it.is_whole()).count() >= USEFUL_DIRECTORIES
            }
            Err(error) if !error.is_final() => return Err(error),
            // The credential may allow only the directory's own prefix.
            Err(_) => false,
        };
        if !is_useful {
            self.checks.walks.lock().back_off(&root);
        }
        Ok(())
    }

    /// Returns the highest ancestor that is connected to `directory` by recently listed directories, or else the
    /// parent.
    async fn walk_root(&self, directory: &Status, bound: Bound) -> Result<Option<GfsPath>, Error> {
        let (path, now) = (&directory.spot.path, self.shared().clock.monotonic());
        let Ok(resolved) = self.handle.read(|read| meta::resolve(read, &Caller::system(), path)).await? else {
            return Ok(None);
        };
        let is_listed = |ancestor: &&meta::ResolvedInode| {
            let listed_at = self.checks.ranges(ancestor.inode.id, |ranges| Some(ranges.following("")?.1.at));
            listed_at.is_some_and(|listed_at| bound.accepts(listed_at) || now < listed_at + BURST_WINDOW)
        };
        let mut ancestors =
            resolved.spots.iter().rev().skip(1).take_while(|ancestor| ancestor.mount == directory.spot.mount);
        let Some(parent) = ancestors.next() else { return Ok(None) };
        let root = ancestors.take_while(|ancestor| is_listed(&parent) && is_listed(ancestor)).last().unwrap_or(parent);
        Ok(Some(root.path.clone()))
    }
}
