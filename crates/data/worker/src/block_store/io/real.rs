//! Disk IO on the host's file systems.

use super::{BlockFile, BlockIo, DirectoryLock, FileSystemSpace, ListedEntry};
use rustix::fs::{Advice, FlockOperation, fadvise, flock};
use rustix::io::ReadWriteFlags;
use std::fs::{self, File, OpenOptions};
use std::io::{self, IoSliceMut};
use std::ops::Range;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

/// A read of this size that waits for the disk belongs to a scan, for which the kernel's read-ahead is doubled.
const SCAN_BYTES: usize = 512 * 1024;

/// Accesses the host's file systems.
#[derive(Default)]
pub struct RealIo;

struct RealFile {
    /// Read-write if the file is new, and read-only otherwise. A read-only descriptor goes to its first user: this
    /// worker or short-circuit clients.
    opened: Arc<File>,
    /// Whether `opened` is reserved for this worker, as opposed to shared with clients.
    is_private: OnceLock<bool>,
    /// A read-write descriptor: `opened` if it is one, and otherwise the file reopened.
    writable: OnceLock<Arc<File>>,
    is_in_memory: OnceLock<bool>,
    /// Whether the file system does not support non-blocking reads.
    lacks_nowait: AtomicBool,
    /// Whether the file was read from disk, so that the kernel's read-ahead may still be loading pages.
    was_read: AtomicBool,
}

impl RealFile {
    fn new(opened: File, is_new: bool) -> RealFile {
        let opened = Arc::new(opened);
        RealFile {
            is_private: if is_new { OnceLock::from(true) } else { OnceLock::new() },
            writable: if is_new { OnceLock::from(opened.clone()) } else { OnceLock::new() },
            opened,
            is_in_memory: OnceLock::new(),
            lacks_nowait: AtomicBool::new(false),
            was_read: AtomicBool::new(false),
        }
    }

    /// Returns a descriptor that is not shared with clients, which could change its flags and so affect the worker's
    /// reads.
    fn for_reading(&self) -> io::Result<&Arc<File>> {
        if *self.is_private.get_or_init(|| true) { Ok(&self.opened) } else { self.for_writing() }
    }

    fn for_writing(&self) -> io::Result<&Arc<File>> {
        if let Some(writable) = self.writable.get() {
            return Ok(writable);
        }
        let writable = OpenOptions::new().read(true).write(true).open(self.proc_path())?;
        Ok(self.writable.get_or_init(|| Arc::new(writable)))
    }

    /// Returns a path that reopens the file, even after it was renamed or deleted.
    fn proc_path(&self) -> String {
        format!("/proc/self/fd/{}", self.opened.as_raw_fd())
    }
}

/// The number of the `cachestat` system call, which `libc` does not define yet. It is the same on all of Rust's
/// architectures.
const CACHESTAT: libc::c_long = 451;

/// Returns whether all of `range` is in the page cache. Needs Linux 6.5 or later. Some of the pages may still be
/// loading.
fn has_pages(file: &File, range: &Range<u64>) -> bool {
    #[repr(C)]
    struct CachestatRange {
        offset: u64,
        bytes: u64,
    }
    /// Page counts.
    #[derive(Default)]
    #[repr(C)]
    struct Cachestat {
        cached: u64,
        _dirty: u64,
        _written_back: u64,
        _evicted: u64,
        _recently_evicted: u64,
    }
    let (query, mut stats) =
        (CachestatRange { offset: range.start, bytes: range.end - range.start }, Cachestat::default());
    let page = u64::try_from(rustix::param::page_size()).expect("usize fits in u64");
    // SAFETY: both structs have the layout that the call expects, and it writes only to the second.
    let result = unsafe { libc::syscall(CACHESTAT, file.as_raw_fd(), &raw const query, &raw mut stats, 0) };
    result == 0 && stats.cached == range.end.div_ceil(page) - range.start / page
}

impl BlockIo for RealIo {
    fn make_dir(&self, path: &Path) -> io::Result<()> {
        fs::create_dir_all(path)
    }

    fn make_private(&self, dir: &Path) {
        durable::make_private(dir);
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<ListedEntry>> {
        let mut entries = Vec::new();
        for entry in fs::read_dir(dir)? {
            let entry = entry?;
            let Ok(name) = entry.file_name().into_string() else { continue };
            let metadata = match entry.metadata() {
                // Callers take this error to mean that `dir` itself is gone.
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                metadata => metadata?,
            };
            entries.push(ListedEntry { name, length: metadata.len(), is_dir: metadata.is_dir() });
        }
        Ok(entries)
    }

    fn create(&self, path: &Path) -> io::Result<Arc<dyn BlockFile>> {
        let file = OpenOptions::new().read(true).write(true).create_new(true).open(path)?;
        Ok(Arc::new(RealFile::new(file, true)))
    }

    fn open(&self, path: &Path) -> io::Result<Arc<dyn BlockFile>> {
        Ok(Arc::new(RealFile::new(File::open(path)?, false)))
    }

    fn read(&self, path: &Path, limit: u64) -> io::Result<Vec<u8>> {
        let file = File::open(path)?;
        let length = file.metadata()?.len();
        if length > limit {
            return Err(io::Error::new(io::ErrorKind::InvalidData, format!("it is longer than {limit} bytes")));
        }
        let mut bytes = vec![0; usize::try_from(length).map_err(io::Error::other)?];
        file.read_exact_at(&mut bytes, 0)?;
        Ok(bytes)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        match fs::remove_file(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            other => other,
        }
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        File::open(dir)?.sync_all()
    }

    fn space(&self, dir: &Path) -> io::Result<FileSystemSpace> {
        let stats = rustix::fs::statvfs(dir)?;
        let bytes = |blocks: u64| blocks.saturating_mul(stats.f_frsize);
        Ok(FileSystemSpace {
            total_bytes: bytes(stats.f_blocks),
            free_bytes: bytes(stats.f_bavail),
            total_files: stats.f_files,
            free_files: stats.f_favail,
        })
    }

    fn lock(&self, path: &Path) -> io::Result<DirectoryLock> {
        let file = OpenOptions::new().read(true).write(true).create(true).truncate(false).open(path)?;
        flock(&file, FlockOperation::NonBlockingLockExclusive)?;
        Ok(Box::new(file))
    }
}

impl BlockFile for RealFile {
    fn is_in_memory(&self) -> bool {
        *self.is_in_memory.get_or_init(|| rpc::is_in_memory(&self.opened))
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        // Set before the read, because other threads may check these pages while they load.
        self.was_read.store(true, Ordering::Relaxed);
        let file = self.for_reading()?;
        if buffer.len() >= SCAN_BYTES {
            let _ = fadvise(file, 0, None, Advice::Sequential);
        }
        file.read_exact_at(buffer, offset)
    }

    fn read_now(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        if self.lacks_nowait.load(Ordering::Relaxed) {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        let flags = if self.is_in_memory() { ReadWriteFlags::empty() } else { ReadWriteFlags::NOWAIT };
        match rustix::io::preadv2(self.for_reading()?, &mut [IoSliceMut::new(buffer)], offset, flags) {
            Ok(0) => Err(io::ErrorKind::UnexpectedEof.into()),
            Ok(read) => Ok(read),
            Err(rustix::io::Errno::OPNOTSUPP | rustix::io::Errno::NOSYS | rustix::io::Errno::INVAL) => {
                self.lacks_nowait.store(true, Ordering::Relaxed);
                Err(io::ErrorKind::WouldBlock.into())
            }
            Err(error) => Err(error.into()),
        }
    }

    fn to_send(&self, range: &Range<u64>) -> Option<Arc<File>> {
        // Pages load in order, so all of them are ready once the last one is readable.
        let is_loaded = || !self.was_read.load(Ordering::Relaxed) || self.read_now(&mut [0], range.end - 1).is_ok();
        let file = self.for_reading().ok()?;
        let is_ready = self.is_in_memory() || has_pages(file, range) && is_loaded();
        is_ready.then(|| file.clone())
    }

    fn write_at(&self, data: &[u8], offset: u64) -> io::Result<()> {
        self.for_writing()?.write_all_at(data, offset)
    }

    fn start_writeback(&self, range: Range<u64>) {
        let (offset, bytes) = (range.start.cast_signed(), (range.end - range.start).cast_signed());
        // SAFETY: the call takes no pointer, and the descriptor is open.
        unsafe { libc::sync_file_range(self.opened.as_raw_fd(), offset, bytes, libc::SYNC_FILE_RANGE_WRITE) };
    }

    fn sync(&self) -> io::Result<()> {
        // Sync through the descriptor that was written to, because write errors are reported there.
        rustix::fs::fdatasync(self.writable.get().unwrap_or(&self.opened)).map_err(io::Error::from)
    }

    /// Returns a read-only descriptor. All clients may share the same open file description.
    fn lend(&self) -> io::Result<OwnedFd> {
        if *self.is_private.get_or_init(|| false) {
            return File::open(self.proc_path()).map(OwnedFd::from);
        }
        self.opened.try_clone().map(OwnedFd::from)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tier::PIECE_BYTES;

    #[test]
    fn shared_descriptor_is_read_only_and_sees_later_writes() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("block");
        let new = RealIo.create(&path).expect("create");
        new.write_at(b"abc", 0).expect("write");
        let read_as_client = |file: &dyn BlockFile| {
            let shared = File::from(file.lend().expect("share the descriptor"));
            shared.write_all_at(b"!", 0).expect_err("the descriptor is read-only");
            let mut bytes = [0; 3];
            shared.read_exact_at(&mut bytes, 0).expect("read");
            bytes
        };
        assert_eq!(read_as_client(new.as_ref()), *b"abc");
        for is_read_first in [true, false] {
            let file = RealIo.open(&path).expect("open");
            let read = || {
                let mut bytes = [0; 3];
                file.read_at(&mut bytes, 0).expect("read");
                bytes
            };
            file.write_at(b"abc", 0).expect("write");
            assert!(!is_read_first || read() == *b"abc");
            assert_eq!(read_as_client(file.as_ref()), *b"abc");
            std::fs::rename(&path, dir.path().join("elsewhere")).expect("moved");
            file.write_at(b"abd", 0).and_then(|()| file.sync()).expect("write and sync");
            assert_eq!((read(), read_as_client(file.as_ref())), (*b"abd", *b"abd"));
            std::fs::rename(dir.path().join("elsewhere"), &path).expect("moved back");
        }
        assert_eq!(RealIo.read(&path, 3).expect("within the limit"), b"abd");
        RealIo.read(&path, 2).expect_err("the file exceeds the limit");
        for bytes in [4095_usize, 4096, 3 * 4096 + 1] {
            let content: Vec<u8> = (0..bytes).map(|n| n.to_le_bytes()[0]).collect();
            std::fs::write(&path, &content).expect("write");
            assert_eq!(RealIo.read(&path, 3 * 4097).expect("within the limit"), content);
        }
    }

    #[test]
    fn data_outside_the_page_cache_is_not_sent_from_the_file() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("block");
        let file = RealIo.create(&path).expect("create");
        let bytes = 3 * PIECE_BYTES + 5;
        let content: Vec<u8> = (0..bytes).map(|n| n.to_le_bytes()[0]).collect();
        file.write_at(&content, 0).expect("write");
        let all = 0..bytes;
        // Kernels before 6.5 cannot report the page cache's contents.
        let has_cachestat = file.to_send(&all).is_some();
        file.sync().expect("a healthy disk");
        let raw = File::open(&path).expect("open");
        if rpc::is_in_memory(&raw) {
            return testkit::skip("the temporary directory is in memory; set TMPDIR to a directory on a disk");
        }
        fadvise(&raw, 0, None, Advice::DontNeed).expect("fadvise");
        assert!(file.to_send(&all).is_none(), "the data is only on disk");
        file.read_at(&mut vec![0; content.len()], 0).expect("read");
        assert_eq!(file.to_send(&all).is_some(), has_cachestat, "the data is in the page cache again");
    }
}
