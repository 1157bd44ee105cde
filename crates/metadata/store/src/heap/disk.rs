//! File storage for a [`super::HeapStore`].

use crate::error::{check_dir, from_io, in_use};
use meta::StoreError;
use std::fs::{self, File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};

/// A flat directory of small files that are read and written whole.
pub trait HeapDisk: Send + Sync {
    /// Returns the directory's path, for error messages.
    fn place(&self) -> &Path;

    /// Returns the names of all completely written files, in no particular order.
    fn list(&self) -> io::Result<Vec<String>>;

    /// Returns a file's content. Errors: `NotFound` if it does not exist.
    fn read(&self, name: &str) -> io::Result<Vec<u8>>;

    /// Atomically creates or replaces a file with the concatenation of `parts`. The file is durable when this returns.
    /// An earlier crash leaves either the old or the new content.
    fn replace(&self, name: &str, parts: &[&[u8]]) -> io::Result<()>;

    /// Removes a file. The removal may not survive a crash.
    fn remove(&self, name: &str) -> io::Result<()>;

    /// Atomically and durably creates another directory `dir` that contains exactly `files`. Errors: `AlreadyExists` if
    /// the path exists.
    fn create_dir(&self, dir: &Path, files: &[(&str, &[u8])]) -> io::Result<()>;
}

/// A real directory, which stays locked until this value is dropped.
pub struct DirDisk {
    dir: PathBuf,
    _lock: File,
}

/// Name of the lock file that marks the directory as in use.
const LOCK: &str = "LOCK";

impl DirDisk {
    /// Opens and locks `dir`. Errors: `NotFound` if it does not exist, `Busy` if another process holds the lock.
    pub fn open(dir: &Path) -> Result<DirDisk, StoreError> {
        check_dir(dir)?;
        let lock = File::options().create(true).truncate(false).write(true).open(dir.join(LOCK));
        let context = format!("cannot lock the metadata database at {}", dir.display());
        let lock = lock.map_err(|error| from_io(&context, &error))?;
        match lock.try_lock() {
            Ok(()) => Ok(DirDisk { dir: dir.to_owned(), _lock: lock }),
            Err(TryLockError::WouldBlock) => Err(in_use(dir)),
            Err(TryLockError::Error(error)) => Err(from_io(&context, &error)),
        }
    }

    /// Like [`DirDisk::open`], but first creates `dir` if it is missing. Used for formatting.
    pub fn create(dir: &Path) -> Result<DirDisk, StoreError> {
        let context = format!("cannot create the metadata database at {}", dir.display());
        fs::create_dir_all(dir).map_err(|error| from_io(&context, &error))?;
        DirDisk::open(dir)
    }
}

impl HeapDisk for DirDisk {
    fn place(&self) -> &Path {
        &self.dir
    }
    fn list(&self) -> io::Result<Vec<String>> {
        let names = fs::read_dir(&self.dir)?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()));
        names.filter(|name| !matches!(name, Ok(name) if name == LOCK || name == crate::LOST_FOUND || durable::is_partial(name))).collect()
    }
    fn read(&self, name: &str) -> io::Result<Vec<u8>> {
        fs::read(self.dir.join(name))
    }
    fn replace(&self, name: &str, parts: &[&[u8]]) -> io::Result<()> {
        durable::write(&self.dir.join(name), parts)
    }
    fn remove(&self, name: &str) -> io::Result<()> {
        fs::remove_file(self.dir.join(name))
    }
    fn create_dir(&self, dir: &Path, files: &[(&str, &[u8])]) -> io::Result<()> {
        if dir.exists() {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        let staging = durable::partial(dir);
        durable::remove_dir(&staging)?;
        fs::create_dir(&staging)?;
        for (name, bytes) in files {
            durable::write(&staging.join(name), &[bytes])?;
        }
        durable::rename(&staging, dir)
    }
}
