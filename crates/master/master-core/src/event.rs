//! The core's interface: the events that it consumes and the actions that it asks the driver to perform.

use super::{LoadRequest, PeerStatus, TaskError, TaskId, TaskOutput, UfsTask};
use bytes::Bytes;
use journal::{AppendBatch, BatchSeq, Change, MemberId, Membership, Outgoing, SnapshotOffer};
use master_shared::error::Error;
use meta::{Caller, Done, Op};
use std::sync::Arc;
use types::{LogIndex, Monotonic, OperationId, UnixMs, WorkerId};

/// Identifies a waiting caller. The driver assigns tickets.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Debug)]
pub struct Ticket(pub u64);

/// The wall clock and the monotonic clock, read once per event.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Now {
    pub unix: UnixMs,
    pub mono: Monotonic,
}

/// A mutation whose outcome a caller waits for.
#[derive(Clone, Debug)]
pub struct Request {
    /// The caller on whose behalf the mutation runs.
    pub who: Caller,
    pub operation: Option<OperationId>,
    pub op: Op,
    /// When the request started to wait for the core.
    pub came: Monotonic,
    /// Number of requests that were waiting at that time, including this one.
    pub among: u32,
    pub deadline: Monotonic,
}

#[derive(Debug)]
pub enum Event {
    /// A periodic timer tick.
    Tick,
    Request(Ticket, Request),
    /// A request that was already rejected, before it reached the core, because of the under store's contents.
    Refused(Ticket, Request, Error),
    /// A batch, with one ticket for each item.
    Batch(Vec<Ticket>, Request),
    /// A caller needs metadata from an under store before the given deadline.
    Want(Ticket, LoadRequest, Monotonic),
    /// A read without a lease. The core replies once its leadership is confirmed and it has applied all entries that
    /// were acknowledged before the read.
    Confirm(Ticket),
    /// Asks whether an operation took effect. The reply is Ok or `NotFound`.
    HasRun(Ticket, OperationId),
    /// Asks for a reply at the given time. Request handlers wait on the core's clock, which the simulator controls.
    Sleep(Ticket, Monotonic),
    /// The log writer has written and synced a batch.
    Persisted(BatchSeq),
    /// An under-store task finished.
    JobDone(TaskId, Result<TaskOutput, TaskError>),
    /// The metastore is flushed up to this index.
    Flushed(LogIndex),
    /// Asks the core to make the whole state durable and then reply. This is part of a clean shutdown.
    Drain(Ticket),
    /// A worker has registered a new session and can be assigned tasks.
    WorkerReady(WorkerId),
    /// A message from another master. Every member's log is known to reach the index `everywhere`.
    PeerMessage {
        from: MemberId,
        message: Bytes,
        everywhere: LogIndex,
    },
    /// Messages sent to this master may have been lost.
    Unreachable(MemberId),
    /// A connection to another master was established, and that master reported this status.
    Met(MemberId, PeerStatus),
    /// Whether the journal disk lacks space for the next log segment.
    ShortOfRoom(bool),
    /// Transfers leadership to this member.
    HandOver(Ticket, MemberId),
    /// Changes the group's membership.
    Change(Ticket, Change),
    /// Asks the core to flush the state, truncate the log and then reply.
    Checkpoint(Ticket),
    /// A standby has read these entries from the shared journal.
    Follow(Vec<journal::LogEntry>),
    /// This master has taken over the shared journal and applied all of it.
    Lead,
    /// The shared journal's store has confirmed that this master had no successor at this time.
    Confirmed(Monotonic),
}

#[derive(Debug)]
pub enum Action {
    /// Write and sync the batch, then report [`Event::Persisted`].
    Append(AppendBatch),
    /// Send a message to another master, together with the index that every member's log reaches. Report a failure as
    /// [`Event::Unreachable`].
    Send(Outgoing, LogIndex),
    Reply(Ticket, Result<Done, Error>),
    /// Run a task at an under store, then report [`Event::JobDone`].
    Job(TaskId, UfsTask),
    /// Flush the metastore in the background, then report [`Event::Flushed`].
    Flush,
    /// Delete the log segments that lie entirely below this index.
    Purge(LogIndex),
    /// Reopen the under stores, because the mounts or their settings changed.
    MountsChanged,
    /// Update the peer connections to match the new membership.
    Members(Arc<Membership>),
    /// Fetch the offered snapshot, unless a fetch is already running. This member cannot catch up from the log.
    Fetch(SnapshotOffer),
}
