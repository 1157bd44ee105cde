//! An open file, read in concurrent chunks.
//!
//! All streams share two memory budgets, and an idle stream holds no data.

use crate::error::{Exception, Result};
use crate::handles;
use crate::hits::Hits;
use crate::runtime;
use bytes::Bytes;
use client::FileSystem;
use client::guard::Guard;
use client::read_ahead::{ChunkPolicy, ChunkReadAhead};
use parking_lot::Mutex;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::sleep;
use types::FileId;

const READ_AHEAD: ChunkPolicy = ChunkPolicy {
    // A worker fetches this much for a miss, so each chunk is one request to the store.
    chunk_bytes: 1 << 20,
    window_bytes: 8 << 20,
    // This is the size of the Java stream's buffer.
    small_read_bytes: 64 << 10,
};
/// A stream loses its read-ahead data after one to two of these intervals without a read.
const IDLE_INTERVAL: Duration = Duration::from_secs(5);

/// Bytes of the reads in progress. Further reads wait.
static READ_BUDGET: Semaphore = Semaphore::const_new(64 << 20);
/// Chunks read ahead. When they run out, streams read on demand.
static AHEAD_BUDGET: Semaphore = Semaphore::const_new(64);

pub struct Reader {
    file: Arc<client::Reader>,
    chunks: ChunkReadAhead<Exception>,
    hits: Arc<Hits>,
    /// The version at the open. The first read switches to a newer one if this one is neither cached nor stored.
    opened: FileId,
    /// The guard that is yet to be told of such a switch.
    guard: Mutex<Option<Arc<Guard>>>,
}

/// The result of a read.
pub struct Data {
    pub parts: Vec<Bytes>,
    /// Exact for fully cached and for uncached blocks, and an estimate for partly cached ones.
    pub cached_bytes: u64,
    _memory: SemaphorePermit<'static>,
}

impl Reader {
    pub fn new(fs: &FileSystem, file: client::Reader) -> Reader {
        let file = Arc::new(file.with_own_read_ahead());
        let hits = Arc::new(Hits::new(fs, &file));
        let source = file.clone();
        let source_hits = hits.clone();
        let chunks = ChunkReadAhead::new(READ_AHEAD, file.status().length, &AHEAD_BUDGET, move |range| {
            let file = source.clone();
            let hits = source_hits.clone();
            runtime::spawn(move || async move {
                hits.before_fetch(&range).await?;
                Ok(file.read_at(range.start, range.end - range.start).await?)
            })
        });
        let opened = file.status().file;
        Reader { file, chunks, hits, opened, guard: Mutex::default() }
    }

    /// Makes the reader tell `guard` if it serves a newer version than it was opened with.
    pub fn with_guard(self, guard: &Arc<Guard>) -> Reader {
        Reader { guard: Mutex::new(Some(Arc::clone(guard))), ..self }
    }

    /// Reads `range`, which lies within the file and has at most 8 MiB. It is a part of the application's read, which
    /// ends at `read_end`. Cancel-safe.
    pub async fn read(&self, range: Range<u64>, read_end: u64, reads_ahead: bool) -> Result<Data> {
        let length = u32::try_from(range.end - range.start).expect("Java splits long reads");
        let cached_bytes = self.hits.count(&range).await?;
        let memory = READ_BUDGET.acquire_many(length).await.expect("the semaphore is never closed");
        let is_cold = cached_bytes < u64::from(length);
        let parts = if reads_ahead {
            self.chunks.read_part(&range, read_end, is_cold).await?
        } else {
            self.chunks.read_exactly(&range).await?
        };
        let served = self.file.status();
        if served.file != self.opened
            && let Some(guard) = self.guard.lock().take()
        {
            guard.record_verified_open(None, &served.path);
        }
        Ok(Data { parts, cached_bytes, _memory: memory })
    }

    pub fn unbuffer(&self) {
        self.chunks.reset();
    }
}

/// Returns the memory of idle streams to the read-ahead budget. Runs forever.
pub async fn release_idle_buffers() {
    loop {
        sleep(IDLE_INTERVAL).await;
        for reader in handles::all().iter().filter_map(|handle| handle.object::<Reader>()) {
            reader.chunks.release_if_idle();
        }
    }
}
