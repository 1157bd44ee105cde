//! Per-thread overload detection, and the layer that rejects excess requests without reading them.
//!
//! Requests queue in sockets, so their arrival times are unknown. The delay is estimated from the later of the
//! connection's last poll and the thread's last idle moment.

use super::Core;
use crate::auth::identify::Access;
use crate::grpc::routes::GrpcResponse;
use crate::server::load_shedder::LoadShedder;
use crate::status::status;
use futures::future::{BoxFuture, Either, Ready, ready};
use http::{HeaderMap, Request};
use parking_lot::Mutex;
use proto::Unary;
use proto::admin::{RenewSessionRequest, WaitForLockRequest};
use std::convert::Infallible;
use std::fmt;
use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;
use tonic::Status;
use tower::Service;
use types::{Clock, ErrorKind, Monotonic};

/// The gRPC header that carries the client's timeout.
const TIMEOUT_HEADER: &str = "grpc-timeout";

/// Returns whether a method is exempt from load shedding. A rejected renewal could cost its client every lock, and
/// both methods take almost no processing.
pub(crate) fn is_never_shed(path: &str) -> bool {
    path == RenewSessionRequest::PATH || path == WaitForLockRequest::PATH
}

/// The load shedding limit of a server, and its counter of rejected calls.
#[derive(Clone, Debug)]
pub struct Overload {
    /// The longest queueing delay that is considered normal. Zero disables load shedding.
    pub late: Duration,
    /// The number of rejected calls.
    pub refused: Arc<AtomicU64>,
}

impl Default for Overload {
    fn default() -> Overload {
        Overload { late: Duration::ZERO, refused: Arc::default() }
    }
}

/// Tracks the queueing delay of one thread. Cheap to clone.
#[derive(Clone)]
pub(crate) struct OverloadMonitor(Arc<MonitorInner>);

struct MonitorInner {
    overload: Overload,
    clock: Arc<dyn Clock>,
    state: Mutex<MonitorState>,
}

struct MonitorState {
    shedder: LoadShedder,
    /// The last time at which the thread was idle.
    last_idle: Monotonic,
    /// A lower bound on the arrival time of the requests on the connection that is being polled.
    arrived_after: Monotonic,
}

impl fmt::Debug for OverloadMonitor {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("OverloadMonitor").field("overload", &self.0.overload).finish_non_exhaustive()
    }
}

impl OverloadMonitor {
    pub(super) fn new(overload: &Overload, clock: Arc<dyn Clock>) -> OverloadMonitor {
        let now = clock.monotonic();
        let state = MonitorState { shedder: LoadShedder::new(overload.late), last_idle: now, arrived_after: now };
        OverloadMonitor(Arc::new(MonitorInner { overload: overload.clone(), clock, state: Mutex::new(state) }))
    }

    /// Records that the thread is idle.
    pub(super) fn record_idle(&self) {
        let now = self.0.clock.monotonic();
        self.0.state.lock().last_idle = now;
    }

    /// Drives `connection`, and records the time of each poll.
    pub(super) async fn track<T>(&self, mut connection: Pin<&mut impl Future<Output = T>>) -> T {
        let inner = &*self.0;
        let mut last_poll = inner.clock.monotonic();
        poll_fn(|cx| {
            {
                let mut state = inner.state.lock();
                state.arrived_after = last_poll.max(state.last_idle);
            }
            let served = connection.as_mut().poll(cx);
            last_poll = inner.clock.monotonic();
            served
        })
        .await
    }

    /// Returns a lower bound on the arrival time of the requests on the connection that is being polled.
    pub(crate) fn arrived_after(&self) -> Monotonic {
        self.0.state.lock().arrived_after
    }

    /// Returns whether to start a call that arrived after `arrived_after`.
    pub(crate) fn admits(&self, arrived_after: Monotonic) -> bool {
        let now = self.0.clock.monotonic();
        self.0.state.lock().shedder.admits(now, now - arrived_after)
    }

    /// Counts a rejected call, and returns the status to send for it.
    pub(crate) fn reject(&self) -> Status {
        self.0.overload.refused.fetch_add(1, Ordering::Relaxed);
        status(ErrorKind::Busy, "this server is overloaded and did not start the request; try again shortly")
    }
}

/// A service that rejects calls while its thread is overloaded, and enforces the client's deadline on the others.
#[derive(Clone, Debug)]
pub struct LoadShedService<S> {
    monitor: OverloadMonitor,
    inner: S,
}

impl Core {
    /// Wraps `inner` with this thread's load shedding. It must be the outermost layer.
    pub fn with_load_shedding<S>(&self, inner: S) -> LoadShedService<S> {
        LoadShedService { monitor: self.overload_monitor.clone(), inner }
    }
}

type CallResult = Result<GrpcResponse, Infallible>;

impl<S, B> Service<Request<B>> for LoadShedService<S>
where
    S: Service<Request<B>, Response = GrpcResponse, Error = Infallible>,
    S::Future: Send + 'static,
{
    type Response = GrpcResponse;
    type Error = Infallible;
    type Future = Either<Ready<CallResult>, Either<BoxFuture<'static, CallResult>, S::Future>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        if Access::of(request.uri().path()) != Access::Unauthenticated
            && !is_never_shed(request.uri().path())
            && !self.monitor.admits(self.monitor.arrived_after())
        {
            return Either::Left(ready(Ok(self.monitor.reject().into_http())));
        }
        let timeout = client_timeout(request.headers());
        let response = self.inner.call(request);
        Either::Right(match timeout {
            None => Either::Right(response),
            Some(timeout) => Either::Left(Box::pin(with_timeout(timeout, response))),
        })
    }
}

/// Returns the client's timeout, if the request has a valid one.
fn client_timeout(headers: &HeaderMap) -> Option<Duration> {
    let text = headers.get(TIMEOUT_HEADER)?.to_str().ok()?;
    let (count, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    // The protocol allows at most eight digits.
    let count = u64::from(count.parse::<u32>().ok()?);
    Some(match unit {
        "H" => Duration::from_secs(count * 3600),
        "M" => Duration::from_secs(count * 60),
        "S" => Duration::from_secs(count),
        "m" => Duration::from_millis(count),
        "u" => Duration::from_micros(count),
        "n" => Duration::from_nanos(count),
        _ => return None,
    })
}

async fn with_timeout(timeout: Duration, response: impl Future<Output = CallResult>) -> CallResult {
    tokio::time::timeout(timeout, response).await.unwrap_or_else(|_| {
        let why = format!("the client's deadline of {timeout:?} has passed; the outcome is unknown");
        Ok(status(ErrorKind::Timeout, why).into_http())
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::future::{FutureExt, LocalBoxFuture};
    use std::cell::Cell;
    use std::pin::pin;
    use std::rc::Rc;
    use std::task::Waker;
    use types::UnixMs;

    #[test]
    fn parses_the_grpc_timeout_header() {
        for (text, expected) in [
            ("1H", Some(Duration::from_secs(3600))),
            ("2M", Some(Duration::from_secs(120))),
            ("3S", Some(Duration::from_secs(3))),
            ("250m", Some(Duration::from_millis(250))),
            ("99999999u", Some(Duration::from_micros(99_999_999))),
            ("7n", Some(Duration::from_nanos(7))),
            ("7", None),
            ("S", None),
            ("", None),
            ("-1S", None),
            ("1x", None),
            ("1ü", None),
            ("99999999999S", None),
        ] {
            let mut headers = HeaderMap::new();
            headers
                .insert(TIMEOUT_HEADER, http::HeaderValue::from_bytes(text.as_bytes()).expect("a valid header value"));
            assert_eq!(client_timeout(&headers), expected, "{text}");
        }
    }

    /// A clock that the test advances.
    #[derive(Default)]
    struct ManualClock(AtomicU64);

    impl ManualClock {
        fn advance_us(&self, us: u64) {
            self.0.fetch_add(us, Ordering::Relaxed);
        }
    }

    impl Clock for ManualClock {
        fn unix(&self) -> UnixMs {
            UnixMs(0)
        }
        fn monotonic(&self) -> Monotonic {
            Monotonic(Duration::from_micros(self.0.load(Ordering::Relaxed)))
        }
    }

    /// A simulated thread with ten connections, each of which submits calls whenever it is polled.
    struct SimulatedThread {
        monitor: OverloadMonitor,
        clock: Arc<ManualClock>,
        connections: Vec<LocalBoxFuture<'static, ()>>,
        /// The number of calls per poll of a connection, and the duration of each admitted call in microseconds.
        load: Rc<Cell<(u64, u64)>>,
        admitted: Rc<Cell<u64>>,
    }

    impl SimulatedThread {
        fn new(limit_ms: u64) -> SimulatedThread {
            let clock = Arc::new(ManualClock::default());
            let overload = Overload { late: Duration::from_millis(limit_ms), ..Overload::default() };
            let monitor = OverloadMonitor::new(&overload, clock.clone());
            let (load, admitted) = (Rc::new(Cell::new((0, 0))), Rc::new(Cell::new(0)));
            let connection = |_| {
                let (monitor, clock, load, admitted) = (monitor.clone(), clock.clone(), load.clone(), admitted.clone());
                async move {
                    let submit_calls = poll_fn(|_| -> Poll<()> {
                        let (calls, call_us) = load.get();
                        for _ in (0..calls).filter(|_| monitor.admits(monitor.arrived_after())) {
                            clock.advance_us(call_us);
                            admitted.set(admitted.get() + 1);
                        }
                        Poll::Pending
                    });
                    monitor.track(pin!(submit_calls)).await;
                }
                .boxed_local()
            };
            let connections = (0..10).map(connection).collect();
            SimulatedThread { monitor, clock, connections, load, admitted }
        }

        /// Polls each connection `rounds` times. Returns the percentage of calls admitted in the last round.
        fn rounds(&mut self, rounds: u64, calls: u64, call_us: u64) -> u64 {
            self.load.set((calls, call_us));
            for _ in 0..rounds {
                self.admitted.set(0);
                for connection in &mut self.connections {
                    assert!(connection.poll_unpin(&mut Context::from_waker(Waker::noop())).is_pending());
                }
            }
            100 * self.admitted.get() / (10 * calls)
        }
    }

    #[test]
    fn sheds_a_fraction_of_calls_when_polls_are_delayed() {
        let mut thread = SimulatedThread::new(100);
        assert_eq!(thread.rounds(2, 100, 150), 100, "a burst is admitted");
        assert_eq!(thread.rounds(50, 100, 10), 100, "the burst is over");
        // Each round would now take 250 ms, which exceeds the limit, so calls must be shed.
        thread.rounds(50, 100, 250);
        let half = thread.rounds(1, 100, 250);
        assert!((25..=40).contains(&half), "{half} of 100");
        assert_eq!(thread.rounds(50, 100, 10), 100, "shedding has ended");
    }

    #[test]
    fn idle_time_does_not_count_as_queueing_delay() {
        let mut thread = SimulatedThread::new(100);
        for _ in 0..100 {
            thread.clock.advance_us(10_000_000);
            thread.monitor.record_idle();
            assert_eq!(thread.rounds(1, 10, 10), 100);
        }
    }

    #[test]
    fn zero_limit_rejects_nothing() {
        assert_eq!(SimulatedThread::new(0).rounds(50, 100, 1_000_000), 100);
    }
}
