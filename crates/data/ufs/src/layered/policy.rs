//! Permits, deadlines and retries for the individual requests of an upload or a copy.
//!
//! A transfer can take hours, so it has no overall deadline. Each request holds a write permit only while it runs.

use super::retry::RetryLimit;
use super::{Attempts, Core, LayerOptions, mark_unknown_if_no_response};
use crate::error::{Failure, UfsError, Verb};
use crate::key::Key;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use types::RateKind;

/// A request's timeout is one `transfer_timeout` per this many bytes.
const BYTES_PER_TIMEOUT: u64 = 128 << 20;
/// Multiple of `transfer_timeout` for completing an upload, which S3 and COS say can take several minutes.
const COMPLETE_TIMEOUTS: u32 = 5;

/// The policy of a [`crate::Layered`]. The default sends each request once, without a deadline.
#[derive(Clone, Default)]
pub struct RequestPolicy(pub(super) Option<Arc<Core>>);

/// The amount of work that a request requires of the store, which determines its deadline.
#[derive(Clone, Copy)]
pub(crate) enum RequestCost {
    Metadata,
    Bytes(u64),
    Complete,
}

impl RequestCost {
    fn timeout(self, options: &LayerOptions) -> Duration {
        options.transfer_timeout.saturating_mul(match self {
            RequestCost::Metadata => return options.attempt_timeout,
            RequestCost::Bytes(bytes) => u32::try_from(bytes.div_ceil(BYTES_PER_TIMEOUT).max(1)).unwrap_or(u32::MAX),
            RequestCost::Complete => COMPLETE_TIMEOUTS,
        })
    }
}

impl RequestPolicy {
    pub(crate) fn parts_in_flight(&self) -> usize {
        self.0.as_ref().map_or(LayerOptions::default().parts_in_flight, |core| core.options.parts_in_flight).max(1)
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
            Some(core) => core.attempt(verb, key, core.options.attempt_timeout, request).await,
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
        let Some(core) = &self.0 else { return Box::pin(request()).await };
        let retry_limit = match core.options.mutation_attempts {
            1 => RetryLimit::Attempts(1),
            _ => RetryLimit::Within(core.options.write_timeout),
        };
        // The retry period starts at the first failure, so a request that timed out is retried too.
        let mut attempts = None;
        loop {
            core.throttle(RateKind::StoreRequests, 1).await;
            let permit = core.write_permit().await;
            let outcome = core.timed(verb, key, cost.timeout(&core.options), Box::pin(request())).await;
            drop(permit);
            let Err(error) = &outcome else {
                core.budget.earn();
                return outcome;
            };
            if !core.should_retry_within(verb, retry_limit, attempts.get_or_insert_with(Attempts::begin), error).await {
                return outcome;
            }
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
