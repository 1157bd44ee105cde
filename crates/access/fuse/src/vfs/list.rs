//! `readdirplus`. A handle holds two pages of the directory, however large that is: it fetches the next one while the
//! caller works through the current one.
//!
//! Block locations are most of the cost of listing large files. They are requested only if an `open` may use the listed
//! entry instead of asking the master.

mod new_names;

use super::{Attributes, Vfs};
use crate::error::Result;
use crate::handle::Handle;
use crate::node::{Node, copy_missing_locations};
use crate::options::DEFAULT_TIMEOUT;
use crate::recovery::record::ListingRecord;
use crate::recovery::{Change, Kind};
use client::files::{Entry, List};
use fuser::{Errno, FileHandle};
use futures::future::OptionFuture;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Instant;
use tokio::sync::OwnedMutexGuard;
use tokio::task::yield_now;
use tokio_util::task::AbortOnDropHandle;

const PAGE_ENTRIES: usize = 512;
/// The offset of the first entry after `.` and `..`.
const FIRST_OFFSET: u64 = 2;

/// The position of a directory handle.
#[derive(Default)]
pub(crate) struct Listing {
    position: ListingRecord,
    /// The handle has read the directory from its start, so it can interpret offsets.
    has_begun: bool,
    /// The names that were left when the listing reached its last page, in order. It shows no others from then on.
    last_names: Option<Vec<String>>,
    /// The entries after those that were sent. They can be dropped at any time.
    pub(super) page: Option<Page>,
}

impl Listing {
    pub(super) fn at(position: ListingRecord) -> Listing {
        Listing { position, has_begun: true, ..Listing::default() }
    }
}

/// The entries for one reply, and those after them.
pub(crate) struct Batch {
    handle: Arc<Handle>,
    listing: OwnedMutexGuard<Listing>,
    page: Page,
    offset: u64,
}

pub(super) struct Page {
    entries: VecDeque<Arc<Entry>>,
    next: Option<String>,
    requested: Instant,
    received: Instant,
    has_locations: bool,
    /// The request for the page at `next`.
    prefetch: Option<AbortOnDropHandle<Result<Page>>>,
}

impl Vfs {
    /// Errors: `EINVAL` for an offset from another handle, with which an NFS server continues a listing.
    pub async fn readdir(self: &Arc<Vfs>, handle: FileHandle, offset: u64) -> Result<Batch> {
        let handle = self.handles.get(handle)?;
        let mut listing = handle.listing.clone().lock_owned().await;
        let index = offset.saturating_sub(FIRST_OFFSET);
        if index > 0 && !listing.has_begun {
            // Offsets count entries. Counting them again would skip or repeat names if the directory has changed.
            tracing::warn!(
                path = %handle.node.path(),
                "a listing cannot continue in a new descriptor, so a mount cannot be exported with NFS"
            );
            return Err(Errno::EINVAL);
        }
        if offset == 0 || index < listing.position.consumed {
            *listing = Listing::default();
            *handle.new_names.lock() = None;
        }
        listing.has_begun = true;
        let mut page = self.seek(&handle, &mut listing, index).await?;
        if page.next.is_some() && page.prefetch.is_none() {
            let (vfs, handle, after) = (self.clone(), handle.clone(), page.next.clone());
            page.prefetch = Some(AbortOnDropHandle::new(tokio::spawn(async move { vfs.page(&handle, after).await })));
            // Let the task send its request before this thread encodes the reply.
            yield_now().await;
        }
        Ok(Batch { handle, listing, page, offset })
    }

    /// Passes the entries to `add`, each with the offset of its successor, until `add` reports a full reply.
    pub fn fill(&self, batch: Batch, mut add: impl FnMut(u64, &str, &Attributes) -> bool) {
        let Batch { handle, mut listing, mut page, offset } = batch;
        let directory = &handle.node;
        let parent = directory.state.lock().parent;
        let parent = self.nodes.get(parent).unwrap_or_else(|_| directory.clone());
        for (next, name, node) in [(1, ".", directory), (FIRST_OFFSET, "..", &parent)] {
            if offset < next && add(next, name, &self.attributes(node)) {
                return;
            }
        }
        let mut offset = offset.max(FIRST_OFFSET);
        while let Some(entry) = page.entries.front_mut() {
            if !page.has_locations
                && let Some(known) = self.nodes.newest(entry.inode)
            {
                copy_missing_locations(&known.entry(), entry);
            }
            let name = entry.status.path.file_name();
            let node = self.remember_found(directory.id, entry.clone(), page.requested);
            offset += 1;
            if add(offset, name, &self.entry_attributes(&node)) {
                node.state.lock().announced = None;
                self.forget(node.id, 1);
                break;
            }
            listing.position.sent.push(name.to_owned());
            page.entries.pop_front();
            // Short replies slow the caller down to the pace of eviction.
            if self.nodes.is_full() {
                break;
            }
        }
        listing.page = Some(page);
        self.records.write([Change::put(Kind::Listing, handle.id.0, &listing.position)]);
    }

    /// Returns whether a file may be read with this entry and no further call: by an `open` that trusts cached metadata,
    /// or by an open handle that follows an append.
    fn needs_locations(&self, entry: &Entry) -> bool {
        let is_followed = |node: Arc<Node>| {
            let state = node.state.lock();
            state.handles > 0 && state.entry.status.file != entry.status.file
        };
        self.config.options.nocto
            || !self.config.options.stable_for(entry).is_zero()
            || self.nodes.newest(entry.inode).is_some_and(is_followed)
    }

    /// Returns the entries from the one at `index`. The page is empty only at the end of the directory.
    async fn seek(&self, handle: &Handle, listing: &mut Listing, index: u64) -> Result<Page> {
        for name in std::mem::take(&mut listing.position.sent) {
            if listing.position.consumed == index {
                listing.page = None;
                break;
            }
            (listing.position.consumed, listing.position.after) = (listing.position.consumed + 1, Some(name));
        }
        // Each entry of a page that has waited too long would cost a lookup, and those would delay the next page too.
        let lifetime = self.config.options.attr_timeout(&handle.node.entry()).max(DEFAULT_TIMEOUT);
        let is_recent = |page: &Page| page.received.elapsed() < lifetime;
        // An older page would bring back names that this mount has removed.
        let invalidated = handle.node.state.lock().invalidated;
        let mut page = match listing.page.take().filter(|page| Some(page.requested) > invalidated && is_recent(page)) {
            Some(page) => page,
            None => self.page(handle, listing.position.after.clone()).await?,
        };
        loop {
            listing.omit_new_names(handle, &mut page);
            while listing.position.consumed < index
                && let Some(skipped) = page.entries.pop_front()
            {
                listing.position.consumed += 1;
                listing.position.after = Some(skipped.status.path.file_name().to_owned());
            }
            if !page.entries.is_empty() || page.next.is_none() {
                return Ok(page);
            }
            page = match page.prefetch {
                Some(running) if !running.is_finished() => running.await.map_err(|_| Errno::EIO)??,
                // The cause of an earlier failure may have passed.
                finished => match OptionFuture::from(finished).await {
                    Some(Ok(Ok(prefetched))) if is_recent(&prefetched) => prefetched,
                    _ => self.page(handle, page.next).await?,
                },
            };
        }
    }

    async fn page(&self, handle: &Handle, after: Option<String>) -> Result<Page> {
        let (known, requested) = (self.settled_path(&handle.node).await, Instant::now());
        // A directory's files are usually as stable as it is. If they do need locations, the page is requested again.
        let locations = self.needs_locations(&handle.node.entry());
        let mut options = List { after, limit: PAGE_ENTRIES, locations, ..List::default() };
        // A directory rarely moves, so its path is verified while it is listed.
        let files = handle.fs.files();
        let listed = self.known_pages.list(&files, &known, &options);
        let (path, page) = tokio::join!(Box::pin(self.locate(&handle.fs, &handle.node)), listed);
        let path = path?;
        let mut page = if path == known { page } else { self.known_pages.list(&files, &path, &options).await }?;
        if !locations && page.entries.iter().any(|entry| !entry.status.folder && self.needs_locations(entry)) {
            options.locations = true;
            page = self.known_pages.list(&files, &path, &options).await?;
        }
        handle.fs.record_page(&path, &page.entries, options.after.is_none());
        Ok(Page {
            entries: page.entries.iter().cloned().collect(),
            next: page.next,
            requested,
            received: Instant::now(),
            has_locations: options.locations,
            prefetch: None,
        })
    }
}
