//! The worker's part of automatic warming: it reports first reads, and loads blocks in place of cold data.

use super::TaskRunner;
use super::task::block_length;
use crate::error::WorkerError;
use crate::read::{BlockRead, ReadSpec};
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
        if !request.first_reads.is_empty() && Box::pin(runner.link().report_tasks(&request)).await.is_ok() {
            // A job that the report starts need not wait for a heartbeat.
            runner.wake.notify_one();
        }
    }
}

/// Caches a block if the admission rules accept it and there is spare space or cold data. Cancel-safe.
pub async fn load(runner: &TaskRunner, caller: &Principal, block: BlockId) -> Result<TaskResult, WorkerError> {
    let result = |outcome: WarmOutcome| TaskResult { warm_outcome: outcome.into(), ..TaskResult::default() };
    let reads = &runner.service.reads;
    let file = reads.resolver.for_read(caller, block.container()).await?;
    let bytes = block_length(&file, block);
    reads.fetcher.wait_for_fetches(block).await;
    if reads.store.resident_bytes(block) == Some(bytes) || !reads.may_prefetch(&file, block) {
        return Ok(result(WarmOutcome::Skipped));
    }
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
    let spec = ReadSpec { is_load: true, is_warming: true, ..ReadSpec::whole(block) };
    BlockRead::open(Arc::clone(reads), caller.clone(), spec).await?.load().await?;
    reads.fetcher.wait_for_fetches(block).await;
    let headers = reads.fetcher.take_headers(block);
    let headers = headers.map(|headers| ObjectHeaders { values: headers.into_iter().collect() });
    Ok(TaskResult { headers, ..result(WarmOutcome::Loaded) })
}
