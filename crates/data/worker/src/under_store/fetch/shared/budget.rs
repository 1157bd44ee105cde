//! Limits the memory and traffic that a fetch spends on pieces that may never be read.
//!
//! The download pauses when it is too far ahead of its slowest reader, and is cancelled when all readers have left.
//! Pieces that were fetched but not read are charged to the [`PrefetchBudget`], which shortens later readahead.

use super::{CHUNK_PIECES_MAX, CacheMode, FetchPlan, SharedFetch, State, Subscription};
use crate::block_store::PrefetchBudget;
use crate::budget::{BUFFER_BYTES, Budget};
use crate::under_store::fetch::pattern::EARNED_SHARE;
use std::ops::Range;
use tier::PIECE_BYTES;
use types::BlockId;

/// Maximum lead of a fetch over its slowest reader. These 8 MiB cover a round trip to a fast store.
pub const AHEAD_PIECES: u32 = 128;
/// Maximum lead of a fetch that bypasses the cache, and so holds every unread piece in memory.
pub(super) const UNCACHED_AHEAD_PIECES: u32 = 16;
/// Cached bytes that stay in memory for readers that are slightly behind.
const RETAINED_BYTES: usize = 1024 * 1024;
/// A fetch without readers runs to its end if at most this many pieces remain.
const FINISH_PIECES_MAX: u32 = 16;

impl SharedFetch {
    /// Waits until the slowest reader is close enough for the download to continue.
    pub(super) async fn wait_for_readers(&self, prefetch_budget: &PrefetchBudget, plan: &FetchPlan) {
        let may_continue = |state: &mut State| {
            let Some(slowest_piece) = state.slowest_piece() else { return Some(()) };
            let lead_pieces = state.next_piece.saturating_sub(slowest_piece);
            (lead_pieces < state.max_lead_pieces(slowest_piece, prefetch_budget, plan)).then_some(())
        };
        self.wait_for(&self.wake_download, may_continue).await;
    }

    /// Waits until the fetch has no readers and is not worth finishing.
    pub(super) async fn abandoned(&self) {
        self.wait_for(&self.wake_download, |state| state.is_abandoned().then_some(())).await;
    }

    /// Releases the chunks that need not stay in memory, and returns the pieces that remain to be downloaded.
    pub(super) fn release_memory(&self, memory: &Budget) -> Range<u32> {
        let mut state = self.state.lock();
        let is_memory_scarce = memory.chunk_bytes(BUFFER_BYTES) < BUFFER_BYTES;
        state.trim(if is_memory_scarce { 0 } else { RETAINED_BYTES });
        state.pending_pieces()
    }
}

impl State {
    fn max_lead_pieces(&self, slowest_piece: u32, prefetch_budget: &PrefetchBudget, plan: &FetchPlan) -> u32 {
        let is_window_range = self.reservation.is_some();
        // A reader that joined ahead of the download relies on the full lead to reach its piece.
        let is_shared = self.subscribers.len() > 1;
        match self.cache_mode {
            CacheMode::Fill if plan.is_load || is_window_range || is_shared => AHEAD_PIECES,
            CacheMode::Fill => granted_lead_pieces(prefetch_budget, slowest_piece.saturating_sub(self.start_piece)),
            // Memory for the whole range is reserved only if it was never meant to be cached.
            CacheMode::Bypass if is_window_range && plan.lease.is_none() => AHEAD_PIECES,
            CacheMode::Bypass => UNCACHED_AHEAD_PIECES,
        }
    }

    fn is_abandoned(&self) -> bool {
        let remaining_pieces = self.end_piece.saturating_sub(self.next_piece);
        let is_worth_finishing = match self.cache_mode {
            CacheMode::Fill => remaining_pieces <= FINISH_PIECES_MAX || self.next_piece < self.detached_end_piece,
            CacheMode::Bypass => remaining_pieces == 0,
        };
        self.subscribers.is_empty() && !is_worth_finishing
    }
}

/// Returns the lead that the budget grants a reader after `read_pieces`, which is at least one chunk. While much
/// prefetched data goes unread, a reader gets only the lead that it has earned by reading.
fn granted_lead_pieces(prefetch_budget: &PrefetchBudget, read_pieces: u32) -> u32 {
    let wanted_bytes = u64::from(AHEAD_PIECES) * PIECE_BYTES;
    let earned_bytes = u64::from(read_pieces) * PIECE_BYTES / EARNED_SHARE;
    let granted_pieces = prefetch_budget.grant(wanted_bytes, earned_bytes) / PIECE_BYTES;
    u32::try_from(granted_pieces).unwrap_or(AHEAD_PIECES).max(CHUNK_PIECES_MAX)
}

impl Subscription {
    /// Unsubscribes early. If this was the last reader, charges the fetch's share of `unread_pieces` to the budget.
    pub fn abandon(
        self,
        prefetch_budget: &PrefetchBudget,
        block: BlockId,
        block_bytes: u64,
        unread_pieces: Range<u32>,
    ) {
        let state = self.fetch.state.lock();
        if state.subscribers.len() > 1 {
            return;
        }
        // A running fetch refunds the pieces that it did not download when it ends. It needs this lock to end, so the
        // refund always follows the charge.
        let end_piece = if state.outcome.is_some() { state.next_piece } else { state.end_piece };
        let charged_pieces = unread_pieces.start.max(state.start_piece)..unread_pieces.end.min(end_piece);
        prefetch_budget.charge(block, block_bytes, charged_pieces);
    }
}
