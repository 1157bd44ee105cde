//! The [`Disk`] implementation for the operating system's file systems.

use super::{Disk, DiskFile};
use rustix::fs::{FallocateFlags, FlockOperation, OFlags, fallocate, flock};
use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// Only the owner can access journal files.
const FILE_MODE: u32 = 0o600;

/// The operating system's file systems.
#[derive(Clone, Copy, Debug, Default)]
pub struct RealDisk;

/// A file with one buffered descriptor and, if the file system supports it, one `O_DIRECT` descriptor.
pub struct RealFile {
    buffered: File,
    direct: Option<File>,
    /// Set once a direct write is rejected, for example because the device's blocks are larger than a sector.
    direct_io_rejected: AtomicBool,
}

impl RealFile {
    /// Opens a file read-only, so the caller does not need write permission.
    pub(crate) fn open_read_only(path: &Path) -> io::Result<RealFile> {
        Ok(RealFile { buffered: File::open(path)?, direct: None, direct_io_rejected: AtomicBool::new(false) })
    }

    fn new(buffered: File, path: &Path) -> io::Result<RealFile> {
        let flags = i32::try_from(OFlags::DIRECT.bits()).map_err(io::Error::other)?;
        let direct = match OpenOptions::new().write(true).custom_flags(flags).open(path) {
            Ok(file) => Some(file),
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => None,
            Err(error) => return Err(error),
        };
        Ok(RealFile { buffered, direct, direct_io_rejected: AtomicBool::new(false) })
    }
}

impl Disk for RealDisk {
    type File = RealFile;
    type Lock = File;

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        let mut names = fs::read_dir(dir)?
            .map(|entry| entry.map(|entry| entry.file_name().to_string_lossy().into_owned()))
            .collect::<io::Result<Vec<_>>>()?;
        names.sort();
        Ok(names)
    }

    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        fs::create_dir_all(dir)
    }

    fn open(&self, path: &Path) -> io::Result<RealFile> {
        RealFile::new(OpenOptions::new().read(true).write(true).open(path)?, path)
    }

    fn create(&self, path: &Path) -> io::Result<RealFile> {
        let file = OpenOptions::new().read(true).write(true).create_new(true).mode(FILE_MODE).open(path)?;
        RealFile::new(file, path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        File::open(dir)?.sync_all()
    }

    fn lock(&self, path: &Path) -> io::Result<File> {
        let file = OpenOptions::new().read(true).write(true).create(true).truncate(false).mode(FILE_MODE).open(path)?;
        flock(&file, FlockOperation::NonBlockingLockExclusive)?;
        Ok(file)
    }
}

impl DiskFile for RealFile {
    fn len_bytes(&self) -> io::Result<u64> {
        Ok(self.buffered.metadata()?.len())
    }

    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<()> {
        self.buffered.read_exact_at(buf, offset)
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.buffered.write_all_at(bytes, offset)
    }

    /// Uses direct IO, which avoids the copy into the page cache and the search for dirty pages.
    fn write_through(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        if let Some(direct) = &self.direct
            && !self.direct_io_rejected.load(Relaxed)
        {
            match direct.write_all_at(bytes, offset) {
                // The buffered write below repeats any part that was already written.
                Err(error) if error.kind() == io::ErrorKind::InvalidInput => {
                    self.direct_io_rejected.store(true, Relaxed)
                }
                result => return result,
            }
        }
        self.write_at(bytes, offset)
    }

    fn allocate(&self, bytes: u64) -> io::Result<()> {
        match fallocate(&self.buffered, FallocateFlags::empty(), 0, bytes) {
            // The file system cannot reserve space, so only extend the file.
            Err(rustix::io::Errno::OPNOTSUPP) if self.len_bytes()? < bytes => self.buffered.set_len(bytes),
            Err(rustix::io::Errno::OPNOTSUPP) => Ok(()),
            result => Ok(result?),
        }
    }

    fn sync(&self) -> io::Result<()> {
        self.buffered.sync_data()
    }
}
