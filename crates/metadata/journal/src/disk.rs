//! The disk interface of the journal: a directory of files that are written in place.
//!
//! Implemented by [`RealDisk`] and by `SimDisk`, which injects crashes, torn sectors, full disks and IO errors. Both
//! pass `conformance`. Implementations must not buffer, retry or hide errors.

#[cfg(any(test, feature = "test-support"))]
pub mod conformance;
mod real;
#[cfg(any(test, feature = "test-support"))]
mod sim;

pub use real::{RealDisk, RealFile};
#[cfg(any(test, feature = "test-support"))]
pub use sim::{DiskOp, SimDisk};

use std::io;
use std::path::Path;

#[doc(hidden)]
pub use crate::compat::disk_names::*;

/// The unit of atomic writes: after a crash, a sector is either old or new. Current disks guarantee at least this size,
/// so the assumption is conservative.
pub const SECTOR_BYTES: u64 = 512;
/// [`SECTOR_BYTES`] as a `usize`.
pub(crate) const SECTOR: usize = 512;

/// A file system. A file's content is durable once [`DiskFile::sync`] returns. A create, rename or remove is durable
/// once [`Disk::sync_dir`] returns for its directory. Every error is final: callers must not retry a failed sync.
pub trait Disk: Clone + Send + Sync + 'static {
    type File: DiskFile;
    /// A guard that is held while a directory is in use. It is released on drop or when the process exits.
    type Lock: Send;

    /// Returns the sorted names of the files in `dir`. Errors: `NotFound` if the directory does not exist.
    fn list(&self, dir: &Path) -> io::Result<Vec<String>>;
    /// Creates `dir` and its missing parents. Succeeds if it already exists.
    fn create_dir(&self, dir: &Path) -> io::Result<()>;
    /// Opens an existing file for reading and writing.
    fn open(&self, path: &Path) -> io::Result<Self::File>;
    /// Creates an empty file. Errors: `AlreadyExists`.
    fn create(&self, path: &Path) -> io::Result<Self::File>;
    /// Renames a file within its directory. `to` must not exist. Open handles stay valid.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    fn remove(&self, path: &Path) -> io::Result<()>;
    /// Makes all earlier creates, renames and removes in `dir` durable.
    fn sync_dir(&self, dir: &Path) -> io::Result<()>;
    /// Takes an exclusive lock on the file `path`, creating it if necessary. Errors: `WouldBlock` if it is already
    /// locked.
    fn lock(&self, path: &Path) -> io::Result<Self::Lock>;
}

/// An open file. Every call takes an explicit byte offset, so a writer and many readers can share one handle.
pub trait DiskFile: Send + Sync + 'static {
    /// Returns the current length in bytes.
    fn len_bytes(&self) -> io::Result<u64>;
    /// Fills `buf` with the bytes at `offset`. Errors: `UnexpectedEof` if the file is too short.
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<()>;
    /// Writes all of `bytes` at `offset`. Until the next sync, a crash may preserve any subset of the written sectors.
    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()>;
    /// Like [`DiskFile::write_at`], but may bypass the page cache. Intended for whole sectors that are synced
    /// immediately, preferably from an [`AlignedBuffer`].
    fn write_through(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.write_at(bytes, offset)
    }
    /// Reserves disk space and extends the file to at least `bytes`. The added range reads as zeros.
    fn allocate(&self, bytes: u64) -> io::Result<()>;
    /// Makes all earlier writes to this file durable.
    fn sync(&self) -> io::Result<()>;
}

/// A page-aligned buffer for direct IO.
#[derive(Default)]
pub struct AlignedBuffer {
    bytes: Vec<u8>,
    start: usize,
}

impl AlignedBuffer {
    /// An upper bound on the memory alignment that devices require, in bytes.
    const ALIGNMENT: usize = 4096;

    /// Clears the buffer, calls `encode` to append the new content, and returns that content. If `encode` appends more
    /// than `capacity` bytes, the content is complete but may be unaligned.
    pub fn fill(&mut self, capacity: usize, encode: impl FnOnce(&mut Vec<u8>)) -> &[u8] {
        self.bytes.clear();
        self.bytes.reserve(capacity + AlignedBuffer::ALIGNMENT);
        self.start = self.bytes.as_ptr().align_offset(AlignedBuffer::ALIGNMENT).min(AlignedBuffer::ALIGNMENT);
        self.bytes.resize(self.start, 0);
        encode(&mut self.bytes);
        &self.bytes[self.start..]
    }
}
