//! A reader's side of a shared fetch: subscribing, receiving bytes and reporting its position.

use super::{Chunk, SharedFetch, State, Subscriber};
use crate::block_store::Origin;
use crate::error::WorkerError;
use bytes::Bytes;
use std::sync::Arc;
use tier::PIECE_BYTES;
use tokio::time::Instant;
use ufs::Priority;

/// A reader joins a fetch that is at most this far (8 MiB) from its piece. Otherwise it starts its own fetch.
const JOIN_DISTANCE_PIECES: u32 = 128;

/// A reader's position in a fetch. Dropping it unsubscribes.
pub struct Subscription {
    pub(super) fetch: Arc<SharedFetch>,
    id: u64,
}

/// The result of [`Subscription::receive`].
pub enum Received {
    Bytes(Bytes),
    /// The fetch has released the piece or does not cover it. The reader should try the cache, then another fetch.
    Unavailable,
    Failed(WorkerError),
}

impl SharedFetch {
    /// Adds a reader whose position is `piece`.
    pub fn subscribe(self: &Arc<SharedFetch>, piece: u32) -> Subscription {
        let mut state = self.state.lock();
        let id = state.next_subscriber_id;
        state.next_subscriber_id += 1;
        state.subscribers.push(Subscriber { id, piece });
        self.wake_download.notify_waiters();
        Subscription { fetch: Arc::clone(self), id }
    }

    /// Adds a reader if the fetch reads from `origin` and either holds `piece` in memory or will download it soon.
    pub fn try_subscribe(self: &Arc<SharedFetch>, piece: u32, origin: &Origin) -> Option<Subscription> {
        let state = self.state.lock();
        let arrives_soon = state.pending_pieces().contains(&piece) && piece - state.next_piece <= JOIN_DISTANCE_PIECES;
        let is_buffered = state.chunk_with(piece).is_some();
        let can_serve = self.origin == *origin && state.outcome.is_none() && (arrives_soon || is_buffered);
        drop(state);
        can_serve.then(|| self.subscribe(piece))
    }
}

impl Subscription {
    /// Waits for up to `max_bytes` that start at `offset` within the block. Cancel-safe.
    pub async fn receive(&self, offset: u64, max_bytes: u64) -> Received {
        let piece = u32::try_from(offset / PIECE_BYTES).unwrap_or(u32::MAX);
        let try_receive = |state: &mut State| {
            self.set_position(state, piece);
            if let Some(chunk) = state.chunk_with(piece) {
                return Some(Received::Bytes(chunk.slice(offset, max_bytes)));
            }
            match &state.outcome {
                Some(Err(error)) if piece >= state.next_piece || error.is_store_corruption() => {
                    Some(Received::Failed(error.clone()))
                }
                None if state.pending_pieces().contains(&piece) => None,
                Some(_) | None => Some(Received::Unavailable),
            }
        };
        self.fetch.wait_for(&self.fetch.wake_readers, try_receive).await
    }

    /// Gives the fetch at least this priority, for a reader that is about to wait for it.
    pub fn promote(&self, priority: Priority) {
        self.fetch.priority.raise(priority);
    }

    /// Returns whether some pieces of the fetch have yet to arrive.
    pub fn is_downloading(&self) -> bool {
        let state = self.fetch.state.lock();
        state.outcome.is_none() && !state.pending_pieces().is_empty()
    }

    /// Reports the position of a reader that takes `piece` from the cache. Fails like [`Subscription::check_intact`].
    pub fn advance_to(&self, piece: u32) -> Result<(), WorkerError> {
        let mut state = self.fetch.state.lock();
        self.set_position(&mut state, piece);
        state.check_intact()
    }

    /// Fails if the object's checksum showed that the fetched data is corrupt.
    pub fn check_intact(&self) -> Result<(), WorkerError> {
        self.fetch.state.lock().check_intact()
    }

    /// Returns a second subscription to the same fetch, if the fetch can still deliver `piece`.
    pub fn share(&self, piece: u32) -> Option<Subscription> {
        self.fetch.covers(piece).then(|| self.fetch.subscribe(piece))
    }

    /// Returns the piece at which the fetch ends.
    pub fn end_piece(&self) -> u32 {
        self.fetch.state.lock().end_piece
    }

    /// Returns whether the fetch sent its request to the under store before `time`.
    pub fn was_requested_before(&self, time: Instant) -> bool {
        self.fetch.state.lock().requested_at.is_some_and(|requested_at| requested_at < time)
    }

    /// Keeps the fetch running without reading from it, and waits until it has ended.
    pub async fn skip_to_end(self) {
        self.set_position(&mut self.fetch.state.lock(), u32::MAX);
        self.fetch.finished().await;
    }

    /// Unsubscribes and returns the fetch, so that the caller can wait for its end.
    pub fn detach(self) -> Arc<SharedFetch> {
        Arc::clone(&self.fetch)
    }

    fn set_position(&self, state: &mut State, piece: u32) {
        if let Some(subscriber) = state.subscribers.iter_mut().find(|subscriber| subscriber.id == self.id)
            && subscriber.piece != piece
        {
            subscriber.piece = piece;
            self.fetch.wake_download.notify_waiters();
        }
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        let mut state = self.fetch.state.lock();
        state.subscribers.retain(|subscriber| subscriber.id != self.id);
        if state.subscribers.is_empty() {
            self.fetch.priority.lower(self.fetch.base_priority);
        }
        drop(state);
        self.fetch.wake_download.notify_waiters();
    }
}

impl State {
    fn check_intact(&self) -> Result<(), WorkerError> {
        match &self.outcome {
            Some(Err(error)) if error.is_store_corruption() => Err(error.clone()),
            Some(_) | None => Ok(()),
        }
    }
}

impl Chunk {
    /// Returns up to `max_bytes` that start at `offset` within the block.
    fn slice(&self, offset: u64, max_bytes: u64) -> Bytes {
        let start = offset - u64::from(self.pieces.start) * PIECE_BYTES;
        let start = usize::try_from(start).unwrap_or(usize::MAX).min(self.data.len());
        let length = usize::try_from(max_bytes).unwrap_or(usize::MAX).min(self.data.len() - start);
        self.data.slice(start..start + length)
    }
}
