//! The core's bounded event queue.
//!
//! Producers never block. The next thread that drives the core drains the queue, and the state thread sleeps on it.

use super::Message;
use master_core::Event;
use master_shared::error::Error;
use parking_lot::{Condvar, Mutex};
use std::collections::VecDeque;
use std::time::Duration;

/// Maximum number of queued messages. Further requests are rejected with Busy.
const MAX_QUEUED: usize = 65_536;
/// While batching, the state thread is woken once this many messages are queued.
const BATCH_WAKE_THRESHOLD: usize = 64;

#[derive(Default)]
pub struct Queue {
    state: Mutex<QueueState>,
    wake_up: Condvar,
}

#[derive(Default)]
struct QueueState {
    messages: VecDeque<Message>,
    /// Whether the state thread has a wake-up that it has not consumed yet.
    is_notified: bool,
    /// Whether the core is batching. It will soon be driven anyway, so new requests need not wake the state thread.
    is_batching: bool,
    /// Whether the driver has stopped.
    is_closed: bool,
}

impl Queue {
    /// Queues a message for the next thread that drives the core. Errors: `Overloaded`, `Stopping`.
    pub fn push(&self, message: Message) -> Result<(), Error> {
        self.push_with_limit(message, MAX_QUEUED)
    }

    /// Queues a message that must not be lost, ignoring the limit. The sender must have only a few such messages
    /// outstanding. The message is dropped only if the driver has stopped.
    pub fn push_unbounded(&self, message: Message) {
        let _ = self.push_with_limit(message, usize::MAX);
    }

    fn push_with_limit(&self, message: Message, limit: usize) -> Result<(), Error> {
        let mut state = self.state.lock();
        if state.is_closed {
            return Err(Error::Stopping);
        }
        if state.messages.len() >= limit {
            return Err(Error::Overloaded(limit));
        }
        let can_wait = state.is_batching && state.messages.len() < BATCH_WAKE_THRESHOLD && is_batchable(&message);
        state.messages.push_back(message);
        if !can_wait {
            self.notify(&mut state);
        }
        Ok(())
    }

    fn notify(&self, state: &mut QueueState) {
        state.is_notified = true;
        self.wake_up.notify_one();
    }

    /// Wakes the state thread.
    pub fn wake(&self) {
        self.notify(&mut self.state.lock());
    }

    /// Turns batching on or off. While it is on, requests wait for the next thread that drives the core.
    pub fn set_batching(&self, is_batching: bool) {
        let mut state = self.state.lock();
        state.is_batching = is_batching;
        if !is_batching && !state.messages.is_empty() {
            self.notify(&mut state);
        }
    }

    /// Blocks until the state thread is woken or `timeout` has passed.
    pub fn wait(&self, timeout: Duration) {
        let mut state = self.state.lock();
        if !state.is_notified && !timeout.is_zero() {
            // A spurious wake-up is harmless.
            self.wake_up.wait_for(&mut state, timeout);
        }
        state.is_notified = false;
    }

    /// Removes and returns up to `limit` messages, oldest first.
    pub fn take(&self, limit: usize) -> Vec<Message> {
        let mut state = self.state.lock();
        let count = state.messages.len().min(limit);
        state.messages.drain(..count).collect()
    }

    /// Drops the queued messages and rejects all later ones.
    pub fn close(&self) {
        let mut state = self.state.lock();
        state.is_closed = true;
        let dropped = std::mem::take(&mut state.messages);
        drop(state);
        drop(dropped);
    }
}

/// Returns whether the message can wait for a batch. Replication costs each member one message, one sync and one
/// acknowledgement, regardless of the number of requests.
fn is_batchable(message: &Message) -> bool {
    matches!(message, Message::Request(_, Event::Request(..), _))
}

#[cfg(test)]
mod tests {
    use super::*;
    use master_core::{Request, Ticket};
    use meta::{Caller, Collect, Op};
    use tokio::sync::oneshot;
    use types::{InodeId, Monotonic};

    fn request() -> Message {
        let op = Op::Collect(Collect { directory: InodeId(7), limit: 1 });
        let (arrived_at, deadline) = (Monotonic::default(), Monotonic::default());
        let request = Request { who: Caller::system(), operation: None, op, came: arrived_at, among: 1, deadline };
        Message::Request(Ticket(1), Event::Request(Ticket(1), request), oneshot::channel().0)
    }

    fn take_notification(queue: &Queue) -> bool {
        std::mem::take(&mut queue.state.lock().is_notified)
    }

    #[test]
    fn batched_requests_wake_the_state_thread_at_the_threshold_or_when_batching_ends() {
        let queue = Queue::default();
        queue.push(request()).expect("the queue has capacity");
        assert!(take_notification(&queue));
        queue.set_batching(true);
        assert_eq!(queue.take(10).len(), 1);
        queue.push(request()).expect("the queue has capacity");
        assert!(!take_notification(&queue), "a request waits for the batch");
        queue.push(Message::Event(Event::Tick)).expect("the queue has capacity");
        assert!(take_notification(&queue), "other events do not wait for the batch");
        (2..BATCH_WAKE_THRESHOLD).for_each(|_| queue.push(request()).expect("the queue has capacity"));
        assert!(!take_notification(&queue));
        queue.push(request()).expect("the queue has capacity");
        assert!(take_notification(&queue), "the threshold is reached");
        queue.set_batching(false);
        assert!(take_notification(&queue), "the queued requests must be processed");
        assert_eq!(queue.take(usize::MAX).len(), BATCH_WAKE_THRESHOLD + 1);
        queue.set_batching(false);
        assert!(!take_notification(&queue));
    }

    #[test]
    fn only_unbounded_pushes_exceed_the_limit() {
        let queue = Queue::default();
        (0..MAX_QUEUED).for_each(|_| queue.push(request()).expect("the queue has capacity"));
        assert!(matches!(queue.push(request()), Err(Error::Overloaded(MAX_QUEUED))));
        queue.push_unbounded(Message::Stop);
        queue.wait(Duration::MAX);
        assert!(matches!(queue.take(usize::MAX).last(), Some(Message::Stop)));
        queue.close();
        assert!(matches!(queue.push(request()), Err(Error::Stopping)));
    }
}
