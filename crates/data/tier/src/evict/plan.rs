//! Plans evictions and migrations. Nothing changes until [`Tiers::apply`] and [`Tiers::begin_migration`].
//!
//! [`Tiers::apply`]: crate::Tiers::apply
//! [`Tiers::begin_migration`]: crate::Tiers::begin_migration

use crate::directory::{Directory, DirectoryState};
use crate::tiers::{BlockInfo, Class, Migration, Stage, Tiers};
use std::cmp::Reverse;
use std::collections::BTreeSet;
use types::{BlockId, DirIndex, Ordinal};

/// Maximum number of blocks that one plan migrates out of a draining directory.
const MAX_DRAIN_BATCH: usize = 64;

/// One step of an eviction plan.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Move {
    /// Removes the block from the worker.
    Evict { block: BlockId, dir: DirIndex, bytes: u64 },
}

/// The evictions and migrations to perform in the background.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct BackgroundPlan {
    /// Evictions that free space in directories. They take effect immediately.
    pub moves: Vec<Move>,
    /// Evictions from namespaces that exceed their maximum share.
    pub over: Vec<Move>,
    /// Migrations, which must be performed in order.
    pub carries: Vec<Migration>,
    /// Whether the batch size has cut the plan short.
    pub is_partial: bool,
}

/// Returns the evictions that free `need_bytes` in `dir`. The list is empty if the space is already free, and the
/// result is `None` if evicting all candidates is not enough. Never selects a block that is unpersisted, pinned, being
/// written or being read.
///
/// Each eviction costs one step of the policy's iterator.
pub fn plan(tiers: &Tiers, dir: DirIndex, need_bytes: u64) -> Option<Vec<Move>> {
    let directory = tiers.directory(dir)?;
    let surplus = (directory.allocated_bytes() + need_bytes).saturating_sub(directory.usable_bytes());
    if surplus > directory.evictable_bytes {
        return None;
    }
    let moves = first_victims(tiers, dir, surplus).into_iter();
    Some(moves.map(|(block, bytes)| Move::Evict { block, dir, bytes }).collect())
}

/// Plans the background work that keeps writers from waiting for space.
///
/// A directory that is above its high watermark, or had no space for the last new block, is reduced to its low
/// watermark, and `free_ahead_bytes` are kept free, as far as possible. Victims are demoted to a slower tier
/// ([`Planner::demotion_target`]), and evicted only if none accepts them. The plan also enforces namespace limits
/// ([`Planner::enforce_share_limits`]), promotes hot blocks ([`Planner::promote`]), and drains failing or retiring
/// directories ([`Planner::drain`]).
///
/// Costs O(directories) per planned block. A caller that holds a lock should use [`BatchPlanner`].
pub fn plan_background(tiers: &Tiers) -> BackgroundPlan {
    BatchPlanner::default().plan(tiers, usize::MAX)
}

/// Plans the work of [`plan_background`] in batches, whose cost does not depend on the number of cached blocks.
#[derive(Default)]
pub struct BatchPlanner {
    /// The directories that the last batch left on their way to the low watermark.
    reducing: BTreeSet<DirIndex>,
}

impl BatchPlanner {
    /// Plans at most `batch_blocks` blocks each for a directory, for the namespace limits and for promotion, plus the
    /// blocks that the last of them displaces.
    pub fn plan(&mut self, tiers: &Tiers, batch_blocks: usize) -> BackgroundPlan {
        let mut planner = Planner::new(tiers, batch_blocks);
        let (draining, others): (Vec<_>, Vec<_>) =
            planner.directories.iter().copied().partition(|dir| dir.is_draining());
        draining.into_iter().for_each(|directory| planner.drain(directory));
        let reducing = std::mem::take(&mut self.reducing);
        for directory in others {
            let is_reducing = directory.is_full() || reducing.contains(&directory.spec.index);
            let is_finished = planner.reduce(directory, tiers.surplus(directory, is_reducing));
            if is_reducing && !is_finished {
                self.reducing.insert(directory.spec.index);
            }
        }
        planner.enforce_share_limits();
        planner.promote(&reducing);
        planner.plan
    }
}

/// A background plan under construction. Its migrations run in order, so each can use the space that earlier ones free.
struct Planner<'a> {
    tiers: &'a Tiers,
    batch_blocks: usize,
    /// The working directories, slowest first, so that evictions there free space for demoted blocks.
    directories: Vec<&'a Directory>,
    /// Used and reserved bytes of each directory after the steps planned so far.
    allocated: Vec<u64>,
    /// The remaining victims of each directory.
    queues: Vec<VictimQueue<'a>>,
    /// Blocks that the plan already covers.
    planned: BTreeSet<BlockId>,
    plan: BackgroundPlan,
}

/// The eviction candidates of a directory that the plan has not used yet.
struct VictimQueue<'a> {
    /// Candidates that were taken and put back. The last one is the next victim.
    put_back: Vec<(BlockId, u64)>,
    rest: Box<dyn Iterator<Item = (BlockId, u64)> + 'a>,
}

impl<'a> Planner<'a> {
    fn new(tiers: &'a Tiers, batch_blocks: usize) -> Planner<'a> {
        let mut directories: Vec<&Directory> = tiers.directories().filter(|dir| !dir.is_lost()).collect();
        directories.sort_by_key(|dir| Reverse(dir.spec.tier));
        let queue_of =
            |dir: &Directory| VictimQueue { put_back: Vec::new(), rest: Box::new(tiers.victims(dir.spec.index)) };
        let allocated = tiers.directories().map(Directory::allocated_bytes).collect();
        let queues = tiers.directories().map(queue_of).collect();
        Planner {
            tiers,
            batch_blocks,
            directories,
            allocated,
            queues,
            planned: BTreeSet::new(),
            plan: BackgroundPlan::default(),
        }
    }

    /// Plans to free `surplus` bytes of a directory. Returns false if that needs another batch.
    fn reduce(&mut self, directory: &Directory, mut surplus: u64) -> bool {
        let planned_before = self.planned.len();
        while surplus > 0 {
            if self.planned.len() - planned_before >= self.batch_blocks {
                self.plan.is_partial = true;
                return false;
            }
            let Some(victims) = self.take_victims(directory, 1, |_| true) else { break };
            for (block, bytes) in victims {
                surplus = surplus.saturating_sub(bytes);
                self.demote_or_evict(directory, block, bytes);
            }
        }
        true
    }

    fn free_bytes(&self, directory: &Directory) -> u64 {
        directory.usable_bytes().saturating_sub(self.allocated[index_of(directory)])
    }

    /// Returns whether `block` is neither part of this plan nor being migrated.
    fn is_unplanned(&self, block: BlockId) -> bool {
        !self.planned.contains(&block) && !self.tiers.is_migrating(block)
    }

    /// Takes the next victims of a directory until they cover `bytes`. Takes none and returns `None` if `may_evict`
    /// rejects one of them or there are too few.
    fn take_victims(
        &mut self,
        from: &Directory,
        bytes: u64,
        may_evict: impl Fn(BlockId) -> bool,
    ) -> Option<Vec<(BlockId, u64)>> {
        let (mut victims, mut covered) = (Vec::new(), 0);
        while covered < bytes {
            let queue = &mut self.queues[index_of(from)];
            match queue.put_back.pop().or_else(|| queue.rest.next()) {
                Some((block, _)) if !self.is_unplanned(block) => {}
                Some((block, bytes)) if may_evict(block) => {
                    covered += bytes;
                    victims.push((block, bytes));
                }
                rejected => {
                    self.queues[index_of(from)].put_back.extend(rejected.into_iter().chain(victims.into_iter().rev()));
                    return None;
                }
            }
        }
        Some(victims)
    }

    fn migrate(&mut self, block: BlockId, from: &Directory, to: &Directory, bytes: u64) {
        self.allocated[index_of(from)] -= bytes;
        self.allocated[index_of(to)] += bytes;
        self.planned.insert(block);
        self.plan.carries.push(Migration { block, from: from.spec.index, to: to.spec.index, bytes });
    }

    fn evict(&mut self, block: BlockId, from: &Directory, bytes: u64) {
        self.allocated[index_of(from)] -= bytes;
        self.planned.insert(block);
        self.plan.moves.push(Move::Evict { block, dir: from.spec.index, bytes });
    }

    /// Frees a block's space in its directory, by demotion if possible and otherwise by eviction.
    fn demote_or_evict(&mut self, from: &Directory, block: BlockId, bytes: u64) {
        match self.demotion_target(from.spec.tier, bytes) {
            Some(to) => self.migrate(block, from, to, bytes),
            None => self.evict(block, from, bytes),
        }
    }

    /// Chooses the directory for a block that is demoted from `tier`. Prefers the nearest slower tier with free space,
    /// then the nearest one where space can be freed by demoting or evicting other blocks. Returns `None` if no slower
    /// directory accepts the block.
    fn demotion_target(&mut self, tier: Ordinal, bytes: u64) -> Option<&'a Directory> {
        let tiers = self.tiers;
        let slower = self.directories.iter().copied().filter(|dir| dir.is_writable() && dir.spec.tier > tier);
        let mut slower: Vec<&Directory> = slower.collect();
        slower.sort_by_cached_key(|dir| {
            let starts_eviction = self.allocated[index_of(dir)] + bytes > tiers.eviction_threshold(dir);
            let victim = starts_eviction.then(|| tiers.next_victim_rank(dir.spec.index));
            (dir.spec.tier, victim, Reverse(self.free_bytes(dir)))
        });
        let with_space = slower.iter().copied().find(|dir| self.free_bytes(dir) >= bytes);
        let unclaimed = slower.iter().copied().find(|dir| self.free_bytes(dir) >= bytes + dir.expected_bytes);
        unclaimed.or(with_space).or_else(|| {
            slower.into_iter().find(|dir| {
                let shortfall = (self.allocated[index_of(dir)] + bytes).saturating_sub(dir.usable_bytes());
                let victims = self.take_victims(dir, shortfall, |block| !tiers.is_guaranteed(block));
                let fits = victims.is_some();
                victims.into_iter().flatten().for_each(|(block, bytes)| self.demote_or_evict(dir, block, bytes));
                fits
            })
        })
    }

    /// Evicts the blocks by which namespaces exceed their maximum share, starting in the slowest tier.
    fn enforce_share_limits(&mut self) {
        for (namespace, surplus) in self.tiers.namespaces_over_limit() {
            let is_in_namespace = |block: BlockId| self.tiers.get(block).is_some_and(|info| info.space == namespace);
            let already_planned = self.plan.moves.iter().filter(|Move::Evict { block, .. }| is_in_namespace(*block));
            let mut covered: u64 = already_planned.map(|Move::Evict { bytes, .. }| bytes).sum();
            for dir in self.directories.iter().map(|dir| dir.spec.index) {
                let candidates = self.tiers.victims_of(dir, namespace).filter(|(block, _)| self.is_unplanned(*block));
                let evictions = candidates.take(self.batch_blocks - self.plan.over.len()).take_while(|(_, bytes)| {
                    let needs_more = covered < surplus;
                    covered += if needs_more { *bytes } else { 0 };
                    needs_more
                });
                let evictions: Vec<Move> = evictions.map(|(block, bytes)| Move::Evict { block, dir, bytes }).collect();
                self.planned.extend(evictions.iter().map(|Move::Evict { block, .. }| *block));
                self.plan.over.extend(evictions);
                self.plan.is_partial |= self.plan.over.len() == self.batch_blocks;
            }
        }
    }

    /// Plans the next batch of moves out of a draining directory: non-evictable blocks first, then the most recently
    /// used.
    ///
    /// Evictable blocks move only to directories with space below the high watermark. Non-evictable blocks displace
    /// other blocks if necessary. An evictable block without a destination is evicted if the directory is retiring, and
    /// stays readable in place if the disk is failing.
    fn drain(&mut self, directory: &Directory) {
        let (tiers, from) = (self.tiers, directory.spec.index);
        // Blocks that are being filled are skipped until the fill ends.
        let is_settled = |info: &BlockInfo| info.stage == Stage::Committed && info.reserved_bytes == 0;
        let mut settled =
            tiers.drain_order(from).filter(|(block, info)| is_settled(info) && !tiers.is_migrating(*block));
        let mut migrated = 0;
        let mut displaces = false;
        for (block, info) in settled.by_ref().take(self.batch_blocks) {
            let (is_non_evictable, bytes) = (info.class != Class::Evictable, info.resident_bytes);
            let targets = tiers.migration_targets(block, &info).unwrap_or_default();
            let tier_distance = |dir: &&Directory| dir.spec.tier.0.abs_diff(directory.spec.tier.0);
            let fits = |dir: &&Directory| {
                if is_non_evictable {
                    self.free_bytes(dir) >= bytes
                } else {
                    self.allocated[index_of(dir)] + bytes <= tiers.eviction_threshold(dir)
                }
            };
            let mut to = targets
                .iter()
                .copied()
                .filter(fits)
                .min_by_key(|dir| (tier_distance(dir), Reverse(self.free_bytes(dir))));
            if to.is_none() && is_non_evictable && !displaces {
                // The displaced blocks are chosen when the migration begins. Plan only one such migration, so that no
                // victim is counted twice.
                let planned_bytes = |dir: &Directory| self.allocated[index_of(dir)] - dir.allocated_bytes();
                to = targets
                    .iter()
                    .copied()
                    .filter(|dir| fits_after_eviction(dir, planned_bytes(dir) + bytes))
                    .min_by_key(tier_distance);
                displaces = to.is_some();
            }
            match to {
                Some(to) => {
                    self.migrate(block, directory, to, bytes);
                    migrated += 1;
                }
                // Current readers continue through their open file.
                None if directory.standing == DirectoryState::Retiring && !is_non_evictable => {
                    self.evict(block, directory, bytes)
                }
                None => {}
            }
            if migrated == MAX_DRAIN_BATCH {
                return;
            }
        }
        self.plan.is_partial |= settled.next().is_some();
    }

    /// Promotes reused blocks to the fastest tier that has space below its high watermark, or whose next victims are
    /// older than the block's previous access, so that the block would have been a hit there. Those victims are
    /// demoted.
    ///
    /// As a result, a cyclically read data set that does not fit stays in place. Nothing is promoted into a directory
    /// that needs eviction.
    fn promote(&mut self, reducing: &BTreeSet<DirIndex>) {
        let planned_before = self.planned.len();
        let tiers = self.tiers;
        for (block, previous_access) in tiers.promotion_candidates() {
            if self.planned.len() - planned_before >= self.batch_blocks {
                break;
            }
            let Some(info) = tiers.get(block).filter(|_| self.is_unplanned(block)) else { continue };
            let Some(from) = tiers.directory(info.dir) else { continue };
            let bytes = info.resident_bytes;
            let faster =
                self.directories.iter().copied().filter(|dir| dir.is_writable() && dir.spec.tier < from.spec.tier);
            let mut faster: Vec<&Directory> =
                faster.filter(|dir| tiers.surplus(dir, reducing.contains(&dir.spec.index)) == 0).collect();
            faster.sort_by_key(|dir| (dir.spec.tier, Reverse(self.free_bytes(dir))));
            // Keep the block from being chosen as a victim for the blocks that it displaces.
            self.planned.insert(block);
            let to = faster.into_iter().find(|dir| {
                let shortfall = (self.allocated[index_of(dir)] + bytes).saturating_sub(tiers.eviction_threshold(dir));
                let colder = self.take_victims(dir, shortfall, |other| tiers.last_access(other) < previous_access);
                let fits = colder.is_some();
                colder.into_iter().flatten().for_each(|(block, bytes)| self.demote_or_evict(dir, block, bytes));
                fits
            });
            match to {
                Some(to) => self.migrate(block, from, to, bytes),
                None => {
                    self.planned.remove(&block);
                }
            }
        }
    }
}

/// Returns whether `bytes` fit once all evictable blocks are evicted.
pub(crate) fn fits_after_eviction(directory: &Directory, bytes: u64) -> bool {
    directory.allocated_bytes() - directory.evictable_bytes + bytes <= directory.usable_bytes()
}

fn index_of(directory: &Directory) -> usize {
    usize::from(directory.spec.index.0)
}

/// Returns the first victims of `dir` that cover `surplus` bytes, or all victims if they do not suffice.
fn first_victims(tiers: &Tiers, dir: DirIndex, surplus: u64) -> Vec<(BlockId, u64)> {
    let mut covered = 0;
    let victims = tiers.victims(dir).take_while(|(_, bytes)| {
        let needs_more = covered < surplus;
        covered += bytes;
        needs_more
    });
    victims.collect()
}
