//! Hooks through which the caller of an upload bounds its memory and tracks it across a crash.

mod records;

use crate::key::Key;
use async_trait::async_trait;
pub use records::{CleanupSchedule, UploadRecord, UploadRecorder};
use std::fs::File;
use std::path::Path;
use std::{fmt, io};

/// A share of a memory budget, released on drop.
pub type Reservation = Box<dyn Send + Sync>;

/// Provides space for bytes that a writer has accepted and the store has not yet acknowledged.
///
/// The half-filled parts of open writers may hold all memory, so a part that gets none spills to the disk. It waits only
/// if the disk cannot spare the space either.
pub trait UploadBuffers: Send + Sync {
    /// Reserves `bytes` (at most 1 MiB) if they are available now.
    fn try_reserve(&self, bytes: u64) -> Option<Reservation>;

    /// Creates an empty, unlinked file that is open for reading and writing. May block.
    fn spill_file(&self) -> io::Result<File>;

    /// Returns the directory of the spill files, for messages.
    fn spill_dir(&self) -> &Path;

    /// Returns whether a spill file can grow by `bytes` without using the reserve of its disk. May block.
    fn can_spare(&self, _file: &File, _bytes: u64) -> bool {
        true
    }

    /// Notes that a complete part is on its way to the store, until the result is dropped.
    fn begin_sending(&self) -> Reservation {
        Box::new(())
    }

    /// Returns whether a part that has got no space may use the disk's reserve, because waiting would free nothing.
    fn try_use_reserve(&self) -> bool {
        true
    }

    /// Like [`UploadBuffers::spill_file`], for a part that would only widen its upload. The file's first `bytes` must be
    /// allocated, so that a disk that fills cannot fail the upload. Returns `None` if the part should wait. May block.
    fn overflow_file(&self, _bytes: u64) -> Option<SpillFile> {
        None
    }
}

/// A file that buffers a part, with the reservation that ends when it is closed.
#[non_exhaustive]
pub struct SpillFile {
    pub file: File,
    pub reservation: Reservation,
}

impl SpillFile {
    pub fn new(file: File, reservation: Reservation) -> SpillFile {
        SpillFile { file, reservation }
    }
}

/// Records multipart uploads, so that [`crate::UnderStore::abort_upload`] can remove them after a crash.
#[async_trait]
pub trait UploadLog: Send + Sync {
    /// Called before the first part is sent. An error aborts the upload.
    async fn begun(&self, key: &Key, id: &str) -> io::Result<()>;

    /// Called once the upload is completed or aborted, which may be after the writer was dropped.
    async fn ended(&self, key: &Key, id: &str);
}

impl fmt::Debug for dyn UploadBuffers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("UploadBuffers")
    }
}

impl fmt::Debug for dyn UploadLog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("UploadLog")
    }
}
