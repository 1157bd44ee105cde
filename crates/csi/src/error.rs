//! Errors of the driver. The kubelet shows their messages in the pod's events.

use std::io;
use std::path::{Path, PathBuf};
use tonic::{Code, Status};

#[derive(thiserror::Error, Debug)]
pub enum Error {
    #[error("{0}")]
    Invalid(String),
    #[error("{0} is mounted with another path, user, kind of credential or options; recreate the pod to change them")]
    Conflict(PathBuf),
    #[error("another call for {0} is in progress")]
    InProgress(PathBuf),
    #[error("this node already has {0} GooseFS volumes; raise csi.maxVolumesPerNode")]
    TooMany(u16),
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

impl From<Error> for Status {
    fn from(error: Error) -> Status {
        let code = match error {
            Error::Invalid(_) => Code::InvalidArgument,
            Error::Conflict(_) => Code::AlreadyExists,
            Error::InProgress(_) => Code::Aborted,
            Error::TooMany(_) => Code::ResourceExhausted,
            Error::NoDaemon => Code::Unavailable,
            Error::Mount(_) => Code::FailedPrecondition,
            Error::System { .. } => Code::Internal,
        };
        Status::new(code, error.to_string())
    }
}
