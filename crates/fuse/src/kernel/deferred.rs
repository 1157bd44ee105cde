//! Runs a future on the current thread, and moves it to Tokio when it is first woken.
//!
//! Spawning it as soon as it waits would wake a runtime thread only to find that it still waits. The wake-up usually
//! comes from a runtime thread, which then continues the future itself.

use parking_lot::Mutex;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Wake, Waker};
use tokio::runtime::Handle;

type Task = Pin<Box<dyn Future<Output = ()> + Send>>;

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
