//! Errors with a reason that a gateway can map to an errno, an S3 code or a Java exception.

use crate::Error;
use proto::admin::{Failure, failure};
use std::fmt;
use types::{ErrorKind, PathError};

/// A failed [`super::Files`] operation.
#[derive(Debug)]
pub struct FileError {
    reason: Reason,
    error: Box<Error>,
}

/// The cause of a [`FileError`].
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[non_exhaustive]
pub enum Reason {
    /// The path or inode does not exist.
    NotFound,
    /// The path or extended attribute already exists.
    AlreadyExists,
    /// The caller lacks a permission (`EACCES`).
    Denied,
    /// Only the owner, a member of the new group or a superuser may do this (`EPERM`).
    NotOwner,
    /// The namespace is read-only.
    ReadOnly,
    /// The directory has entries.
    NotEmpty,
    /// The operation needs a file.
    IsDirectory,
    /// The path, or one of its parents, is not a directory.
    NotDirectory,
    /// The path is a symbolic link, which cannot be written.
    IsSymlink,
    /// The name or the entry belongs to GooseFS, or the under store cannot hold the name.
    Reserved,
    /// The under store refuses its credential, or the request.
    StoreDenied,
    /// The cache or the under store is full, or a quota is exhausted.
    NoSpace,
    /// The path was locked by another operation, or a server was overloaded, for as long as the client retried.
    Busy,
    /// The draft was discarded, or its namespace has changed. A new draft may succeed.
    WriteExpired,
    /// The source and the target are in different namespaces.
    CrossMount,
    /// The root of a namespace cannot be removed, renamed or replaced.
    MountRoot,
    /// The target of a rename is inside its source.
    IntoItself,
    /// The file is still being written.
    Incomplete,
    /// The file is not the generation that the caller expected.
    ConditionFailed,
    /// The generation being read has been replaced or removed.
    Stale,
    /// The extended attribute does not exist.
    NoAttribute,
    /// A name, the path, its key in the under store or the target of a link exceeds its limit.
    NameTooLong,
    /// A file or an attribute exceeds its limit.
    TooLarge,
    /// The session has expired or was closed. Its locks are released, and its fenced drafts cannot be committed.
    SessionEnded,
    /// The masters have no sessions: they run an older release, or the cluster's feature level is too low.
    Unsupported,
    /// Any other cause; see [`FileError::kind`].
    Other,
}

impl FileError {
    /// Returns the cause.
    pub fn reason(&self) -> Reason {
        self.reason
    }

    /// Returns the error category, which tells the caller whether to retry.
    pub fn kind(&self) -> ErrorKind {
        self.error.kind()
    }

    pub(crate) fn new(reason: Reason, error: Error) -> FileError {
        FileError { reason, error: Box::new(error) }
    }

    pub(super) fn with_reason(self, reason: Reason) -> FileError {
        FileError { reason, ..self }
    }

    /// Fails if a response carries a failure.
    pub(crate) fn check(verb: &'static str, subject: &str, failure: Option<Failure>) -> super::Result<()> {
        let Some(failure) = failure else { return Ok(()) };
        let error = Error::refused(verb, subject, &tonic::Status::new(failure.code.into(), &failure.message));
        let reason = match failure.reason() {
            failure::Reason::Other => Reason::of_error(&error),
            failure::Reason::NotOwner => Reason::NotOwner,
            failure::Reason::ReadOnly => Reason::ReadOnly,
            failure::Reason::NotEmpty => Reason::NotEmpty,
            failure::Reason::IsDirectory => Reason::IsDirectory,
            failure::Reason::NotDirectory => Reason::NotDirectory,
            failure::Reason::IsSymlink => Reason::IsSymlink,
            failure::Reason::Reserved => Reason::Reserved,
            failure::Reason::WriteExpired => Reason::WriteExpired,
            failure::Reason::CrossMount => Reason::CrossMount,
            failure::Reason::MountRoot => Reason::MountRoot,
            failure::Reason::IntoItself => Reason::IntoItself,
            failure::Reason::Incomplete => Reason::Incomplete,
            failure::Reason::ConditionFailed => Reason::ConditionFailed,
            failure::Reason::NoAttribute => Reason::NoAttribute,
            failure::Reason::NameTooLong => Reason::NameTooLong,
            failure::Reason::TooLarge => Reason::TooLarge,
            failure::Reason::SessionEnded => Reason::SessionEnded,
        };
        Err(FileError::new(reason, error))
    }
}

impl Reason {
    fn of_error(error: &Error) -> Reason {
        match error.kind() {
            ErrorKind::NotFound => Reason::NotFound,
            ErrorKind::AlreadyExists => Reason::AlreadyExists,
            ErrorKind::Denied => Reason::Denied,
            ErrorKind::Full => Reason::NoSpace,
            ErrorKind::Busy => Reason::Busy,
            kind => super::relayed::reason(kind, &error.to_string()).unwrap_or(Reason::Other),
        }
    }
}

impl From<Error> for FileError {
    fn from(error: Error) -> FileError {
        let reason = match &error {
            Error::IsDirectory { .. } => Reason::IsDirectory,
            Error::Incomplete { .. } => Reason::Incomplete,
            Error::Path(PathError::NameTooLong { .. } | PathError::TooLong { .. } | PathError::TooDeep { .. }) => {
                Reason::NameTooLong
            }
            Error::Store { source, .. } if source.is_changed() || source.is_not_found() => Reason::Stale,
            error if error.is_stale() => Reason::Stale,
            error => Reason::of_error(error),
        };
        FileError::new(reason, error)
    }
}

impl From<PathError> for FileError {
    fn from(error: PathError) -> FileError {
        Error::Path(error).into()
    }
}

impl fmt::Display for FileError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.error, f)
    }
}

impl std::error::Error for FileError {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        std::error::Error::source(&*self.error)
    }
}
