//! Errors of mounting and unmounting, and the mapping from client errors to errno values.

use client::files::{FileError, Reason};
use fuser::Errno;
use std::io;
use std::path::PathBuf;
use types::{ErrorKind, GfsPath, remedy};

/// A failure to mount or unmount.
#[derive(thiserror::Error, Debug)]
pub enum Error {
    #[error("mount option {option:?} {problem}")]
    Option { option: String, problem: &'static str },
    #[error("cannot open /dev/fuse: {0}; {remedy}", remedy = device_remedy(.0))]
    Device(io::Error),
    #[error("cannot mount at {path}: {source}; choose an existing directory that you can write to")]
    MountPoint { path: PathBuf, source: io::Error },
    #[error("{0} is a stale mount point, because its daemon has exited; run `goosefs fuse umount {word}`", word = types::shell_word(.0))]
    Stale(PathBuf),
    #[error("{0} is already mounted; run `goosefs fuse umount {word}` or choose another directory", word = types::shell_word(.0))]
    AlreadyMounted(PathBuf),
    #[error("{0} is not a GooseFS mount point; `goosefs fuse stat` lists them")]
    NotMounted(PathBuf),
    #[error("{0} is still in use; stop the programs that use it (`fuser -vm {0}` lists them), or add --force")]
    Busy(PathBuf),
    #[error("cannot mount {0}: it is not a directory; mount its parent")]
    NotDirectory(GfsPath),
    #[error("cannot use {path} as goosefs.fuse.spool.dir: {source}; {}", remedy(.source))]
    Spool { path: PathBuf, source: io::Error },
    #[error("the spool {0} is inside the mount point; set goosefs.fuse.spool.dir to another directory")]
    SpoolInMount(PathBuf),
    #[error("{0} is inside the mount point, where the daemon could not reload it; move it elsewhere")]
    CredentialInMount(PathBuf),
    #[error("cannot serve metrics on port {port}: {source}; give each mount its own goosefs.fuse.web.port")]
    Web { port: u16, source: io::Error },
    #[error("cannot {verb} {path}: fusermount3 is not installed; install the fuse3 package")]
    NoFusermount { verb: &'static str, path: PathBuf },
    #[error("cannot {verb} {path}: {source}")]
    System { verb: &'static str, path: PathBuf, source: io::Error },
    #[error("the daemon could not start")]
    DaemonFailed,
    /// The supervisor of a kept mount has given up, usually with the daemon's own message.
    #[error("{0}")]
    Abandoned(String),
    /// The directory of a kept mount does not exist. Holds the daemon's message.
    #[error("{0}")]
    RootMissing(String),
    #[error("the daemon keeps ending ({0}); see the mount's log")]
    DaemonUnstable(String),
    #[error(
        "cannot restart {0}: its supervisor does not respond or is of an older release; unmount it and mount again"
    )]
    NoSupervisor(PathBuf),
    #[error("the restart of {0} is waiting for a large file to be closed, and will finish by itself")]
    RestartPending(PathBuf),
    #[error(transparent)]
    Cluster(#[from] FileError),
}

impl Error {
    /// Returns the error category.
    pub fn kind(&self) -> ErrorKind {
        match self {
            Error::Option { .. } | Error::MountPoint { .. } | Error::NotDirectory(_) => ErrorKind::Invalid,
            Error::Stale(_) | Error::AlreadyMounted(_) => ErrorKind::AlreadyExists,
            Error::NotMounted(_) | Error::RootMissing(_) => ErrorKind::NotFound,
            Error::Busy(_) | Error::RestartPending(_) => ErrorKind::Busy,
            Error::Device(_)
            | Error::Spool { .. }
            | Error::SpoolInMount(_)
            | Error::Web { .. }
            | Error::NoFusermount { .. }
            | Error::DaemonFailed
            | Error::Abandoned(_)
            | Error::CredentialInMount(_)
            | Error::DaemonUnstable(_)
            | Error::NoSupervisor(_)
            | Error::System { .. } => ErrorKind::Precondition,
            Error::Cluster(source) => source.kind(),
        }
    }

    /// Wraps the failure of an operation that may have run `fusermount3`.
    pub(crate) fn of_fusermount(verb: &'static str, path: PathBuf, source: io::Error) -> Error {
        match source.kind() {
            io::ErrorKind::NotFound => Error::NoFusermount { verb, path },
            _ => Error::System { verb, path, source },
        }
    }
}

fn device_remedy(error: &io::Error) -> &'static str {
    match error.kind() {
        io::ErrorKind::PermissionDenied => {
            "ask an administrator to give it mode 0666 and to allow it in this container"
        }
        _ => "run `modprobe fuse`, or start the container with `--device /dev/fuse --cap-add SYS_ADMIN`",
    }
}

/// The result of a file-system request.
pub(crate) type Result<T> = std::result::Result<T, Errno>;

/// Converts a client error, and logs it if the errno alone does not explain it.
pub(crate) fn errno(error: impl Into<FileError>) -> Errno {
    let error = error.into();
    let errno = match (error.reason(), error.kind()) {
        (Reason::NotFound, _) => Errno::ENOENT,
        (Reason::AlreadyExists, _) => Errno::EEXIST,
        (Reason::Denied | Reason::StoreDenied, _) | (_, ErrorKind::Unauthenticated) => Errno::EACCES,
        (Reason::NotOwner | Reason::Reserved, _) => Errno::EPERM,
        (Reason::ReadOnly, _) => Errno::EROFS,
        (Reason::NotEmpty, _) => Errno::ENOTEMPTY,
        (Reason::IsDirectory, _) => Errno::EISDIR,
        (Reason::NotDirectory, _) => Errno::ENOTDIR,
        (Reason::CrossMount, _) => Errno::EXDEV,
        (Reason::MountRoot | Reason::Incomplete | Reason::Busy, _) => Errno::EBUSY,
        (Reason::ConditionFailed | Reason::Stale | Reason::WriteExpired, _) => Errno::ESTALE,
        (Reason::Unsupported, _) => Errno::ENOLCK,
        (Reason::NoAttribute, _) => Errno::NO_XATTR,
        (Reason::NameTooLong, _) => Errno::ENAMETOOLONG,
        (Reason::IsSymlink, _) => Errno::ELOOP,
        (Reason::TooLarge | Reason::NoSpace, _) => Errno::ENOSPC,
        (Reason::QuotaExceeded, _) => Errno::EDQUOT,
        (Reason::IntoItself, _) | (_, ErrorKind::Invalid) => Errno::EINVAL,
        _ => Errno::EIO,
    };
    if [Errno::EIO, Errno::ENOSPC, Errno::EDQUOT, Errno::ESTALE, Errno::EINVAL].contains(&errno)
        || error.reason() == Reason::StoreDenied
    {
        tracing::warn!("{error}");
    } else {
        tracing::debug!("{error}");
    }
    errno
}

/// Like [`errno`], for a file that the kernel has already looked up: if it is gone, the kernel's inode is stale.
pub(crate) fn inode_errno(error: impl Into<FileError>) -> Errno {
    match errno(error) {
        Errno::ENOENT | Errno::ENOTDIR => Errno::ESTALE,
        other => other,
    }
}

/// Like [`inode_errno`], but also logs a denial, which may come from the under store.
pub(crate) fn upload_errno(error: FileError) -> Errno {
    if error.reason() == Reason::Denied {
        tracing::warn!("{error}");
    }
    inode_errno(error)
}
