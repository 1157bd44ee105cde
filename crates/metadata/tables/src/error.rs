//! The error of this crate.

use std::fmt::Display;
use types::ErrorKind;

pub type Result<T> = std::result::Result<T, Error>;

#[derive(thiserror::Error, Clone, PartialEq, Eq, Debug)]
#[error("{message}")]
pub struct Error {
    kind: ErrorKind,
    message: String,
}

impl Error {
    pub fn new(kind: ErrorKind, message: impl Display) -> Error {
        Error { kind, message: message.to_string() }
    }

    pub fn kind(&self) -> ErrorKind {
        self.kind
    }

    pub(crate) fn invalid(message: impl Display) -> Error {
        Error::new(ErrorKind::Invalid, message)
    }

    /// Returns a failure of a catalog or of a table's metadata. It is never transient, because a client would then
    /// look for another master.
    pub(crate) fn failed(message: impl Display) -> Error {
        Error::new(ErrorKind::Precondition, message)
    }

    pub(crate) fn unsupported(layout: impl Display) -> Error {
        Error::failed(format!("{layout} is not supported; load the table's files with `goosefs fs distributedLoad`"))
    }

    pub(crate) fn context(self, context: impl Display) -> Error {
        Error::new(self.kind, format!("{context}: {self}"))
    }
}
