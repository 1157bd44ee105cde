//! Predicts the next blocks of a file.
//!
//! A worker prefetches only blocks that it expects to serve. In a cluster of several workers, a
//! sequential reader therefore asks the owners of the next blocks to load them. So does the reader of
//! a long range, whose requests do not tell a worker that more blocks follow.

use crate::read::{Generation, plan};
use types::PersistenceState;
use ufs::PrefetchKind;

/// Bytes read sequentially before the first hint.
const START_BYTES: u64 = 8 << 20;
/// Furthest distance from the reader at which a hinted block may start.
const AHEAD_BYTES_MAX: u64 = 64 << 20;

/// The file offsets at which the current sequential run started and up to which blocks have been hinted.
#[derive(Default)]
pub(in crate::read) struct BlockRun {
    run_start: u64,
    hinted_to: u64,
}

impl BlockRun {
    pub(in crate::read) fn starting_at(position: u64) -> BlockRun {
        BlockRun { run_start: position, hinted_to: position }
    }

    /// Returns the file range that has newly entered the hint window. The window is as long as the run, up to a limit.
    fn advance(&mut self, position: u64) -> Option<(u64, u64)> {
        let run_bytes = position - self.run_start;
        let end = position + run_bytes.min(AHEAD_BYTES_MAX);
        if run_bytes < START_BYTES || !PrefetchKind::NextBlocks.is_enabled() {
            return None;
        }
        let start = self.hinted_to.max(position);
        self.hinted_to = end;
        Some((start, end))
    }
}

impl Generation {
    /// Asks workers to load the uncached blocks that the reader approaches. Returns at once.
    pub(in crate::read) fn hint_next_blocks(&mut self) {
        let (fs, file) = (&self.fs, &self.status);
        let Some((start, end)) = self.cursor.hints.advance(self.cursor.position) else { return };
        let next = plan::block_ranges(&file.blocks, start.min(file.length), end.min(file.length));
        let next = next.filter(|part| part.offset == 0).map(|part| &file.blocks[part.index]);
        let next = next.filter(|next| next.offset + next.length <= self.stream_end());
        let next = next.filter(|next| next.locations.iter().all(|at| fs.shared.workers.is_foreign(at.worker)));
        let cold: Vec<_> = next.map(|next| (next.block, next.length)).collect();
        let can_load = self.populates_cache() && file.persistence == PersistenceState::Persisted;
        if !cold.is_empty() && can_load && (fs.shared.workers.has_several() || self.ends_early()) {
            fs.send_hints(&file.path, cold);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_window_grows_with_the_run_and_covers_each_offset_once() {
        let mut hints = BlockRun::starting_at(100 << 20);
        let reached = [104, 108, 110, 300].map(|mib| hints.advance(mib << 20).map(|(from, to)| (from >> 20, to >> 20)));
        assert_eq!(reached, [None, Some((108, 116)), Some((116, 120)), Some((300, 364))]);
    }
}
