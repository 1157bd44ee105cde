//! Short-circuit reads: leases file descriptors of cached blocks to clients on this host.
//!
//! Permission and version checks are the same as for other reads. Leased bytes cannot be evicted, so their total is
//! tracked. This file decides what may be leased, and `holder` accounts for the reads that clients report.

mod holder;
#[cfg(test)]
mod tests;

use crate::block_store::Lease;
use crate::master_client::resolve::ResolvedFile;
use crate::read::Reads;
use crate::service::grpc::block_of;
use futures::future::join_all;
use holder::LeasedBlock;
use rpc::{FdLease, LeaseRequest};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tier::Presence;
use types::history::Issuer;
use types::{BlockId, Principal, RateKind};

/// At most 1/N of the worker's capacity may be leased at once, which leaves the rest for new blocks.
const LEASED_DIVISOR: u64 = 4;

/// Grants descriptor leases for short-circuit reads.
pub struct ShortCircuit {
    reads: Arc<Reads>,
    leased_bytes: Arc<AtomicU64>,
}

/// A block that the caller may read.
struct Readable {
    block: BlockId,
    file: Arc<ResolvedFile>,
}

impl ShortCircuit {
    pub fn new(reads: Arc<Reads>) -> ShortCircuit {
        ShortCircuit { reads, leased_bytes: Arc::default() }
    }

    /// Returns a descriptor lease for each block, or `None` if it cannot be leased or `caller` may not read it. A
    /// normal read then returns the data or reports the reason.
    pub async fn lease_blocks(&self, request: LeaseRequest, caller: &Principal) -> Vec<Option<FdLease>> {
        let LeaseRequest { blocks, issuers, accepts_partial } = request;
        let issuers = issuers.into_iter().map(Issuer::from_wire).chain(std::iter::repeat(None));
        let resolved =
            join_all(blocks.into_iter().zip(issuers).map(|(raw, issuer)| self.resolve(raw, issuer, caller))).await;
        let readable: Vec<BlockId> = resolved.iter().flatten().map(|readable| readable.block).collect();
        let mut leases = self.reads.store.leases(&readable).await.into_iter();
        let max_bytes = self.reads.store.measured_capacity_bytes() / LEASED_DIVISOR;
        let lease_one = |readable: &Option<Readable>| {
            let file = &readable.as_ref()?.file;
            self.lease_block(leases.next().flatten()?, caller, file, accepts_partial, max_bytes)
        };
        let granted: Vec<Option<FdLease>> = resolved.iter().map(lease_one).collect();
        let are_whole: Vec<bool> =
            granted.iter().map(|lease| lease.as_ref().is_some_and(|lease| lease.pieces.is_none())).collect();
        for (readable, is_whole) in resolved.iter().zip(are_whole) {
            if is_whole && let Some(Readable { block, file }) = readable {
                self.reads.skip_block(file, *block).await;
            }
        }
        granted
    }

    /// Resolves the block's file, if `caller` may read it.
    async fn resolve(&self, raw: u64, issuer: Option<Issuer>, caller: &Principal) -> Option<Readable> {
        let block = block_of(i64::try_from(raw).ok()).ok()?;
        let file = self.reads.resolver.for_issued_read(caller, block.container(), issuer).await.ok()?;
        // The worker cannot delay reads through a descriptor.
        let is_limited = self.reads.rates.applies(file.mount, &RateKind::CLIENT);
        (!is_limited && file.complete && !file.range_of(block).is_empty()).then_some(Readable { block, file })
    }

    fn lease_block(
        &self,
        lease: Lease,
        caller: &Principal,
        file: &Arc<ResolvedFile>,
        accepts_partial: bool,
        max_bytes: u64,
    ) -> Option<FdLease> {
        let range = file.range_of(lease.id());
        let cached = lease.presence();
        let cached_bytes = cached.resident_bytes();
        let has_capacity = self.leased_bytes.load(Ordering::Relaxed) + cached_bytes <= max_bytes;
        if lease.length() != range.end - range.start || !has_capacity || !file.owns(&lease) {
            return None;
        }
        // A whole block has passed its checks.
        let pieces = match cached.is_whole() {
            true => None,
            false if accepts_partial => Some(self.leasable_pieces(&lease, file, cached)?.words().to_vec()),
            false => return None,
        };
        let (descriptor, checksums) = lease.short_circuit_file()?;
        if file.promotes {
            self.reads.store.promote(lease.id());
        }
        self.reads.metrics.lent_blocks.inc();
        self.reads.metrics.lent_bytes.inc_by(cached_bytes);
        let holder = LeasedBlock::new(self, lease, caller, file, cached_bytes);
        Some(FdLease { file: descriptor, sums: checksums, pieces, hold: Box::new(holder) })
    }

    /// Returns those of the `cached` pieces of a partly cached block that a client may read, unless there are none.
    ///
    /// Prefetch advances only with the reads that reach the worker. A scan must therefore not take its prefetched data
    /// through a descriptor, or it would wait for the store at the end of that data.
    fn leasable_pieces(&self, lease: &Lease, file: &ResolvedFile, mut cached: Presence) -> Option<Presence> {
        let block = lease.id();
        // A fetch flags the copy before it ends, so the flag is tested last.
        let is_stable = lease.origin() == Some(file.origin()?)
            && !lease.has_fillers()
            && self.reads.fetcher.settle_checks(block, cached.resident_bytes())
            && lease.corruption().check().is_ok();
        if !is_stable {
            return None;
        }
        for piece in self.reads.store.prefetch_budget().unread_pieces(block).into_iter().flatten() {
            cached.remove(piece);
        }
        (cached.resident_bytes() > 0).then_some(cached)
    }
}
