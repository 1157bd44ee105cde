//! Removes the blocks of another history from a directory, durably.
//!
//! A block that may exist nowhere else moves to a container that no history issues. The masters quarantine it there.

use crate::block_store::disk::DISK_TIMEOUT;
use crate::block_store::layout::{BlockCopy, Dir, FileKind, SHARDS, parse_name, write_atomically};
use crate::block_store::scan::{self, ScannedBlock};
use crate::block_store::sidecar::{SIDECAR_BYTES_MAX, Sidecar};
use crate::block_store::{Inner, pack};
use crate::error::WorkerError;
use crate::metrics::namespaces::RemovalCause;
use durable::Durability;
use std::collections::BTreeSet;
use std::io::ErrorKind as IoKind;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use tier::Class;
use tokio::time::timeout;
use tracing::warn;
use types::history::{Leadership, set_aside_container};
use types::{BlockId, ContainerId, DirIndex};

/// The verdict on one directory.
pub(super) struct Distrust {
    pub from: ContainerId,
    pub quarantined: Vec<Range<ContainerId>>,
    /// The history to which the directory's blocks belong.
    pub list: Vec<Leadership>,
}

impl Distrust {
    fn covers(&self, block: BlockId) -> bool {
        let container = block.container();
        container >= self.from && !self.quarantined.iter().any(|range| range.contains(&container))
    }

    /// Returns a block that precedes all distrusted ones.
    fn lower_bound(&self) -> Option<BlockId> {
        ContainerId(self.from.0.checked_sub(1)?).block(0)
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
        warn!(dir = %directory.root.display(), blocks, from = %distrust.from, "the masters continue from an older state; \
            dropping the cached blocks of files that they have lost, and quarantining those that exist nowhere else");
        // A running maintenance step may still write the sidecar or the index entry of a forgotten block.
        let hangs = |_| WorkerError::Hangs { path: directory.root.clone(), seconds: DISK_TIMEOUT.as_secs() };
        let _guard = timeout(DISK_TIMEOUT, directory.disk.maintenance_lock.lock()).await.map_err(hangs)?;
        for shard in 0..SHARDS {
            let list =
                move |inner: &Inner, dir: &Dir, distrust: &Distrust| inner.distrusted_copies(dir, shard, distrust);
            let copies = self.purge_step(dir, &distrust, list).await?;
            for copy in copies.iter().copied() {
                self.purge_step(dir, &distrust, move |inner, dir, distrust| inner.purge_copy(dir, copy, distrust))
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

    /// Deletes the files of a copy, or sets it aside if no store has its data. Blocking.
    fn purge_copy(&self, dir: &Dir, copy: BlockCopy, distrust: &Distrust) -> Result<(), WorkerError> {
        let meta = dir.meta(copy);
        match self.io.read(&meta, SIDECAR_BYTES_MAX).map(|bytes| Sidecar::decode(&bytes)) {
            Ok(Ok(sidecar)) if sidecar.class != Class::Evictable && sidecar.origin.is_none() => {
                self.set_aside(dir, copy, sidecar, distrust)?;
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

    /// Gives a copy's data a new id. At any crash, the data has a sidecar under the id that it has then. Blocking.
    fn set_aside(&self, dir: &Dir, copy: BlockCopy, sidecar: Sidecar, distrust: &Distrust) -> Result<(), WorkerError> {
        let candidate = |attempt| set_aside_container(&distrust.list, copy.block.container(), attempt);
        let mut candidates = (0..u64::MAX).filter_map(|attempt| candidate(attempt).block(copy.block.index()));
        let is_usable = |block: &BlockId| self.blocks.get(*block).is_none_or(|stored| stored.serial == copy.serial);
        let block = candidates.find(is_usable).expect("a worker has fewer blocks");
        // A power failure between the two syncs below can leave the data under both names.
        if self.blocks.get(block).is_some() {
            return Ok(());
        }
        let moved = BlockCopy { block, serial: copy.serial };
        let sidecar = Sidecar { block, class: Class::Unpersisted, ..sidecar };
        write_atomically(self.io.as_ref(), &dir.meta(moved), &sidecar.encode(), Durability::Full)?;
        let data = dir.data(moved);
        self.io.rename(&dir.data(copy), &data).map_err(|error| WorkerError::disk("rename into place", &data, error))?;
        self.sync_names(&dir.shard_of(block))?;
        self.sync_names(&dir.shard_of(copy.block))?;
        let namespace = self.metrics.spaces.index_of(sidecar.mount);
        let mut state = self.state.lock();
        // The directory may have been abandoned while its disk was slow.
        if state.tiers.directory(dir.index).is_some_and(|directory| !directory.is_lost()) {
            state.adopt(dir, ScannedBlock::new(moved, &sidecar), namespace);
            state.changed.insert(block);
        }
        Ok(())
    }

    fn sync_names(&self, directory: &Path) -> Result<(), WorkerError> {
        match self.io.sync_dir(directory) {
            Err(error) if error.kind() == IoKind::NotFound => Ok(()),
            synced => synced.map_err(|error| WorkerError::disk("sync", directory, error)),
        }
    }
}
