//! Migrates blocks between directories, one at a time, verifying their checksums.
//!
//! Reads use the old copy until the new one is complete. Readers that have the old copy open keep using it.

use super::block::present_ranges;
use super::disk::DISK_TIMEOUT;
use super::io::BlockFile;
use super::layout::{BlockCopy, temporary_path};
use super::{BlockStore, Inner, Lease, RateLimit, ReadOutcome};
use crate::budget::BUFFER_BYTES;
use crate::error::WorkerError;
use crate::metrics::namespaces::RemovalCause;
use std::cmp::Ordering;
use std::ops::Range;
use std::sync::Arc;
use tier::{Class, DirectoryState, Medium, Migration, PIECE_BYTES};
use tracing::debug;
use types::BlockId;

/// Number of pieces copied in one step.
const STEP_PIECES: u32 = 8;
const _: () = assert!(STEP_PIECES as u64 * PIECE_BYTES <= BUFFER_BYTES);

impl BlockStore {
    /// Sets the rate limit of [`BlockStore::run_migrations`], starting with the next block.
    pub fn set_migration_rate(&self, rate: RateLimit) {
        *self.inner.migration_rate.lock() = rate;
    }

    /// Runs the migrations that the last [`BlockStore::run_maintenance`] planned. Returns immediately if another
    /// migration is running. Cancel-safe: a block whose migration is incomplete stays where it was.
    pub async fn run_migrations(&self) {
        if !self.inner.history.lock().allows_migrations() {
            return;
        }
        let Ok(_guard) = self.inner.migration_lock.try_lock() else { return };
        while let Some(migration) = self.next_migration() {
            let rate = *self.inner.migration_rate.lock();
            if let Err(error) = self.inner.migrate(&migration, rate).await {
                debug!(block = %migration.block, error = %error.sentence(), "cannot migrate the block");
            }
        }
    }

    fn next_migration(&self) -> Option<Migration> {
        self.inner.state.lock().migrations.pop_front()
    }

    /// Marks an open block for promotion to the fastest tier by a later [`BlockStore::run_migrations`]. Does nothing if
    /// the block is not cached.
    pub fn promote(&self, block: BlockId) {
        self.inner.blocks.promote(block);
    }

    /// Migrates a block to a directory of `medium` and waits for completion. Fails if the block is not cached, if no
    /// such directory has space, or with `Busy` if the block changed meanwhile.
    pub async fn move_to(&self, block: BlockId, medium: Medium) -> Result<(), WorkerError> {
        let _guard = self.inner.migration_lock.lock().await;
        let Some(migration) = self.inner.state.lock().tiers.plan_migration(block, medium)? else { return Ok(()) };
        match self.inner.migrate(&migration, RateLimit { bytes_per_s: None }).await? {
            true => Ok(()),
            false => Err(WorkerError::Busy { what: "changes to one block", limit: 1 }),
        }
    }
}

/// The new copy of a migrating block, before it becomes visible. Dropping it rolls the migration back without waiting.
struct PendingCopy {
    inner: Arc<Inner>,
    migration: Migration,
    copy: BlockCopy,
    is_finished: bool,
}

impl Drop for PendingCopy {
    fn drop(&mut self) {
        if self.is_finished {
            return;
        }
        let dir = self.inner.dir(self.migration.to);
        let (data, meta) = (dir.data(self.copy), dir.meta(self.copy));
        let mut state = self.inner.state.lock();
        state.tiers.cancel_migration(self.migration.block);
        state.queue_deletion(self.migration.to, [temporary_path(&data), meta, data]);
    }
}

impl Inner {
    /// Migrates one block. Returns false if the block changed or the destination no longer has space.
    pub(super) async fn migrate(
        self: &Arc<Inner>,
        migration: &Migration,
        rate: RateLimit,
    ) -> Result<bool, WorkerError> {
        let Some(accesses) = self.state.lock().tiers.access_history(migration.block) else { return Ok(false) };
        let Some(lease) = self.lease(migration.block).await? else { return Ok(false) };
        let copy = BlockCopy { block: migration.block, serial: self.next_serial() };
        let evicted = {
            let mut state = self.state.lock();
            state.tiers.restore_access_history(migration.block, accesses);
            let info = state.tiers.get(migration.block);
            let is_only_user = info.is_some_and(|info| info.opens == 1);
            if !lease.is_whole() && !is_only_user {
                // The migration could not finish while others may fill the block. A retiring directory accepts no fills
                // either, so drop the block there and let its readers cache it elsewhere.
                let is_retiring =
                    state.tiers.directory(migration.from).is_some_and(|dir| dir.standing == DirectoryState::Retiring);
                if is_retiring && info.is_some_and(|info| info.class == Class::Evictable) {
                    self.remove_block(&mut state, migration.block, RemovalCause::Freed);
                }
                return Ok(false);
            }
            let Some(moves) = state.tiers.evictions_for_migration(migration) else { return Ok(false) };
            let evicted = self.apply_evictions(&mut state, migration.to, &moves);
            if !state.tiers.begin_migration(migration) {
                drop(state);
                return Ok(false);
            }
            evicted
        };
        let mut pending = PendingCopy { inner: Arc::clone(self), migration: *migration, copy, is_finished: false };
        let path = temporary_path(&self.dir(migration.to).data(copy));
        let (inner, to) = (Arc::clone(self), migration.to);
        let create = move || {
            evicted.remove();
            inner.create(inner.dir(to), &path)
        };
        let created = self.on_disk(migration.to, DISK_TIMEOUT, create).await?;
        let file = created.inspect_err(|error| self.write_failed(migration.to, error))?;
        let (sidecar, version) = {
            let table = lease.block.table.lock();
            (table.sidecar(migration.block), table.version)
        };
        if !self.copy_pieces(&lease, &sidecar.presence, &file, migration, rate).await? {
            return Ok(false);
        }
        let (inner, to) = (Arc::clone(self), migration.to);
        let is_packable = sidecar.is_packable();
        let publish = move || inner.publish_files(copy, to, file.as_ref(), &sidecar);
        let published = self.on_disk(to, DISK_TIMEOUT, publish).await?;
        published.inspect_err(|error| self.write_failed(migration.to, error))?;
        pending.is_finished = self.switch_to_copy(&lease, copy, version);
        if pending.is_finished && is_packable {
            self.state.lock().packs_of(to).unpacked.push_back(copy.block);
        }
        Ok(pending.is_finished)
    }

    /// Copies the cached pieces. Returns false if one of them has gone missing.
    async fn copy_pieces(
        self: &Arc<Inner>,
        lease: &Lease,
        presence: &tier::Presence,
        file: &Arc<dyn BlockFile>,
        migration: &Migration,
        rate: RateLimit,
    ) -> Result<bool, WorkerError> {
        let mut limiter = rate.limiter();
        for Range { start, end } in present_ranges(presence, STEP_PIECES) {
            let ReadOutcome::Bytes(bytes) = lease.read(start..end).await? else { return Ok(false) };
            let (file, to) = (Arc::clone(file), self.dir(migration.to).root.clone());
            let write = move || file.write_at(&bytes, start).map_err(|error| WorkerError::disk("write to", &to, error));
            self.on_disk(migration.to, DISK_TIMEOUT, write)
                .await?
                .inspect_err(|error| self.write_failed(migration.to, error))?;
            limiter.throttle(end - start).await;
        }
        Ok(true)
    }

    /// Replaces the copy that `lease` has open with `copy`. Returns false if the block has changed since its table had
    /// `version`, or if it is incomplete and another user may still fill it.
    fn switch_to_copy(&self, lease: &Lease, copy: BlockCopy, version: u64) -> bool {
        let (old, block) = (lease.block.copy, copy.block);
        let mut state = self.state.lock();
        let Some(stored) = state.blocks.get(block).filter(|stored| stored.serial == old.serial) else {
            return false;
        };
        let (is_unchanged, is_whole) = {
            let table = lease.block.table.lock();
            (table.version == version, table.presence.is_whole())
        };
        let is_only_user = state.tiers.get(block).is_some_and(|info| info.opens == 1);
        if !is_unchanged || !(is_whole || is_only_user) || !state.tiers.finish_migration(block) {
            return false;
        }
        // The next reader opens the new copy.
        state.set_current(copy, None, None);
        state.discard_copy(self.dir(lease.block.dir), block, stored);
        state.dirty.remove(&block);
        let tier = |dir| state.tiers.directory(dir).map(|dir| dir.spec.tier);
        let direction = state.tiers.get(block).map(|info| tier(info.dir).cmp(&tier(lease.block.dir)));
        drop(state);
        if direction == Some(Ordering::Less) {
            self.metrics.promoted_blocks.inc();
        } else if direction == Some(Ordering::Greater) {
            self.metrics.demoted_blocks.inc();
        }
        self.wake.notify_one();
        true
    }
}

#[cfg(test)]
mod tests {
    use super::super::io::memory::MemoryIo;
    use super::*;
    use crate::budget::Budget;
    use crate::config::DirectoryConfig;
    use bytes::Bytes;
    use rpc::Checksums;
    use tier::Settings;
    use tier::Watermarks;
    use types::{ContainerId, MountId, Ordinal};

    /// Creates a store with the given directories (tier, medium, quota in pieces), and writes `blocks` blocks of one
    /// piece each.
    async fn filled_store(directories: &[(u8, Medium, u64)], blocks: u64) -> BlockStore {
        let config = |(tier, medium, pieces): &(u8, Medium, u64)| DirectoryConfig {
            path: format!("/{}", medium.name()).into(),
            tier: Ordinal(*tier),
            medium: *medium,
            quota_bytes: pieces * PIECE_BYTES,
            watermarks: Watermarks::default(),
        };
        let directories: Vec<DirectoryConfig> = directories.iter().map(config).collect();
        let (io, budget) = (Arc::new(MemoryIo::default()), Budget::new(64 * BUFFER_BYTES));
        let opened = BlockStore::open(&directories, Settings::default(), io, budget, Arc::default(), 77);
        let (store, _) = opened.expect("directories in memory");
        let piece = Bytes::from(vec![7; usize::try_from(PIECE_BYTES).expect("small")]);
        for index in 0..blocks {
            let created = store.create(block(index), MountId(1), Class::Evictable, PIECE_BYTES).await;
            let mut stream = created.expect("the block fits");
            stream.append(piece.clone(), Checksums::default()).await.expect("the block fits");
            stream.commit().await.expect("memory");
        }
        store
    }

    fn block(index: u64) -> BlockId {
        ContainerId(5).block(index).expect("small")
    }

    #[tokio::test]
    async fn cyclic_reads_cause_no_migrations_once_memory_is_full() {
        let store = filled_store(&[(0, Medium::Mem, 20), (1, Medium::Ssd, 80)], 40).await;
        let mut migrated = Vec::new();
        for _ in 0..4 {
            for index in 0..40 {
                drop(store.lease(block(index)).await.expect("readable").expect("all blocks are cached"));
                store.run_maintenance().await;
                store.run_migrations().await;
            }
            migrated.push(store.metrics().promoted_blocks.get() + store.metrics().demoted_blocks.get());
        }
        assert_eq!(migrated, [11; 4], "six blocks are demoted for new ones, and five of them return");
    }

    #[tokio::test]
    async fn move_within_a_tier_is_neither_promotion_nor_demotion() {
        let store = filled_store(&[(0, Medium::Ssd, 20), (0, Medium::Hdd, 10)], 1).await;
        store.move_to(block(0), Medium::Hdd).await.expect("the block fits");
        assert_eq!(store.resident_bytes_and_medium(block(0)), Some((PIECE_BYTES, Medium::Hdd)));
        assert_eq!((store.metrics().promoted_blocks.get(), store.metrics().demoted_blocks.get()), (0, 0));
    }
}
