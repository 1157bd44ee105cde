//! Transport, authentication and key file errors.

use crate::status::kind_of;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use types::ErrorKind;

/// An underlying error from a library.
pub type Cause = Box<dyn std::error::Error + Send + Sync>;

/// An error from listening, connecting, authenticating, calling a server, or accessing a key or channel file.
#[derive(thiserror::Error, Debug)]
pub enum Error {
    #[error("{address:?} is not an address to listen on; write host:port, such as 0.0.0.0:9200")]
    BadListenAddress { address: String, source: io::Error },
    #[error("cannot listen on {address}: the port is in use; stop the process that has it, or set another port")]
    PortInUse { address: SocketAddr },
    #[error(
        "cannot listen on {address}: no permission; ports below 1024 need the capability to bind them, \
         use a higher port or grant it"
    )]
    NoPermission { address: SocketAddr },
    #[error("cannot listen on {address}: no interface of this host has the address; use one of its own or 0.0.0.0")]
    NotOurAddress { address: SocketAddr },
    #[error("cannot listen on {address}")]
    Listen { address: SocketAddr, source: io::Error },
    #[error("cannot start thread {name} of the RPC server")]
    StartThread { name: String, source: io::Error },

    #[error("{address:?} is not an address to connect to; write host:port, such as 10.0.0.7:9200")]
    BadAddress { address: String, source: Cause },
    #[error("cannot connect to {address}; check the address and that the server is running")]
    Connect { address: String, source: Cause },
    #[error("cannot authenticate as {user:?} at {address}")]
    Handshake { address: String, user: String, source: Box<tonic::Status> },
    #[error(
        "{address} closed the handshake without a response; it is stopping, or this is not the RPC port of a GooseFS \
         server (9200 for a master by default)"
    )]
    HandshakeEnded { address: String },
    #[error("{user:?} is not a valid user name: {why}")]
    BadUser { user: String, why: &'static str },
    #[error("the limit of {MAX} connected servers is reached; close unused connections", MAX = crate::MAX_ADDRESSES)]
    TooManyAddresses,
    #[error("{what} exceeded its deadline; the outcome is unknown")]
    Timeout { what: String },
    /// An error status returned by a call.
    #[error("{}", .0.message())]
    Answer(Box<tonic::Status>),

    #[error("the {what} {path} does not exist; {hint}")]
    KeyMissing { what: &'static str, path: PathBuf, hint: &'static str, source: io::Error },
    #[error("the {what} {path} already exists; keep it, or move it away to create a new one")]
    KeyExists { what: &'static str, path: PathBuf, source: io::Error },
    #[error("other users can access the {what} {path} (mode {mode:o}); make it private: chmod 600 {path}")]
    KeyNotPrivate { what: &'static str, path: PathBuf, mode: u32 },
    #[error("{path} is not a valid {what}: {why}; copy the file again from a master")]
    KeyDamaged { what: &'static str, path: PathBuf, why: String },
    #[error("cannot {verb} the {what} {path}")]
    KeyIo { verb: &'static str, what: &'static str, path: PathBuf, source: io::Error },
    #[error("cannot decrypt {context}: it was sealed with another key or for another purpose, or it is damaged")]
    Unsealable { context: String },
    #[error("{0} does not hold this cluster's key: its proof is wrong; give both sides the same key file")]
    BadProof(&'static str),
    #[error("{what} is {bytes} bytes long, but must be {expected}")]
    BadProofLength { what: &'static str, bytes: usize, expected: usize },

    #[error("{path} is not a channel file of this release; move it away, and clients will authenticate again")]
    ChannelFileForeign { path: PathBuf },
    #[error("cannot {verb} the channel file {path}")]
    ChannelFile { verb: &'static str, path: PathBuf, source: io::Error },
}

impl Error {
    /// Returns the error's category, which tells the caller how to react.
    pub fn kind(&self) -> ErrorKind {
        match self {
            Error::BadListenAddress { .. }
            | Error::NotOurAddress { .. }
            | Error::BadAddress { .. }
            | Error::BadUser { .. }
            | Error::BadProofLength { .. } => ErrorKind::Invalid,
            Error::PortInUse { .. } | Error::KeyExists { .. } => ErrorKind::AlreadyExists,
            Error::NoPermission { .. } | Error::KeyNotPrivate { .. } | Error::BadProof(_) => ErrorKind::Denied,
            Error::Listen { source, .. }
            | Error::StartThread { source, .. }
            | Error::KeyIo { source, .. }
            | Error::ChannelFile { source, .. } => kind_of_io(source),
            Error::Connect { .. } | Error::HandshakeEnded { .. } => ErrorKind::Unavailable,
            Error::Handshake { source, .. } | Error::Answer(source) => kind_of(source),
            Error::TooManyAddresses => ErrorKind::Busy,
            Error::Timeout { .. } => ErrorKind::Timeout,
            Error::KeyMissing { .. } => ErrorKind::NotFound,
            Error::KeyDamaged { .. } | Error::Unsealable { .. } | Error::ChannelFileForeign { .. } => {
                ErrorKind::Corrupt
            }
        }
    }
}

fn kind_of_io(source: &io::Error) -> ErrorKind {
    match source.kind() {
        io::ErrorKind::NotFound => ErrorKind::NotFound,
        io::ErrorKind::PermissionDenied => ErrorKind::Denied,
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => ErrorKind::Full,
        _ => ErrorKind::Internal,
    }
}

impl From<tonic::Status> for Error {
    fn from(status: tonic::Status) -> Error {
        Error::Answer(Box::new(status))
    }
}
