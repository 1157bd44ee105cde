//! The core's interface: the events that it consumes and the actions that it asks the driver to perform.

use super::{LoadRequest, PeerStatus, TaskError, TaskId, TaskOutput, UfsTask};
use crate::error::Error;
use bytes::Bytes;
use journal::{AppendBatch, BatchSeq, Change, MemberId, Membership, Outgoing, SnapshotOffer};
use meta::{Caller, Done, Op};
use std::sync::Arc;
use types::{LogIndex, Monotonic, OperationId, UnixMs, WorkerId};

/// Names one waiting caller; chosen by the driver.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Debug)]
pub struct Ticket(pub u64);

/// Both clocks, read once per event.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Now {
    pub unix: UnixMs,
    pub mono: Monotonic,
}

/// A mutation somebody waits for.
#[derive(Clone, Debug)]
pub struct Request {
    pub who: Caller,
    pub operation: Option<OperationId>,
    pub op: Op,
    /// When it began to wait for its turn, as one of how many.
    pub came: Monotonic,
    pub among: u32,
    pub deadline: Monotonic,
}

#[derive(Debug)]
pub enum Event {
    /// Time passed.
    Tick,
    Request(Ticket, Request),
    /// One that was refused before it came here, for what its store has.
    Refused(Ticket, Request, Error),
    /// A batch, and who waits for each of its items.
    Batch(Vec<Ticket>, Request),
    /// Somebody needs metadata from a store.
    Want(Ticket, LoadRequest, Monotonic),
    /// A read without a lease: say when this master is confirmed to lead and has applied what was acknowledged before.
    Confirm(Ticket),
    /// Say whether an operation took effect: Ok, or `NotFound`.
    HasRun(Ticket, OperationId),
    /// Answer at this time. Request handlers wait on the core's clock, which the simulator controls.
    Sleep(Ticket, Monotonic),
    /// The log's writer finished a batch.
    Persisted(BatchSeq),
    /// An under store answered.
    JobDone(TaskId, Result<TaskOutput, TaskError>),
    /// The database flushed up to this index.
    Flushed(LogIndex),
    /// Make the state durable as a whole and say when: a clean stop.
    Drain(Ticket),
    /// A worker of this session was taken in; tasks may be given to it.
    WorkerReady(WorkerId),
    /// Another master said something. `everywhere`: up to here every member's log is known to reach.
    PeerMessage {
        from: MemberId,
        message: Bytes,
        everywhere: LogIndex,
    },
    /// What was sent to another master may not have arrived.
    Unreachable(MemberId),
    /// There is a connection to another master, and this is what it says of itself.
    Met(MemberId, PeerStatus),
    /// Whether the disk has no room for the log's next file.
    ShortOfRoom(bool),
    /// Hand the lead over to this member.
    HandOver(Ticket, MemberId),
    /// Change who the members are.
    Change(Ticket, Change),
    /// Flush the state, cut the log, and say when.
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
    /// Write and sync, then [`Event::Persisted`].
    Append(AppendBatch),
    /// Send to another master, or [`Event::Unreachable`]; the index goes with it.
    Send(Outgoing, LogIndex),
    Reply(Ticket, Result<Done, Error>),
    /// Ask an under store, then [`Event::JobDone`].
    Job(TaskId, UfsTask),
    /// Flush the database in the background, then [`Event::Flushed`].
    Flush,
    /// Log segments wholly below this index can go.
    Purge(LogIndex),
    /// Mounted stores or their settings changed: open them anew.
    MountsChanged,
    /// These are the members now.
    Members(Arc<Membership>),
    /// Only another master's snapshot helps: fetch it, unless that is being done.
    Fetch(SnapshotOffer),
}
