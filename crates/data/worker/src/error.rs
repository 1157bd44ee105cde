//! The worker's error type.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tier::AllocationError;
use types::{BlockId, ContainerId, ErrorKind, Reason};
use ufs::{KeyError, UfsError};

/// A worker error. Its message names the operation, the object, the cause and the remedy. It is cheap to clone, because
/// a failed fetch is reported to every reader that waited for it.
#[derive(thiserror::Error, Clone, Debug)]
pub enum WorkerError {
    #[error(transparent)]
    Full(#[from] AllocationError),
    #[error("{verb} {}: {source}", path.display())]
    Disk { verb: &'static str, path: PathBuf, source: Arc<io::Error> },
    #[error("the file system of {} is full although the directory is below its quota: {source}; free space or lower the quota", path.display())]
    DiskFull { path: PathBuf, source: Arc<io::Error> },
    #[error("the disk of {} has completed no IO for {seconds} s; check the disk: blocks stored only there are unreadable until it responds", path.display())]
    Hangs { path: PathBuf, seconds: u64 },
    /// The process ran out of descriptors or memory. This is temporary and not a fault of the disk.
    #[error("{verb} {}: {source}; this worker has too many files and connections open, raise its limit (ulimit -n)", path.display())]
    Exhausted { verb: &'static str, path: PathBuf, source: Arc<io::Error> },
    /// A storage directory or setting is unusable, so the worker does not start.
    #[error("{why}")]
    Layout { why: String },
    #[error(
        "{block} is damaged at byte {offset} on this worker and has no copy in an under store; if no other worker has an intact copy, restore the file from elsewhere or delete it"
    )]
    Damaged { block: BlockId, offset: u64 },
    #[error("{block} is not on this worker and has no copy in an under store")]
    NotHere { block: BlockId },
    #[error("{container} is incomplete: its writer has not closed it yet; read it after the close")]
    Incomplete { container: ContainerId },
    #[error("{block} changed in its under store while it was read; look the file up again")]
    Superseded { block: BlockId },
    #[error("read {block} from its under store")]
    Store { block: BlockId, source: UfsError },
    #[error("write {key:?} to its under store")]
    StoreWrite { key: String, source: UfsError },
    #[error("another program has changed {key:?} in the under store, so it was not overwritten")]
    WriteConflict { key: String },
    #[error(
        "another writer's object is at the file's key in the under store; choose a version with goosefs fsadmin persist resolve, or rename the file (goosefs fs mv) and persist it again"
    )]
    PersistConflict,
    #[error("open the under store of mount-{mount}")]
    StoreOpen { mount: u64, source: UfsError },
    /// An error from a master, or from another worker during a peer read. `words` is its message.
    #[error("{verb}: {words}")]
    Master { verb: &'static str, kind: ErrorKind, reason: Reason, words: String },
    #[error("{verb}: no master responds ({words}); retry, or check that a master is running at the configured address")]
    NoMaster { verb: &'static str, words: String },
    #[error("{0}")]
    Invalid(String),
    #[error("{key:?} is not a valid under-store key: {source}")]
    InvalidKey { key: String, source: KeyError },
    /// The object's state does not allow the operation.
    #[error("{0}")]
    Refused(String),
    #[error("the client cancelled the stream {what}")]
    Cancelled { what: String },
    #[error("this worker is shutting down; use another one")]
    Stopping,
    #[error("too many concurrent {what} (limit {limit}); retry, or raise the limit")]
    Busy { what: &'static str, limit: usize },
    #[error("{0}: this is a bug in the worker; please report it")]
    Bug(String),
}

impl WorkerError {
    /// Returns the error category, which determines how a caller should react. The match is exhaustive so that each new
    /// variant must choose one.
    pub fn kind(&self) -> ErrorKind {
        match self {
            WorkerError::Full(error) => error.kind(),
            WorkerError::DiskFull { .. } => ErrorKind::Full,
            WorkerError::Disk { .. } | WorkerError::Exhausted { .. } | WorkerError::Hangs { .. } => {
                ErrorKind::Unavailable
            }
            WorkerError::Layout { .. } => ErrorKind::Precondition,
            WorkerError::PersistConflict => ErrorKind::AlreadyExists,
            WorkerError::Damaged { .. } => ErrorKind::Corrupt,
            WorkerError::NotHere { .. } | WorkerError::Bug(_) => ErrorKind::Internal,
            WorkerError::Incomplete { .. } | WorkerError::Refused(_) => ErrorKind::Precondition,
            WorkerError::WriteConflict { .. } => ErrorKind::AlreadyExists,
            WorkerError::Superseded { .. } => ErrorKind::Unavailable,
            WorkerError::Store { source, .. }
            | WorkerError::StoreWrite { source, .. }
            | WorkerError::StoreOpen { source, .. } => source.kind(),
            WorkerError::Master { kind, .. } => *kind,
            WorkerError::NoMaster { .. } | WorkerError::Stopping => ErrorKind::Unavailable,
            WorkerError::Invalid(_) | WorkerError::InvalidKey { .. } => ErrorKind::Invalid,
            WorkerError::Cancelled { .. } => ErrorKind::Timeout,
            WorkerError::Busy { .. } => ErrorKind::Busy,
        }
    }

    /// Returns the reason to report to a client, or `Other` if the kind suffices.
    pub fn reason(&self) -> Reason {
        match self {
            WorkerError::Superseded { .. } => Reason::Stale,
            WorkerError::Store { source, .. }
            | WorkerError::StoreWrite { source, .. }
            | WorkerError::StoreOpen { source, .. } => source.reason(),
            WorkerError::InvalidKey { source, .. } => source.reason(),
            WorkerError::Master { reason, .. } => *reason,
            WorkerError::Full(_)
            | WorkerError::Disk { .. }
            | WorkerError::DiskFull { .. }
            | WorkerError::Hangs { .. }
            | WorkerError::Exhausted { .. }
            | WorkerError::Layout { .. }
            | WorkerError::Damaged { .. }
            | WorkerError::NotHere { .. }
            | WorkerError::Incomplete { .. }
            | WorkerError::WriteConflict { .. }
            | WorkerError::PersistConflict
            | WorkerError::NoMaster { .. }
            | WorkerError::Invalid(_)
            | WorkerError::Refused(_)
            | WorkerError::Cancelled { .. }
            | WorkerError::Stopping
            | WorkerError::Busy { .. }
            | WorkerError::Bug(_) => Reason::Other,
        }
    }

    /// Returns whether the cause is a master or worker that was unavailable, busy or out of date. Such errors are
    /// temporary and say nothing about the under store.
    pub(crate) fn is_transient_cluster_error(&self) -> bool {
        match self {
            WorkerError::Master { kind, .. } => kind.is_transient(),
            WorkerError::NoMaster { .. }
            | WorkerError::NotHere { .. }
            | WorkerError::Cancelled { .. }
            | WorkerError::Exhausted { .. }
            | WorkerError::Stopping
            | WorkerError::Busy { .. } => true,
            WorkerError::Full(_)
            | WorkerError::Disk { .. }
            | WorkerError::DiskFull { .. }
            | WorkerError::Hangs { .. }
            | WorkerError::Layout { .. }
            | WorkerError::Damaged { .. }
            | WorkerError::Incomplete { .. }
            | WorkerError::Superseded { .. }
            | WorkerError::Store { .. }
            | WorkerError::StoreWrite { .. }
            | WorkerError::WriteConflict { .. }
            | WorkerError::StoreOpen { .. }
            | WorkerError::PersistConflict
            | WorkerError::Invalid(_)
            | WorkerError::InvalidKey { .. }
            | WorkerError::Refused(_)
            | WorkerError::Bug(_) => false,
        }
    }

    /// Returns whether the disk's data is only temporarily inaccessible. Callers with an alternative need not wait.
    pub(crate) fn is_transient_disk_error(&self) -> bool {
        matches!(self, WorkerError::Hangs { .. } | WorkerError::Exhausted { .. })
    }

    /// Returns whether the data from an under store was corrupt, which invalidates the whole transfer.
    pub(crate) fn is_store_corruption(&self) -> bool {
        matches!(self, WorkerError::Store { source, .. } if source.is_damaged())
    }

    /// Wraps an OS error for `path`, distinguishing a full disk and exhausted process resources.
    pub(crate) fn disk(verb: &'static str, path: &Path, source: io::Error) -> WorkerError {
        let is_full = matches!(source.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded);
        let is_exhausted = is_resource_exhaustion(&source);
        let (path, source) = (path.to_owned(), Arc::new(source));
        match (is_full, is_exhausted) {
            (true, _) => WorkerError::DiskFull { path, source },
            (_, true) => WorkerError::Exhausted { verb, path, source },
            _ => WorkerError::Disk { verb, path, source },
        }
    }

    /// Returns the message with its causes, for responses and logs.
    pub fn sentence(&self) -> String {
        types::sentence(self)
    }
}

/// Returns whether `error` is a resource limit of the process or machine, rather than a disk failure.
pub(crate) fn is_resource_exhaustion(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(libc::EMFILE | libc::ENFILE | libc::ENOMEM))
}
