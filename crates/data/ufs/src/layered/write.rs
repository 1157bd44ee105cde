//! Adds deadlines to writes, and retries them where that is safe.

use super::core::{Core, Request};
use super::retry::Attempts;
use super::{mark_unknown_if_no_response, timed_out};
use crate::error::{Failure, UfsError, Verb};
use crate::key::Key;
use crate::store::{Condition, ObjectInfo, UnderStore, WriteOptions, Writer};
use async_trait::async_trait;
use bytes::Bytes;
use std::sync::Arc;
use tokio::time::timeout;
use types::RateKind;

/// The copy of a prefix gets one more transfer timeout for each of these.
const COPY_BYTES_PER_TIMEOUT: u64 = 256 << 20;

struct LayeredWriter {
    core: Arc<Core>,
    key: Key,
    /// `None` after a call timed out. The writer's state is then unknown, so it is dropped.
    inner: Option<Box<dyn Writer>>,
}

pub(super) async fn begin(
    core: &Arc<Core>,
    inner: &Arc<dyn UnderStore>,
    key: &Key,
    options: WriteOptions,
) -> Result<Box<dyn Writer>, UfsError> {
    let writer = core.call(Request::new(Verb::Write, key), || inner.write(key, options.clone())).await?;
    Ok(Box::new(LayeredWriter { core: core.clone(), key: key.clone(), inner: Some(writer) }))
}

impl LayeredWriter {
    fn take_writer(&mut self) -> Result<Box<dyn Writer>, UfsError> {
        let message = "the writer is closed or was cancelled".to_owned();
        let ended = self.core.error(Verb::Write, &self.key, Failure::BadRequest { words: message });
        self.inner.take().ok_or(ended)
    }

    fn timeout_error(&self) -> UfsError {
        self.core.error(Verb::Write, &self.key, timed_out(self.core.options.transfer_timeout))
    }
}

#[async_trait]
impl Writer for LayeredWriter {
    async fn copy_prefix(&mut self, length: u64) -> Result<bool, UfsError> {
        let mut writer = self.take_writer()?;
        let timeouts = u32::try_from(1 + length / COPY_BYTES_PER_TIMEOUT).unwrap_or(u32::MAX);
        let limit = self.core.options.transfer_timeout.saturating_mul(timeouts);
        let permit = self.core.write_permit().await;
        let outcome = timeout(limit, writer.copy_prefix(length)).await.unwrap_or_else(|_| Err(self.timeout_error()));
        drop(permit);
        self.inner = outcome.is_ok().then_some(writer);
        outcome.inspect_err(|_| self.core.metrics.record_error(Verb::Copy))
    }

    async fn write(&mut self, bytes: Bytes) -> Result<(), UfsError> {
        self.core.throttle(RateKind::StoreBandwidth, bytes.len()).await;
        let mut writer = self.take_writer()?;
        let mut attempts = Attempts::begin();
        loop {
            let permit = self.core.write_permit().await;
            let outcome = timeout(self.core.options.transfer_timeout, writer.write(bytes.clone())).await;
            drop(permit);
            match outcome {
                Err(_) => {
                    self.core.metrics.record_error(Verb::Write);
                    return Err(self.timeout_error());
                }
                Ok(Ok(())) => {
                    self.core.metrics.record_bytes(Verb::Write, bytes.len());
                    self.core.uploads.record_progress();
                    self.inner = Some(writer);
                    return Ok(());
                }
                Ok(Err(error)) => {
                    self.core.metrics.record_error(Verb::Write);
                    if !self.core.should_retry(Request::new(Verb::Write, &self.key), &mut attempts, &error).await {
                        self.inner = Some(writer);
                        return Err(error);
                    }
                }
            }
        }
    }

    async fn send_remaining(&mut self) -> Result<(), UfsError> {
        let mut writer = self.take_writer()?;
        let _permit = self.core.write_permit().await;
        let outcome = timeout(self.core.options.transfer_timeout, writer.send_remaining()).await;
        self.inner = outcome.is_ok().then_some(writer);
        outcome
            .unwrap_or_else(|_| Err(self.timeout_error()))
            .inspect_err(|_| self.core.metrics.record_error(Verb::Write))
    }

    fn set_condition(&mut self, condition: Condition) {
        if let Some(writer) = &mut self.inner {
            writer.set_condition(condition);
        }
    }

    async fn finish(&mut self) -> Result<ObjectInfo, UfsError> {
        let mut writer = self.take_writer()?;
        let limit = self.core.options.transfer_timeout;
        let mut is_unknown = false;
        let mut attempts = Attempts::begin();
        loop {
            let permit = self.core.write_permit().await;
            let start_time = self.core.clock.monotonic();
            let outcome = timeout(limit, writer.finish()).await;
            drop(permit);
            let is_ok = matches!(outcome, Ok(Ok(_)));
            self.core.metrics.record(Verb::Write, self.core.clock.monotonic() - start_time, is_ok);
            let error = match outcome {
                Ok(Ok(info)) => {
                    self.core.budget.earn();
                    return Ok(info);
                }
                Ok(Err(error)) => error,
                Err(_) => return Err(self.timeout_error().with_unknown_outcome()),
            };
            if is_unknown && error.is_changed() {
                return Err(error.with_unknown_outcome()); // an earlier attempt may have changed the object
            }
            if !self.core.should_retry(Request::new(Verb::Write, &self.key), &mut attempts, &error).await {
                let is_final = !error.kind().is_transient();
                self.inner = (!is_final).then_some(writer);
                return Err(mark_unknown_if_no_response(error));
            }
            is_unknown |= !matches!(error.failure(), Failure::Busy { .. });
        }
    }

    async fn abort(&mut self) -> Result<(), UfsError> {
        let Some(mut writer) = self.inner.take() else { return Ok(()) };
        match timeout(self.core.options.attempt_timeout, writer.abort()).await {
            Ok(outcome) => outcome,
            Err(_) => Err(self.timeout_error()),
        }
    }
}
