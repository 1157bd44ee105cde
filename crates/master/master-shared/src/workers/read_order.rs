//! Orders the copies of a block for a reader. Every client reads from the first location that works, so this order is
//! how readers share the copies.

use std::sync::atomic::{AtomicUsize, Ordering};
use types::ContainerId;

/// Number of counters. Files that share one still rotate, only less evenly.
const COUNTERS: u64 = 1_024;

/// How suitable a copy is for a reader, best first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Rank {
    Local,
    Remote,
    /// The worker has only some pieces, and would fetch the others from the under store.
    Partial,
    Departing,
    /// The worker has missed heartbeats and may be dead.
    Silent,
}

/// Counts the lookups of files that have several copies.
pub struct Rotation(Vec<AtomicUsize>);

impl Default for Rotation {
    fn default() -> Rotation {
        Rotation((0..COUNTERS).map(|_| AtomicUsize::new(0)).collect())
    }
}

impl Rotation {
    pub fn next_turn(&self, container: ContainerId) -> usize {
        let index = usize::try_from(container.0 % COUNTERS).expect("a counter's index fits in usize");
        self.0[index].fetch_add(1, Ordering::Relaxed)
    }
}

/// Sorts `copies` by rank, and rotates the best whole ones by `turn`.
///
/// Partial copies are dropped beside a whole one. Otherwise they keep their order, so that readers fill the same one.
pub fn arrange<T>(copies: &mut Vec<(Rank, T)>, turn: impl FnOnce() -> usize) {
    copies.sort_by_key(|(rank, _)| *rank);
    let Some(best) = copies.first().map(|(rank, _)| *rank).filter(|rank| *rank < Rank::Partial) else { return };
    copies.retain(|(rank, _)| *rank != Rank::Partial);
    let count = copies.partition_point(|(rank, _)| *rank == best);
    if count > 1 {
        let turn = turn();
        // Each round starts one copy later, or a client that makes two lookups per read would use half of the copies.
        copies[..count].rotate_left(turn.wrapping_add(turn / count) % count);
    }
}

#[cfg(test)]
mod tests {
    use super::Rank::{Departing, Local, Partial, Remote};
    use super::*;

    fn order(ranks: &[Rank], turn: usize) -> Vec<usize> {
        let mut copies: Vec<(Rank, usize)> = ranks.iter().copied().zip(0..).collect();
        arrange(&mut copies, || turn);
        copies.into_iter().map(|(_, index)| index).collect()
    }

    #[test]
    fn readers_share_equal_copies_evenly() {
        for (start, lookups_per_read) in [(0, 1), (3, 1), (1, 2), (0, 4)] {
            let mut readers = [0; 4];
            (0..16).for_each(|read| readers[order(&[Remote; 4], start + read * lookups_per_read)[0]] += 1);
            assert_eq!(readers, [4; 4]);
        }
    }

    #[test]
    fn a_local_copy_comes_first_and_partial_copies_do_not_rotate() {
        for turn in 0..4 {
            assert_eq!(order(&[Departing, Partial, Remote, Local], turn), [3, 2, 0]);
            assert_eq!(order(&[Departing, Partial, Partial], turn), [1, 2, 0]);
        }
    }
}
