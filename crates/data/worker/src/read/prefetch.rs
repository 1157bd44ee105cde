//! Connects block reads to the prefetchers, and to the budget that limits their waste.
//!
//! A sequential reader gets a [`Window`] of parallel requests. This module decides which reads get one and how far it
//! may reach. Positioned reads are reported to the pattern detector, which predicts the next ones.

use super::{BlockRead, Phase, Reads, piece_of};
use crate::block_store::{Lease, pieces_of};
use crate::error::WorkerError;
use crate::master_client::resolve::ResolvedFile;
use crate::under_store::fetch::{FileLayout, ISOLATED_PIECES, MISS_PIECES, RANGE_BYTES, Subscription, Window};
use std::ops::Range;
use std::sync::Arc;
use tier::PIECE_BYTES;
use types::BlockId;
use ufs::PrefetchKind;

/// Consecutive blocks read from one of several workers before it expects the next block too.
const RUN_BLOCKS: u32 = 2;
/// Bytes that consecutive ranged requests must cover before prefetch passes the end of a request.
const RUN_BYTES: u64 = 2 * RANGE_BYTES;
/// Bytes that may remain unread in the socket buffers of both ends when a client abandons a stream.
const SOCKET_BUFFER_BYTES: u64 = 2 * 1024 * 1024;

pub(super) struct PrefetchState {
    /// The window is opened at the first cache miss, or resumed from the previous read.
    pub(super) window: Option<Box<Window>>,
    /// The window was taken over from a read that ended where this one starts.
    is_resumed: bool,
    /// The read has yet to be reported to the pattern detector.
    is_unreported: bool,
    /// Minimum size of a fetch after a miss. The pattern detector lowers it for random reads.
    pub(super) min_fetch_pieces: u32,
}

impl Default for PrefetchState {
    fn default() -> PrefetchState {
        let min_fetch_pieces = if PrefetchKind::Widening.is_enabled() { MISS_PIECES } else { 1 };
        PrefetchState { window: None, is_resumed: false, is_unreported: false, min_fetch_pieces }
    }
}

impl Reads {
    /// Caches a byte range of a block for a client that reads the file densely. Returns false if the cache's rules
    /// exclude the block, or if the range could not be cached.
    pub async fn prefetch(&self, file: &ResolvedFile, block: BlockId, range: Range<u64>) -> Result<bool, WorkerError> {
        let block_range = file.range_of(block);
        let length = block_range.end - block_range.start;
        if range.is_empty() || range.end > length || range.end - range.start > RANGE_BYTES {
            return Err(WorkerError::Invalid(format!(
                "cannot prefetch bytes {range:?} of {block}; request 1 to {RANGE_BYTES} of its {length} bytes"
            )));
        }
        let is_allowed = file.complete && self.may_prefetch(file, block);
        Ok(is_allowed && self.fetcher.prefetch_dense(file, block, pieces_of(&range)).await)
    }

    /// Moves a parked window past a block that its reader gets by short-circuit read.
    pub async fn skip_block(&self, file: &ResolvedFile, block: BlockId) {
        let windows = self.fetcher.windows();
        let block_range = file.range_of(block);
        let Some(mut window) = windows.resume(file, block_range.start) else { return };
        window.advance(block_range.end);
        if window.is_active() {
            let limit = self.prefetch_limit(file, block);
            let is_load = false;
            window.fill(&self.fetcher, limit, is_load, |next| self.would_cache(file, next)).await;
        }
        self.history.record_finished_block(block);
        windows.park(window);
    }

    /// Returns the file offset up to which a sequential reader of `block` is expected at this worker.
    ///
    /// With several workers the next block usually belongs to another one. The reach beyond the block
    /// then doubles with each consecutive block that was read here.
    fn prefetch_limit(&self, file: &ResolvedFile, block: BlockId) -> u64 {
        if file.sole_worker {
            return file.length;
        }
        let doublings = self.history.run_before(block).checked_sub(RUN_BLOCKS);
        let reach = doublings.map_or(0, |count| RUN_BYTES.saturating_mul(2_u64.saturating_pow(count)));
        file.range_of(block).end.saturating_add(reach)
    }

    /// Returns whether the cache's rules allow a prefetch into `block`. A partly cached block has been admitted.
    pub fn may_prefetch(&self, file: &ResolvedFile, block: BlockId) -> bool {
        (file.cacheable && self.store.resident_bytes(block).is_some()) || self.would_cache(file, block)
    }

    /// Returns whether a client's hint may load `block`. An earlier read does not admit it, because the hint may have
    /// arrived after the read that it predicts.
    pub fn may_follow_hint(&self, file: &ResolvedFile, block: BlockId) -> bool {
        let is_partly_cached = self.store.resident_bytes(block).is_some();
        file.cacheable && (is_partly_cached || self.admission.lock().admits_first_use(file.length))
    }

    fn would_cache(&self, file: &ResolvedFile, block: BlockId) -> bool {
        file.cacheable && self.admission.lock().would_admit(block, file.length)
    }
}

impl BlockRead {
    /// Runs a load to its end. Pieces that the window has cached in the meantime are skipped instead of read back.
    /// A load that a user has requested also waits until its pieces are stored.
    pub async fn load(mut self) -> Result<(), WorkerError> {
        while self.next().await?.is_some() && !self.is_finished() {
            let Some(lease) = &self.lease else { continue };
            let cached_end = u64::from(lease.present_until(piece_of(self.next_offset), self.end_piece())) * PIECE_BYTES;
            self.next_offset = cached_end.clamp(self.next_offset, self.end_offset);
            self.advance_window();
        }
        if !self.spec.is_hinted && !self.spec.is_warming {
            // Until the block is ranked as loaded, only this lease keeps the load's other blocks from replacing it.
            let _lease = self.lease.clone();
            let reads = Arc::clone(&self.reads);
            let block = self.spec.block;
            let bytes = self.end_offset.saturating_sub(self.spec.offset);
            drop(self);
            reads.fetcher.wait_for_fetches(block).await;
            reads.store.record_load(block, bytes);
        }
        Ok(())
    }

    /// Charges a speculative load to the prefetch budget, or resumes the window of the read that this one continues.
    pub(super) fn init_prefetch(&mut self) {
        let reads = &self.reads;
        let spec = self.spec;
        if spec.is_hinted {
            reads.store.prefetch_budget().charge_load(spec.block, self.end_offset);
        } else if spec.is_warming {
            reads.store.prefetch_budget().charge_warming(spec.block, self.end_offset);
        }
        if !spec.is_load {
            self.prefetch.window = reads.fetcher.windows().resume(&self.file, self.file_offset(self.next_offset));
            self.prefetch.is_resumed = self.prefetch.window.is_some();
        }
        // The request may be the rest of a range whose start has been rounded to a piece already.
        if spec.offset == 0 && spec.block.index() > 0 {
            self.prefetch.min_fetch_pieces = ISOLATED_PIECES;
        }
        self.prefetch.is_unreported = !self.prefetch.window.as_ref().is_some_and(|window| window.is_active());
    }

    /// Reports a positioned read to the pattern detector, once, and prefetches the ranges that it predicts.
    ///
    /// This runs at the first miss, after the first chunk or at the end, so that it never delays a cached first chunk.
    pub(super) fn report_access_pattern(&mut self) {
        if !std::mem::take(&mut self.prefetch.is_unreported) {
            return;
        }
        let reads = &self.reads;
        let file = &self.file;
        let spec = &self.spec;
        if !spec.positioned || spec.no_cache || !file.cacheable || file.key.is_none() {
            return;
        }
        let layout = FileLayout { length: file.length, block_bytes: file.block_bytes };
        let range = self.file_offset(spec.offset)..self.file_offset(self.end_offset);
        // The inner blocks of one long range would look like a run.
        if range == self.block_range {
            return;
        }
        // Otherwise every repetition of a query would lengthen its runs, and fetch the bytes behind its cached columns.
        let may_prefetch = self.needs_store();
        let budget = reads.store.prefetch_budget();
        let grant =
            |wanted_bytes, earned_bytes| if may_prefetch { budget.grant(wanted_bytes, earned_bytes) } else { 0 };
        let prediction = reads.history.record_read(file.container, &range, layout, grant);
        self.prefetch.min_fetch_pieces = prediction.min_fetch_pieces;
        let is_cached = |range: &Range<u64>| {
            let is_in_block = self.block_range.start <= range.start && range.end <= self.block_range.end;
            is_in_block && self.lease.as_ref().is_some_and(|lease| lease.is_whole())
        };
        if prediction.ranges.iter().all(is_cached) || !reads.may_prefetch(file, spec.block) {
            return;
        }
        for range in prediction.ranges {
            reads.fetcher.prefetch_predicted(file, range);
        }
    }

    /// Returns whether the read misses the cache, or is the first to use a prefetched piece.
    fn needs_store(&self) -> bool {
        let pieces = pieces_of(&(self.spec.offset..self.end_offset));
        let is_cached = |lease: &Arc<Lease>| lease.present_until(pieces.start, pieces.end) >= pieces.end;
        !self.lease.as_ref().is_some_and(is_cached)
            || self.reads.store.prefetch_budget().has_unread(self.spec.block, &pieces)
    }

    /// Opens a window at a cache miss, unless the read is better served by a single request.
    pub(super) async fn open_window(&mut self) -> Result<(), WorkerError> {
        let reads = &self.reads;
        let file = &self.file;
        let spec = &self.spec;
        // Without a version, separate requests could return bytes of different objects.
        let Some(version) = &file.fingerprint else { return Ok(()) };
        let is_small = file.length <= RANGE_BYTES.min(file.block_bytes);
        let is_enabled = reads.fetcher.windows().is_enabled() && PrefetchKind::Window.is_enabled();
        if self.prefetch.window.is_some() || is_small || !is_enabled {
            return Ok(());
        }
        // The store's checksum of an object can only be verified if the object arrives in one response.
        let is_whole_object = spec.offset < PIECE_BYTES && self.end_offset == file.length;
        if is_whole_object && !reads.fetcher.splits_whole_read(file.mount, version).await? {
            return Ok(());
        }
        // These need no ramp-up: loads and positioned reads consume all that they request, and a
        // stream that returns from other workers has been sequential for a block already.
        let skips_ramp_up = spec.is_load || spec.positioned || (spec.offset == 0 && reads.history.follows(spec.block));
        let read_bytes = if skips_ramp_up { self.end_offset } else { self.next_offset } - spec.offset;
        let downloads = reads.fetcher.downloads(file.mount).await?;
        let position = self.file_offset(self.next_offset);
        let window = Window::new(reads.store.clone(), downloads, Arc::clone(file), position, read_bytes);
        self.prefetch.window = Some(Box::new(window));
        Ok(())
    }

    /// Returns the piece at which an on-demand fetch stops, because the window fetches the rest or the block ends.
    pub(super) fn demand_limit(&self) -> u32 {
        match &self.prefetch.window {
            Some(window) if window.is_active() || self.end_offset - self.next_offset > RANGE_BYTES => {
                let range_end = (self.next_offset + 1).next_multiple_of(RANGE_BYTES);
                piece_of(range_end - 1) + 1
            }
            // An excess is fetched from before the read, which helps only with the footer of a file.
            Some(_) | None if self.block_range.end == self.file.length => u32::MAX,
            Some(_) | None => piece_of(self.block_length() - 1) + 1,
        }
    }

    /// Keeps the window from requesting the pieces that an on-demand fetch covers.
    pub(super) fn exclude_from_window(&mut self, subscription: &Subscription) {
        if let Some(window) = &mut self.prefetch.window {
            let fetch_end = self.block_range.start + u64::from(subscription.end_piece()) * PIECE_BYTES;
            window.skip_to(fetch_end.min(self.block_range.end));
        }
    }

    /// Starts the window's requests that are due. Cancel-safe.
    pub(super) async fn fill_window(&mut self) {
        let may_cache = self.may_cache();
        let Some(window) = &mut self.prefetch.window else { return };
        let reads = &self.reads;
        let file = &self.file;
        let spec = self.spec;
        let request_end = self.block_range.start + self.end_offset;
        // Official clients request the first part of a range like a stream, so a short rest of a block proves nothing.
        let is_stream = !spec.positioned && request_end == self.block_range.end && spec.offset <= self.end_offset / 2;
        let is_long_run = window.spans_reads() && window.read_bytes() >= RUN_BYTES;
        let continues = !spec.is_load && (is_stream || is_long_run);
        if !continues && self.end_offset - spec.offset <= RANGE_BYTES {
            return;
        }
        // A stream from the start of a file usually reads all of it. Other reads get no head start, so that their waste
        // does not depend on a measured time, which a busy host inflates.
        if continues && is_stream && self.block_range.start + spec.offset < RANGE_BYTES {
            window.update_head_start();
        }
        let limit = if continues { reads.prefetch_limit(file, spec.block) } else { request_end };
        let admitted = if spec.is_load || self.lease.is_some() { Some(true) } else { self.admitted };
        let should_cache = |block| {
            may_cache && admitted.filter(|_| block == spec.block).unwrap_or_else(|| reads.would_cache(file, block))
        };
        Box::pin(window.fill(&reads.fetcher, limit, spec.is_load, should_cache)).await;
    }

    /// Records progress. Parks the window before the last bytes are sent, so that the next request finds it.
    pub(super) fn advance_window(&mut self) {
        let position = self.file_offset(self.next_offset);
        let is_sequential = !self.spec.positioned || self.prefetch.is_resumed;
        if position == self.block_range.end && !self.spec.is_load && is_sequential {
            self.reads.history.record_finished_block(self.spec.block);
        }
        if let Some(window) = &mut self.prefetch.window {
            window.advance(position);
        }
        if self.is_finished()
            && !self.spec.is_load
            && let Some(window) = self.prefetch.window.take()
        {
            self.reads.fetcher.windows().park(window);
        }
    }

    /// Credits the prefetch budget with the bytes that the client consumed. If the client left early, charges the
    /// budget for the pieces that were fetched but not consumed.
    pub(super) fn settle_prefetch_budget(&mut self) {
        let block = self.spec.block;
        let budget = self.reads.store.prefetch_budget();
        let consumed_end = self.consumed_end();
        if !self.spec.is_hinted && !self.spec.is_warming && self.has_returned_bytes() {
            budget.record_read(block, &(self.spec.offset..consumed_end));
        }
        if self.spec.is_load || self.is_finished() {
            return;
        }
        if let Some(subscription) = self.source.take_subscription() {
            let unread_pieces = piece_of(consumed_end + PIECE_BYTES - 1)..self.end_piece();
            subscription.abandon(budget, block, self.block_length(), unread_pieces);
        }
    }

    /// Estimates the offset within the block up to which the client has consumed the data.
    fn consumed_end(&self) -> u64 {
        let is_mid_send = matches!(self.phase, Phase::Sending) && !self.is_finished();
        let buffered_bytes = if is_mid_send { SOCKET_BUFFER_BYTES } else { 0 };
        self.next_offset.saturating_sub(buffered_bytes).max(self.spec.offset)
    }
}
