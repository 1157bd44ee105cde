//! The driver's view of the other masters.

use journal::{Membership, Outgoing, SnapshotOffer};
use master_core::Event;
use std::collections::VecDeque;
use std::sync::Arc;
use types::LogIndex;

/// Carries Raft messages and snapshots. The transport is a layer above the driver, because its threads run rounds.
pub trait PeerTransport: Send {
    /// Sends a message without blocking, and returns false if it was dropped.
    ///
    /// - `replicated_index`: the index that every member's log is known to reach.
    fn send(&self, message: Outgoing, replicated_index: LogIndex) -> bool;

    /// Returns the events that have arrived since the last call.
    fn take_events(&self) -> VecDeque<Event>;

    /// Updates the connections to match a new membership.
    fn set_members(&self, members: &Arc<Membership>);

    /// Starts to download the offered snapshot, unless a download is already running.
    fn fetch(&self, offer: SnapshotOffer);

    /// Closes all connections. On return, no task of the transport holds the state any more. Must not be called from a
    /// runtime thread.
    fn stop(self: Box<Self>);
}
