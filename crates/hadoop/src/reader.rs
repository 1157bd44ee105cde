//! An open file, read in concurrent chunks.
//!
//! Stores limit the throughput of each connection, so a cold read keeps up with a connector's read-ahead only if the
//! worker fetches several chunks at once. All streams share two memory budgets, and an idle stream holds no data.

use crate::error::Result;
use crate::handles;
use crate::runtime::{self, Pending};
use bytes::Bytes;
use client::FileSystem;
use futures::FutureExt;
use parking_lot::Mutex;
use std::collections::{HashMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{sleep, timeout};
use types::BlockId;

/// The unit in which workers cache data.
const PIECE_BYTES: u64 = 64 << 10;
/// Equals what a worker fetches for a miss, so that each chunk is one request to the store.
const CHUNK_BYTES: u64 = 1 << 20;
const AHEAD_BYTES_MAX: u64 = 8 << 20;
/// The size of the Java stream's buffer. One such read after a seek does not indicate a scan.
const SMALL_READ_BYTES: u64 = 64 << 10;
/// A stream loses its read-ahead data after one to two of these intervals without a read.
const IDLE_INTERVAL: Duration = Duration::from_secs(5);
/// How long a worker may take to say how much of a block it holds.
const QUERY_TIMEOUT: Duration = Duration::from_secs(1);

/// Bytes of the reads in progress. Further reads wait.
static READ_BUDGET: Semaphore = Semaphore::const_new(64 << 20);
/// Chunks read ahead. When they run out, streams read on demand.
static AHEAD_BUDGET: Semaphore = Semaphore::const_new(64);

pub struct Reader {
    fs: FileSystem,
    file: Arc<client::Reader>,
    window: Mutex<Window>,
    /// For each block read so far, its cached bytes at the first read, minus those read since.
    unread_cached_bytes: Mutex<HashMap<BlockId, u64>>,
}

/// The result of a read.
pub struct Data {
    pub parts: Vec<Bytes>,
    /// Exact for fully cached and for uncached blocks, and an estimate for partly cached ones.
    pub cached_bytes: u64,
    _memory: SemaphorePermit<'static>,
}

/// The read-ahead state of a stream.
#[derive(Default)]
struct Window {
    /// The bytes read since the last seek.
    run: Range<u64>,
    /// Adjacent chunks from the end of the run on.
    chunks: VecDeque<Chunk>,
    is_idle: bool,
}

#[derive(Clone)]
struct Chunk {
    range: Range<u64>,
    data: Pending<Bytes>,
    _memory: Option<Arc<SemaphorePermit<'static>>>,
}

impl Reader {
    pub fn new(fs: &FileSystem, file: client::Reader) -> Reader {
        let file = Arc::new(file.with_own_read_ahead());
        Reader { fs: fs.clone(), file, window: Mutex::default(), unread_cached_bytes: Mutex::default() }
    }

    /// Reads `range`, which lies within the file and has at most 8 MiB. Cancel-safe.
    pub async fn read(&self, range: Range<u64>, reads_ahead: bool) -> Result<Data> {
        let length = u32::try_from(range.end - range.start).expect("Java splits long reads");
        let cached_bytes = self.count_cached(&range).await?;
        let memory = READ_BUDGET.acquire_many(length).await.expect("the semaphore is never closed");
        let chunks = if reads_ahead {
            self.advance(&range, cached_bytes < u64::from(length))
        } else {
            split(range.clone()).map(|part| self.start(part, None)).collect()
        };
        let mut parts = Vec::with_capacity(chunks.len());
        for chunk in chunks {
            let data = chunk.data.await.inspect_err(|_| self.unbuffer())?;
            let wanted = overlap(&range, &chunk.range);
            let index = |offset: u64| usize::try_from(offset - chunk.range.start).expect("a chunk is small");
            parts.push(data.slice(index(wanted.start)..index(wanted.end)));
        }
        Ok(Data { parts, cached_bytes, _memory: memory })
    }

    pub fn unbuffer(&self) {
        *self.window.lock() = Window::default();
    }

    /// Returns the chunks that cover `range`, and moves the window past it.
    fn advance(&self, range: &Range<u64>, is_cold: bool) -> Vec<Chunk> {
        let window = &mut *self.window.lock();
        window.is_idle = false;
        window.run = if range.start == window.run.end { window.run.start..range.end } else { range.clone() };
        window.chunks.retain(|chunk| chunk.range.end > range.start);
        if window.chunks.front().is_some_and(|first| first.range.start > range.start) {
            window.chunks.clear();
        }
        let requested_to = window.chunks.back().map_or(range.start, |last| last.range.end);
        let limit = range.end + read_ahead_bytes(&window.run, range, is_cold);
        let end = if limit > range.end { self.file.status().length } else { range.end };
        for part in split(requested_to..end).take_while(|part| part.start < limit) {
            if part.end <= range.end {
                window.chunks.push_back(self.start(part, None));
            } else if let Ok(memory) = AHEAD_BUDGET.try_acquire() {
                let chunk = self.start(part, Some(memory));
                window.chunks.push_back(chunk.clone());
                // Let the fetch finish after a seek or close, so that the next run of the job finds it cached.
                tokio::spawn(timeout(IDLE_INTERVAL, chunk.data.clone().map(|_| drop(chunk))));
            } else {
                window.chunks.extend((part.start < range.end).then(|| self.start(part.start..range.end, None)));
                break;
            }
        }
        let chunks = window.chunks.iter().filter(|chunk| chunk.range.start < range.end).cloned().collect();
        window.chunks.retain(|chunk| chunk.range.end > range.end);
        chunks
    }

    fn start(&self, range: Range<u64>, memory: Option<SemaphorePermit<'static>>) -> Chunk {
        let (file, offset, length) = (self.file.clone(), range.start, range.end - range.start);
        let data = runtime::spawn(move || async move { Ok(file.read_at(offset, length).await?) });
        Chunk { range, data: data.shared(), _memory: memory.map(Arc::new) }
    }

    /// Estimates how much of `range` was cached before this stream first read its blocks.
    async fn count_cached(&self, range: &Range<u64>) -> Result<u64> {
        let blocks = &self.file.status().blocks;
        let first = blocks.partition_point(|block| block.offset + block.length <= range.start);
        let mut total = 0;
        for block in blocks[first..].iter().take_while(|block| block.offset < range.end) {
            let known = self.unread_cached_bytes.lock().get(&block.block).copied();
            let initial = match known {
                Some(bytes) => bytes,
                None if self.file.status().cached_percent == 100 => block.length,
                None => self.query(block.clone()).await?,
            };
            let wanted = overlap(range, &(block.offset..block.offset + block.length));
            let mut by_block = self.unread_cached_bytes.lock();
            // A fully cached block stays cached however often it is read.
            let unread =
                by_block.entry(block.block).or_insert(if initial >= block.length { u64::MAX } else { initial });
            let cached = (wanted.end - wanted.start).min(*unread);
            *unread -= cached;
            total += cached;
        }
        Ok(total)
    }

    async fn query(&self, block: client::BlockStatus) -> Result<u64> {
        let fs = self.fs.clone();
        runtime::spawn(move || async move { Ok(timeout(QUERY_TIMEOUT, fs.cached_bytes(&block)).await.unwrap_or(0)) })
            .await
    }
}

/// Returns the memory of idle streams to the read-ahead budget. Runs forever.
pub async fn release_idle_buffers() {
    loop {
        sleep(IDLE_INTERVAL).await;
        for reader in handles::all().iter().filter_map(|handle| handle.object::<Reader>()) {
            let mut window = reader.window.lock();
            if std::mem::replace(&mut window.is_idle, true) {
                window.chunks.clear();
            }
        }
    }
}

/// Returns how far to read ahead after `read`, which ends `run`.
///
/// A cold scan gets the whole window at once, because each step of a ramp would cost a round trip to the store.
fn read_ahead_bytes(run: &Range<u64>, read: &Range<u64>, is_cold: bool) -> u64 {
    let is_scan = run.start == 0 || run.end - run.start > SMALL_READ_BYTES;
    if is_cold && is_scan { AHEAD_BYTES_MAX } else { (read.start - run.start).min(AHEAD_BYTES_MAX) }
}

/// Splits a range into chunks that share no piece.
fn split(mut range: Range<u64>) -> impl Iterator<Item = Range<u64>> {
    std::iter::from_fn(move || {
        let end = (range.start - range.start % PIECE_BYTES + CHUNK_BYTES).min(range.end);
        (!range.is_empty()).then(|| std::mem::replace(&mut range.start, end)..end)
    })
}

fn overlap(a: &Range<u64>, b: &Range<u64>) -> Range<u64> {
    a.start.max(b.start)..a.end.min(b.end)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    #[test]
    fn ranges_split_at_chunk_boundaries() {
        assert_eq!(Vec::from_iter(split(5..2 * MIB + 1)), [5..MIB, MIB..2 * MIB, 2 * MIB..2 * MIB + 1]);
        assert_eq!(split(MIB..MIB).count(), 0);
    }

    #[test]
    fn only_scans_read_ahead() {
        let (probe, column) = (MIB..MIB + 100, MIB..2 * MIB);
        assert_eq!(read_ahead_bytes(&probe, &probe, true), 0);
        assert_eq!(read_ahead_bytes(&column, &column, false), 0);
        assert_eq!(read_ahead_bytes(&column, &column, true), 8 * MIB);
        assert_eq!(read_ahead_bytes(&(0..2 * MIB), &column, false), MIB);
    }
}
