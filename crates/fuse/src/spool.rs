//! Local copies of files that are being changed. They have no names, so a crash leaves nothing to clean up.

use crate::budget::{length_of, to_usize};
use crate::error::Result;
use bytes::Bytes;
use fuser::Errno;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use tokio::task::block_in_place;

/// A directory with a limit on the total length of its files. Holes count in full.
pub(crate) struct Spool {
    directory: PathBuf,
    limit_bytes: u64,
    used_bytes: AtomicU64,
}

pub(crate) struct SpoolFile {
    spool: Arc<Spool>,
    file: File,
    length: u64,
}

impl Spool {
    pub fn new(directory: PathBuf, limit_bytes: u64) -> Arc<Spool> {
        Arc::new(Spool { directory, limit_bytes, used_bytes: AtomicU64::new(0) })
    }

    /// Creates a file of `length` zeros. Errors: `ENOSPC` above the limit.
    pub fn create(self: &Arc<Spool>, length: u64) -> Result<SpoolFile> {
        let file = block_in_place(|| self.open()).map_err(|error| self.errno(&error))?;
        let mut file = SpoolFile { spool: self.clone(), file, length: 0 };
        file.resize(length)?;
        Ok(file)
    }

    /// Opens an unnamed file, creating the directory if it is missing.
    pub fn open(&self) -> io::Result<File> {
        let open = || tempfile::tempfile_in(&self.directory);
        open().or_else(|_| std::fs::create_dir_all(&self.directory).and_then(|()| open()))
    }

    pub fn used_bytes(&self) -> u64 {
        self.used_bytes.load(Relaxed)
    }

    pub fn is_half_full(&self) -> bool {
        self.used_bytes() >= self.limit_bytes / 2
    }

    fn errno(&self, error: &io::Error) -> Errno {
        tracing::warn!(directory = %self.directory.display(), %error, "cannot use the spool; {}", types::remedy(error));
        match error.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => Errno::ENOSPC,
            _ => Errno::EIO,
        }
    }
}

impl SpoolFile {
    pub fn read(&self, offset: u64, length: u64) -> Result<Bytes> {
        let mut data = vec![0; to_usize(length.min(self.length.saturating_sub(offset)))];
        block_in_place(|| self.file.read_exact_at(&mut data, offset)).map_err(|error| self.spool.errno(&error))?;
        Ok(data.into())
    }

    /// Writes `data`, extending the file if necessary. A failure leaves the length unchanged.
    pub fn write(&mut self, offset: u64, data: &[u8]) -> Result<()> {
        self.change(self.length.max(offset + length_of(data)), |file| file.write_all_at(data, offset))
    }

    pub fn resize(&mut self, length: u64) -> Result<()> {
        self.change(length, |file| file.set_len(length))
    }

    fn change(&mut self, new_length: u64, apply: impl FnOnce(&File) -> io::Result<()>) -> Result<()> {
        let Spool { used_bytes, limit_bytes, .. } = &*self.spool;
        let growth = new_length.saturating_sub(self.length);
        let grow = |used: u64| used.checked_add(growth).filter(|used| used <= limit_bytes);
        if let Err(used_bytes) = used_bytes.fetch_update(Relaxed, Relaxed, grow) {
            tracing::warn!(used_bytes, needed_bytes = growth, "the spool is full; raise goosefs.fuse.spool.quota");
            return Err(Errno::ENOSPC);
        }
        if let Err(error) = block_in_place(|| apply(&self.file)) {
            used_bytes.fetch_sub(growth, Relaxed);
            self.file.set_len(self.length)?;
            return Err(self.spool.errno(&error));
        }
        used_bytes.fetch_sub(self.length.saturating_sub(new_length), Relaxed);
        self.length = new_length;
        Ok(())
    }
}

impl Drop for SpoolFile {
    fn drop(&mut self) {
        self.spool.used_bytes.fetch_sub(self.length, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_share_the_limit_and_a_refused_write_changes_nothing() {
        let directory = tempfile::tempdir().unwrap();
        let spool = Spool::new(directory.path().join("spool"), 10);
        let (mut first, mut second) = (spool.create(6).unwrap(), spool.create(0).unwrap());
        second.write(1, b"abc").unwrap();
        assert_eq!(second.write(3, b"xy"), Err(Errno::ENOSPC));
        assert_eq!(second.resize(u64::MAX), Err(Errno::ENOSPC));
        assert_eq!(second.read(0, 100).unwrap(), &b"\0abc"[..]);
        first.resize(5).unwrap();
        second.write(3, b"xy").unwrap();
        drop((first, second));
        assert_eq!(spool.used_bytes(), 0);
    }
}
