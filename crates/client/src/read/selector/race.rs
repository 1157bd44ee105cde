//! Races a slow worker against another worker and the under store, and continues with the fastest source.

use super::{Selector, WorkerSource};
use crate::WorkerStatus;
use crate::cluster::link;
use crate::cluster::workers::PROBE_TIMEOUT;
use crate::read::fallback::FallbackRead;
use crate::read::hedge::{Hedges, STUCK_TIMEOUT};
use crate::read::latency::ReadClass;
use crate::read::plan::BlockRange;
use crate::transport::ReadStream;
use bytes::Bytes;
use std::collections::VecDeque;
use std::pin::pin;
use std::time::Duration;
use tokio::time::{Instant, timeout};
use tonic::Status;
use types::ErrorKind;

/// How long a worker that responds to probes may send no data before a worker without the block is also tried.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(30);

/// The source that responded first.
pub(super) enum Winner {
    Worker(Result<Option<Bytes>, Status>),
    Store(FallbackRead),
}

impl Selector<'_> {
    /// Waits for the next chunk of `part` from `source`.
    ///
    /// If that takes unusually long, the request is hedged, and a faster worker replaces the one in `source`. The
    /// result is an error status if the worker hangs and no other one can serve the block.
    pub(super) async fn race(&self, source: &mut WorkerSource, part: BlockRange) -> Winner {
        let hedges = self.hedges(&source.alternatives, part);
        let started = Instant::now();
        let outcome = {
            let mut primary = pin!(self.race_with_store(&mut source.stream, &source.worker, part));
            match timeout(hedges.map_or(STUCK_TIMEOUT, Hedges::delay), &mut primary).await {
                Ok(winner) => Ok(winner),
                Err(_) => {
                    hedges.inspect(|hedges| hedges.spend());
                    tokio::select! {
                        biased;
                        winner = &mut primary => Ok(winner),
                        hedged = Box::pin(self.hedge(&source.worker, &source.alternatives, part)) => Err(hedged),
                    }
                }
            }
        };
        hedges.inspect(|hedges| hedges.record(started.elapsed()));
        match outcome {
            Ok(winner) => winner,
            Err(Some((data, stream, faster))) => {
                let workers = &self.file.fs.shared.workers;
                if self.file.is_cached_on(&faster, part) {
                    workers.record_busy(&source.worker);
                } else {
                    workers.record_late(&source.worker);
                }
                source.alternatives.retain(|other| other.worker != faster.worker);
                // The slow worker has not failed, so it remains the last alternative.
                source.alternatives.push_back(std::mem::replace(&mut source.worker, faster));
                source.stream = stream;
                Winner::Worker(Ok(Some(data)))
            }
            Err(None) => {
                // The hedge has already tried every alternative.
                source.alternatives.clear();
                let address = link::address(&source.worker.host, source.worker.port);
                let why =
                    format!("worker {address} hangs: it sends no data and accepts no new connections; restart it");
                Winner::Worker(Err(rpc::transport_error(ErrorKind::Unavailable, why)))
            }
        }
    }

    /// Waits for the next chunk of `stream`, and also tries the under store after the fallback delay.
    ///
    /// If the worker seems slow and the store's latency is unknown, both start at once, as a trial.
    async fn race_with_store(&self, stream: &mut ReadStream, worker: &WorkerStatus, part: BlockRange) -> Winner {
        let workers = &self.file.fs.shared.workers;
        let fallbacks = &self.file.fs.shared.fallbacks;
        let in_time = |next| {
            if matches!(next, Ok(Some(_))) {
                workers.record_success(worker);
            }
            Winner::Worker(next)
        };
        let Some(delay) = fallbacks.delay().filter(|_| !self.file.status.is_rate_limited()) else {
            return in_time(self.receive(stream, worker).await);
        };
        let range = self.file_range(part);
        let class = ReadClass::of(self.file.status.mount_id, range.end - range.start).filter(|_| !stream.has_begun());
        let trial = class.filter(|class| fallbacks.latency.needs_trial(worker.worker, *class));
        // A worker has already started to fetch the data that continues a read, even across a block boundary, so the
        // store's latency explains less of a delay.
        let is_continuation = stream.has_begun() || (range.start > 0 && range.start == self.file.cursor.delivered_end);
        let delay = match trial {
            Some(_) => Duration::ZERO,
            None if is_continuation => delay / 2,
            None => delay,
        };
        let mut next = pin!(self.receive(stream, worker));
        if let Ok(next) = timeout(delay, &mut next).await {
            return in_time(next);
        }
        // In a trial the worker has no head start, so it never counts as late.
        let after_delay = |next| if trial.is_some() { in_time(next) } else { Winner::Worker(next) };
        let Some(fallback) = fallbacks.for_file(&self.file.status) else { return after_delay(next.await) };
        if let Some(class) = trial {
            fallbacks.latency.record_trial(worker.worker, class);
        }
        let opened = tokio::select! {
            biased;
            next = &mut next => return after_delay(next),
            opened = Box::pin(fallback.open(range)) => opened,
        };
        match opened {
            Ok(read) => {
                if trial.is_none() {
                    workers.record_late(worker);
                }
                Winner::Store(read)
            }
            Err(error) => {
                tracing::debug!(path = %self.path(), %error, "worker is slow and the under-store fallback failed");
                after_delay(next.await)
            }
        }
    }

    /// Tries `alternatives` in turn, and returns the first chunk of `part` with its stream and worker. Returns `None`
    /// once all of them have failed and the `slow` worker hangs.
    ///
    /// A worker that caches the block is tried at once. One that would have to fetch it is tried only when `slow` hangs
    /// or stays silent for long, because both would wait for the same under store.
    async fn hedge(
        &self,
        slow: &WorkerStatus,
        alternatives: &VecDeque<WorkerStatus>,
        part: BlockRange,
    ) -> Option<(Bytes, ReadStream, WorkerStatus)> {
        let workers = &self.file.fs.shared.workers;
        let mut has_waited = false;
        if self.file.status.is_rate_limited() {
            // Every worker would wait for the same limit.
            workers.detect_hang(slow, PROBE_TIMEOUT).await;
            has_waited = true;
        }
        let mut untried = alternatives.clone();
        while let Some(next) = untried.front() {
            if !has_waited && !self.file.can_hedge_on(next, part) {
                if timeout(SILENCE_TIMEOUT, workers.detect_hang(slow, PROBE_TIMEOUT)).await.is_err() {
                    self.prefer_foreign_copies(slow, &mut untried, part);
                }
                has_waited = true;
            }
            let other = &untried.pop_front()?;
            let attempt = async {
                let mut stream = self.open_stream(other, part).await.ok()?;
                let data = self.receive(&mut stream, other).await.ok()??;
                Some((data, stream, other.clone()))
            };
            tokio::select! {
                biased;
                hedged = attempt => if hedged.is_some() { return hedged },
                () = workers.detect_hang(other, PROBE_TIMEOUT) => {}
            }
        }
        workers.detect_hang(slow, self.file.fs.config().connect_timeout).await;
        None
    }
}
