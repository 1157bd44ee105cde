//! Completes a page of a lagging listing with the objects that the namespace contains.

use super::{PAGE_OBJECTS, Step};
use crate::lag::CONCURRENT_LOOKUPS;
use crate::tasks::store_error;
use futures::future::try_join_all;
use master_shared::error::Error;
use master_shared::level::{Level, Order};
use master_shared::timers::yield_now;
use master_shared::ufs_task::TaskError;
use master_shared::yielding::ENTRIES_PER_STEP;
use meta::ResolvedInode;
use std::collections::BTreeMap;
use ufs::{ObjectVersion, VersionPage};

impl Step<'_> {
    /// Looks up each stored inode in the page's range that the page omits, or shows in another version.
    pub(super) async fn add_omitted(&self, after: &str, page: &mut VersionPage) -> Result<(), TaskError> {
        let until = page.objects.last().filter(|_| page.more).map(|last| last.key.clone());
        let mut objects: BTreeMap<String, ObjectVersion> =
            page.objects.drain(..).map(|object| (object.key.clone(), object)).collect();
        let mut stored = StoredInodes::open(self, after).map_err(unreadable)?;
        let mut unconfirmed = Vec::new();
        let mut visits = 0_usize;
        loop {
            let next = stored
                .next()
                .await
                .map_err(unreadable)?
                .filter(|resolved| until.as_deref().is_none_or(|end| &*resolved.key <= end));
            if let Some(resolved) =
                next.as_ref().filter(|resolved| &*resolved.key > after && !is_listed(resolved, &objects))
            {
                unconfirmed.push(resolved.key.to_string());
            }
            if next.is_none() || unconfirmed.len() == CONCURRENT_LOOKUPS {
                let found = try_join_all(unconfirmed.iter().map(|key| self.store.stat_version(key)))
                    .await
                    .map_err(store_error)?;
                for (key, object) in unconfirmed.drain(..).zip(found) {
                    // An object that turns out to be deleted stays, because the next page starts after the last one.
                    objects.extend(object.map(|object| (key, object)));
                }
                if let Some(last) = next.as_ref().filter(|_| objects.len() >= 2 * PAGE_OBJECTS) {
                    objects.retain(|key, _| key.as_str() <= &*last.key);
                    page.more = true;
                    break;
                }
            }
            if next.is_none() {
                break;
            }
            visits += 1;
            if visits.is_multiple_of(ENTRIES_PER_STEP) {
                yield_now().await;
            }
        }
        page.objects = objects.into_values().collect();
        Ok(())
    }
}

/// Returns whether the listing matches an inode. A directory that was created only as a parent has no marker to list.
fn is_listed(resolved: &ResolvedInode, objects: &BTreeMap<String, ObjectVersion>) -> bool {
    let listed = objects.get(&*resolved.key);
    let Some(file) = resolved.inode.file() else { return listed.is_some() || resolved.inode.extension().implicit };
    let expected = file.closed.as_ref().map_or(&file.fingerprint, |(uploaded, _)| uploaded);
    listed.is_some_and(|listed| listed.fingerprint == *expected || listed.fingerprint == file.fingerprint)
}

/// Iterates over the stored inodes of the operation's tree in key order, beginning with its root.
struct StoredInodes<'a> {
    step: &'a Step<'a>,
    after: &'a str,
    root: Option<ResolvedInode>,
    open: Vec<Level>,
}

impl<'a> StoredInodes<'a> {
    fn open(step: &'a Step<'a>, after: &'a str) -> Result<StoredInodes<'a>, Error> {
        let mut inodes = StoredInodes { step, after, root: None, open: Vec::new() };
        if let Some(root) = step.stores.shared.read_any(|read| meta::by_inode(read, step.tree.inode))? {
            // A committed rename no longer lists, so the inode still has the source's key.
            inodes.root = Some(root.spot.clone());
            inodes.enter(root);
        }
        Ok(inodes)
    }

    fn enter(&mut self, directory: meta::Status) {
        let after = self.after.strip_prefix(&*directory.spot.key).unwrap_or_default();
        self.open.push(Level::open(directory, Order::Keys, "", after));
    }

    async fn next(&mut self) -> Result<Option<ResolvedInode>, Error> {
        if let Some(root) = self.root.take() {
            return Ok(Some(root));
        }
        while let Some(level) = self.open.last_mut() {
            let Some(entry) = level.next(&self.step.stores.shared).await? else {
                self.open.pop();
                continue;
            };
            let resolved = entry.status.spot.clone();
            if resolved.inode.is_in_store() {
                if resolved.inode.is_directory() {
                    self.enter(entry.status);
                }
                return Ok(Some(resolved));
            }
        }
        Ok(None)
    }
}

fn unreadable(error: Error) -> TaskError {
    TaskError { kind: error.kind(), reason: error.reason(), message: error.to_string() }
}
