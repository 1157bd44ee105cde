//! Chooses the directory for a block, and explains why none has space.

use super::{AllocationSize, BlockInfo, Class, Placement, Stage, Tiers};
use crate::directory::{Directory, DirectoryState, Volatile};
use crate::error::AllocationError;
use crate::evict::{Move, Urgency, fits_after_eviction, plan};
use types::{BlockId, DirIndex, Ordinal};

impl Tiers {
    /// Chooses the directory for a new block without changing any state. The caller applies the returned evictions and
    /// then calls [`Tiers::begin`].
    ///
    /// Prefers the fastest tier with space for the whole block, below the high watermark if possible. Otherwise
    /// considers the directories where eviction frees enough, and picks the one where namespaces lose the fewest
    /// guaranteed bytes, then the one whose first victim is the coldest. Costs O(directories + evictions).
    pub fn place(&self, block: BlockId, size: AllocationSize, class: Class) -> Result<Placement, AllocationError> {
        self.place_expecting(block, size, class, |dir| dir.expected_size(size.whole_bytes))
    }

    /// Like [`Tiers::place`], for a block that is fetched. Its size is exact, so it skips a tier that is too small.
    pub fn place_fetched(&self, block: BlockId, size: AllocationSize) -> Result<Placement, AllocationError> {
        self.place_expecting(block, size, Class::Evictable, |_| size.whole_bytes)
    }

    fn place_expecting(
        &self,
        block: BlockId,
        size: AllocationSize,
        class: Class,
        expected_size: impl Fn(&Directory) -> u64,
    ) -> Result<Placement, AllocationError> {
        if let Some(info) = self.get(block) {
            return Err(AllocationError::Exists { block, class: info.class });
        }
        let mut usable = self.usable_directories(block, class)?;
        // Includes the bytes that the directory's open blocks are still expected to need.
        let total_need = |dir: &Directory| size.first_bytes.max(expected_size(dir)) + dir.expected_bytes;
        for tier in distinct_tiers(&usable) {
            let of_tier = usable.iter().copied().filter(|dir| dir.spec.tier == tier);
            let free = of_tier.filter(|dir| {
                dir.free_bytes() >= total_need(dir) && self.preserves_read_share(dir, total_need(dir), class)
            });
            let free: Vec<&Directory> = free.collect();
            let below_threshold = free
                .iter()
                .copied()
                .filter(|dir| dir.allocated_bytes() + total_need(dir) <= self.eviction_threshold(dir));
            let below_threshold: Vec<&Directory> = below_threshold.collect();
            if let Some(dir) = self.settings.allocator.choose(&below_threshold, self.last_choice) {
                return Ok(Placement { dir, moves: Vec::new() });
            }
            if !free.is_empty() {
                // The block will start an eviction. Choosing by free space would always start it in the same directory.
                usable.retain(|dir| dir.spec.tier == tier);
                break;
            }
        }
        let within_share = usable.iter().copied().filter(|dir| self.preserves_read_share(dir, size.first_bytes, class));
        let within_share: Vec<&Directory> = within_share.collect();
        if within_share.is_empty() {
            return Err(self.read_share_error(&usable, block, size.first_bytes));
        }
        let fitting = within_share.iter().copied().filter(|dir| fits_after_eviction(dir, total_need(dir)));
        let fitting: Vec<&Directory> =
            fitting.filter(|dir| self.preserves_read_share(dir, total_need(dir), class)).collect();
        let planned = if fitting.is_empty() { &within_share } else { &fitting };
        let planned = planned.iter().filter_map(|directory| {
            let dir = directory.spec.index;
            let moves = plan(self, dir, size.first_bytes)?;
            let guaranteed_bytes =
                self.guaranteed_bytes(moves.iter().map(|Move::Evict { block, bytes, .. }| (*block, *bytes)));
            Some(((guaranteed_bytes, self.next_victim_rank(dir), directory.spec.tier, dir), moves))
        });
        match planned.min_by_key(|(rank, _)| *rank) {
            Some(((.., dir), moves)) => Ok(Placement { dir, moves }),
            None => Err(no_space_error(&usable, block, size.first_bytes)),
        }
    }

    /// Orders directories by their next victim, the coldest first.
    pub(crate) fn next_victim_rank(&self, dir: DirIndex) -> impl Ord + Copy + use<> {
        let victim = self.victims_by(dir, |group| self.rules(group)).next();
        victim.map_or((Urgency::LastResort, u64::MAX), |(urgency, block)| (urgency, self.last_access(block)))
    }

    /// Returns the evictions needed to grow a cached block by `more_bytes` in its directory. Changes no state.
    pub fn place_more(&self, block: BlockId, more_bytes: u64) -> Result<Vec<Move>, AllocationError> {
        let entry = self.blocks.get(&block).ok_or(AllocationError::Gone { block })?;
        let info = entry.info;
        let directory = &self.directories[usize::from(info.dir.0)];
        if !self.preserves_read_share(directory, more_bytes, info.class) {
            return Err(self.read_share_error(&[directory], block, more_bytes));
        }
        // A write stream that began before its directory started retiring may finish there.
        let retiring_reason = (directory.standing == DirectoryState::Retiring && info.stage == Stage::Committed)
            .then_some("it was removed from the settings and is being drained");
        if let Some(reason) = directory.unwritable_reason().or(retiring_reason) {
            return Err(AllocationError::Shut { block, dir: info.dir, why: reason.to_owned() });
        }
        if self.would_overflow(entry, more_bytes) {
            let tier = directory.spec.tier;
            let free_bytes = directory.free_bytes();
            return Err(AllocationError::NoRoom {
                block,
                need_bytes: more_bytes,
                tier,
                free_bytes,
                evictable_bytes: 0,
            });
        }
        plan(self, info.dir, more_bytes).ok_or_else(|| no_space_error(&[directory], block, more_bytes))
    }

    /// Returns whether `bytes` more of `class` leave the read cache its minimum share of `directory`.
    pub(super) fn preserves_read_share(&self, directory: &Directory, bytes: u64, class: Class) -> bool {
        !class.is_non_evictable() || directory.kept_bytes + bytes <= self.non_evictable_limit(directory)
    }

    /// Returns how many bytes of `directory` non-evictable blocks may use.
    fn non_evictable_limit(&self, directory: &Directory) -> u64 {
        let usable = directory.usable_bytes();
        usable - self.settings.read_share_min.of(usable)
    }

    /// Builds an [`AllocationError::ReadShare`] error for the directory that came closest to fitting.
    fn read_share_error(&self, directories: &[&Directory], block: BlockId, need_bytes: u64) -> AllocationError {
        let headroom = |dir: &&&Directory| self.non_evictable_limit(dir).saturating_sub(dir.kept_bytes);
        let best = directories.iter().max_by_key(headroom).expect("the caller passes at least one directory");
        let (dir, non_evictable_bytes, limit_bytes) =
            (best.spec.index, best.kept_bytes, self.non_evictable_limit(best));
        AllocationError::ReadShare { block, need_bytes, dir, kept_bytes: non_evictable_bytes, limit_bytes }
    }

    /// Returns the directories to which a cached block may migrate. A non-evictable block on durable media is treated
    /// as unpersisted, so that it keeps surviving a reboot.
    pub(crate) fn migration_targets(
        &self,
        block: BlockId,
        info: &BlockInfo,
    ) -> Result<Vec<&Directory>, AllocationError> {
        let is_durable = !self.directories[usize::from(info.dir.0)].spec.medium.is_volatile();
        self.usable_directories(
            block,
            if info.class.is_non_evictable() && is_durable { Class::Unpersisted } else { info.class },
        )
    }

    pub(crate) fn usable_directories(&self, block: BlockId, class: Class) -> Result<Vec<&Directory>, AllocationError> {
        let mut working: Vec<&Directory> = self.directories.iter().filter(|dir| dir.is_writable()).collect();
        if working.is_empty() {
            return Err(AllocationError::NoDirectory { block });
        }
        working.retain(|dir| medium_allows(dir, class, self.settings.volatile));
        if working.is_empty() { Err(AllocationError::OnlyVolatile { block }) } else { Ok(working) }
    }
}

/// Returns whether blocks of `class` may be stored on the medium of `directory`.
pub(super) fn medium_allows(directory: &Directory, class: Class, volatile: Volatile) -> bool {
    class != Class::Unpersisted || volatile == Volatile::Allow || !directory.spec.medium.is_volatile()
}

/// Returns the distinct tiers of `directories`, fastest first.
fn distinct_tiers(directories: &[&Directory]) -> Vec<Ordinal> {
    let mut tiers: Vec<Ordinal> = directories.iter().map(|dir| dir.spec.tier).collect();
    tiers.sort_unstable();
    tiers.dedup();
    tiers
}

/// Builds an [`AllocationError::NoRoom`] error for the directory that came closest to fitting.
pub(super) fn no_space_error(usable: &[&Directory], block: BlockId, need_bytes: u64) -> AllocationError {
    let best = usable.iter().max_by_key(|dir| dir.free_bytes() + dir.evictable_bytes);
    match best {
        Some(dir) => AllocationError::NoRoom {
            block,
            need_bytes,
            tier: dir.spec.tier,
            free_bytes: dir.free_bytes(),
            evictable_bytes: dir.evictable_bytes,
        },
        None => AllocationError::NoDirectory { block },
    }
}
