//! Read-ahead with one sequential stream. Workers prefetch much further from the under store.

use super::policy::{RangePolicy, Run, StreamPolicy};
use super::slice;
use crate::read::copies::Copies;
use crate::read::dense::DenseDetector;
use crate::units::length_of;
use crate::{Integrity, Reader, Result};
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::task::JoinSet;
use types::{FileId, RecentMap};

/// The run that starts a stream in a file that is read in parts. A stream for a shorter tensor or column would mostly
/// read past its end.
const LONG_RUN_BYTES: u64 = 16 << 20;
const COLUMNAR_FILES_MIN: usize = 4096;

/// The cold files that a client has begun to read at the end, where columnar formats keep their index.
///
/// A later handle may never read the index. An engine keeps it from planning, and so does the kernel's page cache.
#[derive(Clone)]
pub(crate) struct ColumnarFiles(Arc<Mutex<RecentMap<FileId, ()>>>);

impl Default for ColumnarFiles {
    fn default() -> ColumnarFiles {
        ColumnarFiles(Arc::new(Mutex::new(RecentMap::new(COLUMNAR_FILES_MIN))))
    }
}

/// Reads one range of a file in order.
pub struct RangeReader {
    reader: Reader,
    remaining: Range<u64>,
    is_single_read: bool,
}

impl RangeReader {
    /// Prepares to read the part of `range` that lies within the file, at once or as a stream.
    pub fn new(reader: Reader, range: Range<u64>, policy: &RangePolicy) -> RangeReader {
        let range = range.start..range.end.min(reader.status().length).max(range.start);
        let is_single_read = policy.is_single_read(&range, reader.status().length);
        RangeReader { reader: reader.with_end(range.end), remaining: range, is_single_read }
    }

    /// Returns the next chunk, or `None` at the end of the range.
    pub async fn next_chunk(&mut self) -> Result<Option<Bytes>> {
        let Range { start, end } = self.remaining;
        let chunk = if start >= end {
            None
        } else if self.is_single_read {
            Some(Box::pin(self.reader.read_at(start, end - start)).await?)
        } else {
            self.reader.seek(start);
            self.reader.next_chunk().await?
        };
        let Some(chunk) = chunk else { return Ok(None) };
        self.remaining.start += length_of(&chunk);
        Ok(Some(chunk))
    }
}

/// Streams the rest of a file once its requests turn out to be sequential.
///
/// A task drives the stream, so that fetching and verifying a chunk overlaps with the caller's use of the previous one.
/// Requests can arrive slightly out of order, so a window of recent chunks is kept.
pub struct StreamReadAhead {
    policy: StreamPolicy,
    file_bytes: u64,
    budget: Arc<Semaphore>,
    run: Run,
    file: FileId,
    /// Present until the first request for a cold file.
    columnar_files: Option<ColumnarFiles>,
    window: Option<Window>,
    dense: Option<DenseDetector>,
    copies: Copies,
    integrity: Integrity,
}

struct Window {
    /// Consecutive chunks, which cover `span` of the file.
    chunks: VecDeque<Bytes>,
    span: Range<u64>,
    queue: mpsc::Receiver<Bytes>,
    _task: JoinSet<()>,
    _memory: OwnedSemaphorePermit,
}

impl StreamReadAhead {
    /// A stream takes one permit of `budget` per byte of memory, and does not start without them.
    pub fn new(policy: StreamPolicy, reader: &Reader, budget: Arc<Semaphore>) -> StreamReadAhead {
        let (file_bytes, dense) = (reader.status().length, DenseDetector::new(reader));
        StreamReadAhead {
            policy,
            file_bytes,
            budget,
            run: Run::default(),
            file: reader.status().file,
            columnar_files: reader.is_cold().then(|| reader.columnar_files()),
            window: None,
            dense,
            copies: reader.copies(),
            integrity: reader.integrity(),
        }
    }

    /// Returns `range` in parts, or `None` if the caller must use a positioned read because no stream covers the range
    /// or the stream has failed. `open` supplies the reader for a new stream, and is the only source of errors.
    /// After a checksum mismatch, the positioned read fails too, if it uses the reader that was given to [`Self::new`].
    pub async fn read(
        &mut self,
        range: &Range<u64>,
        open: impl FnOnce() -> Result<Reader>,
    ) -> Result<Option<Vec<Bytes>>> {
        if self.integrity.is_violated() {
            self.window = None;
            return Ok(None);
        }
        let policy = self.policy_for(range);
        let slack_bytes = policy.chunk_bytes;
        let covers = |window: &Window| (window.span.start..=window.span.end + slack_bytes).contains(&range.start);
        if self.window.as_ref().is_some_and(covers) {
            self.run = Run::default();
        } else if policy.starts_stream(&mut self.run, range, self.file_bytes) {
            // The old stream returns its memory to the budget first.
            self.window = None;
            // The positioned read that follows a failure does the waiting.
            let reader = open()?.without_retries().with_copies(self.copies.clone());
            self.window = self.start(reader.with_integrity(self.integrity.clone()), range.start);
        }
        let Some(window) = self.window.as_mut().filter(|window| covers(window)) else { return Ok(None) };
        let parts = window.read(range, slack_bytes).await;
        if parts.is_none() {
            self.window = None;
        }
        Ok(parts)
    }

    /// Reports a request to the dense prefetch, and returns the policy for it.
    fn policy_for(&mut self, range: &Range<u64>) -> StreamPolicy {
        if let Some(dense) = &mut self.dense {
            dense.record(range);
        }
        if let Some(files) = self.columnar_files.take() {
            let mut files = files.0.lock();
            if range.start > 0 && range.end == self.file_bytes {
                files.insert(self.file, ());
                self.policy.first_run_bytes = LONG_RUN_BYTES;
            }
            if files.get(&self.file).is_some() {
                self.policy.run_bytes = LONG_RUN_BYTES;
            }
        }
        if self.dense.as_ref().is_some_and(DenseDetector::is_prefetching) {
            StreamPolicy { run_bytes: LONG_RUN_BYTES, ..self.policy }
        } else {
            self.policy
        }
    }

    fn start(&self, reader: Reader, offset: u64) -> Option<Window> {
        let memory_bytes = u32::try_from(self.policy.memory_bytes(self.file_bytes)).ok()?;
        let memory = self.budget.clone().try_acquire_many_owned(memory_bytes).ok()?;
        let mut stream = RangeReader { reader, remaining: offset..self.file_bytes, is_single_read: false };
        let (sender, queue) = mpsc::channel(self.policy.queued_chunks);
        let mut task = JoinSet::new();
        task.spawn(async move {
            while let Ok(Some(chunk)) = stream.next_chunk().await
                && sender.send(chunk).await.is_ok()
            {}
        });
        Some(Window { chunks: VecDeque::new(), span: offset..offset, queue, _task: task, _memory: memory })
    }
}

impl Window {
    /// Moves the window to cover `range` and `slack_bytes` before it. Returns `None` if the stream has failed.
    async fn read(&mut self, range: &Range<u64>, slack_bytes: u64) -> Option<Vec<Bytes>> {
        while let Some(end) = self.chunks.front().map(|first| self.span.start + length_of(first))
            && end + slack_bytes <= range.start
        {
            self.chunks.pop_front();
            self.span.start = end;
        }
        while self.span.end < range.end {
            let chunk = self.queue.recv().await?;
            self.span.end += length_of(&chunk);
            self.chunks.push_back(chunk);
        }
        let mut start = self.span.start;
        let parts = self.chunks.iter().map(|chunk| {
            let part = slice(chunk, start, range);
            start += length_of(chunk);
            part
        });
        Some(parts.filter(|part| !part.is_empty()).collect())
    }
}
