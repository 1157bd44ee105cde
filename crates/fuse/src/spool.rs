//! Local copies of the data that is being changed.
//!
//! The files have no names, so nothing is left to clean up. The supervisor keeps a descriptor of each for the next
//! daemon.

use crate::budget::{length_of, to_usize};
use crate::channel::{Channel, Message};
use crate::error::Result;
use crate::recovery::random_id;
use bytes::Bytes;
use fuser::Errno;
use parking_lot::{Mutex, MutexGuard};
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::fd::AsFd;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use tokio::task::block_in_place;

/// A directory with a limit on the total length of its files' data. Holes count in full.
pub(crate) struct Spool {
    directory: PathBuf,
    limit_bytes: u64,
    used_bytes: AtomicU64,
    supervisor: Arc<Channel>,
    /// Has one more reference for each stream whose data is not in the spool.
    unspooled: Mutex<Unspooled>,
    keeps_all_copies: AtomicBool,
}

/// Marks uncommitted data that would be lost with the daemon.
#[derive(Clone, Default)]
pub(crate) struct Unspooled(Arc<()>);

/// A range of a file's content, at its own offsets in a sparse file.
pub(crate) struct SpoolFile {
    pub name: String,
    spool: Arc<Spool>,
    file: File,
    range: Range<u64>,
}

impl Spool {
    pub fn new(directory: PathBuf, limit_bytes: u64, supervisor: Arc<Channel>) -> Arc<Spool> {
        let (used_bytes, unspooled, keeps_all_copies) = Default::default();
        Arc::new(Spool { directory, limit_bytes, used_bytes, supervisor, unspooled, keeps_all_copies })
    }

    /// Opens an unnamed file, creating the directory if it is missing.
    pub fn open_in(directory: &Path) -> io::Result<File> {
        let open = || tempfile::tempfile_in(directory);
        open().or_else(|_| std::fs::create_dir_all(directory).and_then(|()| open()))
    }

    /// Creates a file for the data from `start` on.
    pub fn create(self: &Arc<Spool>, start: u64) -> Result<SpoolFile> {
        let open = || Spool::open_in(&self.directory).and_then(|file| file.set_len(start).map(|()| file));
        let file = block_in_place(open).map_err(|error| self.errno(&error))?;
        let name = format!("spool-{:032x}", random_id());
        // Without a supervisor there is no next daemon.
        self.supervisor.send(Message::Keep(name.clone(), file.as_fd())).ok();
        Ok(SpoolFile { name, spool: self.clone(), file, range: start..start })
    }

    /// Takes over a file of the previous daemon, even if it exceeds the limit.
    pub fn restore(self: &Arc<Spool>, name: String, file: File, start: u64) -> io::Result<SpoolFile> {
        let range = start..file.metadata()?.len().max(start);
        self.used_bytes.fetch_add(range.end - range.start, Relaxed);
        Ok(SpoolFile { name, spool: self.clone(), file, range })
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

    /// Makes streams keep their copies for as long as they fit, because a handover is waiting.
    pub fn keep_all_copies(&self) {
        self.keeps_all_copies.store(true, Relaxed);
    }

    pub fn keeps_all_copies(&self) -> bool {
        self.keeps_all_copies.load(Relaxed)
    }

    /// Notes that a stream gives up its copy.
    pub fn mark_unspooled(&self) -> Unspooled {
        self.unspooled.lock().clone()
    }

    /// If the spool has all uncommitted data, returns a guard that keeps it so.
    pub fn freeze_if_complete(&self) -> Option<MutexGuard<'_, Unspooled>> {
        Some(self.unspooled.lock()).filter(|unspooled| Arc::strong_count(&unspooled.0) == 1)
    }

    fn errno(&self, error: &io::Error) -> Errno {
        tracing::warn!(directory = %self.directory.display(), %error, "cannot use the spool; {}", types::remedy(error));
        match error.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => Errno::ENOSPC,
            io::ErrorKind::FileTooLarge => Errno::EFBIG,
            _ => Errno::EIO,
        }
    }
}

impl SpoolFile {
    pub fn end(&self) -> u64 {
        self.range.end
    }

    pub fn read(&self, range: Range<u64>) -> Result<Bytes> {
        let mut data = vec![0; to_usize(range.end - range.start)];
        block_in_place(|| self.file.read_exact_at(&mut data, range.start)).map_err(|error| self.spool.errno(&error))?;
        Ok(data.into())
    }

    /// Writes `data` at or after the start, extending the file if necessary. A failure leaves the length unchanged.
    pub fn write(&mut self, offset: u64, data: &[u8]) -> Result<()> {
        let end = self.range.end.max(offset + length_of(data));
        self.change(self.range.start..end, |file| file.write_all_at(data, offset))
    }

    /// Changes the range that the file holds. Bytes that it gains are zeros. Errors: `ENOSPC` above the limit.
    pub fn resize(&mut self, range: Range<u64>) -> Result<()> {
        self.change(range.clone(), |file| file.set_len(range.end))
    }

    fn change(&mut self, range: Range<u64>, apply: impl FnOnce(&File) -> io::Result<()>) -> Result<()> {
        let Spool { used_bytes, limit_bytes, .. } = &*self.spool;
        let (old_bytes, new_bytes) = (self.range.end - self.range.start, range.end - range.start);
        let growth = new_bytes.saturating_sub(old_bytes);
        let grow = |used: u64| used.checked_add(growth).filter(|used| used <= limit_bytes || growth == 0);
        if let Err(used_bytes) = used_bytes.fetch_update(Relaxed, Relaxed, grow) {
            tracing::warn!(used_bytes, needed_bytes = growth, "the spool is full; raise goosefs.fuse.spool.quota");
            return Err(Errno::ENOSPC);
        }
        if let Err(error) = block_in_place(|| apply(&self.file)) {
            used_bytes.fetch_sub(growth, Relaxed);
            self.file.set_len(self.range.end)?;
            return Err(self.spool.errno(&error));
        }
        used_bytes.fetch_sub(old_bytes.saturating_sub(new_bytes), Relaxed);
        self.range = range;
        Ok(())
    }
}

impl Drop for SpoolFile {
    fn drop(&mut self) {
        self.spool.used_bytes.fetch_sub(self.range.end - self.range.start, Relaxed);
        self.spool.supervisor.send(Message::Close(std::mem::take(&mut self.name))).ok();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_share_the_limit_and_a_refused_write_changes_nothing() {
        let (directory, (channel, _supervisor)) = (tempfile::tempdir().unwrap(), Channel::pair().unwrap());
        let spool = Spool::new(directory.path().join("spool"), 10, Arc::new(channel));
        let (mut first, mut second) = (spool.create(1000).unwrap(), spool.create(0).unwrap());
        first.write(1000, b"append").unwrap();
        second.write(1, b"abc").unwrap();
        assert_eq!(second.write(3, b"xy"), Err(Errno::ENOSPC));
        assert_eq!(first.resize(0..1006), Err(Errno::ENOSPC));
        assert_eq!((second.end(), &second.read(0..4).unwrap()[..]), (4, &b"\0abc"[..]));
        first.resize(1000..1005).unwrap();
        second.write(3, b"xy").unwrap();
        drop((first, second));
        assert_eq!(spool.used_bytes(), 0);
    }
}
