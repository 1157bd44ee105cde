//! The worker's part of automatic warming: it reports reads, and loads blocks in place of cold or spent data.

use super::TaskRunner;
use super::task::block_length;
use crate::block_store::pieces_of;
use crate::error::WorkerError;
use crate::master_client::resolve::ResolvedFile;
use crate::read::{BlockRead, ReadSpec, Reads};
use proto::internal::{ObjectHeaders, ReportTasksRequest, TaskResult, WarmOutcome};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::sleep;
use types::{BlockId, Principal};

/// How long reads are collected for one report.
const REPORT_DELAY: Duration = Duration::from_millis(100);

/// Counts a block in [`TaskRunner::warming_bytes`] until it is dropped.
struct Reservation<'a> {
    total: &'a AtomicU64,
    bytes: u64,
}

impl Drop for Reservation<'_> {
    fn drop(&mut self) {
        self.total.fetch_sub(self.bytes, Ordering::SeqCst);
    }
}

/// Reports first reads to the leader for as long as it is polled. A lost report only delays warming.
pub async fn report_reads(runner: &TaskRunner) {
    let log = &runner.service.reads.first_reads;
    loop {
        log.added.notified().await;
        sleep(REPORT_DELAY).await;
        let request = ReportTasksRequest { worker: runner.worker(), results: Vec::new(), first_reads: log.take() };
        if !request.first_reads.is_empty()
            && let Ok(response) = Box::pin(runner.link().report_tasks(&request)).await
        {
            log.follow(&response.trees);
            // A job that the report starts need not wait for a heartbeat.
            runner.wake.notify_one();
        }
    }
}

/// Caches a block if the admission rules accept it and there is spare space or cold data. Cancel-safe.
pub async fn load(runner: &TaskRunner, caller: &Principal, block: BlockId) -> Result<TaskResult, WorkerError> {
    let reads = &runner.service.reads;
    let Some(file) = resolve_uncached(reads, caller, block).await? else { return Ok(result(WarmOutcome::Skipped)) };
    let bytes = block_length(&file, block);
    let reserved_bytes = runner.warming_bytes.fetch_add(bytes, Ordering::SeqCst) + bytes;
    let _reservation = Reservation { total: &runner.warming_bytes, bytes };
    if !reads.store.may_warm(file.mount, reserved_bytes) {
        return Ok(result(WarmOutcome::Full));
    }
    if reads.store.would_undo_eviction(block, file.mount, reserved_bytes) {
        return Ok(result(WarmOutcome::Skipped));
    }
    // The headers from an earlier load may be outdated.
    reads.fetcher.take_headers(block);
    fetch(reads, caller, block).await?;
    let headers = reads.fetcher.take_headers(block);
    let headers = headers.map(|headers| ObjectHeaders { values: headers.into_iter().collect() });
    Ok(TaskResult { headers, ..result(WarmOutcome::Loaded) })
}

/// Caches `due` in the place of `spent`. Cancel-safe.
///
/// Files differ in size, so space that one task leaves over is passed on to the next. That includes the space of a
/// fetch that fails, and a failing store therefore cannot drain the cache.
pub async fn roll(
    runner: &TaskRunner,
    caller: &Principal,
    due: BlockId,
    spent: BlockId,
) -> Result<TaskResult, WorkerError> {
    let reads = &runner.service.reads;
    let Some(file) = resolve_uncached(reads, caller, due).await? else {
        return Ok(TaskResult { keeps_spent: true, ..result(WarmOutcome::Skipped) });
    };
    let bytes = block_length(&file, due);
    let keeps_spent = {
        let mut yielded_bytes = runner.yielded_bytes.lock();
        // The fetch reserves its space at once. Without a victim of its own, it would evict other data.
        let spent_bytes = if *yielded_bytes < bytes { reads.store.yield_place(spent) } else { 0 };
        *yielded_bytes += spent_bytes;
        if *yielded_bytes < bytes {
            return Ok(TaskResult { keeps_spent: spent_bytes == 0, ..result(WarmOutcome::Full) });
        }
        *yielded_bytes -= bytes;
        spent_bytes == 0
    };
    fetch(reads, caller, due).await.inspect_err(|_| *runner.yielded_bytes.lock() += bytes)?;
    reads.store.keep(due);
    // The read may be hours away, so its delay is no sign of waste.
    reads.store.prefetch_budget().refund(due, pieces_of(&(0..bytes)));
    Ok(TaskResult { keeps_spent, ..result(WarmOutcome::Loaded) })
}

/// Returns the file of a block, unless the block is cached or the admission rules refuse it.
async fn resolve_uncached(
    reads: &Reads,
    caller: &Principal,
    block: BlockId,
) -> Result<Option<Arc<ResolvedFile>>, WorkerError> {
    let file = reads.resolver.for_read(caller, block.container()).await?;
    reads.fetcher.wait_for_fetches(block).await;
    let is_cached = reads.store.resident_bytes(block) == Some(block_length(&file, block));
    Ok((!is_cached && reads.may_prefetch(&file, block)).then_some(file))
}

async fn fetch(reads: &Arc<Reads>, caller: &Principal, block: BlockId) -> Result<(), WorkerError> {
    let spec = ReadSpec { is_load: true, is_warming: true, ..ReadSpec::whole(block) };
    BlockRead::open(Arc::clone(reads), caller.clone(), spec).await?.load().await?;
    reads.fetcher.wait_for_fetches(block).await;
    Ok(())
}

fn result(outcome: WarmOutcome) -> TaskResult {
    TaskResult { warm_outcome: outcome.into(), ..TaskResult::default() }
}
