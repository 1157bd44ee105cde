//! Tracks corrupt pieces of unpersisted blocks, which only another worker can replace.
//!
//! They are reported to masters until the block is removed, persisted or found intact. After a restart only blocks in
//! `damaged/` are remembered; readers and the scrubber detect the others again.

use super::table::BlockTable;
use std::collections::BTreeSet;
use std::ops::{Bound, Range};
use types::BlockId;

/// Maximum number of tracked pieces. Further ones are counted and logged again each time they are detected.
const PIECES_MAX: usize = 100_000;
/// Maximum number of blocks reported to the masters.
const REPORTED_BLOCKS_MAX: usize = 10_000;

#[derive(Default)]
pub(super) struct CorruptPieces(BTreeSet<(BlockId, u32)>);

impl CorruptPieces {
    /// Adds a piece, and returns whether it was not tracked before.
    pub fn add(&mut self, block: BlockId, piece: u32) -> bool {
        if self.0.len() < PIECES_MAX { self.0.insert((block, piece)) } else { !self.0.contains(&(block, piece)) }
    }

    /// Adds blocks that the startup scan could not use, except those with another copy in `stored`.
    pub fn add_quarantined(&mut self, quarantined: Vec<BlockId>, stored: &BlockTable) {
        quarantined.into_iter().filter(|block| stored.get(*block).is_none()).for_each(|block| {
            self.add(block, 0);
        });
    }

    /// Removes pieces that are intact, or whose block is no longer needed here.
    pub fn remove(&mut self, block: BlockId, pieces: Range<u32>) {
        let tracked: Vec<_> = self.0.range((block, pieces.start)..(block, pieces.end)).copied().collect();
        tracked.iter().for_each(|piece| {
            self.0.remove(piece);
        });
    }

    /// Returns the block after `last`, with its corrupt pieces.
    pub fn next_after(&self, last: Option<BlockId>) -> Option<(BlockId, Vec<u32>)> {
        let from = last.map_or(Bound::Unbounded, |last| Bound::Excluded((last, u32::MAX)));
        let (block, _) = *self.0.range((from, Bound::Unbounded)).next()?;
        let pieces = self.0.range((block, 0)..=(block, u32::MAX)).map(|(_, piece)| *piece);
        Some((block, pieces.collect()))
    }

    /// Returns the newest blocks, each with its first corrupt piece.
    pub fn blocks(&self) -> Vec<(BlockId, u32)> {
        let mut blocks: Vec<(BlockId, u32)> = Vec::new();
        for (block, piece) in self.0.iter().rev() {
            // The iteration is in reverse, so this piece replaces a later one of the same block.
            blocks.pop_if(|(last, _)| last == block);
            if blocks.len() == REPORTED_BLOCKS_MAX {
                break;
            }
            blocks.push((*block, *piece));
        }
        blocks
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use types::ContainerId;

    #[test]
    fn pieces_are_new_once_and_blocks_report_their_first_piece() {
        let block = |index| ContainerId(1).block(index).expect("small");
        let mut corrupt = CorruptPieces::default();
        let is_new = [(0, 5), (0, 2), (1, 7), (0, 5)].map(|(index, piece)| corrupt.add(block(index), piece));
        assert_eq!(is_new, [true, true, true, false]);
        assert_eq!(corrupt.blocks(), [(block(1), 7), (block(0), 2)]);
        let walk = [None, Some(block(0)), Some(block(1))].map(|last| corrupt.next_after(last));
        assert_eq!(walk, [Some((block(0), vec![2, 5])), Some((block(1), vec![7])), None]);
        corrupt.remove(block(0), 0..5);
        corrupt.remove(block(1), 0..u32::MAX);
        assert_eq!(corrupt.blocks(), [(block(0), 5)]);
    }

    #[test]
    fn memory_is_bounded_when_a_whole_disk_is_corrupt() {
        let mut corrupt = CorruptPieces::default();
        for container in 0..2 * PIECES_MAX {
            let block = ContainerId(u64::try_from(container).expect("small")).block(0).expect("small");
            assert!(corrupt.add(block, 0));
        }
        assert_eq!((corrupt.0.len(), corrupt.blocks().len()), (PIECES_MAX, REPORTED_BLOCKS_MAX));
    }
}
