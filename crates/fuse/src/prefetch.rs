//! Reads ahead of a sequential reader.
//!
//! A task drives the client's sequential reader, so that fetching and verifying a chunk overlaps with copying the
//! previous one to the kernel. Workers prefetch much further from the under store. Kernel readahead requests can
//! arrive out of order, so a window of recent chunks is kept.

use crate::budget::{CHUNK_BYTES, Pool, Reservation, length_of, to_usize};
use bytes::Bytes;
use client::Reader;
use std::collections::VecDeque;
use std::ops::Range;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

const QUEUED_CHUNKS: usize = 2;
/// How far a request may be from the previous one and still count as sequential.
const REORDER_BYTES: u64 = CHUNK_BYTES;
/// The window, the queue, and the chunks that the task is reading and sending.
const MEMORY_BYTES: u64 = 7 * CHUNK_BYTES;
/// Sequential bytes before prefetch starts. A run from the start of the file needs fewer.
const RUN_BYTES: u64 = 4 << 20;
const FIRST_RUN_BYTES: u64 = 256 << 10;

/// Detects sequential access.
#[derive(Default)]
pub(crate) struct Run {
    span: Range<u64>,
    read_bytes: u64,
}

impl Run {
    /// Records a request, and returns whether the rest of the file is worth prefetching.
    pub fn advance(&mut self, request: &Range<u64>, file_bytes: u64) -> bool {
        let request_bytes = request.end - request.start;
        if request.start.abs_diff(self.span.end) > 2 * request_bytes {
            *self = Run { span: request.clone(), read_bytes: 0 };
        }
        let needed_bytes = match self.span.start {
            0 if file_bytes <= CHUNK_BYTES => 0,
            0 => FIRST_RUN_BYTES,
            _ => RUN_BYTES,
        };
        let is_sequential = self.read_bytes >= needed_bytes;
        self.span.end = self.span.end.max(request.end);
        self.read_bytes += request_bytes;
        is_sequential && request.end < file_bytes
    }
}

pub(crate) struct Prefetcher {
    /// Consecutive chunks, which cover `window` of the file.
    chunks: VecDeque<Bytes>,
    window: Range<u64>,
    queue: mpsc::Receiver<Bytes>,
    _task: JoinSet<()>,
    _memory: Reservation,
}

impl Prefetcher {
    /// Starts at `offset`, unless the pool is exhausted.
    pub fn start(mut reader: Reader, offset: u64, pool: &Pool) -> Option<Prefetcher> {
        let memory = pool.try_reserve(MEMORY_BYTES.min(reader.status().length))?;
        let (sender, queue) = mpsc::channel(QUEUED_CHUNKS);
        let mut task = JoinSet::new();
        reader.seek(offset);
        task.spawn(async move {
            while let Ok(Some(chunk)) = reader.next_chunk().await
                && sender.send(chunk).await.is_ok()
            {}
        });
        Some(Prefetcher { chunks: VecDeque::new(), window: offset..offset, queue, _task: task, _memory: memory })
    }

    pub fn covers(&self, offset: u64) -> bool {
        (self.window.start..=self.window.end + REORDER_BYTES).contains(&offset)
    }

    /// Returns a range whose start is covered. `None` means that the stream failed; a positioned read will retry.
    pub async fn read(&mut self, range: &Range<u64>) -> Option<Vec<Bytes>> {
        while let Some(end) = self.chunks.front().map(|first| self.window.start + length_of(first))
            && end + REORDER_BYTES <= range.start
        {
            self.chunks.pop_front();
            self.window.start = end;
        }
        while self.window.end < range.end {
            let chunk = self.queue.recv().await?;
            self.window.end += length_of(&chunk);
            self.chunks.push_back(chunk);
        }
        let mut start = self.window.start;
        let parts = self.chunks.iter().map(|chunk| {
            let within = |offset: u64| to_usize(offset.saturating_sub(start)).min(chunk.len());
            let part = chunk.slice(within(range.start)..within(range.end));
            start += length_of(chunk);
            part
        });
        Some(parts.filter(|part| !part.is_empty()).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn first_prefetch(pieces: impl IntoIterator<Item = u64>) -> Option<u64> {
        let mut run = Run::default();
        pieces.into_iter().find(|piece| run.advance(&(piece << 17..(piece + 1) << 17), 1 << 40))
    }

    #[test]
    fn only_sequential_runs_start_prefetch() {
        assert_eq!(first_prefetch(0..100), Some(2));
        assert_eq!(first_prefetch(100..200), Some(132));
        assert_eq!(first_prefetch((100..200).map(|piece| piece ^ 1)), Some(133));
        assert_eq!(first_prefetch((0..1000).map(|piece| piece * 8)), None);
    }
}
