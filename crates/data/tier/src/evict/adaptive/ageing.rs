//! Weighs idle times. A block's *age* is its idle time, multiplied by a factor that depends on its [`Pace`].
//!
//! Large blocks save fewer requests per byte than small ones. A frequently read block that pauses is probably dead.
//! Both kinds age faster, but only while the recent reads show that this helps.

use super::history::History;
use super::{Adaptive, Mode, Pool, Rank, Status};
use crate::access::AccessEvent;
use types::BlockId;

/// A miss of a block up to this size costs mostly the latency of its request.
const SMALL_BYTES: u64 = 512 << 10;
/// A block that ages faster does so this many times as fast.
const FAST_FACTOR: u64 = 4;
/// A read that is evidence extends a period of [`Evidence`] by this many times the block's size.
const EVIDENCE_PER_BYTE: u64 = 64;
/// Frequent blocks are spared this many times as long as small ones are favoured, because the evidence is rarer.
const SPARING_FACTOR: u64 = 4;
/// A gap is short if it is at most 1/N of the typical gap.
const SHORT_GAP_DIVISOR: u64 = 6;
/// A reused block is *frequent* after this many short gaps in a row.
const FREQUENT_GAPS: u16 = 3;
/// The history of evicted frequent blocks has 1/N of the entries of the main one.
const FREQUENT_HISTORY_DIVISOR: usize = 8;

pub(super) fn is_small(bytes: u64) -> bool {
    bytes <= SMALL_BYTES
}

fn is_frequent(rank: Rank) -> bool {
    rank.status == Status::Reused && rank.repeats >= FREQUENT_GAPS
}

/// The properties that decide how fast a block ages.
#[derive(Clone, Copy)]
pub(crate) struct Pace {
    is_small: bool,
    is_frequent: bool,
}

impl Pace {
    /// All paces, in the order of [`Pace::index`].
    pub const ALL: [Pace; 4] = [
        Pace { is_small: false, is_frequent: false },
        Pace { is_small: true, is_frequent: false },
        Pace { is_small: false, is_frequent: true },
        Pace { is_small: true, is_frequent: true },
    ];

    /// Returns the pace of a block of which `bytes` are cached.
    pub fn of(rank: Rank, bytes: u64) -> Pace {
        Pace { is_small: is_small(bytes), is_frequent: is_frequent(rank) }
    }

    pub fn index(self) -> usize {
        usize::from(self.is_small) + 2 * usize::from(self.is_frequent)
    }
}

/// The current weights of idle times.
#[derive(Clone, Copy)]
pub(crate) struct Ageing {
    now: u64,
    large_is_fast: bool,
    frequent_is_fast: bool,
}

impl Ageing {
    /// Returns the age of a block that was last read at `time`.
    pub fn age(self, pace: Pace, time: u64) -> u64 {
        self.now.saturating_sub(time).saturating_mul(self.factor(pace))
    }

    pub fn factor(self, pace: Pace) -> u64 {
        let is_fast = (self.large_is_fast && !pace.is_small) || (self.frequent_is_fast && pace.is_frequent);
        if is_fast { FAST_FACTOR } else { 1 }
    }
}

/// The observations that decide which blocks age faster.
pub(super) struct Evidence {
    /// Large blocks age faster until this time, because small ones have returned after an eviction.
    favoured_until: u64,
    /// Frequent blocks do not age faster until this time, because some were read again after a long pause.
    spared_until: u64,
    /// The blocks that were frequent when they were evicted.
    evicted_frequent: History,
}

impl Evidence {
    pub fn new(capacity_bytes: u64) -> Evidence {
        Evidence { favoured_until: 0, spared_until: 0, evicted_frequent: History::new(capacity_bytes) }
    }

    /// See [`Adaptive::record_eviction`].
    pub fn record_eviction(&mut self, block: BlockId, rank: Rank, now: u64, blocks: usize) {
        if is_frequent(rank) {
            self.evicted_frequent.insert(block, rank.time, now, blocks / FREQUENT_HISTORY_DIVISOR);
        }
    }

    /// See [`Adaptive::halve_times`].
    pub fn halve_times(&mut self) {
        self.favoured_until /= 2;
        self.spared_until /= 2;
        self.evicted_frequent.tick_bytes = self.evicted_frequent.tick_bytes.div_ceil(2);
    }
}

impl Adaptive {
    /// Returns the weights of idle times in `pool`.
    pub fn ageing(&self, pool: &Pool) -> Ageing {
        let is_below_cap = pool.bytes.small < pool.capacity_bytes / 3 * 2;
        // If no evicted block has returned lately, the blocks that would stay instead may be dead as well.
        let is_contended = self.mode != Mode::Open && self.now < self.returned_at + pool.capacity_bytes / 2;
        Ageing {
            now: self.now,
            large_is_fast: is_below_cap && self.now < self.evidence.favoured_until,
            frequent_is_fast: is_contended && self.now >= self.evidence.spared_until,
        }
    }

    /// Learns from a block that has returned after an eviction, `gap` after its last read.
    pub(super) fn record_return(&mut self, event: &AccessEvent, gap: u64, pool: &Pool) {
        if is_small(event.length) {
            self.evidence.favoured_until = self.extend(self.evidence.favoured_until, event.bytes, pool.capacity_bytes);
        }
        if self.evidence.evicted_frequent.gap(event.block, self.now).is_some() {
            self.evidence.evicted_frequent.forget(event.block);
            self.spare_frequent(event, gap, pool);
        }
    }

    /// Learns from a read after which a block counts as reused. Returns the block's new [`Rank::repeats`].
    pub(super) fn record_reuse(&mut self, event: &AccessEvent, rank: Rank, pool: &Pool) -> u16 {
        if rank.status != Status::Reused {
            return 0;
        }
        let gap = self.now - rank.time;
        if gap <= self.same_use_gap(event, pool) {
            return rank.repeats;
        }
        if gap <= self.typical_gap / SHORT_GAP_DIVISOR {
            return rank.repeats.saturating_add(1);
        }
        if is_frequent(rank) {
            self.spare_frequent(event, gap, pool);
        }
        0
    }

    /// Spares all frequent blocks, because one has been read after a long `gap`. The next such pause is covered too.
    fn spare_frequent(&mut self, event: &AccessEvent, gap: u64, pool: &Pool) {
        let ahead_max = (SPARING_FACTOR * pool.capacity_bytes).max(2 * gap);
        self.evidence.spared_until = self.extend(self.evidence.spared_until, SPARING_FACTOR * event.bytes, ahead_max);
    }

    /// Returns the new end of a period for which `bytes` are evidence. It is at most `ahead_max` from now.
    fn extend(&self, until: u64, bytes: u64, ahead_max: u64) -> u64 {
        (until.max(self.now) + EVIDENCE_PER_BYTE * bytes).min(self.now + ahead_max)
    }
}
