//! The client's error type.

mod tagged_verb;

pub(crate) use tagged_verb::tag;

use crate::cluster::link;
use types::{ErrorKind, PathError, Reason};

/// A failed operation. `Display` gives one sentence that includes the server's message verbatim.
#[derive(thiserror::Error, Debug)]
pub enum Error {
    /// A server rejected the request.
    #[error("cannot {verb} {subject}: {message}")]
    Refused { verb: &'static str, subject: String, kind: ErrorKind, message: String },
    /// A server sent an invalid response.
    #[error("cannot {verb} {subject}: invalid response: {what}")]
    Message { verb: &'static str, subject: String, what: String },
    /// No leader could be reached.
    #[error("no master can be reached at {masters} ({why}); {}", no_master_remedy(.masters, .why))]
    NoMaster { masters: String, why: String },
    /// A worker could not be reached.
    #[error("cannot reach worker {address} to {verb} {subject}: {why}")]
    Worker { verb: &'static str, subject: String, address: String, why: String },
    /// No worker is available.
    #[error("cannot {verb} {subject}: no worker is live; start one, or check goosefs fsadmin report")]
    NoWorker { verb: &'static str, subject: String },
    /// Too few workers have space for the minimum number of replicas.
    #[error(
        "cannot write {path} with ASYNC_THROUGH: {found} reachable workers have enough free space but {needed} are \
         needed; add workers or lower goosefs.user.file.replication.durable.min"
    )]
    TooFewWorkers { path: String, found: usize, needed: usize },
    /// The call timed out and may or may not have taken effect.
    #[error("cannot {verb} {subject} within {seconds} s{}; the outcome is unknown", last_error_suffix(.last))]
    Timeout { verb: &'static str, subject: String, seconds: u64, last: Option<String> },
    /// A path is invalid.
    #[error("{0}")]
    Path(#[from] PathError),
    /// The operation needs a file, but the path is a directory.
    #[error("cannot {verb} {path}: it is a directory")]
    IsDirectory { verb: &'static str, path: String },
    /// The file is still being written.
    #[error("cannot {verb} {path}: it is incomplete; wait until its writer closes it")]
    Incomplete { verb: &'static str, path: String },
    /// A read starts past the end of the file.
    #[error("cannot read {path} at offset {offset}: the file has only {length} bytes")]
    OutOfRange { path: String, offset: u64, length: u64 },
    /// A block ended before its expected length.
    #[error(
        "{path} is damaged: block {block} ended after {got} of {expected} bytes; retry, and check the worker's log if it fails again"
    )]
    Short { path: String, block: String, got: u64, expected: u64 },
    /// A fallback read from the under store failed.
    #[error("cannot read {path} from its under store: {source}")]
    Store { path: String, source: ufs::UfsError },
    /// The writer was used after an error.
    #[error("cannot write {path}: the write was already aborted; create it again")]
    WriterBroken { path: String },
    /// The write type needs an under store, but the path has none.
    #[error("cannot write {path} with {write_type}: the path has no under store; choose a write type that caches")]
    NoStore { path: String, write_type: &'static str },
}

/// The verb of an [`Error::Refused`] for a login on behalf of another user.
pub(crate) const ACT_AS: &str = "act as";

/// The prefix of `masters` in an [`Error::NoMaster`] in ZooKeeper mode.
pub(crate) const IN_ZOOKEEPER: &str = "the addresses in ZooKeeper";

/// A part of `why` in an [`Error::NoMaster`] if masters respond, but none of them leads.
pub(crate) const NO_MAJORITY: &str = "electing a leader needs a majority";

fn no_master_remedy(masters: &str, why: &str) -> &'static str {
    if why.contains(NO_MAJORITY) {
        "check that most masters run, reach each other, and were formatted with the same \
         goosefs.security.secret.key.file; their logs name the cause"
    } else if masters.starts_with(IN_ZOOKEEPER) {
        "check that one is running and that goosefs.zookeeper.address is correct"
    } else {
        "check that one is running and that goosefs.master.rpc.addresses is correct"
    }
}

fn last_error_suffix(error: &Option<String>) -> String {
    error.as_ref().map_or(String::new(), |error| format!(" (last error: {error})"))
}

impl Error {
    /// Returns the error category, which tells the caller whether to retry.
    pub fn kind(&self) -> ErrorKind {
        match self {
            Error::Refused { kind, .. } => *kind,
            Error::Message { .. } => ErrorKind::Internal,
            Error::NoMaster { .. } | Error::Worker { .. } | Error::NoWorker { .. } => ErrorKind::Unavailable,
            Error::TooFewWorkers { .. } => ErrorKind::Full,
            Error::Timeout { .. } => ErrorKind::Timeout,
            Error::Path(_) | Error::OutOfRange { .. } => ErrorKind::Invalid,
            Error::IsDirectory { .. } | Error::Incomplete { .. } | Error::NoStore { .. } => ErrorKind::Precondition,
            Error::Short { .. } => ErrorKind::Corrupt,
            Error::Store { source, .. } => source.kind(),
            Error::WriterBroken { .. } => ErrorKind::Precondition,
        }
    }

    /// Returns the reason that a server or an under store gave, or `Other` if there is no special one.
    /// [`crate::files::FileError::reason`] also covers the kind and the client's own errors.
    pub fn reason(&self) -> Reason {
        match self {
            Error::Refused { verb, kind, message, .. } => {
                tagged_verb::reason(verb).unwrap_or_else(|| Reason::from_status_message(*kind, message))
            }
            Error::Timeout { verb, .. } => tagged_verb::reason(verb).unwrap_or(Reason::Other),
            Error::Store { source, .. } => source.reason(),
            _ => Reason::Other,
        }
    }

    /// Returns whether a read failed because the opened version of the file no longer exists. Opening the
    /// path again finds the current version, if there is one.
    pub fn is_stale(&self) -> bool {
        self.reason() == Reason::Stale
    }

    pub(crate) fn refused(verb: &'static str, subject: impl Into<String>, status: &tonic::Status) -> Error {
        let verb = tag(verb, rpc::reason_of(status));
        Error::Refused { verb, subject: subject.into(), kind: link::kind_of(status), message: describe(status) }
    }

    /// Like [`Error::refused`], but names the worker that rejected the request or did not respond.
    pub(crate) fn refused_by(
        worker: &crate::WorkerStatus,
        verb: &'static str,
        subject: impl Into<String>,
        status: &tonic::Status,
    ) -> Error {
        let address = link::address(&worker.host, worker.port);
        let message = format!("worker {address}: {}", describe(status));
        let verb = tag(verb, rpc::reason_of(status));
        Error::Refused { verb, subject: subject.into(), kind: link::kind_of(status), message }
    }
}

fn describe(status: &tonic::Status) -> String {
    let message = status.message();
    let message = if message.is_empty() { format!("{:?}", status.code()) } else { message.to_owned() };
    // For a broken connection, only the innermost cause explains the failure.
    let causes = std::iter::successors(std::error::Error::source(status), |cause| cause.source());
    let cause = causes.last().map(ToString::to_string).filter(|cause| !message.ends_with(cause));
    cause.map_or_else(|| message.clone(), |cause| format!("{message}: {cause}"))
}
