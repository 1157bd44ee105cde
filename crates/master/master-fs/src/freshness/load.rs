//! Applies a comparison to the namespace, and records the ranges that it covered.

use super::compare::Comparison;
use super::due::Due;
use super::outline::ListedRange;
use super::price::{LISTED_ENTRIES_MIN, Served};
use super::ranges::Listed;
use super::reconcile::ReconcileOutcome;
use super::spans::TreeKey;
use crate::FileSystem;
use master_shared::conventions::{is_commit_marker, table_of};
use master_shared::error::Error;
use master_shared::timers::yield_now;
use master_shared::yielding::ENTRIES_PER_STEP;
use meta::{FreshnessOp, LoadRange, NewNames, Observation, Op, Status, UfsEntry};
use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use types::{InodeId, LogIndex, Principal};
use ufs::Skipped;

/// Target size of the paths and names in one log entry, in bytes.
const ENTRY_BYTES: usize = 1 << 20;

impl Comparison {
    /// Makes the namespace agree with the page. Passes each batch of changes to `report`, if there is one.
    pub async fn load(&mut self, mut report: Option<&mut (dyn FnMut(Vec<Observation>) + Send)>) -> Result<(), Error> {
        let reconciler = self.reconciler.clone();
        let reconcile = async |observations: Vec<Observation>| {
            let ReconcileOutcome { mut applied, superseded } = reconciler.apply(&observations).await?;
            applied.extend(reconciler.refresh(superseded).await?.applied);
            Ok::<_, Error>(applied)
        };
        while let Some(observations) = self.contradictions().await? {
            let applied = reconcile(observations).await?;
            report.iter_mut().for_each(|report| report(applied.clone()));
        }
        if !reconciler.fs.loads_ranges() {
            let applied = reconcile(self.added().await?).await?;
            report.iter_mut().for_each(|report| report(applied.clone()));
            return Ok(());
        }
        let additions = self.additions().await?;
        if let Some(report) = report {
            let listed: Vec<_> = additions.iter().flat_map(|(range, items)| self.observations(*range, items)).collect();
            // The object of a write in progress is listed too, but is not inserted.
            let added = reconciler.differences(&listed).await?;
            report(added.into_iter().map(|(observation, _)| observation).collect());
        }
        self.insert(additions).await?;
        self.record_ranges().await
    }

    async fn insert(&self, additions: Vec<(usize, Vec<UfsEntry>)>) -> Result<(), Error> {
        let (mut directories, mut bytes) = (Vec::new(), 0);
        for (range, items) in additions {
            let range = &self.ranges[range];
            let completes = range.is_whole();
            if items.is_empty()
                && (!completes || self.reconciler.directory(&range.path).await?.is_some_and(|it| is_loaded(&it)))
            {
                continue;
            }
            self.make_due(range, &items).await?;
            bytes += range.path.as_str().len() + items.iter().map(|item| item.name.as_str().len()).sum::<usize>();
            directories.push(NewNames { directory: range.path.clone(), items, completes });
            if bytes >= ENTRY_BYTES {
                bytes = 0;
                self.submit(self.seen, std::mem::take(&mut directories)).await?;
            }
        }
        if directories.is_empty() { Ok(()) } else { self.submit(self.seen, directories).await }
    }

    /// Records the names that are about to be added to a range.
    async fn make_due(&self, range: &ListedRange, items: &[UfsEntry]) -> Result<(), Error> {
        let fs = &self.reconciler.fs;
        // Nothing can be known about the tree of a new directory, but it may be the log of a known table.
        let directory = self.reconciler.directory(&range.path).await?;
        for item in items {
            let path = range.path.child(&item.name);
            if (directory.is_some() && is_commit_marker(path.as_str())) || table_of(&path).is_some() {
                let due = self.reconciler.due_for((!directory.as_ref().is_some_and(is_loaded)).then_some(item));
                fs.checks.due.write().add_commit(&path, due);
                fs.shared().note_change();
            }
        }
        let was_absent = |directory: &Status| {
            items.iter().any(|item| is_loaded(directory) || fs.listed_at(directory, item.name.as_str()).is_some())
        };
        if directory.as_ref().is_some_and(was_absent) {
            let due = Due { listing: Some(self.requested_at), ..Due::default() };
            fs.checks.due.write().add_directory(range.path.as_str(), due);
        }
        Ok(())
    }

    async fn submit(&self, seen: LogIndex, directories: Vec<NewNames>) -> Result<(), Error> {
        self.reconciler.fs.submit_names(LoadRange { mount: self.reconciler.mount.id, seen, directories }).await
    }

    /// Records the ranges as listed, except for directories that GooseFS has changed in the store since the page was
    /// listed.
    async fn record_ranges(&self) -> Result<(), Error> {
        let (fs, mount) = (&self.reconciler.fs, self.reconciler.mount.id);
        let mut directories = Vec::new();
        for (range, number) in self.ranges.iter().filter(|range| range.links.is_empty()).zip(1_usize..) {
            directories.extend(self.reconciler.directory(&range.path).await?.map(|directory| (range, directory)));
            if number.is_multiple_of(ENTRIES_PER_STEP) {
                yield_now().await;
            }
        }
        let reserved = fs.reserved_keys(mount).await?;
        directories.retain(|(range, _)| {
            !reserved.covers(&range.key) && !fs.shared().store_changes.lock().has_changed(mount, &range.key, self.seen)
        });
        // These records come first, because a recorded range is used at once.
        self.record_omitted(&directories).await?;
        let shared_count = directories.first().and_then(|(_, root)| self.shared_count(root));
        for (range, directory) in &directories {
            let id = directory.spot.inode.id;
            if let Some(markers) = self.markers.as_ref().filter(|it| it.after.as_ref() < Some(&range.key)) {
                fs.record_listed_marker(id, markers.keys.contains(&range.key), self.requested_at, markers.may_lag);
            }
            let served = shared_count.clone().unwrap_or_default();
            let listed = Listed { until: range.until.clone(), at: self.requested_at, seen: Some(self.seen), served };
            fs.checks.record_range(id, &range.after, listed);
            // A file system's directory has attributes, which only its parent's listing shows.
            if range.exists && !directory.spot.inode.extension().follows_store {
                fs.checks.record_check(id, self.requested_at);
            }
            if !range.is_whole() {
                fs.mark_if_complete(directory).await?;
            }
        }
        let listed = directories.iter().map(|(range, directory)| (*range, directory.spot.inode.id));
        self.record_skipped(&listed.collect::<Vec<_>>());
        Ok(())
    }

    /// Returns one count of served entries for all directories, if this is a recursive page of the tree at `root` in a
    /// bucket, and is large enough to be renewed as such.
    fn shared_count(&self, root: &Status) -> Option<Served> {
        let scope = self.ranges.first().filter(|scope| self.is_recursive && scope.path == root.spot.path)?;
        let after = self.markers.as_ref()?.after.as_deref().unwrap_or_default();
        let tree_key = |key: &str| TreeKey {
            root: root.spot.inode.id,
            position: key.strip_prefix(&scope.key).unwrap_or_default().to_owned(),
        };
        (self.objects.len() >= LISTED_ENTRIES_MIN as usize && self.reconciler.fs.has_flat_listings(root.spot.mount))
            .then(|| Served::of_tree(tree_key(after), self.next.as_deref().map(tree_key)))
    }

    /// Attributes the page's skipped keys to directories. A page has only samples of these keys. Each sample counts in
    /// its own directory, and the unsampled keys count in the directory of the last sample.
    fn record_skipped(&self, listed: &[(&ListedRange, InodeId)]) {
        let (shared, count) = (self.reconciler.fs.shared(), self.skipped.count);
        let mut owners = BTreeMap::<InodeId, Skipped>::new();
        for (sample, number) in self.skipped.samples.iter().zip(1..) {
            let ancestors = listed.iter().filter(|(range, _)| sample.key.starts_with(&range.key));
            let Some((_, owner)) = ancestors.max_by_key(|(range, _)| range.key.len()).or(listed.first()) else {
                continue;
            };
            let skipped = owners.entry(*owner).or_default();
            skipped.count += if number == self.skipped.samples.len() as u64 { count + 1 - number } else { 1 };
            skipped.samples.push(sample.clone());
        }
        let mut registry = shared.skipped_keys.lock();
        let is_known = owners.iter().all(|(owner, skipped)| registry.count(*owner) >= skipped.count);
        listed.iter().filter(|(range, _)| range.after.is_empty()).for_each(|(_, id)| registry.begin(*id));
        for (owner, skipped) in owners {
            if registry.count(owner) == 0 || !registry.has_samples(owner, &skipped) {
                registry.add(owner, &skipped);
            }
        }
        if !is_known {
            let such_as: Vec<&str> = self.skipped.samples.iter().map(|sample| sample.key.as_str()).collect();
            tracing::warn!(
                mount = %self.reconciler.mount.id, prefix = self.ranges[0].key, count, such_as = such_as.join(" "),
                "skipped keys that are shadowed or are not valid paths; rename their objects to make them visible"
            );
            shared.metrics.skipped_keys.fetch_add(count, Ordering::Relaxed);
        }
    }
}

impl FileSystem {
    /// Marks a directory as loaded once its listed ranges add up to all of it.
    pub async fn mark_if_complete(&self, directory: &Status) -> Result<(), Error> {
        // Read the index first, so that the entry has no effect if a name is dropped after the check.
        let seen = self.shared().applied();
        let current = self.handle.read(|read| meta::by_inode(read, directory.spot.inode.id)).await?;
        let Some(directory) = current.filter(|directory| !is_loaded(directory)) else { return Ok(()) };
        let is_complete = self.checks.ranges(directory.spot.inode.id, |ranges| {
            Some(
                ranges.reaches_end() && ranges.first_gap(|listed| listed.is_valid_for(&directory.spot.inode)).is_none(),
            )
        });
        if is_complete != Some(true) {
            return Ok(());
        }
        let directories = vec![NewNames { directory: directory.spot.path, items: Vec::new(), completes: true }];
        self.submit_names(LoadRange { mount: directory.spot.mount, seen, directories }).await
    }

    async fn submit_names(&self, range: LoadRange) -> Result<(), Error> {
        self.submit(&Principal::system(), None, Op::Freshness(FreshnessOp::LoadRange(range))).await.map(drop)
    }
}

impl Listed {
    /// Returns whether the directory still has every name that the store listed in this range.
    pub(super) fn is_valid_for(&self, directory: &meta::Inode) -> bool {
        directory.directory().is_some_and(|it| it.loaded)
            || (self.seen.is_some() && directory.extension().dropped_name <= self.seen)
    }
}

pub(super) fn is_loaded(directory: &Status) -> bool {
    directory.spot.inode.directory().is_some_and(|directory| directory.loaded)
}
