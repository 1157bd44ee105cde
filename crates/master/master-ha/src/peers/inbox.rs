//! Buffers peer messages for the state thread, separately from client requests and ahead of them.

use master_core::Event;
use master_driver::Handle;
use parking_lot::Mutex;
use std::collections::VecDeque;

/// Maximum size of the queued events: a leader's in-flight limit for this member plus headroom. Further messages are
/// dropped, and the peer sends them again.
const MAX_QUEUED_BYTES: usize = 64 << 20;
/// Approximate size of an event without its message.
const EVENT_OVERHEAD_BYTES: usize = 128;

#[derive(Default)]
struct EventQueue {
    events: VecDeque<Event>,
    bytes: usize,
}

/// A bounded queue with many writers and one reader.
#[derive(Default)]
pub struct Inbox {
    queue: Mutex<EventQueue>,
    /// The driver that processes the events. None for a single master.
    handle: Option<Handle>,
}

impl Inbox {
    pub fn new(handle: Handle) -> Inbox {
        Inbox { queue: Mutex::default(), handle: Some(handle) }
    }

    /// Queues an event, and returns whether the queue was empty before. Returns None if the queue is full and the event
    /// was dropped.
    pub fn enqueue(&self, event: Event) -> Option<bool> {
        let bytes = size_in_bytes(&event);
        let mut queue = self.queue.lock();
        if queue.bytes + bytes > MAX_QUEUED_BYTES {
            return None;
        }
        queue.bytes += bytes;
        queue.events.push_back(event);
        Some(queue.events.len() == 1)
    }

    /// Queues an event and drives the core until it has no work left. Returns false if the event was dropped.
    ///
    /// The function yields between turns, so that senders on this thread transmit one turn's messages before the next
    /// turn starts. It is cancel-safe: the state thread finishes the remaining work.
    pub async fn push(&self, event: Event) -> bool {
        let was_empty = self.enqueue(event);
        if let (Some(handle), Some(true)) = (&self.handle, was_empty) {
            while handle.process_peer_messages() {
                tokio::task::yield_now().await;
            }
        }
        was_empty.is_some()
    }

    pub fn take(&self) -> VecDeque<Event> {
        let mut queue = self.queue.lock();
        queue.bytes = 0;
        std::mem::take(&mut queue.events)
    }
}

fn size_in_bytes(event: &Event) -> usize {
    if let Event::PeerMessage { message, .. } = event {
        message.len() + EVENT_OVERHEAD_BYTES
    } else {
        EVENT_OVERHEAD_BYTES
    }
}
