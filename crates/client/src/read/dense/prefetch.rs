//! The task that asks workers to cache a densely read file, with one call per range.
//!
//! A call lasts as long as its fetch, so the task controls the order and the parallelism, and cancelling it stops the
//! fetches. A worker that declines or fails a call gets no more until the reader has made progress. Meanwhile the
//! reader fetches missing ranges on demand, and gets the error if there is one.

use super::FileState;
use super::coverage::Coverage;
use super::early::EarlyStart;
use crate::read::Generation;
use crate::read::plan::BlockRange;
use crate::read::selector::Selector;
use crate::status::BlockStatus;
use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt};
use parking_lot::Mutex;
use proto::admin::PrefetchRequest;
use proto::admin::worker_admin_client::WorkerAdminClient;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::time::timeout;
use types::WorkerId;

/// The size of a call's range, which is the most that a worker accepts.
const RANGE_BYTES: u64 = 4 << 20;
/// Concurrent calls for one file. A cluster of several workers gets twice as many.
const CALLS_MAX: usize = 16;
/// The bytes that must be read before declined ranges are requested again. Each interruption doubles them.
const RESUME_BYTES: u64 = 4 << 20;
/// Parquet (plain and encrypted), ORC, Arrow and Lance files have one of these in their last [`TRAILER_BYTES`].
const COLUMNAR_MAGICS: [&[u8]; 5] = [b"PAR1", b"PARE", b"\x03ORC", b"ARROW1", b"LANC"];
const TRAILER_BYTES: u64 = 8;

/// The ranges that have not been requested yet.
struct Pending {
    /// Keyed by the file offset of their last byte, so that a search from an offset includes the range around it.
    ranges: BTreeMap<u64, BlockRange>,
    requested_bytes: u64,
    /// The ranges that a worker has declined or failed, with the same keys.
    deferred: BTreeMap<u64, BlockRange>,
    /// The value of [`Coverage::read_bytes`] at which the oldest of them was deferred.
    deferred_at: u64,
    resume_bytes: u64,
}

/// Runs until every range has been cached. Cancel-safe.
pub(super) fn run(state: Arc<FileState>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let file = &state.generation;
        if !wait_for_start(&state).await {
            return;
        }
        tracing::debug!(path = %file.status.path, "prefetching a densely read file");
        state.is_prefetching.store(true, Ordering::Relaxed);
        let calls_max = if file.fs.shared.workers.has_several() { 2 * CALLS_MAX } else { CALLS_MAX };
        let mut pending = Pending::new(&file.status.blocks);
        let declined: Mutex<BTreeSet<WorkerId>> = Mutex::default();
        let mut calls = FuturesUnordered::new();
        while !pending.ranges.is_empty() || !pending.deferred.is_empty() || !calls.is_empty() {
            let read_bytes = state.coverage.lock().read_bytes();
            if pending.resume(read_bytes) {
                declined.lock().clear();
                state.is_prefetching.store(true, Ordering::Relaxed);
            }
            for _ in calls.len()..calls_max {
                let Some(part) = take_next(&state, &mut pending) else { break };
                calls.push(request(&state, part, &declined));
            }
            tokio::select! {
                Some(outcome) = calls.next() => {
                    if let Err(part) = outcome {
                        pending.defer(&file.status.blocks, part, read_bytes);
                    }
                }
                () = state.coverage_changed.notified() => {}
            }
        }
    })
}

/// Waits until the reads justify a prefetch. Returns false if the file's format rules one out.
async fn wait_for_start(state: &FileState) -> bool {
    let early = EarlyStart::of(&state.generation).await;
    let is_early_start_due = || early.as_ref().is_some_and(|early| early.is_due(&state.coverage.lock()));
    while !state.is_dense() && !is_early_start_due() {
        state.coverage_changed.notified().await;
    }
    early.is_some() || !may_be_columnar(&state.generation).await
}

/// Removes the next range to request, if the reads so far allow one.
fn take_next(state: &FileState, pending: &mut Pending) -> Option<BlockRange> {
    // `is_dense` changes under this lock, so an allowance that has been restored is not spent here.
    let coverage = state.coverage.lock();
    if state.is_dense() {
        return pending.take_earned(&coverage);
    }
    let is_allowed = !pending.ranges.is_empty() && state.allowances().spend(state.generation.status.file, RANGE_BYTES);
    if is_allowed { pending.take_first(coverage.whole_file()) } else { None }
}

/// Returns true unless the file's last bytes rule out a columnar format.
///
/// A parallel scan of a few wide columns looks like a dense read, and the kernel's cache can hide its read of the
/// footer. That read has cached these bytes, so the check costs such a scan no request to the under store.
async fn may_be_columnar(file: &Generation) -> bool {
    let Ok(trailer) = file.read_at(file.status.length - TRAILER_BYTES, TRAILER_BYTES).await else { return true };
    COLUMNAR_MAGICS.iter().any(|magic| trailer.windows(magic.len()).any(|bytes| bytes == *magic))
}

/// Asks the worker that would serve `part` to cache it, unless that worker has `declined` or failed an earlier call.
/// Returns `part` as the error if it was not cached.
async fn request(state: &FileState, part: BlockRange, declined: &Mutex<BTreeSet<WorkerId>>) -> Result<(), BlockRange> {
    let file = &state.generation;
    let candidates = Selector::positioned(file).all_candidates(part).await.unwrap_or_default();
    let worker = candidates.front().filter(|first| !declined.lock().contains(&first.worker)).ok_or(part)?;
    let message = PrefetchRequest { block: part.block.to_wire(), offset: part.offset, length: part.length };
    let send = |service| async move { WorkerAdminClient::new(service).prefetch(message).await };
    // A call that reached the full timeout would make readers avoid a worker that only has a queue.
    let outcome = timeout(file.fs.config().data_timeout / 2, file.fs.shared.workers.call(worker, send)).await;
    if !matches!(&outcome, Ok(Ok(response)) if response.get_ref().is_cached) {
        tracing::debug!(path = %file.status.path, worker = %worker.worker, ?outcome, "worker did not prefetch");
        declined.lock().insert(worker.worker);
        state.is_prefetching.store(false, Ordering::Relaxed);
        return Err(part);
    }
    Ok(())
}

impl Pending {
    fn new(blocks: &[BlockStatus]) -> Pending {
        let mut ranges = BTreeMap::new();
        for (index, block) in blocks.iter().enumerate() {
            for offset in (0..block.length.div_ceil(RANGE_BYTES)).map(|number| number * RANGE_BYTES) {
                let length = RANGE_BYTES.min(block.length - offset);
                ranges.insert(
                    block.offset + offset + length - 1,
                    BlockRange { index, block: block.block, offset, length },
                );
            }
        }
        Pending { ranges, requested_bytes: 0, deferred: BTreeMap::new(), deferred_at: 0, resume_bytes: RESUME_BYTES }
    }

    fn defer(&mut self, blocks: &[BlockStatus], part: BlockRange, read_bytes: u64) {
        if self.deferred.is_empty() {
            self.deferred_at = read_bytes;
        }
        self.deferred.insert(blocks[part.index].offset + part.offset + part.length - 1, part);
    }

    /// Makes the deferred ranges pending again if the reader has made enough progress. Returns whether it did.
    fn resume(&mut self, read_bytes: u64) -> bool {
        if self.deferred.is_empty() || read_bytes < self.deferred_at + self.resume_bytes {
            return false;
        }
        self.requested_bytes -= self.deferred.values().map(|part| part.length).sum::<u64>();
        self.ranges.append(&mut self.deferred);
        self.resume_bytes *= 2;
        true
    }

    /// Removes the most urgent range, if the reads so far justify another one.
    fn take_earned(&mut self, coverage: &Coverage) -> Option<BlockRange> {
        if self.requested_bytes >= coverage.earned_bytes() {
            return None;
        }
        self.take_first(coverage.reach())
    }

    /// Removes the first range of the first region that has one.
    fn take_first(&mut self, regions: [Range<u64>; 2]) -> Option<BlockRange> {
        let (&key, &part) = regions.into_iter().find_map(|region| self.ranges.range(region).next())?;
        self.ranges.remove(&key);
        self.requested_bytes += part.length;
        Some(part)
    }
}

#[cfg(test)]
mod tests {
    use super::super::coverage::Visits;
    use super::*;
    use types::ContainerId;

    const MIB: u64 = 1 << 20;

    #[test]
    fn prefetch_follows_the_reader_and_stops_at_a_multiple_of_its_reads() {
        let block = |index: u64| BlockStatus {
            block: ContainerId(1).block(index).expect("the index is valid"),
            offset: index * 64 * MIB,
            length: 64 * MIB,
            locations: Vec::new(),
        };
        let (mut pending, mut coverage) = (Pending::new(&Vec::from_iter((0..16).map(block))), Coverage::default());
        for mib in [900, 130] {
            coverage.record(&(mib * MIB..(mib + 4) * MIB), &mut Visits::default());
        }
        let taken = Vec::from_iter(std::iter::from_fn(|| pending.take_earned(&coverage)));
        assert_eq!((taken[0].index, taken[0].offset), (2, 4 * MIB));
        assert_eq!(taken.iter().map(|part| part.length).sum::<u64>(), 128 * MIB);
    }
}
