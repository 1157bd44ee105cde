//! Short-circuit reads: leases file descriptors of complete blocks to clients on this host.
//!
//! Permission and version checks are the same as for other reads. Leased bytes cannot be evicted, so their total is
//! tracked.

use crate::block_store::Lease;
use crate::master_client::resolve::ResolvedFile;
use crate::metrics::namespaces::{Backing, NamespaceStats};
use crate::read::Reads;
use crate::service::grpc::block_of;
use futures::future::join_all;
use rpc::{FdLease, LeaseHolder, LeaseUse};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use types::{Activity, BlockId, GfsPath, Principal, RateKind, Usage};

/// At most 1/N of the worker's capacity may be leased at once, which leaves the rest for new blocks.
const LEASED_DIVISOR: u64 = 4;
/// The eviction policy counts at most this many passes over a leased block, whatever its client reports.
const PASSES_MAX: u64 = 64;

/// Grants descriptor leases for short-circuit reads.
pub struct ShortCircuit {
    reads: Arc<Reads>,
    leased_bytes: Arc<AtomicU64>,
}

/// Keeps a block cached while a client holds its descriptor.
struct LeasedBlock {
    reads: Arc<Reads>,
    lease: Lease,
    bytes: u64,
    leased_bytes: Arc<AtomicU64>,
    stats: Arc<NamespaceStats>,
    backing: Backing,
    user: String,
    directory: GfsPath,
    /// The reads that the client has reported. Without any report, one read of the whole block is assumed.
    usage: Option<LeaseUse>,
    /// The reported bytes that were no hits.
    missed_bytes: u64,
    first_read: Option<FirstRead>,
}

/// The first reader of a file that a warming job has loaded.
struct FirstRead {
    caller: Principal,
    file: Arc<ResolvedFile>,
}

impl LeaseHolder for LeasedBlock {
    fn report(&mut self, usage: LeaseUse) {
        let earlier = self.usage.replace(usage).unwrap_or_default();
        let bytes = usage.bytes.saturating_sub(earlier.bytes);
        let reads = usage.reads.saturating_sub(earlier.reads);
        if bytes == 0 {
            return;
        }
        let missed = self.reads.store.count_read(self.lease.id(), bytes).unwrap_or_default();
        let missed_bytes = missed.bytes;
        self.missed_bytes += missed_bytes;
        self.reads.metrics.read_prefetched_bytes.inc_by(missed_bytes);
        self.stats.count_bytes(bytes, missed_bytes, self.backing);
        self.stats.count_reads(reads, missed_bytes == 0, self.backing);
        self.stats.usage.add(Usage { short_circuit_bytes: bytes, ..Usage::default() });
        let cache_bytes = bytes - missed_bytes;
        let prefetched_bytes = missed_bytes - missed.attributed_bytes;
        let activity = Activity { reads, cache_bytes, prefetched_bytes, ..Activity::default() };
        self.reads.activity.record(&self.user, &self.directory, activity);
    }

    fn unread_bytes(&self) -> u64 {
        self.reads.store.unread_bytes(self.lease.id())
    }
}

impl Drop for LeasedBlock {
    fn drop(&mut self) {
        if self.usage.is_none() {
            self.report(LeaseUse { bytes: self.bytes, reads: 1 });
        }
        let bytes = self.usage.unwrap_or_default().bytes;
        if bytes > 0 {
            self.lease.record_read(0..bytes.min(PASSES_MAX * self.bytes), self.missed_bytes.min(bytes));
        }
        self.leased_bytes.fetch_sub(self.bytes, Ordering::Relaxed);
        if let Some(first) = self.first_read.as_ref().filter(|_| bytes >= self.bytes) {
            self.reads.report_first_read(&first.caller, &first.file, false);
        }
    }
}

impl ShortCircuit {
    pub fn new(reads: Arc<Reads>) -> ShortCircuit {
        ShortCircuit { reads, leased_bytes: Arc::default() }
    }

    /// Returns a descriptor lease for each block, or `None` if the block is incomplete or `caller` may not read it. A
    /// normal read then reports the reason.
    pub async fn lease_blocks(&self, blocks: Vec<u64>, caller: &Principal) -> Vec<Option<FdLease>> {
        let resolved = join_all(blocks.into_iter().map(|raw| self.resolve(raw, caller))).await;
        let readable: Vec<BlockId> = resolved.iter().flatten().map(|(block, _)| *block).collect();
        let mut leases = self.reads.store.leases(&readable).await.into_iter();
        let max_bytes = self.reads.store.measured_capacity_bytes() / LEASED_DIVISOR;
        let lease_one = |readable: &Option<(BlockId, Arc<ResolvedFile>)>| {
            let (_, resolved) = readable.as_ref()?;
            self.lease_block(leases.next().flatten()?, caller, resolved, max_bytes)
        };
        let granted: Vec<Option<FdLease>> = resolved.iter().map(lease_one).collect();
        for (readable, is_leased) in resolved.iter().zip(granted.iter().map(Option::is_some).collect::<Vec<_>>()) {
            if is_leased && let Some((block, resolved)) = readable {
                self.reads.skip_block(resolved, *block).await;
            }
        }
        granted
    }

    /// Resolves the block's file, if `caller` may read it. A complete block always belongs to the generation in its id.
    async fn resolve(&self, raw: u64, caller: &Principal) -> Option<(BlockId, Arc<ResolvedFile>)> {
        let block = block_of(i64::try_from(raw).ok()).ok()?;
        let file = self.reads.resolver.for_read(caller, block.container()).await.ok()?;
        // The worker cannot delay reads through a descriptor.
        let is_limited = self.reads.rates.applies(file.mount, &RateKind::CLIENT);
        (!is_limited && file.complete && !file.range_of(block).is_empty()).then_some((block, file))
    }

    fn lease_block(
        &self,
        lease: Lease,
        caller: &Principal,
        resolved: &Arc<ResolvedFile>,
        max_bytes: u64,
    ) -> Option<FdLease> {
        let range = resolved.range_of(lease.id());
        let length = range.end - range.start;
        if lease.length() != length || self.leased_bytes.load(Ordering::Relaxed) + length > max_bytes {
            return None;
        }
        let (file, checksums) = lease.short_circuit_file()?;
        if resolved.promotes {
            self.reads.store.promote(lease.id());
        }
        // Only the release of the lease tells whether the file was read whole.
        let first_read = self
            .reads
            .store
            .prefetch_budget()
            .is_warmed(lease.id())
            .then(|| FirstRead { caller: caller.clone(), file: Arc::clone(resolved) });
        self.reads.store.prefetch_budget().record_read(lease.id(), &(0..length));
        self.leased_bytes.fetch_add(length, Ordering::Relaxed);
        self.reads.metrics.lent_blocks.inc();
        self.reads.metrics.lent_bytes.inc_by(length);
        let holder = LeasedBlock {
            reads: Arc::clone(&self.reads),
            lease,
            bytes: length,
            leased_bytes: Arc::clone(&self.leased_bytes),
            stats: self.reads.metrics.spaces.stats_of_mount(resolved.mount),
            backing: if resolved.key.is_some() { Backing::UnderStore } else { Backing::CacheOnly },
            user: caller.user.clone(),
            directory: resolved.directory.clone(),
            usage: None,
            missed_bytes: 0,
            first_read,
        };
        Some(FdLease { file, sums: checksums, hold: Box::new(holder) })
    }
}
