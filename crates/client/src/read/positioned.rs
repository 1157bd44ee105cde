//! Positioned reads of one or many ranges. They do not move the sequential position.

use super::Generation;
use super::batch::{Part, read_parts};
use super::plan::{self, BlockRange};
use super::selector::{Delivery, Progress, Selector, StoreSource, WorkerChunk, WorkerSource, is_store_corruption};
use super::throughput::{TRIAL_BYTES, Throughput};
use crate::transport::{BATCHED_BYTES_MAX, FdLease};
use crate::units::{length_of, to_usize};
use crate::{Error, Result};
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::{self, StreamExt, TryStreamExt};
use std::ops::Range;
use std::sync::Arc;
use tokio::time::Instant;

/// Maximum number of blocks that one positioned read fetches concurrently.
const PARALLEL_FETCHES: usize = 4;
/// Ranges this close together are read as one, because a request costs a worker as much as this many bytes.
const GAP_BYTES: u64 = 16 << 10;
/// Maximum number of leases that a file keeps between positioned reads.
const LEASES_MAX: usize = 32;

impl Generation {
    /// See [`crate::Reader::read_at`].
    pub(super) async fn read_at(&self, offset: u64, length: u64) -> Result<Bytes> {
        let mut chunks = self.read_chunks_at(offset, length).await?;
        Ok(if chunks.len() == 1 { chunks.swap_remove(0) } else { chunks.concat().into() })
    }

    /// Like [`Generation::read_at`], but returns the chunks as they arrived.
    pub(super) async fn read_chunks_at(&self, offset: u64, length: u64) -> Result<Vec<Bytes>> {
        self.check_offset(offset)?;
        self.integrity.check(&self.status)?;
        let end = offset.saturating_add(length).min(self.status.length);
        self.fs.shared.hints.files.record_read(end - offset);
        let parts: Vec<BlockRange> = plan::block_ranges(&self.status.blocks, offset, end).collect();
        match parts[..] {
            [part] => self.fetch(part).await,
            _ => stream::iter(parts).map(|part| self.fetch(part)).buffered(PARALLEL_FETCHES).try_concat().await,
        }
    }

    /// See [`crate::Reader::read_ranges`].
    pub(super) fn read_ranges<'a>(&'a self, ranges: &'a [Range<u64>]) -> BoxFuture<'a, Result<Vec<Bytes>>> {
        Box::pin(async move {
            ranges.iter().try_for_each(|range| self.check_offset(range.start))?;
            let ranges: Vec<_> = ranges.iter().map(|range| range.start..range.end.min(self.status.length)).collect();
            let merged = plan::merged(&ranges, GAP_BYTES, BATCHED_BYTES_MAX);
            let parts: Vec<Part> = merged.iter().map(|range| Part { file: self, range: range.clone() }).collect();
            let data: Vec<Bytes> = read_parts(&self.fs, &parts).await.into_iter().collect::<Result<_>>()?;
            let slice = |range: &Range<u64>| {
                if range.is_empty() {
                    return Bytes::new();
                }
                let index = merged.partition_point(|part| part.end <= range.start);
                let start = merged[index].start;
                data[index].slice(to_usize(range.start - start)..to_usize(range.end - start))
            };
            Ok(ranges.iter().map(slice).collect())
        })
    }

    fn check_offset(&self, offset: u64) -> Result<()> {
        let length = self.status.length;
        if offset > length {
            Err(Error::OutOfRange { path: self.status.path.to_string(), offset, length })
        } else {
            Ok(())
        }
    }

    /// Reads a range of one block from the sources that the selector chooses, and returns its chunks in order.
    pub(super) fn fetch(&self, part: BlockRange) -> BoxFuture<'_, Result<Vec<Bytes>>> {
        Box::pin(async move {
            let selector = Selector::positioned(self);
            let candidates = selector.candidates(part).await;
            let started = Instant::now();
            let mut source = match candidates {
                Ok(workers) => selector.open_first(part, workers, None).await,
                Err(error) => Err(error),
            };
            let first_worker = source.as_ref().ok().map(|source| source.worker.worker);
            let mut fetch =
                Fetch { file: self, remaining: part, chunks: Vec::new(), throughput: Throughput::default() };
            let mut progress = Progress::default();
            while fetch.remaining.length > 0 {
                progress.holds_data = !fetch.chunks.is_empty();
                let next = match selector.next_chunk(source, fetch.remaining, &mut progress).await? {
                    Delivery::Worker(chunk) => fetch.take_from_worker(chunk).await?,
                    Delivery::Store(store) => fetch.take_from_store(store).await?,
                };
                match next {
                    Next::ReadFrom(next) => source = next,
                    Next::CompletedByStore => return Ok(fetch.chunks),
                }
            }
            if let Ok(source) = source {
                source.stream.lease().inspect(|lease| self.retain_lease(lease));
                // The time says nothing about this worker if it includes another worker's attempt or a rate limit.
                if Some(source.worker.worker) == first_worker && !self.status.is_rate_limited() {
                    self.fs.record_latency(self.status.mount_id, &source.worker, part.length, started.elapsed());
                }
            }
            Ok(fetch.chunks)
        })
    }

    /// Returns whether an earlier positioned read has leased the block at `offset`, and found it in memory.
    pub(super) fn is_in_memory_at(&self, offset: u64) -> bool {
        let part = plan::block_ranges(&self.status.blocks, offset, self.status.length).next();
        part.is_some_and(|part| self.leases.lock().iter().any(|lease| lease.reads_from_memory(part.block)))
    }

    /// Keeps a lease for the next positioned read, and releases the least recently used one at the limit.
    pub(super) fn retain_lease(&self, lease: &Arc<FdLease>) {
        let mut leases = self.leases.lock();
        if leases.last().is_some_and(|last| Arc::ptr_eq(last, lease)) {
            return;
        }
        leases.retain(|other| other.block() != lease.block());
        if leases.len() >= LEASES_MAX {
            leases.remove(0);
        }
        leases.push(lease.clone());
    }
}

/// A positioned read of one block range, in progress.
struct Fetch<'a> {
    file: &'a Generation,
    remaining: BlockRange,
    chunks: Vec<Bytes>,
    /// The workers' throughput since it was last evaluated.
    throughput: Throughput,
}

/// How a fetch continues after a delivery.
enum Next {
    /// The selector continues with this stream, or recovers from this failure to open one.
    ReadFrom(Result<WorkerSource>),
    CompletedByStore,
}

impl Fetch<'_> {
    /// Appends a worker's chunk. If the worker is slow and enough data remains, tries the under store for the rest.
    async fn take_from_worker(&mut self, chunk: WorkerChunk) -> Result<Next> {
        let WorkerChunk { data, mut source, waited, .. } = chunk;
        self.throughput.record(length_of(&data), waited);
        self.push(data);
        let selector = Selector::positioned(self.file);
        let store = match self.throughput.take_if_slow() {
            Some(slow) if self.remaining.length >= TRIAL_BYTES => {
                selector.start_trial(&source.worker, slow, self.remaining).await
            }
            _ => None,
        };
        let Some(store) = store else { return Ok(Next::ReadFrom(Ok(source))) };
        match self.drain(store).await {
            Err(error) if is_store_corruption(&error) => return Err(error),
            _ if self.remaining.length == 0 => return Ok(Next::CompletedByStore),
            // The store failed or lost the trial, so the same worker continues at the new offset.
            _ => source.alternatives.push_front(source.worker),
        }
        Ok(Next::ReadFrom(selector.open_first(self.remaining, source.alternatives, None).await))
    }

    /// Reads the rest from the under store. If that fails, returns to the workers, including the avoided ones.
    async fn take_from_store(&mut self, store: StoreSource) -> Result<Next> {
        let Err(error) = self.drain(store).await else { return Ok(Next::CompletedByStore) };
        if is_store_corruption(&error) {
            return Err(error);
        }
        let selector = Selector::positioned(self.file);
        let workers = selector.all_candidates(self.remaining).await.unwrap_or_default();
        Ok(Next::ReadFrom(selector.open_first(self.remaining, workers, Some(error)).await))
    }

    /// Appends chunks from `store` until the range is complete or the store loses a trial.
    async fn drain(&mut self, mut store: StoreSource) -> Result<()> {
        while self.remaining.length > 0 && !store.has_lost_trial() {
            let next = store.next(&self.file.fs, &self.file.status).await?;
            self.push(next.ok_or_else(|| self.file.short_block_error(self.remaining))?);
        }
        Ok(())
    }

    fn push(&mut self, data: Bytes) {
        super::retry::record_progress();
        self.remaining.offset += length_of(&data);
        self.remaining.length -= length_of(&data);
        self.chunks.push(data);
    }
}
