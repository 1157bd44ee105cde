//! The traffic between this process and one store, in one direction.
//!
//! Nothing here assumes a speed. A [`Flow`] measures its requests, and uses the measurements for three decisions:
//!
//! - `controller` decides how many requests run at once, and `queue` which ones. `overflow` applies that to memory.
//! - `watch` tells a silent request from a slow one.
//! - `stragglers` decides when a late request is sent again.

mod controller;
mod overflow;
mod queue;
mod rate;
mod sample;
mod stragglers;
#[cfg(test)]
mod tests;
mod watch;

use controller::Controller;
pub(crate) use controller::Widths;
pub(crate) use overflow::Overflow;
use parking_lot::Mutex;
use queue::Queue;
pub use queue::{Priority, PriorityCell};
use rate::ConnectionRate;
use sample::Sample;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use stragglers::Stragglers;
use tokio::time::{Instant, sleep_until, timeout_at};
pub(crate) use watch::{Role, Watch};

/// A queued request starts regardless of the width once nothing has moved for this long. Silent or paused requests
/// therefore block no others, and a dead store fails all requests together instead of one after another.
const STANDSTILL: Duration = Duration::from_secs(3);

/// The downloads or the uploads of one store.
pub struct Flow {
    state: Mutex<State>,
    /// A copy of the controller's value, which readers ask for with every chunk.
    stream_width: AtomicUsize,
}

struct State {
    controller: Controller,
    queue: Queue,
    /// The number of parts that hold an [`Overflow`].
    overflowing: usize,
    stragglers: Stragglers,
    connection_rate: ConnectionRate,
    sample: Sample,
    /// The start of `sample`, moved forward by the time in which no request was running.
    sample_start: Instant,
    idle_since: Option<Instant>,
    last_progress: Option<Instant>,
}

/// A request's place among the running or queued requests of a flow. Dropping it makes way for the next one.
pub(crate) struct Slot {
    flow: Arc<Flow>,
    ticket: u64,
    priority: PriorityCell,
}

impl Flow {
    /// The number of concurrent requests for one file before anything has been measured.
    pub const INITIAL_STREAM_WIDTH: usize = 16;

    pub(crate) fn new(widths: Widths) -> Arc<Flow> {
        let controller = Controller::new(widths);
        let stream_width = AtomicUsize::new(controller.stream_width());
        let now = Instant::now();
        let state = State {
            controller,
            queue: Queue::default(),
            overflowing: 0,
            stragglers: Stragglers::default(),
            connection_rate: ConnectionRate::default(),
            sample: Sample::default(),
            sample_start: now,
            idle_since: Some(now),
            last_progress: None,
        };
        Arc::new(Flow { state: Mutex::new(state), stream_width })
    }

    /// Returns how many requests one file should have in flight.
    pub fn stream_width(&self) -> usize {
        self.stream_width.load(Ordering::Relaxed)
    }

    /// Returns the mean time until a response begins, or zero if it is unknown.
    pub fn latency(&self) -> Duration {
        self.state.lock().stragglers.latency()
    }

    /// Returns the rate at which the body of one response has recently arrived, or zero if it is unknown.
    pub fn connection_bytes_per_s(&self) -> f64 {
        self.state.lock().connection_rate.bytes_per_s()
    }

    /// Reports that a file waits for the store, and that only [`Flow::stream_width`] keeps it from sending more.
    pub fn record_limited_stream(&self) {
        self.state.lock().sample.was_limited = true;
    }

    /// Returns how long no transfer has advanced, or `None` if none ever has.
    pub fn silence(&self) -> Option<Duration> {
        self.state.lock().last_progress.map(|time| time.elapsed())
    }

    /// Records progress that says nothing about the speed of the network, such as a finished copy.
    pub(crate) fn record_progress(&self) {
        self.state.lock().last_progress = Some(Instant::now());
    }

    /// Keeps [`Flow::silence`] from growing beyond `limit`, on behalf of a request that is expected to be silent.
    pub(crate) fn limit_silence(&self, limit: Duration) {
        let progress = &mut self.state.lock().last_progress;
        *progress = (*progress).max(Instant::now().checked_sub(limit));
    }

    /// Returns once no transfer has advanced for `limit` since this call.
    pub(crate) async fn silent_for(&self, limit: Duration) {
        let mut deadline = Instant::now() + limit;
        loop {
            sleep_until(deadline).await;
            match self.state.lock().last_progress {
                Some(time) if time + limit > deadline => deadline = time + limit,
                Some(_) | None => return,
            }
        }
    }

    /// Waits until a request with this priority may start. Cancel-safe.
    pub(crate) async fn enter(self: &Arc<Flow>, priority: PriorityCell) -> Slot {
        let ticket = self.state.lock().queue.push(priority.clone());
        let slot = Slot { flow: Arc::clone(self), ticket, priority };
        slot.wait_for_turn().await;
        slot
    }

    /// Adds a measurement to the current sample, and passes a complete sample to the controller.
    fn measure(&self, record: impl FnOnce(&mut State)) {
        let now = Instant::now();
        let state = &mut *self.state.lock();
        record(state);
        state.sample.duration = state.idle_since.unwrap_or(now).saturating_duration_since(state.sample_start);
        if !state.sample.is_complete(state.stragglers.latency()) {
            return;
        }
        let mut sample = std::mem::take(&mut state.sample);
        state.sample_start = state.idle_since.unwrap_or(now);
        // Requests from a time of greater width cannot be recalled, and a trial beside them would only add more.
        sample.was_limited &= !state.queue.exceeds(state.controller.width());
        state.controller.update(&sample);
        self.stream_width.store(state.controller.stream_width(), Ordering::Relaxed);
        state.dispatch(now);
    }
}

impl State {
    /// Starts the queued requests that the width allows, and keeps idle time out of the sample.
    fn dispatch(&mut self, now: Instant) {
        self.queue.dispatch(self.controller.limit());
        self.sample.was_limited |= self.queue.has_waiters();
        if self.queue.is_empty() {
            self.idle_since.get_or_insert(now);
        } else if let Some(idle_since) = self.idle_since.take() {
            self.sample_start += now.saturating_duration_since(idle_since);
        }
    }
}

impl Slot {
    /// Returns at once, unless the request is queued or has to make way for more urgent ones. Cancel-safe.
    pub(crate) async fn wait_for_turn(&self) {
        let called_at = Instant::now();
        loop {
            let standstill_at = {
                let now = Instant::now();
                let state = &mut *self.flow.state.lock();
                if state.queue.review(self.ticket, state.controller.limit()) {
                    return;
                }
                state.dispatch(now);
                let standstill_at = state.last_progress.map_or(called_at, |time| time.max(called_at)) + STANDSTILL;
                if now >= standstill_at {
                    state.queue.force(self.ticket);
                }
                if state.queue.is_running(self.ticket) {
                    return;
                }
                standstill_at
            };
            timeout_at(standstill_at, self.priority.changed()).await.ok();
            // A request that was just started must not give way again before it has moved anything.
            if self.flow.state.lock().queue.is_running(self.ticket) {
                return;
            }
        }
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut state = self.flow.state.lock();
        state.queue.remove(self.ticket);
        state.dispatch(Instant::now());
    }
}
