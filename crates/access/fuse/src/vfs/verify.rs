//! Checks at `open` that the under store still has the version that the master knows.
//!
//! If a later read found the change, it could only fail, because the kernel and the program have seen the old length by
//! then. A failed `open` makes the kernel look the file up again.

use super::Vfs;
use super::open::Attempt;
use crate::budget::Reservation;
use crate::error::Result;
use crate::node::Node;
use crate::process::Caller;
use bytes::Bytes;
use client::Freshness;
use client::files::{Entry, Lookup};
use fuser::Errno;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::timeout;
use types::{ErrorKind, Fingerprint, GfsPath, PersistenceState};

/// A file up to this length is checked by reading it, which saves the store a request.
const SMALL_FILE_BYTES: u64 = 1 << 20;
/// How long `open` waits for the store. After that `open` succeeds, and a later read or commit detects any change.
const STORE_WAIT: Duration = Duration::from_secs(2);
const CHECK: Lookup = Lookup { freshness: Some(Freshness::CURRENT), headers: false, access: None };
/// The request for an object's unknown headers also checks its version.
const CHECK_BY_HEADERS: Lookup = Lookup { freshness: Some(Freshness::KNOWN), headers: true, access: None };

/// The content of a small file, which its handle holds until it has been read.
pub(crate) struct Preread {
    pub file: types::FileId,
    pub data: Bytes,
    _memory: Reservation,
}

/// Estimates which files the kernel has evicted from its page cache, which it does not report. It evicts the oldest
/// first, so a page that it requests again shows that the older ones are gone too.
#[derive(Default)]
pub(super) struct EvictedPages {
    used_until: Mutex<Option<Instant>>,
}

impl EvictedPages {
    pub fn note_first_page(&self, node: &Node) {
        let now = Instant::now();
        let Some(previous) = node.state.lock().first_page_read_at.replace(now) else { return };
        // The margin covers the next files of a reader that repeats its order.
        let margin = now.saturating_duration_since(previous) / 8;
        let mut used_until = self.used_until.lock();
        *used_until = Some(previous + margin).max(*used_until);
    }

    fn includes(&self, used_at: Instant) -> bool {
        Some(used_at) <= *self.used_until.lock()
    }
}

impl Vfs {
    /// Checks a persisted file that is not fully cached, at its first `open`. A small one is checked again once the kernel
    /// has evicted it. Returns the content if the check read all of it. The prefetch of the next files starts first, so
    /// that it overlaps the check. Errors: `ESTALE`.
    pub(super) async fn verify_for_reading(
        &self,
        caller: Caller,
        node: &Node,
        attempt: Attempt,
    ) -> Result<Option<Preread>> {
        let status = node.entry().status.clone();
        let needs_store = status.cached_percent < 100 && status.length > 0 && node.dirty().is_none();
        let previous_open = node.state.lock().opened_at.replace(Instant::now());
        let needs_fetch = |at| needs_store && status.length <= SMALL_FILE_BYTES && self.evicted_pages.includes(at);
        // The kernel may serve a later open from its page cache, so only a `read` continues the prefetch then.
        if !previous_open.is_none_or(needs_fetch) {
            return Ok(None);
        }
        let fs = self.client(caller);
        fs.record_open(&status);
        if !needs_store || !is_stored(node) {
            return Ok(None);
        }
        let (file, length) = (status.file, status.length);
        if length <= SMALL_FILE_BYTES
            && let Some(memory) = self.budget.prefetch.try_reserve(length)
            && let Ok(reader) = fs.open_pinned(status)
        {
            match timeout(STORE_WAIT, reader.read_at(0, length)).await {
                Ok(Ok(data)) => return Ok(Some(Preread { file, data, _memory: memory })),
                Ok(Err(error)) if error.is_stale() || error.kind() == ErrorKind::NotFound => {}
                Ok(Err(_)) | Err(_) => return Ok(None),
            }
        }
        self.verify_in_store(caller, node, attempt, CHECK).await.map(|()| None)
    }

    /// Checks a file whose content is about to be changed in part. Errors: `ESTALE`.
    pub(super) async fn verify_for_writing(&self, caller: Caller, node: &Node, attempt: Attempt) -> Result<()> {
        if !is_stored(node) || node.dirty().is_some() {
            return Ok(());
        }
        let entry = node.entry();
        let is_object = matches!(Fingerprint::parse(&entry.status.fingerprint), Some(Fingerprint::Etag(_)));
        let lacks_headers = is_object && entry.headers.is_none();
        node.state.lock().headers_read_at_open = lacks_headers.then_some(entry.status.file);
        self.verify_in_store(caller, node, attempt, if lacks_headers { CHECK_BY_HEADERS } else { CHECK }).await
    }

    /// Makes the master compare a path with the store.
    pub(super) async fn current_entry(&self, caller: Caller, path: &GfsPath) -> client::files::Result<Entry> {
        self.client(caller).files().entry_with(path, CHECK).await
    }

    async fn verify_in_store(&self, caller: Caller, node: &Node, attempt: Attempt, lookup: Lookup) -> Result<()> {
        let (path, requested) = (self.settled_path(node).await, Instant::now());
        let is_current = match timeout(STORE_WAIT, self.entry_at(caller, &path, lookup, false)).await {
            Ok(Ok(entry)) => {
                let entry = Arc::new(entry);
                node.update(&entry, requested) || (attempt != Attempt::First && node.move_if_closed(&entry, requested))
            }
            Ok(Err(error)) => error.kind() != ErrorKind::NotFound,
            Err(_) => true,
        };
        if is_current || attempt != Attempt::First {
            return Ok(());
        }
        self.expect_reopen(caller, Some(path), requested);
        self.note_refusal(caller, node.id).await;
        Err(Errno::ESTALE)
    }
}

fn is_stored(node: &Node) -> bool {
    node.link() == crate::node::Link::Current && node.entry().status.persistence == PersistenceState::Persisted
}
