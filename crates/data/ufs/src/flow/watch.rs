//! Follows one attempt at a request, so that its deadline can measure silence instead of duration.
//!
//! The layer that sets the deadline is far above the one that sees the bytes, and the code between them is the same for
//! all requests. The watch therefore travels in a task-local variable.

use super::Flow;
use bytes::Bytes;
use futures::stream::{self, BoxStream, StreamExt};
use parking_lot::Mutex;
use std::sync::Arc;
use std::task::ready;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until};

/// A longer wait for the consumer of a body counts as this long, so that one stalled reader does not void the samples.
const LOCAL_WAIT_MAX: Duration = Duration::from_millis(250);
/// How often a late request is examined within the shortest time after which it can be repeated.
const CHECKS_PER_FLOOR: u32 = 4;

tokio::task_local! {
    static CURRENT: Watch;
}

/// What a request contributes to a flow.
#[derive(Clone)]
pub(crate) enum Role {
    None,
    /// Its bytes are progress, but their speed is not that of the network.
    Progress(Arc<Flow>),
    Measured(Arc<Flow>),
}

/// Clones watch the same attempt.
#[derive(Clone)]
pub(crate) struct Watch(Arc<Shared>);

struct Shared {
    role: Role,
    started: Instant,
    /// The number of bytes that earlier attempts have sent. Sending them again is no progress.
    repeated_bytes: u64,
    state: Mutex<State>,
}

struct State {
    last_heard: Instant,
    longest_silence: Duration,
    sent_bytes: u64,
    is_hedge: bool,
    /// Set once the store has answered that it is overloaded, to the pause that it asked for.
    requested_pause: Option<Duration>,
}

impl Watch {
    pub fn new(role: Role) -> Watch {
        Watch::repeating(role, 0)
    }

    /// Watches an upload whose first `repeated_bytes` have been sent before.
    pub fn repeating(role: Role, repeated_bytes: u64) -> Watch {
        let started = Instant::now();
        let state = Mutex::new(State {
            last_heard: started,
            longest_silence: Duration::ZERO,
            sent_bytes: 0,
            is_hedge: false,
            requested_pause: None,
        });
        Watch(Arc::new(Shared { role, started, repeated_bytes, state }))
    }

    /// Returns the watch of the attempt that the caller is part of.
    pub fn current() -> Option<Watch> {
        CURRENT.try_with(Watch::clone).ok()
    }

    /// Makes this the current watch while `attempt` runs.
    pub fn scope<F: Future>(&self, attempt: F) -> impl Future<Output = F::Output> + use<F> {
        CURRENT.scope(self.clone(), attempt)
    }

    pub fn sent_bytes(&self) -> u64 {
        self.0.state.lock().sent_bytes
    }

    /// Marks the request as the second copy of one that is still open.
    pub fn mark_as_hedge(&self) {
        self.0.state.lock().is_hedge = true;
    }

    pub fn is_hedge(&self) -> bool {
        self.0.state.lock().is_hedge
    }

    /// Notes a response that reports an overload, and asks for this pause. The request may still have been applied.
    pub fn mark_as_throttled(&self, pause: Duration) {
        self.0.state.lock().requested_pause = Some(pause);
    }

    pub fn is_throttled(&self) -> bool {
        self.0.state.lock().requested_pause.is_some()
    }

    pub fn requested_pause(&self) -> Duration {
        self.0.state.lock().requested_pause.unwrap_or_default()
    }

    /// Returns the time since the last sign of life.
    pub fn silence(&self) -> Duration {
        self.last_heard().elapsed()
    }

    /// Returns the longest time without a sign of life, including the current one.
    pub fn longest_silence(&self) -> Duration {
        let state = self.0.state.lock();
        state.longest_silence.max(state.last_heard.elapsed())
    }

    /// Returns once the request has been silent for `limit` since this call.
    pub async fn silent_for(&self, limit: Duration) {
        let mut deadline = Instant::now() + limit;
        while Instant::now() < deadline {
            sleep_until(deadline).await;
            deadline = deadline.max(self.last_heard() + limit);
        }
    }

    /// Returns the time from the start of the request to the last sign of life.
    pub fn active_time(&self) -> Duration {
        self.last_heard() - self.0.started
    }

    /// Returns once the request has been silent for so much longer than others that it should be sent again, which is
    /// never before `floor`. The repetition is then charged to the flow's budget.
    pub async fn straggling(&self, floor: Duration) {
        let Role::Measured(flow) = &self.0.role else { return std::future::pending().await };
        self.silent_for(floor).await;
        loop {
            let now = Instant::now();
            let silence = now - self.last_heard();
            let is_repeated = {
                let state = &mut *flow.state.lock();
                !state.controller.is_queueing() && state.stragglers.try_repeat(self.0.started, silence, floor, now)
            };
            if is_repeated {
                return;
            }
            sleep(floor / CHECKS_PER_FLOOR).await;
        }
    }

    /// Records that the network has taken more of the request's body.
    pub fn record_sent(&self, bytes: u64) {
        let waited = self.hear();
        let sent_bytes = {
            let mut state = self.0.state.lock();
            state.sent_bytes += bytes;
            state.sent_bytes
        };
        let (Role::Progress(flow) | Role::Measured(flow)) = &self.0.role else { return };
        if sent_bytes > self.0.repeated_bytes {
            flow.record_progress();
        } else {
            // The time of a repetition does not count as silence, but it does not end the silence either.
            let progress = &mut flow.state.lock().last_progress;
            *progress = progress.map(|time| (time + waited).min(Instant::now()));
        }
        self.measure(|state| {
            state.sample.bytes += bytes;
            state.sample.body_wait += waited;
        });
    }

    /// Records the start of a successful response.
    pub fn record_response(&self) {
        let waited = self.hear();
        self.measure(|state| {
            state.sample.responses += 1;
            state.sample.response_wait += waited;
            state.stragglers.record_response(self.0.started, waited);
        });
    }

    /// Records that the store has refused the request because it gets too many.
    pub fn record_throttle(&self) {
        self.measure(|state| {
            state.sample.throttles += 1;
            state.stragglers.record_throttle(Instant::now());
        });
    }

    /// Records a sign of life, and returns the time since the previous one.
    pub fn hear(&self) -> Duration {
        let now = Instant::now();
        let mut state = self.0.state.lock();
        let silence = now.saturating_duration_since(state.last_heard);
        state.last_heard = now;
        state.longest_silence = state.longest_silence.max(silence);
        silence
    }

    /// Records the bytes of a successful response as they arrive, and whether they waited for the network or for their
    /// consumer.
    pub fn observe<E: 'static>(
        self,
        mut body: BoxStream<'static, Result<Bytes, E>>,
    ) -> BoxStream<'static, Result<Bytes, E>> {
        // Set while the consumer is waiting.
        let mut local_wait = None;
        let next = move |context: &mut std::task::Context<'_>| {
            let waited_locally = *local_wait.get_or_insert_with(|| self.hear().min(LOCAL_WAIT_MAX));
            let item = ready!(body.poll_next_unpin(context));
            local_wait = None;
            if let Some(Ok(bytes)) = &item {
                self.record_received(bytes.len() as u64, waited_locally);
            }
            item.into()
        };
        stream::poll_fn(next).boxed()
    }

    fn record_received(&self, bytes: u64, waited_locally: Duration) {
        let waited = self.hear();
        if let Role::Progress(flow) = &self.0.role {
            flow.record_progress();
        }
        self.measure(|state| {
            state.last_progress = Some(Instant::now());
            state.sample.bytes += bytes;
            state.sample.body_wait += waited;
            state.sample.local_wait += waited_locally;
            state.connection_rate.record(bytes, waited + waited_locally);
        });
    }

    fn measure(&self, record: impl FnOnce(&mut super::State)) {
        if let Role::Measured(flow) = &self.0.role {
            flow.measure(record);
        }
    }

    fn last_heard(&self) -> Instant {
        self.0.state.lock().last_heard
    }
}
