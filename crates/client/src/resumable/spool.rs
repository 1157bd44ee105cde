//! Local copies of uncommitted data. The files have no names, so nothing is left to clean up.

use crate::units::{length_of, to_usize};
use bytes::Bytes;
use std::fs::{File, Permissions};
use std::io;
use std::ops::Range;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::{FileExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use tokio::task::block_in_place;

/// A spool without a quota may hold this many bytes for each one that stays free on its disk.
const BYTES_PER_FREE_BYTE: u64 = 7;

/// A directory with a limit on the total length of its files' data. Holes count in full.
pub struct Spool {
    directory: PathBuf,
    limit_bytes: u64,
    /// The setting that raises the limit, for error messages.
    limit_key: &'static str,
    /// Whether the free space of the disk is the limit.
    keeps_reserve: bool,
    used_bytes: AtomicU64,
}

/// A range of a file's content, at its own offsets in a sparse file.
pub struct SpoolFile {
    spool: Arc<Spool>,
    file: File,
    range: Range<u64>,
}

impl Spool {
    pub fn new(directory: PathBuf, limit_bytes: u64, limit_key: &'static str) -> Arc<Spool> {
        Arc::new(Spool { directory, limit_bytes, limit_key, keeps_reserve: false, used_bytes: AtomicU64::new(0) })
    }

    /// Returns a spool without a quota. It leaves an eighth of the space that its disk would otherwise have free.
    pub fn up_to_reserve(directory: PathBuf) -> Arc<Spool> {
        let used_bytes = AtomicU64::new(0);
        Arc::new(Spool { directory, limit_bytes: u64::MAX, limit_key: "", keeps_reserve: true, used_bytes })
    }

    /// Opens an unnamed file for its owner alone, creating the directory if it is missing.
    pub fn open_in(directory: &Path) -> io::Result<File> {
        let open = || tempfile::tempfile_in(directory);
        let file = open().or_else(|_| std::fs::create_dir_all(directory).and_then(|()| open()))?;
        // Some file systems have no modes. The file is then still reachable only through its descriptor.
        file.set_permissions(Permissions::from_mode(0o600)).ok();
        Ok(file)
    }

    /// Creates a file for the data from `start` on.
    pub fn create(self: &Arc<Spool>, start: u64) -> io::Result<SpoolFile> {
        let file =
            self.perform(|| Spool::open_in(&self.directory).and_then(|file| file.set_len(start).map(|()| file)))?;
        Ok(SpoolFile { spool: self.clone(), file, range: start..start })
    }

    /// Takes over a file of another process, even if it exceeds the limit.
    pub fn restore(self: &Arc<Spool>, file: File, start: u64) -> io::Result<SpoolFile> {
        let range = start..file.metadata()?.len().max(start);
        self.used_bytes.fetch_add(range.end - range.start, Relaxed);
        Ok(SpoolFile { spool: self.clone(), file, range })
    }

    pub fn used_bytes(&self) -> u64 {
        self.used_bytes.load(Relaxed)
    }

    pub fn has_space_for(&self, bytes: u64) -> bool {
        self.used_bytes().saturating_add(bytes) <= self.limit_bytes
    }

    pub fn is_half_full(&self) -> bool {
        self.used_bytes() >= self.limit_bytes / 2
    }

    pub fn is_nearly_full(&self) -> bool {
        self.used_bytes() >= self.limit_bytes / 8 * 7
    }

    /// Fails if writing `growth` more bytes, which are counted as used already, would cut into the disk's reserve.
    fn check_reserve(&self, file: &File, growth: u64) -> io::Result<()> {
        if !self.keeps_reserve || growth == 0 {
            return Ok(());
        }
        // Some file systems report no size. Only a failed write shows their limit.
        let Some(disk) = rustix::fs::fstatvfs(file).ok().filter(|disk| disk.f_blocks > 0) else { return Ok(()) };
        let free_bytes = disk.f_bavail.saturating_mul(disk.f_frsize);
        if free_bytes.saturating_sub(growth) >= self.used_bytes() / BYTES_PER_FREE_BYTE {
            return Ok(());
        }
        let message = format!("its disk must keep a reserve, and has only {} free", types::size(free_bytes));
        Err(io::Error::new(io::ErrorKind::StorageFull, message))
    }

    /// Runs blocking I/O, and adds the directory and a remedy to its error.
    fn perform<T>(&self, work: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        block_in_place(work).map_err(|error| {
            let directory = self.directory.display();
            let remedy = types::remedy(&error);
            io::Error::new(error.kind(), format!("cannot use the spool in {directory}: {error}; {remedy}"))
        })
    }
}

impl SpoolFile {
    pub fn range(&self) -> Range<u64> {
        self.range.clone()
    }

    pub fn read(&self, range: Range<u64>) -> io::Result<Bytes> {
        let mut data = vec![0; to_usize(range.end - range.start)];
        self.spool.perform(|| self.file.read_exact_at(&mut data, range.start))?;
        Ok(data.into())
    }

    /// Writes `data` at or after the start, extending the file if necessary. A failure leaves the length unchanged.
    pub fn write(&mut self, offset: u64, data: &[u8]) -> io::Result<()> {
        let end = self.range.end.max(offset + length_of(data));
        self.change(self.range.start..end, |file| file.write_all_at(data, offset))
    }

    /// Changes the range that the file holds. Bytes that it gains are zeros. Errors: `StorageFull` above the limit.
    pub fn resize(&mut self, range: Range<u64>) -> io::Result<()> {
        self.change(range.clone(), |file| file.set_len(range.end))
    }

    fn change(&mut self, range: Range<u64>, apply: impl FnOnce(&File) -> io::Result<()>) -> io::Result<()> {
        let Spool { used_bytes, limit_bytes, limit_key, .. } = &*self.spool;
        let old_bytes = self.range.end - self.range.start;
        let new_bytes = range.end - range.start;
        let growth = new_bytes.saturating_sub(old_bytes);
        let grow = |used: u64| used.checked_add(growth).filter(|used| used <= limit_bytes || growth == 0);
        if let Err(used) = used_bytes.try_update(Relaxed, Relaxed, grow) {
            let message =
                format!("the spool is full: it holds {used} bytes and needs {growth} more; raise {limit_key}");
            return Err(io::Error::new(io::ErrorKind::StorageFull, message));
        }
        let checked_apply = || self.spool.check_reserve(&self.file, growth).and_then(|()| apply(&self.file));
        if let Err(error) = self.spool.perform(checked_apply) {
            used_bytes.fetch_sub(growth, Relaxed);
            self.file.set_len(self.range.end)?;
            return Err(error);
        }
        used_bytes.fetch_sub(old_bytes.saturating_sub(new_bytes), Relaxed);
        self.range = range;
        Ok(())
    }
}

impl AsFd for SpoolFile {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.file.as_fd()
    }
}

impl Drop for SpoolFile {
    fn drop(&mut self) {
        self.spool.used_bytes.fetch_sub(self.range.end - self.range.start, Relaxed);
    }
}
