//! Maps errors to Java exceptions.

use client::files::{FileError, Reason};
use std::any::Any;
use types::ErrorKind;

pub type Result<T> = std::result::Result<T, Exception>;

const IO: &str = "java/io/IOException";
const ALREADY_EXISTS: &str = "org/apache/hadoop/fs/FileAlreadyExistsException";
const NOT_EMPTY: &str = "org/apache/hadoop/fs/PathIsNotEmptyDirectoryException";
const UNAVAILABLE: &str = "com/qcloud/cos/goosefs/hadoop/UnavailableException";
const LOGIN_REFUSED: &str = "com/qcloud/cos/goosefs/hadoop/LoginRefusedException";
const INVALID_TOKEN: &str = "org/apache/hadoop/security/token/SecretManager$InvalidToken";
const STALE: &str = "com/qcloud/cos/goosefs/hadoop/VersionMismatchException";

/// An exception to throw when the call returns to Java.
#[derive(thiserror::Error, Clone, Debug)]
#[error("{message}")]
pub struct Exception {
    /// The JNI name of a subclass of `IOException`.
    pub class: &'static str,
    pub message: String,
}

impl Exception {
    pub fn io(message: impl ToString) -> Exception {
        Exception { class: IO, message: message.to_string() }
    }

    pub fn unavailable(message: String) -> Exception {
        Exception { class: UNAVAILABLE, message }
    }

    pub fn stale(message: String) -> Exception {
        Exception { class: STALE, message }
    }

    pub fn not_empty(directory: impl ToString) -> Exception {
        Exception { class: NOT_EMPTY, message: directory.to_string() }
    }

    /// Converts the failure of a request about a delegation token.
    pub fn token(error: client::Error) -> Exception {
        match error.kind() {
            ErrorKind::Precondition => Exception { class: INVALID_TOKEN, message: error.to_string() },
            _ => error.into(),
        }
    }

    pub fn closed() -> Exception {
        Exception::io("the GooseFS stream or file system is closed")
    }

    pub fn interrupted() -> Exception {
        Exception { class: "java/io/InterruptedIOException", message: "interrupted while waiting for GooseFS".into() }
    }

    pub fn panic(payload: &(dyn Any + Send)) -> Exception {
        let text = payload.downcast_ref::<String>().map(String::as_str).or(payload.downcast_ref::<&str>().copied());
        Exception::io(format!("the GooseFS native library panicked: {}; report this bug", text.unwrap_or("no message")))
    }
}

impl From<FileError> for Exception {
    fn from(error: FileError) -> Exception {
        let class = match error.reason() {
            _ if error.is_login_refused() => LOGIN_REFUSED,
            Reason::NotFound => "java/io/FileNotFoundException",
            Reason::AlreadyExists | Reason::IsDirectory | Reason::IsSymlink => ALREADY_EXISTS,
            Reason::NotDirectory => "org/apache/hadoop/fs/ParentNotDirectoryException",
            Reason::NotEmpty => NOT_EMPTY,
            Reason::Denied | Reason::NotOwner | Reason::ReadOnly => "org/apache/hadoop/security/AccessControlException",
            Reason::StoreDenied => "com/qcloud/cos/goosefs/hadoop/StoreDeniedException",
            Reason::NoSpace => "org/apache/hadoop/fs/ClusterStorageCapacityExceededException",
            Reason::QuotaExceeded => "com/qcloud/cos/goosefs/hadoop/QuotaExceededException",
            // Hadoop's InvalidPathException is unchecked, and would bypass every fallback.
            Reason::Reserved
            | Reason::NameTooLong
            | Reason::TooLarge
            | Reason::CrossMount
            | Reason::MountRoot
            | Reason::IntoItself => "org/apache/hadoop/fs/InvalidRequestException",
            Reason::Stale => STALE,
            Reason::Busy => UNAVAILABLE,
            // Only HDFS has classes for these. The cluster has responded, so they must not open the circuit breaker.
            Reason::WriteExpired
            | Reason::Incomplete
            | Reason::ConditionFailed
            | Reason::NoAttribute
            | Reason::SessionEnded
            | Reason::Unsupported => IO,
            _ if matches!(error.kind(), ErrorKind::Unavailable | ErrorKind::Timeout) => UNAVAILABLE,
            _ => IO,
        };
        Exception { class, message: error.to_string() }
    }
}

impl From<client::Error> for Exception {
    fn from(error: client::Error) -> Exception {
        match error {
            client::Error::IsDirectory { .. } => {
                Exception { class: "java/io/FileNotFoundException", message: error.to_string() }
            }
            error => FileError::from(error).into(),
        }
    }
}

impl From<settings::Error> for Exception {
    fn from(error: settings::Error) -> Exception {
        Exception::io(crate::session::name_source(error))
    }
}

impl From<jni::errors::Error> for Exception {
    fn from(error: jni::errors::Error) -> Exception {
        Exception::io(format!("a JNI call failed: {error}"))
    }
}
