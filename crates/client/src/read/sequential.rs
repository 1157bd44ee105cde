//! Sequential reads, which stream one block at a time and keep their source open between calls.

use super::Generation;
use super::hints::BlockRun;
use super::plan::{self, BlockRange};
use super::selector::{Delivery, Progress, Selector, StoreSource, WorkerChunk, WorkerSource, is_store_corruption};
use super::throughput::Throughput;
use crate::transport::PendingLease;
use crate::units::length_of;
use crate::{Result, WorkerStatus};
use bytes::Bytes;
use futures::future::BoxFuture;
use std::time::Duration;
use tokio::time::Instant;

/// Distance from the end of a leased block at which the next block's lease is requested. The worker grants a lease in
/// less time than the reader needs for this many bytes.
const LEASE_AHEAD_BYTES: u64 = 8 << 20;

/// The state of a file's sequential read. At most one of `worker` and `store` is set.
#[derive(Default)]
pub(super) struct Cursor {
    pub position: u64,
    /// The end offset of the last chunk that a worker delivered.
    pub delivered_end: u64,
    pub hints: BlockRun,
    /// The stream for the rest of the current block.
    worker: Option<WorkerSource>,
    /// The fallback read for the rest of the file.
    store: Option<StoreSource>,
    /// The lease on the next block, requested before the reader reaches it.
    next_lease: Option<PendingLease>,
    /// The workers' throughput since it was last evaluated.
    throughput: Throughput,
    /// The worker of the last chunk and its throughput, if that calls for a comparison with the under store.
    slow_worker: Option<(WorkerStatus, Throughput)>,
    /// The time spent waiting since the start of the file. `None` unless workers have delivered all of it so far.
    total_wait: Option<Duration>,
}

impl Generation {
    pub(super) fn seek(&mut self, position: u64) {
        if position != self.cursor.position {
            let Cursor { delivered_end, throughput, .. } = self.cursor;
            self.cursor = Cursor {
                position,
                delivered_end,
                throughput,
                hints: BlockRun::starting_at(position),
                ..Cursor::default()
            };
        }
    }

    /// Sets the end of sequential reads, and closes the sources that were opened for another end.
    pub(super) fn set_end(&mut self, end: u64) {
        self.end = Some(end);
        self.cursor.worker = None;
        self.cursor.store = None;
    }

    /// See [`crate::Reader::next_chunk`].
    pub(super) fn next_chunk(&mut self) -> BoxFuture<'_, Result<Option<Bytes>>> {
        Box::pin(async move {
            let retry = self.fs.read_retry();
            let started = Instant::now();
            let mut retries = 0;
            let mut progress = Progress::default();
            while self.cursor.position < self.stream_end() {
                let part = self.rest_of_block().expect("the blocks cover the file");
                if let Some((worker, throughput)) = self.cursor.slow_worker.take()
                    && let Some(store) = Selector::sequential(self).start_trial(&worker, throughput, part).await
                {
                    self.cursor.store = Some(store);
                    self.cursor.worker = None;
                }
                if let Some(data) = self.next_from_store().await? {
                    self.cursor.total_wait = None;
                    self.cursor.position += length_of(&data);
                    return Ok(Some(data));
                }
                // The stream leaves the cursor during the wait. A cancelled call thus drops it, and the next call opens
                // a new one at the position.
                let source = match self.cursor.worker.take() {
                    Some(source) => Ok(source),
                    None => self.open_block(part).await,
                };
                match Selector::sequential(self).next_chunk(source, part, &mut progress).await {
                    Ok(Delivery::Worker(chunk)) => return Ok(Some(self.advance(chunk, part))),
                    Ok(Delivery::Store(store)) => self.cursor.store = Some(store),
                    // Continuing would hide that the caller holds corrupt data.
                    Err(error) if progress.is_invalidated => return Err(error),
                    Err(error) => {
                        retry.wait(error, started, retries).await?;
                        retries += 1;
                        progress = Progress::default();
                    }
                }
            }
            Ok(None)
        })
    }

    /// Returns the range from the position to the end of its block or of the read.
    fn rest_of_block(&self) -> Option<BlockRange> {
        plan::block_ranges(&self.status.blocks, self.cursor.position, self.stream_end()).next()
    }

    async fn open_block(&self, part: BlockRange) -> Result<WorkerSource> {
        let selector = Selector::sequential(self);
        let workers = selector.candidates(part).await?;
        selector.open_first(part, workers, None).await
    }

    /// Moves the cursor past `chunk`, which is the start of `part`, and prepares for the following data.
    fn advance(&mut self, chunk: WorkerChunk, part: BlockRange) -> Bytes {
        let WorkerChunk { data, source, waited, starts_stream } = chunk;
        let cursor = &mut self.cursor;
        let length = length_of(&data);
        if starts_stream {
            // The new stream holds the lease now.
            cursor.next_lease = None;
        }
        cursor.total_wait =
            if cursor.position == 0 { Some(waited) } else { cursor.total_wait.map(|total| total + waited) };
        cursor.position += length;
        cursor.delivered_end = cursor.position;
        if let Some(total) = cursor.total_wait.filter(|_| cursor.position == self.status.length)
            && !self.status.is_rate_limited()
        {
            self.fs.record_latency(self.status.mount_id, &source.worker, cursor.position, total);
        }
        cursor.throughput.record(length, waited);
        cursor.slow_worker = cursor.throughput.take_if_slow().map(|slow| (source.worker.clone(), slow));
        let remaining_bytes = part.length - length;
        self.lease_next_block(&source, remaining_bytes);
        self.fs.shared.hints.files.record_read(length);
        self.hint_next_blocks();
        // A stream covers one block, because the next block may be on another worker.
        self.cursor.worker = (remaining_bytes > 0).then_some(source);
        data
    }

    /// Near the end of a short-circuit read, requests a lease on the next block if the same worker caches it.
    fn lease_next_block(&mut self, source: &WorkerSource, remaining_bytes: u64) {
        if self.cursor.next_lease.is_some() || remaining_bytes > LEASE_AHEAD_BYTES {
            return;
        }
        let block_end = self.cursor.position + remaining_bytes;
        let next = plan::block_ranges(&self.status.blocks, block_end, self.stream_end()).next();
        let next = next.filter(|next| self.may_lease(next.index) && self.is_cached_on(&source.worker, *next));
        self.cursor.next_lease = next.and_then(|next| source.stream.request_lease(next.block));
    }

    /// Returns the next chunk of the fallback read, or `None` if the read should use the workers.
    ///
    /// An expired fallback ends at the next block boundary. The only error is corrupt data.
    async fn next_from_store(&mut self) -> Result<Option<Bytes>> {
        let Some(store) = self.cursor.store.as_mut() else { return Ok(None) };
        let is_block_start = self.cursor.position.is_multiple_of(self.status.block_bytes.max(1));
        let next =
            if is_block_start && store.is_expired() { Ok(None) } else { store.next(&self.fs, &self.status).await };
        let next = match next {
            Ok(next) => next,
            Err(error) if is_store_corruption(&error) => return Err(error),
            Err(error) => {
                tracing::debug!(path = %self.status.path, %error, "under-store fallback failed; returning to the workers");
                None
            }
        };
        if next.is_none() || store.has_lost_trial() {
            self.cursor.store = None;
        }
        Ok(next)
    }
}
