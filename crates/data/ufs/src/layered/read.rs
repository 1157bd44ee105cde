//! Runs a read in its turn, repeats it if it straggles, and resumes it at its current offset after an interruption.
//!
//! Every request after the first is pinned to one version of the object.

use super::core::{Core, Request};
use super::limits::RequestCost;
use super::retry::Attempts;
use super::timed_out;
use crate::error::{Failure, UfsError, Verb};
use crate::flow::{PriorityCell, Slot, Watch};
use crate::key::Key;
use crate::store::{ReadStream, UnderStore};
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream};
use futures::{FutureExt, StreamExt, TryStreamExt};
use std::ops::Range;
use std::pin::pin;
use std::sync::Arc;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::timeout;
use types::Fingerprint;

type Body = BoxStream<'static, Result<Bytes, UfsError>>;

/// The bytes that remain to be read.
struct Remainder {
    core: Arc<Core>,
    inner: Arc<dyn UnderStore>,
    key: Key,
    range: Range<u64>,
    /// The version that all bytes must belong to: the caller's, or else the one in the first response.
    version: Option<Fingerprint>,
}

struct ResumableRead {
    rest: Remainder,
    body: Body,
    /// The response may hold the whole object. Its checksum could not be verified across two responses.
    may_be_whole: bool,
    has_delivered: bool,
    slot: Slot,
    _permit: OwnedSemaphorePermit,
}

struct Delivery {
    /// `None` at the end of the range.
    chunk: Option<Bytes>,
    /// The response that has delivered the chunk, if it is a new one.
    new_body: Option<Body>,
}

pub(super) async fn open(
    core: &Arc<Core>,
    inner: &Arc<dyn UnderStore>,
    key: &Key,
    range: Range<u64>,
    condition: Option<&Fingerprint>,
    priority: PriorityCell,
) -> Result<ReadStream, UfsError> {
    let request = Request::new(Verb::Read, key);
    let permit = core.permit(&core.streams, core.stream_wait(), request).await?;
    let slot = core.downloads.enter(priority).await;
    let may_be_whole = range.start == 0;
    let mut rest =
        Remainder { core: core.clone(), inner: inner.clone(), key: key.clone(), range, version: condition.cloned() };
    let send = || rest.open();
    let opened = core.call(request, || if condition.is_some() { core.hedged(request, send) } else { send() }).await?;
    rest.version = rest.version.or_else(|| opened.fingerprint.clone());
    let state = ResumableRead { rest, body: opened.body, may_be_whole, has_delivered: false, slot, _permit: permit };
    Ok(ReadStream { body: stream::try_unfold(state, ResumableRead::next).boxed(), ..opened })
}

impl Remainder {
    /// Sends one request, as part of an attempt.
    fn open(&self) -> BoxFuture<'_, Result<ReadStream, UfsError>> {
        Box::pin(async move {
            let watch = Watch::current().expect("an attempt has a watch");
            let opened = self.inner.read(&self.key, self.range.clone(), self.version.as_ref()).await?;
            Ok(if self.core.is_observed { opened } else { ReadStream { body: watch.observe(opened.body), ..opened } })
        })
    }

    /// Sends one request, and waits for its first chunk. Headers alone do not show that it is better than another.
    fn reopen(&self) -> BoxFuture<'_, Result<Delivery, UfsError>> {
        Box::pin(async move {
            let mut body = self.open().await?.body;
            let delivery = self.receive(&mut body).await?;
            Ok(Delivery { new_body: Some(body), ..delivery })
        })
    }

    async fn receive(&self, body: &mut Body) -> Result<Delivery, UfsError> {
        let chunk = body.try_next().await?;
        if chunk.is_none() && !self.range.is_empty() {
            return Err(self.error(Failure::Short { expected_bytes: self.range.end - self.range.start, got_bytes: 0 }));
        }
        Ok(Delivery { chunk, new_body: None })
    }

    fn error(&self, failure: Failure) -> UfsError {
        self.core.error(Verb::Read, &self.key, failure)
    }
}

impl ResumableRead {
    async fn next(mut self) -> Result<Option<(Bytes, ResumableRead)>, UfsError> {
        // A store may close a connection that is paused for long.
        if !self.rest.range.is_empty() && !self.may_be_whole {
            self.slot.wait_for_turn().await;
        }
        let delivery = self.next_delivery().await?;
        let Some(bytes) = delivery.chunk else { return Ok(None) };
        if let Some(body) = delivery.new_body {
            self.body = body;
        }
        let count = u64::try_from(bytes.len()).expect("a usize fits in u64");
        let rest = &mut self.rest;
        if count > rest.range.end - rest.range.start {
            return Err(rest.error(Failure::Contradiction { words: "it sent more bytes than requested".to_owned() }));
        }
        rest.range.start += count;
        rest.core.metrics.record_bytes(Verb::Read, bytes.len());
        self.has_delivered = true;
        Ok(Some((bytes, self)))
    }

    /// Waits for the next chunk of the body. If that is late or fails, a request for the remainder may take over.
    async fn next_delivery(&mut self) -> Result<Delivery, UfsError> {
        let rest = &self.rest;
        let core = &*rest.core;
        let cost = RequestCost::ReadBody;
        let request = Request { verb: Verb::Read, key: &rest.key, cost };
        // Resuming needs a remaining range and a known version. Otherwise bytes of two versions could be mixed.
        let can_resume = !rest.range.is_empty() && rest.version.is_some();
        let may_repeat = can_resume && core.is_observed && !self.may_be_whole;
        let attempts = Attempts::begin();
        let limit = if can_resume { core.silence_limit(cost, &attempts) } else { cost.limits(&core.options).total };
        let reopen = || rest.reopen();
        let repeat = async { core.repeat_straggler(request, &Watch::new(core.role(cost)), &reopen).await };
        let mut current = pin!(rest.receive(&mut self.body).fuse());
        let outcome = tokio::select! {
            biased;
            outcome = timeout(limit, &mut current) => outcome.unwrap_or_else(|_| Err(rest.error(timed_out(limit)))),
            Ok(delivery) = repeat, if may_repeat => Ok(delivery),
        };
        let error = match outcome {
            Ok(delivery) => {
                // Later chunks follow quickly even from a store that is slow to begin.
                if !self.has_delivered && attempts.started.elapsed() < core.options.attempt_timeout {
                    core.recent_timeouts.record_quick_answer(cost);
                }
                return Ok(delivery);
            }
            Err(error) => error,
        };
        core.metrics.record_error(Verb::Read);
        if !can_resume {
            return Err(error);
        }
        Box::pin(core.retry(request, attempts, error, current, || core.hedged(request, reopen))).await
    }
}
