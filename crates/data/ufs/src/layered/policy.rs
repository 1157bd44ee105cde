//! Permits, deadlines and retries for the individual requests of an upload or a copy.
//!
//! A transfer can take hours, so it has no overall deadline. Each request holds a write permit only while it runs.

use super::retry::RetryLimit;
use super::{Attempts, Core, LayerOptions, is_timeout, mark_unknown_if_no_response};
use crate::error::{Failure, UfsError, Verb};
use crate::flow::{Flow, Priority, PriorityCell, Role, Slot, Watch};
use crate::key::Key;
use crate::upload::UploadLog;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use types::RateKind;

/// A request that publishes or copies may be silent for one `transfer_timeout` per this many bytes.
const BYTES_PER_TIMEOUT: u64 = 128 << 20;
/// Multiple of `transfer_timeout` for completing an upload, which S3 and COS say can take several minutes.
const COMPLETE_TIMEOUTS: u32 = 5;
/// A smaller body does not wait for its turn, because it would be done in a small part of that wait.
const QUEUED_BYTES_MIN: u64 = 256 << 10;

/// The policy of a [`crate::Layered`]. The default sends each request once, without a deadline.
#[derive(Clone, Default)]
pub struct RequestPolicy(pub(super) Option<Arc<Core>>);

/// The work that a request requires of the store, which determines how long it may be silent.
#[derive(Clone, Copy)]
pub(crate) enum RequestCost {
    Metadata,
    /// A read that an upload or a copy has to wait for.
    Download,
    /// A part of this many bytes. It publishes nothing, so a silent one can be sent again early.
    Part(u64),
    /// A whole object of this many bytes.
    Put(u64),
    /// A copy of this many bytes within the store.
    Copy(u64),
    Complete,
}

impl RequestCost {
    /// Returns how long an attempt may be silent after `timeouts` earlier ones were.
    fn silence_max(self, options: &LayerOptions, timeouts: u32) -> Duration {
        let doubled = |times: u32| options.attempt_timeout.saturating_mul(2_u32.saturating_pow(times));
        match self {
            RequestCost::Metadata | RequestCost::Download => doubled(timeouts.min(1)),
            RequestCost::Part(_) => doubled(timeouts).min(options.transfer_timeout),
            RequestCost::Put(bytes) | RequestCost::Copy(bytes) => {
                let count = u32::try_from(bytes.div_ceil(BYTES_PER_TIMEOUT).max(1)).unwrap_or(u32::MAX);
                options.transfer_timeout.saturating_mul(count)
            }
            RequestCost::Complete => options.transfer_timeout.saturating_mul(COMPLETE_TIMEOUTS),
        }
    }

    fn role(self, uploads: &Arc<Flow>) -> Role {
        match self {
            RequestCost::Part(bytes) | RequestCost::Put(bytes) if bytes >= QUEUED_BYTES_MIN => {
                Role::Measured(uploads.clone())
            }
            RequestCost::Metadata => Role::None,
            RequestCost::Download
            | RequestCost::Part(_)
            | RequestCost::Put(_)
            | RequestCost::Copy(_)
            | RequestCost::Complete => Role::Progress(uploads.clone()),
        }
    }
}

/// Returns the time waited once a part should be cancelled and sent again.
async fn part_expiry(watch: &Watch, options: &LayerOptions, silence_max: Duration) -> Duration {
    loop {
        watch.silent_for(silence_max).await;
        // A proxy may still hold much of a body that was slow to send, and will pass it on just as slowly.
        let drain_time = watch.active_time().min(options.transfer_timeout.saturating_sub(silence_max));
        let sent_bytes = watch.sent_bytes();
        tokio::time::sleep(drain_time).await;
        if watch.sent_bytes() == sent_bytes {
            return silence_max + drain_time;
        }
    }
}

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
        let mut timeouts = 0;
        let mut sent_bytes = 0;
        let is_part = matches!(cost, RequestCost::Part(_));
        loop {
            core.throttle(RateKind::StoreRequests, 1).await;
            let permit = core.write_permit().await;
            let watch = Watch::repeating(cost.role(&core.uploads), sent_bytes);
            let silence_max = cost.silence_max(&core.options, timeouts);
            let expiry = async {
                if is_part {
                    return part_expiry(&watch, &core.options, silence_max).await;
                }
                watch.silent_for(silence_max).await;
                silence_max
            };
            let outcome = core.timed(verb, key, &watch, Box::pin(expiry), Box::pin(request())).await;
            drop(permit);
            let Err(error) = &outcome else {
                core.budget.earn();
                if !matches!(cost, RequestCost::Metadata) {
                    core.uploads.record_progress();
                }
                return outcome;
            };
            // The period starts again if the request got further than before, or can still be given more time.
            let may_wait_longer = is_part && is_timeout(error) && silence_max < core.options.transfer_timeout;
            if watch.sent_bytes() > sent_bytes + QUEUED_BYTES_MIN || may_wait_longer {
                attempts = None;
            }
            sent_bytes = sent_bytes.max(watch.sent_bytes());
            timeouts += u32::from(is_timeout(error));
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
