//! Resumes an interrupted read at its current offset, on the same object version.

use super::{Attempts, Core, timed_out};
use crate::error::{Failure, UfsError, Verb};
use crate::key::Key;
use crate::store::{ReadStream, UnderStore};
use bytes::Bytes;
use futures::StreamExt;
use futures::stream::{self, BoxStream};
use std::ops::Range;
use std::sync::Arc;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::timeout;
use types::Fingerprint;

struct ResumableRead {
    core: Arc<Core>,
    inner: Arc<dyn UnderStore>,
    key: Key,
    /// The range that remains to be read.
    range: Range<u64>,
    /// The version that all bytes must belong to: the caller's, or else the one in the first response.
    version: Option<Fingerprint>,
    body: BoxStream<'static, Result<Bytes, UfsError>>,
    _permit: OwnedSemaphorePermit,
}

pub(super) async fn open(
    core: &Arc<Core>,
    inner: &Arc<dyn UnderStore>,
    key: &Key,
    range: Range<u64>,
    condition: Option<&Fingerprint>,
) -> Result<ReadStream, UfsError> {
    let permit = core.permit(&core.streams, core.stream_wait(), Verb::Read, key).await?;
    let opened = core.call(Verb::Read, key, || inner.read(key, range.clone(), condition)).await?;
    let fingerprint = opened.fingerprint.clone();
    let state = ResumableRead {
        core: core.clone(),
        inner: inner.clone(),
        key: key.clone(),
        range,
        version: condition.cloned().or_else(|| opened.fingerprint.clone()),
        body: opened.body,
        _permit: permit,
    };
    Ok(ReadStream {
        fingerprint,
        headers: opened.headers,
        checksum: opened.checksum,
        body: stream::try_unfold(state, ResumableRead::next).boxed(),
    })
}

impl ResumableRead {
    async fn next(mut self) -> Result<Option<(Bytes, ResumableRead)>, UfsError> {
        let mut attempts = Attempts::begin();
        loop {
            let limit = self.core.options.attempt_timeout;
            let error = match timeout(limit, self.body.next()).await {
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

    /// Reopens the remaining range, retrying until the read timeout. Returns the last error if that fails.
    async fn resume(&mut self, mut error: UfsError, attempts: &mut Attempts) -> Result<(), UfsError> {
        // Resuming needs a remaining range and a known version. Otherwise bytes of two versions could be mixed.
        let can_resume = !self.range.is_empty() && self.version.is_some();
        while can_resume && self.core.should_retry(Verb::Read, attempts, &error).await {
            let rest = self.inner.read(&self.key, self.range.clone(), self.version.as_ref());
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
