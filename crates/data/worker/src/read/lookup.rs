//! Finds a piece in the cache and reads it, or subscribes to a fetch if the piece is missing.

use super::{BlockRead, Chunk, Source, piece_of};
use crate::block_store::{Lease, Origin, ReadOutcome};
use crate::error::WorkerError;
use crate::under_store::fetch::{Attached, FetchRequest, Subscription};
use std::sync::Arc;
use tier::PIECE_BYTES;
use tokio::time::Instant;

impl BlockRead {
    /// Returns the cached block if it has `piece`. Otherwise handles the miss and returns `None`.
    pub(super) async fn look_up(&mut self, piece: u32) -> Result<Option<Arc<Lease>>, WorkerError> {
        if self.lease.is_none() && !self.disk.is_bypassed() {
            let store = &self.reads.store;
            let mut lease = store.lease_to_read(self.spec.block).await?;
            // An assembly is about to provide this block, so a short wait saves a fetch.
            if !lease.as_ref().is_some_and(|lease| lease.is_whole())
                && let Some(assembly) = store.assembly_of(self.spec.block).map(Box::pin)
            {
                assembly.await;
                lease = store.lease(self.spec.block).await?;
            }
            self.lease = lease.filter(|lease| self.matches_version(lease)).map(Arc::new);
            // An append may have taken the block over under a new id.
            if self.lease.is_none() && matches!(self.source, Source::Cache) && self.follow_appends()? {
                return Ok(None);
            }
        }
        if let Some(lease) = self.lease.clone().filter(|lease| lease.has(piece)) {
            if let Source::CatchingUp(subscription) = &self.source {
                // A fetch stays close to its readers, so it must learn how far this one has come.
                subscription.advance_to(piece)?;
            }
            return Ok(Some(lease));
        }
        // Boxing keeps the future of a miss out of the future of every hit.
        Box::pin(self.handle_miss(piece)).await?;
        Ok(None)
    }

    /// Reads the next chunk from the cached block. Returns `None` if its first piece has disappeared.
    pub(super) async fn read_cached(&mut self, lease: &Lease) -> Result<Option<Chunk>, WorkerError> {
        let first_piece = piece_of(self.next_offset);
        let max_bytes = self.reads.store.budget().chunk_bytes(self.allowance.chunk_bytes);
        let max_pieces = u32::try_from(max_bytes / PIECE_BYTES).unwrap_or(1).max(1);
        let end_piece = lease.present_until(first_piece, first_piece + max_pieces);
        let start = self.next_offset;
        let end = (u64::from(end_piece) * PIECE_BYTES).min(self.end_offset).min(lease.length());
        if end <= start {
            return Ok(None);
        }
        // The caller can verify only whole pieces, and the range may end in the middle of one.
        let aligned_end = if end == lease.length() { end } else { end / PIECE_BYTES * PIECE_BYTES };
        let read = if self.spec.unchecked && start.is_multiple_of(PIECE_BYTES) && aligned_end > start {
            lease.read_unchecked(start..aligned_end).await?.map(|(data, crcs)| Chunk { data, crcs })
        } else {
            match lease.read(start..end).await? {
                ReadOutcome::Bytes(bytes) => Ok(bytes.into()),
                ReadOutcome::Missing { piece } => Err(piece),
            }
        };
        match read {
            Ok(chunk) => {
                self.count_chunk(chunk.data.len(), self.outcome_of_cached_bytes());
                Ok(Some(chunk))
            }
            Err(piece) => {
                tracing::debug!(block = %self.spec.block, piece, "piece was evicted or corrupt; trying another source");
                Ok(None)
            }
        }
    }

    /// Subscribes to a fetch that delivers `piece`, and starts one if necessary.
    async fn handle_miss(&mut self, piece: u32) -> Result<(), WorkerError> {
        self.check_previous_fetch()?;
        if self.follow_appends()? {
            return Ok(());
        }
        self.report_access_pattern();
        self.missed_at.get_or_insert_with(Instant::now);
        let Some(origin) = self.file.origin() else { return self.refresh_unpersisted_file().await };
        let should_cache = self.may_cache() && self.is_admitted();
        if should_cache && !self.has_matching_lease() {
            self.lease = self.lease_for_filling(&origin).await?;
        }
        // The store's checksum covers the whole object, so another range's fetch may prove these bytes corrupt.
        if let Some(flag) = self.reads.fetcher.checks().watch(&self.file, self.spec.block, piece)
            && !self.used_copies.iter().any(|used| used.is_same(&flag))
        {
            self.used_copies.push(flag);
        }
        self.open_window().await?;
        // The window comes first, because the fetcher does not know those of its fetches that bypass the cache.
        if let Some(subscription) = self.prefetch.window.as_ref().and_then(|window| window.subscribe(piece)) {
            return self.switch_to_fetch(subscription);
        }
        let limit = self.demand_limit();
        let demand_end = self.end_piece().min(limit);
        let readahead_end = demand_end.max(piece + self.prefetch.min_fetch_pieces).min(limit);
        let request = FetchRequest {
            block: self.spec.block,
            origin,
            block_range: self.block_range.clone(),
            first_piece: piece,
            demand_end,
            // Readahead is useless unless its result is cached.
            readahead_end: if should_cache { readahead_end } else { demand_end },
            lease: self.lease.clone().filter(|_| should_cache),
            is_load: self.spec.is_load,
            // Only a cached block can remember which bytes were attributed. Other fetches are as long as their read.
            requester: self.requester().filter(|_| should_cache && self.lease.is_some()),
        };
        match self.reads.fetcher.attach(request)? {
            Attached::Subscribed(subscription) => {
                self.exclude_from_window(&subscription);
                self.switch_to_fetch(subscription)
            }
            Attached::Cached => {
                self.missed_at = None;
                Ok(())
            }
        }
    }

    fn switch_to_fetch(&mut self, subscription: Subscription) -> Result<(), WorkerError> {
        // The previous fetch may have failed since the miss was detected.
        self.check_previous_fetch()?;
        self.source = Source::Fetch(subscription);
        Ok(())
    }

    /// Fails if the read has taken pieces from the cache for a fetch that turned out to be corrupt.
    fn check_previous_fetch(&self) -> Result<(), WorkerError> {
        match &self.source {
            Source::CatchingUp(subscription) => subscription.check_intact(),
            Source::Cache | Source::Fetch(_) => Ok(()),
        }
    }

    /// Leases the block so that a fetch can fill it. Returns `None` if the cache is full.
    async fn lease_for_filling(&self, origin: &Origin) -> Result<Option<Arc<Lease>>, WorkerError> {
        let block = self.spec.block;
        match self.reads.store.lease_to_fill(block, self.block_length(), origin).await {
            Ok(lease) => Ok(Some(Arc::new(lease))),
            Err(WorkerError::Full(why)) => {
                tracing::debug!(%block, %why, "read bypasses the cache");
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    /// Returns whether the file, the request and the disk all allow fetched pieces to be cached.
    pub(super) fn may_cache(&self) -> bool {
        self.file.cacheable && !self.spec.no_cache && !self.disk.is_bypassed()
    }

    /// Returns whether the admission policy accepts the block. Loads and partly cached blocks are always accepted.
    fn is_admitted(&mut self) -> bool {
        if self.has_matching_lease() || self.spec.is_load {
            return true;
        }
        let reads = &self.reads;
        let admit = || reads.admission.lock().admit(self.spec.block, self.file.length, reads.store.block_count());
        *self.admitted.get_or_insert_with(admit)
    }

    fn has_matching_lease(&self) -> bool {
        self.lease.as_ref().is_some_and(|lease| self.matches_version(lease))
    }

    /// Returns whether a cached copy has the version and length that this read expects.
    fn matches_version(&self, lease: &Lease) -> bool {
        let may_be_longer = self.file.key.is_none();
        let length = self.block_length();
        (lease.length() == length || (may_be_longer && lease.length() > length)) && self.file.owns(lease)
    }
}
