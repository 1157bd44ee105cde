//! Reads many file ranges with one request per worker.
//!
//! Batching is only an optimisation. A part that cannot be batched, fails or takes too long is read with an ordinary
//! positioned read, which has all the failover.

use super::Generation;
use super::hedge::STUCK_TIMEOUT;
use super::latency::ReadClass;
use super::plan::{self, BlockRange};
use super::selector::Selector;
use crate::cluster::workers::PROBE_TIMEOUT;
use crate::transport::{BATCHED_BYTES_MAX, BatchedPart, ReadSpec};
use crate::{FileSystem, ReadRetry, Result, WorkerStatus};
use bytes::Bytes;
use futures::future::join_all;
use futures::stream::{self, StreamExt};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::future::pending;
use std::ops::Range;
use std::pin::pin;
use std::time::Duration;
use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, timeout, timeout_at};
use types::{BlockId, WorkerId};

/// Maximum number of parts that are read individually at once.
const PARALLEL_READS: usize = 8;

/// A range that lies within an open file.
pub(super) struct Part<'a> {
    pub file: &'a Generation,
    pub range: Range<u64>,
}

/// Returns the data of each part, in order, with the errors of [`crate::Reader::read_at`].
///
/// Cost: one request to each worker for all its parts that lie in one block and have at most [`BATCHED_BYTES_MAX`]. A
/// request whose response starts unusually late is hedged.
pub(super) async fn read_parts(fs: &FileSystem, parts: &[Part<'_>]) -> Vec<Result<Bytes>> {
    let silence_timeout = fs.shared.fallbacks.delay().unwrap_or(STUCK_TIMEOUT);
    let batch = Batch { fs, silence_timeout, senders: Mutex::new(parts.iter().map(|_| None).collect()) };
    let mut pending_parts: Vec<Option<PendingPart>> = parts.iter().map(|_| None).collect();
    let mut requests = Vec::new();
    for request in plan_requests(fs, parts).await {
        let (activity, last_activity) = watch::channel(Instant::now());
        for item in &request.items {
            let (sender, data) = oneshot::channel();
            let silence_timeout = if item.is_rate_limited { fs.config().data_timeout } else { silence_timeout };
            batch.senders.lock()[item.index] = Some(sender);
            pending_parts[item.index] =
                Some(PendingPart { data, last_activity: last_activity.clone(), silence_timeout });
        }
        requests.push(batch.send_hedged(request, activity));
    }
    let retry = fs.read_retry();
    let reads: Vec<_> = parts.iter().zip(pending_parts).map(|(part, pending)| part.read(pending, &retry)).collect();
    tokio::select! {
        results = stream::iter(reads).buffered(PARALLEL_READS).collect() => results,
        // The requests deliver their results through the channels, so this branch only drives them.
        never = async { join_all(requests).await; pending().await } => never,
    }
}

/// The parts that are requested from one worker.
struct Request {
    worker: WorkerStatus,
    items: Vec<Item>,
}

#[derive(Clone)]
struct Item {
    /// The index among all parts.
    index: usize,
    spec: ReadSpec,
    mount: i64,
    is_rate_limited: bool,
    /// Another worker that caches the block.
    replica: Option<WorkerStatus>,
}

/// A worker answers the parts of a request in order, so each rate-limited namespace gets a request of its own.
fn group_by_worker(items: impl IntoIterator<Item = (WorkerStatus, Item)>) -> Vec<Request> {
    let mut requests: BTreeMap<(WorkerId, Option<i64>), Request> = BTreeMap::new();
    for (worker, item) in items {
        let key = (worker.worker, item.is_rate_limited.then_some(item.mount));
        requests.entry(key).or_insert_with(|| Request { worker, items: Vec::new() }).items.push(item);
    }
    requests.into_values().collect()
}

/// Assigns a worker to each part that can be batched.
async fn plan_requests(fs: &FileSystem, parts: &[Part<'_>]) -> Vec<Request> {
    let mut items = Vec::with_capacity(parts.len());
    let mut has_trial = false;
    // Consecutive ranges usually lie in the same block, so its worker and replica are remembered.
    let mut chosen: Option<(BlockId, WorkerStatus, Option<WorkerStatus>)> = None;
    for (index, part) in parts.iter().enumerate() {
        let Some(range) = part.batchable_range() else { continue };
        if chosen.as_ref().is_none_or(|(block, ..)| *block != range.block) {
            let mut workers = Selector::positioned(part.file).candidates(range).await.unwrap_or_default();
            let worker = workers.pop_front();
            let replica = workers.pop_front().filter(|replica| part.file.can_hedge_on(replica, range));
            chosen = worker.map(|worker| (range.block, worker, replica));
        }
        let Some((_, worker, replica)) = &chosen else { continue };
        let status = &part.file.status;
        let is_rate_limited = status.is_rate_limited();
        // An individual read compares a slow worker with the under store. One is enough, since the worker may be fine.
        let class = ReadClass::of(status.mount_id, range.length).filter(|_| !is_rate_limited);
        if !has_trial && class.is_some_and(|class| fs.shared.fallbacks.latency.needs_trial(worker.worker, class)) {
            has_trial = true;
            continue;
        }
        // A reader of a whole block is likely to continue with the next one.
        let is_whole_block = range.length == status.blocks[range.index].length;
        let spec = part.file.read_spec(range, is_whole_block);
        let replica = replica.clone().filter(|_| !is_rate_limited);
        items.push((worker.clone(), Item { index, spec, mount: status.mount_id, is_rate_limited, replica }));
    }
    group_by_worker(items)
}

/// The state that the requests of one batched read share.
struct Batch<'a> {
    fs: &'a FileSystem,
    /// How long a worker may be silent before its parts are also read individually.
    silence_timeout: Duration,
    /// The channel of each part that has not been delivered yet, by index.
    senders: Mutex<Vec<Option<oneshot::Sender<BatchedPart>>>>,
}

impl Batch<'_> {
    /// Sends `request`, and repeats it to the replicas if its response starts late. Finally closes the channels of the
    /// parts that no worker has delivered.
    async fn send_hedged(&self, request: Request, activity: watch::Sender<Instant>) {
        let (hedges, mut first_response) = (&self.fs.shared.hedges, activity.subscribe());
        let can_hedge = request.items.iter().any(|item| item.replica.is_some());
        let mut primary = pin!(self.send(&request, None, &activity));
        let response_start = tokio::select! {
            biased;
            () = &mut primary => None,
            started = timeout(hedges.delay(), first_response.changed()), if can_hedge => Some(started),
        };
        match response_start {
            None => {}
            Some(Ok(_)) => primary.await,
            Some(Err(_)) => {
                hedges.spend();
                let hedged = group_by_worker(
                    request.items.iter().filter_map(|item| Some((item.replica.clone()?, item.clone()))),
                );
                let hedged = hedged.iter().map(|hedge| self.send(hedge, Some(&request.worker), &activity));
                tokio::join!(primary, join_all(hedged));
            }
        }
        request.items.iter().for_each(|item| drop(self.senders.lock()[item.index].take()));
    }

    /// Sends `request` and delivers its parts, until the response ends or the worker hangs. `activity` receives the
    /// time of each arrival. For a hedge, `slow` is the worker that has not responded.
    async fn send(&self, request: &Request, slow: Option<&WorkerStatus>, activity: &watch::Sender<Instant>) {
        let (workers, Request { worker, items }) = (&self.fs.shared.workers, request);
        workers.record_attempt(worker);
        let specs: Vec<ReadSpec> = items.iter().map(|item| item.spec.clone()).collect();
        let (mut is_first, mut has_succeeded) = (true, false);
        let deliver = |position: usize, part: BatchedPart| {
            let item = &items[position];
            let waited = activity.send_replace(Instant::now()).elapsed();
            // The sender is gone if another worker was faster.
            let Some(sender) = self.senders.lock()[item.index].take() else { return };
            if is_first && item.replica.is_some() {
                self.fs.shared.hedges.record(waited);
            }
            is_first = false;
            if waited < self.silence_timeout && !has_succeeded {
                has_succeeded = true;
                slow.inspect(|slow| workers.record_busy(slow));
                workers.record_success(worker);
            }
            if slow.is_none() && !item.is_rate_limited {
                self.fs.record_latency(item.mount, worker, item.spec.length, waited);
            }
            // The receiver is gone if an individual read was faster.
            sender.send(part).ok();
        };
        let read = async {
            if let Ok(Some(connection)) = workers.native_connection(worker).await {
                connection.read_batch(&specs, deliver).await;
            }
        };
        tokio::select! {
            biased;
            () = read => {}
            () = workers.detect_hang(worker, PROBE_TIMEOUT) => {}
        }
    }
}

/// A part that has been requested in a batch.
struct PendingPart {
    data: oneshot::Receiver<BatchedPart>,
    /// When the request last delivered any part.
    last_activity: watch::Receiver<Instant>,
    silence_timeout: Duration,
}

/// The worker has been silent for too long, but may still deliver the part.
struct Silent;

impl PendingPart {
    /// Waits for the part while its request makes progress. Returns `None` if the request ended without it.
    async fn receive(&mut self) -> std::result::Result<Option<BatchedPart>, Silent> {
        loop {
            match timeout_at(self.deadline(), &mut self.data).await {
                Ok(part) => return Ok(part.ok()),
                Err(_) if self.deadline() <= Instant::now() => return Err(Silent),
                Err(_) => {}
            }
        }
    }

    fn deadline(&self) -> Instant {
        *self.last_activity.borrow() + self.silence_timeout
    }
}

impl Part<'_> {
    /// Returns the part as a block range, unless it spans blocks or is too long for a batch.
    fn batchable_range(&self) -> Option<BlockRange> {
        let length = self.range.end - self.range.start;
        let first = plan::block_ranges(&self.file.status.blocks, self.range.start, self.range.end).next()?;
        (first.length == length && length <= BATCHED_BYTES_MAX).then_some(first)
    }

    async fn read(&self, pending: Option<PendingPart>, retry: &ReadRetry) -> Result<Bytes> {
        let Some(mut pending) = pending else { return self.read_individually(retry).await };
        let part = match pending.receive().await {
            Ok(Some(part)) => part,
            Ok(None) => return self.read_individually(retry).await,
            Err(Silent) => tokio::select! {
                biased;
                Ok(part) = &mut pending.data => part,
                result = self.read_individually(retry) => return result,
            },
        };
        if let Some(lease) = &part.lease {
            self.file.retain_lease(lease);
        }
        Ok(part.data)
    }

    async fn read_individually(&self, retry: &ReadRetry) -> Result<Bytes> {
        Box::pin(retry.run(|| self.file.read_at(self.range.start, self.range.end - self.range.start))).await
    }
}
