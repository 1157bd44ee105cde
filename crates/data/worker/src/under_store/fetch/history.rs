//! Tracks the access pattern of each file.

use super::pattern::{FileLayout, Pattern, Prediction};
use crate::recent::Recent;
use crate::sharded::{SHARDS, Sharded};
use parking_lot::Mutex;
use std::ops::Range;
use std::sync::Arc;
use types::{BlockId, ContainerId};

/// Number of files to track. Each table holds at most twice as many.
const TRACKED_FILES: usize = 4096;

/// The recent reads of each file: patterns of positioned reads, and runs of blocks that were streamed.
pub struct AccessHistory {
    patterns: Sharded<Recent<ContainerId, Arc<Mutex<Pattern>>>>,
    block_runs: Sharded<Recent<ContainerId, BlockRun>>,
}

/// Consecutive blocks of a file that were read to their end on this worker.
#[derive(Clone, Copy)]
struct BlockRun {
    last_index: u64,
    count: u32,
}

impl Default for AccessHistory {
    fn default() -> AccessHistory {
        AccessHistory {
            patterns: Sharded::new(|| Recent::new(TRACKED_FILES / SHARDS)),
            block_runs: Sharded::new(|| Recent::new(TRACKED_FILES / SHARDS)),
        }
    }
}

impl AccessHistory {
    /// Records that a sequential reader has reached the end of a block.
    pub fn record_finished_block(&self, block: BlockId) {
        let count = self.run_before(block).saturating_add(1);
        self.block_runs
            .lock(block.container().0)
            .insert(block.container(), BlockRun { last_index: block.index(), count });
    }

    /// Returns how many consecutive blocks directly before `block` were read to their end on this worker.
    pub fn run_before(&self, block: BlockId) -> u32 {
        match self.block_runs.lock(block.container().0).get(&block.container()) {
            Some(run) if run.last_index + 1 == block.index() => run.count,
            Some(_) | None => 0,
        }
    }

    /// Returns whether the last block of the file that was read to its end here precedes `block`.
    pub fn follows(&self, block: BlockId) -> bool {
        self.block_runs
            .lock(block.container().0)
            .get(&block.container())
            .is_some_and(|run| run.last_index < block.index())
    }

    /// Records a positioned read of a file and predicts the next ones. See [`Pattern::record_read`].
    pub fn record_read(
        &self,
        container: ContainerId,
        read: &Range<u64>,
        file: FileLayout,
        grant: impl Fn(u64, u64) -> u64,
    ) -> Prediction {
        let pattern = {
            let mut patterns = self.patterns.lock(container.0);
            patterns.get(&container).unwrap_or_else(|| {
                let fresh = Arc::default();
                patterns.insert(container, Arc::clone(&fresh));
                fresh
            })
        };
        pattern.lock().record_read(read, file, grant)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use types::ContainerId;

    #[test]
    fn a_run_of_blocks_ends_at_a_gap() {
        let block = |index| ContainerId(1).block(index).expect("the index is valid");
        let history = AccessHistory::default();
        assert_eq!(history.run_before(block(0)), 0);
        history.record_finished_block(block(0));
        history.record_finished_block(block(1));
        assert_eq!(
            (history.run_before(block(2)), history.run_before(block(3)), history.run_before(block(1))),
            (2, 0, 0)
        );
        history.record_finished_block(block(3));
        assert_eq!(history.run_before(block(4)), 1);
    }
}
