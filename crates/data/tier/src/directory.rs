//! Capacity and usage of a storage directory.

use types::{DirIndex, Ordinal};

/// The type of storage device behind a directory.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Debug)]
pub enum Medium {
    Mem,
    Ssd,
    Hdd,
}

impl Medium {
    pub const ALL: [Medium; 3] = [Medium::Mem, Medium::Ssd, Medium::Hdd];

    /// Returns the name used in settings and on the wire.
    pub fn name(self) -> &'static str {
        match self {
            Medium::Mem => "MEM",
            Medium::Ssd => "SSD",
            Medium::Hdd => "HDD",
        }
    }
    /// Parses the output of [`Medium::name`].
    pub fn from_name(name: &str) -> Option<Medium> {
        Medium::ALL.into_iter().find(|medium| medium.name() == name)
    }
    /// Returns whether the medium loses its contents when the machine restarts.
    pub fn is_volatile(self) -> bool {
        match self {
            Medium::Mem => true,
            Medium::Ssd | Medium::Hdd => false,
        }
    }
}

/// Whether unpersisted blocks may be stored in a volatile directory.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Volatile {
    #[default]
    Refuse,
    Allow,
}

/// A fraction in thousandths, from 0 to 1000. It is an integer so that plans are identical on every machine.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Permille(u16);

impl Permille {
    /// Returns `None` if `thousandths` exceeds 1000.
    pub const fn new(thousandths: u16) -> Option<Permille> {
        if thousandths <= 1000 { Some(Permille(thousandths)) } else { None }
    }
    /// Returns this fraction of `bytes`, rounded down.
    pub fn of(self, bytes: u64) -> u64 {
        let share = u128::from(bytes) * u128::from(self.0) / 1000;
        u64::try_from(share).expect("a fraction of a u64 fits in a u64")
    }
}

/// Eviction thresholds. When a directory's usage exceeds `high`, background eviction reduces it to `low`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Watermarks {
    pub high: Permille,
    pub low: Permille,
}

impl Watermarks {
    /// Watermarks that evict nothing until the space is needed.
    pub const FULL: Watermarks = Watermarks { high: Permille(1000), low: Permille(1000) };
    /// The watermarks of a worker that sets neither. They evict just enough to keep ahead of the writers.
    pub const NARROW: Watermarks = Watermarks { high: Permille(990), low: Permille(980) };

    /// Completes the watermarks that an operator has set. A single one is paired with that of [`Watermarks::default`],
    /// unless that would reverse their order.
    pub fn from_settings(high: Option<Permille>, low: Option<Permille>) -> Watermarks {
        match (high, low) {
            (None, None) => Watermarks::NARROW,
            (Some(high), None) => Watermarks { high, low: Watermarks::default().low.min(high) },
            (None, Some(low)) => Watermarks { high: Watermarks::default().high.max(low), low },
            (Some(high), Some(low)) => Watermarks { high, low },
        }
    }
}

impl Default for Watermarks {
    fn default() -> Watermarks {
        Watermarks { high: Permille(950), low: Permille(700) }
    }
}

/// The configuration of a directory.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DirectorySpec {
    pub index: DirIndex,
    /// Tier 0 is the fastest.
    pub tier: Ordinal,
    pub medium: Medium,
    pub capacity_bytes: u64,
    pub watermarks: Watermarks,
}

/// The reason why a directory accepts no new data. Its blocks can still be read.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ReadOnlyReason {
    pub why: String,
    /// Whether the cause may be temporary: a full file system or a hung disk. Otherwise the disk is failing, and its
    /// blocks are migrated away.
    pub may_pass: bool,
}

/// A directory's stage in being removed from the cache.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DirectoryState {
    InUse,
    /// The directory accepts no new blocks and is being drained.
    Retiring,
    /// The directory is permanently empty. Its index is not reused.
    Retired,
}

/// A directory and its space accounting.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Directory {
    pub spec: DirectorySpec,
    /// Whether the directory is in use, being drained or removed.
    pub standing: DirectoryState,
    /// Number of blocks, including those being written.
    pub blocks: u64,
    /// Bytes of cached pieces.
    pub used_bytes: u64,
    /// Bytes reserved for writers and not yet written.
    pub reserved_bytes: u64,
    /// The used bytes that can be evicted immediately: those of evictable, committed blocks that are not open.
    pub evictable_bytes: u64,
    /// Used and reserved bytes of non-evictable blocks.
    pub kept_bytes: u64,
    /// Bytes that open blocks are likely to request beyond their reservations.
    pub expected_bytes: u64,
    /// The total size that the blocks can reach on this file system, which other files may share.
    pub disk_bytes: u64,
    /// Total size of the file system.
    pub file_system_bytes: u64,
    /// Whether the last new block went to a slower tier for lack of space here, and the directory has not reached its
    /// low watermark since.
    pub is_short: bool,
    /// The space to free below the high watermark for new blocks, if the default low watermark leaves less.
    pub headroom_bytes: u64,
    /// Set while the directory is read-only.
    pub shut: Option<ReadOnlyReason>,
    /// The reason why the directory failed and its blocks were dropped. `None` while it works.
    pub lost: Option<String>,
}

impl Directory {
    pub(crate) fn new(spec: DirectorySpec) -> Directory {
        let standing = DirectoryState::InUse;
        Directory {
            spec,
            standing,
            blocks: 0,
            used_bytes: 0,
            reserved_bytes: 0,
            evictable_bytes: 0,
            kept_bytes: 0,
            expected_bytes: 0,
            disk_bytes: u64::MAX,
            file_system_bytes: u64::MAX,
            is_short: false,
            headroom_bytes: 0,
            shut: None,
            lost: None,
        }
    }
    /// Returns the quota, capped at the size of the file system.
    pub fn capacity_bytes(&self) -> u64 {
        self.spec.capacity_bytes.min(self.file_system_bytes)
    }
    /// Returns the quota, capped at the space that the file system has available for blocks.
    pub fn usable_bytes(&self) -> u64 {
        self.spec.capacity_bytes.min(self.disk_bytes)
    }
    /// Returns the used and reserved bytes.
    pub fn allocated_bytes(&self) -> u64 {
        self.used_bytes + self.reserved_bytes
    }
    /// Returns the bytes that are neither used nor reserved, or 0 if the contents exceed the usable capacity.
    pub fn free_bytes(&self) -> u64 {
        self.usable_bytes().saturating_sub(self.allocated_bytes())
    }
    /// Returns the likely size of a new block of at most `max_bytes`. The estimate is capped because writers often
    /// declare more than they write, and small directories must remain usable.
    pub(crate) fn expected_size(&self, max_bytes: u64) -> u64 {
        max_bytes.min(self.capacity_bytes() / 4)
    }
    /// Returns whether the directory has failed or is retired, so that it holds and accepts no blocks.
    pub fn is_lost(&self) -> bool {
        self.lost.is_some() || self.standing == DirectoryState::Retired
    }
    /// Returns whether the directory was removed from the settings and holds no blocks.
    pub fn is_removed(&self) -> bool {
        self.is_lost() && self.standing != DirectoryState::InUse
    }
    /// Returns whether the directory's blocks should be migrated away while they are still readable.
    pub(crate) fn is_draining(&self) -> bool {
        let is_failing = self.shut.as_ref().is_some_and(|reason| !reason.may_pass);
        (is_failing || self.standing == DirectoryState::Retiring) && !self.is_lost()
    }
    /// Returns whether the directory should be reduced to its low watermark.
    pub(crate) fn is_full(&self) -> bool {
        self.is_short || self.allocated_bytes() > self.spec.watermarks.high.of(self.usable_bytes())
    }
    /// Returns the low watermark in bytes.
    pub(crate) fn low_watermark_bytes(&self) -> u64 {
        let Watermarks { high, low } = self.spec.watermarks;
        let headroom_bytes = if self.spec.watermarks == Watermarks::NARROW { self.headroom_bytes } else { 0 };
        low.of(self.usable_bytes()).min(high.of(self.usable_bytes()).saturating_sub(headroom_bytes))
    }
    /// Returns whether the directory accepts new blocks.
    pub fn is_writable(&self) -> bool {
        self.shut.is_none() && self.lost.is_none() && self.standing == DirectoryState::InUse
    }
    /// Returns the reason why the directory is lost or read-only.
    pub fn unwritable_reason(&self) -> Option<&str> {
        self.lost.as_deref().or(self.shut.as_ref().map(|reason| reason.why.as_str()))
    }
}
