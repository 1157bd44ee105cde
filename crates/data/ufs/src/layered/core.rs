//! Runs the requests to one store: their permits, their deadlines and the one loop that repeats them.

use super::limits::{RecentTimeouts, RequestCost};
use super::parts::{self, OpenPart, OpenParts};
use super::retry::{Attempts, Backoff, RetryBudget};
use super::{LayerOptions, Metrics, QUEUED_BYTES_MIN, Reachability, mark_unknown_if_no_response, timed_out};
use crate::error::{Failure, UfsError, Verb};
use crate::flow::{Flow, Role, Watch, Widths};
use crate::key::Key;
use crate::rates::RateLimits;
use crate::store::UnderStore;
use futures::future::{BoxFuture, Either, FutureExt};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};
use tokio::time::{Instant, sleep, timeout};
use types::{Clock, Entropy, MountId, RateKind};

/// No request is repeated earlier. A busy host or a lost packet can delay a response for a large part of this time.
const STRAGGLER_FLOOR: Duration = Duration::from_millis(500);

pub(super) struct Core {
    uri: Arc<str>,
    pub options: LayerOptions,
    pub metrics: Arc<Metrics>,
    pub reachability: Arc<Reachability>,
    calls: Arc<Semaphore>,
    pub streams: Arc<Semaphore>,
    writes: Semaphore,
    pub downloads: Arc<Flow>,
    pub uploads: Arc<Flow>,
    /// The pages of recursive listings, which take much longer than the first byte of a read.
    pub listings: Arc<Flow>,
    pub parts: OpenParts,
    pub recent_timeouts: RecentTimeouts,
    /// The store speaks HTTP, and its transport reports the bytes of each request.
    pub is_observed: bool,
    pub budget: RetryBudget,
    /// Reads have a separate budget, so that many reads retrying against a failing store leave retries for writers.
    read_budget: RetryBudget,
    pub backoff: Backoff,
    pub clock: Arc<dyn Clock>,
    pub rates: OnceLock<MountRates>,
}

pub(super) struct MountRates {
    pub limits: Arc<RateLimits>,
    pub mount: MountId,
}

/// The subject and the kind of a request.
#[derive(Clone, Copy)]
pub(super) struct Request<'a> {
    pub verb: Verb,
    pub key: &'a Key,
    pub cost: RequestCost,
}

impl Request<'_> {
    /// Describes a call that has the usual cost of its verb.
    pub fn new(verb: Verb, key: &Key) -> Request<'_> {
        Request { verb, key, cost: RequestCost::of(verb) }
    }
}

impl Core {
    pub fn new(
        inner: &dyn UnderStore,
        options: LayerOptions,
        clock: Arc<dyn Clock>,
        entropy: Arc<dyn Entropy>,
        downloads: Arc<Flow>,
        uploads: Arc<Flow>,
    ) -> Core {
        Core {
            uri: inner.uri().into(),
            metrics: Arc::default(),
            reachability: Arc::default(),
            calls: Arc::new(Semaphore::new(options.calls_max)),
            streams: Arc::new(Semaphore::new(options.streams_max)),
            writes: Semaphore::new(options.writes_max),
            downloads,
            uploads,
            listings: Flow::new(Widths { initial: Flow::INITIAL_STREAM_WIDTH, min: 1 }),
            parts: OpenParts::default(),
            recent_timeouts: RecentTimeouts::default(),
            is_observed: inner.with_request_policy(super::RequestPolicy::default()).is_some(),
            budget: RetryBudget::default(),
            read_budget: RetryBudget::default(),
            backoff: Backoff { first: options.backoff_first, max: options.backoff_max, entropy },
            options,
            clock,
            rates: OnceLock::new(),
        }
    }

    pub fn error(&self, verb: Verb, key: &Key, failure: Failure) -> UfsError {
        UfsError::new(verb, self.uri.clone(), Some(key), failure)
    }

    fn budget(&self, verb: Verb) -> &RetryBudget {
        if verb == Verb::Read { &self.read_budget } else { &self.budget }
    }

    pub async fn throttle(&self, kind: RateKind, amount: usize) {
        if let Some(rates) = self.rates.get() {
            rates.limits.acquire(rates.mount, kind, amount as u64).await;
        }
    }

    /// Returns how long a new read waits for a permit. While the store is failing, open reads keep their permits and
    /// retry, so it waits just as long. Under a rate limit, they may be slow for any length of time.
    pub fn stream_wait(&self) -> Duration {
        let is_limited = self.rates.get().is_some_and(|rates| rates.limits.applies(rates.mount, &RateKind::ALL));
        if is_limited { Duration::MAX } else { self.options.read_timeout }
    }

    /// Acquires a permit from `pool`, or fails with `Busy` after `limit`. A read waits for as long as others advance.
    pub async fn permit(
        &self,
        pool: &Arc<Semaphore>,
        limit: Duration,
        Request { verb, key, .. }: Request<'_>,
    ) -> Result<OwnedSemaphorePermit, UfsError> {
        let expiry = async {
            match verb {
                _ if limit == Duration::MAX => std::future::pending().await,
                Verb::Read => self.downloads.silent_for(limit).await,
                _ => sleep(limit).await,
            }
        };
        tokio::select! {
            biased;
            permit = pool.clone().acquire_owned() => Ok(permit.expect("the pools are never closed")),
            () = expiry => {
                let remedy = self.options.limit_setting.map(|key| format!("; raise {key}")).unwrap_or_default();
                let message = format!("the limit of concurrent requests is reached{remedy}");
                Err(self.error(verb, key, Failure::Busy { words: message }))
            }
        }
    }

    /// Waits without a limit of its own: the queue is fair and every holder has a deadline.
    pub async fn write_permit(&self) -> SemaphorePermit<'_> {
        self.writes.acquire().await.expect("the pools are never closed")
    }

    /// Returns what a request contributes to the store's flows.
    pub fn role(&self, cost: RequestCost) -> Role {
        match cost {
            RequestCost::Read | RequestCost::ReadBody => Role::Measured(self.downloads.clone()),
            RequestCost::TreePage => Role::Measured(self.listings.clone()),
            RequestCost::Part(bytes) | RequestCost::Put(bytes) if bytes >= QUEUED_BYTES_MIN => {
                Role::Measured(self.uploads.clone())
            }
            RequestCost::Download
            | RequestCost::Part(_)
            | RequestCost::Put(_)
            | RequestCost::Copy(_)
            | RequestCost::Complete => Role::Progress(self.uploads.clone()),
            RequestCost::Query
            | RequestCost::Change
            | RequestCost::LongChange
            | RequestCost::Unrepeatable
            | RequestCost::Metadata => Role::None,
        }
    }

    /// Returns how long the next attempt may be silent.
    pub fn silence_limit(&self, cost: RequestCost, attempts: &Attempts) -> Duration {
        let timeouts = attempts.timeouts.max(self.recent_timeouts.count(cost));
        cost.limits(&self.options).silence_after(timeouts, attempts.started.elapsed())
    }

    /// Makes a call that is not part of an upload or a copy. A change without a response has an unknown outcome.
    pub async fn call<'a, T: Send + 'a>(
        &self,
        request: Request<'_>,
        send: impl Fn() -> BoxFuture<'a, Result<T, UfsError>> + Send + Sync,
    ) -> Result<T, UfsError> {
        let outcome = self.run(request, send).await;
        if request.verb.is_mutation() { outcome.map_err(mark_unknown_if_no_response) } else { outcome }
    }

    /// Sends a request, and repeats it after transient errors.
    pub async fn run<T, F: Future<Output = Result<T, UfsError>>>(
        &self,
        request: Request<'_>,
        send: impl Fn() -> F,
    ) -> Result<T, UfsError> {
        let mut attempts = Attempts::begin();
        let mut first = Box::pin(async { send().await }).fuse();
        let outcome = match self.attempt(request, &mut attempts, &mut first).await {
            Ok(value) => Ok(value),
            Err(error) => Box::pin(self.retry(request, attempts, error, first, &send)).await,
        };
        outcome.inspect(|_| self.budget(request.verb).earn())
    }

    /// Makes the attempts that follow `first`, which has failed with `error`. It must be fused.
    ///
    /// If the request changes nothing, the first attempt that times out stays open, and may still win against the later
    /// ones. A store that needs longer than any one attempt therefore succeeds, although a dead one fails no later.
    pub async fn retry<T, F: Future<Output = Result<T, UfsError>>>(
        &self,
        request: Request<'_>,
        mut attempts: Attempts,
        mut error: UfsError,
        first: impl Future<Output = Result<T, UfsError>> + Unpin,
        send: impl Fn() -> F,
    ) -> Result<T, UfsError> {
        let mut failed = Either::Left(first);
        let mut open = None;
        loop {
            open = open.or((is_timeout(&error) && request.cost.may_race()).then_some(failed));
            let mut sending = Box::pin(async { send().await }).fuse();
            let next = async {
                let may_retry = self.should_retry(request, &mut attempts, &error).await;
                if may_retry { Some(self.attempt(request, &mut attempts, &mut sending).await) } else { None }
            };
            let outcome = tokio::select! {
                biased;
                Some(late) = late_answer(&mut open) => {
                    self.reachability.record_outcome(late.as_ref().err());
                    self.recent_timeouts.record_timeout(request.cost);
                    return late;
                }
                outcome = next => outcome,
            };
            match outcome {
                Some(Ok(value)) => return Ok(value),
                Some(Err(next_error)) => error = next_error,
                None => return Err(error),
            }
            failed = Either::Right(sending);
        }
    }

    /// Returns whether to retry after this error. If so, first sleeps for the backoff delay.
    pub async fn should_retry(&self, request: Request<'_>, attempts: &mut Attempts, error: &UfsError) -> bool {
        let Request { verb, cost, .. } = request;
        let is_final = match error.failure() {
            // The caller must check the store first.
            Failure::OutcomeUnknown { .. } => true,
            // Before any bytes, this is not a broken connection. The object is shorter than expected.
            Failure::Short { .. } if cost == RequestCost::Read => true,
            _ => !error.kind().is_transient(),
        };
        let limits = cost.limits(&self.options);
        let elapsed = attempts.started.elapsed();
        let is_out_of_time = !attempts.silence.is_zero() && elapsed >= limits.total;
        if is_final || is_out_of_time || self.reachability.refusal().is_some() {
            return false;
        }
        let next = self.backoff.next_delay(limits.retry, attempts.count, elapsed, self.budget(verb));
        let Some(delay) = next else { return false };
        tracing::debug!(%verb, %error, "retrying an under-store request");
        self.metrics.record_retry(verb);
        sleep(delay + limits.retry.bound_pause(attempts.requested_pause, elapsed + delay)).await;
        attempts.count += 1;
        true
    }

    /// Runs one attempt with a permit and a deadline, and records it in `attempts` and in the metrics.
    pub async fn attempt<T>(
        &self,
        request: Request<'_>,
        attempts: &mut Attempts,
        sending: impl Future<Output = Result<T, UfsError>>,
    ) -> Result<T, UfsError> {
        let cost = request.cost;
        let part_bytes = if let RequestCost::Part(bytes) = cost { Some(bytes) } else { None };
        let waiting = part_bytes.map(|_| Arc::clone(&self.parts.waiting));
        let _turn = match part_bytes {
            Some(bytes) => Box::pin(parts::wait_for_turn(self, bytes, attempts)).await,
            None => None,
        };
        self.throttle(RateKind::StoreRequests, 1).await;
        let _permit = match cost.is_transfer() {
            true => Either::Left(self.write_permit().await),
            false => Either::Right(self.permit(&self.calls, self.options.attempt_timeout, request).await?),
        };
        drop(waiting);
        let watch = Watch::repeating(self.role(cost), attempts.sent_bytes);
        let part = part_bytes.map(|bytes| OpenPart::begin(self, bytes));
        let expiry = match &part {
            Some(part) => Either::Left(part.expiry(&watch, attempts.timeouts)),
            None => Either::Right(self.expiry(request, &watch, self.silence_limit(cost, attempts))),
        };
        let outcome = self.timed(request, &watch, expiry, sending).await;
        match &outcome {
            Ok(_) => {
                part.iter().for_each(OpenPart::record_answer);
                self.record_success(cost, &watch);
            }
            Err(error) => self.record_failure(cost, &watch, attempts, error),
        }
        outcome
    }

    /// Returns the time waited once an attempt has been silent for `limit`.
    async fn expiry(&self, request: Request<'_>, watch: &Watch, limit: Duration) -> Duration {
        let silence = watch.silent_for(limit).map(|()| limit);
        if request.verb == Verb::Read || request.cost.is_transfer() {
            return silence.await;
        }
        // A lookup or a listing could follow a store's pages forever.
        let duration_max = self.options.transfer_timeout.max(limit);
        timeout(duration_max, silence).await.unwrap_or(duration_max)
    }

    /// Runs one request under `watch` and records it in the metrics. It fails when `expiry` returns the time waited.
    async fn timed<T>(
        &self,
        Request { verb, key, .. }: Request<'_>,
        watch: &Watch,
        expiry: impl Future<Output = Duration>,
        sending: impl Future<Output = Result<T, UfsError>>,
    ) -> Result<T, UfsError> {
        let start_time = self.clock.monotonic();
        self.reachability.record_request(start_time);
        let query = matches!(verb, Verb::Stat | Verb::List).then(|| self.reachability.begin_query(start_time));
        let outcome = tokio::select! {
            biased;
            failure = self.reachability.wait_for_refusal() => Err(self.error(verb, key, failure)),
            outcome = watch.scope(sending) => outcome,
            waited = expiry => Err(self.error(verb, key, timed_out(waited))),
        };
        let error = outcome.as_ref().err();
        let is_throttled =
            error.is_some_and(|error| watch.is_throttled() || matches!(error.failure(), Failure::Busy { .. }));
        if is_throttled {
            watch.record_throttle();
        }
        if error.is_none() && !self.is_observed {
            watch.record_response();
        }
        if let Some(query) = query.filter(|_| error.is_none()) {
            query.succeed(self.clock.monotonic());
        }
        self.reachability.record_outcome(error);
        self.metrics.record(verb, self.clock.monotonic() - start_time, error.is_none());
        if verb == Verb::Read {
            self.metrics.record_read(is_throttled);
        }
        outcome
    }

    fn record_success(&self, cost: RequestCost, watch: &Watch) {
        if watch.longest_silence() < self.options.attempt_timeout {
            self.recent_timeouts.record_quick_answer(cost);
        }
        if cost.is_transfer() && cost != RequestCost::Metadata {
            self.uploads.record_progress();
        }
    }

    fn record_failure(&self, cost: RequestCost, watch: &Watch, attempts: &mut Attempts, error: &UfsError) {
        let mut has_better_chance = false;
        if let Failure::TimedOut { after_ms } = error.failure() {
            // A silent part must not keep the link from the others.
            attempts.link = None;
            attempts.silence += Duration::from_millis(*after_ms);
            has_better_chance =
                matches!(cost, RequestCost::Part(_)) && attempts.silence < self.options.transfer_timeout;
            // An attempt that stays open waits longer anyway, and only its answer shows that the store is slow.
            if !cost.may_race() {
                attempts.timeouts += 1;
                self.recent_timeouts.record_timeout(cost);
            }
        } else if parts::was_reset(self, cost, watch) {
            attempts.resets += 1;
            has_better_chance = attempts.resets <= parts::RESETS_UNTIL_ALONE;
        }
        // A transfer's retry period starts at its first failure, so a request that timed out is retried too. It starts
        // again if the request got further than before, or can still be given more time or more of the link.
        let has_advanced = watch.sent_bytes() > attempts.sent_bytes + QUEUED_BYTES_MIN;
        if cost.is_transfer() && (attempts.count == 1 || has_advanced || has_better_chance) {
            attempts.started = Instant::now();
            attempts.count = 1;
        }
        attempts.sent_bytes = attempts.sent_bytes.max(watch.sent_bytes());
        attempts.requested_pause = watch.requested_pause();
    }

    /// Runs `send` as the current attempt. If its response is late, sends it a second time and takes the earlier one.
    pub fn hedged<'a, T: Send + 'a>(
        &'a self,
        request: Request<'a>,
        send: impl Fn() -> BoxFuture<'a, Result<T, UfsError>> + Send + Sync + 'a,
    ) -> BoxFuture<'a, Result<T, UfsError>> {
        Box::pin(async move {
            let watch = Watch::current().expect("an attempt has a watch");
            // A call into a file system cannot be cancelled, and HDFS chooses among replicas by itself.
            tokio::select! {
                biased;
                outcome = send() => outcome,
                Ok(value) = self.repeat_straggler(request, &watch, &send), if self.is_observed => Ok(value),
            }
        })
    }

    /// Runs `send` once the request of `watch` has become a straggler.
    pub async fn repeat_straggler<'a, T>(
        &self,
        request: Request<'_>,
        watch: &Watch,
        send: &(impl Fn() -> BoxFuture<'a, Result<T, UfsError>> + Sync),
    ) -> Result<T, UfsError> {
        watch.straggling(STRAGGLER_FLOOR).await;
        self.metrics.record_retry(request.verb);
        let hedge = async {
            Watch::current().expect("an attempt has a watch").mark_as_hedge();
            send().await
        };
        Box::pin(self.attempt(request, &mut Attempts::begin(), hedge)).await
    }
}

/// Waits for an attempt that has timed out. Returns `None` if there is none, or if it ends with a transient error.
async fn late_answer<T>(
    open: &mut Option<impl Future<Output = Result<T, UfsError>> + Unpin>,
) -> Option<Result<T, UfsError>> {
    let outcome = open.as_mut()?.await;
    *open = None;
    outcome.as_ref().err().is_none_or(|error| !error.kind().is_transient()).then_some(outcome)
}

fn is_timeout(error: &UfsError) -> bool {
    matches!(error.failure(), Failure::TimedOut { .. })
}
