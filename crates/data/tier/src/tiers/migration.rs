//! Block migration: demotes blocks when a faster tier fills, and promotes blocks that are hotter than its contents.
//!
//! Reads use the old location until the move completes. [`crate::plan_background`] plans the moves.

use super::{BlockInfo, Class, Entry, Stage, Tiers, is_evictable_now};
use crate::directory::{Directory, Medium};
use crate::error::AllocationError;
use crate::evict::{Move, RemovalCause, plan};
use std::num::NonZeroU64;
use types::{BlockId, DirIndex, Ordinal};

/// Maximum number of blocks that wait for promotion. Beyond this limit, the oldest entry is dropped.
const MAX_PROMOTION_QUEUE: usize = 256;

/// A move of one block to another directory.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Migration {
    pub block: BlockId,
    pub from: DirIndex,
    pub to: DirIndex,
    pub bytes: u64,
}

/// A block's last two accesses, as values of the logical access clock. Closely spaced reads count as one access.
#[derive(Clone, Copy, Default, Debug)]
pub struct AccessHistory {
    pub(super) last: u64,
    /// `None` if the block was accessed only once since it entered its tier.
    pub(super) previous: Option<NonZeroU64>,
}

impl Tiers {
    /// Returns the evictions needed at the destination before `migration` can begin, without changing any state. Only
    /// non-evictable blocks displace others. Returns `None` if the block cannot migrate or eviction does not free
    /// enough.
    pub fn evictions_for_migration(&self, migration: &Migration) -> Option<Vec<Move>> {
        let info = self.get(migration.block).filter(|info| self.can_migrate(migration, info))?;
        if info.class.is_non_evictable() { plan(self, migration.to, migration.bytes) } else { Some(Vec::new()) }
    }

    /// Returns whether `migration` can begin, ignoring free space.
    fn can_migrate(&self, migration: &Migration, info: &BlockInfo) -> bool {
        let is_settled = info.dir == migration.from && info.stage == Stage::Committed && info.reserved_bytes == 0;
        let is_writable = self.directories[usize::from(migration.to.0)].is_writable();
        is_settled
            && is_writable
            && info.resident_bytes == migration.bytes
            && !self.migrating.contains_key(&migration.block)
    }

    /// Returns the last accesses of `block`, or `None` if it is not cached.
    pub fn access_history(&self, block: BlockId) -> Option<AccessHistory> {
        self.blocks.get(&block).map(|entry| entry.accesses)
    }

    /// Resets a block's access history to `accesses`. A migration opens the block, which must not count as an access.
    pub fn restore_access_history(&mut self, block: BlockId, accesses: AccessHistory) {
        if let Some(entry) = self.blocks.get_mut(&block) {
            entry.accesses = accesses;
        }
    }

    /// Reserves space for a block at its destination. Returns false unless the block is committed, is not already
    /// migrating, and fits.
    pub fn begin_migration(&mut self, migration: &Migration) -> bool {
        let can_migrate = self.get(migration.block).is_some_and(|info| self.can_migrate(migration, &info));
        let to = &mut self.directories[usize::from(migration.to.0)];
        if !can_migrate || to.free_bytes() < migration.bytes {
            return false;
        }
        to.reserved_bytes += migration.bytes;
        self.migrating.insert(migration.block, (migration.to, migration.bytes));
        true
    }

    /// Moves a block's accounting to its destination, where the new copy starts with no opens. Returns false and leaves
    /// the block in place if the migration was cancelled, the block changed, or the destination is no longer writable.
    pub fn finish_migration(&mut self, block: BlockId) -> bool {
        let Some((to, bytes)) = self.migrating.get(&block).copied() else { return false };
        self.cancel_migration(block);
        let is_unchanged = self.get(block).is_some_and(|info| info.resident_bytes == bytes && info.reserved_bytes == 0);
        if !is_unchanged || !self.directories[usize::from(to.0)].is_writable() {
            return false;
        }
        let mut entry = self.blocks.remove(&block).expect("the block was just looked up");
        let (from, namespace) = (usize::from(entry.info.dir.0), entry.info.space);
        // For the source directory, a demotion is like an eviction.
        if self.directories[from].spec.tier < self.directories[usize::from(to.0)].spec.tier {
            self.orders[from].swap_with_oldest(namespace, block);
        }
        self.remove_from_order(block, &entry);
        self.orders[from].remove(namespace, block, RemovalCause::Removed);
        self.update_totals(block, &entry, false);
        self.update_short_flag(entry.info.dir);
        entry.info.dir = to;
        entry.info.opens = 0;
        entry.accesses.previous = None;
        self.update_totals(block, &entry, true);
        self.add_to_order(block, &entry);
        self.blocks.insert(block, entry);
        true
    }

    /// Gives a block's space and its `accesses` to the evictable block `to`, which starts with no opens. Returns false
    /// and changes nothing unless `from` is committed and `to` is not cached.
    pub fn rename(&mut self, from: BlockId, to: BlockId, accesses: AccessHistory) -> bool {
        let Some(info) = self.get(from).filter(|info| info.stage == Stage::Committed && self.get(to).is_none()) else {
            return false;
        };
        let Entry { is_oversized, is_loaded, access_bucket, rank, .. } = self.blocks[&from];
        self.remove(from);
        let info = BlockInfo { class: Class::Evictable, reserved_bytes: 0, opens: 0, is_extra: false, ..info };
        let entry = Entry { info, expected_size: 0, is_oversized, is_loaded, access_bucket, accesses, rank };
        self.update_totals(to, &entry, true);
        self.add_to_order(to, &entry);
        self.blocks.insert(to, entry);
        true
    }

    /// Cancels a migration and releases its reservation.
    pub fn cancel_migration(&mut self, block: BlockId) {
        if let Some((to, bytes)) = self.migrating.remove(&block) {
            self.directories[usize::from(to.0)].reserved_bytes -= bytes;
        }
    }

    /// Plans a requested migration of `block` to `medium`. Returns `None` if the block is already there. Fails if the
    /// block is not cached or no directory of the medium has space.
    pub fn plan_migration(&self, block: BlockId, medium: Medium) -> Result<Option<Migration>, AllocationError> {
        let info =
            self.get(block).filter(|info| info.stage == Stage::Committed).ok_or(AllocationError::Gone { block })?;
        if self.directories[usize::from(info.dir.0)].spec.medium == medium {
            return Ok(None);
        }
        let bytes = info.resident_bytes;
        let of_medium = self.migration_targets(block, &info)?.into_iter().filter(|dir| dir.spec.medium == medium);
        let of_medium: Vec<&Directory> = of_medium.collect();
        if of_medium.is_empty() {
            return Err(AllocationError::NoMedium { block, medium });
        }
        let free: Vec<&Directory> = of_medium.iter().copied().filter(|dir| dir.free_bytes() >= bytes).collect();
        match self.settings.allocator.choose(&free, self.last_choice) {
            Some(to) => Ok(Some(Migration { block, from: info.dir, to, bytes })),
            None => Err(super::no_space_error(&of_medium, block, bytes)),
        }
    }

    /// Marks an open block for promotion when it is closed, as if it had been reused immediately. Does nothing if the
    /// block is not cached.
    pub fn promote(&mut self, block: BlockId) {
        if let Some(entry) = self.blocks.get_mut(&block) {
            entry.accesses.previous = NonZeroU64::new(entry.accesses.last);
        }
    }

    /// Returns whether `dir` lacks `bytes` of free space that a slower tier could take over.
    pub fn should_demote(&self, dir: DirIndex, bytes: u64) -> bool {
        let directory = &self.directories[usize::from(dir.0)];
        directory.is_writable() && directory.free_bytes() < bytes && self.slower_with_space(dir, 1).is_some()
    }

    /// Plans the demotion of the next victim of `from`, if a slower tier has free space for it.
    pub fn plan_demotion(&self, from: DirIndex) -> Option<Migration> {
        let (block, bytes) = self.victims(from).find(|(block, _)| !self.is_migrating(*block))?;
        Some(Migration { block, from, to: self.slower_with_space(from, bytes)?, bytes })
    }

    /// Returns whether a block is migrating into or out of `dir`.
    pub fn has_migration(&self, dir: DirIndex) -> bool {
        self.migrating.iter().any(|(block, (to, _))| *to == dir || self.blocks[block].info.dir == dir)
    }

    fn slower_with_space(&self, from: DirIndex, bytes: u64) -> Option<DirIndex> {
        let tier = self.directories[usize::from(from.0)].spec.tier;
        let slower = self.directories().filter(|dir| dir.is_writable() && dir.spec.tier > tier);
        let with_space = slower.filter(|dir| dir.free_bytes() >= bytes + dir.expected_bytes);
        with_space.min_by_key(|dir| dir.spec.tier).map(|dir| dir.spec.index)
    }

    pub(crate) fn is_migrating(&self, block: BlockId) -> bool {
        self.migrating.contains_key(&block)
    }

    /// Returns the promotion candidates, most recent first, each with its second-to-last access.
    pub(crate) fn promotion_candidates(&self) -> impl Iterator<Item = (BlockId, u64)> {
        self.promotion_queue.iter().rev().filter_map(|block| {
            let entry = self.blocks.get(block).filter(|entry| is_evictable_now(&entry.info))?;
            Some((*block, entry.accesses.previous?.get()))
        })
    }

    /// Returns the access clock value of the last access to a cached block.
    pub(crate) fn last_access(&self, block: BlockId) -> u64 {
        self.blocks[&block].accesses.last
    }

    /// Queues a reused block in `dir` for promotion, unless `dir` is in the fastest tier.
    pub(super) fn queue_promotion(&mut self, block: BlockId, dir: DirIndex) {
        let tier = self.directories[usize::from(dir.0)].spec.tier;
        if self.fastest_tier() == Some(tier) || self.promotion_queue.back() == Some(&block) {
            return;
        }
        self.promotion_queue.retain(|queued| *queued != block);
        self.promotion_queue.push_back(block);
        if self.promotion_queue.len() > MAX_PROMOTION_QUEUE {
            self.promotion_queue.pop_front();
        }
    }

    fn fastest_tier(&self) -> Option<Ordinal> {
        self.directories.iter().filter(|dir| dir.is_writable()).map(|dir| dir.spec.tier).min()
    }
}
