//! The actions that a member requests from its driver.

use crate::{AppendBatch, Health, MemberId, Membership};
use bytes::Bytes;
use raft::StateRole;
use types::{ErrorKind, LogIndex, Term};

/// The work returned by one [`crate::Node::drain`].
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Output {
    /// A batch to write and sync, and then to report with `Node::persisted`. At most one is outstanding.
    pub append: Option<AppendBatch>,
    /// Messages to send now. Any disk writes that they depend on are already durable.
    pub messages: Vec<Outgoing>,
    /// Consecutive entries to apply in order.
    pub committed: Vec<Committed>,
    /// Tickets of reads, each with the index that must be applied before the read is served.
    pub reads: Vec<(u64, LogIndex)>,
    /// Tickets of proposals that were dropped because this member lost leadership. Their outcome is UNKNOWN: the next
    /// leader may still commit them, and they then appear in `committed` without a ticket.
    pub dropped: Vec<u64>,
    /// Tickets of reads that were dropped because this member lost leadership.
    pub dropped_reads: Vec<u64>,
    /// Set if the role, term or leader changed since the last drain.
    pub role: Option<RoleChange>,
    /// Members that lag behind the start of the log while this member has no snapshot to offer. Repeated for as long as
    /// that lasts.
    pub snapshots_wanted: Vec<MemberId>,
    /// Set if this member needs the leader's snapshot, because the leader has purged entries that it lacks. Repeated
    /// until the snapshot is installed.
    pub snapshot_offered: Option<SnapshotOffer>,
    /// Whether more work is ready. If so, drain again after processing this output.
    pub more: bool,
}

/// A message to another member. Only [`crate::Node::step`] can interpret its bytes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Outgoing {
    pub to: MemberId,
    pub bytes: Bytes,
}

impl Outgoing {
    /// Returns whether this is an append message. Heartbeats, votes and responses must not queue behind such messages.
    pub fn carries_log(&self) -> bool {
        super::wire::carries_log(&self.bytes)
    }
}

/// The leader's view of another member's replication progress.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Follower {
    pub id: MemberId,
    /// The last index at which the member's log is known to match the leader's.
    pub acknowledged: LogIndex,
    /// Whether the member has responded to the leader within the last election timeout.
    pub active: bool,
    pub voter: bool,
    /// Whether the member is waiting for a snapshot or fetching one.
    pub needs_snapshot: bool,
    pub health: Health,
}

/// A committed entry. An empty payload marks the no-op entry that starts a leader's term.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Committed {
    pub index: LogIndex,
    pub term: Term,
    /// The proposal's ticket, if this member proposed the entry in its current term as leader.
    pub ticket: Option<u64>,
    pub payload: Bytes,
    /// The new membership, if this entry is a membership change. The caller must store it with the state. The payload
    /// is then empty.
    pub members: Option<Membership>,
}

/// A leader's offer of a snapshot to a member that lags behind the start of its log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SnapshotOffer {
    pub from: MemberId,
    /// The offered snapshot. The leader may have a newer one by the time it is fetched.
    pub mark: SnapshotMark,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Role {
    Leader,
    Follower,
    Candidate,
}

/// A member's view of its role, term and leader.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RoleChange {
    pub role: Role,
    pub term: Term,
    pub leader: Option<MemberId>,
}

/// The last index and term of a durable snapshot of the state machine.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SnapshotMark {
    pub index: LogIndex,
    pub term: Term,
}

/// The reason why a member rejected a call. A rejected call has no effect.
#[derive(thiserror::Error, Clone, PartialEq, Eq, Debug)]
pub enum Refused {
    #[error("this master is not the leader; {}", hint(*leader))]
    NotLeader { leader: Option<MemberId> },
    #[error("leadership is being transferred; try again")]
    Transferring,
    #[error("an entry of {bytes} bytes exceeds the journal's limit of {max_bytes}")]
    TooBig { bytes: usize, max_bytes: usize },
    #[error("a journal entry must not be empty")]
    Empty,
    #[error("{entries} entries ({bytes} bytes) are already waiting to be committed; try again later")]
    Full { entries: usize, bytes: usize },
    #[error("{waiting} reads are already waiting; try again later")]
    FullOfReads { waiting: usize },
    #[error("{member} is not another voter of this group")]
    NotAMember { member: MemberId },
    #[error("another membership change is in progress; try again")]
    Changing,
    #[error("{why}")]
    Objection { why: String },
}

impl Refused {
    /// Returns the error's category, which tells the caller how to react.
    pub fn kind(&self) -> ErrorKind {
        match self {
            Refused::NotLeader { .. } | Refused::Transferring => ErrorKind::Unavailable,
            Refused::Objection { .. } => ErrorKind::Precondition,
            Refused::TooBig { .. } | Refused::Empty | Refused::NotAMember { .. } => ErrorKind::Invalid,
            Refused::Full { .. } | Refused::FullOfReads { .. } | Refused::Changing => ErrorKind::Busy,
        }
    }
}

fn hint(leader: Option<MemberId>) -> String {
    leader.map_or_else(|| "no leader is known yet".to_owned(), |leader| format!("{leader} is"))
}

pub(super) fn role_of(state: StateRole) -> Role {
    match state {
        StateRole::Leader => Role::Leader,
        StateRole::Follower => Role::Follower,
        StateRole::Candidate | StateRole::PreCandidate => Role::Candidate,
    }
}

/// Converts a raft-rs id, in which 0 means no member.
pub(super) fn member(id: u64) -> Option<MemberId> {
    (id != 0).then_some(MemberId(id))
}
