//! Decides which version of a file an `open` gets, and when the under store must confirm it.
//!
//! If a later read found that the object was replaced, it could only fail, because the kernel and the program have seen
//! the old length by then. A failed `open` makes the kernel look the file up again.
//!
//! No decision depends on the pages that the kernel has, because it does not report their eviction. All I/O is left to
//! a [`Host`]: the mount, or the model in `tests`. See `design/fuse.md`.

use crate::error::Result;
use crate::node::{Link, Node};
use client::files::Entry;
use fuser::Errno;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::{Duration, Instant};
use types::{FileId, PersistenceState, RecentMap};

/// How long one confirmation of a version serves further opens.
const CONFIRMATION_INTERVAL: Duration = Duration::from_secs(1);
/// A file up to this length is confirmed by reading it, which saves the store a request.
const SMALL_FILE_BYTES: u64 = 1 << 20;
/// More files than a mount can confirm in one interval.
const REMEMBERED_CONFIRMATIONS: usize = 16_384;

/// The position of a request within its system call. Only the first may fail because the file has changed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Attempt {
    First,
    /// The kernel's retry, after a new lookup.
    Retry,
    /// The daemon has just found the file itself, and has checked the caller's permission.
    Checked,
}

/// The authority that a lookup asks.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Source {
    /// The master, which asks the store only if the namespace's freshness requires it.
    Master,
    Store,
}

/// The response to a request for a file's entry or content.
pub(crate) enum Response<T> {
    Found(T),
    /// The path, or the requested version, no longer exists.
    Gone,
    /// The request failed or was too slow. A later read or commit detects any change.
    Failed,
}

/// The I/O of one `open` request.
pub(crate) trait Host {
    /// Memory for the content of a small file.
    type Memory;
    type Content;

    fn now(&self) -> Instant;

    /// Returns whether the entry reports all of the file on workers that serve this mount.
    fn is_cached(&self, entry: &Entry) -> bool;

    /// Starts to fetch the files that are likely to be opened after this one.
    fn prefetch_next_files(&self, entry: &Entry);

    fn reserve(&self, bytes: u64) -> Option<Self::Memory>;

    /// Reads all of a version through the workers, whose requests to the store are conditional on it.
    async fn fetch(&self, entry: &Entry, memory: Self::Memory) -> Response<Self::Content>;

    /// Returns the entry that is now at the node's path.
    async fn look_up(&self, source: Source) -> Response<Arc<Entry>>;

    /// Prepares for the kernel's retry, which needs metadata that was requested at `since` or later.
    async fn expect_retry(&self, since: Instant);
}

/// When the latest attempt to confirm each version has ended. A version outlasts its node, which the kernel may forget.
pub(crate) struct Confirmations(Mutex<RecentMap<FileId, Instant>>);

impl Default for Confirmations {
    fn default() -> Confirmations {
        Confirmations(Mutex::new(RecentMap::new(REMEMBERED_CONFIRMATIONS)))
    }
}

/// One `open` request, after its permission check.
pub(crate) struct Opening<'a, H> {
    pub host: H,
    pub node: &'a Node,
    pub attempt: Attempt,
    pub confirmations: &'a Confirmations,
}

impl<H: Host> Opening<'_, H> {
    /// Confirms a version whose reads may need the store. Returns its content if that took a read of all of it.
    ///
    /// Errors: `ESTALE`, at the first attempt only.
    pub async fn confirm_for_reading(&self) -> Result<Option<H::Content>> {
        let began = self.host.now();
        let is_due = self.is_due(began);
        let was_read = self.node.state.lock().read_count > 0;
        // The kernel may serve a file that it has read before, so only a `read` continues the prefetch then.
        if is_due || !was_read {
            self.host.prefetch_next_files(&self.node.entry());
        }
        // Concurrent opens wait for one confirmation, which may find that the node is outdated.
        let _opening = if is_due { Some(self.node.opening.lock().await) } else { None };
        if self.attempt == Attempt::First && self.node.link() == Link::Superseded {
            return self.refuse(began).await.map(|()| None);
        }
        if !is_due {
            return Ok(None);
        }
        // An entry that an `open` may reuse does not show what the workers have cached since. That makes no difference
        // to the first read of a small file.
        let is_entry_old = self.node.state.lock().fetched + CONFIRMATION_INTERVAL <= began;
        if is_entry_old && (was_read || !is_small(&self.node.entry())) && self.is_due(began) {
            self.compare_with_master().await?;
        }
        if !self.is_due(began) {
            return Ok(None);
        }
        let entry = self.node.entry();
        let memory = if is_small(&entry) { self.host.reserve(entry.status.length) } else { None };
        if let Some(memory) = memory {
            let response = self.host.fetch(&entry, memory).await;
            if !matches!(response, Response::Gone) {
                self.record_confirmation(&entry);
                return Ok(if let Response::Found(content) = response { Some(content) } else { None });
            }
        }
        self.compare_with_store().await.map(|()| None)
    }

    /// Returns whether a version that is about to be changed in part needs a confirmation. A change rests neither on the
    /// cache nor on an earlier confirmation.
    pub fn is_due_for_writing(&self) -> bool {
        self.node.link() == Link::Current && is_stored(self.node)
    }

    /// Confirms a version by a lookup. Errors: `ESTALE`, at the first attempt only.
    pub async fn confirm_for_writing(&self) -> Result<()> {
        self.compare_with_store().await
    }

    /// Returns whether an `open` that has begun at `began` needs a confirmation.
    fn is_due(&self, began: Instant) -> bool {
        let entry = self.node.entry();
        if entry.status.length == 0 || self.host.is_cached(&entry) || !is_stored(self.node) {
            return false;
        }
        let confirmed = self.confirmations.0.lock().get(&entry.status.file);
        confirmed.is_none_or(|confirmed| confirmed + CONFIRMATION_INTERVAL <= began)
    }

    async fn compare_with_store(&self) -> Result<()> {
        let known = self.node.entry();
        let requested = self.host.now();
        let response = self.host.look_up(Source::Store).await;
        match &response {
            Response::Found(entry) => {
                // If this is a new version, the kernel's retry need not ask again.
                self.record_confirmation(entry);
                if self.is_overtaken(entry, requested) {
                    return self.compare_with_master().await;
                }
            }
            Response::Gone => {}
            Response::Failed => self.record_confirmation(&known),
        }
        self.apply(response, requested).await
    }

    /// Returns whether the node would ignore another version because of a later request. The master may have answered
    /// that one from its old knowledge while it waited for the store.
    fn is_overtaken(&self, entry: &Entry, requested: Instant) -> bool {
        let state = self.node.state.lock();
        requested < state.fetched && entry.status.file != state.entry.status.file
    }

    async fn compare_with_master(&self) -> Result<()> {
        let requested = self.host.now();
        self.apply(self.host.look_up(Source::Master).await, requested).await
    }

    async fn apply(&self, response: Response<Arc<Entry>>, requested: Instant) -> Result<()> {
        let is_current = match response {
            Response::Found(entry) => continues_with(self.node, &entry, requested, self.attempt != Attempt::First),
            Response::Gone => false,
            Response::Failed => true,
        };
        if is_current { Ok(()) } else { self.refuse(requested).await }
    }

    /// A failed attempt counts too, so that the opens that have waited for it do not each wait for the store again.
    fn record_confirmation(&self, entry: &Entry) {
        self.confirmations.0.lock().insert(entry.status.file, self.host.now());
    }

    /// Fails the `open` of an outdated node, unless the kernel would not repeat it.
    async fn refuse(&self, since: Instant) -> Result<()> {
        if self.attempt != Attempt::First {
            return Ok(());
        }
        self.host.expect_retry(since).await;
        Err(Errno::ESTALE)
    }
}

/// Applies an entry that was requested at `requested`, and returns whether the node still stands for the file.
/// With `may_move`, a closed node also takes another version.
pub(crate) fn continues_with(node: &Node, entry: &Arc<Entry>, requested: Instant, may_move: bool) -> bool {
    node.update(entry, requested) || (may_move && node.move_if_closed(entry, requested))
}

/// Returns whether the node's content is an object of the store, as far as this mount knows, or it can move to one.
fn is_stored(node: &Node) -> bool {
    let state = node.state.lock();
    let has_name = state.link == Link::Current || (state.link == Link::Superseded && state.handles == 0);
    has_name && state.dirty.is_none() && state.entry.status.persistence == PersistenceState::Persisted
}

pub(crate) fn is_small(entry: &Entry) -> bool {
    entry.status.length <= SMALL_FILE_BYTES
}

#[cfg(test)]
mod tests;
