//! The results of applied entries, and the side effects that they request.

use crate::reject::Reject;
use crate::session::SessionId;
use types::{ContainerId, GfsPath, InodeId, IntentId, LoadId, MountId, SessionEpoch, WorkerId};

/// A side effect requested by an applied entry. Effects are plain data, so tests can compare them. Unless noted
/// otherwise, only the leader executes them. An effect may run twice or be lost in a failover, so work that must not be
/// lost stays in the state until a later entry confirms it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Effect {
    /// No file owns this container any more, so its blocks can be freed.
    FreeContainer(ContainerId),
    /// The blocks of this container are now in the under store and may be evicted.
    Evictable(ContainerId),
    /// An intent was opened.
    OpenedIntent(IntentId),
    /// The outcome of a tree operation, for its callers. [`Effect::ClosedIntent`] follows.
    DecidedIntent(IntentId, Result<Done, Reject>),
    /// An intent was closed, so requests that waited for it can proceed.
    ClosedIntent(IntentId),
    /// The store has changed at or below this key, so its earlier listings are out of date. `is_vacated` is true if the
    /// objects were deleted or moved away. Every master records the change before the entry becomes visible.
    StoreChanged {
        mount: MountId,
        key: String,
        is_vacated: bool,
    },
    /// Like a vacating `StoreChanged`, for exactly one object or marker. Keys below it have not changed.
    ObjectDeleted {
        mount: MountId,
        key: String,
    },
    /// An entry has a new path. Every master records that before the entry becomes visible.
    Renamed {
        from: GfsPath,
        to: GfsPath,
    },
    /// A directory awaits garbage collection.
    Collect(InodeId),
    /// A persist was scheduled or may run again.
    Persist(ContainerId),
    /// A persist was cancelled, so any upload in progress must be aborted.
    CancelPersist(ContainerId),
    /// The set of pinned files changed. Workers learn of the change when they report their blocks.
    PinsChanged,
    /// A file was moved into or out of a pinned directory.
    Repinned(ContainerId),
    /// The set of mounted stores or their settings changed.
    MountsChanged,
    SessionOpened(SessionId),
    SessionEnded(SessionId),
    /// The locks on an inode changed, so the clients that wait for one should check again.
    LocksChanged(InodeId),
    /// A generation was retired only for the sessions that have it open. It can be discarded once none has.
    Retained(ContainerId),
    /// The record of a worker was written or removed. Every master updates its list of workers.
    WorkerChanged(WorkerId),
}

/// The result of an accepted entry, which is returned to its caller.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Done {
    Nothing,
    Inode(InodeId),
    /// The outcome is decided when this intent closes.
    Pending(IntentId),
    /// `freed` inodes were removed. `more` is true if the directory still has entries. Its subdirectories are announced
    /// by [`Effect::Collect`].
    Collected {
        freed: u32,
        more: bool,
    },
    Load(LoadId),
    Worker {
        id: WorkerId,
        epoch: SessionEpoch,
    },
    Mount(MountId),
    /// The outcome of each item of a batch, in order.
    Batch(Vec<Result<Done, Reject>>),
}

/// The outcome of one entry.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Applied {
    pub outcome: Result<Done, Reject>,
    pub effects: Vec<Effect>,
}
