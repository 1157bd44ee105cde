//! Permits, deadlines and retries for the individual requests of an upload or a copy.
//!
//! A transfer can take hours, so it has no overall deadline. Each request holds a write permit only while it runs.

use super::core::{Core, Request};
use super::limits::RequestCost;
use super::retry::Attempts;
use super::{QUEUED_BYTES_MIN, mark_unknown_if_no_response};
use crate::error::{Failure, UfsError, Verb};
use crate::flow::{Flow, Overflow, Priority, PriorityCell, Slot};
use crate::key::Key;
use crate::upload::UploadLog;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::{Instant, sleep};
use types::RateKind;

/// How often a completion that is silent renews the progress that clients are told about.
const COMPLETION_REPORT_INTERVAL: Duration = Duration::from_millis(250);

/// The policy of a [`crate::Layered`]. The default sends each request once, without a deadline.
#[derive(Clone, Default)]
pub struct RequestPolicy(pub(super) Option<Arc<Core>>);

impl RequestPolicy {
    /// Returns the number of concurrent parts, if a user has chosen it.
    pub(crate) fn parts_in_flight(&self) -> Option<usize> {
        self.0.as_ref()?.options.parts_in_flight
    }

    pub(crate) fn copy_log(&self) -> Option<Arc<dyn UploadLog>> {
        self.0.as_ref()?.options.copy_log.clone()
    }

    pub(crate) fn uploads(&self) -> Option<&Arc<Flow>> {
        self.0.as_ref().map(|core| &core.uploads)
    }

    /// Waits until the link can take another body of this length. Hold the result until that has been sent.
    pub(crate) async fn wait_for_turn(&self, bytes: u64) -> Option<Slot> {
        let uploads = self.uploads().filter(|_| bytes >= QUEUED_BYTES_MIN)?;
        Some(uploads.enter(PriorityCell::new(Priority::Bulk)).await)
    }

    /// Returns the permission to buffer a part on the disk instead of waiting for memory, if the link has use for it.
    pub(crate) fn try_overflow(&self) -> Option<Overflow> {
        self.0.as_ref().filter(|core| !core.parts.has_waiters())?.uploads.try_overflow()
    }

    /// Runs an attempt at a completion, for which a store may be silent for minutes. Keeps clients waiting for as long
    /// as the first attempt, which began at `started`, may take.
    pub(crate) async fn await_completion<T>(&self, started: Instant, attempt: impl Future<Output = T>) -> T {
        let Some(core) = &self.0 else { return attempt.await };
        let limit = RequestCost::Complete.limits(&core.options).silence;
        let report = async {
            while started.elapsed() < limit {
                core.uploads.limit_silence(core.options.attempt_timeout);
                sleep(COMPLETION_REPORT_INTERVAL).await;
            }
            std::future::pending().await
        };
        tokio::select! {
            biased;
            outcome = attempt => outcome,
            never = report => never,
        }
    }

    pub(crate) fn count_written(&self, bytes: usize) {
        if let Some(core) = &self.0 {
            core.metrics.record_bytes(Verb::Write, bytes);
        }
    }

    /// Waits until the store's rate limit allows `amount`.
    pub(crate) async fn throttle(&self, kind: RateKind, amount: usize) {
        if let Some(core) = &self.0 {
            core.throttle(kind, amount).await;
        }
    }

    /// Sends a metadata request without retrying it.
    pub(crate) async fn once<T>(
        &self,
        verb: Verb,
        key: &Key,
        request: impl Future<Output = Result<T, UfsError>>,
    ) -> Result<T, UfsError> {
        let request = Box::pin(request);
        match &self.0 {
            Some(core) => {
                core.attempt(Request { verb, key, cost: RequestCost::Query }, &mut Attempts::begin(), request).await
            }
            None => request.await,
        }
    }

    /// Sends a request that is safe to repeat.
    pub(crate) async fn run<T, F: Future<Output = Result<T, UfsError>>>(
        &self,
        verb: Verb,
        key: &Key,
        cost: RequestCost,
        request: impl Fn() -> F,
    ) -> Result<T, UfsError> {
        match &self.0 {
            Some(core) => Box::pin(core.run(Request { verb, key, cost }, request)).await,
            None => Box::pin(request()).await,
        }
    }

    /// Sends the request that makes an object visible.
    ///
    /// Fails with `OutcomeUnknown` if any attempt may have succeeded: a later refusal may be caused by that attempt.
    pub(crate) async fn publish<T, F: Future<Output = Result<T, UfsError>>>(
        &self,
        verb: Verb,
        key: &Key,
        cost: RequestCost,
        request: impl Fn() -> F,
    ) -> Result<T, UfsError> {
        let in_doubt = AtomicBool::new(false);
        let attempt = || async {
            // Set in advance, because a deadline drops this future.
            let was_in_doubt = in_doubt.swap(true, Ordering::Relaxed);
            request().await.inspect_err(|error| {
                if !error.kind().is_transient() || matches!(error.failure(), Failure::Busy { .. }) {
                    in_doubt.store(was_in_doubt, Ordering::Relaxed);
                }
            })
        };
        let outcome = self.run(verb, key, cost, attempt).await;
        outcome.map_err(|error| {
            if in_doubt.into_inner() { error.with_unknown_outcome() } else { mark_unknown_if_no_response(error) }
        })
    }
}
