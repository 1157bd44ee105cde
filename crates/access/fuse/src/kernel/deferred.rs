//! Runs a future on the current thread, and moves it to Tokio when it is first woken.
//!
//! Spawning it as soon as it waits would wake a runtime thread only to find that it still waits. The wake-up usually
//! comes from a runtime thread, which then continues the future itself.
//!
//! A large read is the exception. The read-ahead task wakes it, so it would copy its reply on that task's thread, and
//! the next chunk would again be late. Its own thread therefore waits for it briefly, and the two copies overlap.

use parking_lot::Mutex;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Wake, Waker};
use std::thread::{self, Thread};
use std::time::{Duration, Instant};
use tokio::runtime::Handle;

pub(super) type Task = Pin<Box<dyn Future<Output = ()> + Send>>;

struct Deferred {
    runtime: Handle,
    state: Mutex<State>,
}

enum State {
    Polling,
    Waiting(Task),
    Woken,
}

pub(super) fn run(runtime: &Handle, mut future: Task) {
    let deferred = Arc::new(Deferred { runtime: runtime.clone(), state: Mutex::new(State::Polling) });
    let (_runtime, waker) = (runtime.enter(), Waker::from(deferred.clone()));
    if future.as_mut().poll(&mut Context::from_waker(&waker)).is_ready() {
        return;
    }
    let before = std::mem::replace(&mut *deferred.state.lock(), State::Waiting(future));
    if matches!(before, State::Woken) {
        waker.wake();
    }
}

/// Like [`run`], but first keeps the future on the current thread for up to `limit`.
pub(super) fn run_here_for(limit: Duration, runtime: &Handle, mut future: Task) {
    let (_runtime, waker) = (runtime.enter(), Waker::from(Arc::new(Unpark(thread::current()))));
    let started = Instant::now();
    while started.elapsed() < limit {
        if future.as_mut().poll(&mut Context::from_waker(&waker)).is_ready() {
            return;
        }
        thread::park_timeout(limit.saturating_sub(started.elapsed()));
    }
    run(runtime, future);
}

struct Unpark(Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

impl Wake for Deferred {
    fn wake(self: Arc<Self>) {
        let before = std::mem::replace(&mut *self.state.lock(), State::Woken);
        if let State::Waiting(future) = before {
            // A new task is always polled, which replaces this waker.
            self.runtime.spawn(future);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::poll_fn;
    use std::task::Poll;
    use tokio::sync::oneshot;

    #[tokio::test]
    async fn a_future_is_spawned_only_when_it_is_woken() {
        let (runtime, (start, started), (finish, finished)) =
            (Handle::current(), oneshot::channel(), oneshot::channel());
        run(&runtime, Box::pin(async { finish.send(started.await.unwrap()).unwrap() }));
        assert_eq!(runtime.metrics().num_alive_tasks(), 0);
        start.send(7).unwrap();
        assert_eq!(finished.await, Ok(7));
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn a_future_that_is_woken_within_the_limit_stays_on_its_thread() {
        let (finish, mut finished) = oneshot::channel();
        let waits_for_a_task = async {
            tokio::spawn(async {}).await.unwrap();
            finish.send(thread::current().id()).unwrap();
        };
        run_here_for(Duration::from_secs(600), &Handle::current(), Box::pin(waits_for_a_task));
        assert_eq!(finished.try_recv(), Ok(thread::current().id()));
    }

    #[tokio::test]
    async fn a_future_that_outlasts_the_limit_finishes_as_a_task() {
        let ((start, started), (finish, finished)) = (oneshot::channel(), oneshot::channel());
        let waits_for_the_test = async { finish.send(started.await.unwrap()).unwrap() };
        run_here_for(Duration::from_millis(1), &Handle::current(), Box::pin(waits_for_the_test));
        start.send(7).unwrap();
        assert_eq!(finished.await, Ok(7));
    }

    #[tokio::test]
    async fn a_wake_during_the_first_poll_is_not_lost() {
        let ((finish, finished), mut was_polled) = (oneshot::channel(), false);
        let wakes_itself = poll_fn(move |context| {
            context.waker().wake_by_ref();
            if std::mem::replace(&mut was_polled, true) { Poll::Ready(7) } else { Poll::Pending }
        });
        run(&Handle::current(), Box::pin(async { finish.send(wakes_itself.await).unwrap() }));
        assert_eq!(finished.await, Ok(7));
    }
}
