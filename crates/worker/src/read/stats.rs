//! Counts a read in the metrics, in its namespace's statistics and in the cache advisor.

use super::{BlockRead, Source};
use crate::hot::SentChunk;
use crate::metrics::Metrics;
use crate::metrics::namespaces::{Backing, NamespaceStats};
use std::sync::Arc;
use tier::AccessKind;
use tokio::time::Instant;
use types::{MountId, RateKind};

/// Whether data came from the cache. It counts as a hit only if it was cached independently of this reader.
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
    /// The outcome of the first lookup of the block. A partly cached block is a hit.
    first_lookup: Option<CacheOutcome>,
    /// The read as a whole is a hit until one of its chunks is a miss.
    outcome: CacheOutcome,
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
            first_lookup: None,
            outcome: CacheOutcome::Hit,
        }
    }

    pub(super) fn record_lookup(&mut self, outcome: CacheOutcome) {
        self.first_lookup.get_or_insert(outcome);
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
        self.stats.namespace.record_sent_bytes(bytes, is_hit, self.backing());
        self.stats.namespace.count_usage(bytes, 0, is_hit, self.backing());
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
        if self.has_returned_bytes() && !self.spec.is_load {
            let is_hit = self.stats.outcome == CacheOutcome::Hit;
            self.stats.namespace.record_read(is_hit, self.backing());
            self.stats.namespace.count_usage(0, 1, is_hit, self.backing());
        }
    }

    /// Passes a client's read of a block that the cache has admitted to automatic warming.
    pub(super) fn record_first_read(&self) {
        if self.has_returned_bytes() && self.lease.is_some() && !self.spec.is_load && !self.spec.is_for_peer {
            let is_miss = self.stats.outcome == CacheOutcome::Miss;
            self.reads.record_first_read(&self.caller, &self.file, self.spec.offset..self.next_offset, is_miss);
        }
    }

    /// Records the client's access for the cache advisor and the recent usage, and promotes the block if its namespace
    /// is configured for that.
    ///
    /// A load fills the advisor's shadow caches as a write does, without counting as a read. A prefetch hint does
    /// count, because the advisor merges the read that follows into it.
    pub(super) fn record_block_access(&self) {
        let (Some(lease), Some(outcome)) = (&self.lease, self.stats.first_lookup) else { return };
        let access = match outcome {
            _ if self.spec.is_load && !self.spec.is_hinted => AccessKind::Written,
            CacheOutcome::Hit => AccessKind::Found,
            CacheOutcome::Miss => AccessKind::Missed,
        };
        lease.record_access(access, self.next_offset - self.spec.offset);
        if self.file.promotes {
            self.reads.store.promote(self.spec.block);
        }
    }

    /// Returns whether the under store has the file. Only then does the cache save under-store traffic.
    fn backing(&self) -> Backing {
        if self.file.key.is_some() { Backing::UnderStore } else { Backing::CacheOnly }
    }
}
