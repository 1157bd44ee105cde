//! Rechecks the files of many directories together, by recursive pages of a bucket's listing.
//!
//! The pages are tasks of the store's renewal queue. A caller that gives up on a slow one sends a lookup instead, and
//! the page still serves later calls.

use super::bound::Bound;
use super::cover::{ListPlan, recursive_scope};
use super::price::LISTED_ENTRIES_MIN;
use super::recheck::ignore_refusal;
use super::reconcile::Reconciler;
use super::renew::Renewal;
use super::spans::TreeKey;
use super::survey::Survey;
use crate::FileSystem;
use master_shared::error::Error;
use meta::{Caller, ResolvedInode, Status};
use std::time::Duration;
use types::{MountId, Quirk};

/// How long a call waits for pages. It leaves time for a lookup before the store counts as slow.
const PAGE_WAIT: Duration = Duration::from_secs(1);
/// Maximum number of spans that one call waits for.
const SPANS_PER_CALL: usize = 4;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum TreeRecheck {
    /// The file is in no loaded tree of a bucket, or its namespace has no period in which lookups add up.
    NotApplicable,
    /// A page has renewed the file, if one was worth its price.
    Finished,
    /// A page is still in progress.
    Pending,
}

impl FileSystem {
    /// Counts the recheck of a file in its span, and waits for the span's page if that is worth its price.
    pub(super) async fn recheck_in_tree(&self, file: &Status, bound: Bound) -> Result<TreeRecheck, Error> {
        let period = self.freshness_policy(&file.mount).max_age().filter(|period| !period.is_zero());
        let Some(period) = period else { return Ok(TreeRecheck::NotApplicable) };
        let Some(key) = self.tree_key(file).await? else { return Ok(TreeRecheck::NotApplicable) };
        self.checks.spans.lock().record_lookup(key.clone(), self.shared().clock.monotonic() + period);
        let finished = self.shared().timeout(PAGE_WAIT, self.wait_for_spans(file, &key, bound)).await;
        Ok(finished.map_or(TreeRecheck::Pending, |()| TreeRecheck::Finished))
    }

    async fn wait_for_spans(&self, file: &Status, key: &TreeKey, bound: Bound) {
        let mount = file.spot.mount;
        for _ in 0..SPANS_PER_CALL {
            let Some(after) = self.checks.spans.lock().candidate(key, self.shared().clock.monotonic()) else { return };
            let renewal = Renewal::Span(after);
            if self.checks.bets.lock().is_solvent(mount) {
                self.checks.renewals.push_urgent(mount, renewal.clone());
            }
            if !self.checks.renewals.wait_for(mount, &renewal).await || self.is_listed_within(&file.spot, bound) {
                return;
            }
        }
    }

    /// Returns whether a recursive page costs one request. A file system needs one for each directory, and so does a
    /// bucket that sorts by name.
    pub(super) fn has_flat_listings(&self, mount: MountId) -> bool {
        let capabilities = self.stores.get(mount).map(|store| store.capabilities());
        capabilities.is_ok_and(|it| !it.directories && !it.quirks.contains(Quirk::UnorderedListings))
    }

    /// Returns the key of a file below the highest directory that is connected to it by loaded directories.
    async fn tree_key(&self, Status { spot: file, .. }: &Status) -> Result<Option<TreeKey>, Error> {
        if file.inode.is_directory() || !self.has_flat_listings(file.mount) {
            return Ok(None);
        }
        let resolved = self.handle.read(|read| meta::resolve(read, &Caller::system(), &file.path)).await?;
        let Ok(resolved) = resolved else { return Ok(None) };
        let is_loaded = |ancestor: &&ResolvedInode| {
            ancestor.mount == file.mount && ancestor.inode.directory().is_some_and(|directory| directory.loaded)
        };
        let Some(root) = resolved.spots.iter().rev().skip(1).take_while(is_loaded).last() else { return Ok(None) };
        let position = file.key.strip_prefix(&*root.key);
        Ok(position.map(|position| TreeKey { root: root.inode.id, position: position.to_owned() }))
    }

    /// Finds the end of a span, and lists the span if it has enough lookups.
    pub(super) async fn renew_span(&self, root: &Status, after: &TreeKey, bound: Bound) -> Result<(), Error> {
        let survey = self.survey(root, &after.position, bound).await?;
        let until = survey.until.as_deref();
        self.checks.spans.lock().record_span(after.clone(), survey.until.clone());
        let is_dense = self.checks.spans.lock().is_dense(after, until, self.shared().clock.monotonic());
        if !is_dense || !self.checks.bets.lock().is_solvent(root.spot.mount) {
            return Ok(());
        }
        let listed = self.list_due(root, &survey, bound).await;
        self.checks.spans.lock().restart_count(after, until);
        listed
    }

    /// Lists a page that its readers have already paid for.
    pub(super) async fn renew_page(&self, root: &Status, after: &TreeKey, bound: Bound) -> Result<(), Error> {
        let survey = self.survey(root, &after.position, bound).await?;
        self.list_due(root, &survey, bound).await
    }

    /// Lists one page from the first due file, if it renews enough files and the store's credit allows it.
    async fn list_due(&self, root: &Status, survey: &Survey, bound: Bound) -> Result<(), Error> {
        if survey.due_files < LISTED_ENTRIES_MIN || !self.checks.bets.lock().place(root.spot.mount) {
            return Ok(());
        }
        let reconciler = Reconciler::new(self.clone(), root.mount.clone());
        let scope = recursive_scope(&reconciler, &root.spot.path);
        let after = format!("{}{}", scope.key, survey.due_after);
        ignore_refusal(Box::pin(self.load_page(&reconciler, &scope, &after, ListPlan::plain(bound))).await).map(drop)
    }
}
