//! Keeps the only copies of another history's files, and returns them when their history is back.
//!
//! Such a block moves to a container that no history issues, where the masters quarantine it. That container follows
//! from the original one and its issuer, so the move can be reversed without a table.

use crate::block_store::Inner;
use crate::block_store::disk::DISK_TIMEOUT;
use crate::block_store::layout::{BlockCopy, Dir, write_atomically};
use crate::block_store::scan::ScannedBlock;
use crate::block_store::sidecar::Sidecar;
use crate::error::WorkerError;
use crate::metrics::namespaces::RemovalCause;
use durable::Durability;
use std::sync::Arc;
use tier::Class;
use tracing::{info, warn};
use types::history::{Leadership, original_container, set_aside_container};
use types::{BlockId, ContainerId};

impl Inner {
    /// Moves a copy that has left the accounting to a quarantined id. The caller removes its old sidecar. Blocking.
    pub(super) fn set_aside(&self, dir: &Dir, copy: BlockCopy, sidecar: Sidecar) -> Result<(), WorkerError> {
        let candidate = |attempt| set_aside_container(copy.block.container(), sidecar.issuer, attempt);
        let mut candidates = (0..u64::MAX).filter_map(|attempt| candidate(attempt).block(copy.block.index()));
        let is_usable = |block: &BlockId| self.blocks.get(*block).is_none_or(|stored| stored.serial == copy.serial);
        let block = candidates.find(is_usable).expect("a worker has fewer blocks");
        // A power failure between the two syncs of a move can leave the data under both names.
        if self.blocks.get(block).is_some() {
            return Ok(());
        }
        let moved = self.move_copy(dir, copy, &Sidecar { block, class: Class::Unpersisted, ..sidecar })?;
        self.history.lock().record_scanned(&moved);
        Ok(())
    }

    /// Gives the blocks that were set aside from `history` back to their files. A block that cannot be moved stays in
    /// quarantine until the next verdict.
    pub(super) async fn return_blocks(self: &Arc<Inner>, history: &[Leadership], next: ContainerId) {
        let aside = self.history.lock().aside.clone();
        let mut returned = 0;
        for (block, issuer) in aside {
            let original = original_container(block.container(), issuer, history, next);
            let Some(original) = original.and_then(|container| container.block(block.index())) else { continue };
            match self.return_block(block, original).await {
                Ok(has_moved) => {
                    returned += usize::from(has_moved);
                    self.history.lock().aside.remove(&block);
                }
                Err(error) => warn!(block = %original, error = %error.sentence(), "cannot return a quarantined block"),
            }
        }
        if returned > 0 {
            info!(blocks = returned, "the masters know the files of quarantined blocks again; returned the blocks");
        }
    }

    /// Returns false if the block has been dropped, or its file has another copy here.
    async fn return_block(self: &Arc<Inner>, aside: BlockId, original: BlockId) -> Result<bool, WorkerError> {
        let Some(lease) = self.lease(aside).await?.filter(|_| self.blocks.get(original).is_none()) else {
            return Ok(false);
        };
        let copy = lease.block.copy;
        let index = lease.block.dir;
        let sidecar = lease.block.table.lock().sidecar(original);
        let inner = Arc::clone(self);
        let move_back = move || {
            inner.move_copy(inner.dir(index), copy, &sidecar)?;
            inner.remove_block(&mut inner.state.lock(), aside, RemovalCause::Replaced);
            Ok(true)
        };
        self.on_disk(index, DISK_TIMEOUT, move_back).await?
    }

    /// Gives a copy's data the id in `sidecar`. At any crash, the data has a sidecar under the id that it has then.
    /// Blocking.
    fn move_copy(&self, dir: &Dir, copy: BlockCopy, sidecar: &Sidecar) -> Result<ScannedBlock, WorkerError> {
        let moved = ScannedBlock::new(BlockCopy { block: sidecar.block, serial: copy.serial }, sidecar);
        write_atomically(self.io.as_ref(), &dir.meta(moved.copy), &sidecar.encode(), Durability::Full)?;
        let data = dir.data(moved.copy);
        self.io.rename(&dir.data(copy), &data).map_err(|error| WorkerError::disk("rename into place", &data, error))?;
        self.sync_names(&dir.shard_of(sidecar.block))?;
        self.sync_names(&dir.shard_of(copy.block))?;
        let namespace = self.metrics.spaces.index_of(sidecar.mount);
        let mut state = self.state.lock();
        // The directory may have been abandoned while its disk was slow.
        if state.tiers.directory(dir.index).is_some_and(|directory| !directory.is_lost()) {
            state.adopt(dir, moved, namespace);
            state.changed.insert(sidecar.block);
        }
        Ok(moved)
    }
}
