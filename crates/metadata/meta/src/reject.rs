//! Reasons for rejecting an entry. A rejection changes nothing and is returned to the caller.

use crate::tree::TreeFailure;
use types::{ContainerId, ErrorKind, GfsPath, IntentId, PathError, Reason, Right};

#[derive(thiserror::Error, Clone, PartialEq, Eq, Debug)]
pub enum Reject {
    #[error("Path \"{0}\" does not exist.")]
    NotFound(GfsPath),
    #[error("Path \"{0}\" already exists.")]
    AlreadyExists(GfsPath),
    #[error("{user} may not {right} {path}; ask its owner or a member of the supergroup for permission")]
    Denied { user: String, right: Right, path: GfsPath },
    #[error("{user} may not change the {what} of {path}: only its owner or a superuser can")]
    NotOwner { user: String, what: &'static str, path: GfsPath },
    #[error("{user} may not remove or rename {path}: the directory is sticky and belongs to another user")]
    Sticky { user: String, path: GfsPath },
    #[error("only a superuser may {what}; {user} is not a superuser")]
    NotSuperuser { user: String, what: &'static str },
    #[error("namespace {0} is read-only; {remedy}", remedy = read_only_remedy(.0))]
    ReadOnly(GfsPath),
    #[error("directory {0} is not empty; pass the recursive option to remove its contents")]
    NotEmpty(GfsPath),
    #[error("file {0} is incomplete: its writer has not closed it yet")]
    Incomplete(GfsPath),
    #[error("{0}: Is a directory")]
    IsDirectory(GfsPath),
    #[error("{0} is a file, not a directory")]
    ParentIsFile(GfsPath),
    #[error("{from} and {to} are in different stores ({from_store} and {to_store}); copy instead")]
    AcrossStores { from: GfsPath, to: GfsPath, from_store: String, to_store: String },
    #[error("{path} cannot be {verb}: it is the root or the root of a namespace")]
    MountRoot { path: GfsPath, verb: &'static str },
    #[error("{from} cannot move to {to}, which is inside it")]
    IntoItself { from: GfsPath, to: GfsPath },
    #[error("block size {0} is not positive; pass for example 67108864")]
    BlockSize(u64),
    #[error(
        "file {path} has {length} bytes in {blocks} blocks, which exceeds the block limit per file; use a \
         larger block size"
    )]
    TooManyBlocks { path: GfsPath, length: u64, blocks: u64 },
    #[error("file {path} was already completed with {was} bytes and cannot change to {length} bytes")]
    Length { path: GfsPath, was: u64, length: u64 },
    #[error("file {path} has {closed} bytes in the store but is completed with {length}; write it again")]
    StreamLength { path: GfsPath, closed: u64, length: u64 },
    #[error("{path} is already complete and cannot be written to")]
    Complete { path: GfsPath },
    #[error("Busy: {path} is locked by an under-store operation that is still running ({intent}); try again")]
    Covered { path: GfsPath, intent: IntentId },
    #[error("Busy: {0}")]
    Busy(String),
    #[error("{0}")]
    Path(#[from] PathError),
    #[error("{0}")]
    Invalid(String),
    /// A store key, the target of a link or the name of an attribute exceeds its limit.
    #[error("{0}")]
    NameTooLong(String),
    /// The name or the entry belongs to GooseFS.
    #[error("{0}")]
    Reserved(String),
    #[error("{user} is not a member of {group} and cannot assign {path} to that group")]
    NotMember { user: String, group: String, path: GfsPath },
    #[error("{0} is a symbolic link; write to its target, or remove it")]
    IsSymlink(GfsPath),
    /// The draft cannot be committed any more.
    #[error("{0}")]
    WriteExpired(String),
    /// The message belongs to an older attempt, epoch, load or generation. No caller waits for this rejection, because
    /// the sender has been superseded.
    #[error("stale: {0}")]
    Stale(String),
    #[error("{0}")]
    Refused(String),
    /// The cluster's feature level, and the highest level that this release supports.
    #[error("this cluster is at feature level {0}, but this release supports up to {1}; use the newer release")]
    Rules(u32, u32),
    #[error(
        "worker {0} is alive at another address or on other disks; stop one of the two, or clear its identity file"
    )]
    WorkerTwice(types::WorkerId),
    #[error("namespace \"{0}\" does not exist; `goosefs ns ls` lists those that do")]
    NoNamespace(String),
    #[error("Busy: {path} is being written to its store ({}); try again", container.file())]
    Uploading { path: GfsPath, container: ContainerId },
    /// The journaled outcome of a rename or delete that failed in the under store.
    #[error(transparent)]
    UnderStore(TreeFailure),
    #[error("another writer has changed or removed {0}; read it again and retry")]
    ConditionFailed(GfsPath),
    #[error("{path} has no attribute {name:?}")]
    NoAttribute { path: GfsPath, name: String },
    #[error("{path} already has the attribute {name:?}")]
    AttributeExists { path: GfsPath, name: String },
    #[error("{0}")]
    TooLarge(String),
    #[error("{user} may not free {path}: it is pinned; ask its owner, its pinner or a user who may write it")]
    Pinned { user: String, path: GfsPath },
    /// The message names the limit.
    #[error("quota exceeded: {0}")]
    QuotaExceeded(String),
    #[error("{0} exists only in the cache and cannot replace a file in the under store; persist it first")]
    NotPersisted(GfsPath),
    #[error("the session has expired or was closed, and its locks were released; open a new session")]
    SessionEnded,
    /// Names no path, because the caller has only an inode id.
    #[error("{user} may not lock this file; that needs read or write permission")]
    LockDenied { user: String },
    #[error("{0}")]
    UserDisabled(String),
    #[error("another owner holds a conflicting lock")]
    Locked,
}

fn read_only_remedy(mount: &GfsPath) -> &'static str {
    if mount.is_root() {
        "this cluster has no root store, so write inside one of the namespaces that `goosefs ns ls` shows"
    } else {
        "change it with `goosefs ns update` or write elsewhere"
    }
}

impl Reject {
    /// Returns the rejection for a draft that is gone. Clients up to 0.3.0 recognise the wording.
    pub fn write_expired(file: impl std::fmt::Display) -> Reject {
        Reject::WriteExpired(format!("the write of {file} was aborted or has expired; write it again"))
    }

    pub fn kind(&self) -> ErrorKind {
        match self {
            Reject::NotFound(_) | Reject::NoNamespace(_) | Reject::NoAttribute { .. } => ErrorKind::NotFound,
            Reject::AlreadyExists(_) | Reject::AttributeExists { .. } => ErrorKind::AlreadyExists,
            Reject::Denied { .. }
            | Reject::NotOwner { .. }
            | Reject::Sticky { .. }
            | Reject::NotSuperuser { .. }
            | Reject::LockDenied { .. }
            | Reject::UserDisabled(_)
            | Reject::Pinned { .. }
            | Reject::ReadOnly(_) => ErrorKind::Denied,
            Reject::NotEmpty(_)
            | Reject::Incomplete(_)
            | Reject::IsDirectory(_)
            | Reject::IsSymlink(_)
            | Reject::NotMember { .. }
            | Reject::WriteExpired(_)
            | Reject::ParentIsFile(_)
            | Reject::AcrossStores { .. }
            | Reject::Length { .. }
            | Reject::StreamLength { .. }
            | Reject::Complete { .. }
            | Reject::Refused(_)
            | Reject::NotPersisted(_)
            | Reject::ConditionFailed(_)
            | Reject::SessionEnded
            | Reject::Locked
            | Reject::Rules(..)
            | Reject::WorkerTwice(_) => ErrorKind::Precondition,
            Reject::MountRoot { .. }
            | Reject::IntoItself { .. }
            | Reject::BlockSize(_)
            | Reject::TooManyBlocks { .. }
            | Reject::Path(_)
            | Reject::NameTooLong(_)
            | Reject::Reserved(_)
            | Reject::TooLarge(_)
            | Reject::Invalid(_) => ErrorKind::Invalid,
            Reject::QuotaExceeded(_) => ErrorKind::Full,
            Reject::UnderStore(failure) => failure.kind(),
            Reject::Covered { .. } | Reject::Uploading { .. } | Reject::Busy(_) | Reject::Stale(_) => ErrorKind::Busy,
        }
    }

    /// Returns the reason to report to a client, or `Other` if the kind suffices.
    pub fn reason(&self) -> Reason {
        match self {
            Reject::NotOwner { .. }
            | Reject::Sticky { .. }
            | Reject::NotSuperuser { .. }
            | Reject::NotMember { .. } => Reason::NotOwner,
            Reject::ReadOnly(_) => Reason::ReadOnly,
            Reject::NotEmpty(_) => Reason::NotEmpty,
            Reject::UnderStore(failure) => failure.reason(),
            Reject::IsDirectory(_) => Reason::IsDirectory,
            Reject::IsSymlink(_) => Reason::IsSymlink,
            Reject::Reserved(_) => Reason::Reserved,
            Reject::WriteExpired(_) => Reason::WriteExpired,
            Reject::NameTooLong(_) => Reason::NameTooLong,
            Reject::ParentIsFile(_) => Reason::NotDirectory,
            Reject::AcrossStores { .. } => Reason::CrossMount,
            Reject::MountRoot { .. } => Reason::MountRoot,
            Reject::IntoItself { .. } => Reason::IntoItself,
            Reject::Incomplete(_) => Reason::Incomplete,
            Reject::ConditionFailed(_) => Reason::ConditionFailed,
            Reject::NoAttribute { .. } => Reason::NoAttribute,
            Reject::Path(PathError::NameTooLong { .. } | PathError::TooLong { .. } | PathError::TooDeep { .. }) => {
                Reason::NameTooLong
            }
            Reject::TooLarge(_) | Reject::TooManyBlocks { .. } => Reason::TooLarge,
            Reject::QuotaExceeded(_) => Reason::QuotaExceeded,
            Reject::SessionEnded => Reason::SessionEnded,
            Reject::NotFound(..)
            | Reject::AlreadyExists(..)
            | Reject::Denied { .. }
            | Reject::Pinned { .. }
            | Reject::BlockSize(..)
            | Reject::Length { .. }
            | Reject::StreamLength { .. }
            | Reject::Complete { .. }
            | Reject::Covered { .. }
            | Reject::Busy(..)
            | Reject::Path(..)
            | Reject::Invalid(..)
            | Reject::Stale(..)
            | Reject::Refused(..)
            | Reject::Rules(..)
            | Reject::WorkerTwice(..)
            | Reject::NoNamespace(..)
            | Reject::Uploading { .. }
            | Reject::AttributeExists { .. }
            | Reject::NotPersisted(..)
            | Reject::UserDisabled(..)
            | Reject::LockDenied { .. }
            | Reject::Locked => Reason::Other,
        }
    }
}
