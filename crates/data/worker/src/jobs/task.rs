//! Executes one task through the worker's ordinary read and write paths.

use super::{TaskRunner, ranges, warming};
use crate::error::WorkerError;
use crate::hot::extra;
use crate::master_client::resolve::ResolvedFile;
use crate::peers::{ChunkStream, read_with_budget};
use crate::read::{BlockRead, ReadSpec, Reads};
use crate::repair::receive_block;
use crate::under_store::fetch::RANGE_BYTES;
use crate::write::{Target, Write};
use bytes::Bytes;
use futures::stream::{StreamExt, TryStreamExt, try_unfold};
use proto::internal::{
    BlockSource, JobTask, ObjectHeaders, ReadFileTask, SealCopyRequest, TaskResult, job_task::Action,
};
use rpc::Checksums;
use std::sync::Arc;
use std::time::Duration;
use tier::Class;
use tokio::time::{Instant, sleep_until};
use types::{BlockId, ContainerId, MountId, Principal, Proof};

const REPORT_TIMEOUT: Duration = Duration::from_secs(1);

struct Task<'a> {
    runner: &'a TaskRunner,
    reads: &'a Arc<Reads>,
    id: u64,
    caller: Principal,
    bytes_per_second: Option<u64>,
}

/// Runs a task, and returns the result to report if it succeeds.
pub async fn execute(runner: &TaskRunner, task: JobTask) -> Result<TaskResult, WorkerError> {
    let JobTask { id, user, groups, bytes_per_second, action } = task;
    let caller = match groups {
        _ if user.is_empty() => Principal::system(),
        Some(groups) => Principal { user, groups: groups.names, proof: Proof::Asserted },
        None => Principal { user, groups: Vec::new(), proof: Proof::Claimed },
    };
    let task = Task { runner, reads: &runner.service.reads, id, caller, bytes_per_second };
    let mut result = TaskResult { id, ..TaskResult::default() };
    match action {
        Some(Action::ReadFile(file)) => result.crc32c = Box::pin(task.read_file(&file)).await?,
        Some(Action::Cache(source)) => result.headers = task.cache_with_headers(&source).await?,
        Some(Action::CacheExtra(source)) => Box::pin(task.cache_extra(&source)).await?,
        Some(Action::ListRanges(block)) => result.ranges = ranges::list(&task.reads.store, block_id(block)?).await?,
        Some(Action::CopyRanges(copy)) => Box::pin(ranges::copy(task.reads, &task.caller, &copy)).await?,
        Some(Action::Warm(block)) => {
            result = TaskResult { id, ..Box::pin(warming::load(runner, &task.caller, block_id(block)?)).await? };
        }
        Some(Action::Roll(roll)) => {
            let roll = warming::roll(runner, &task.caller, block_id(roll.due)?, block_id(roll.spent)?);
            result = TaskResult { id, ..Box::pin(roll).await? };
        }
        Some(Action::Evict(block)) => task.evict(block_id(block)?).await?,
        Some(Action::ReportBlocks(_)) => runner.service.report_waiters.wait_until_reported(REPORT_TIMEOUT).await,
        None => return Err(WorkerError::Refused("this worker does not know the task; upgrade it".to_owned())),
    }
    Ok(result)
}

impl Task<'_> {
    /// Caches a block, and returns the headers of its object if they arrived with the data.
    async fn cache_with_headers(&self, source: &BlockSource) -> Result<Option<ObjectHeaders>, WorkerError> {
        let block = block_id(source.block)?;
        // The headers from an earlier load may be outdated.
        self.reads.fetcher.take_headers(block);
        self.cache(source).await?;
        let headers = self.reads.fetcher.take_headers(block);
        Ok(headers.map(|headers| ObjectHeaders { values: headers.into_iter().collect() }))
    }

    async fn cache(&self, source: &BlockSource) -> Result<(), WorkerError> {
        let (store, block) = (&self.reads.store, block_id(source.block)?);
        let file = self.reads.resolver.for_read(&self.caller, block.container()).await?;
        let length = block_length(&file, block);
        if store.resident_bytes(block) == Some(length) {
            store.record_load(block, length);
            // The leader counts on this copy from now on.
            return store.set_extra(block, false).await;
        }
        if !source.peers.is_empty() {
            // The whole copy replaces a partial one.
            self.evict(block).await?;
            let stream = Box::pin(self.open(source)).await?;
            return Box::pin(receive_block(store, &file, block, length, stream)).await;
        }
        let (started, mut offset) = (Instant::now(), 0);
        while offset < length {
            throttle(started, offset, self.bytes_per_second).await;
            let step = if self.loads_in_steps(&file).await? { RANGE_BYTES } else { length };
            let spec = ReadSpec { offset, length: Some(step), is_load: true, ..ReadSpec::whole(block) };
            BlockRead::open(Arc::clone(self.reads), self.caller.clone(), spec).await?.load().await?;
            offset += step;
        }
        if store.resident_bytes(block) != Some(length) {
            let why = format!("the worker has no space to keep {block}; see `goosefs fsadmin report capacity`");
            return Err(WorkerError::Refused(why));
        }
        Ok(())
    }

    /// Returns whether to fetch one range at a time. An object that is verified as a whole is never split.
    async fn loads_in_steps(&self, file: &ResolvedFile) -> Result<bool, WorkerError> {
        let is_slowed = self.bytes_per_second.is_some() || self.runner.must_yield();
        let Some(version) = file.fingerprint.as_ref().filter(|_| is_slowed) else { return Ok(false) };
        Ok(file.length > file.block_bytes || self.reads.fetcher.splits_whole_read(file.mount, version).await?)
    }

    async fn cache_extra(&self, source: &BlockSource) -> Result<(), WorkerError> {
        let peer = source.peers.first().ok_or_else(|| WorkerError::Invalid("an extra copy needs a peer".to_owned()))?;
        extra::copy(self.reads, &self.caller, block_id(source.block)?, peer).await
    }

    async fn evict(&self, block: BlockId) -> Result<(), WorkerError> {
        if self.reads.store.lease(block).await?.is_some_and(|lease| lease.class() == Class::Evictable) {
            self.reads.store.remove(block);
        }
        Ok(())
    }

    async fn read_file(&self, file: &ReadFileTask) -> Result<u32, WorkerError> {
        let Some(target) = file.target else { return self.read_blocks(file, None).await };
        let path = proto::convert::draft::to_wire(ContainerId(target.container));
        let target = Target::StoreFile { mount: MountId(target.mount), path };
        let mut write = Write::open(&self.runner.service.writes, self.caller.clone(), &target).await?;
        let sealed = async {
            let crc32c = self.read_blocks(file, Some(&mut write)).await?;
            write.flush_last().await?;
            let request = SealCopyRequest { worker: self.runner.worker(), task: self.id, crc32c };
            self.runner.link().seal_copy(request).await.map(|()| crc32c)
        };
        let sealed = sealed.await;
        if sealed.is_ok() {
            // A commit is not cancel-safe.
            self.runner.service.tasks.spawn(write.commit()).await.map_err(|_| WorkerError::Stopping)??;
        } else {
            write.abort().await;
        }
        sealed
    }

    async fn read_blocks(&self, file: &ReadFileTask, mut write: Option<&mut Write>) -> Result<u32, WorkerError> {
        let (mut crc32c, mut length) = (0, 0);
        for source in &file.blocks {
            let mut stream = self.open(source).await?;
            while let Some(data) = stream.try_next().await? {
                crc32c = rpc::crc32c_append(crc32c, &data);
                length += data.len() as u64;
                if let Some(write) = &mut write {
                    // An upload that waits for a full part must not hold the readers' memory budget.
                    let copy = Bytes::copy_from_slice(&data);
                    drop(data);
                    write.append(copy, Checksums::default()).await?;
                }
            }
        }
        if length != file.length {
            return Err(WorkerError::Refused(format!("only {length} of {} bytes could be read", file.length)));
        }
        Ok(crc32c)
    }

    /// Streams a block at the job's rate, without caching it.
    async fn open(&self, source: &BlockSource) -> Result<ChunkStream, WorkerError> {
        let block = block_id(source.block)?;
        // Task ids are random, so retries spread over the peers.
        let peer = usize::try_from(self.id).unwrap_or(0).checked_rem(source.peers.len());
        let stream = match peer.filter(|_| self.reads.store.resident_bytes(block).is_none()) {
            Some(peer) => {
                let file = self.reads.resolver.for_read(&self.caller, block.container()).await?;
                let user = if self.caller.user.is_empty() { &file.owner } else { &self.caller.user };
                let (budget, range) = (self.reads.store.budget(), 0..block_length(&file, block));
                read_with_budget(budget, &*self.runner.peers, &source.peers[peer], user, block, range).await?
            }
            None => {
                let spec = ReadSpec { no_cache: true, is_load: true, ..ReadSpec::whole(block) };
                let read = BlockRead::open(Arc::clone(self.reads), self.caller.clone(), spec).await?;
                try_unfold(read, |mut read| async move { Ok(read.next().await?.map(|data| (data, read))) }).boxed()
            }
        };
        let (started, rate, mut bytes) = (Instant::now(), self.bytes_per_second, 0);
        let throttled = stream.and_then(move |data| {
            bytes += data.len() as u64;
            async move {
                throttle(started, bytes, rate).await;
                Ok(data)
            }
        });
        Ok(throttled.boxed())
    }
}

/// Waits until a transfer that began at `started` may have moved `bytes`.
async fn throttle(started: Instant, bytes: u64, bytes_per_second: Option<u64>) {
    if let Some(rate) = bytes_per_second.filter(|_| bytes > 0) {
        sleep_until(started + Duration::from_millis(bytes.saturating_mul(1_000) / rate.max(1))).await;
    }
}

pub(super) fn block_length(file: &ResolvedFile, block: BlockId) -> u64 {
    let range = file.range_of(block);
    range.end - range.start
}

pub(super) fn block_id(wire: u64) -> Result<BlockId, WorkerError> {
    BlockId::from_wire(wire.cast_signed()).ok_or_else(|| WorkerError::Invalid(format!("{wire} is not a block id")))
}
