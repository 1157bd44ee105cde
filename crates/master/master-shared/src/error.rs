//! The master's errors and their kinds.

use meta::{Reject, StoreError};
use types::{ErrorKind, Reason};

/// A failed request. The message is written for the caller.
#[derive(thiserror::Error, Clone, Debug)]
pub enum Error {
    #[error(transparent)]
    Rejected(#[from] Reject),
    #[error(transparent)]
    Database(#[from] StoreError),
    /// An under-store failure. The message names the request and includes the store's own error text.
    #[error("{message}")]
    UnderStore { kind: ErrorKind, reason: Reason, message: String },
    #[error("this master is not the leader; try another master")]
    NotLeader,
    #[error("this master is starting: {0}; try again shortly")]
    Starting(&'static str),
    #[error("this master is overloaded: its queue of {0} requests is full; try again")]
    Overloaded(usize),
    #[error("this master is overloaded: the request was queued for {0:?} and was not started; try again")]
    Late(std::time::Duration),
    #[error(
        "metastore compaction is falling behind, so this master serves only reads for now; try again, and if it \
         persists check Master.RocksLevel0Files and the disk of goosefs.master.metastore.dir"
    )]
    Behind,
    #[error("the request timed out after {0:?} and its outcome is unknown; retry with the same operation id")]
    Timeout(std::time::Duration),
    #[error("this master is stopping; try another master")]
    Stopping,
    #[error("a parent directory was just renamed in the under store; try again")]
    Moved,
    /// The native client keeps waiting. Up to 0.3.0, it recognises the first two words.
    #[error("In progress: the under store is still working on the operation; repeat the call to wait for its outcome")]
    InProgress,
    #[error("{0}")]
    Invalid(String),
    #[error("{0}")]
    Unauthenticated(String),
    #[error("{0}")]
    Refused(String),
    #[error("{0}")]
    NotFound(String),
    /// The generation that a worker reads no longer exists. Clients up to 0.3.0 recognise the wording.
    #[error("{0} was removed or rewritten")]
    Replaced(String),
    /// The feature is unavailable until every master of the group supports it.
    #[error("{0}")]
    NotYet(String),
    /// The master cannot start. The message gives the cause, the location and the remedy.
    #[error("{0}")]
    Start(String),
}

impl Error {
    /// Returns whether the error concerns this master's condition rather than the request. In that case, a client
    /// should retry all items of a batch.
    pub fn is_master_failure(&self) -> bool {
        match self {
            Error::Database(_)
            | Error::NotLeader
            | Error::Starting(_)
            | Error::Overloaded(_)
            | Error::Late(_)
            | Error::Behind
            | Error::Timeout(_)
            | Error::Stopping
            | Error::InProgress
            | Error::NotYet(_)
            | Error::Start(_) => true,
            Error::Rejected(_)
            | Error::UnderStore { .. }
            | Error::Moved
            | Error::Invalid(_)
            | Error::Unauthenticated(_)
            | Error::Refused(_)
            | Error::Replaced(_)
            | Error::NotFound(_) => false,
        }
    }

    /// Returns whether the error is final, so that the client does not retry.
    pub fn is_final(&self) -> bool {
        !self.kind().is_transient() && !self.is_master_failure()
    }

    /// Returns the error for a name that cannot be a key in an under store.
    pub fn invalid_key(reason: Reason, message: String) -> Error {
        if reason == Reason::Reserved { Reject::Reserved(message).into() } else { Error::Invalid(message) }
    }

    /// Returns the reason to report to a client, or `Other` if the kind suffices.
    pub fn reason(&self) -> Reason {
        match self {
            Error::Rejected(reject) => reject.reason(),
            Error::UnderStore { reason, .. } => *reason,
            Error::InProgress => Reason::InProgress,
            Error::Replaced(_) => Reason::Stale,
            Error::Database(_)
            | Error::NotLeader
            | Error::Starting(_)
            | Error::Overloaded(_)
            | Error::Late(_)
            | Error::Behind
            | Error::Timeout(_)
            | Error::Stopping
            | Error::Moved
            | Error::Invalid(_)
            | Error::Unauthenticated(_)
            | Error::Refused(_)
            | Error::NotFound(_)
            | Error::NotYet(_)
            | Error::Start(_) => Reason::Other,
        }
    }

    pub fn kind(&self) -> ErrorKind {
        match self {
            Error::Rejected(reject) => reject.kind(),
            Error::Database(err) => err.kind,
            Error::UnderStore { kind, .. } => *kind,
            Error::NotLeader | Error::Starting(_) | Error::Stopping => ErrorKind::Unavailable,
            Error::Overloaded(_) | Error::Late(_) | Error::Moved | Error::InProgress | Error::Behind => ErrorKind::Busy,
            Error::Timeout(_) => ErrorKind::Timeout,
            Error::Invalid(_) => ErrorKind::Invalid,
            Error::Unauthenticated(_) => ErrorKind::Unauthenticated,
            Error::Refused(_) => ErrorKind::Precondition,
            Error::NotFound(_) | Error::Replaced(_) => ErrorKind::NotFound,
            Error::NotYet(_) => ErrorKind::Unimplemented,
            Error::Start(_) => ErrorKind::Internal,
        }
    }
}

impl From<proto::convert::WireError> for Error {
    fn from(err: proto::convert::WireError) -> Error {
        Error::Invalid(err.to_string())
    }
}

impl From<Error> for tonic::Status {
    fn from(err: Error) -> tonic::Status {
        rpc::with_reason(rpc::status(err.kind(), err.to_string()), err.reason())
    }
}

impl From<sharedlog::Error> for Error {
    fn from(error: sharedlog::Error) -> Error {
        Error::UnderStore { kind: error.kind(), reason: Reason::Other, message: types::sentence(&error) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn master_errors_keep_the_phrases_of_released_clients() {
        for (error, reason) in [
            (Error::InProgress, Reason::InProgress),
            (Error::Replaced("/f".into()), Reason::Stale),
            (Reject::write_expired("/f").into(), Reason::WriteExpired),
        ] {
            assert_eq!(Reason::from_status_message(error.kind(), &error.to_string()), reason);
            assert_eq!(rpc::reason_of(&error.into()), reason);
        }
    }
}
