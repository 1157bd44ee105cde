//! The client's spool, extended to outlive the daemon: the supervisor keeps a descriptor of each file.

use crate::budget::length_of;
use crate::channel::{Channel, Message};
use crate::error::Result;
use crate::recovery::random_id;
use bytes::Bytes;
use client::resumable;
use fuser::Errno;
use parking_lot::{Mutex, MutexGuard};
use rustix::fs::{fstat, fstatvfs};
use std::fs::File;
use std::io;
use std::ops::{Deref, Range};
use std::os::fd::AsFd;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use tokio::task::block_in_place;

/// How much is written to a file between two measurements. A smaller file may use the reserve.
const UNMEASURED_BYTES_MAX: u64 = 1 << 20;

pub(crate) struct Spool {
    files: Arc<resumable::Spool>,
    supervisor: Arc<Channel>,
    /// Has one more reference for each stream whose data is not in the spool.
    unspooled: Mutex<Unspooled>,
    keeps_all_copies: AtomicBool,
}

/// Marks uncommitted data that would be lost with the daemon.
#[derive(Clone, Default)]
pub(crate) struct Unspooled(Arc<()>);

/// A [`resumable::SpoolFile`] that the supervisor keeps under `name`.
pub(crate) struct SpoolFile {
    pub name: String,
    spool: Arc<Spool>,
    file: resumable::SpoolFile,
    unmeasured_bytes: u64,
}

impl Spool {
    pub fn new(directory: PathBuf, limit_bytes: u64, supervisor: Arc<Channel>) -> Arc<Spool> {
        Arc::new(Spool {
            files: resumable::Spool::new(directory, limit_bytes, "goosefs.fuse.spool.quota"),
            supervisor,
            unspooled: Mutex::default(),
            keeps_all_copies: AtomicBool::new(false),
        })
    }

    /// Creates a file for the data from `start` on.
    pub fn create(self: &Arc<Spool>, start: u64) -> Result<SpoolFile> {
        let file = self.files.create(start).map_err(errno)?;
        let name = format!("spool-{:032x}", random_id());
        // Without a supervisor there is no next daemon.
        self.supervisor.send(Message::Keep(name.clone(), file.as_fd())).ok();
        Ok(SpoolFile { name, spool: self.clone(), file, unmeasured_bytes: 0 })
    }

    /// Takes over a file of the previous daemon, even if it exceeds the limit.
    pub fn restore(self: &Arc<Spool>, name: String, file: File, start: u64) -> io::Result<SpoolFile> {
        Ok(SpoolFile { name, spool: self.clone(), file: self.files.restore(file, start)?, unmeasured_bytes: 0 })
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
}

impl Deref for Spool {
    type Target = resumable::Spool;

    fn deref(&self) -> &resumable::Spool {
        &self.files
    }
}

impl SpoolFile {
    pub fn end(&self) -> u64 {
        self.file.range().end
    }

    pub fn read(&self, range: Range<u64>) -> Result<Bytes> {
        self.file.read(range).map_err(errno)
    }

    pub fn write(&mut self, offset: u64, data: &[u8]) -> Result<()> {
        let bytes = length_of(data);
        if self.unmeasured_bytes + bytes > UNMEASURED_BYTES_MAX {
            // A file system that cannot be measured reports its own errors.
            if block_in_place(|| self.would_use_reserve(offset..offset + bytes)) == Ok(true) {
                tracing::warn!("the disk of the spool is nearly full; free space there");
                return Err(Errno::ENOSPC);
            }
            self.unmeasured_bytes = 0;
        }
        self.unmeasured_bytes += bytes;
        self.file.write(offset, data).map_err(errno)
    }

    fn would_use_reserve(&self, range: Range<u64>) -> rustix::io::Result<bool> {
        let space = fstatvfs(&self.file)?;
        let reserve_bytes = types::disk_reserve_bytes(space.f_blocks.saturating_mul(space.f_frsize));
        let free_bytes = space.f_bavail.saturating_mul(space.f_frsize);
        if space.f_blocks == 0 || free_bytes >= reserve_bytes + (range.end - range.start) {
            return Ok(false);
        }
        // Overwriting a file without holes needs no space. `stat` counts blocks of 512 bytes.
        let stored_bytes = u64::try_from(fstat(&self.file)?.st_blocks).unwrap_or(0) * 512;
        Ok(range.end > self.end() || stored_bytes < self.end() - self.file.range().start)
    }

    pub fn resize(&mut self, range: Range<u64>) -> Result<()> {
        self.file.resize(range).map_err(errno)
    }
}

impl Drop for SpoolFile {
    fn drop(&mut self) {
        self.spool.supervisor.send(Message::Close(std::mem::take(&mut self.name))).ok();
    }
}

fn errno(error: io::Error) -> Errno {
    tracing::warn!("{error}");
    match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => Errno::ENOSPC,
        io::ErrorKind::FileTooLarge => Errno::EFBIG,
        _ => Errno::EIO,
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
