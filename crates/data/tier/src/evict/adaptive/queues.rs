//! The evictable blocks of one directory under the adaptive policy, and the order in which they leave.

use super::{Mode, Rank, Status};
use crate::dense_map::DenseMap;
use std::iter::Peekable;
use std::ops::Range;
use types::{BlockId, ContainerId};

/// The policy's current view of the cache, from which the order of victims follows.
#[derive(Clone, Copy)]
pub(crate) struct Rules {
    pub mode: Mode,
    /// Blocks that were read at this time or later may be needed by a reader that follows.
    pub window_start: u64,
    /// Unread blocks that arrived at this time or later are expected to be read.
    pub awaited_since: u64,
    /// Unread blocks that arrived at this time or later are protected like awaited ones, except from a load.
    pub kept_since: u64,
    /// The bytes by which never-reused blocks exceed their share.
    pub excess_bytes: u64,
    /// Whether a load or a warming job is running.
    pub is_loading: bool,
    /// Whether all recent misses were blocks that returned, as in the second pass over a data set.
    pub is_repeating: bool,
}

/// The reason why a block is the next victim. Victims of different directories and namespaces leave in this order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Urgency {
    Rejected,
    /// It was never reused, and such blocks must yield.
    NeverReused,
    /// It is awaited or in the window, but such blocks take too much space.
    Excess,
    LeastRecent,
    /// It is awaited or in the window, and no other block is left.
    LastResort,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Queued {
    time: u64,
    block: BlockId,
}

/// One queue for each [`Status`], ordered by time.
#[derive(Default)]
pub(crate) struct Queues([DenseMap<Queued, ()>; Status::ALL.len()]);

impl Queues {
    pub fn insert(&mut self, block: BlockId, rank: Rank) {
        self.0[rank.status as usize].insert(Queued { time: rank.time, block }, ());
    }

    pub fn remove(&mut self, block: BlockId, rank: Rank) {
        let removed = self.0[rank.status as usize].remove(&Queued { time: rank.time, block });
        assert!(removed.is_some(), "{block} keeps its rank while it is queued");
    }

    pub fn len(&self) -> usize {
        self.0.iter().map(DenseMap::len).sum()
    }

    pub fn oldest_time(&self) -> Option<u64> {
        self.0.iter().filter_map(|queue| queue.keys().next()).map(|queued| queued.time).min()
    }

    /// Returns all blocks, starting with those most worth keeping.
    pub fn hottest(&self) -> impl Iterator<Item = BlockId> {
        let statuses = [Status::Reused, Status::Unread, Status::New, Status::Passing, Status::Rejected];
        statuses.into_iter().flat_map(|status| self.0[status as usize].iter().rev()).map(|(queued, ())| queued.block)
    }

    /// Returns all blocks in eviction order. `bytes` returns the size of a block.
    pub fn victims(&self, rules: Rules, bytes: impl Fn(BlockId) -> u64) -> impl Iterator<Item = (Urgency, BlockId)> {
        let Rules { mode, window_start, awaited_since, kept_since, mut excess_bytes, is_loading, is_repeating } = rules;
        // Rejected blocks form a stack. If there is space for more of them, the lower ones stay until they are reused.
        let stack_end = if mode == Mode::Open { 0 } else { window_start };
        let mut rejected = self.range(Status::Rejected, 0..stack_end).rev();
        // A second pass needs the oldest blocks of the first one next, so the newest must yield to it.
        let is_second_pass = is_repeating && !is_loading && (excess_bytes > 0 || mode == Mode::Selective);
        let first_pass_end = if is_second_pass { window_start } else { 0 };
        let mut first_pass = self.range(Status::New, 0..first_pass_end).rev();
        let unread_since = if is_loading { awaited_since } else { kept_since };
        let mut cold = Merged::new([
            self.range(Status::New, first_pass_end..window_start),
            self.range(Status::Rejected, stack_end..window_start),
            self.range(Status::Unread, 0..unread_since),
            self.range(Status::Passing, 0..awaited_since),
        ]);
        let mut protected = Merged::new([
            self.range(Status::New, window_start..u64::MAX),
            self.range(Status::Rejected, window_start..u64::MAX),
            self.range(Status::Unread, unread_since..u64::MAX),
            self.range(Status::Passing, awaited_since..u64::MAX),
        ]);
        let mut reused = Merged::new([self.range(Status::Reused, 0..u64::MAX)]);
        std::iter::from_fn(move || {
            if let Some(queued) = rejected.next() {
                return Some((Urgency::Rejected, queued.block));
            }
            if let Some(queued) = first_pass.next() {
                excess_bytes = excess_bytes.saturating_sub(bytes(queued.block));
                return Some((Urgency::NeverReused, queued.block));
            }
            let must_yield = |time| excess_bytes > 0 || mode == Mode::Selective || (is_loading && time < awaited_since);
            let (urgency, block) = match (cold.next_time(), reused.next_time()) {
                (Some(time), _) if must_yield(time) => (Urgency::NeverReused, cold.pop()?),
                (None, _) if excess_bytes > 0 && protected.next_time().is_some() => (Urgency::Excess, protected.pop()?),
                (Some(time), other) if other.is_none_or(|other| time < other) => (Urgency::LeastRecent, cold.pop()?),
                (_, Some(_)) => return Some((Urgency::LeastRecent, reused.pop()?)),
                (_, None) => (Urgency::LastResort, protected.pop()?),
            };
            excess_bytes = excess_bytes.saturating_sub(bytes(block));
            Some((urgency, block))
        })
    }

    fn range(&self, status: Status, times: Range<u64>) -> impl DoubleEndedIterator<Item = Queued> {
        let block = ContainerId(0).block(0).expect("0 is a valid index");
        let keys = Queued { time: times.start, block }..Queued { time: times.end, block };
        self.0[status as usize].range(keys).map(|(queued, ())| *queued)
    }
}

/// Several queues read as one, the oldest block first.
struct Merged<I: Iterator, const N: usize>([Peekable<I>; N]);

impl<I: Iterator<Item = Queued>, const N: usize> Merged<I, N> {
    fn new(queues: [I; N]) -> Self {
        Merged(queues.map(Iterator::peekable))
    }

    fn next_time(&mut self) -> Option<u64> {
        self.0.iter_mut().filter_map(|queue| queue.peek().map(|queued| queued.time)).min()
    }

    fn pop(&mut self) -> Option<BlockId> {
        let time = self.next_time()?;
        self.0.iter_mut().find_map(|queue| queue.next_if(|queued| queued.time == time)).map(|queued| queued.block)
    }
}
