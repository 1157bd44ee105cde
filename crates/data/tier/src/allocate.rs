//! Allocators, which choose the directory of a tier for a new block.

mod greedy;
mod max_free;
mod round_robin;

use crate::directory::Directory;
use types::DirIndex;

/// Strategy for choosing among the directories of one tier that have enough free space.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Allocator {
    /// Chooses the directory with the most free bytes, so that directories fill evenly.
    #[default]
    MaxFree,
    /// Chooses the directory after the previous choice, which spreads writes across disks.
    RoundRobin,
    /// Chooses the first directory, so that directories fill one after another.
    Greedy,
}

impl Allocator {
    /// Chooses one of `candidates`, which must be sorted by index, in a single pass. Returns `None` only if there are
    /// no candidates. `last` is the previous choice, in any tier.
    pub(crate) fn choose(self, candidates: &[&Directory], last: DirIndex) -> Option<DirIndex> {
        let chosen = match self {
            Allocator::MaxFree => max_free::choose(candidates),
            Allocator::RoundRobin => round_robin::choose(candidates, last),
            Allocator::Greedy => greedy::choose(candidates),
        };
        chosen.map(|dir| dir.spec.index)
    }
}
