//! Errors with a reason that a gateway can map to an errno, an S3 code or a Java exception.

use crate::Error;
use crate::error::ACT_AS;
use proto::admin::Failure;
use std::fmt;
use types::{ErrorKind, PathError, Reason};

/// A failed [`super::Files`] operation.
#[derive(Debug)]
pub struct FileError {
    reason: Reason,
    error: Box<Error>,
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

    /// Returns whether the masters refused the client's credential, or its request to act for another user.
    pub fn is_login_refused(&self) -> bool {
        self.kind() == ErrorKind::Unauthenticated || matches!(*self.error, Error::Refused { verb: ACT_AS, .. })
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
        let status = tonic::Status::new(failure.code.into(), failure.message);
        let reason = Reason::from_wire(failure.reason)
            .unwrap_or_else(|| Reason::from_refusal_message(rpc::kind_of(&status), status.message()));
        let error = Error::refused(verb, subject, &rpc::with_reason(status, reason));
        Err(FileError::new(reason_or_kind(reason, error.kind()), error))
    }
}

/// Replaces `Other` with the reason that `kind` implies, if any.
fn reason_or_kind(reason: Reason, kind: ErrorKind) -> Reason {
    match (reason, kind) {
        (Reason::Other, ErrorKind::NotFound) => Reason::NotFound,
        (Reason::Other, ErrorKind::AlreadyExists) => Reason::AlreadyExists,
        (Reason::Other, ErrorKind::Denied) => Reason::Denied,
        (Reason::Other, ErrorKind::Full) => Reason::NoSpace,
        (Reason::Other, ErrorKind::Busy) => Reason::Busy,
        _ => reason,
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
            error => match (error.reason(), error.kind()) {
                // Released programs expect these refinements only from the calls whose responses carry a failure.
                (Reason::NotOwner | Reason::ReadOnly, ErrorKind::Denied) => Reason::Denied,
                (reason, kind) => reason_or_kind(reason, kind),
            },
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

#[cfg(test)]
mod tests {
    use super::*;
    use tonic::Code;

    const ABSENT: u8 = 0;
    const UNKNOWN: u8 = 200;

    #[test]
    fn phrases_count_only_when_no_reason_arrives() {
        let message = "the store is full: no";
        for (code, number, expected) in [
            (Code::FailedPrecondition, ABSENT, Reason::NoSpace),
            (Code::FailedPrecondition, Reason::Other.to_wire(), Reason::Other),
            (Code::FailedPrecondition, Reason::StoreDenied.to_wire(), Reason::StoreDenied),
            (Code::FailedPrecondition, UNKNOWN, Reason::Other),
            (Code::NotFound, UNKNOWN, Reason::NotFound),
        ] {
            let failure = Failure { code: code.into(), reason: number.into(), message: message.into() };
            let from_response = FileError::check("write", "/f", Some(failure)).expect_err("a failure");
            let from_status = Error::refused("write", "/f", &rpc::received_status(code, number.into(), message));
            for error in [from_response, from_status.into()] {
                assert_eq!(error.reason(), expected, "{code:?} {number}");
                assert_eq!(error.to_string(), "cannot write /f: the store is full: no");
            }
        }
    }

    #[test]
    fn a_name_does_not_make_a_missing_file_stale() {
        let status = tonic::Status::not_found("/it was removed or rewritten");
        assert!(Error::refused("read", "/f", &status).is_stale());
        assert!(!Error::refused("read", "/f", &rpc::with_reason(status, Reason::Other)).is_stale());
    }
}
