//! Connects the deterministic [`Core`](master_core::Core) to threads, the log, the peers and the under stores.
//!
//! Request handlers hold a [`Handle`]. It turns each call into a [`Message`] with a ticket, and waits for the reply
//! with that ticket. The [`Driver`] owns the core. In one *round*, it feeds the queued messages to the core, calls
//! [`Core::turn`](master_core::Core::turn) and executes the resulting actions. Messages that arrive together share one
//! log batch, and so one fsync.
//!
//! # Which thread runs the core
//!
//! Normally a dedicated *state thread* runs the core, and the log thread writes the batches. A request then costs
//! several thread wake-ups, which dominate its latency on a fast disk. So the driver lives in a mutex, the
//! [`DriverSlot`](slot::DriverSlot), and any thread that gets the lock may run a round:
//!
//! - An uncontended caller runs the core itself, and also writes its own log batch.
//! - A thread that receives a message from another master runs the core to process it.
//!
//! These threads only *try* to take the lock, and fall back to the queue. They leave remaining work to the state thread
//! and wake it. A group's leader releases the lock before it writes, so that acknowledgements from faster followers are
//! processed meanwhile.
//!
//! The cost is that a network thread may block for one fdatasync. It therefore takes the shortcut only if it has no
//! other calls to serve, and the log writer refuses inline writes after a slow sync.

mod handle;
mod peer_transport;
mod queue;
mod round;
mod slot;
mod state_thread;

pub use handle::{Handle, LONG_CALL};
pub use peer_transport::PeerTransport;
pub use round::{Driver, Progress};

use master_core::{Event, Ticket};
use master_shared::Shared;
use master_shared::error::Error;
use meta::Done;
use queue::Queue;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;

/// The maximum number of queued messages that one round processes.
const ROUND_MESSAGES_MAX: usize = 4_096;
/// The interval between the core's timer events.
const TICK: Duration = Duration::from_millis(20);

pub type Reply = oneshot::Sender<Result<Done, Error>>;

pub enum Message {
    /// An event that needs no reply.
    Event(Event),
    Request(Ticket, Event, Reply),
    /// A batch of operations, with one ticket and reply for each item.
    Batch(Vec<(Ticket, Reply)>, Event),
    /// The log or the metastore can no longer be written, for this reason.
    Failed(String),
    Stop,
}

/// The receiving end of the message queue. Dropping it closes the queue.
pub struct Inbox(Arc<Queue>);

impl Inbox {
    /// Removes and returns the queued messages.
    #[cfg(any(test, feature = "test-support"))]
    pub fn take(&self) -> Vec<Message> {
        self.0.take(ROUND_MESSAGES_MAX)
    }
}

impl Drop for Inbox {
    fn drop(&mut self) {
        self.0.close();
    }
}

/// Creates the message queue. The handle can be used before the core exists.
pub fn channel(shared: Arc<Shared>) -> (Handle, Inbox) {
    let queue: Arc<Queue> = Arc::default();
    (Handle { queue: queue.clone(), slot: Arc::default(), shared }, Inbox(queue))
}

/// Returns the callback through which the log thread reports each written batch.
pub fn on_persisted(handle: &Handle) -> impl Fn(journal::BatchSeq, Result<(), journal::Error>) + Send + 'static {
    let queue = handle.queue.clone();
    move |batch, result| {
        queue.push_unbounded(match result {
            Ok(()) => Message::Event(Event::Persisted(batch)),
            // The shared journal's supervisor sees the same error, and stops this master.
            Err(journal::Error::Shared { .. }) => return,
            Err(error) => Message::Failed(describe_write_failure(&error)),
        });
    }
}

fn describe_write_failure(error: &journal::Error) -> String {
    format!(
        "{}; acknowledged changes are safe: free space or repair the disk, then restart this master",
        types::sentence(error)
    )
}
