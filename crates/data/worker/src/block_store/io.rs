//! The block store's disk interface.
//!
//! Calls block, so they run on blocking threads. The exception is a simulated disk; see [`BlockIo::pace`]. Errors are
//! the operating system's; their kind distinguishes a full disk from a failing one.

#[cfg(any(test, feature = "test-support"))]
pub mod memory;
pub mod real;

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// An entry of a directory listing.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct ListedEntry {
    /// Listings omit names that are not UTF-8, which the worker never creates.
    pub name: String,
    pub length: u64,
    pub is_dir: bool,
}

/// The capacity and free space of a file system.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FileSystemSpace {
    pub total_bytes: u64,
    pub free_bytes: u64,
    /// Total number of inodes, or 0 if there is no fixed limit.
    pub total_files: u64,
    pub free_files: u64,
}

impl FileSystemSpace {
    /// Returns whether fewer than 5% of the inodes are free. Each block that is not packed uses two.
    pub fn is_short_of_files(&self) -> bool {
        self.free_files < self.total_files / 20
    }
}

/// Exclusive ownership of a storage directory, released on drop.
pub type DirectoryLock = Box<dyn Send + Sync>;

/// The file system operations that the block store needs.
pub trait BlockIo: Send + Sync + 'static {
    /// Creates a directory and its parents. Succeeds if it exists.
    fn make_dir(&self, path: &Path) -> io::Result<()>;
    /// Closes a directory to other accounts, if it exists and the file system has any.
    fn make_private(&self, _dir: &Path) {}
    /// Lists a directory, in no particular order.
    fn list(&self, dir: &Path) -> io::Result<Vec<ListedEntry>>;
    /// Creates an empty file. Fails with `AlreadyExists` if it exists.
    fn create(&self, path: &Path) -> io::Result<Arc<dyn BlockFile>>;
    /// Opens an existing file for reading and writing.
    fn open(&self, path: &Path) -> io::Result<Arc<dyn BlockFile>>;
    /// Reads a whole small file. Fails with `InvalidData` if it is longer than `limit` bytes.
    fn read(&self, path: &Path, limit: u64) -> io::Result<Vec<u8>>;
    /// Renames a file, replacing `to`. The change is durable only after [`BlockIo::sync_dir`].
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    /// Deletes a file. Succeeds if it does not exist.
    fn remove(&self, path: &Path) -> io::Result<()>;
    /// Makes the names in `dir` durable.
    fn sync_dir(&self, dir: &Path) -> io::Result<()>;
    fn space(&self, dir: &Path) -> io::Result<FileSystemSpace>;
    /// Takes an exclusive lock. Fails with `WouldBlock` if another process holds it.
    fn lock(&self, path: &Path) -> io::Result<DirectoryLock>;
    /// Returns the simulated duration of each disk operation for a disk that never blocks, or `None` if calls block.
    fn pace(&self) -> Option<Duration> {
        None
    }
}

/// Sleeps for one operation of a simulated disk. See [`BlockIo::pace`].
pub async fn simulate_delay(delay: Duration) {
    tokio::time::sleep(delay).await;
}

/// An open file. Offsets are explicit, so that one handle can be used concurrently.
pub trait BlockFile: Send + Sync {
    /// Fills all of `buffer`, or fails with `UnexpectedEof`.
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()>;
    /// Reads as much as is available without waiting for the disk, or fails with `WouldBlock` if that is nothing. Never
    /// blocks.
    fn read_now(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize>;
    /// Returns whether the file is on a memory file system, so that no operation waits for a disk.
    fn is_in_memory(&self) -> bool {
        false
    }
    /// Returns the underlying file if `range` is known to be sendable from it without waiting for the disk. Never
    /// blocks.
    fn to_send(&self, _range: &Range<u64>) -> Option<Arc<File>> {
        None
    }
    /// Returns the offset of this file's first byte within the one from [`BlockFile::to_send`].
    fn start_offset(&self) -> u64 {
        0
    }
    /// Writes all of `data`.
    fn write_at(&self, data: &[u8], offset: u64) -> io::Result<()>;
    /// Starts writing `range` to the disk, so that a later [`BlockFile::sync`] has less to wait for. That call reports
    /// any error.
    fn start_writeback(&self, _range: Range<u64>) {}
    /// Makes the content and length durable.
    fn sync(&self) -> io::Result<()>;
    /// Returns a read-only descriptor for another process's short-circuit reads, or fails with `Unsupported` if the
    /// disk has no descriptors. Never blocks.
    fn lend(&self) -> io::Result<OwnedFd> {
        Err(io::ErrorKind::Unsupported.into())
    }
}
