//! Errors of the driver. Kubernetes shows their messages in the events of the pod or the claim.

use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use tonic::{Code, Status};

#[derive(thiserror::Error, Debug)]
pub enum Error {
    #[error("{0}")]
    Invalid(String),
    #[error("only volumeMode Filesystem is supported")]
    BlockMode,
    #[error("{0}")]
    NotFound(String),
    #[error("{0} is mounted with another path, user, kind of credential or readOnly; recreate the pod to change them")]
    Conflict(PathBuf),
    #[error("another call for {0} is in progress")]
    InProgress(PathBuf),
    #[error("this node already has {0} GooseFS volumes; raise csi.maxVolumesPerNode")]
    TooMany(u16),
    #[error("this pod already has {0} inline GooseFS volumes; raise csi.maxVolumesPerNode")]
    TooManyInline(u16),
    #[error("the usage of {0} is not known yet; its daemon is still counting, or waits for the masters")]
    NoUsage(PathBuf),
    #[error("cannot serve health checks on {address}: {source}")]
    Health { address: SocketAddr, source: io::Error },
    #[error(transparent)]
    Cluster(Box<client::Error>),
    #[error(transparent)]
    Acl(Box<client::files::FileError>),
    #[error("no daemon has accepted the volume; check the masters and this node's csi-mounts pod")]
    NoDaemon,
    /// The kernel or the daemon has refused.
    #[error(transparent)]
    Mount(Box<dyn std::error::Error + Send + Sync>),
    #[error("cannot {verb} {path}: {source}")]
    System { verb: &'static str, path: PathBuf, source: io::Error },
}

impl Error {
    pub(crate) fn system(verb: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Error + use<> {
        let path = path.to_owned();
        move |source| Error::System { verb, path, source }
    }
}

impl From<client::Error> for Error {
    fn from(error: client::Error) -> Error {
        Error::Cluster(Box::new(error))
    }
}

impl From<Error> for Status {
    fn from(error: Error) -> Status {
        let code = match &error {
            Error::Cluster(source) => return rpc::status(source.kind(), source.to_string()),
            Error::Acl(source) => return rpc::status(source.kind(), source.to_string()),
            Error::NotFound(_) => Code::NotFound,
            Error::Invalid(_) => Code::InvalidArgument,
            Error::Conflict(_) => Code::AlreadyExists,
            Error::InProgress(_) => Code::Aborted,
            Error::TooMany(_) | Error::TooManyInline(_) => Code::ResourceExhausted,
            Error::NoDaemon | Error::NoUsage(_) => Code::Unavailable,
            Error::Mount(_) | Error::BlockMode => Code::FailedPrecondition,
            Error::System { .. } | Error::Health { .. } => Code::Internal,
        };
        Status::new(code, error.to_string())
    }
}
