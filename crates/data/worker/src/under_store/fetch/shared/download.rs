//! The task that downloads a fetch's range, passes the chunks to its readers and writes them to the cache.

mod preview;

use super::{CHUNK_PIECES_MAX, CacheMode, SharedFetch, State};
use crate::activity::Requester;
use crate::block_store::{Lease, Origin, Unread};
use crate::error::WorkerError;
use crate::under_store::fetch::Inner;
use crate::under_store::fetch::verify::RangeCheck;
use bytes::{Buf, Bytes};
use futures::StreamExt;
use futures::stream::BoxStream;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tier::PIECE_BYTES;
use tokio::task::{JoinError, JoinSet};
use tokio::time::{Instant, timeout};
use types::{BlockId, RateKind, Reason};
use ufs::{Failure, Key, Layered, Priority, ReadStream, UfsError, Verb};

/// Maximum concurrent cache writes of one fetch.
const CACHE_WRITES_MAX: usize = 4;
/// Total time that a slow disk may delay a fetch before the fetch bypasses the cache. Loads have no limit.
const DISK_WAIT_MAX: Duration = Duration::from_millis(500);
/// An object up to this size is verified before any of it is delivered, so smaller chunks would not arrive sooner.
const SMALL_OBJECT_BYTES: u64 = 1 << 20;

/// The source and destination of a fetch.
pub struct FetchPlan {
    pub block: BlockId,
    pub origin: Origin,
    pub key: Key,
    /// The block's byte range within the object.
    pub block_range: Range<u64>,
    /// The block that caches the pieces, if they are cached.
    pub lease: Option<Arc<Lease>>,
    /// The fetch waits for neighbours to merge with before it sends its request.
    pub may_merge: bool,
    /// The fetch waits for a slow disk instead of bypassing the cache.
    pub is_load: bool,
    pub requester: Option<Requester>,
}

impl FetchPlan {
    pub fn cache_mode(&self) -> CacheMode {
        if self.lease.is_some() { CacheMode::Fill } else { CacheMode::Bypass }
    }

    /// Returns the priority that the fetch has while no reader waits for it.
    pub fn priority(&self) -> Priority {
        if self.is_load { Priority::Bulk } else { Priority::Prefetch }
    }

    fn count_fetched(&self, inner: &Inner, bytes: u64) {
        let mut fetched = Unread { bytes, attributed_bytes: 0 };
        if let Some(requester) = &self.requester {
            requester.record_fetched(bytes);
            fetched.attributed_bytes = bytes;
        }
        inner.store.count_fetched(self.block, fetched);
    }

    /// Returns the offset of a piece within the object, limited to the end of the block.
    fn object_offset(&self, piece: u32) -> u64 {
        (self.block_range.start + u64::from(piece) * PIECE_BYTES).min(self.block_range.end)
    }
}

/// Runs a fetch until it is complete, fails or is abandoned by its readers.
pub(in crate::under_store::fetch) async fn run(inner: Arc<Inner>, fetch: Arc<SharedFetch>, plan: FetchPlan) {
    inner.metrics.active_fetches.inc();
    let mut guard = FetchGuard { inner: &inner, fetch: &fetch, plan: &plan, outcome: Err(WorkerError::Stopping) };
    guard.outcome = tokio::select! {
        biased;
        outcome = download(&inner, &fetch, &plan) => outcome,
        () = fetch.abandoned() => {
            inner.metrics.fetch_cancels.inc();
            Ok(())
        }
    };
    if let Err(error) = &guard.outcome {
        inner.metrics.fetch_failures.inc();
        tracing::warn!(block = %plan.block, error = %error.sentence(), "fetch from an under store failed");
    }
}

/// Ends a fetch when dropped, even if its task is aborted: unregisters it, publishes the outcome and wakes the readers.
struct FetchGuard<'a> {
    inner: &'a Inner,
    fetch: &'a Arc<SharedFetch>,
    plan: &'a FetchPlan,
    outcome: Result<(), WorkerError>,
}

impl Drop for FetchGuard<'_> {
    fn drop(&mut self) {
        // The table stays locked until the outcome is set, so a reader that finds the fetch gone also sees its error.
        let mut table = self.inner.running.lock();
        table.remove(self.plan.block, self.fetch);
        let outcome = std::mem::replace(&mut self.outcome, Ok(()));
        let corruption = outcome.as_ref().err().filter(|error| error.is_store_corruption());
        if let Some(error) = corruption {
            // The checksum covers the whole object, so any piece may be the corrupt one. Removing the block does not
            // affect the readers that have leased it already.
            if let Some(lease) = &self.plan.lease {
                lease.corruption().set(error);
            }
            self.inner.store.remove(self.plan.block);
            // The other fetches may still hold that piece, so a new reader must not join them.
            table.0.remove(&self.plan.block);
        }
        let mut state = self.fetch.state.lock();
        if corruption.is_some() {
            state.chunks.clear();
        }
        if state.chunks.is_empty() {
            state.reservation = None;
        }
        state.outcome = Some(outcome);
        let unfetched_pieces = state.pending_pieces();
        drop(state);
        drop(table);
        self.inner.store.prefetch_budget().refund(self.plan.block, unfetched_pieces);
        self.fetch.wake_readers.notify_waiters();
        self.inner.metrics.active_fetches.dec();
    }
}

/// Sends the request and processes the response chunk by chunk.
async fn download(inner: &Inner, fetch: &SharedFetch, plan: &FetchPlan) -> Result<(), WorkerError> {
    let mounted = inner.mounts.get(plan.origin.mount).await?;
    let pieces = final_range(inner, fetch, plan).await;
    if pieces.is_empty() {
        return Ok(());
    }
    let namespace_stats = inner.metrics.spaces.stats_of_mount(plan.origin.mount);
    inner.metrics.fetches.inc();
    namespace_stats.record_store_request();
    let range = plan.object_offset(pieces.start)..plan.object_offset(pieces.end);
    let is_small_object = range.start == 0 && range.end == plan.block_range.end && range.end <= SMALL_OBJECT_BYTES;
    let mut body = match Box::pin(preview::open_body(inner, &mounted.layered, fetch, plan, range.clone())).await? {
        Some(body) => body,
        None => open_body(inner, &mounted.layered, fetch, plan, range).await?,
    };
    let to_error = |failure| {
        let source = UfsError::new(Verb::Read, mounted.store.uri(), Some(&plan.key), failure);
        WorkerError::Store { block: plan.block, source }
    };
    let mut cache_writer = CacheWriter::new(fetch, plan);
    // The chunks start small and double, so that the first bytes reach the reader early.
    let mut chunk_pieces = if is_small_object { CHUNK_PIECES_MAX } else { 1 };
    let mut allowed_bytes = 0;
    loop {
        cache_writer.collect_finished();
        let pending = fetch.release_memory(&inner.budget);
        if pending.is_empty() {
            break;
        }
        // A finished cache write can release memory, so it restarts the loop during both of the following waits.
        tokio::select! {
            biased;
            () = fetch.wait_for_readers(inner.store.prefetch_budget(), plan) => {}
            Some(()) = cache_writer.collect_next() => continue,
        }
        let wanted_bytes = u64::from(chunk_pieces.min(pending.end - pending.start)) * PIECE_BYTES;
        let remaining_bytes = plan.block_range.end - plan.object_offset(pending.start);
        let chunk_bytes = inner.budget.chunk_bytes(wanted_bytes).min(remaining_bytes);
        chunk_pieces = (chunk_pieces * 2).min(CHUNK_PIECES_MAX);
        // The wait for the rate limit comes first, so that it holds no buffer.
        if allowed_bytes < chunk_bytes {
            inner.mounts.rates.acquire(plan.origin.mount, RateKind::StoreBandwidth, chunk_bytes - allowed_bytes).await;
            allowed_bytes = chunk_bytes;
        }
        let mut buffer = tokio::select! {
            biased;
            buffer = inner.budget.buffer(chunk_bytes) => buffer,
            Some(()) = cache_writer.collect_next() => continue,
        };
        allowed_bytes -= chunk_bytes;
        let filled = match body.fill(buffer.bytes_mut()).await {
            Ok(filled) => filled,
            Err(error) => return Err(handle_store_error(inner, plan, error).await),
        };
        let got_bytes = u64::try_from(filled).expect("a chunk is at most a MiB");
        if got_bytes < chunk_bytes {
            return Err(to_error(Failure::Short { expected_bytes: chunk_bytes, got_bytes }));
        }
        inner.metrics.fetch_bytes.inc_by(chunk_bytes);
        namespace_stats.record_store_bytes(chunk_bytes);
        plan.count_fetched(inner, chunk_bytes);
        let data = buffer.freeze(filled);
        if let Some(check) = &mut body.check {
            check.record(&data, to_error)?;
        }
        // The readers get the chunk before the cache does, so that they do not wait for its write.
        let cache_mode = fetch.push_chunk(pending.start, data.clone());
        let is_being_cached = cache_mode == CacheMode::Fill && cache_writer.start_write(pending.start, data).await;
        if !is_being_cached {
            inner.metrics.passed_bytes.inc_by(chunk_bytes);
        }
    }
    // Dropping the writer would abort the writes that are still running.
    while cache_writer.collect_next().await.is_some() {}
    // Chunks that were not cached stay in memory until their readers have them.
    let is_drained = |state: &mut State| {
        state.trim(0);
        state.chunks.is_empty().then_some(())
    };
    fetch.wait_for(&fetch.wake_download, is_drained).await;
    Ok(())
}

/// Requests a byte range of the object.
async fn open_body(
    inner: &Inner,
    store: &Layered,
    fetch: &SharedFetch,
    plan: &FetchPlan,
    range: Range<u64>,
) -> Result<ResponseBody, WorkerError> {
    let response = request(inner, store, fetch, plan, range.clone()).await?;
    let check = response.checksum.and_then(|checksum| inner.checks.join(plan.block, checksum, range.start));
    Ok(ResponseBody { stream: response.body, leftover: Bytes::new(), check })
}

async fn request(
    inner: &Inner,
    store: &Layered,
    fetch: &SharedFetch,
    plan: &FetchPlan,
    range: Range<u64>,
) -> Result<ReadStream, WorkerError> {
    let started = Instant::now();
    // The condition keeps the bytes of a newer object out of this generation's blocks.
    let version = plan.origin.fingerprint.as_ref();
    let response = store.read_with_priority(&plan.key, range, version, fetch.priority.clone()).await;
    inner.metrics.fetch_seconds.record(started.elapsed());
    let mut response = match response {
        Ok(response) => response,
        Err(error) => return Err(handle_store_error(inner, plan, error).await),
    };
    if let Some(headers) = response.headers.take().filter(|_| plan.is_load && plan.block.index() == 0) {
        inner.loaded_headers.lock().insert(plan.block, headers);
    }
    Ok(response)
}

/// Merges the fetch with its neighbours if the plan allows that, and returns the pieces to request.
async fn final_range(inner: &Inner, fetch: &SharedFetch, plan: &FetchPlan) -> Range<u32> {
    if plan.may_merge {
        fetch.wait_for_neighbours().await;
    }
    let table = inner.running.lock();
    fetch.seal(if plan.may_merge { table.of_block(plan.block) } else { &[] })
}

/// Converts an error of the under store. If the object has changed or is gone, also drops the file's cached metadata
/// and reports the change to the master.
async fn handle_store_error(inner: &Inner, plan: &FetchPlan, error: UfsError) -> WorkerError {
    if error.reason() == Reason::StoreDenied {
        inner.mounts.record_refused_read(plan.origin.mount, &plan.key);
    }
    if !error.is_changed() && !error.is_not_found() {
        return WorkerError::Store { block: plan.block, source: error };
    }
    inner.metrics.changed_objects.inc();
    let container = plan.block.container();
    inner.resolver.forget(container);
    // The readers fail only after the report, so that their clients then find the new generation at the master.
    if let Err(error) = inner.resolver.link().report_changed(container, plan.origin.fingerprint.as_ref()).await {
        tracing::warn!(%container, error = %error.sentence(), "cannot report a changed object to the master");
    }
    WorkerError::Superseded { block: plan.block }
}

/// Copies a response, which arrives in parts of any size, into the buffers of chunks.
struct ResponseBody {
    stream: BoxStream<'static, Result<Bytes, UfsError>>,
    /// Received bytes that did not fit the previous buffer.
    leftover: Bytes,
    check: Option<RangeCheck>,
}

impl ResponseBody {
    /// Fills `buffer` and returns the number of bytes copied, which is smaller only if the response has ended.
    async fn fill(&mut self, buffer: &mut [u8]) -> Result<usize, UfsError> {
        let mut filled = 0;
        while filled < buffer.len() {
            if self.leftover.is_empty() {
                let Some(part) = self.stream.next().await else { break };
                self.leftover = part?;
            }
            let length = self.leftover.len().min(buffer.len() - filled);
            self.leftover.copy_to_slice(&mut buffer[filled..filled + length]);
            filled += length;
        }
        Ok(filled)
    }
}

/// Writes the chunks of one fetch to the cache in the background.
struct CacheWriter<'a> {
    fetch: &'a SharedFetch,
    lease: Option<&'a Arc<Lease>>,
    /// A successful write returns the first piece of its chunk.
    writes: JoinSet<Result<u32, WorkerError>>,
    /// The unused part of [`DISK_WAIT_MAX`].
    remaining_wait: Duration,
}

impl<'a> CacheWriter<'a> {
    fn new(fetch: &'a SharedFetch, plan: &'a FetchPlan) -> CacheWriter<'a> {
        let remaining_wait = if plan.is_load { Duration::MAX } else { DISK_WAIT_MAX };
        CacheWriter { fetch, lease: plan.lease.as_ref(), writes: JoinSet::new(), remaining_wait }
    }

    /// Starts to write a chunk as soon as a slot is free. If the disk is too slow for that, makes the fetch bypass the
    /// cache and returns false.
    async fn start_write(&mut self, first_piece: u32, data: Bytes) -> bool {
        let Some(lease) = self.lease.cloned() else { return false };
        if self.writes.len() >= CACHE_WRITES_MAX {
            let started = Instant::now();
            if timeout(self.remaining_wait, self.collect_next()).await.is_err() {
                self.fetch.bypass_cache();
                return false;
            }
            self.remaining_wait = self.remaining_wait.saturating_sub(started.elapsed());
        }
        self.writes.spawn(async move { lease.fill(first_piece, data).await.map(|_| first_piece) });
        true
    }

    /// Records the writes that have finished, without waiting.
    fn collect_finished(&mut self) {
        while let Some(result) = self.writes.try_join_next() {
            self.record(result);
        }
    }

    /// Waits for one write and records it. Returns `None` if no write is running. Cancel-safe.
    async fn collect_next(&mut self) -> Option<()> {
        let result = self.writes.join_next().await?;
        self.record(result);
        Some(())
    }

    /// Marks a chunk as cached. After a failed write, the rest of the fetch bypasses the cache.
    fn record(&self, result: Result<Result<u32, WorkerError>, JoinError>) {
        match result {
            Ok(Ok(first_piece)) => self.fetch.mark_cached(first_piece),
            Ok(Err(error)) => {
                if self.fetch.bypass_cache() == CacheMode::Fill {
                    tracing::debug!(error = %error.sentence(), "fetched bytes are not cached");
                }
            }
            Err(_) => return,
        }
        self.fetch.wake_readers.notify_waiters();
    }
}
