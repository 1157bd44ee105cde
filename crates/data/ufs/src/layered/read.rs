//! Runs a read in its turn, repeats it if it straggles, and resumes it at its current offset after an interruption.
//!
//! Every request after the first is pinned to one version of the object.

use super::{Attempts, Core, timed_out};
use crate::error::{Failure, UfsError, Verb};
use crate::flow::{PriorityCell, Role, Slot, Watch};
use crate::key::Key;
use crate::store::{ReadStream, UnderStore};
use bytes::Bytes;
use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::timeout;
use types::Fingerprint;

/// No read is repeated earlier. A busy host or a lost packet can delay a response for a large part of this time.
const STRAGGLER_FLOOR: Duration = Duration::from_millis(500);

type Body = BoxStream<'static, Result<Bytes, UfsError>>;

struct ResumableRead {
    core: Arc<Core>,
    inner: Arc<dyn UnderStore>,
    key: Key,
    /// The range that remains to be read.
    range: Range<u64>,
    /// The version that all bytes must belong to: the caller's, or else the one in the first response.
    version: Option<Fingerprint>,
    body: Body,
    /// The response may hold the whole object. Its checksum could not be verified across two responses.
    may_be_whole: bool,
    slot: Slot,
    _permit: OwnedSemaphorePermit,
}

pub(super) async fn open(
    core: &Arc<Core>,
    inner: &Arc<dyn UnderStore>,
    key: &Key,
    range: Range<u64>,
    condition: Option<&Fingerprint>,
    priority: PriorityCell,
) -> Result<ReadStream, UfsError> {
    let permit = core.permit(&core.streams, core.stream_wait(), Verb::Read, key).await?;
    let slot = core.downloads.enter(priority).await;
    let opened = core.call(Verb::Read, key, || hedged(core, &**inner, key, range.clone(), condition)).await?;
    let fingerprint = opened.fingerprint.clone();
    let state = ResumableRead {
        core: core.clone(),
        inner: inner.clone(),
        key: key.clone(),
        may_be_whole: range.start == 0,
        range,
        version: condition.cloned().or_else(|| opened.fingerprint.clone()),
        body: opened.body,
        slot,
        _permit: permit,
    };
    Ok(ReadStream {
        fingerprint,
        headers: opened.headers,
        checksum: opened.checksum,
        body: stream::try_unfold(state, ResumableRead::next).boxed(),
    })
}

/// Makes one attempt to open a read. If its response is late, sends it a second time and takes the earlier response.
fn hedged<'a>(
    core: &'a Core,
    inner: &'a dyn UnderStore,
    key: &'a Key,
    range: Range<u64>,
    condition: Option<&'a Fingerprint>,
) -> BoxFuture<'a, Result<ReadStream, UfsError>> {
    Box::pin(async move {
        let watch = Watch::current().expect("an attempt has a watch");
        let read = || inner.read(key, range.clone(), condition);
        // A call into a file system cannot be cancelled, and HDFS chooses among replicas by itself.
        if !core.is_observed {
            return read().await.map(|opened| ReadStream { body: watch.observe(opened.body), ..opened });
        }
        tokio::select! {
            biased;
            outcome = read() => outcome,
            Ok(opened) = repeat_straggler(core, key, &watch, read), if condition.is_some() => Ok(opened),
        }
    })
}

/// Sends `read` once the request of `watch` has become a straggler.
async fn repeat_straggler<'a>(
    core: &Core,
    key: &Key,
    watch: &Watch,
    read: impl FnOnce() -> BoxFuture<'a, Result<ReadStream, UfsError>>,
) -> Result<ReadStream, UfsError> {
    watch.straggling(STRAGGLER_FLOOR).await;
    core.metrics.record_retry(Verb::Read);
    let hedge = async {
        Watch::current().expect("an attempt has a watch").mark_as_hedge();
        read().await
    };
    Box::pin(core.attempt(Verb::Read, key, core.options.attempt_timeout, hedge)).await
}

impl ResumableRead {
    async fn next(mut self) -> Result<Option<(Bytes, ResumableRead)>, UfsError> {
        // A store may close a connection that is paused for long.
        if !self.range.is_empty() && !self.may_be_whole {
            self.slot.wait_for_turn().await;
        }
        let mut attempts = Attempts::begin();
        loop {
            let limit = self.core.options.attempt_timeout;
            let error = match timeout(limit, self.next_chunk()).await {
                Ok(Some(Ok(bytes))) => {
                    let count = u64::try_from(bytes.len()).expect("a usize fits in u64");
                    if count > self.range.end - self.range.start {
                        let message = "it sent more bytes than requested".to_owned();
                        return Err(self.error(Failure::Contradiction { words: message }));
                    }
                    self.range.start += count;
                    self.core.metrics.record_bytes(Verb::Read, bytes.len());
                    return Ok(Some((bytes, self)));
                }
                Ok(None) if self.range.is_empty() => return Ok(None),
                Ok(None) => {
                    let expected_bytes = self.range.end - self.range.start;
                    self.error(Failure::Short { expected_bytes, got_bytes: 0 })
                }
                Ok(Some(Err(error))) => error,
                Err(_) => self.error(timed_out(limit)),
            };
            self.core.metrics.record_error(Verb::Read);
            self.resume(error, &mut attempts).await?;
        }
    }

    /// Waits for the next chunk of the body. If that straggles, a request for the remaining range may take over.
    async fn next_chunk(&mut self) -> Option<Result<Bytes, UfsError>> {
        let may_repeat =
            self.core.is_observed && !self.may_be_whole && self.version.is_some() && !self.range.is_empty();
        let ResumableRead { core, inner, key, range, version, body, .. } = self;
        let repeat = async {
            let watch = Watch::new(Role::Measured(core.downloads.clone()));
            repeat_straggler(core, key, &watch, || inner.read(key, range.clone(), version.as_ref())).await
        };
        *body = tokio::select! {
            biased;
            chunk = body.next() => return chunk,
            Ok(rest) = repeat, if may_repeat => rest.body,
        };
        body.next().await
    }

    /// Reopens the remaining range, retrying until the read timeout. Returns the last error if that fails.
    async fn resume(&mut self, mut error: UfsError, attempts: &mut Attempts) -> Result<(), UfsError> {
        // Resuming needs a remaining range and a known version. Otherwise bytes of two versions could be mixed.
        let can_resume = !self.range.is_empty() && self.version.is_some();
        while can_resume && self.core.should_retry(Verb::Read, attempts, &error).await {
            let rest = hedged(&self.core, &*self.inner, &self.key, self.range.clone(), self.version.as_ref());
            match self.core.attempt(Verb::Read, &self.key, self.core.options.attempt_timeout, rest).await {
                Ok(opened) => {
                    self.body = opened.body;
                    return Ok(());
                }
                Err(next_error) => error = next_error,
            }
        }
        Err(error)
    }

    fn error(&self, failure: Failure) -> UfsError {
        self.core.error(Verb::Read, &self.key, failure)
    }
}
