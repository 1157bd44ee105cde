//! Iterates over the batches of a segment file, with read-ahead.
//!
//! Also searches for intact batches after an unreadable one, so that `open` can tell a torn write from corruption.

use super::format::{
    BATCH_HEADER_BYTES, BatchHeader, SEGMENT_HEADER_BYTES, body_is_intact, decode_batch_header, u64_of,
};
use crate::disk::{DiskFile, SECTOR, SECTOR_BYTES};
use std::io;
use types::ClusterId;

/// The read-ahead size of a scan. A larger batch is read in one piece.
const WINDOW_BYTES: usize = 256 << 10;

/// The result of reading at the cursor.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ScanResult {
    /// An intact batch. [`Cursor::bytes`] returns its bytes until the next call.
    Batch(BatchHeader),
    /// A valid header with a corrupt or incomplete body.
    BadBody(BatchHeader),
    /// No valid header, or the end of the file.
    Blank,
}

/// Reads the batches of a segment sequentially.
pub(crate) struct Cursor<'a, F> {
    file: &'a F,
    cluster: ClusterId,
    generation: u64,
    /// The byte offset of the next batch.
    pub offset: u64,
    segment_bytes: u64,
    window_start: u64,
    window: Vec<u8>,
    batch_start: u64,
    batch_bytes: usize,
}

impl<'a, F: DiskFile> Cursor<'a, F> {
    pub(crate) fn new(file: &'a F, cluster: ClusterId, generation: u64, offset: u64, segment_bytes: u64) -> Self {
        assert!(offset >= u64_of(SEGMENT_HEADER_BYTES), "batches follow the segment header");
        let (window_start, window) = (offset, Vec::new());
        let (batch_start, batch_bytes) = (offset, 0);
        Cursor { file, cluster, generation, offset, segment_bytes, window_start, window, batch_start, batch_bytes }
    }

    /// Reads the batch at the cursor, and advances past it if it is intact.
    pub(crate) fn next(&mut self) -> io::Result<ScanResult> {
        if self.offset + SECTOR_BYTES > self.segment_bytes {
            return Ok(ScanResult::Blank);
        }
        let (cluster, generation) = (self.cluster, self.generation);
        let head = self.fetch(self.offset, SECTOR)?;
        let Some(header) = decode_batch_header(head, cluster, generation) else { return Ok(ScanResult::Blank) };
        if self.offset + header.disk_bytes() > self.segment_bytes {
            return Ok(ScanResult::BadBody(header));
        }
        let bytes = BATCH_HEADER_BYTES + usize::try_from(header.body_bytes).expect("u32 fits usize");
        if !body_is_intact(self.fetch(self.offset, bytes)?, cluster, &header) {
            return Ok(ScanResult::BadBody(header));
        }
        (self.batch_start, self.batch_bytes) = (self.offset, bytes);
        self.offset += header.disk_bytes();
        Ok(ScanResult::Batch(header))
    }

    /// Returns the bytes of the last intact batch, including its header but not its padding.
    pub(crate) fn bytes(&self) -> &[u8] {
        let start = usize::try_from(self.batch_start - self.window_start).expect("the offset is within the window");
        &self.window[start..start + self.batch_bytes]
    }

    /// Returns the first valid header after the cursor that is a seal or has a number above `number`. Such a header
    /// proves that the batch at the cursor was once intact, because a batch is written only after the previous one is
    /// synced.
    pub(crate) fn find_later(&mut self, number: u64) -> io::Result<Option<BatchHeader>> {
        let (cluster, generation) = (self.cluster, self.generation);
        let mut offset = self.offset + SECTOR_BYTES;
        while offset + SECTOR_BYTES <= self.segment_bytes {
            let found = decode_batch_header(self.fetch(offset, SECTOR)?, cluster, generation);
            if let Some(header) = found.filter(|header| header.number > number || header.seal) {
                return Ok(Some(header));
            }
            offset += SECTOR_BYTES;
        }
        Ok(None)
    }

    /// Returns `bytes` bytes at `offset`, refilling the read-ahead window if necessary.
    fn fetch(&mut self, offset: u64, bytes: usize) -> io::Result<&[u8]> {
        let buffered = self.window_start..self.window_start + u64_of(self.window.len());
        if !(buffered.contains(&offset) && offset + u64_of(bytes) <= buffered.end) {
            let remaining = usize::try_from(self.segment_bytes - offset).unwrap_or(usize::MAX);
            self.window.resize(bytes.max(WINDOW_BYTES).min(remaining), 0);
            self.window_start = offset;
            self.file.read_at(&mut self.window, offset)?;
        }
        let start = usize::try_from(offset - self.window_start).expect("the offset is within the window");
        Ok(&self.window[start..start + bytes])
    }
}
