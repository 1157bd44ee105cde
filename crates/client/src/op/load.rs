//! Lists workers, queries or frees their cached blocks, and loads files into the cache.

use crate::cluster::link::kind_of;
use crate::cluster::silence::StoreTraffic;
use crate::cluster::workers::LiveWorkers;
use crate::error::tag;
use crate::status::BlockStatus;
use crate::{Error, FileStatus, FileSystem, Result, WorkerStatus, read, transport};
use futures::future::BoxFuture;
use futures::stream::{self, StreamExt};
use placement::Budget;
use proto::admin::HeldBlock;
use std::borrow::Cow;
use std::collections::HashMap;
use tonic::Status;
use types::{BlockId, ErrorKind, MountId, WorkerId};

/// Maximum number of blocks in one query to a worker.
pub(crate) const BLOCKS_PER_CHECK: usize = 10_000;
/// Maximum number of a file's blocks that are loaded concurrently.
const PARALLEL_LOADS: usize = 4;
/// Maximum number of workers that are queried concurrently.
pub(crate) const PARALLEL_CHECKS: usize = 16;

/// A block that a load cached or found already cached.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Loaded {
    /// The block id.
    pub block: BlockId,
    /// The length of the block.
    pub bytes: u64,
}

/// The part of a block cached on one worker.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct CachedBlock {
    /// The worker id.
    pub worker: WorkerId,
    /// Cached bytes of the block.
    pub bytes: u64,
    /// The medium of the block's tier: MEM, SSD or HDD.
    pub tier: String,
}

impl FileSystem {
    /// Returns the live workers that the read path uses. The list is cached for 30 s.
    pub async fn workers(&self) -> Result<Vec<WorkerStatus>> {
        let live = self.shared.workers.live(&self.shared.master, "list", "workers").await?;
        Ok(live.members.clone())
    }

    /// Makes a worker drop every evictable block that is not being read.
    ///
    /// Errors: Denied except for superusers; transport errors.
    pub async fn free_worker(&self, worker: &WorkerStatus) -> Result<()> {
        let freed = self.shared.workers.call(worker, transport::free_worker).await;
        freed.map_err(|status| Error::refused("free", format!("worker {}:{}", worker.host, worker.port), &status))
    }

    /// Queries the live workers for `blocks`. Holders are sorted by worker id, and uncached blocks are omitted. An
    /// unreachable worker counts as holding nothing.
    ///
    /// Errors: NoWorker. Cost: one call per worker for every 10,000 blocks.
    pub async fn cached_blocks(&self, blocks: &[BlockId]) -> Result<HashMap<BlockId, Vec<CachedBlock>>> {
        let live = self.shared.workers.live(&self.shared.master, "check", "blocks").await?;
        let calls_to = |worker| blocks.chunks(BLOCKS_PER_CHECK).map(move |page| self.cached_blocks_at(worker, page));
        // Without the box, the compiler cannot prove that a future which holds these closures is `Send`.
        let mut responses =
            stream::iter(live.members.iter().flat_map(calls_to)).buffer_unordered(PARALLEL_CHECKS).boxed();
        let mut cached: HashMap<BlockId, Vec<CachedBlock>> = HashMap::new();
        while let Some(response) = responses.next().await {
            for (block, part) in response {
                cached.entry(block).or_default().push(part);
            }
        }
        cached.values_mut().for_each(|holders| holders.sort());
        Ok(cached)
    }

    /// Returns the parts of `blocks` that `worker` caches, or nothing if it is unreachable.
    pub(crate) fn cached_blocks_at<'a>(
        &'a self,
        worker: &'a WorkerStatus,
        blocks: &'a [BlockId],
    ) -> BoxFuture<'a, Vec<(BlockId, CachedBlock)>> {
        Box::pin(async move {
            let call = self.shared.workers.call(worker, |service| transport::cached_blocks(service, blocks));
            let response = call.await.unwrap_or_else(|status| {
                tracing::debug!(worker = %worker.worker, why = status.message(), "cannot query the worker's blocks");
                Vec::new()
            });
            let convert = |part: HeldBlock| CachedBlock {
                worker: worker.worker,
                bytes: part.resident_bytes,
                tier: part.tier_alias,
            };
            response.into_iter().map(|(block, part)| (block, convert(part))).collect()
        })
    }

    /// Returns `block` with the locations that workers confirm, if `check_replicas` is set, and unchanged otherwise.
    pub(crate) async fn with_verified_locations<'a>(
        &self,
        block: &'a BlockStatus,
        live: &LiveWorkers,
    ) -> Cow<'a, BlockStatus> {
        let probes = self.config().check_replicas;
        if probes == 0 {
            return Cow::Borrowed(block);
        }
        let probed = live.sources(block, probes, |_| false);
        let mut responses = stream::iter(probed)
            .map(|worker| async move {
                let cached = self.cached_blocks_at(&worker, &[block.block]).await;
                (worker, cached)
            })
            .buffered(PARALLEL_CHECKS);
        let mut locations = Vec::new();
        while let Some((worker, cached)) = responses.next().await {
            if !cached.is_empty() {
                locations.push(worker.location());
            }
        }
        Cow::Owned(BlockStatus { locations, ..block.clone() })
    }

    /// Loads a file's blocks into the workers chosen by the hash ring, and calls `progress` after each block. If the
    /// object was overwritten in the under store, loads its new version.
    ///
    /// Errors: Precondition for an incomplete or unpersisted file; the error of the first block that fails. Cost:
    /// uncached bytes cross the network once, from the under store to a worker.
    pub async fn load(&self, file: &FileStatus, progress: impl FnMut(Loaded)) -> Result<()> {
        self.load_onto(file, &[], progress).await
    }

    /// Like [`FileSystem::load`], but first offers each block to its entry of `workers`.
    #[doc(hidden)]
    pub async fn load_onto(
        &self,
        file: &FileStatus,
        workers: &[WorkerId],
        mut progress: impl FnMut(Loaded),
    ) -> Result<()> {
        let Err(error) = self.load_version(file, workers, &mut progress).await else { return Ok(()) };
        let (newer, _) = self.newer_version(file, error).await?;
        self.load_version(&newer, workers, progress).await
    }

    /// Chooses a worker with room in `budget` for each block of `file`, as a load job does. Errors: NoWorker.
    #[doc(hidden)]
    pub async fn place_load(&self, file: &FileStatus, budget: &mut Budget) -> Result<Vec<WorkerId>> {
        let live = self.shared.workers.live(&self.shared.master, "place", file.path.as_str()).await?;
        let place = |block: &BlockStatus| {
            let holders = block.locations.iter().filter_map(|location| live.get(location.worker));
            let holders: Vec<WorkerId> =
                holders.filter(|it| it.virtual_nodes > 0 && !live.is_foreign(it.worker)).map(|it| it.worker).collect();
            budget.place(
                live.own_ring(),
                (block.block, MountId(file.mount_id.cast_unsigned()), block.length),
                &holders,
                &[],
            )
        };
        Ok(file.blocks.iter().filter_map(place).collect())
    }

    async fn load_version(
        &self,
        file: &FileStatus,
        workers: &[WorkerId],
        mut progress: impl FnMut(Loaded),
    ) -> Result<()> {
        let path = || file.path.to_string();
        if file.folder {
            return Err(Error::IsDirectory { verb: "load", path: path() });
        }
        if !file.completed {
            return Err(Error::Incomplete { verb: "load", path: path() });
        }
        if file.blocks.is_empty() {
            return Ok(());
        }
        let live = self.shared.workers.live(&self.shared.master, "load", file.path.as_str()).await?;
        let live = &*live;
        let mut loads = stream::iter(0..file.blocks.len())
            .map(|index| async move { self.load_block(file, index, workers.get(index).copied(), live).await })
            .buffer_unordered(PARALLEL_LOADS);
        while let Some(loaded) = loads.next().await {
            progress(loaded?);
        }
        Ok(())
    }

    /// Returns, for each block, the worker that holds it or would load it, and its length in bytes. Errors: NoWorker.
    pub async fn block_placement(&self, file: &FileStatus) -> Result<Vec<(WorkerId, u64)>> {
        let workers = &self.shared.workers;
        let live = workers.live(&self.shared.master, "place", file.path.as_str()).await?;
        let placement = |block: &BlockStatus| {
            let first = live.stored_sources(block, 1, |id| workers.is_avoided(id)).into_iter().next()?;
            Some((first.worker, block.length))
        };
        Ok(file.blocks.iter().filter_map(placement).collect())
    }

    fn load_block<'a>(
        &'a self,
        file: &'a FileStatus,
        index: usize,
        preferred: Option<WorkerId>,
        live: &'a LiveWorkers,
    ) -> BoxFuture<'a, Result<Loaded>> {
        Box::pin(async move {
            let block = &file.blocks[index];
            let refused = |message: String| Error::Refused {
                verb: "load",
                subject: format!("{} ({})", file.path, block.block),
                kind: ErrorKind::Precondition,
                message,
            };
            let store = read::store_options(file, index, file.cacheable)
                .ok_or_else(|| refused("the file has no copy in an under store to load from".into()))?;
            let mut error = Error::NoWorker { verb: "load", subject: file.path.to_string() };
            let workers = &self.shared.workers;
            let preferred = preferred.filter(|id| !workers.is_avoided(*id)).and_then(|id| live.get(id));
            let mut others = live.stored_sources(block, self.config().read_workers.max(1), |id| workers.is_avoided(id));
            others.retain(|other| !live.is_foreign(other.worker));
            others.retain(|other| preferred.is_none_or(|preferred| preferred.worker != other.worker));
            for worker in preferred.cloned().into_iter().chain(others) {
                workers.record_attempt(&worker);
                let fetch = |service| transport::sync_cache(service, block.block, block.length, store.clone());
                match workers.call_awaiting(&worker, StoreTraffic::Download { mount_id: file.mount_id }, fetch).await {
                    Ok(true) => {
                        workers.record_success(&worker);
                        return Ok(Loaded { block: block.block, bytes: block.length });
                    }
                    Ok(false) => error = refused(format!("worker {}:{} could not cache it", worker.host, worker.port)),
                    Err(status) => error = load_failed(file, block.block, &worker, &status),
                }
            }
            Err(error)
        })
    }
}

fn load_failed(file: &FileStatus, block: BlockId, worker: &WorkerStatus, status: &Status) -> Error {
    let message = format!("worker {}:{}: {}", worker.host, worker.port, status.message());
    let verb = tag("load", rpc::reason_of(status));
    Error::Refused { verb, subject: format!("{} ({block})", file.path), kind: kind_of(status), message }
}
