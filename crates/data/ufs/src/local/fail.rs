//! Converts operating system errors to under-store errors.

use crate::error::Failure;
use std::io::{self, ErrorKind};

/// Returns the operating system's message without the trailing error number.
pub(super) fn message_of(error: &io::Error) -> String {
    let text = error.to_string();
    match text.find(" (os error") {
        Some(index) => text[..index].to_owned(),
        None => text,
    }
}

pub(super) fn failure_of(error: &io::Error) -> Failure {
    let message = message_of(error);
    match error.kind() {
        ErrorKind::NotFound => Failure::NotFound,
        ErrorKind::AlreadyExists => Failure::AlreadyExists,
        ErrorKind::IsADirectory => Failure::IsDirectory,
        ErrorKind::NotADirectory => Failure::NotDirectory,
        ErrorKind::DirectoryNotEmpty => Failure::NotEmpty,
        ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem => Failure::Refused { words: message },
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded | ErrorKind::FileTooLarge => Failure::Full { words: message },
        ErrorKind::InvalidFilename | ErrorKind::InvalidInput => Failure::BadRequest { words: message },
        ErrorKind::CrossesDevices => Failure::Unsupported {
            words: "the target is on a different file system than the store's root; mount it as a separate namespace"
                .into(),
        },
        ErrorKind::ResourceBusy | ErrorKind::WouldBlock => Failure::Busy { words: message },
        // EIO, ESTALE, too many open files and similar errors are caused by the device or host, not by the request.
        _ => Failure::Unreachable { words: message },
    }
}
