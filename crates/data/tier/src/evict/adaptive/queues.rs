//! The evictable blocks of one directory under the adaptive policy, and the order in which they leave.

use super::ageing::{Ageing, Pace};
use super::{Mode, Rank, Status};
use crate::dense_map::DenseMap;
use std::iter::Peekable;
use std::ops::Range;
use types::{BlockId, ContainerId};

/// The policy's current view of the cache, from which the order of victims follows.
#[derive(Clone, Copy)]
pub(crate) struct Rules {
    pub mode: Mode,
    pub ageing: Ageing,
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

/// One queue for each [`Status`] and [`Pace`], ordered by time.
#[derive(Default)]
pub(crate) struct Queues([[DenseMap<Queued, ()>; Pace::ALL.len()]; Status::ALL.len()]);

impl Queues {
    pub fn insert(&mut self, block: BlockId, rank: Rank, bytes: u64) {
        self.queue_of(rank, bytes).insert(Queued { time: rank.time, block }, ());
    }

    pub fn remove(&mut self, block: BlockId, rank: Rank, bytes: u64) {
        let removed = self.queue_of(rank, bytes).remove(&Queued { time: rank.time, block });
        assert!(removed.is_some(), "{block} keeps its rank and its size while it is queued");
    }

    fn queue_of(&mut self, rank: Rank, bytes: u64) -> &mut DenseMap<Queued, ()> {
        &mut self.0[rank.status as usize][Pace::of(rank, bytes).index()]
    }

    pub fn len(&self) -> usize {
        self.0.iter().flatten().map(DenseMap::len).sum()
    }

    /// Returns the greatest age of a block.
    pub fn oldest_age(&self, ageing: Ageing) -> Option<u64> {
        let queues = self.0.iter().flat_map(|queues| Pace::ALL.into_iter().zip(queues));
        queues.filter_map(|(pace, queue)| Some(ageing.age(pace, queue.keys().next()?.time))).max()
    }

    /// Returns all blocks, starting with those most worth keeping.
    pub fn hottest(&self) -> impl Iterator<Item = BlockId> {
        let statuses = [Status::Reused, Status::Unread, Status::New, Status::Passing, Status::Rejected];
        statuses.into_iter().flat_map(|status| self.newest_first(status, 0..u64::MAX))
    }

    /// Returns all blocks in eviction order. `bytes` returns the size of a block.
    pub fn victims(&self, rules: Rules, bytes: impl Fn(BlockId) -> u64) -> impl Iterator<Item = (Urgency, BlockId)> {
        let Rules { mode, ageing, window_start, awaited_since, kept_since, is_loading, is_repeating, .. } = rules;
        let mut excess_bytes = rules.excess_bytes;
        // Rejected blocks form a stack. If there is space for more of them, the lower ones stay until they are reused.
        let stack_end = if mode == Mode::Open { 0 } else { window_start };
        let mut rejected = self.newest_first(Status::Rejected, 0..stack_end);
        // A second pass needs the oldest blocks of the first one next, so the newest must yield to it.
        let is_second_pass = is_repeating && !is_loading && (excess_bytes > 0 || mode == Mode::Selective);
        let first_pass_end = if is_second_pass { window_start } else { 0 };
        let mut first_pass = self.newest_first(Status::New, 0..first_pass_end);
        let unread_since = if is_loading { awaited_since } else { kept_since };
        let cold = [
            (Status::New, first_pass_end..window_start),
            (Status::Rejected, stack_end..window_start),
            (Status::Unread, 0..unread_since),
            (Status::Passing, 0..awaited_since),
        ];
        let mut protected =
            self.oldest_first(cold.clone().map(|(status, times)| (status, times.end..u64::MAX)), ageing);
        let mut cold = self.oldest_first(cold, ageing);
        let mut reused = self.oldest_first([(Status::Reused, 0..u64::MAX)], ageing);
        std::iter::from_fn(move || {
            if let Some(block) = rejected.next() {
                return Some((Urgency::Rejected, block));
            }
            if let Some(block) = first_pass.next() {
                excess_bytes = excess_bytes.saturating_sub(bytes(block));
                return Some((Urgency::NeverReused, block));
            }
            let must_yield = |time| excess_bytes > 0 || mode == Mode::Selective || (is_loading && time < awaited_since);
            let (urgency, block) = match (cold.peek(), reused.peek()) {
                (Some(next), _) if must_yield(next.queued.time) => (Urgency::NeverReused, cold.next()?),
                (None, _) if excess_bytes > 0 && protected.peek().is_some() => (Urgency::Excess, protected.next()?),
                (Some(next), other) if other.is_none_or(|other| next.priority > other.priority) => {
                    (Urgency::LeastRecent, cold.next()?)
                }
                (_, Some(_)) => return Some((Urgency::LeastRecent, reused.next()?)),
                (_, None) => (Urgency::LastResort, protected.next()?),
            };
            excess_bytes = excess_bytes.saturating_sub(bytes(block));
            Some((urgency, block))
        })
    }

    /// Returns the blocks with these statuses and times, by their age.
    fn oldest_first<const N: usize>(
        &self,
        parts: [(Status, Range<u64>); N],
        ageing: Ageing,
    ) -> Merged<impl Iterator<Item = Offer>> {
        let queues = parts.into_iter().flat_map(|(status, times)| self.ranges(status, times));
        Merged::new(
            queues.map(|(pace, queue)| {
                queue.map(move |queued| Offer { priority: ageing.age(pace, queued.time), queued })
            }),
        )
    }

    fn newest_first(&self, status: Status, times: Range<u64>) -> Merged<impl Iterator<Item = Offer>> {
        let queues = self.ranges(status, times);
        Merged::new(queues.map(|(_, queue)| queue.rev().map(|queued| Offer { priority: queued.time, queued })))
    }

    /// Returns the blocks with this status and these times, for each pace that has any blocks.
    fn ranges(
        &self,
        status: Status,
        times: Range<u64>,
    ) -> impl Iterator<Item = (Pace, impl DoubleEndedIterator<Item = Queued>)> {
        let block = ContainerId(0).block(0).expect("0 is a valid index");
        let keys = Queued { time: times.start, block }..Queued { time: times.end, block };
        let queues = Pace::ALL.into_iter().zip(&self.0[status as usize]);
        let queues = queues.filter(move |(_, queue)| !queue.is_empty() && !times.is_empty());
        queues.map(move |(pace, queue)| (pace, queue.range(keys.clone()).map(|(queued, ())| *queued)))
    }
}

/// A block of a queue that is being merged with others.
#[derive(Clone, Copy)]
struct Offer {
    priority: u64,
    queued: Queued,
}

/// Several queues read as one, the highest priority first.
struct Merged<I: Iterator>(Vec<Peekable<I>>);

impl<I: Iterator<Item = Offer>> Merged<I> {
    fn new(queues: impl Iterator<Item = I>) -> Self {
        Merged(queues.map(Iterator::peekable).collect())
    }

    fn peek(&mut self) -> Option<Offer> {
        self.0.iter_mut().filter_map(|queue| queue.peek().copied()).max_by_key(|offer| offer.priority)
    }
}

impl<I: Iterator<Item = Offer>> Iterator for Merged<I> {
    type Item = BlockId;

    fn next(&mut self) -> Option<BlockId> {
        let next = self.peek()?.queued;
        self.0.iter_mut().find_map(|queue| queue.next_if(|offer| offer.queued == next)).map(|offer| offer.queued.block)
    }
}
