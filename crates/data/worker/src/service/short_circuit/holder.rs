//! Keeps a leased block cached, and accounts for the reads that its client reports.
//!
//! A client reports only totals for a whole block. For a partly cached block it also reports each range, which then
//! has the effects of a cached read through the worker.

use super::ShortCircuit;
use crate::block_store::Lease;
use crate::master_client::resolve::ResolvedFile;
use crate::metrics::namespaces::{Backing, NamespaceStats};
use crate::read::Reads;
use crate::read::first_reads::Found;
use crate::under_store::fetch::FileLayout;
use proto::internal::LeasedRange;
use rpc::{LeaseHolder, LeaseUse};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use types::{Activity, Principal, Usage};

/// The eviction policy counts at most this many passes over a whole block, whatever its client reports.
const PASSES_MAX: u64 = 64;

pub(super) struct LeasedBlock {
    reads: Arc<Reads>,
    lease: Lease,
    caller: Principal,
    file: Arc<ResolvedFile>,
    /// The bytes that were cached when the block was leased. They are part of `leased_bytes`.
    cached_bytes: u64,
    leased_bytes: Arc<AtomicU64>,
    stats: Arc<NamespaceStats>,
    /// The reads that the client has reported. Without any report, one read of the whole block is assumed.
    usage: Option<LeaseUse>,
    /// The reported bytes that were no hits.
    missed_bytes: u64,
    /// Whether a warming job has loaded the block, and this is its first reader.
    is_first_reader: bool,
}

impl LeasedBlock {
    pub(super) fn new(
        service: &ShortCircuit,
        lease: Lease,
        caller: &Principal,
        file: &Arc<ResolvedFile>,
        cached_bytes: u64,
    ) -> LeasedBlock {
        let reads = &service.reads;
        service.leased_bytes.fetch_add(cached_bytes, Ordering::Relaxed);
        let holder = LeasedBlock {
            reads: Arc::clone(reads),
            is_first_reader: reads.store.prefetch_budget().is_warmed(lease.id()),
            lease,
            caller: caller.clone(),
            file: Arc::clone(file),
            cached_bytes,
            leased_bytes: Arc::clone(&service.leased_bytes),
            stats: reads.metrics.spaces.stats_of_mount(file.mount),
            usage: None,
            missed_bytes: 0,
        };
        if holder.is_whole() {
            reads.store.prefetch_budget().record_read(holder.lease.id(), &(0..cached_bytes));
        }
        holder
    }

    fn is_whole(&self) -> bool {
        self.cached_bytes == self.lease.length()
    }

    /// Counts further reads in the statistics, and returns the bytes that were no hits.
    fn count(&mut self, LeaseUse { bytes, reads }: LeaseUse) -> u64 {
        let usage = self.usage.get_or_insert_default();
        if bytes == 0 {
            return 0;
        }
        usage.bytes = usage.bytes.saturating_add(bytes);
        usage.reads = usage.reads.saturating_add(reads);
        let missed = self.reads.store.count_read(self.lease.id(), bytes).unwrap_or_default();
        let missed_bytes = missed.bytes;
        let backing = if self.file.key.is_some() { Backing::UnderStore } else { Backing::CacheOnly };
        self.missed_bytes += missed_bytes;
        self.reads.metrics.read_prefetched_bytes.inc_by(missed_bytes);
        self.stats.count_bytes(bytes, missed_bytes, backing);
        self.stats.count_reads(reads, missed_bytes == 0, backing);
        self.stats.usage.add(Usage { short_circuit_bytes: bytes, ..Usage::default() });
        let cache_bytes = bytes - missed_bytes;
        let prefetched_bytes = missed_bytes - missed.attributed_bytes;
        let activity = Activity { reads, cache_bytes, prefetched_bytes, ..Activity::default() };
        self.reads.activity.record(&self.caller.user, &self.file.directory, activity);
        missed_bytes
    }

    /// Adds a read to the file's history, so that a scan that reaches the missing pieces needs no ramp-up there.
    fn record_pattern(&self, range: &Range<u64>, is_positioned: bool) {
        let history = &self.reads.history;
        let file = &self.file;
        if is_positioned {
            let block_start = file.range_of(self.lease.id()).start;
            let in_file = block_start + range.start..block_start + range.end;
            let layout = FileLayout { length: file.length, block_bytes: file.block_bytes };
            // A cached read earns no prefetch.
            history.record_read(file.container, &in_file, layout, |_, _| 0);
        } else if range.end == self.lease.length() {
            history.record_finished_block(self.lease.id());
        }
    }
}

impl LeaseHolder for LeasedBlock {
    fn report(&mut self, total: LeaseUse) {
        let counted = self.usage.unwrap_or_default();
        let bytes = total.bytes.saturating_sub(counted.bytes);
        let reads = total.reads.saturating_sub(counted.reads);
        self.count(LeaseUse { bytes, reads });
    }

    fn report_range(&mut self, read: &LeasedRange) {
        let range = read.offset..read.offset.saturating_add(read.length).min(self.lease.length());
        if range.is_empty() || self.is_whole() {
            return;
        }
        let missed_bytes = self.count(LeaseUse { bytes: range.end - range.start, reads: 1 });
        self.record_pattern(&range, read.positioned);
        self.lease.record_read(range.clone(), missed_bytes);
        self.reads.record_first_read(&self.caller, &self.file, range.clone(), false);
        self.reads.store.prefetch_budget().record_read(self.lease.id(), &range);
    }

    fn unread_bytes(&self) -> u64 {
        self.reads.store.unread_bytes(self.lease.id())
    }
}

impl Drop for LeasedBlock {
    fn drop(&mut self) {
        self.leased_bytes.fetch_sub(self.cached_bytes, Ordering::Relaxed);
        if !self.is_whole() {
            return;
        }
        if self.usage.is_none() {
            self.count(LeaseUse { bytes: self.cached_bytes, reads: 1 });
        }
        let bytes = self.usage.unwrap_or_default().bytes;
        if bytes > 0 {
            self.lease.record_read(0..bytes.min(PASSES_MAX * self.cached_bytes), self.missed_bytes.min(bytes));
        }
        // Only now is it known whether the file was read whole.
        if bytes >= self.cached_bytes {
            let found = if self.is_first_reader { Found::Warmed } else { Found::Cached };
            self.reads.report_whole_read(&self.caller, &self.file, found);
        }
    }
}
