//! The mount's I/O for [`crate::open`], which confirms at `open` that the under store still has a file's version.

use super::Vfs;
use crate::budget::Reservation;
use crate::error::Result;
use crate::node::Node;
use crate::open::{Attempt, Host, Opening, Response, Source};
use crate::process::Caller;
use bytes::Bytes;
use client::Freshness;
use client::files::{Entry, Lookup};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::timeout;
use types::{ErrorKind, Fingerprint, GfsPath};

/// How long `open` waits for each response.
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

struct MountHost<'a> {
    vfs: &'a Vfs,
    caller: Caller,
    node: &'a Node,
    /// The lookup that asks the store.
    check: Lookup,
}

impl Vfs {
    /// See [`Opening::confirm_for_reading`].
    pub(super) async fn verify_for_reading(
        &self,
        caller: Caller,
        node: &Node,
        attempt: Attempt,
    ) -> Result<Option<Preread>> {
        let host = MountHost { vfs: self, caller, node, check: CHECK };
        Opening { host, node, attempt, confirmations: &self.confirmations }.confirm_for_reading().await
    }

    /// See [`Opening::confirm_for_writing`].
    pub(super) async fn verify_for_writing(&self, caller: Caller, node: &Node, attempt: Attempt) -> Result<()> {
        let entry = node.entry();
        let is_object = matches!(Fingerprint::parse(&entry.status.fingerprint), Some(Fingerprint::Etag(_)));
        let check = if is_object && entry.headers.is_none() { CHECK_BY_HEADERS } else { CHECK };
        let host = MountHost { vfs: self, caller, node, check };
        let opening = Opening { host, node, attempt, confirmations: &self.confirmations };
        if !opening.is_due_for_writing() {
            return Ok(());
        }
        node.state.lock().headers_read_at_open = check.headers.then_some(entry.status.file);
        opening.confirm_for_writing().await
    }

    /// Makes the master compare a path with the store.
    pub(super) async fn current_entry(&self, caller: Caller, path: &GfsPath) -> client::files::Result<Entry> {
        self.client(caller).files().entry_with(path, CHECK).await
    }
}

impl Host for MountHost<'_> {
    type Memory = Reservation;
    type Content = Preread;

    fn now(&self) -> Instant {
        Instant::now()
    }

    fn is_cached(&self, entry: &Entry) -> bool {
        self.vfs.fs.seen_from_zone(&entry.status).cached_percent == 100
    }

    fn prefetch_next_files(&self, entry: &Entry) {
        self.vfs.client(self.caller).record_open(&entry.status);
    }

    fn reserve(&self, bytes: u64) -> Option<Reservation> {
        self.vfs.budget.prefetch.try_reserve(bytes)
    }

    async fn fetch(&self, entry: &Entry, memory: Reservation) -> Response<Preread> {
        let status = &entry.status;
        let Ok(reader) = self.vfs.client(self.caller).open_pinned(status.clone()) else { return Response::Failed };
        match timeout(STORE_WAIT, Box::pin(reader.read_at(0, status.length))).await {
            Ok(Ok(data)) => Response::Found(Preread { file: status.file, data, _memory: memory }),
            Ok(Err(error)) if error.is_stale() || error.kind() == ErrorKind::NotFound => Response::Gone,
            Ok(Err(_)) | Err(_) => Response::Failed,
        }
    }

    async fn look_up(&self, source: Source) -> Response<Arc<Entry>> {
        let lookup = if source == Source::Store { self.check } else { Lookup::default() };
        let path = self.vfs.settled_path(self.node).await;
        match timeout(STORE_WAIT, Box::pin(self.vfs.entry_at(self.caller, &path, lookup, false))).await {
            Ok(Ok(entry)) => Response::Found(Arc::new(entry)),
            Ok(Err(error)) if error.kind() == ErrorKind::NotFound => Response::Gone,
            Ok(Err(_)) | Err(_) => Response::Failed,
        }
    }

    async fn expect_retry(&self, since: Instant) {
        self.vfs.expect_reopen(self.caller, Some(self.node.path()), since);
        self.vfs.note_refusal(self.caller, self.node.id).await;
    }
}
