//! Lists the workers that can serve a block, and opens a stream to the first one that responds.

use super::{Selector, WorkerSource};
use crate::cluster::link::{self, kind_of};
use crate::cluster::workers::HANG_TIMEOUT;
use crate::read::hedge::Hedges;
use crate::read::plan::BlockRange;
use crate::read::store_options;
use crate::transport::{ReadSpec, ReadStream};
use crate::{Error, Result, WorkerStatus};
use std::collections::VecDeque;
use std::time::Duration;
use tokio::time::timeout;
use tonic::Status;
use types::ErrorKind;

impl Selector<'_> {
    /// Returns the workers to try for `part`, best first. Avoided workers come last.
    ///
    /// Errors: [`Error::NoWorker`] if no worker is live. The list is never empty.
    pub async fn all_candidates(&self, part: BlockRange) -> Result<VecDeque<WorkerStatus>> {
        let fs = &self.file.fs;
        let shared = &self.file.fs.shared;
        let live = shared.workers.live(&shared.master, "read", self.path()).await?;
        let block = self.file.locate(part).await;
        let block = fs.with_verified_locations(&block, &live).await;
        Ok(shared.workers.read_sources(&live, block, shared.workers.can_fetch(&self.file.status)).into())
    }

    /// Like [`Selector::all_candidates`], but also fails if they are all avoided and the under store can replace them.
    /// The caller is about to read, so this also starts passive caching.
    pub async fn candidates(&self, part: BlockRange) -> Result<VecDeque<WorkerStatus>> {
        let shared = &self.file.fs.shared;
        let candidates = self.all_candidates(part).await?;
        let is_any_healthy = candidates.iter().any(|worker| !shared.workers.is_avoided(worker.worker));
        if (is_any_healthy && !shared.workers.are_all_avoided())
            || shared.fallbacks.for_file(&self.file.status).is_none()
        {
            if let Some(source) = candidates.front()
                && self.file.claim_passive_copy(part)
            {
                self.file.request_passive_copy(part, source).await;
            }
            return Ok(candidates);
        }
        Err(self.no_worker())
    }

    /// Opens `part` on the first of `workers` that accepts it in time.
    ///
    /// The error is that of the last worker tried, or `previous_error` if `workers` is empty.
    pub async fn open_first(
        &self,
        part: BlockRange,
        workers: VecDeque<WorkerStatus>,
        previous_error: Option<Error>,
    ) -> Result<WorkerSource> {
        self.open_within(self.file.fs.shared.fallbacks.delay(), part, workers, previous_error).await
    }

    /// Tries the workers in order, each with a timeout. The timeout is shorter if the next worker caches the block.
    /// Otherwise it must outlast a TLS handshake over a saturated link, or a hot block would be fetched again.
    ///
    /// With `fallback_delay`, that is the timeout, because the under store can take over. Without it, the last worker
    /// has no timeout, and a worker that timed out is tried again after the others.
    pub(super) async fn open_within(
        &self,
        fallback_delay: Option<Duration>,
        part: BlockRange,
        mut workers: VecDeque<WorkerStatus>,
        mut error: Option<Error>,
    ) -> Result<WorkerSource> {
        let health = &self.file.fs.shared.workers;
        let mut timed_out = None;
        while let Some(worker) = workers.pop_front().or_else(|| timed_out.take()) {
            health.record_attempt(&worker);
            let is_last = workers.is_empty() && timed_out.is_none();
            let hedges = self.hedges(&workers, part);
            let limits = [fallback_delay.or((!is_last).then_some(HANG_TIMEOUT)), hedges.map(Hedges::delay)];
            let opening = self.open_stream(&worker, part);
            let opened = match limits.into_iter().flatten().min() {
                Some(limit) => timeout(limit, opening).await,
                None => Ok(opening.await),
            };
            match opened {
                Ok(Ok(stream)) => return Ok(WorkerSource { stream, worker, alternatives: workers }),
                Ok(Err(status)) => error = Some(Error::refused("read", self.path(), &status)),
                Err(_) => {
                    hedges.inspect(|hedges| hedges.spend());
                    match (fallback_delay, hedges) {
                        // A hedge's delay is too short to show that the worker has failed.
                        (_, Some(_)) => health.record_busy(&worker),
                        (Some(_), None) => health.record_late(&worker),
                        (None, None) => health.avoid(&worker, &Status::unavailable("the worker hangs")),
                    }
                    let address = link::address(&worker.host, worker.port);
                    let why = "it does not respond".to_owned();
                    error = Some(Error::Worker { verb: "read", subject: self.path().to_owned(), address, why });
                    if fallback_delay.is_none() {
                        timed_out.get_or_insert(worker);
                    }
                }
            }
        }
        Err(error.unwrap_or_else(|| self.no_worker()))
    }

    /// Returns the hedging policy if it applies, which is when the first of `alternatives` also caches the block.
    pub(super) fn hedges(&self, alternatives: &VecDeque<WorkerStatus>, part: BlockRange) -> Option<&Hedges> {
        let can_hedge = alternatives.front().is_some_and(|next| self.file.can_hedge_on(next, part));
        (can_hedge && !self.file.status.is_rate_limited()).then_some(&self.file.fs.shared.hedges)
    }

    pub(super) async fn open_stream(
        &self,
        worker: &WorkerStatus,
        part: BlockRange,
    ) -> std::result::Result<ReadStream, Status> {
        let fs = &self.file.fs;
        let spec = self.file.read_spec(part, self.is_sequential);
        if let Some(connection) = fs.shared.workers.native_connection(worker).await? {
            return Ok(ReadStream::native(connection, &spec));
        }
        // This future is boxed because it is large and few workers need it.
        Box::pin(self.open_grpc(worker, &spec, part.index)).await
    }

    /// Opens a gRPC stream. A restarted worker rejects the old connection, so that case is retried on a new one.
    async fn open_grpc(
        &self,
        worker: &WorkerStatus,
        spec: &ReadSpec,
        index: usize,
    ) -> std::result::Result<ReadStream, Status> {
        let fs = &self.file.fs;
        let store = store_options(&self.file.status, index, self.file.populates_cache());
        let mut may_retry = true;
        loop {
            let connection = fs.shared.workers.grpc_connection(worker).await?;
            let opening = ReadStream::grpc(connection.clone(), spec, store.clone());
            let opened = fs.shared.workers.unless_silent(worker, self.traffic(), Box::pin(opening)).await;
            let Err(status) = opened else { return opened };
            fs.shared.workers.record_failure(worker, Some(&connection), &status);
            if !may_retry || kind_of(&status) != ErrorKind::Unauthenticated {
                return Err(status);
            }
            may_retry = false;
        }
    }

    fn no_worker(&self) -> Error {
        Error::NoWorker { verb: "read", subject: self.path().to_owned() }
    }
}
