//! Errors of the shared journal, and their remedies.

use std::io;
use std::path::PathBuf;
use types::{ErrorKind, LogIndex, Term};
use ufs::UfsError;

#[derive(thiserror::Error, Debug)]
pub enum Error {
    /// The outcome of a write is unknown. Repeating the call is safe.
    #[error(transparent)]
    Store(#[from] UfsError),
    #[error("the journal store {uri} did not respond within {seconds} s")]
    Timeout { uri: String, seconds: u64 },
    #[error(
        "{uri} holds no shared journal; mount it, or correct the location (goosefs.master.journal.folder, or --from in \
         a migration). Only a new cluster needs `goosefs formatMaster`"
    )]
    NotFormatted { uri: String },
    #[error("{uri} cannot fence a former leader: {why}")]
    CannotFence { uri: String, why: String },
    #[error("another master took over the shared journal in {term}")]
    Fenced { term: Term },
    #[error(
        "the shared journal {uri} was sealed by a migration to Raft; run `goosefs migrateJournal` on this master and \
         start it with the Raft settings"
    )]
    Sealed { uri: String },
    #[error("this master is at {applied}, but the shared journal was truncated up to {boundary}")]
    Truncated { applied: LogIndex, boundary: LogIndex },
    #[error("{uri}/{name} has format version {found}, but this release supports up to {known}; use a newer release")]
    Newer { uri: String, name: String, found: u32, known: u32 },
    #[error("{uri}/{name} {why}; put the original object back, or restore the cluster from a backup")]
    Damaged { uri: String, name: String, why: String },
    #[error("{uri}/{name} may not be durable; check the disk")]
    NotDurable { uri: String, name: String, source: Box<UfsError> },
    #[error("cannot {verb} {}: {source}; {}", path.display(), types::remedy(source))]
    Io { verb: &'static str, path: PathBuf, source: io::Error },
}

impl Error {
    pub(crate) fn damaged(uri: &str, name: &str, why: impl Into<String>) -> Error {
        Error::Damaged { uri: uri.to_owned(), name: name.to_owned(), why: why.into() }
    }

    pub fn kind(&self) -> ErrorKind {
        match self {
            Error::Store(error) => error.kind(),
            Error::Timeout { .. } => ErrorKind::Timeout,
            Error::NotFormatted { .. } => ErrorKind::NotFound,
            Error::Fenced { .. } | Error::Truncated { .. } | Error::NotDurable { .. } => ErrorKind::Unavailable,
            Error::CannotFence { .. } | Error::Sealed { .. } | Error::Newer { .. } | Error::Io { .. } => {
                ErrorKind::Precondition
            }
            Error::Damaged { .. } => ErrorKind::Corrupt,
        }
    }

    /// Returns whether the store is unreachable, unmounted or refusing requests, so that the call may succeed later.
    pub fn is_outage(&self) -> bool {
        matches!(self, Error::Store(_) | Error::Timeout { .. } | Error::NotFormatted { .. })
    }
}
