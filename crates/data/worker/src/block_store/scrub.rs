//! Verifies all blocks on disk in the background, to detect corruption before the data is needed.
//!
//! Scrubbing does not count as an access. Corruption is handled by the same code as in a read.

use super::block::{pieces_of, present_ranges};
use super::disk::FAILOVER_TIMEOUT;
use super::layout::BlockCopy;
use super::{BlockStore, Inner, RateLimit};
use crate::error::WorkerError;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tier::{PIECE_BYTES, Stage};
use tokio::time::{Instant, sleep_until};
use tracing::debug;
use types::{BlockId, DirIndex};

/// Minimum interval between the starts of two passes.
const PASS_INTERVAL: Duration = Duration::from_secs(24 * 60 * 60);
/// Number of pieces read in one step.
const STEP_PIECES: u32 = 4;

impl BlockStore {
    /// Scrubs all blocks repeatedly, for as long as it is polled. The first pass starts at a block chosen by `random`,
    /// because a worker that restarts before each pass completes would otherwise never reach its last blocks.
    /// Cancel-safe.
    pub async fn scrub(&self, rate: RateLimit, random: u64) {
        let mut last = self.inner.random_block(random);
        let mut next = Instant::now();
        loop {
            self.scrub_once(rate, last.take()).await;
            sleep_until(next).await;
            next = Instant::now() + PASS_INTERVAL;
        }
    }

    /// Scrubs all blocks after `last`.
    pub(super) async fn scrub_once(&self, rate: RateLimit, mut last: Option<BlockId>) {
        while let Some((block, location)) = self.inner.next_block(last) {
            last = Some(block);
            let Some((copy, dir)) = location else { continue };
            if let Err(error) = self.inner.scrub(copy, dir, rate).await {
                debug!(block = %copy.block, error = %error.sentence(), "cannot scrub the block");
            }
        }
    }
}

impl Inner {
    /// Picks a block by `random`. Costs one step per block.
    fn random_block(&self, random: u64) -> Option<BlockId> {
        let blocks = u64::try_from(self.state.lock().tiers.block_count()).expect("usize fits in u64");
        let mut position = 0;
        let mut chosen = None;
        self.for_each_block(|_, block, _| {
            if position == random % blocks.max(1) {
                chosen = Some(block);
            }
            position += 1;
        });
        chosen
    }

    /// Returns the block after `last`, and its location if it should be scrubbed. Memory tiers are skipped, because
    /// their contents do not last long enough to decay.
    fn next_block(&self, last: Option<BlockId>) -> Option<(BlockId, Option<(BlockCopy, DirIndex)>)> {
        let state = self.state.lock();
        let (block, info) = state.tiers.next_block(last)?;
        let is_volatile = state.tiers.directory(info.dir).is_none_or(|dir| dir.spec.medium.is_volatile());
        let is_on_disk = info.stage == Stage::Committed && info.resident_bytes > 0 && !is_volatile;
        let copy = BlockCopy { block, serial: state.blocks.get(block)?.serial };
        Some((block, is_on_disk.then_some((copy, info.dir))))
    }

    async fn scrub(self: &Arc<Inner>, copy: BlockCopy, dir: DirIndex, rate: RateLimit) -> Result<(), WorkerError> {
        let inner = Arc::clone(self);
        // Use a separate handle, so that the block does not count as open and can still be evicted.
        let Ok(block) = self.on_disk(dir, FAILOVER_TIMEOUT, move || inner.load(copy, dir, None)).await? else {
            // If the table is still in memory, have the sidecar rewritten. Otherwise the lease handles the damage as it
            // does for a reader.
            if let Some(lease) = self.lease(copy.block).await? {
                let mut state = self.state.lock();
                if state.is_current(lease.block.copy) {
                    state.mark_dirty(copy.block);
                }
            }
            return Ok(());
        };
        let (presence, checksums) = {
            let table = block.table.lock();
            (table.presence.clone(), table.checksums.clone())
        };
        let Some(file) = block.file.lock().clone() else { return Ok(()) };
        let mut limiter = rate.limiter();
        for range in present_ranges(&presence, STEP_PIECES) {
            let (pieces, bytes) = (pieces_of(&range), range.end - range.start);
            let mut buffer = self.budget.buffer(bytes).await;
            let (file, expected) = (Arc::clone(&file), checksums.covering(&range));
            let verify = move || {
                let data = buffer.bytes_mut();
                file.read_at(data, expected.range.start).is_ok() && expected.verify(data).is_ok()
            };
            if self.on_disk(dir, FAILOVER_TIMEOUT, verify).await? {
                self.state.lock().corrupt.remove(copy.block, pieces);
            } else {
                self.recheck(copy, range).await?;
            }
            self.metrics.scrubbed_bytes.inc_by(bytes);
            limiter.throttle(bytes).await;
        }
        Ok(())
    }

    /// Rereads a range that failed verification through the normal read path, which drops pieces that can be fetched
    /// again and records the others as corrupt.
    async fn recheck(self: &Arc<Inner>, copy: BlockCopy, range: Range<u64>) -> Result<(), WorkerError> {
        let Some(lease) = self.lease(copy.block).await? else { return Ok(()) };
        let mut offset = range.start;
        while offset < range.end {
            let end = (offset + PIECE_BYTES).min(range.end);
            match lease.read(offset..end).await {
                Ok(_) | Err(WorkerError::Damaged { .. }) => {}
                Err(error) => return Err(error),
            }
            offset = end;
        }
        Ok(())
    }
}
