//! Read-ahead with concurrent positioned reads.
//!
//! Under stores limit the throughput of each connection, so a cold scan is faster if the worker fetches several chunks
//! at once.

use super::policy::{ChunkPolicy, Run};
use super::slice;
use crate::units::length_of;
use bytes::Bytes;
use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{Instant, timeout};

/// How long a read-ahead fetch may continue after a seek or close, so that the next reader finds the data cached.
const ABANDONED_FETCH_TIMEOUT: Duration = Duration::from_secs(5);
/// After a read that has waited this long, the window does not grow. On a slow link, more chunks only delay each other.
const SLOW_READ: Duration = Duration::from_secs(1);

type Fetch<E> = BoxFuture<'static, Result<Bytes, E>>;

/// Reads a file in concurrent chunks, and starts the following ones early. Several reads can share an error `E`.
pub struct ChunkReadAhead<E> {
    policy: ChunkPolicy,
    file_bytes: u64,
    budget: &'static Semaphore,
    spawn_fetch: Box<dyn Fn(Range<u64>) -> Fetch<E> + Send + Sync>,
    window: Mutex<Window<E>>,
}

struct Window<E> {
    run: Run,
    /// The end of the caller's first read after a seek. Only a read beyond it indicates a scan.
    first_read_end: u64,
    /// Adjacent chunks from the end of the run on.
    chunks: VecDeque<Chunk<E>>,
    is_idle: bool,
    has_been_slow: bool,
}

impl<E> Window<E> {
    fn new() -> Window<E> {
        Window { run: Run::default(), first_read_end: 0, chunks: VecDeque::new(), is_idle: false, has_been_slow: false }
    }
}

#[derive(Clone)]
struct Chunk<E> {
    range: Range<u64>,
    data: Shared<Fetch<E>>,
    _memory: Option<Arc<SemaphorePermit<'static>>>,
}

impl<E: Clone + Send + Sync + 'static> ChunkReadAhead<E> {
    /// `spawn_fetch` starts a positioned read in a task, which it cancels if the result is dropped. Each chunk that is
    /// read ahead takes one permit of `budget`. Without permits, chunks are read on demand.
    pub fn new(
        policy: ChunkPolicy,
        file_bytes: u64,
        budget: &'static Semaphore,
        spawn_fetch: impl Fn(Range<u64>) -> Fetch<E> + Send + Sync + 'static,
    ) -> ChunkReadAhead<E> {
        let window = Mutex::new(Window::new());
        ChunkReadAhead { policy, file_bytes, budget, spawn_fetch: Box::new(spawn_fetch), window }
    }

    /// Reads `range`, which lies within the file, and reads ahead if it continues an earlier read. `is_cold` means that
    /// it is not fully cached.
    pub async fn read(&self, range: &Range<u64>, is_cold: bool) -> Result<Vec<Bytes>, E> {
        self.read_part(range, range.end, is_cold).await
    }

    /// Like [`ChunkReadAhead::read`], for one part of a longer read that ends at `read_end`.
    pub async fn read_part(&self, range: &Range<u64>, read_end: u64, is_cold: bool) -> Result<Vec<Bytes>, E> {
        let started = Instant::now();
        let parts = self.collect(self.advance(range, read_end, is_cold), range).await?;
        self.window.lock().has_been_slow |= started.elapsed() >= SLOW_READ;
        Ok(parts)
    }

    /// Reads only `range`, without using or moving the window.
    pub async fn read_exactly(&self, range: &Range<u64>) -> Result<Vec<Bytes>, E> {
        let chunks = self.policy.split(range.clone()).map(|part| self.start(part, None)).collect();
        self.collect(chunks, range).await
    }

    /// Drops the data that was read ahead, and forgets the access pattern.
    pub fn reset(&self) {
        *self.window.lock() = Window::new();
    }

    /// Drops the data that was read ahead, unless there was a read since the previous call.
    pub fn release_if_idle(&self) {
        let mut window = self.window.lock();
        if window.is_idle {
            window.chunks.clear();
        }
        window.is_idle = true;
    }

    /// Returns the chunks that cover `range`, and moves the window past it.
    fn advance(&self, range: &Range<u64>, read_end: u64, is_cold: bool) -> Vec<Chunk<E>> {
        let window = &mut *self.window.lock();
        window.is_idle = false;
        window.chunks.retain(|chunk| chunk.range.end > range.start);
        if window.chunks.front().is_some_and(|first| first.range.start > range.start) {
            window.chunks.clear();
        }
        let requested_to = window.chunks.back().map_or(range.start, |last| last.range.end);
        if window.chunks.is_empty() && !self.policy.continues(&window.run, range) {
            window.first_read_end = read_end;
        }
        let is_isolated = range.end <= window.first_read_end && self.file_bytes > self.policy.chunk_bytes;
        let reach = if is_isolated { window.first_read_end } else { self.file_bytes };
        // A window that grows only to the size of the unused budget leaves as much again to other files.
        let spare_chunks = if window.has_been_slow { 0 } else { self.budget.available_permits() as u64 };
        let spare_bytes = spare_chunks.saturating_mul(self.policy.chunk_bytes);
        let limit = range.end + self.policy.ahead_bytes(&mut window.run, range, is_cold, spare_bytes);
        let end = if limit > range.end { reach } else { range.end };
        for part in self.policy.split(requested_to..end).take_while(|part| part.start < limit) {
            if part.end <= range.end {
                window.chunks.push_back(self.start(part, None));
            } else if let Ok(memory) = self.budget.try_acquire() {
                let chunk = self.start(part, Some(memory));
                window.chunks.push_back(chunk.clone());
                tokio::spawn(timeout(ABANDONED_FETCH_TIMEOUT, chunk.data.clone().map(|_| drop(chunk))));
            } else {
                window.chunks.extend((part.start < range.end).then(|| self.start(part.start..range.end, None)));
                break;
            }
        }
        let chunks = window.chunks.iter().filter(|chunk| chunk.range.start < range.end).cloned().collect();
        window.chunks.retain(|chunk| chunk.range.end > range.end);
        chunks
    }

    fn start(&self, range: Range<u64>, memory: Option<SemaphorePermit<'static>>) -> Chunk<E> {
        Chunk { data: (self.spawn_fetch)(range.clone()).shared(), range, _memory: memory.map(Arc::new) }
    }

    async fn collect(&self, chunks: Vec<Chunk<E>>, range: &Range<u64>) -> Result<Vec<Bytes>, E> {
        let mut parts = Vec::with_capacity(chunks.len());
        for chunk in chunks {
            let data = chunk.data.await.inspect_err(|_| self.reset())?;
            assert_eq!(length_of(&data), chunk.range.end - chunk.range.start, "a chunk lies within the file");
            parts.push(slice(&data, chunk.range.start, range));
        }
        Ok(parts)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::read_ahead::policy::tests::{CHUNKS, MIB};
    use crate::units::to_usize;

    #[tokio::test]
    async fn a_scan_fetches_each_chunk_once_and_stays_within_the_budget() {
        static BUDGET: Semaphore = Semaphore::const_new(3);
        let fetched = Arc::new(Mutex::new(Vec::new()));
        let log = fetched.clone();
        let file = ChunkReadAhead::<()>::new(CHUNKS, 20 * MIB, &BUDGET, move |range| {
            log.lock().push(range.start / MIB);
            async move { Ok(Bytes::from(vec![0; to_usize(range.end - range.start)])) }.boxed()
        });
        let parts = file.read(&(0..100), true).await.expect("the fetch succeeds");
        assert_eq!(parts.concat().len(), 100);
        assert_eq!(std::mem::take(&mut *fetched.lock()), [0], "one read is no scan");
        file.read(&(100..200), true).await.expect("the fetch succeeds");
        assert_eq!(*fetched.lock(), [0, 1, 2]);
        let parts = file.read(&(200..4 * MIB), true).await.expect("the fetch succeeds");
        assert_eq!(parts.concat().len(), to_usize(4 * MIB - 200));
        assert_eq!(*fetched.lock(), [0, 1, 2, 3], "without permits, only the requested chunk is fetched");
    }

    #[tokio::test(start_paused = true)]
    async fn a_long_cold_scan_widens_its_window_unless_the_store_is_slow() {
        static BUDGET: Semaphore = Semaphore::const_new(64);
        let scan = Vec::from_iter(CHUNKS.split(0..128 * MIB));
        let fast = round_trips(&BUDGET, Duration::from_millis(50), scan.clone()).await;
        let slow = round_trips(&BUDGET, SLOW_READ, scan).await;
        assert!(fast <= 8, "{fast} round trips");
        assert!(slow >= 15, "{slow} round trips");
    }

    #[tokio::test(start_paused = true)]
    async fn a_cold_scan_of_most_columns_takes_two_round_trips() {
        static BUDGET: Semaphore = Semaphore::const_new(64);
        let columns = Vec::from_iter((0..8).map(|index| index * MIB..index * MIB + 3 * MIB / 4));
        assert_eq!(round_trips(&BUDGET, Duration::from_millis(50), columns).await, 2);
    }

    /// Reads a cold file of 128 MiB in `ranges`, from a store whose requests all take `latency`. Returns the number of
    /// round trips for which the reader has waited. The clock must be paused.
    async fn round_trips(budget: &'static Semaphore, latency: Duration, ranges: Vec<Range<u64>>) -> u128 {
        let file = ChunkReadAhead::<()>::new(CHUNKS, 128 * MIB, budget, move |range| {
            let data = Bytes::from(vec![0; to_usize(range.end - range.start)]);
            tokio::time::sleep(latency).map(|()| Ok(data)).boxed()
        });
        let started = Instant::now();
        for range in ranges {
            file.read(&range, true).await.expect("the fetch succeeds");
            // Lets the tasks of finished chunks return their permits.
            tokio::task::yield_now().await;
        }
        started.elapsed().as_millis() / latency.as_millis()
    }
}
