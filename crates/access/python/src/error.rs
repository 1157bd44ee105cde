//! Maps errors to Python exceptions.

use client::files::{FileError, Reason};
use pyo3::exceptions::{PyOSError, PyValueError};
use pyo3::prelude::*;
use types::ErrorKind;

/// Returns the subclass of `OSError` that Python chooses for the error's errno.
pub fn exception(py: Python<'_>, error: &FileError) -> PyErr {
    os_error(py, errno(error), error.to_string())
}

/// Converts a failure to start a session. `storage_options` take the place of `-D` flags.
pub fn settings_exception(py: Python<'_>, error: &settings::Error) -> PyErr {
    let message = error.to_string().replace("(-D)", "(storage options)");
    match error {
        settings::Error::Unreadable { source, .. } => os_error(py, source.raw_os_error().unwrap_or(libc::EIO), message),
        settings::Error::Kerberos(_) => os_error(py, libc::ECONNABORTED, message),
        _ => PyValueError::new_err(message),
    }
}

fn os_error(py: Python<'_>, errno: i32, message: String) -> PyErr {
    // Compiled callers such as pyarrow would see a lazily created error as a plain `OSError`.
    match py.get_type::<PyOSError>().call1((errno, message)) {
        Ok(value) => PyErr::from_value(value),
        Err(failure) => failure,
    }
}

fn errno(error: &FileError) -> i32 {
    match error.reason() {
        _ if error.is_login_refused() => libc::EACCES,
        Reason::NotFound => libc::ENOENT,
        Reason::AlreadyExists => libc::EEXIST,
        Reason::Denied | Reason::StoreDenied => libc::EACCES,
        Reason::NotOwner | Reason::Reserved => libc::EPERM,
        Reason::ReadOnly => libc::EROFS,
        Reason::NotEmpty => libc::ENOTEMPTY,
        Reason::IsDirectory => libc::EISDIR,
        Reason::NotDirectory => libc::ENOTDIR,
        Reason::IsSymlink => libc::ELOOP,
        Reason::CrossMount => libc::EXDEV,
        Reason::MountRoot | Reason::Incomplete | Reason::Busy => libc::EBUSY,
        Reason::ConditionFailed | Reason::Stale | Reason::WriteExpired => libc::ESTALE,
        Reason::NameTooLong => libc::ENAMETOOLONG,
        Reason::TooLarge => libc::EFBIG,
        Reason::NoSpace => libc::ENOSPC,
        Reason::QuotaExceeded => libc::EDQUOT,
        Reason::IntoItself => libc::EINVAL,
        _ => match error.kind() {
            ErrorKind::Invalid => libc::EINVAL,
            ErrorKind::Unavailable => libc::ECONNABORTED,
            ErrorKind::Timeout => libc::ETIMEDOUT,
            _ => libc::EIO,
        },
    }
}
