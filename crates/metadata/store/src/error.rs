//! Converts operating system and RocksDB errors to [`StoreError`]s that name the object, cause and remedy.

use meta::StoreError;
use std::fmt::Display;
use std::io;
use std::path::Path;
use types::ErrorKind;

const ADVICE_FULL: &str = "; free space on that disk";
const ADVICE_DENIED: &str = "; give the user that runs the master read and write permission there";
const ADVICE_DAMAGED: &str = "; restore the database from a backup or a checkpoint";

/// Converts an IO error. `context` names the action and its object, without a full stop. The message appends `source`
/// and a remedy.
pub(crate) fn from_io(context: impl Display, source: &io::Error) -> StoreError {
    let (kind, advice) = match source.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => (ErrorKind::Full, ADVICE_FULL),
        io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem => (ErrorKind::Denied, ADVICE_DENIED),
        io::ErrorKind::NotFound => (ErrorKind::NotFound, ""),
        io::ErrorKind::AlreadyExists => (ErrorKind::AlreadyExists, ""),
        io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof => (ErrorKind::Corrupt, ADVICE_DAMAGED),
        _ => (ErrorKind::Unavailable, ""),
    };
    StoreError { what: format!("{context}: {source}{advice}"), kind }
}

/// Like [`from_io`], for RocksDB errors, which consist of a status and a message.
pub(crate) fn from_rocks(context: impl Display, source: &rocksdb::Error) -> StoreError {
    use rocksdb::ErrorKind as Rocks;
    let message: &str = source.as_ref();
    let (kind, advice) = match source.kind() {
        _ if message.contains("No space left on device") || message.contains("Disk quota exceeded") => {
            (ErrorKind::Full, ADVICE_FULL)
        }
        _ if message.contains("Permission denied") || message.contains("Read-only file system") => {
            (ErrorKind::Denied, ADVICE_DENIED)
        }
        Rocks::Corruption => (ErrorKind::Corrupt, ADVICE_DAMAGED),
        Rocks::IOError
        | Rocks::Busy
        | Rocks::TryAgain
        | Rocks::TimedOut
        | Rocks::Aborted
        | Rocks::Incomplete
        | Rocks::ShutdownInProgress => (ErrorKind::Unavailable, ""),
        Rocks::NotFound
        | Rocks::NotSupported
        | Rocks::InvalidArgument
        | Rocks::MergeInProgress
        | Rocks::Expired
        | Rocks::CompactionTooLarge
        | Rocks::ColumnFamilyDropped
        | Rocks::Unknown => (ErrorKind::Internal, ""),
    };
    StoreError { what: format!("{context}: {message}{advice}"), kind }
}

/// Returns the error for a corrupt database file.
pub(crate) fn corrupt(context: impl Display) -> StoreError {
    StoreError { what: format!("{context}{ADVICE_DAMAGED}"), kind: ErrorKind::Corrupt }
}

/// Returns `NotFound` if the database directory does not exist.
pub(crate) fn check_dir(dir: &Path) -> Result<(), StoreError> {
    if dir.is_dir() {
        return Ok(());
    }
    let message = format!(
        "cannot open the metadata database at {}: there is no such directory; run `goosefs format` or correct \
         goosefs.master.metastore.dir",
        dir.display()
    );
    Err(StoreError { what: message, kind: ErrorKind::NotFound })
}

/// Returns the error for a database directory that another process has locked.
pub(crate) fn in_use(dir: &Path) -> StoreError {
    let message = format!(
        "cannot open the metadata database at {}: another process holds its lock; stop that master, or give this one \
         its own directory",
        dir.display()
    );
    StoreError { what: message, kind: ErrorKind::Busy }
}
