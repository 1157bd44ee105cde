//! Removes the blocks of another history from a directory, durably.
//!
//! A block that may exist nowhere else is set aside instead.

use crate::block_store::disk::DISK_TIMEOUT;
use crate::block_store::layout::{BlockCopy, Dir, FileKind, SHARDS, parse_name};
use crate::block_store::scan;
use crate::block_store::sidecar::{SIDECAR_BYTES_MAX, Sidecar};
use crate::block_store::{Inner, pack};
use crate::error::WorkerError;
use crate::metrics::namespaces::RemovalCause;
use std::collections::BTreeSet;
use std::io::ErrorKind as IoKind;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use tier::Class;
use tokio::time::timeout;
use tracing::warn;
use types::history::{Issuer, Leadership};
use types::{BlockId, ContainerId, DirIndex};

/// The verdict on one directory.
pub(super) struct Distrust {
    /// The lowest container that the directory's list discredits.
    pub from: ContainerId,
    /// The blocks that their own issuer discredits.
    pub foreign: Arc<BTreeSet<BlockId>>,
    pub quarantined: Vec<Range<ContainerId>>,
    /// The history to which the directory's blocks belong.
    pub list: Vec<Leadership>,
}

impl Distrust {
    fn covers(&self, block: BlockId) -> bool {
        let container = block.container();
        (container >= self.from || self.foreign.contains(&block))
            && !self.quarantined.iter().any(|range| range.contains(&container))
    }

    /// Returns a block that precedes all distrusted ones.
    fn lower_bound(&self) -> Option<BlockId> {
        let lowest = self.foreign.first().map_or(self.from, |block| block.container().min(self.from));
        ContainerId(lowest.0.checked_sub(1)?).block(0)
    }
}

impl Inner {
    /// Removes the distrusted blocks of a directory, and returns their number. If there are none, which is the case
    /// after an ordinary election, it does not touch the disk.
    pub(super) async fn purge(self: &Arc<Inner>, dir: DirIndex, distrust: Arc<Distrust>) -> Result<usize, WorkerError> {
        let blocks = self.forget_distrusted(dir, &distrust);
        // The start skips a block whose sidecar it cannot read, and lists it as corrupt.
        let corrupt = self.state.lock().corrupt.blocks();
        if blocks == 0 && !corrupt.into_iter().any(|(block, _)| distrust.covers(block)) {
            return Ok(0);
        }
        let directory = self.dir(dir);
        warn!(dir = %directory.root.display(), blocks, "the masters continue from an older state; \
            dropping the cached blocks of files that they have lost, and quarantining those that exist nowhere else");
        // A running maintenance step may still write the sidecar or the index entry of a forgotten block.
        let hangs = |_| WorkerError::Hangs { path: directory.root.clone(), seconds: DISK_TIMEOUT.as_secs() };
        let _guard = timeout(DISK_TIMEOUT, directory.disk.maintenance_lock.lock()).await.map_err(hangs)?;
        for shard in 0..SHARDS {
            let list =
                move |inner: &Inner, dir: &Dir, distrust: &Distrust| inner.distrusted_copies(dir, shard, distrust);
            let copies = self.purge_step(dir, &distrust, list).await?;
            for copy in copies.iter().copied() {
                self.purge_step(dir, &distrust, move |inner, dir, distrust| {
                    inner.purge_copy(dir, copy, &distrust.list)
                })
                .await?;
            }
            if !copies.is_empty() {
                self.purge_step(dir, &distrust, move |inner, dir, _| inner.sync_names(&dir.shard(shard))).await?;
            }
        }
        let list = |inner: &Inner, dir: &Dir, _: &Distrust| pack::list(inner.io.as_ref(), dir);
        for id in self.purge_step(dir, &distrust, list).await? {
            let clear = move |inner: &Inner, dir: &Dir, distrust: &Distrust| {
                pack::clear_entries(inner.io.as_ref(), dir, id, |block| distrust.covers(block))
            };
            self.purge_step(dir, &distrust, clear).await?;
        }
        // Maintenance may have deleted an emptied pack.
        self.purge_step(dir, &distrust, |inner, dir, _| inner.sync_names(&dir.packs())).await?;
        Ok(blocks)
    }

    async fn purge_step<T: Send + 'static>(
        self: &Arc<Inner>,
        dir: DirIndex,
        distrust: &Arc<Distrust>,
        step: impl FnOnce(&Inner, &Dir, &Distrust) -> Result<T, WorkerError> + Send + 'static,
    ) -> Result<T, WorkerError> {
        let inner = Arc::clone(self);
        let distrust = Arc::clone(distrust);
        self.on_disk(dir, DISK_TIMEOUT, move || step(&inner, inner.dir(dir), &distrust)).await?
    }

    /// Takes the distrusted blocks out of the accounting, and returns their number. Their own files stay.
    fn forget_distrusted(&self, dir: DirIndex, distrust: &Distrust) -> usize {
        let mut blocks = 0;
        self.for_each_block_after(distrust.lower_bound(), |state, block, info| {
            if info.dir != dir || !distrust.covers(block) {
                return;
            }
            blocks += 1;
            // Without a current copy, the removal queues no file for deletion. A pack never has an only copy.
            if let Some(slot) = state.blocks.remove(block).and_then(|copy| copy.slot) {
                state.release_slot(self.dir(dir), slot);
            }
            self.remove_block(state, block, RemovalCause::Replaced);
        });
        blocks
    }

    /// Lists the distrusted copies in a shard. A write stream deletes its own temporary file. Blocking.
    fn distrusted_copies(
        &self,
        dir: &Dir,
        shard: u64,
        distrust: &Distrust,
    ) -> Result<BTreeSet<BlockCopy>, WorkerError> {
        let path = dir.shard(shard);
        let entries = match self.io.list(&path) {
            Err(error) if error.kind() == IoKind::NotFound => Vec::new(),
            listed => listed.map_err(|error| WorkerError::disk("list", &path, error))?,
        };
        let files = entries.iter().filter_map(|entry| parse_name(&entry.name));
        let distrusted = files.filter(|(copy, kind)| *kind == FileKind::Data && distrust.covers(copy.block));
        Ok(distrusted.map(|(copy, _)| copy).collect())
    }

    /// Disposes of a copy whose id a block of another history has taken at the start. Blocking.
    pub(in crate::block_store) fn displace(&self, dir: &Dir, copy: BlockCopy) {
        if let Err(error) = self.purge_copy(dir, copy, &[]) {
            warn!(block = %copy.block, error = %error.sentence(), "skipping a second file's block until the next start");
        }
    }

    /// Deletes the files of a copy, or sets it aside if no store has its data. `list` is the directory's. Blocking.
    fn purge_copy(&self, dir: &Dir, copy: BlockCopy, list: &[Leadership]) -> Result<(), WorkerError> {
        let meta = dir.meta(copy);
        match self.io.read(&meta, SIDECAR_BYTES_MAX).map(|bytes| Sidecar::decode(&bytes)) {
            Ok(Ok(sidecar)) if sidecar.class != Class::Evictable && sidecar.origin.is_none() => {
                let issuer = sidecar.issuer.or_else(|| Issuer::of(copy.block.container(), list));
                self.set_aside(dir, copy, Sidecar { issuer, ..sidecar })?;
            }
            Ok(Ok(_)) => {}
            Ok(Err(why)) => {
                scan::quarantine(self.io.as_ref(), dir, copy, &why);
                return Ok(());
            }
            Err(error) if error.kind() == IoKind::NotFound => {}
            Err(error) => return Err(WorkerError::disk("read", &meta, error)),
        }
        for path in [meta, dir.data(copy)] {
            self.io.remove(&path).map_err(|error| WorkerError::disk("remove", &path, error))?;
        }
        Ok(())
    }

    pub(super) fn sync_names(&self, directory: &Path) -> Result<(), WorkerError> {
        match self.io.sync_dir(directory) {
            Err(error) if error.kind() == IoKind::NotFound => Ok(()),
            synced => synced.map_err(|error| WorkerError::disk("sync", directory, error)),
        }
    }
}
