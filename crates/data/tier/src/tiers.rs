//! Cache state: directories, blocks, space reservations and eviction order.

use crate::advisor::CacheCapacity;
use crate::allocate::Allocator;
use crate::dense_map::DenseMap;
use crate::directory::{Directory, DirectorySpec, DirectoryState, Permille, ReadOnlyReason, Volatile, Watermarks};
use crate::evict::{
    AccessClock, Adaptive, Candidate, Eviction, Groups, Move, NamespacePolicies, Rank, RemovalCause, Status,
    StatusBytes,
};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::num::NonZeroU64;
use std::ops::Bound;
use types::{BlockId, ContainerId, DirIndex};

mod extra;
mod heat;
mod migration;
mod overflow;
mod placement;
mod ranks;
mod reconfigure;
mod saved;
mod share;
#[cfg(test)]
mod tests;

use extra::ExtraCopies;
pub use heat::RecentUsage;
use heat::{AccessHistogram, Bucket};
pub use migration::{AccessHistory, Migration};
use placement::{medium_allows, no_space_error};
pub use reconfigure::DrainStatus;
pub use saved::{OrderCursor, OrderPart};
pub use share::Share;

/// A fast tier that a new block had to skip makes space for this many such blocks.
const HEADROOM_BLOCKS: u64 = 4;
/// The length of a block that was found on disk is unknown. It is assumed to be at most this many times its cached bytes.
const ADOPTED_LENGTH_FACTOR: u64 = 4;

/// Whether a block can be evicted, and if not, why.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Class {
    /// The only copy until the file is persisted (ASYNC_THROUGH). Never evicted.
    Unpersisted,
    /// The only copy, permanently (MUST_CACHE). Never evicted.
    Pinned,
    /// Can be evicted while it is not open.
    Evictable,
}

impl Class {
    fn is_non_evictable(self) -> bool {
        match self {
            Class::Unpersisted | Class::Pinned => true,
            Class::Evictable => false,
        }
    }
}

/// Identifies a block's namespace. The caller assigns the numbers.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Debug, Default)]
pub struct NamespaceIndex(pub u16);

/// Whether a block is visible to readers.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Stage {
    /// A stream is writing the block, and readers cannot see it.
    Writing,
    /// Readers can see the block's cached pieces.
    Committed,
}

/// Settings that apply to all directories.
#[derive(Clone, PartialEq, Debug)]
pub struct Settings {
    /// The fraction of each directory that non-evictable blocks may never use (`goosefs.worker.read.cache.min.ratio`).
    pub read_share_min: Permille,
    /// Bytes that [`crate::plan_background`] keeps free in each directory.
    pub free_ahead_bytes: u64,
    pub volatile: Volatile,
    pub allocator: Allocator,
    pub eviction: Eviction,
    /// The policies that the advisor compares with `eviction`.
    pub others: Vec<Eviction>,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            read_share_min: Permille::new(100).expect("below 1000"),
            free_ahead_bytes: 0,
            volatile: Volatile::Refuse,
            allocator: Allocator::MaxFree,
            eviction: Eviction::Lru,
            others: vec![
                Eviction::Lrfu { step: 0.25, attenuation: 2.0 },
                Eviction::S3Fifo,
                Eviction::Epoch,
                Eviction::Adaptive,
            ],
        }
    }
}

impl Settings {
    /// Returns all policies of these settings except `chosen`.
    pub fn others_than(&self, chosen: Eviction) -> Vec<Eviction> {
        std::iter::once(&self.eviction).chain(&self.others).copied().filter(|other| *other != chosen).collect()
    }
}

/// The publicly visible state of a cached block.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct BlockInfo {
    pub dir: DirIndex,
    /// The block's namespace.
    pub space: NamespaceIndex,
    pub class: Class,
    pub stage: Stage,
    /// Bytes of the block that are cached.
    pub resident_bytes: u64,
    /// Bytes reserved for filling the block.
    pub reserved_bytes: u64,
    /// Number of current readers and writers. An open block is not evicted.
    pub opens: u32,
    /// Whether this is an extra copy of a block that another worker holds.
    pub is_extra: bool,
}

/// The space that a new block needs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct AllocationSize {
    /// Bytes to reserve immediately.
    pub first_bytes: u64,
    /// Upper bound of the block's final size.
    pub whole_bytes: u64,
}

/// The directory for a new block, and the evictions to apply first.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Placement {
    pub dir: DirIndex,
    pub moves: Vec<Move>,
}

#[derive(Clone, Copy)]
struct Entry {
    info: BlockInfo,
    /// The expected final size of the block, or 0 once it is committed by its writer.
    expected_size: u64,
    /// Whether the whole block may be larger than [`Tiers::space_for`] it.
    is_oversized: bool,
    /// Whether a user's load has included the block.
    is_loaded: bool,
    /// The time bucket of the last access by a client.
    access_bucket: Bucket,
    accesses: AccessHistory,
    rank: Rank,
}

impl Entry {
    /// Returns whether the block is in the eviction order, which is exactly when it can be evicted.
    fn is_in_order(&self) -> bool {
        is_evictable_now(&self.info)
    }

    fn candidate(&self, block: BlockId) -> Candidate {
        Candidate { block, bytes: self.info.resident_bytes, last_access: self.accesses.last, rank: self.rank }
    }

    /// Returns the bytes that the block is still expected to need, or 0 if it is not open.
    fn expected_bytes(&self) -> u64 {
        let allocated = self.info.resident_bytes + self.info.reserved_bytes;
        if self.info.opens == 0 { 0 } else { self.expected_size.saturating_sub(allocated) }
    }
}

/// The cache usage of one namespace.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
struct NamespaceBytes {
    used: u64,
    /// The part of `used` in evictable blocks, including those that are open.
    evictable: StatusBytes,
}

/// The accounting for all blocks and directories of a worker's cache.
///
/// Invariants ([`Tiers::check_invariants`]):
/// - A directory's used, reserved and evictable bytes are sums over its blocks. Reserved bytes include incoming
///   migrations.
/// - A block is in its directory's eviction order exactly when it is evictable, committed and not open.
/// - A directory's `kept_bytes` are the used and reserved bytes of its non-evictable blocks, and its `expected_bytes`
///   are the remaining needs of its open blocks.
/// - `namespace_bytes` sums the used bytes by namespace, and `histograms` by time of last access.
/// - A lost directory has no blocks. A committed block that is not open has no reservation.
pub struct Tiers {
    settings: Settings,
    directories: Vec<Directory>,
    orders: Vec<Groups>,
    shares: BTreeMap<NamespaceIndex, Share>,
    blocks: DenseMap<BlockId, Entry>,
    /// The blocks outside the eviction order, by directory. The flag is set for the evictable class.
    held: Vec<BTreeSet<(bool, BlockId)>>,
    extra: ExtraCopies,
    /// Indexed by [`NamespaceIndex`]. Namespaces beyond the end have never had a block.
    namespace_bytes: Vec<NamespaceBytes>,
    /// Indexed by directory.
    histograms: Vec<AccessHistogram>,
    last_choice: DirIndex,
    /// Blocks that are being migrated, each with its destination and the bytes reserved there.
    migrating: BTreeMap<BlockId, (DirIndex, u64)>,
    clock: AccessClock,
    adaptive: Adaptive,
    /// The times of the latest first reads of blocks, the oldest first.
    first_reads: VecDeque<u64>,
    /// Reused blocks in slower tiers, the most recent last.
    promotion_queue: VecDeque<BlockId>,
}

impl Tiers {
    /// Creates an empty cache. `specs` must be sorted by index, starting at 0.
    pub fn new(settings: Settings, specs: Vec<DirectorySpec>) -> Tiers {
        for (index, spec) in specs.iter().enumerate() {
            assert_eq!(usize::from(spec.index.0), index, "directories are numbered in order");
        }
        let orders = specs.iter().map(|_| Groups::new(settings.eviction, &NamespacePolicies::new())).collect();
        let histograms = specs.iter().map(|_| AccessHistogram::default()).collect();
        let held = vec![BTreeSet::new(); specs.len()];
        let adaptive = Adaptive::new(specs.iter().map(|spec| spec.capacity_bytes).max().unwrap_or(0));
        let directories = specs.into_iter().map(Directory::new).collect();
        Tiers {
            settings,
            directories,
            orders,
            shares: BTreeMap::new(),
            blocks: DenseMap::default(),
            held,
            extra: ExtraCopies::default(),
            namespace_bytes: Vec::new(),
            histograms,
            last_choice: DirIndex(0),
            migrating: BTreeMap::new(),
            clock: AccessClock::default(),
            adaptive,
            first_reads: VecDeque::new(),
            promotion_queue: VecDeque::new(),
        }
    }

    pub fn settings(&self) -> &Settings {
        &self.settings
    }
    pub fn directories(&self) -> impl Iterator<Item = &Directory> {
        self.directories.iter()
    }
    pub fn directory(&self, dir: DirIndex) -> Option<&Directory> {
        self.directories.get(usize::from(dir.0))
    }
    /// Returns the state of `block`, or `None` if it is not cached.
    pub fn get(&self, block: BlockId) -> Option<BlockInfo> {
        self.blocks.get(&block).map(|entry| entry.info)
    }
    pub fn block_count(&self) -> usize {
        self.blocks.len()
    }
    /// Returns all blocks in id order.
    pub fn blocks(&self) -> impl Iterator<Item = (BlockId, BlockInfo)> {
        self.blocks.iter().map(|(block, entry)| (*block, entry.info))
    }
    /// Returns the block after `last` in id order, or the first block if `last` is `None`.
    pub fn next_block(&self, last: Option<BlockId>) -> Option<(BlockId, BlockInfo)> {
        self.blocks_after(last).next()
    }
    /// Returns the blocks after `last` in id order.
    pub fn blocks_after(&self, last: Option<BlockId>) -> impl Iterator<Item = (BlockId, BlockInfo)> {
        self.blocks.after(last).map(|(block, entry)| (*block, entry.info))
    }
    /// Returns the blocks of one file generation. Costs O(log n), plus one step per block.
    pub fn blocks_of(&self, container: ContainerId) -> impl Iterator<Item = (BlockId, BlockInfo)> {
        let first = container.block(0).and_then(|first| first.to_wire().checked_sub(1)).and_then(BlockId::from_wire);
        let start = first.map_or(Bound::Unbounded, Bound::Excluded);
        self.blocks
            .range((start, Bound::Unbounded))
            .skip_while(move |(block, _)| block.container() < container)
            .take_while(move |(block, _)| block.container() == container)
            .map(|(block, entry)| (*block, entry.info))
    }
    /// Returns the used and reserved bytes of non-evictable blocks.
    pub fn non_evictable_bytes(&self) -> u64 {
        self.directories.iter().map(|dir| dir.kept_bytes).sum()
    }
    /// Returns the used bytes of one namespace.
    pub fn namespace_bytes(&self, namespace: NamespaceIndex) -> u64 {
        self.namespace_bytes.get(usize::from(namespace.0)).map_or(0, |bytes| bytes.used)
    }
    /// Returns the directories that are neither lost nor retiring.
    fn active_directories(&self) -> impl Iterator<Item = &Directory> {
        self.directories.iter().filter(|dir| !dir.is_lost() && dir.standing == DirectoryState::InUse)
    }
    /// Returns the total usable capacity of the directories that are neither lost nor retiring.
    pub fn capacity_bytes(&self) -> u64 {
        self.active_directories().map(Directory::usable_bytes).sum()
    }
    /// Returns the used bytes of all directories that are not lost.
    pub fn used_bytes(&self) -> u64 {
        self.directories.iter().filter(|dir| !dir.is_lost()).map(|dir| dir.used_bytes).sum()
    }
    /// Returns how many bytes evictable blocks can occupy before eviction starts.
    pub fn evictable_capacity_bytes(&self) -> u64 {
        let limit = |dir: &Directory| if dir.is_writable() { u64::MAX } else { dir.used_bytes };
        self.active_directories()
            .map(|dir| self.eviction_threshold(dir).min(limit(dir)).saturating_sub(dir.kept_bytes))
            .sum()
    }
    /// Returns how many bytes `dir` can hold before background eviction starts.
    pub(crate) fn eviction_threshold(&self, dir: &Directory) -> u64 {
        let usable = dir.usable_bytes();
        dir.spec.watermarks.high.of(usable).min(usable.saturating_sub(self.settings.free_ahead_bytes))
    }
    /// Returns whether the last `added_bytes` have taken `dir` beyond the point where background eviction starts.
    pub fn has_just_filled(&self, dir: DirIndex, added_bytes: u64) -> bool {
        let dir = &self.directories[usize::from(dir.0)];
        (1..=added_bytes).contains(&dir.allocated_bytes().saturating_sub(self.eviction_threshold(dir)))
    }
    /// Returns how many bytes background eviction should free in `dir`. `is_reducing` says that an earlier
    /// batch has begun to reduce it to its low watermark.
    pub(crate) fn surplus(&self, dir: &Directory, is_reducing: bool) -> u64 {
        let (allocated, usable) = (dir.allocated_bytes(), dir.usable_bytes());
        let allowed = if is_reducing || dir.is_full() { dir.low_watermark_bytes() } else { usable };
        allocated.saturating_sub(allowed.min(usable.saturating_sub(self.settings.free_ahead_bytes)))
    }
    /// Returns the combined capacity of all directories, with the watermarks of the largest.
    pub fn capacity(&self) -> CacheCapacity {
        let largest = self.active_directories().max_by_key(|dir| dir.usable_bytes());
        let watermarks = largest.map_or_else(Watermarks::default, |dir| dir.spec.watermarks);
        CacheCapacity { capacity_bytes: self.capacity_bytes(), kept_bytes: self.non_evictable_bytes(), watermarks }
    }

    /// Applies one step of a plan made since the last change, and returns the evicted block's state.
    pub fn apply(&mut self, step: &Move) -> BlockInfo {
        match step {
            Move::Evict { block, dir, .. } => {
                let namespace = self.get(*block).map(|info| info.space).unwrap_or_default();
                self.orders[usize::from(dir.0)].swap_with_oldest(namespace, *block);
                let info =
                    self.remove_entry(*block, RemovalCause::Evicted).expect("a plan contains only cached blocks");
                assert_eq!((info.class, info.stage), (Class::Evictable, Stage::Committed), "only these can be evicted");
                info
            }
        }
    }

    /// Adds a block that a stream or fetch starts to fill, and makes its first reservation. The block counts as opened
    /// once. `dir` and its free space must come from [`Tiers::place`].
    pub fn begin(
        &mut self,
        block: BlockId,
        dir: DirIndex,
        namespace: NamespaceIndex,
        class: Class,
        stage: Stage,
        size: AllocationSize,
    ) {
        self.last_choice = dir;
        let chosen = &self.directories[usize::from(dir.0)];
        let tier = chosen.spec.tier;
        let spare_bytes = chosen.low_watermark_bytes().saturating_sub(chosen.allocated_bytes());
        let volatile = self.settings.volatile;
        for directory in
            self.directories.iter_mut().filter(|dir| dir.is_writable() && medium_allows(dir, class, volatile))
        {
            let was_skipped = directory.spec.tier < tier;
            // A fast tier of few blocks makes space for the next ones, as far as the slower tier can take its own.
            let wanted_bytes = directory.expected_size(size.whole_bytes.saturating_mul(HEADROOM_BLOCKS));
            directory.headroom_bytes = if was_skipped { wanted_bytes.min(spare_bytes) } else { 0 };
            directory.is_short = was_skipped && directory.allocated_bytes() > directory.low_watermark_bytes();
        }
        let info = BlockInfo {
            dir,
            space: namespace,
            class,
            stage,
            resident_bytes: 0,
            reserved_bytes: size.first_bytes,
            opens: 1,
            is_extra: false,
        };
        let expected_size = match stage {
            Stage::Writing => self.directories[usize::from(dir.0)].expected_size(size.whole_bytes),
            Stage::Committed => size.whole_bytes,
        };
        self.insert(block, info, expected_size, size.whole_bytes);
    }

    /// Adds a committed block that was found on disk at startup. Returns false if the block is a duplicate or its
    /// directory is lost.
    pub fn adopt(
        &mut self,
        block: BlockId,
        dir: DirIndex,
        namespace: NamespaceIndex,
        class: Class,
        resident_bytes: u64,
    ) -> bool {
        if self.blocks.contains_key(&block) || self.directories[usize::from(dir.0)].is_lost() {
            return false;
        }
        let stage = Stage::Committed;
        self.insert(
            block,
            BlockInfo {
                dir,
                space: namespace,
                class,
                stage,
                resident_bytes,
                reserved_bytes: 0,
                opens: 0,
                is_extra: false,
            },
            0,
            resident_bytes.saturating_mul(ADOPTED_LENGTH_FACTOR),
        );
        true
    }

    /// Reserves `more_bytes` for an open block. The free space must come from [`Tiers::place_more`].
    pub fn reserve(&mut self, block: BlockId, more_bytes: u64) {
        self.update_info(block, |info| info.reserved_bytes += more_bytes);
    }

    /// Converts reserved bytes into used bytes. Returns the number converted, which is capped at the reservation.
    pub fn fill(&mut self, block: BlockId, bytes: u64) -> u64 {
        self.update_info(block, |info| {
            let counted = bytes.min(info.reserved_bytes);
            info.reserved_bytes -= counted;
            info.resident_bytes += counted;
            counted
        })
        .unwrap_or(0)
    }

    /// Subtracts bytes that a block has lost, such as a corrupt piece.
    pub fn shrink(&mut self, block: BlockId, bytes: u64) {
        self.update_info(block, |info| info.resident_bytes = info.resident_bytes.saturating_sub(bytes));
    }

    /// Releases unused reserved bytes.
    pub fn release(&mut self, block: BlockId, bytes: u64) {
        self.update_info(block, |info| info.reserved_bytes = info.reserved_bytes.saturating_sub(bytes));
    }

    /// Makes a written block visible to readers and releases the rest of its reservation.
    pub fn commit(&mut self, block: BlockId, class: Class) {
        self.update_entry(block, |entry| {
            entry.info.stage = Stage::Committed;
            entry.info.class = class;
            entry.info.reserved_bytes = 0;
            entry.expected_size = 0;
        });
    }

    /// Returns whether `block` can be pinned without cutting into the read cache's minimum share.
    pub fn can_pin(&self, block: BlockId) -> bool {
        let fits = |info: BlockInfo| {
            self.preserves_read_share(&self.directories[usize::from(info.dir.0)], info.resident_bytes, Class::Pinned)
        };
        self.get(block).is_some_and(|info| info.class.is_non_evictable() || fits(info))
    }

    /// Changes a block's class, for example after its file was persisted.
    pub fn set_class(&mut self, block: BlockId, class: Class) {
        self.update_info(block, |info| info.class = class);
    }

    /// Opens a block for reading or filling, which counts as an access and prevents its eviction. Returns false if the
    /// block is not cached.
    pub fn open(&mut self, block: BlockId) -> bool {
        let Some(AccessHistory { last, .. }) = self.blocks.get(&block).map(|entry| entry.accesses) else {
            return false;
        };
        let counted = self.clock.count(Some(last), self.blocks.len());
        self.update_entry(block, |entry| {
            if let Some(now) = counted {
                entry.accesses = AccessHistory { last: now, previous: NonZeroU64::new(last) };
            }
            entry.info.opens += 1;
        })
        .is_some()
    }

    /// Reverses [`Tiers::open`] or [`Tiers::begin`]. Does nothing if the block was removed in the meantime.
    pub fn close(&mut self, block: BlockId) {
        let idle = self.update_entry(block, |entry| {
            let info = &mut entry.info;
            info.opens = info.opens.saturating_sub(1);
            if info.opens == 0 && info.stage == Stage::Committed {
                info.reserved_bytes = 0;
            }
            (info.opens == 0 && entry.accesses.previous.is_some()).then_some(info.dir)
        });
        if let Some(dir) = idle.flatten() {
            self.queue_promotion(block, dir);
        }
    }

    /// Removes a block of any class, and returns its state if it was cached. Evictions use [`Tiers::apply`] instead.
    pub fn remove(&mut self, block: BlockId) -> Option<BlockInfo> {
        self.remove_entry(block, RemovalCause::Removed)
    }

    /// Records how many bytes of blocks a directory's file system can hold, including the existing blocks.
    pub fn set_disk_capacity(&mut self, dir: DirIndex, disk_bytes: u64) {
        self.directories[usize::from(dir.0)].disk_bytes = disk_bytes;
    }

    /// Records the total size of a directory's file system, which caps its quota.
    pub fn set_file_system_size(&mut self, dir: DirIndex, bytes: u64) {
        self.directories[usize::from(dir.0)].file_system_bytes = bytes;
    }

    /// Makes a directory read-only, or writable again if `reason` is `None`.
    pub fn set_read_only(&mut self, dir: DirIndex, reason: Option<ReadOnlyReason>) {
        self.directories[usize::from(dir.0)].shut = reason;
    }

    /// Marks a directory as lost, and removes and returns its blocks.
    pub fn mark_lost(&mut self, dir: DirIndex, reason: &str) -> Vec<(BlockId, BlockInfo)> {
        let lost: BTreeSet<BlockId> = self.drain_order(dir).map(|(block, _)| block).collect();
        let removed = lost.into_iter().filter_map(|block| Some((block, self.remove(block)?))).collect();
        self.directories[usize::from(dir.0)].lost = Some(reason.to_owned());
        removed
    }

    /// Panics if an invariant of the type is violated. Costs O(blocks).
    pub fn check_invariants(&self) {
        for (index, directory) in self.directories.iter().enumerate() {
            let blocks = || self.blocks.values().filter(|entry| usize::from(entry.info.dir.0) == index);
            let in_order = || blocks().filter(|entry| entry.is_in_order());
            let sum = |pick: fn(&BlockInfo) -> u64| blocks().map(|entry| pick(&entry.info)).sum::<u64>();
            assert_eq!(directory.used_bytes, sum(|info| info.resident_bytes), "used bytes of {index}");
            let incoming = self.migrating.values().filter(|(to, _)| usize::from(to.0) == index).map(|(_, bytes)| bytes);
            let reserved = sum(|info| info.reserved_bytes) + incoming.sum::<u64>();
            assert_eq!(directory.reserved_bytes, reserved, "reserved bytes of {index}");
            let non_evictable = blocks().filter(|entry| entry.info.class.is_non_evictable());
            let non_evictable_bytes =
                non_evictable.map(|entry| entry.info.resident_bytes + entry.info.reserved_bytes).sum::<u64>();
            assert_eq!(directory.kept_bytes, non_evictable_bytes, "non-evictable bytes of {index}");
            let expected_bytes = blocks().map(Entry::expected_bytes).sum::<u64>();
            assert_eq!(directory.expected_bytes, expected_bytes, "expected bytes of {index}");
            let evictable: u64 = in_order().map(|entry| entry.info.resident_bytes).sum();
            assert_eq!(directory.evictable_bytes, evictable, "evictable bytes of {index}");
            assert_eq!(self.orders[index].len(), in_order().count(), "blocks in the eviction order of {index}");
            assert_eq!(self.victims(directory.spec.index).count(), in_order().count(), "victims of {index}");
            assert_eq!(directory.blocks, sum(|_| 1), "blocks of {index}");
            assert_eq!(self.drain_order(directory.spec.index).count(), blocks().count(), "drain order of {index}");
            assert!(!directory.is_lost() || blocks().next().is_none(), "a lost directory has no blocks");
        }
        for (block, entry) in self.blocks.iter() {
            let idle = entry.info.stage == Stage::Committed && entry.info.opens == 0;
            assert!(!idle || entry.info.reserved_bytes == 0, "{block} has no reservation while idle");
        }
        for (namespace, bytes) in (0..).map(NamespaceIndex).zip(&self.namespace_bytes) {
            let mut expected = NamespaceBytes::default();
            for Entry { info, rank, .. } in self.blocks.values().filter(|entry| entry.info.space == namespace) {
                expected.used += info.resident_bytes;
                if info.class == Class::Evictable {
                    expected.evictable.add(rank.status, info.resident_bytes);
                }
            }
            assert_eq!(*bytes, expected, "bytes of {namespace:?}");
        }
        let extra = self.blocks().filter(|(_, info)| info.is_extra).map(|(_, info)| info.resident_bytes);
        assert_eq!(self.extra_bytes(), extra.sum::<u64>(), "bytes of extra copies");
        assert!(self.migrating.keys().all(|block| self.blocks.contains_key(block)), "every migrating block is cached");
    }

    fn remove_entry(&mut self, block: BlockId, cause: RemovalCause) -> Option<BlockInfo> {
        self.cancel_migration(block);
        let entry = self.blocks.remove(&block)?;
        self.remove_from_order(block, &entry);
        self.orders[usize::from(entry.info.dir.0)].remove(entry.info.space, block, cause);
        if cause == RemovalCause::Evicted && self.is_adaptive(entry.info.space) {
            self.adaptive.record_eviction(block, entry.rank, self.blocks.len());
        }
        self.update_totals(block, &entry, false);
        self.update_short_flag(entry.info.dir);
        Some(entry.info)
    }

    /// Clears a directory's `is_short` flag if a removal has brought it down to its low watermark.
    fn update_short_flag(&mut self, dir: DirIndex) {
        let directory = &mut self.directories[usize::from(dir.0)];
        directory.is_short &= directory.allocated_bytes() > directory.low_watermark_bytes();
    }

    fn insert(&mut self, block: BlockId, info: BlockInfo, expected_size: u64, length_max: u64) {
        let last = self.clock.count(None, self.blocks.len()).expect("the first access to a block always counts");
        let accesses = AccessHistory { last, previous: None };
        // A block that was found on disk has presumably been read.
        let status = if info.opens == 0 { Status::New } else { Status::Unread };
        let rank = self.adaptive.next_rank(status, info.resident_bytes);
        let is_oversized = length_max > self.space_for(info.dir, info.space);
        let entry = Entry { info, expected_size, is_oversized, is_loaded: false, access_bucket: 0, accesses, rank };
        self.update_totals(block, &entry, true);
        self.add_to_order(block, &entry);
        let replaced = self.blocks.insert(block, entry);
        assert!(replaced.is_none(), "{block} is inserted only once");
    }

    fn update_info<T>(&mut self, block: BlockId, edit: impl FnOnce(&mut BlockInfo) -> T) -> Option<T> {
        self.update_entry(block, |entry| edit(&mut entry.info))
    }

    /// Applies `edit` to a block and updates all totals and the eviction order. Returns `None` if the block is not
    /// cached.
    fn update_entry<T>(&mut self, block: BlockId, edit: impl FnOnce(&mut Entry) -> T) -> Option<T> {
        let mut entry = *self.blocks.get(&block)?;
        self.remove_from_order(block, &entry);
        self.update_totals(block, &entry, false);
        let result = edit(&mut entry);
        self.update_totals(block, &entry, true);
        self.add_to_order(block, &entry);
        self.blocks.insert(block, entry);
        Some(result)
    }

    fn update_totals(&mut self, block: BlockId, entry: &Entry, add: bool) {
        let info = &entry.info;
        let adjust = |total: &mut u64, bytes: u64| if add { *total += bytes } else { *total -= bytes };
        let directory = &mut self.directories[usize::from(info.dir.0)];
        if !is_evictable_now(info) {
            let held = &mut self.held[usize::from(info.dir.0)];
            let key = (info.class == Class::Evictable, block);
            if add {
                held.insert(key);
            } else {
                held.remove(&key);
            }
        }
        adjust(&mut directory.blocks, 1);
        adjust(&mut directory.used_bytes, info.resident_bytes);
        adjust(&mut directory.reserved_bytes, info.reserved_bytes);
        adjust(&mut directory.expected_bytes, entry.expected_bytes());
        if info.class.is_non_evictable() {
            adjust(&mut directory.kept_bytes, info.resident_bytes + info.reserved_bytes);
        }
        if info.is_extra {
            adjust(&mut self.extra.bytes, info.resident_bytes);
        }
        if let Some(bucket_bytes) = self.histograms[usize::from(info.dir.0)].bytes_mut(entry.access_bucket) {
            adjust(bucket_bytes, info.resident_bytes);
        }
        let namespace = usize::from(info.space.0);
        if self.namespace_bytes.len() <= namespace {
            self.namespace_bytes.resize(namespace + 1, NamespaceBytes::default());
        }
        adjust(&mut self.namespace_bytes[namespace].used, info.resident_bytes);
        if info.class == Class::Evictable {
            let count = if add { StatusBytes::add } else { StatusBytes::subtract };
            count(&mut self.namespace_bytes[namespace].evictable, entry.rank.status, info.resident_bytes);
        }
    }

    fn add_to_order(&mut self, block: BlockId, entry: &Entry) {
        if entry.is_in_order() {
            let dir = usize::from(entry.info.dir.0);
            self.orders[dir].mark_evictable(entry.info.space, entry.candidate(block));
            if entry.info.is_extra {
                self.extra.idle.insert(block, (entry.info.dir, self.extra.now_seconds));
            }
            self.directories[dir].evictable_bytes += entry.info.resident_bytes;
        }
    }

    fn remove_from_order(&mut self, block: BlockId, entry: &Entry) {
        if entry.is_in_order() {
            let dir = usize::from(entry.info.dir.0);
            self.orders[dir].mark_unevictable(entry.info.space, block, entry.rank, entry.info.resident_bytes);
            self.extra.idle.remove(block);
            self.directories[dir].evictable_bytes -= entry.info.resident_bytes;
        }
    }
}

fn is_evictable_now(info: &BlockInfo) -> bool {
    info.class == Class::Evictable && info.stage == Stage::Committed && info.opens == 0
}
