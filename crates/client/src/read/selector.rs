//! Chooses the source of each chunk, for sequential and positioned reads alike.
//!
//! [`Selector::next_chunk`] holds the order of escalation:
//!
//! 1. Read from the first worker that accepts the request (`open`).
//! 2. While that worker is slow, race it against another worker and the under store (`race`).
//! 3. If it fails, continue at the same offset with the next worker.
//! 4. If all workers fail, read from the under store, if this client has credentials for it.
//! 5. If that is impossible, and the workers were skipped or timed out, try all workers once more.
//!
//! After that, `retry` decides whether the read starts over.

mod open;
mod race;

use super::Generation;
use super::fallback::FallbackRead;
use super::plan::BlockRange;
use super::throughput::{Throughput, Trial};
use crate::cluster::silence::StoreTraffic;
use crate::transport::ReadStream;
use crate::units::length_of;
use crate::{Error, FileStatus, FileSystem, Result, WorkerStatus};
use bytes::Bytes;
use race::Winner;
use std::collections::VecDeque;
use std::ops::Range;
use std::pin::pin;
use std::time::Duration;
use tokio::time::{Instant, timeout};
use tonic::Status;
use types::{ErrorKind, Reason};

/// The source selection for one kind of read of a file. The caller holds the current source between chunks.
pub(super) struct Selector<'a> {
    file: &'a Generation,
    is_sequential: bool,
}

/// An open stream from a worker.
pub(super) struct WorkerSource {
    pub stream: ReadStream,
    pub worker: WorkerStatus,
    /// The workers that can replace this one, best first.
    pub alternatives: VecDeque<WorkerStatus>,
}

/// An open read from the under store.
pub(super) struct StoreSource {
    read: FallbackRead,
    /// The comparison with a slow worker, until it is decided.
    trial: Option<Trial>,
    has_lost_trial: bool,
}

/// The outcome of [`Selector::next_chunk`].
pub(super) enum Delivery {
    Worker(WorkerChunk),
    /// The read continues from the under store, whose first chunk has arrived.
    Store(StoreSource),
}

/// A chunk from a worker, and the source to continue with.
pub(super) struct WorkerChunk {
    pub data: Bytes,
    pub source: WorkerSource,
    pub waited: Duration,
    /// Whether the stream had delivered nothing before.
    pub starts_stream: bool,
}

/// The state of one read call that outlasts a change of source.
#[derive(Default)]
pub(super) struct Progress {
    /// Whether the call has collected data that it has not returned yet.
    pub holds_data: bool,
    /// Whether a worker has reported that chunks which it sent before were corrupt.
    pub is_invalidated: bool,
    has_retried_workers: bool,
}

impl<'a> Selector<'a> {
    pub fn sequential(file: &'a Generation) -> Selector<'a> {
        Selector { file, is_sequential: true }
    }

    pub fn positioned(file: &'a Generation) -> Selector<'a> {
        Selector { file, is_sequential: false }
    }

    /// Returns the first chunk of `part`, or hands the read over to the under store.
    ///
    /// `current` is a stream that is positioned at `part`, or the error that prevented opening one. The error returned
    /// is that of the last worker.
    pub async fn next_chunk(
        &self,
        mut current: Result<WorkerSource>,
        part: BlockRange,
        progress: &mut Progress,
    ) -> Result<Delivery> {
        loop {
            // The recovery futures are boxed because they are large and rarely needed.
            let mut source = match current {
                Ok(source) => source,
                // A lasting error, such as a denial, is final. Corruption is not, because the store has its own copy.
                Err(failure) if !failure.kind().is_transient() && failure.kind() != ErrorKind::Corrupt => {
                    return Err(failure);
                }
                Err(failure) => match Box::pin(self.fall_back(part)).await {
                    Some(store) => return Ok(Delivery::Store(store)),
                    None => Box::pin(self.retry_workers(part, failure, progress)).await?,
                },
            };
            let starts_stream = !source.stream.has_begun();
            let started = Instant::now();
            let (error, status) = match self.race(&mut source, part).await {
                Winner::Store(read) => return Ok(Delivery::Store(StoreSource::new(read, None))),
                Winner::Worker(Ok(Some(data))) => {
                    return Ok(Delivery::Worker(WorkerChunk {
                        data,
                        source,
                        waited: started.elapsed(),
                        starts_stream,
                    }));
                }
                // `part` is never empty, so the worker's block is shorter than the master has recorded.
                Winner::Worker(Ok(None)) => {
                    let error = self.file.short_block_error(part);
                    let status = Status::data_loss(error.to_string());
                    (error, status)
                }
                Winner::Worker(Err(status)) => (Error::refused("read", self.path(), &status), status),
            };
            // The data as a whole did not match the under store's checksum, so the earlier chunks are invalid too.
            if rpc::invalidates_sent_data(&status) {
                self.file.integrity.record_mismatch(status.message());
                // Another source can take over only if none of those chunks was kept or returned.
                if progress.holds_data || !starts_stream || self.file.integrity.is_violated() {
                    progress.is_invalidated = true;
                    return Err(error);
                }
            }
            self.file.fs.shared.workers.record_failure(&source.worker, source.stream.connection(), &status);
            // A store that reports a changed object is working.
            let has_changed = rpc::reason_of(&status) == Reason::Stale;
            if rpc::is_server_response(&status) && error.kind().is_transient() && !has_changed {
                self.prefer_foreign_copies(&source.worker, &mut source.alternatives, part);
            }
            current = self.open_first(part, source.alternatives, Some(error)).await;
        }
    }

    /// Moves the holders of `part` to the front of `alternatives`, if a live worker has `failed` to fetch a block that
    /// another zone holds. The zone's other workers would wait for the same under store.
    fn prefer_foreign_copies(
        &self,
        failed: &WorkerStatus,
        alternatives: &mut VecDeque<WorkerStatus>,
        part: BlockRange,
    ) {
        let workers = &self.file.fs.shared.workers;
        let is_holder =
            |worker: &WorkerStatus| self.file.is_cached_on(worker, part) && !workers.is_avoided(worker.worker);
        if !is_holder(failed) && alternatives.iter().any(|other| workers.is_foreign(other.worker) && is_holder(other)) {
            workers.record_store_failure(&self.file.status);
            alternatives.make_contiguous().sort_by_cached_key(|other| !is_holder(other));
        }
    }

    /// Starts to read `part` from the under store, to compare it with a `worker` whose `throughput` seems low.
    ///
    /// Returns `None` if there is no fallback, the worker was compared recently, or the store is slow to respond.
    pub async fn start_trial(
        &self,
        worker: &WorkerStatus,
        throughput: Throughput,
        part: BlockRange,
    ) -> Option<StoreSource> {
        let shared = &self.file.fs.shared;
        let delay = shared.fallbacks.delay().filter(|_| !self.file.status.is_rate_limited())?;
        let fallback =
            shared.fallbacks.for_file(&self.file.status).filter(|_| shared.workers.claim_comparison(worker))?;
        match timeout(delay, fallback.open(self.file_range(part))).await {
            Ok(Ok(read)) => return Some(StoreSource::new(read, Some(Trial::new(worker.clone(), throughput)))),
            Ok(Err(error)) => {
                tracing::debug!(path = %self.path(), %error, "cannot read the under store to compare it with a slow worker")
            }
            Err(_) => tracing::debug!(path = %self.path(), "under store is slower than the slow worker"),
        }
        None
    }

    async fn fall_back(&self, part: BlockRange) -> Option<StoreSource> {
        let fallback = self.file.fs.shared.fallbacks.for_file(&self.file.status)?;
        match fallback.open(self.file_range(part)).await {
            Ok(read) => Some(StoreSource::new(read, None)),
            Err(error) => {
                tracing::warn!(path = %self.path(), %error, "workers failed and so did the under-store fallback");
                None
            }
        }
    }

    /// Tries all workers again, including avoided ones, without the short timeout that a fallback justifies.
    ///
    /// Returns `failure` if it is a worker's response, or if this read has already made the attempt.
    async fn retry_workers(&self, part: BlockRange, failure: Error, progress: &mut Progress) -> Result<WorkerSource> {
        let is_unreachable = matches!(failure, Error::NoWorker { .. } | Error::Worker { .. });
        if !is_unreachable || progress.has_retried_workers {
            return Err(failure);
        }
        progress.has_retried_workers = true;
        let workers = self.all_candidates(part).await?;
        self.open_within(None, part, workers, Some(failure)).await
    }

    /// Returns the file range that the under store must deliver to replace the workers from the start of `part`.
    fn file_range(&self, part: BlockRange) -> Range<u64> {
        let start = self.file.status.blocks[part.index].offset + part.offset;
        start..if self.is_sequential { self.file.stream_end() } else { start + part.length }
    }

    /// Waits for the next chunk of `stream`, unless `worker` and its under store stay silent.
    async fn receive(
        &self,
        stream: &mut ReadStream,
        worker: &WorkerStatus,
    ) -> std::result::Result<Option<Bytes>, Status> {
        self.file.fs.shared.workers.unless_silent(worker, self.traffic(), pin!(stream.next())).await
    }

    fn traffic(&self) -> StoreTraffic {
        StoreTraffic::Download { mount_id: self.file.status.mount_id }
    }

    fn path(&self) -> &str {
        self.file.status.path.as_str()
    }
}

impl StoreSource {
    fn new(read: FallbackRead, trial: Option<Trial>) -> StoreSource {
        StoreSource { read, trial, has_lost_trial: false }
    }

    /// Returns the next chunk of `file`, or `None` at the end. A worker that loses its trial is avoided. Cancel-safe.
    pub async fn next(&mut self, fs: &FileSystem, file: &FileStatus) -> Result<Option<Bytes>> {
        let started = Instant::now();
        let next = self.read.next().await.map_err(|source| Error::Store { path: file.path.to_string(), source })?;
        if let (Some(data), Some(trial)) = (&next, &mut self.trial)
            && let Some(is_store_faster) = trial.record(length_of(data), started.elapsed())
        {
            if is_store_faster {
                fs.shared.workers.record_slow(&trial.worker, 1);
            }
            self.has_lost_trial = !is_store_faster;
            self.trial = None;
        }
        Ok(next)
    }

    /// Returns whether the worker turned out to be no slower, so that the read should return to it.
    pub fn has_lost_trial(&self) -> bool {
        self.has_lost_trial
    }

    /// Returns whether the read has bypassed the workers for long enough to try them again.
    pub fn is_expired(&self) -> bool {
        self.read.is_expired()
    }
}

/// Returns whether a fallback read found corrupt data. That invalidates its earlier chunks, so the read must fail.
pub(super) fn is_store_corruption(error: &Error) -> bool {
    matches!(error, Error::Store { source, .. } if source.is_damaged())
}
