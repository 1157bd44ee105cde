//! The relay's error type.

use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use types::ErrorKind;

/// A failure to listen, or to use the secret or the state directory.
#[derive(thiserror::Error, Debug)]
pub enum Error {
    #[error("cannot listen on {address}; choose another --port")]
    Listen { address: SocketAddr, source: io::Error },
    #[error("cannot {verb} {path}")]
    File { verb: &'static str, path: PathBuf, source: io::Error },
    #[error("another relay uses {0}; give each relay its own --dir")]
    DirectoryInUse(PathBuf),
    #[error("cannot use the secret file {path}: {why}")]
    Secret { path: PathBuf, why: String },
    #[error("{0} is not a relay's table of workers; delete it, and restart the relay's clients")]
    DamagedTable(PathBuf),
    #[error(transparent)]
    Channels(#[from] rpc::Error),
}

impl Error {
    /// Returns the error's category, which tells the caller how to react.
    pub fn kind(&self) -> ErrorKind {
        match self {
            Error::Listen { .. } | Error::File { .. } => ErrorKind::Internal,
            Error::DirectoryInUse(_) => ErrorKind::Busy,
            Error::Secret { .. } => ErrorKind::Invalid,
            Error::DamagedTable(_) => ErrorKind::Corrupt,
            Error::Channels(error) => error.kind(),
        }
    }

    pub(crate) fn file(verb: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Error {
        move |source| Error::File { verb, path: path.to_owned(), source }
    }
}

/// Returns the status for a failure of the relay itself, which the client would otherwise attribute to a server.
pub(crate) fn relay_status(kind: ErrorKind, why: impl std::fmt::Display) -> tonic::Status {
    rpc::status(kind, format!("goosefs relay: {why}"))
}
