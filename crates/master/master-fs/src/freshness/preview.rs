//! Requests an object's headers and content together with its lookup. See `design/prefetching.md`.
//!
//! Only the lookup decides which version the file has. A preview that fails or shows another version is discarded. The
//! lookup of an unknown object sends no request of its own if the preview's response is conclusive.

mod answer;
mod table;

pub(super) use answer::Answer;
pub use answer::PreviewAnswer;
pub use table::Previews;

use super::bound::Freshness;
use super::recheck::is_backed_by_store;
use super::request_locks::{RequestKey, RequestPermit};
use crate::{FileSystem, store_keys};
use futures::FutureExt;
use futures::future::{self, BoxFuture, Either};
use master_shared::error::Error;
use meta::{Caller, Headers, Resolved, Status};
use std::time::Duration;
use tokio::time::timeout;
use types::{GfsPath, Principal, RateKind, Right, UnixMs};
use ufs::{Key, PrefetchKind, Preview};

/// The most that a preview fetches of an object.
const CONTENT_BYTES_MAX: u64 = 128 << 10;
/// How long a lookup waits for its preview.
const WAIT_MAX: Duration = Duration::from_secs(2);

/// A lookup, and the parts of the object that its caller needs next.
#[derive(Clone, Copy)]
pub struct PreviewRequest<'a> {
    pub principal: &'a Principal,
    pub path: &'a GfsPath,
    pub fresh: Freshness,
    pub wants_headers: bool,
    pub wants_content: bool,
    /// Receives the response, for a lookup that waits for it.
    pub answer: Option<&'a PreviewAnswer>,
}

impl PreviewRequest<'_> {
    fn give_answer(self, answer: Option<Answer>) {
        if let Some(receiver) = self.answer {
            receiver.set(answer);
        }
    }
}

pub struct Previewed {
    pub status: Status,
    /// The result of [`FileSystem::headers`], if a preview has made that call unnecessary.
    pub headers: Option<Headers>,
}

enum Outcome<'a> {
    /// The permit keeps other callers waiting until the preview has been recorded.
    Received(Box<Preview>, RequestPermit<'a>),
    /// Another caller's preview of the same path has ended.
    Shared,
}

impl FileSystem {
    /// Runs `lookup`, and sends a preview beside it if that can save a round trip to the store.
    pub async fn with_preview(
        &self,
        request: PreviewRequest<'_>,
        mut lookup: BoxFuture<'_, Result<Status, Error>>,
    ) -> Result<Previewed, Error> {
        let is_wanted = request.wants_headers || request.wants_content;
        if request.fresh == Freshness::Never || !is_wanted || !PrefetchKind::Preview.is_enabled() {
            request.give_answer(None);
            return Ok(Previewed { status: lookup.await?, headers: None });
        }
        // A lookup that needs no store request ends in its first poll.
        let Some(status) = lookup.as_mut().now_or_never().transpose()? else {
            return self.preview_beside(request, lookup).await;
        };
        if (request.wants_headers && self.lacks_headers(&status)) || self.is_being_previewed(request.path) {
            return self.preview_beside(request, future::ready(Ok(status)).boxed()).await;
        }
        Ok(Previewed { status, headers: None })
    }

    fn is_being_previewed(&self, path: &GfsPath) -> bool {
        self.checks.request_locks.is_held(&RequestKey::Preview(path.clone()))
    }

    fn preview_beside<'a>(
        &'a self,
        request: PreviewRequest<'a>,
        lookup: BoxFuture<'a, Result<Status, Error>>,
    ) -> BoxFuture<'a, Result<Previewed, Error>> {
        Box::pin(async move {
            let (status, outcome) = match future::select(self.send_preview(request), lookup).await {
                Either::Left((outcome, lookup)) => {
                    request.give_answer(None);
                    (lookup.await, outcome)
                }
                // The lookup has already waited for the preview in vain.
                Either::Right((status, _)) if request.answer.is_some_and(PreviewAnswer::is_set) => (status, None),
                // Even a useless preview is awaited, because cancelling it would close its connection.
                Either::Right((status, preview)) => (status, timeout(WAIT_MAX, preview).await.ok().flatten()),
            };
            let status = status?;
            let headers = match outcome {
                Some(Outcome::Received(preview, _permit)) => self.record_preview(request, &status, *preview).await,
                Some(Outcome::Shared) if request.fresh != Freshness::Always => {
                    let container = status.spot.inode.container;
                    let current = self.handle.read(|read| meta::by_container(read, container)).await?;
                    current.and_then(|current| current.spot.inode.extension().headers.clone())
                }
                Some(Outcome::Shared) | None => None,
            };
            Ok(Previewed { status, headers })
        })
    }

    fn send_preview<'a>(&'a self, request: PreviewRequest<'a>) -> BoxFuture<'a, Option<Outcome<'a>>> {
        Box::pin(async move {
            let path = request.path;
            let lock = RequestKey::Preview(path.clone());
            let Some(permit) = self.checks.request_locks.try_acquire(lock.clone()) else {
                drop(self.checks.request_locks.acquire(lock).await);
                return Some(Outcome::Shared);
            };
            let caller = self.caller(request.principal);
            let resolved = self.handle.read(|read| meta::resolve(read, &caller, path)).await.ok()?.ok()?;
            if !self.is_worth_previewing(request, &caller, &resolved) {
                return None;
            }
            let key = Key::parse(path.below(&resolved.mount.path)?).ok()?;
            let store = self.stores.get(resolved.mount.id).ok()?;
            let bucket = store.as_object_store()?;
            let _slot = self.checks.previews.admit()?;
            let bytes_max = if request.wants_content { CONTENT_BYTES_MAX } else { 0 };
            let may_answer = request.answer.is_some()
                && !resolved.missing.is_empty()
                && !self.has_unsettled_ancestor(path).await.ok()?;
            let seen = self.shared().applied();
            let sent_at = self.checks.now(self.shared());
            let preview = bucket.preview(&key, bytes_max).await;
            if may_answer {
                request.give_answer(Answer::of(&preview, seen, sent_at));
            }
            let preview = preview.inspect_err(|error| tracing::debug!(%path, %error, "preview failed")).ok()?;
            Some(Outcome::Received(Box::new(preview), permit))
        })
    }

    fn is_worth_previewing(&self, request: PreviewRequest<'_>, caller: &Caller, resolved: &Resolved) -> bool {
        if resolved.is_hidden()
            || store_keys::check(request.path, resolved).is_err()
            || self.check_unprotected(caller, &resolved.mount, request.path).is_err()
            || self.shared().rates.limits.applies(resolved.mount.id, &RateKind::STORE)
        {
            return false;
        }
        let inode = &resolved.last().inode;
        if !resolved.missing.is_empty() {
            // A caller that only asks about a name that a listing lacked is probably checking that it is free.
            return inode.directory().is_some_and(|directory| request.wants_content || !directory.loaded);
        }
        request.wants_content
            && is_backed_by_store(resolved.last())
            && inode.file().is_some_and(|file| (1..=CONTENT_BYTES_MAX).contains(&file.length))
            && caller.check(Right::READ, inode, request.path).is_ok()
            && !self.shared().locations.has(inode.container)
            && !self.checks.previews.has_seen(inode.container)
    }

    /// Keeps the parts of a preview that belong to the file's version. Returns the headers if they are among them.
    async fn record_preview(&self, request: PreviewRequest<'_>, status: &Status, preview: Preview) -> Option<Headers> {
        let inode = &status.spot.inode;
        let file = inode.file().filter(|_| is_backed_by_store(&status.spot) && !status.is_stand_in())?;
        let Preview { info, headers, content } = preview;
        if file.fingerprint.is_none() || file.fingerprint != info.fingerprint || file.length != info.length {
            return None;
        }
        if let Some(content) = content.filter(|content| !content.is_empty()) {
            self.checks.previews.hold(inode.container, content.to_vec(), self.shared().clock.monotonic());
        }
        // A rewrite of the same bytes keeps the ETag but may change the headers. A response has only whole seconds.
        let seconds = |time: UnixMs| time.0.div_euclid(1000);
        let is_same_write = inode.modified_in_store().map(seconds) == info.mtime().map(seconds);
        let headers = headers.filter(|_| is_same_write && request.wants_headers && self.lacks_headers(status))?;
        if let Err(error) = self.record_headers(inode.container, headers.clone()).await {
            tracing::debug!(path = %status.spot.path, %error, "cannot record the headers of an object");
        }
        Some(headers)
    }
}
