//! Disk IO on the host's file systems.

use super::{BlockFile, BlockIo, DirectoryLock, Found, Space};
use rustix::fs::{FlockOperation, flock};
use rustix::io::ReadWriteFlags;
use std::fs::{self, File, OpenOptions};
use std::io::{self, IoSliceMut};
use std::ops::Range;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

/// Files and directories of this machine.
#[derive(Default)]
pub struct RealIo;

struct RealFile {
    /// To read and write if it is new; else to read, and whoever needs it first has it: we, or those it is lent to.
    opened: Arc<File>,
    is_ours: OnceLock<bool>,
    /// To read and write: `opened`, if that is for it, or the same file opened anew.
    writable: OnceLock<Arc<File>>,
    is_in_memory: OnceLock<bool>,
    /// The file system does not know reads that never wait.
    blocks_always: AtomicBool,
    /// Some of it was read from the disk: more may be on its way, which the system reads ahead.
    was_read: AtomicBool,
}

impl RealFile {
    fn new(opened: File, is_new: bool) -> RealFile {
        let opened = Arc::new(opened);
        RealFile {
            is_ours: if is_new { OnceLock::from(true) } else { OnceLock::new() },
            writable: if is_new { OnceLock::from(opened.clone()) } else { OnceLock::new() },
            opened,
            is_in_memory: OnceLock::new(),
            blocks_always: AtomicBool::new(false),
            was_read: AtomicBool::new(false),
        }
    }

    /// Nobody else has this: who has a file can change how everybody reads by it.
    fn to_read(&self) -> io::Result<&Arc<File>> {
        if *self.is_ours.get_or_init(|| true) { Ok(&self.opened) } else { self.to_write() }
    }

    fn to_write(&self) -> io::Result<&Arc<File>> {
        if let Some(writable) = self.writable.get() {
            return Ok(writable);
        }
        let writable = OpenOptions::new().read(true).write(true).open(self.by_number())?;
        Ok(self.writable.get_or_init(|| Arc::new(writable)))
    }

    /// Where it can be opened anew, also when it has no name any more.
    fn by_number(&self) -> String {
        format!("/proc/self/fd/{}", self.opened.as_raw_fd())
    }
}

/// The number of the call, which libc does not name yet; the same on every architecture Rust has.
const CACHESTAT: libc::c_long = 451;

/// Whether the page cache has all of a range, as Linux says from 6.5 on. Some of it may still be on its way from the disk.
fn has_pages(file: &File, range: &Range<u64>) -> bool {
    #[repr(C)]
    struct Asked {
        offset: u64,
        bytes: u64,
    }
    /// Numbers of pages.
    #[derive(Default)]
    #[repr(C)]
    struct Told {
        cached: u64,
        _dirty: u64,
        _written_back: u64,
        _evicted: u64,
        _recently_evicted: u64,
    }
    let (asked, mut told) = (Asked { offset: range.start, bytes: range.end - range.start }, Told::default());
    let page = u64::try_from(rustix::param::page_size()).expect("64 bits");
    // SAFETY: both are as the call wants them, and it writes to the second only.
    let result = unsafe { libc::syscall(CACHESTAT, file.as_raw_fd(), &raw const asked, &raw mut told, 0) };
    result == 0 && told.cached == range.end.div_ceil(page) - range.start / page
}

impl BlockIo for RealIo {
    fn make_dir(&self, path: &Path) -> io::Result<()> {
        fs::create_dir_all(path)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<Found>> {
        let mut found = Vec::new();
        for entry in fs::read_dir(dir)? {
            let entry = entry?;
            let Ok(name) = entry.file_name().into_string() else { continue };
            let about = entry.metadata()?;
            found.push(Found { name, length: about.len(), is_dir: about.is_dir() });
        }
        Ok(found)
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

    fn space(&self, dir: &Path) -> io::Result<Space> {
        let about = rustix::fs::statvfs(dir)?;
        let bytes = |blocks: u64| blocks.saturating_mul(about.f_frsize);
        Ok(Space {
            total_bytes: bytes(about.f_blocks),
            free_bytes: bytes(about.f_bavail),
            total_files: about.f_files,
            free_files: about.f_favail,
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

    fn read_at(&self, into: &mut [u8], offset: u64) -> io::Result<()> {
        // Before it begins: others may ask for the same pages while they come.
        self.was_read.store(true, Ordering::Relaxed);
        self.to_read()?.read_exact_at(into, offset)
    }

    fn read_now(&self, into: &mut [u8], offset: u64) -> io::Result<usize> {
        if self.blocks_always.load(Ordering::Relaxed) {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        let how = if self.is_in_memory() { ReadWriteFlags::empty() } else { ReadWriteFlags::NOWAIT };
        match rustix::io::preadv2(self.to_read()?, &mut [IoSliceMut::new(into)], offset, how) {
            Ok(0) => Err(io::ErrorKind::UnexpectedEof.into()),
            Ok(read) => Ok(read),
            Err(rustix::io::Errno::OPNOTSUPP | rustix::io::Errno::NOSYS | rustix::io::Errno::INVAL) => {
                self.blocks_always.store(true, Ordering::Relaxed);
                Err(io::ErrorKind::WouldBlock.into())
            }
            Err(error) => Err(error.into()),
        }
    }

    fn to_send(&self, range: &Range<u64>) -> Option<Arc<File>> {
        // Of pages that are on their way the last one comes last: when it can be read, so can all.
        let has_come = || !self.was_read.load(Ordering::Relaxed) || self.read_now(&mut [0], range.end - 1).is_ok();
        let file = self.to_read().ok()?;
        let is_here = self.is_in_memory() || has_pages(file, range) && has_come();
        is_here.then(|| file.clone())
    }

    fn write_at(&self, from: &[u8], offset: u64) -> io::Result<()> {
        self.to_write()?.write_all_at(from, offset)
    }

    fn start_writeback(&self, range: Range<u64>) {
        let (offset, bytes) = (range.start.cast_signed(), (range.end - range.start).cast_signed());
        // SAFETY: the call takes no pointer, and the descriptor is open.
        unsafe { libc::sync_file_range(self.opened.as_raw_fd(), offset, bytes, libc::SYNC_FILE_RANGE_WRITE) };
    }

    fn sync(&self) -> io::Result<()> {
        // By what it was written: there errors are told.
        rustix::fs::fdatasync(self.writable.get().unwrap_or(&self.opened)).map_err(io::Error::from)
    }

    /// Nobody can write by it. All borrowers may have the same one.
    fn lend(&self) -> io::Result<OwnedFd> {
        if *self.is_ours.get_or_init(|| false) {
            return File::open(self.by_number()).map(OwnedFd::from);
        }
        self.opened.try_clone().map(OwnedFd::from)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustix::fs::Advice;
    use tier::PIECE_BYTES;

    #[test]
    fn a_block_that_is_lent_is_read_and_written_here_and_only_read_there() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("block");
        let new = RealIo.create(&path).expect("made");
        new.write_at(b"abc", 0).expect("room");
        let borrowed = |file: &dyn BlockFile| {
            let lent = File::from(file.lend().expect("lent"));
            lent.write_all_at(b"!", 0).expect_err("it is not theirs");
            let mut bytes = [0; 3];
            lent.read_exact_at(&mut bytes, 0).expect("there");
            bytes
        };
        assert_eq!(borrowed(new.as_ref()), *b"abc");
        for is_read_first in [true, false] {
            let file = RealIo.open(&path).expect("there");
            let read = || {
                let mut bytes = [0; 3];
                file.read_at(&mut bytes, 0).expect("there");
                bytes
            };
            file.write_at(b"abc", 0).expect("room");
            assert!(!is_read_first || read() == *b"abc");
            assert_eq!(borrowed(file.as_ref()), *b"abc");
            std::fs::rename(&path, dir.path().join("elsewhere")).expect("moved");
            file.write_at(b"abd", 0).and_then(|()| file.sync()).expect("room");
            assert_eq!((read(), borrowed(file.as_ref())), (*b"abd", *b"abd"));
            std::fs::rename(dir.path().join("elsewhere"), &path).expect("moved back");
        }
        assert_eq!(RealIo.read(&path, 3).expect("short"), b"abd");
        RealIo.read(&path, 2).expect_err("it is longer");
        for bytes in [4095_usize, 4096, 3 * 4096 + 1] {
            let content: Vec<u8> = (0..bytes).map(|n| n.to_le_bytes()[0]).collect();
            std::fs::write(&path, &content).expect("room");
            assert_eq!(RealIo.read(&path, 3 * 4097).expect("short"), content);
        }
    }

    #[test]
    fn what_the_page_cache_does_not_have_is_not_sent_from_its_file() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("block");
        let file = RealIo.create(&path).expect("made");
        let bytes = 3 * PIECE_BYTES + 5;
        let content: Vec<u8> = (0..bytes).map(|n| n.to_le_bytes()[0]).collect();
        file.write_at(&content, 0).expect("room");
        let all = 0..bytes;
        // Older kernels than 6.5 do not say.
        let knows = file.to_send(&all).is_some();
        file.sync().expect("a healthy disk");
        let own = File::open(&path).expect("it is there");
        if rpc::is_in_memory(&own) {
            return testkit::skip("the temporary directory is in memory; set TMPDIR to a directory on a disk");
        }
        rustix::fs::fadvise(&own, 0, None, Advice::DontNeed).expect("a hint");
        assert!(file.to_send(&all).is_none(), "it is on the disk only");
        file.read_at(&mut vec![0; content.len()], 0).expect("it can be read");
        assert_eq!(file.to_send(&all).is_some(), knows, "it came back");
    }
}
