//! One ranged read of an object, shared by all readers that need its pieces.
//!
//! Many readers often miss the same block at the same time, and they read at different speeds. The under store should
//! see one request, the first byte should not wait for the disk, and a slow reader should not hold much memory.
//!
//! A download task appends chunks to a buffer in memory and writes them to the cache in the background. Each reader
//! has a [`Subscription`] that records its position. A chunk leaves the buffer once it is cached, so a reader that
//! falls behind continues from the disk. A chunk that cannot be cached stays until every reader has passed it.
//!
//! The download stays a bounded distance ahead of its slowest reader, and is cancelled when the last reader leaves.
//! This bounds both memory and wasted traffic. The price is that a stalled reader also stalls the fetch, so a reader
//! that starts far ahead gets a request of its own.
//!
//! This file has the buffer. `subscription` is the readers' side and `download` the writer's side. `merge` joins and
//! separates neighbouring fetches, and `budget` paces the download and accounts for unread pieces.

mod budget;
mod download;
mod merge;
mod subscription;

pub use budget::AHEAD_PIECES;
pub use download::FetchPlan;
pub(super) use download::run;
pub use subscription::{Received, Subscription};

use super::window::Reservation;
use crate::block_store::Origin;
use crate::error::WorkerError;
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::ops::Range;
use tier::PIECE_BYTES;
use tokio::sync::Notify;
use tokio::time::Instant;
use ufs::{Priority, PriorityCell};

/// Maximum size of a chunk. The first chunk of a large object has one piece, to minimize the time to the first byte.
const CHUNK_PIECES_MAX: u32 = 4;
/// Maximum pieces that a fetch holds in memory for a reader that consumes nothing.
pub const UNREAD_PIECES_MAX: u32 = budget::UNCACHED_AHEAD_PIECES + CHUNK_PIECES_MAX;

pub struct SharedFetch {
    origin: Origin,
    /// A reader that waits for the fetch raises this, until all readers have left.
    pub(super) priority: PriorityCell,
    base_priority: Priority,
    state: Mutex<State>,
    /// Wakes the readers when a chunk arrives or is cached, or when the fetch ends.
    wake_readers: Notify,
    /// Wakes the download task when a reader moves or leaves, or when its limits change.
    wake_download: Notify,
}

/// Piece indexes are within the block.
///
/// Invariants:
/// - Pieces `[start_piece, next_piece)` have arrived, and pieces `[next_piece, end_piece)` are pending.
/// - Once the request has been sent, `end_piece` can only decrease.
/// - The chunks are in order and end at `next_piece`.
struct State {
    start_piece: u32,
    next_piece: u32,
    end_piece: u32,
    /// Pieces before this one are downloaded even without a subscriber, because a read of them is predicted.
    detached_end_piece: u32,
    /// Time at which the request was sent, or at which another fetch took over the range.
    requested_at: Option<Instant>,
    chunks: VecDeque<Chunk>,
    subscribers: Vec<Subscriber>,
    next_subscriber_id: u64,
    cache_mode: CacheMode,
    /// Set for a range of a prefetch window, which is neither merged with others nor paced by its reader.
    reservation: Option<Reservation>,
    /// Set when the fetch has ended.
    outcome: Option<Result<(), WorkerError>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum CacheMode {
    /// Arriving chunks are written to the cache.
    Fill,
    /// Arriving chunks exist only in memory. A fetch also switches to this mode if the cache is full or too slow.
    Bypass,
}

struct Chunk {
    pieces: Range<u32>,
    data: Bytes,
    is_cached: bool,
}

struct Subscriber {
    id: u64,
    piece: u32,
}

impl SharedFetch {
    pub fn new(
        pieces: Range<u32>,
        detached_end_piece: u32,
        origin: Origin,
        cache_mode: CacheMode,
        base_priority: Priority,
    ) -> SharedFetch {
        let state = State {
            start_piece: pieces.start,
            next_piece: pieces.start,
            end_piece: pieces.end,
            detached_end_piece,
            requested_at: None,
            chunks: VecDeque::new(),
            subscribers: Vec::new(),
            next_subscriber_id: 0,
            cache_mode,
            reservation: None,
            outcome: None,
        };
        SharedFetch {
            origin,
            priority: PriorityCell::new(base_priority),
            base_priority,
            state: Mutex::new(state),
            wake_readers: Notify::new(),
            wake_download: Notify::new(),
        }
    }

    /// Makes this fetch a range of a prefetch window.
    pub fn with_reservation(mut self, reservation: Reservation) -> SharedFetch {
        self.state.get_mut().reservation = Some(reservation);
        self
    }

    /// Returns whether the fetch is running and either holds the piece in memory or will download it.
    pub fn covers(&self, piece: u32) -> bool {
        let state = self.state.lock();
        state.outcome.is_none() && (state.chunk_with(piece).is_some() || state.pending_pieces().contains(&piece))
    }

    /// Waits until the fetch has ended.
    pub async fn finished(&self) {
        self.wait_for(&self.wake_readers, |state| state.outcome.is_some().then_some(())).await;
    }

    /// Runs `check` now and after each notification of `event`, until it returns a value. Cancel-safe.
    async fn wait_for<T>(&self, event: &Notify, mut check: impl FnMut(&mut State) -> Option<T>) -> T {
        loop {
            // Registering before the check ensures that no notification is lost.
            let notified = event.notified();
            tokio::pin!(notified);
            notified.as_mut().enable();
            let checked = check(&mut self.state.lock());
            match checked {
                Some(value) => return value,
                None => notified.await,
            }
        }
    }

    /// Appends a downloaded chunk to the buffer, and returns whether it should be cached.
    fn push_chunk(&self, first_piece: u32, data: Bytes) -> CacheMode {
        let bytes = u64::try_from(data.len()).expect("a chunk is at most a MiB");
        let end_piece = first_piece + u32::try_from(bytes.div_ceil(PIECE_BYTES)).expect("a chunk has few pieces");
        let mut state = self.state.lock();
        state.chunks.push_back(Chunk { pieces: first_piece..end_piece, data, is_cached: false });
        state.next_piece = end_piece;
        if first_piece < state.detached_end_piece && end_piece >= state.detached_end_piece {
            // The fetch may be cancelled from now on.
            self.wake_download.notify_waiters();
        }
        let cache_mode = state.cache_mode;
        drop(state);
        self.wake_readers.notify_waiters();
        cache_mode
    }

    /// Records that the chunk that starts at `first_piece` is in the cache, and so may leave the buffer.
    fn mark_cached(&self, first_piece: u32) {
        let mut state = self.state.lock();
        if let Some(chunk) = state.chunks.iter_mut().find(|chunk| chunk.pieces.start == first_piece) {
            chunk.is_cached = true;
        }
    }

    /// Stops caching for the rest of the fetch, and returns the previous mode.
    fn bypass_cache(&self) -> CacheMode {
        let previous = std::mem::replace(&mut self.state.lock().cache_mode, CacheMode::Bypass);
        self.wake_download.notify_waiters();
        previous
    }

    #[cfg(test)]
    pub fn subscriber_count(&self) -> usize {
        self.state.lock().subscribers.len()
    }
}

impl State {
    fn pending_pieces(&self) -> Range<u32> {
        self.next_piece..self.end_piece
    }

    fn chunk_with(&self, piece: u32) -> Option<&Chunk> {
        self.chunks.iter().find(|chunk| chunk.pieces.contains(&piece))
    }

    /// Returns the position of the slowest reader, if there is a reader.
    fn slowest_piece(&self) -> Option<u32> {
        self.subscribers.iter().map(|subscriber| subscriber.piece).min()
    }

    /// Releases chunks from the front of the buffer. A cached chunk that a reader still needs is released only while
    /// the buffer exceeds `retained_bytes`.
    fn trim(&mut self, retained_bytes: usize) {
        let slowest_piece = self.slowest_piece().unwrap_or(u32::MAX);
        let mut buffered_bytes: usize = self.chunks.iter().map(|chunk| chunk.data.len()).sum();
        while let Some(chunk) = self.chunks.front() {
            let is_consumed = chunk.pieces.end <= slowest_piece;
            let can_release = if chunk.is_cached {
                is_consumed || buffered_bytes > retained_bytes
            } else {
                is_consumed && self.cache_mode == CacheMode::Bypass
            };
            if !can_release {
                break;
            }
            buffered_bytes -= chunk.data.len();
            self.chunks.pop_front();
        }
    }
}
