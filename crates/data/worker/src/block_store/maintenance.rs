//! Background maintenance: evicts down to the watermarks, deletes files of removed blocks, writes changed sidecars and
//! compacts packs.

use super::batches::BLOCKS_PER_HOLD;
use super::block::Block;
use super::disk::FAILOVER_TIMEOUT;
use super::layout::{self, Dir};
use super::pack::Packs;
use super::{BlockStore, Inner, State};
use crate::metrics::namespaces::RemovalCause;
use durable::Durability;
use futures::future::join_all;
use std::path::PathBuf;
use std::sync::Arc;
use tier::{Class, Directory};
use tracing::warn;
use types::DirIndex;

/// Maximum number of blocks deleted, of sidecars written and of blocks moved in one call to a disk.
pub(super) const BATCH_SIZE: usize = 100;
/// Steps that one run may spend on compaction alone. This bounds the last run, which delays a shutdown.
const MOVE_STEPS: usize = 32;

impl BlockStore {
    pub(super) fn flush_access_log(&self) {
        let capacity = self.inner.state.lock().tiers.capacity();
        let mode = self.inner.access_log.flush(capacity);
        self.inner.state.lock().tiers.set_mode(mode);
    }

    /// Runs one round of maintenance. Call it when [`BlockStore::wake`] fires, and periodically.
    ///
    /// Evicts down to the watermarks, plans migrations for [`BlockStore::run_migrations`], deletes the files of removed
    /// blocks, writes changed sidecars, compacts packs, measures free space, releases drained directories and updates
    /// the advisor. Work on a hung disk is postponed until the disk responds. Cancel-safe: steps that have started are
    /// finished.
    pub async fn run_maintenance(&self) {
        let inner = &self.inner;
        let maintain = async |(dir, steps): (DirIndex, usize)| {
            // Work in small steps, so that a busy disk is not mistaken for a hung one.
            for _ in 0..steps {
                let Some(guard) = inner.dir(dir).disk.lock_maintenance().await else { return };
                let shared = Arc::clone(inner);
                let maintain = move || {
                    let _guard = guard;
                    shared.maintain_directory(shared.dir(dir))
                };
                if !inner.on_disk(dir, FAILOVER_TIMEOUT, maintain).await.unwrap_or(false) {
                    return;
                }
            }
        };
        inner.evict_in_batches().await;
        join_all(inner.plan_maintenance().into_iter().map(maintain)).await;
        let store = self.clone();
        let finish = move || {
            store.inner.release_drained();
            store.flush_access_log();
        };
        // This fails only during shutdown, and the next start cleans up.
        let _ = inner.blocking(finish).await;
    }
}

impl Inner {
    /// Writes the tables of changed blocks to their sidecars. Blocking. A failure costs at most a refetch later.
    fn write_sidecars(&self, dir: &Dir, blocks: Vec<Arc<Block>>) {
        let versions: Vec<_> = blocks.iter().map(|block| (block.copy, block.table.lock().version)).collect();
        let mut packed = Vec::new();
        // A block without a file has no pieces yet, and may still get a slot.
        for block in blocks.iter().filter(|block| block.file.lock().is_some()) {
            match self.blocks.slot_of(block.copy) {
                Some(slot) => packed.push((slot, block.as_ref())),
                None => self.write_sidecar_file(dir, block),
            }
        }
        let _ = self.publish_slots(dir, &mut packed);
        drop(blocks);
        let mut state = self.state.lock();
        for (copy, version) in versions {
            let is_written = |open: Arc<Block>| open.copy == copy && open.table.lock().version == version;
            if self.blocks.loaded(copy.block).is_some_and(is_written) {
                state.dirty.remove(&copy.block);
                self.blocks.mark_saved(copy.block);
            }
        }
    }

    fn write_sidecar_file(&self, dir: &Dir, block: &Block) {
        let (meta, sidecar) = (dir.meta(block.copy), block.table.lock().sidecar(block.copy.block));
        let durability = if sidecar.class == Class::Evictable { Durability::None } else { Durability::Full };
        if let Err(error) = layout::write_atomically(self.io.as_ref(), &meta, &sidecar.encode(), durability) {
            warn!(block = %block.copy.block, error = %error.sentence(), "cannot write a sidecar");
            self.write_failed(block.dir, &error);
        }
        let mut state = self.state.lock();
        if !state.is_current(block.copy) {
            drop(state);
            let _ = self.io.remove(&meta);
        } else if sidecar.is_packable() {
            state.packs_of(dir.index).unpacked.push_back(block.copy.block);
        }
    }

    /// Applies the background evictions, and queues the next migrations.
    async fn evict_in_batches(&self) {
        let mut planner = self.planner.lock().await;
        // Writers that keep refilling the cache must not hold up the deletion of files.
        let batches_max = self.state.lock().tiers.block_count() / BLOCKS_PER_HOLD + 1;
        for _ in 0..batches_max {
            let has_more = self.run_batch(|state| {
                let plan = planner.plan(&state.tiers, BLOCKS_PER_HOLD);
                plan.moves.iter().for_each(|step| self.evict(state, step, RemovalCause::Watermark));
                plan.over.iter().for_each(|step| self.evict(state, step, RemovalCause::Share));
                state.migrations = plan.carries.into();
                plan.is_partial && plan.moves.len() + plan.over.len() > 0
            });
            if !has_more {
                return;
            }
            tokio::task::yield_now().await;
        }
    }

    /// Returns the directories to maintain, each with its maximum number of steps.
    fn plan_maintenance(&self) -> Vec<(DirIndex, usize)> {
        let state = self.state.lock();
        let trash = |dir: &Directory| state.trash.get(&dir.spec.index).map_or(0, Vec::len);
        let packs = |dir: &Directory| state.packs.get(&dir.spec.index).map_or(0, Packs::stale_indexes);
        let steps = |dir: &Directory| MOVE_STEPS + packs(dir).max(trash(dir).max(state.dirty.len()) / BATCH_SIZE);
        let active = state.tiers.directories().filter(|dir| !dir.is_removed() || trash(dir) > 0);
        active.map(|dir| (dir.spec.index, steps(dir))).collect()
    }

    /// Runs one batch of maintenance on a directory, and returns whether work may remain. Blocks for up to a second or
    /// two.
    fn maintain_directory(&self, dir: &Dir) -> bool {
        self.save_leaderships(dir);
        let (trash, dirty) = {
            let mut state = self.state.lock();
            let open = state.dirty.iter().filter_map(|block| self.blocks.loaded(*block));
            let dirty: Vec<Arc<Block>> = open.filter(|block| block.dir == dir.index).take(BATCH_SIZE).collect();
            (state.take_trash(dir.index), dirty)
        };
        let has_more = trash.len().max(dirty.len()) >= BATCH_SIZE;
        self.delete_trash(trash);
        self.write_sidecars(dir, dirty);
        // Packs that compaction empties count neither as reclaimable nor as free until the next step deletes them.
        self.measure_space(dir);
        let has_moved = self.compact(dir);
        let has_cleared = self.clear_stale_entries(dir);
        has_more || has_moved || has_cleared
    }

    /// Deletes the files of removed blocks. Blocking.
    pub(super) fn delete_trash(&self, trash: Vec<PathBuf>) {
        for path in trash {
            if let Err(error) = self.io.remove(&path) {
                warn!(file = %path.display(), %error, "cannot delete the file of a removed block");
            }
        }
    }
}

impl State {
    /// Takes one batch of the files that were last queued for deletion.
    pub(super) fn take_trash(&mut self, dir: DirIndex) -> Vec<PathBuf> {
        match self.trash.get_mut(&dir) {
            Some(trash) if trash.len() > 2 * BATCH_SIZE => trash.split_off(trash.len() - 2 * BATCH_SIZE),
            _ => self.trash.remove(&dir).unwrap_or_default(),
        }
    }
}
