//! Counts a read in the metrics, in its namespace's statistics and in the cache advisor.

use super::{BlockRead, Source};
use crate::block_store::Unread;
use crate::hot::SentChunk;
use crate::metrics::Metrics;
use crate::metrics::namespaces::{Backing, NamespaceStats};
use std::sync::Arc;
use tier::AccessKind;
use tokio::time::Instant;
use types::{MountId, RateKind};

/// Whether a reader found data in the cache, or had it fetched. Hit ratios count more strictly: the first read of data
/// that was prefetched or loaded is no hit there.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum CacheOutcome {
    Hit,
    Miss,
}

pub(super) struct ReadStats {
    namespace: Arc<NamespaceStats>,
    opened_at: Instant,
    /// When the read last returned a chunk that counted as demand.
    last_demand_at: Option<Instant>,
    /// The returned bytes that the under store had to send, whether on demand or in advance.
    missed_bytes: u64,
    /// The read as a whole is a hit until one of its chunks is a miss.
    outcome: CacheOutcome,
    /// Whether most bytes of the latest chunk were hits.
    pub(super) is_last_chunk_hit: bool,
    /// The start of the wait for the next chunk, if the read counts as activity.
    pub(super) waiting_since: Option<Instant>,
}

impl ReadStats {
    /// Counts a new read as active. Dropping the [`BlockRead`] ends it.
    pub(super) fn start(metrics: &Metrics, mount: MountId, opened_at: Instant) -> ReadStats {
        metrics.active_reads.inc();
        metrics.read_streams.inc();
        ReadStats {
            namespace: metrics.spaces.stats_of_mount(mount),
            opened_at,
            last_demand_at: None,
            missed_bytes: 0,
            outcome: CacheOutcome::Hit,
            is_last_chunk_hit: false,
            waiting_since: None,
        }
    }

    /// Returns whether any chunk so far has come from a fetch that the read started or joined.
    pub(super) fn has_waited(&self) -> bool {
        self.outcome == CacheOutcome::Miss
    }
}

impl BlockRead {
    /// Classifies the cached bytes at the cursor. They are a miss if they were fetched or prefetched for this reader.
    pub(super) fn outcome_of_cached_bytes(&self) -> CacheOutcome {
        let is_own_fetch = matches!(self.source, Source::CatchingUp(_))
            || self.prefetch.window.as_ref().is_some_and(|window| window.covers_position());
        if is_own_fetch { CacheOutcome::Miss } else { CacheOutcome::Hit }
    }

    /// Counts a chunk that is about to be returned. Loads are not counted, because no client reads their bytes.
    pub(super) fn count_chunk(&mut self, bytes: usize, outcome: CacheOutcome) {
        if self.spec.is_load {
            return;
        }
        let bytes = u64::try_from(bytes).expect("a chunk is at most a MiB");
        let is_hit = outcome == CacheOutcome::Hit;
        let metrics = &self.reads.metrics;
        metrics.read_bytes.inc_by(bytes);
        let counter = if is_hit { &metrics.read_cached_bytes } else { &metrics.read_store_bytes };
        counter.inc_by(bytes);
        if self.is_for_client() {
            let missed = self.lease.as_ref().and_then(|lease| self.reads.store.count_read(lease.id(), bytes));
            let missed = missed.unwrap_or(Unread { bytes: if is_hit { 0 } else { bytes }, attributed_bytes: 0 });
            let missed_bytes = missed.bytes;
            self.stats.missed_bytes += missed_bytes;
            self.stats.namespace.count_bytes(bytes, missed_bytes, self.backing());
            if is_hit && missed_bytes > 0 {
                metrics.read_prefetched_bytes.inc_by(missed_bytes);
            }
            self.stats.is_last_chunk_hit = missed_bytes <= bytes / 2;
            if let Some(since) = self.stats.waiting_since.take() {
                self.record_chunk(bytes, missed, outcome, since.elapsed());
            }
        }
        if !self.has_returned_bytes() {
            let latency = if is_hit { &metrics.read_hit_seconds } else { &metrics.read_miss_seconds };
            latency.record(self.stats.opened_at.elapsed());
        }
        // Cold reads count as misses throughout, but no longer wait for the store once the block is whole.
        if is_hit || self.lease.as_ref().is_some_and(|lease| lease.is_whole()) {
            self.record_demand(bytes);
        }
        if !is_hit {
            self.stats.outcome = CacheOutcome::Miss;
        }
    }

    /// Counts a cached chunk towards the detection of hot blocks, if another worker could hold a copy.
    fn record_demand(&mut self, bytes: u64) {
        // More copies do not help readers that wait for a rate limit.
        let is_limited = self.reads.rates.applies(self.file.mount, &RateKind::CLIENT);
        if self.file.sole_worker || !self.file.is_persisted || is_limited {
            return;
        }
        let now = Instant::now();
        let previous = self.stats.last_demand_at.replace(now);
        self.reads.hot_blocks.record(&SentChunk {
            block: self.spec.block,
            block_bytes: self.block_length(),
            bytes,
            requested_bytes: if previous.is_none() { self.end_offset - self.spec.offset } else { 0 },
            waited: now - previous.unwrap_or(self.stats.opened_at),
        });
    }

    /// Counts an ended read in its namespace, if a client has received bytes from it.
    pub(super) fn count_read(&self) {
        if self.has_returned_bytes() && self.is_for_client() {
            self.stats.namespace.count_reads(1, self.stats.missed_bytes == 0, self.backing());
            if self.stats.has_waited() {
                self.reads.metrics.waited_reads.inc();
            }
        }
    }

    /// Passes a client's read of a block that the cache has admitted to automatic warming.
    pub(super) fn record_first_read(&self) {
        if self.has_returned_bytes() && self.lease.is_some() && self.is_for_client() {
            let is_miss = self.stats.has_waited();
            self.reads.record_first_read(&self.caller, &self.file, self.spec.offset..self.next_offset, is_miss);
        }
    }

    /// Records the access for the eviction policy, the advisor and the recent usage, and promotes the block if its
    /// namespace is configured for that. Hints and copies are no accesses.
    pub(super) fn record_block_access(&self) {
        let Some(lease) = self.lease.as_ref().filter(|_| self.has_returned_bytes()) else { return };
        if self.is_for_client() {
            lease.record_read(self.spec.offset..self.next_offset, self.stats.missed_bytes);
        } else if self.spec.is_warming {
            lease.record_access(AccessKind::Warmed, 0);
        }
        if self.file.promotes {
            self.reads.store.promote(self.spec.block);
        }
    }

    pub(super) fn is_for_client(&self) -> bool {
        !self.spec.is_load && !self.spec.is_for_peer
    }

    /// Returns whether the under store has the file. Only then does the cache save under-store traffic.
    fn backing(&self) -> Backing {
        if self.file.key.is_some() { Backing::UnderStore } else { Backing::CacheOnly }
    }
}
