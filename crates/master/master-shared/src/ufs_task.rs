//! The tasks that the core issues to under stores, and their results.

use meta::{ManifestPage, Renewed, TreeOperation, TreeStep, UfsEntry};
use types::{ErrorKind, Fingerprint, MountId, Name, Reason};

#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Debug)]
pub struct TaskId(pub u64);

/// One task at one under store. Keys are relative to the mount. A directory's key ends in `/` or is empty.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum UfsTask {
    /// Looks up `key`, as a file or as a directory.
    Stat {
        mount: MountId,
        key: String,
    },
    /// Looks up `key` together with its ancestor directories.
    Chain {
        mount: MountId,
        key: String,
    },
    /// Lists one page of a directory.
    List {
        mount: MountId,
        key: String,
        from: ListFrom,
        limit: usize,
    },
    DeleteFile {
        mount: MountId,
        key: String,
        fingerprint: Option<Fingerprint>,
    },
    DeleteTree {
        mount: MountId,
        key: String,
    },
    /// Copies or renames one object. The task is idempotent: it succeeds if the target already exists and the source is
    /// gone.
    MoveFile {
        mount: MountId,
        from: String,
        to: String,
        fingerprint: Option<Fingerprint>,
    },
    /// Moves a directory. `again` is set if an earlier attempt may already have moved it.
    MoveTree {
        mount: MountId,
        from: String,
        to: String,
        again: bool,
    },
    MakeDirectory {
        mount: MountId,
        key: String,
    },
    /// Finishes a directory rename that an earlier release acknowledged: copies the objects that the target lacks.
    FinishMove {
        mount: MountId,
        from: String,
        to: String,
    },
    /// Sets attributes on `keys`, which lists parents before their children.
    SetAttributes {
        mount: MountId,
        keys: Vec<String>,
        attributes: ufs::Attributes,
        /// The keys that get a mode of their own instead of the one in `attributes`.
        modes: std::collections::BTreeMap<String, types::Mode>,
    },
    Tree(Box<TreeTask>),
}

impl UfsTask {
    pub fn mount(&self) -> MountId {
        match self {
            UfsTask::Stat { mount, .. }
            | UfsTask::Chain { mount, .. }
            | UfsTask::List { mount, .. }
            | UfsTask::DeleteFile { mount, .. }
            | UfsTask::DeleteTree { mount, .. }
            | UfsTask::MoveFile { mount, .. }
            | UfsTask::MoveTree { mount, .. }
            | UfsTask::MakeDirectory { mount, .. }
            | UfsTask::FinishMove { mount, .. }
            | UfsTask::SetAttributes { mount, .. } => *mount,
            UfsTask::Tree(task) => task.mount,
        }
    }
}

/// The next step of a rename or delete.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TreeTask {
    pub mount: MountId,
    pub tree: TreeOperation,
    pub operation: Option<types::OperationId>,
    pub page: ManifestPage,
    /// Whether an earlier attempt at this step may have changed the store.
    pub is_retry: bool,
    pub has_caller: bool,
    /// Whether an earlier leader began the operation.
    pub is_inherited: bool,
    /// Whether `page` comes from a lookup that has followed the refusal of a presumed version.
    pub is_relisted: bool,
}

/// The position at which a page of a listing starts.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ListFrom {
    Start,
    /// After the previous page, by the store's continuation token.
    Page(ufs::PageToken),
    /// After this entry, which was recorded when the previous page was applied.
    Entry {
        name: Name,
        directory: bool,
    },
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum TaskOutput {
    Found(Option<UfsEntry>),
    /// The entries from the mount's root down to the key. Empty if the key does not exist.
    Chain(Vec<UfsEntry>),
    Page {
        items: Vec<UfsEntry>,
        next: Option<ufs::PageToken>,
        skipped: ufs::Skipped,
    },
    /// The task succeeded. If it moved an object, this is the object's new version.
    Done(Option<Fingerprint>),
    /// Like `Done`, but the object was copied and its source still exists.
    Copied(Option<Fingerprint>),
    /// Like `Copied`, for a tree. Lists the objects whose copy has a different version.
    CopiedTree(Vec<Renewed>),
    /// The progress of a rename or delete step, and the error that interrupted it, if any.
    Tree(TreeStep, Option<TaskError>),
}

/// The failure of an under-store task.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TaskError {
    pub kind: ErrorKind,
    pub reason: Reason,
    /// The complete message, including the store's own error text.
    pub message: String,
}

impl TaskError {
    /// Returns whether a later retry can succeed without intervention.
    pub fn is_transient(&self) -> bool {
        match self.kind {
            ErrorKind::Busy
            | ErrorKind::Unavailable
            | ErrorKind::Timeout
            | ErrorKind::Internal
            | ErrorKind::Corrupt => true,
            ErrorKind::Invalid
            | ErrorKind::NotFound
            | ErrorKind::AlreadyExists
            | ErrorKind::Denied
            | ErrorKind::Precondition
            | ErrorKind::Unauthenticated
            | ErrorKind::Full
            | ErrorKind::Unimplemented => false,
        }
    }
}

impl From<TaskError> for crate::error::Error {
    fn from(err: TaskError) -> crate::error::Error {
        // These errors concern the mount, not the caller's identity or path, so report a failed precondition.
        let kind = match err.kind {
            ErrorKind::Denied | ErrorKind::Unauthenticated | ErrorKind::NotFound => ErrorKind::Precondition,
            kind => kind,
        };
        crate::error::Error::UnderStore { kind, reason: err.reason, message: err.message }
    }
}
