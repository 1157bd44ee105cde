//! Writes one block to one or more workers.

use super::worker_stream::{self, Admission, SPARE_WORKERS, WorkerStream};
use crate::transport::{Chunk, Flush, WriteTarget};
use crate::units::{length_of, signed};
use crate::{ClientConfig, Error, FileStatus, FileSystem, Location, Result, WorkerStatus};
use futures::future::join_all;
use proto::convert;
use proto::shared::shared::FileLocation;
use types::{BlockId, WorkerId, WriteType};

/// Returns the first healthy worker that the ring chooses for `block`. ASYNC_THROUGH also considers free space.
pub(super) async fn preferred_worker(fs: &FileSystem, path: &str, block: BlockId) -> Result<Option<WorkerId>> {
    let shared = &fs.shared;
    let live = shared.workers.live(&shared.master, "write", path).await?;
    let best = live.targets(block, 1, |worker| !shared.workers.is_avoided(worker.worker));
    Ok(best.first().map(|worker| worker.worker))
}

/// A block being written: one stream for most write types, several for ASYNC_THROUGH.
pub(super) struct BlockWrite {
    path: String,
    block: BlockId,
    replicas: Vec<WorkerStream>,
    /// The write fails if fewer replicas remain.
    replicas_min: usize,
    sent_bytes: u64,
}

impl BlockWrite {
    /// Opens streams to the workers that the ring chooses, or to their successors if they refuse.
    pub(super) async fn open(
        fs: &FileSystem,
        file: &FileStatus,
        block: BlockId,
        write_type: WriteType,
        admission: Admission,
    ) -> Result<BlockWrite> {
        let shared = &fs.shared;
        let path = file.path.as_str();
        let config = fs.config();
        let live = shared.workers.live(&shared.master, "write", path).await?;
        let is_async = write_type == WriteType::AsyncThrough;
        let target = WriteTarget::Block { block, reserve_bytes: file.block_bytes, unpersisted: is_async };
        let (replicas_min, count) = match is_async {
            true => (config.replicas_min.max(1), config.replicas.max(config.replicas_min).max(1)),
            false => (1, 1),
        };
        let is_eligible = |worker: &WorkerStatus| !is_async || has_free_space(worker, config);
        let is_avoided = |worker: &WorkerStatus| shared.workers.is_avoided(worker.worker);
        let tries = count + SPARE_WORKERS;
        let is_healthy = |worker: &WorkerStatus| is_eligible(worker) && !is_avoided(worker);
        let mut candidates = if count > 1 {
            live.targets(block, tries, is_healthy)
        } else {
            live.fallback_targets(block, tries, is_healthy)
        };
        if !is_async || file.ufs_path.is_empty() || block.index() > 0 || live.members.iter().all(is_avoided) {
            // Avoided workers may have recovered, and this write cannot fall back to an upload through another one.
            candidates.extend(live.targets(block, tries, |worker| is_eligible(worker) && is_avoided(worker)));
        }
        let subject = format!("{path} ({block})");
        let (replicas, failure) = worker_stream::open(fs, &subject, candidates, count, &target, admission).await;
        if let Some(failure) = failure.filter(|_| replicas.is_empty()) {
            return Err(failure);
        }
        let opened = BlockWrite { path: path.to_owned(), block, replicas, replicas_min, sent_bytes: 0 };
        opened.check_replica_count()?;
        Ok(opened)
    }

    pub(super) fn id(&self) -> BlockId {
        self.block
    }

    pub(super) fn locations(&self) -> Vec<Location> {
        self.replicas.iter().map(|replica| replica.worker().location()).collect()
    }

    /// Sends `chunk` to every replica.
    pub(super) async fn send(&mut self, chunk: Chunk<'_>) -> Result<()> {
        self.sent_bytes += length_of(chunk.data);
        let outcomes = join_all(self.replicas.iter_mut().map(|replica| replica.send(chunk))).await;
        self.drop_failed_replicas(outcomes)
    }

    /// Waits until the replicas have received everything sent.
    pub(super) async fn flush(&mut self) -> Result<()> {
        let outcomes = join_all(self.replicas.iter_mut().map(|replica| replica.flush(Flush::Received))).await;
        self.drop_failed_replicas(outcomes)
    }

    /// Commits the block, and returns the location of its replicas.
    pub(super) async fn finish(mut self, block_bytes: u64) -> Result<FileLocation> {
        let outcomes = join_all(self.replicas.iter_mut().map(WorkerStream::finish)).await;
        self.drop_failed_replicas(outcomes)?;
        Ok(FileLocation {
            block_id: Some(self.block.to_wire()),
            offset: Some(signed(self.block.index() * block_bytes)),
            length: Some(signed(self.sent_bytes)),
            worker_id: self
                .replicas
                .iter()
                .map(|replica| convert::id::worker_to_wire(replica.worker().worker))
                .collect(),
        })
    }

    /// Drops each replica whose entry in `outcomes` is an error. Fails if too few remain.
    fn drop_failed_replicas(&mut self, outcomes: Vec<Result<()>>) -> Result<()> {
        let mut failure = None;
        for (replica, outcome) in std::mem::take(&mut self.replicas).into_iter().zip(outcomes) {
            match outcome {
                Ok(()) => self.replicas.push(replica),
                Err(error) => failure = Some(error),
            }
        }
        match failure {
            Some(failure) if self.replicas.len() < self.replicas_min => Err(failure),
            Some(_) | None => self.check_replica_count(),
        }
    }

    fn check_replica_count(&self) -> Result<()> {
        let found = self.replicas.len();
        let needed = self.replicas_min;
        if found < needed { Err(Error::TooFewWorkers { path: self.path.clone(), found, needed }) } else { Ok(()) }
    }
}

/// Returns whether a worker may take unpersisted blocks. It must allow writes, and have the configured free space, in
/// bytes and as a ratio, within 90% of its capacity.
fn has_free_space(worker: &WorkerStatus, config: &ClientConfig) -> bool {
    let usable_bytes = worker.capacity_bytes - worker.capacity_bytes / 10;
    let free_bytes = usable_bytes.saturating_sub(worker.persist_used_bytes);
    #[allow(clippy::cast_precision_loss)] // The ratio need not be exact.
    let free_ratio = free_bytes as f64 / worker.capacity_bytes.max(1) as f64;
    !worker.forbid_write
        && worker.capacity_bytes > 0
        && free_bytes >= config.worker_remain_bytes
        && free_ratio >= config.worker_remain_ratio
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn workers_without_free_space_take_no_unpersisted_blocks() {
        let config = ClientConfig::default();
        let worker = |capacity_mib: u64, used_mib: u64, forbid_write| WorkerStatus {
            capacity_bytes: capacity_mib << 20,
            persist_used_bytes: used_mib << 20,
            forbid_write,
            ..crate::cluster::workers::tests::worker(1)
        };
        assert!(has_free_space(&worker(150, 0, false), &config));
        assert!(!has_free_space(&worker(140, 0, false), &config), "only 126 of 140 MiB are usable");
        assert!(!has_free_space(&worker(0, 0, false), &config));
        assert!(!has_free_space(&worker(1000, 0, true), &config));
        assert!(!has_free_space(&worker(1 << 20, 930_000, false), &config), "below 1.5 % of a terabyte");
        assert!(has_free_space(&worker(10_000, 8000, false), &config));
    }
}
