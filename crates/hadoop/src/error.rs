//! Maps errors to Java exceptions.

use client::files::{FileError, Reason};
use std::any::Any;
use types::ErrorKind;

pub type Result<T> = std::result::Result<T, Exception>;

const IO: &str = "java/io/IOException";
const UNAVAILABLE: &str = "com/qcloud/cos/goosefs/hadoop/UnavailableException";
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
            Reason::NotFound => "java/io/FileNotFoundException",
            Reason::AlreadyExists | Reason::IsDirectory => "org/apache/hadoop/fs/FileAlreadyExistsException",
            Reason::NotDirectory => "org/apache/hadoop/fs/ParentNotDirectoryException",
            Reason::NotEmpty => "org/apache/hadoop/fs/PathIsNotEmptyDirectoryException",
            Reason::Denied | Reason::NotOwner | Reason::ReadOnly => "org/apache/hadoop/security/AccessControlException",
            Reason::Stale => STALE,
            _ if matches!(error.kind(), ErrorKind::Unavailable | ErrorKind::Timeout | ErrorKind::Busy) => UNAVAILABLE,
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
