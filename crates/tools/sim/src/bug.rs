//! Injected bugs, which prove that the checkers detect them.
//!
//! Each bug is a faulty adapter between two components, so the product needs no test switches. The variant names are
//! also the values of `--bug`. See `design/simulation.md`.

/// A bug that can be injected into the simulated cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug, clap::ValueEnum)]
pub enum Bug {
    /// The log writer acknowledges a batch before syncing it.
    AckBeforeFsync,
    /// The log does not persist a member's vote.
    VoteForgotten,
    /// The database reports too low an applied index, so entries are applied twice.
    AppliedTwice,
    /// Readers use a stale time, so a paused leader trusts an expired lease.
    StaleLease,
    /// The database drops the outcomes of operations.
    OperationForgotten,
    /// The log is purged when a flush starts instead of when it completes.
    LogCutEarly,
    /// A master that starts does not see the open intents.
    IntentForgotten,
    /// The database drops the records that fence off late under-store responses.
    LoadResurrects,
    /// A recursive delete is reported complete before the under store has finished it.
    CollectorLate,
    /// The database sometimes returns a stale value, which is then cached.
    OldCache,
    /// A checkpoint for another master lacks its last file.
    SnapshotShort,
    /// A master whose disks were lost comes back with empty ones and votes under the id it had.
    OldId,
    /// Workers do not report to masters that joined later.
    NewcomerUntold,
    /// A worker reports blocks that it has already removed.
    LocationResurrected,
    /// The under store returns an old object to workers, whichever version they request.
    OldBlock,
}

impl Bug {
    /// Returns whether the bug shows only when the membership changes.
    pub fn needs_changes(self) -> bool {
        matches!(self, Bug::SnapshotShort | Bug::OldId | Bug::NewcomerUntold)
    }

    /// Returns whether the bug shows only in a cluster with workers.
    pub fn needs_workers(self) -> bool {
        matches!(self, Bug::NewcomerUntold | Bug::LocationResurrected | Bug::OldBlock)
    }

    pub const ALL: [Bug; 15] = [
        Bug::AckBeforeFsync,
        Bug::VoteForgotten,
        Bug::AppliedTwice,
        Bug::StaleLease,
        Bug::OperationForgotten,
        Bug::LogCutEarly,
        Bug::IntentForgotten,
        Bug::LoadResurrects,
        Bug::CollectorLate,
        Bug::OldCache,
        Bug::SnapshotShort,
        Bug::OldId,
        Bug::NewcomerUntold,
        Bug::LocationResurrected,
        Bug::OldBlock,
    ];
}
