//! The adaptive policy: keeps reused data through scans, and a fixed part of a data set that does not fit.
//!
//! One [`Adaptive`] serves all directories of a worker. It gives each block a [`Rank`], which moves with the block
//! between tiers. Each directory keeps its blocks in [`Queues`], and takes victims from them by the current [`Rules`].
//!
//! Time is the number of bytes that clients have read, written and loaded. A *gap* is the time between two reads of a
//! block. See `design/eviction.md`.

mod ageing;
mod history;
mod queues;

pub(crate) use ageing::{Ageing, Pace};
pub(crate) use queues::{Queues, Rules, Urgency};

use crate::access::{AccessEvent, AccessKind};
use ageing::{Evidence, is_small};
use history::History;
use serde::{Deserialize, Serialize};
use std::ops::AddAssign;
use types::BlockId;

/// A block stays for at least 1/N of the capacity after a read, for readers that follow closely. This is the *window*.
const WINDOW_DIVISOR: u64 = 100;
/// The window grows up to 1/N of the capacity while blocks return soon after leaving it.
const WINDOW_MAX_DIVISOR: u64 = 4;
/// Each newly read block shrinks the window by 1/N of its size.
const WINDOW_DECAY_DIVISOR: u64 = 8;
/// In a cache of few blocks, reads that are this many blocks apart are still one use.
const SAME_USE_BLOCKS: u64 = 4;
/// Reads of new data that are at least this many seconds apart are separate uses, however little is read in between.
const SAME_USE_SECONDS: u64 = 30;
/// New data also counts as reused once it has been read this many more times, which is more than one host's ranks do.
const SAME_USE_PASSES: u64 = 8;
/// The value of [`Rank::repeats`] for one pass over a block.
const REPEATS_PER_PASS: u64 = 4_096;
/// A short while, and a small part of the cache, are both 1/N of the capacity.
const MARGIN_DIVISOR: u64 = 16;
/// While unread blocks take at most 1/N of the capacity, they may wait long for a reader, such as a query after an ETL job.
const FEW_UNREAD_DIVISOR: u64 = 8;
/// A block is stale once it has been idle for this percentage of the typical gap. In shuffled epochs, a live block waits
/// for at most two epochs, and the typical gap is then one and a half.
const STALE_GAP_PERCENT: u64 = 160;
/// A returning block also replaces a live one that has been idle for this many of its own gaps.
const HOTTER_GAPS: u64 = 8;
/// An isolated read can leave this many fetched bytes unread. More of them mean that a reader is still on its way.
const READAHEAD_BYTES: u64 = 1 << 20;

/// The way in which the adaptive policy divides the cache between new and reused data. It is stored on disk by
/// its position.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub enum Mode {
    /// New and reused data can each claim half of the cache. A block that returns replaces only a colder one.
    #[default]
    Guarded,
    /// Every block replaces the least recently used one.
    Open,
    /// Like `Guarded`, but new data displaces no reused data.
    Selective,
}

impl Mode {
    /// All modes. The first one wins a tie.
    pub const ALL: [Mode; 3] = [Mode::Guarded, Mode::Open, Mode::Selective];

    pub fn name(self) -> &'static str {
        match self {
            Mode::Guarded => "guarded",
            Mode::Open => "open",
            Mode::Selective => "selective",
        }
    }
}

/// The policy's assessment of a cached block. The numbers are stored on disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Status {
    /// Written or fetched, and not read yet.
    Unread = 0,
    /// Used once.
    New = 1,
    /// Used again, or loaded by a user.
    Reused = 2,
    /// Fetched again after an eviction, and not worth the place of another block.
    Rejected = 3,
    /// Like `Rejected`, but its reader has yet to reach prefetched bytes.
    Passing = 4,
}

impl Status {
    pub const ALL: [Status; 5] = [Status::Unread, Status::New, Status::Reused, Status::Rejected, Status::Passing];
}

/// A block's place in the eviction order. It is packed because every cached block has one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(C, packed)]
pub(crate) struct Rank {
    pub status: Status,
    /// The time of the block's last read, or of its arrival.
    pub time: u64,
    /// How much of a new block has been read again within its first use. See [`REPEATS_PER_PASS`]. For a reused block,
    /// the number of its latest gaps that were all short.
    pub repeats: u16,
}

/// Cached bytes by [`Status`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct StatusBytes {
    by_status: [u64; Status::ALL.len()],
    /// The part of the total that is in small blocks.
    small: u64,
}

impl StatusBytes {
    pub fn of(&self, status: Status) -> u64 {
        self.by_status[status as usize]
    }

    /// Counts a block of `bytes`.
    pub fn add(&mut self, status: Status, bytes: u64) {
        self.by_status[status as usize] += bytes;
        self.small += if is_small(bytes) { bytes } else { 0 };
    }

    /// Reverses [`StatusBytes::add`].
    pub fn subtract(&mut self, status: Status, bytes: u64) {
        self.by_status[status as usize] -= bytes;
        self.small -= if is_small(bytes) { bytes } else { 0 };
    }

    pub fn total(&self) -> u64 {
        self.by_status.iter().sum()
    }

    fn never_reused(&self) -> u64 {
        self.of(Status::Unread) + self.of(Status::New) + self.of(Status::Passing)
    }
}

impl AddAssign for StatusBytes {
    fn add_assign(&mut self, other: StatusBytes) {
        self.by_status.iter_mut().zip(other.by_status).for_each(|(sum, bytes)| *sum += bytes);
        self.small += other.small;
    }
}

/// The blocks that compete for the same space.
#[derive(Clone, Copy)]
pub(crate) struct Pool {
    pub capacity_bytes: u64,
    pub bytes: StatusBytes,
}

/// The state of the policy that is not per block.
pub(crate) struct Adaptive {
    pub mode: Mode,
    pub now: u64,
    pub history: History,
    /// The length of the window beyond its minimum.
    window_growth: u64,
    /// Moving average of the gaps of blocks that returned after an eviction.
    typical_gap: u64,
    /// Unread blocks up to this age are expected to be read, until `awaited_until`.
    awaited_age: u64,
    awaited_until: u64,
    /// A load or a warming job counts as running until this time.
    loading_until: u64,
    /// The last time at which a block was written, loaded or read that the policy did not know.
    unknown_at: u64,
    /// The last time at which an evicted block returned.
    returned_at: u64,
    evidence: Evidence,
    /// The time at the start of the previous period of [`SAME_USE_SECONDS`], and at that of the current one.
    period_starts: [u64; 2],
    period: u64,
}

impl Adaptive {
    pub fn new(capacity_bytes: u64) -> Adaptive {
        Adaptive {
            mode: Mode::default(),
            now: 0,
            history: History::new(capacity_bytes),
            window_growth: 0,
            typical_gap: 0,
            awaited_age: 0,
            awaited_until: 0,
            loading_until: 0,
            unknown_at: 0,
            returned_at: 0,
            evidence: Evidence::new(capacity_bytes),
            period_starts: [0; 2],
            period: 0,
        }
    }

    /// Sets the real time. Shadow caches do without it.
    pub fn set_seconds(&mut self, seconds: u64) {
        let period = seconds / SAME_USE_SECONDS;
        if period > self.period {
            self.period = period;
            self.period_starts = [self.period_starts[1], self.now];
        }
    }

    /// Advances the time by `bytes`, and returns a rank that is newer than all others.
    pub fn next_rank(&mut self, status: Status, bytes: u64) -> Rank {
        self.now += bytes.max(1);
        Rank { status, time: self.now, repeats: 0 }
    }

    /// Returns the new rank of a cached block after `event`. `oldest_age` is the greatest age of an evictable
    /// block in `pool`.
    pub fn record(&mut self, event: &AccessEvent, rank: Rank, pool: &Pool, oldest_age: Option<u64>) -> Rank {
        let margin = pool.capacity_bytes / MARGIN_DIVISOR;
        if !event.what.is_read() {
            self.unknown_at = self.now;
        }
        match event.what {
            AccessKind::Found | AccessKind::Missed => self.record_read(event, rank, pool, oldest_age),
            AccessKind::Written => {
                let rank = self.next_rank(rank.status, event.bytes);
                // A job's input must not displace its output, which the next job reads.
                if self.mode != Mode::Open {
                    self.await_unread(pool.capacity_bytes, self.same_use_gap(event, pool));
                }
                rank
            }
            AccessKind::Loaded => {
                self.history.forget(event.block);
                self.loading_until = self.now + event.bytes + margin;
                self.next_rank(Status::Reused, event.bytes)
            }
            AccessKind::Warmed => {
                self.loading_until = self.now + margin;
                rank
            }
            AccessKind::Freed => rank,
        }
    }

    /// Remembers the last read of an evicted block. `blocks` is the number of cached blocks.
    pub fn record_eviction(&mut self, block: BlockId, rank: Rank, blocks: usize) {
        if rank.status != Status::Unread {
            self.history.insert(block, rank.time, self.now, blocks);
            self.evidence.record_eviction(block, rank, self.now, blocks);
        }
    }

    /// Returns the rules by which victims are now taken from `pool`.
    pub fn rules(&self, pool: &Pool) -> Rules {
        let never_reused = pool.bytes.never_reused();
        let beyond_half = never_reused.saturating_sub(pool.bytes.total() / 2);
        let awaited_age = if self.now < self.awaited_until { self.awaited_age } else { 0 };
        let awaited_since = self.now.saturating_sub(awaited_age.max(2 * pool.capacity_bytes / MARGIN_DIVISOR));
        let has_few_unread = pool.bytes.of(Status::Unread) <= pool.capacity_bytes / FEW_UNREAD_DIVISOR;
        let kept_age = if has_few_unread { pool.capacity_bytes } else { 0 };
        Rules {
            mode: self.mode,
            ageing: self.ageing(pool),
            window_start: self.now.saturating_sub(self.window(pool)),
            awaited_since,
            kept_since: awaited_since.min(self.now.saturating_sub(kept_age)),
            excess_bytes: if self.mode == Mode::Open { 0 } else { beyond_half },
            is_repeating: self.returned_at > self.unknown_at + self.window(pool),
            is_loading: self.now < self.loading_until,
        }
    }

    /// Rescales the past for a shadow cache that sees half as many blocks from now on. The caller halves the ranks.
    pub fn halve_times(&mut self) {
        self.now /= 2;
        self.history.tick_bytes = self.history.tick_bytes.div_ceil(2);
        self.window_growth /= 2;
        self.typical_gap /= 2;
        self.unknown_at /= 2;
        self.returned_at /= 2;
        self.evidence.halve_times();
        self.awaited_until = 0;
        self.loading_until = 0;
    }

    fn window(&self, pool: &Pool) -> u64 {
        (pool.capacity_bytes / WINDOW_DIVISOR + self.window_growth).min(pool.capacity_bytes / WINDOW_MAX_DIVISOR)
    }

    /// Returns the longest gap between reads that are one use, such as those of ranks that read in step.
    fn same_use_gap(&self, event: &AccessEvent, pool: &Pool) -> u64 {
        self.window(pool).max((SAME_USE_BLOCKS * event.bytes).min(pool.capacity_bytes / MARGIN_DIVISOR))
    }

    fn record_read(&mut self, event: &AccessEvent, rank: Rank, pool: &Pool, oldest_age: Option<u64>) -> Rank {
        let assessed = match rank.status {
            Status::Unread => self.assess_first_read(event, rank, pool, oldest_age),
            _ => self.assess_later_read(event, rank, pool),
        };
        let hit_bytes = event.read_bytes - event.missed_bytes;
        let repeats = u64::from(rank.repeats) + hit_bytes.saturating_mul(REPEATS_PER_PASS) / event.bytes.max(1);
        let status = match assessed {
            Status::New if repeats >= SAME_USE_PASSES * REPEATS_PER_PASS => Status::Reused,
            Status::Rejected if event.unread_bytes > READAHEAD_BYTES.max(event.bytes / 8) => Status::Passing,
            other => other,
        };
        let repeats = match status {
            Status::Reused => self.record_reuse(event, rank, pool),
            _ => u16::try_from(repeats).unwrap_or(u16::MAX),
        };
        Rank { repeats, ..self.next_rank(status, event.read_bytes) }
    }

    /// Decides whether a block that is read for the first time since it arrived may stay.
    fn assess_first_read(&mut self, event: &AccessEvent, rank: Rank, pool: &Pool, oldest_age: Option<u64>) -> Status {
        let margin = pool.capacity_bytes / MARGIN_DIVISOR;
        let waited = self.now - rank.time;
        if waited > margin {
            // Readers are working through data that was cached well in advance.
            self.await_unread(2 * waited, 2 * margin);
        }
        self.window_growth = self.window_growth.saturating_sub(event.bytes / WINDOW_DECAY_DIVISOR);
        let Some(gap) = self.history.gap(event.block, self.now) else {
            self.unknown_at = self.now;
            return Status::New;
        };
        self.returned_at = self.now;
        self.history.forget(event.block);
        let is_same_use = gap <= self.same_use_gap(event, pool);
        self.grow_window(gap, event, pool);
        if is_same_use {
            return Status::Rejected;
        }
        self.record_return(event, gap, pool);
        self.update_typical_gap(gap, event.bytes, pool);
        // In a long run of returning blocks, the new data is the rest of their own first pass, and is needed next.
        let has_unknown_arrivals = self.now <= self.unknown_at + margin;
        let replaces_new_data = match self.mode {
            Mode::Open => true,
            Mode::Guarded => has_unknown_arrivals && pool.bytes.never_reused() > pool.bytes.total() / 2 + margin / 2,
            Mode::Selective => pool.bytes.of(Status::New) > self.window(pool) + margin / 2,
        };
        let idle_min = (self.typical_gap / 100 * STALE_GAP_PERCENT).clamp(gap, HOTTER_GAPS * gap);
        let factor = self.ageing(pool).factor(Pace::of(rank, event.bytes));
        if replaces_new_data || oldest_age.is_none_or(|age| age / factor > idle_min) {
            Status::Reused
        } else {
            Status::Rejected
        }
    }

    fn assess_later_read(&mut self, event: &AccessEvent, rank: Rank, pool: &Pool) -> Status {
        let status = if rank.status == Status::Passing { Status::Rejected } else { rank.status };
        // A reader that reaches new bytes continues its pass, however slow it is.
        if 2 * event.missed_bytes > event.read_bytes {
            return status;
        }
        let gap = self.now - rank.time;
        let has_paused = status == Status::New && rank.time <= self.period_starts[0];
        let is_reuse = has_paused || gap > self.same_use_gap(event, pool);
        if status == Status::Rejected {
            self.grow_window(gap, event, pool);
        }
        if is_reuse { Status::Reused } else { status }
    }

    /// Grows the window after a read that came near its end or soon after it.
    fn grow_window(&mut self, gap: u64, event: &AccessEvent, pool: &Pool) {
        let window_max = pool.capacity_bytes / WINDOW_MAX_DIVISOR;
        if gap > self.window(pool) / 4 * 3 && gap <= window_max {
            self.window_growth = (self.window_growth + event.bytes).min(window_max);
        }
    }

    /// Adds a gap to the average. It rises faster than it falls, because a shuffled epoch begins with short gaps.
    fn update_typical_gap(&mut self, gap: u64, bytes: u64, pool: &Pool) {
        let span_bytes = pool.capacity_bytes / if gap > self.typical_gap { MARGIN_DIVISOR } else { 2 };
        let weight = (span_bytes / bytes.max(1)).max(1);
        self.typical_gap = self.typical_gap - self.typical_gap / weight + gap / weight;
    }

    /// Protects unread blocks up to `age` for `duration`, unless much older ones are protected already.
    fn await_unread(&mut self, age: u64, duration: u64) {
        if self.now >= self.awaited_until || age >= self.awaited_age / 4 * 3 {
            self.awaited_age = age;
            self.awaited_until = self.now + duration;
        }
    }
}
