//! Merges neighbouring fetches of a block into one request, and keeps separate fetches from overlapping.
//!
//! Parallel readers often miss adjacent small ranges at nearly the same time. If a block already has a fetch, a new
//! small one waits briefly before it sends its request. Until then it can grow, or be absorbed by a neighbour.

use super::{AHEAD_PIECES, SharedFetch, State};
use crate::block_store::Origin;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long a fetch waits for neighbours. This is small compared with the latency of an under store.
const MERGE_DELAY: Duration = Duration::from_millis(1);
/// Maximum number of such waits for a fetch that keeps growing.
const MERGE_ROUNDS_MAX: usize = 5;

impl SharedFetch {
    /// Adds `pieces` of `origin` to this fetch, if they are adjacent to its range and its request has not been sent.
    pub fn try_extend(&self, pieces: &Range<u32>, detached_end_piece: u32, origin: &Origin) -> bool {
        let mut state = self.state.lock();
        self.origin == *origin && state.requested_at.is_none() && state.try_extend(pieces, detached_end_piece)
    }

    /// Waits for readers of adjacent pieces, for as long as the range keeps changing.
    pub(super) async fn wait_for_neighbours(&self) {
        for _ in 0..MERGE_ROUNDS_MAX {
            let before = self.state.lock().pending_pieces();
            sleep(MERGE_DELAY).await;
            if self.state.lock().pending_pieces() == before {
                return;
            }
        }
    }

    /// Absorbs the adjacent fetches among `others` that have not sent their request, and returns the final range to
    /// request. The range is empty if another fetch has absorbed this one.
    ///
    /// The readers of an absorbed fetch look up their piece again and find this fetch. The caller must hold the lock of
    /// the fetch table, because two concurrent calls could deadlock.
    pub(super) fn seal(&self, others: &[Arc<SharedFetch>]) -> Range<u32> {
        let mut state = self.state.lock();
        let now = Instant::now();
        if state.requested_at.replace(now).is_some() {
            return state.next_piece..state.next_piece;
        }
        let mut try_absorb = |other: &Arc<SharedFetch>| {
            if std::ptr::eq(self, Arc::as_ptr(other)) || self.origin != other.origin {
                return false;
            }
            let mut neighbour = other.state.lock();
            if neighbour.requested_at.is_some() || neighbour.reservation.is_some() {
                return false;
            }
            if !state.try_extend(&neighbour.pending_pieces(), neighbour.detached_end_piece) {
                return false;
            }
            neighbour.requested_at = Some(now);
            neighbour.end_piece = neighbour.next_piece;
            other.wake_readers.notify_waiters();
            true
        };
        // Each absorbed fetch can make another one adjacent.
        while others.iter().any(&mut try_absorb) {}
        state.pending_pieces()
    }

    /// Removes the overlap between this fetch and a new one over `pieces`, and returns the end of the new one.
    ///
    /// If this fetch has not reached the start of the new one, it now ends there. Otherwise it limits the new one.
    pub fn resolve_overlap(&self, pieces: Range<u32>) -> u32 {
        let mut state = self.state.lock();
        if state.next_piece <= pieces.start {
            state.end_piece = state.end_piece.min(pieces.start);
            return pieces.end;
        }
        // Buffered chunks may not be cached yet, so they still belong to this fetch.
        let first_piece = state.chunks.front().map_or(state.next_piece, |chunk| chunk.pieces.start);
        if first_piece > pieces.start { pieces.end.min(first_piece) } else { pieces.end }
    }
}

impl State {
    /// Adds `pieces` to the pending range if they touch it and the result has at most [`AHEAD_PIECES`].
    fn try_extend(&mut self, pieces: &Range<u32>, detached_end_piece: u32) -> bool {
        let merged = self.next_piece.min(pieces.start)..self.end_piece.max(pieces.end);
        let is_adjacent = pieces.start <= self.end_piece && pieces.end >= self.next_piece;
        if !is_adjacent || self.reservation.is_some() || merged.end - merged.start > AHEAD_PIECES {
            return false;
        }
        self.start_piece = merged.start;
        self.next_piece = merged.start;
        self.end_piece = merged.end;
        self.detached_end_piece = self.detached_end_piece.max(detached_end_piece);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::super::CacheMode;
    use super::*;
    use types::MountId;

    fn fetch(pieces: Range<u32>) -> Arc<SharedFetch> {
        let origin = Origin { mount: MountId(1), key: "a".to_owned(), fingerprint: None };
        Arc::new(SharedFetch::new(pieces, 0, origin, CacheMode::Fill, ufs::Priority::Prefetch))
    }

    #[test]
    fn a_fetch_absorbs_adjacent_fetches_that_have_not_sent_their_request() {
        let all = [fetch(8..12), fetch(0..4), fetch(4..8), fetch(20..24)];
        assert_eq!(all[2].seal(&all), 0..12, "the neighbours on both sides are absorbed");
        assert!(all[2].covers(0) && !all[1].covers(0), "the piece has moved to the absorbing fetch");
        assert!(all[0].seal(&all).is_empty() && all[1].seal(&all).is_empty(), "absorbed fetches request nothing");
        assert_eq!(all[3].seal(&all), 20..24);
        assert_eq!(fetch(12..16).seal(&all), 12..16, "the other requests have been sent");
    }
}
