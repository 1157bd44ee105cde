//! The public reader. It follows an object that was overwritten in the under store, as long as the
//! caller cannot end up with a mix of two versions.

use super::copies::Copies;
use super::selector::is_store_corruption;
use super::{Generation, Integrity};
use crate::read_ahead::ColumnarFiles;
use crate::transport::FdLease;
use crate::{Error, FileStatus, FileSystem, Result};
use bytes::Bytes;
use futures::future::BoxFuture;
use std::ops::Range;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use types::GfsPath;

/// An open file. All bytes that it returns belong to one version of the file.
///
/// If the first read finds that the object was overwritten in the under store, the reader switches to
/// the new version. It does not switch to a different length once the caller has seen the old one, through
/// [`Reader::status`] or [`FileSystem::open_status`]: offsets derived from it would silently return the wrong
/// bytes. That read fails with an error for which [`Error::is_stale`] is true; open the file again.
///
/// If a download does not match the store's checksum after the reader has returned data, all further reads fail.
pub struct Reader {
    opened: Generation,
    /// This is set once: to `None` by the first read that succeeds, or to the newer version that a read has found.
    replacement: OnceLock<Option<Box<Generation>>>,
    /// Whether the caller has seen the length of the opened version.
    is_length_known: AtomicBool,
}

impl FileSystem {
    /// Opens a file for reading. Errors: NotFound, Denied, and Precondition for directories and incomplete files.
    pub async fn open(&self, path: &GfsPath) -> Result<Reader> {
        let status = self.status_to_open(path).await?;
        self.record_open(&status);
        // The caller has not seen this status, so the first read may still switch to a version of another length.
        Ok(Reader { is_length_known: AtomicBool::new(false), ..self.open_status(status)? })
    }

    /// Opens a file whose status is known, without a request to the master.
    pub fn open_status(&self, status: FileStatus) -> Result<Reader> {
        let opened = self.open_generation(status)?;
        Ok(Reader { opened, replacement: OnceLock::new(), is_length_known: AtomicBool::new(true) })
    }

    /// Like [`FileSystem::open_status`], but the reader never switches to a newer version. Reads that can no longer be
    /// served fail with an error for which [`Error::is_stale`] is true.
    pub fn open_pinned(&self, status: FileStatus) -> Result<Reader> {
        Ok(Reader { replacement: OnceLock::from(None), ..self.open_status(status)? })
    }

    /// Returns the version that replaced `file`, if that is the cause of `error`. It also hands `error` back, for a
    /// caller that cannot use the new version. Fails with `error` if there is no such version.
    pub(crate) async fn newer_version(&self, file: &FileStatus, error: Error) -> Result<(FileStatus, Error)> {
        if !error.is_stale() || file.fingerprint.is_empty() {
            return Err(error);
        }
        // The worker that noticed the change has refreshed the master before it responded.
        match self.status(&file.path).await {
            // An overwrite keeps the creation time. Another file that took the name has its own.
            Ok(newer) if newer.file != file.file && newer.created == file.created => Ok((newer, error)),
            Ok(_) | Err(_) => Err(error),
        }
    }
}

impl Reader {
    /// Returns the status of the version being read.
    pub fn status(&self) -> &FileStatus {
        self.is_length_known.store(true, Ordering::Relaxed);
        &self.current().status
    }

    /// Declares that the caller reads ahead with concurrent calls of [`Reader::read_at`]. Workers then predict nothing
    /// from reads over 256 KiB, which would otherwise queue behind one long prefetch from the store.
    pub fn with_own_read_ahead(mut self) -> Reader {
        self.current_mut().caller_reads_ahead = true;
        self
    }

    /// Makes [`Reader::next_chunk`] stop at the offset `end`, so that workers do not prefetch the rest of the file.
    /// Positioned reads are unaffected.
    pub fn with_end(mut self, end: u64) -> Reader {
        self.current_mut().set_end(end);
        self
    }

    /// Makes this reader fail together with the others that share `integrity`.
    #[doc(hidden)]
    pub fn with_integrity(mut self, integrity: Integrity) -> Reader {
        self.current_mut().integrity = integrity;
        self
    }

    /// Returns whether the file was fully cached, and the block at `offset` seems to be in this host's page cache.
    #[doc(hidden)]
    pub fn is_in_memory_at(&self, offset: u64) -> bool {
        self.current().is_in_memory_at(offset) && !self.is_cold()
    }

    /// Returns the offset of the next sequential read.
    pub fn position(&self) -> u64 {
        self.current().cursor.position
    }

    /// Moves the next sequential read to `position`. Past the end of the file it returns nothing.
    pub fn seek(&mut self, position: u64) {
        self.current_mut().seek(position);
    }

    /// Returns the next bytes in file order as they arrive, never empty; None at the end.
    ///
    /// If a worker fails, the read continues at the next one, and then at the under store if this client has
    /// credentials for it. The error is the last worker's. A chunk that a cancelled call had received is read again.
    pub async fn next_chunk(&mut self) -> Result<Option<Bytes>> {
        loop {
            let is_settled = self.replacement.get().is_some();
            let outcome = self.current_mut().next_chunk().await;
            if let Some(chunk) = self.settle(is_settled, outcome).await? {
                return Ok(chunk);
            }
        }
    }

    /// Reads up to `length` bytes at `offset`, fewer only at the end of the file. Does not move the sequential
    /// position, and may be called concurrently. Cost: one stream per block touched, memory for the whole result.
    pub async fn read_at(&self, offset: u64, length: u64) -> Result<Bytes> {
        let retry = self.current().fs.read_retry();
        loop {
            // This is noted before the read, because a concurrent read may switch the version while this one runs.
            let is_settled = self.replacement.get().is_some();
            let outcome = retry.run(|| self.current().read_at(offset, length)).await;
            if let Some(data) = self.settle(is_settled, outcome).await? {
                return Ok(data);
            }
        }
    }

    /// Reads one range for a server that opens the file for each request, and closes the reader.
    ///
    /// Unlike [`Reader::read_at`], it returns the chunks without joining them. Unless the range is the whole file, its
    /// leases last a moment longer, for the requests of other ranges.
    #[doc(hidden)]
    pub fn into_chunks_at(self, offset: u64, length: u64) -> BoxFuture<'static, Result<Vec<Bytes>>> {
        Box::pin(async move {
            let retry = self.current().fs.read_retry();
            let chunks = loop {
                let is_settled = self.replacement.get().is_some();
                let outcome = retry.run(|| self.current().read_chunks_at(offset, length)).await;
                if let Some(chunks) = self.settle(is_settled, outcome).await? {
                    break chunks;
                }
            };
            let file = self.current();
            if length < file.status.length {
                file.leases.lock().drain(..).for_each(FdLease::linger);
            }
            Ok(chunks)
        })
    }

    /// Reads many ranges, each as [`Reader::read_at`] does, and returns them in the order given. They may overlap
    /// and come in any order; no byte is fetched twice. The error is that of the first range that fails or starts
    /// past the end of the file.
    ///
    /// Cost: one request to each worker for all its ranges of at most 256 KiB; longer ones are read separately, eight
    /// at a time. Ranges less than 16 KiB apart are read together with the gap, which stays in memory.
    pub async fn read_ranges(&self, ranges: &[Range<u64>]) -> Result<Vec<Bytes>> {
        loop {
            let is_settled = self.replacement.get().is_some();
            let outcome = self.current().read_ranges(ranges).await;
            if let Some(data) = self.settle(is_settled, outcome).await? {
                return Ok(data);
            }
        }
    }

    /// Decides the version from the outcome of a read, unless it `was_settled` before that read started.
    /// Returns None if the read must be repeated on the new version, which happens at most once.
    async fn settle<T>(&self, was_settled: bool, outcome: Result<T>) -> Result<Option<T>> {
        let Generation { integrity, status, .. } = self.current();
        match &outcome {
            Ok(_) => {
                integrity.check(status)?;
                integrity.record_delivery();
            }
            Err(error) if is_store_corruption(error) => integrity.record_mismatch(&error.to_string()),
            Err(_) => {}
        }
        match outcome {
            outcome if was_settled => outcome.map(Some),
            // The first success pins the version. If a concurrent read has switched it, this data is from the old one.
            Ok(value) => Ok(self.replacement.get_or_init(|| None).is_none().then_some(value)),
            Err(error) => self.switch_version(error).await.map(|()| None),
        }
    }

    fn switch_version(&self, error: Error) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let Generation { fs, status, cursor, end, .. } = &self.opened;
            let (newer, error) = fs.newer_version(status, error).await?;
            if newer.length == status.length || !self.is_length_known.load(Ordering::Relaxed) {
                let mut newer = Box::new(fs.open_generation(newer)?);
                newer.end = *end;
                newer.seek(cursor.position);
                self.replacement.get_or_init(|| Some(newer));
            }
            // A concurrent read may have decided first, for either version.
            if matches!(self.replacement.get(), Some(Some(_))) { Ok(()) } else { Err(error) }
        })
    }

    pub(crate) fn without_retries(mut self) -> Reader {
        self.current_mut().fs.read_retry_time = Duration::ZERO;
        self
    }

    pub(crate) fn integrity(&self) -> Integrity {
        self.current().integrity.clone()
    }

    pub(crate) fn copies(&self) -> Copies {
        self.current().copies.clone()
    }

    /// Shares the block locations that another reader of the same file has found since it was opened.
    pub(crate) fn with_copies(mut self, copies: Copies) -> Reader {
        self.current_mut().copies = copies;
        self
    }

    /// Returns whether this client's workers lacked some of the file when it was opened.
    pub(crate) fn is_cold(&self) -> bool {
        self.current().fs.seen_from_zone(self.status()).cached_percent < 100
    }

    pub(crate) fn columnar_files(&self) -> ColumnarFiles {
        self.current().fs.shared.columnar_files.clone()
    }

    pub(super) fn current(&self) -> &Generation {
        self.replacement.get().and_then(Option::as_deref).unwrap_or(&self.opened)
    }

    fn current_mut(&mut self) -> &mut Generation {
        self.replacement.get_mut().and_then(Option::as_deref_mut).unwrap_or(&mut self.opened)
    }
}
