//! Makes extra copies of persisted blocks from other workers, for hot blocks and for passive caching.

use crate::block_store::BlockStore;
use crate::error::WorkerError;
use crate::master_client::resolve::ResolvedFile;
use crate::peers::read_with_budget;
use crate::read::Reads;
use crate::repair::{CopyKind, receive_copy};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::Duration;
use tier::Class;
use tokio::time::sleep;
use types::{BlockId, Principal};

/// Extra copies may use 1/N of the space for evictable blocks.
const CAPACITY_DIVISOR: u64 = 4;
/// A reader's source may have only just begun to fetch the block, so the master is asked for it this many times.
const LOOKUPS_MAX: usize = 6;
const LOOKUP_INTERVAL: Duration = Duration::from_millis(500);

/// The copies in progress, with their lengths in bytes.
#[derive(Default)]
pub struct IncomingCopies(Mutex<BTreeMap<BlockId, u64>>);

/// Counts a copy in progress towards the limit until it is dropped.
struct Reservation<'a> {
    incoming: &'a IncomingCopies,
    block: BlockId,
}

/// Copies `block` from the worker at `peer`. Does nothing if the block is here or on its way, if it may not be cached
/// here, or if extra copies that are still in use fill their share of the cache. Cancel-safe.
pub async fn copy(reads: &Reads, caller: &Principal, block: BlockId, peer: &str) -> Result<(), WorkerError> {
    let file = reads.resolver.for_read(caller, block.container()).await?;
    let Some(_reservation) = admit(reads, &file, block) else { return Ok(()) };
    transfer(reads, caller, &file, block, peer).await
}

/// Works like [`copy`] for a `peer` that a client has named. It is contacted only if the master lists it as a holder.
pub async fn copy_for_client(reads: &Reads, caller: &Principal, block: BlockId, peer: &str) -> Result<(), WorkerError> {
    let file = reads.resolver.for_read(caller, block.container()).await?;
    let Some(_reservation) = admit(reads, &file, block) else { return Ok(()) };
    for _ in 0..LOOKUPS_MAX {
        let holders = reads.resolver.link().find_copies(block).await?.addresses;
        if holders.iter().any(|holder| holder == peer) {
            return transfer(reads, caller, &file, block, peer).await;
        }
        sleep(LOOKUP_INTERVAL).await;
    }
    Err(WorkerError::Refused(format!("{peer} is not a worker that holds {block}")))
}

fn admit<'a>(reads: &'a Reads, file: &ResolvedFile, block: BlockId) -> Option<Reservation<'a>> {
    let (store, range) = (&reads.store, file.range_of(block));
    let length = range.end - range.start;
    let is_allowed = file.complete && file.is_persisted && file.cacheable;
    let is_missing = store.resident_bytes(block).unwrap_or(0) < length;
    if !is_allowed || !is_missing || !reads.admission.lock().admit(block, file.length, store.block_count()) {
        return None;
    }
    reads.incoming_copies.reserve(store, block, length)
}

async fn transfer(
    reads: &Reads,
    caller: &Principal,
    file: &ResolvedFile,
    block: BlockId,
    peer: &str,
) -> Result<(), WorkerError> {
    let (store, range) = (&reads.store, file.range_of(block));
    let length = range.end - range.start;
    let user = if caller.user.is_empty() { &file.owner } else { &caller.user };
    let chunks = read_with_budget(store.budget(), &*reads.peers, peer, user, block, 0..length).await?;
    if let Some(lease) = store.lease(block).await? {
        if lease.is_whole() || lease.class() != Class::Evictable {
            return Ok(());
        }
        // The whole copy replaces the partial one.
        drop(lease);
        store.remove(block);
    }
    Box::pin(receive_copy(store, file, block, length, chunks, CopyKind::Extra)).await?;
    reads.metrics.extra_copied_bytes.inc_by(length);
    Ok(())
}

impl IncomingCopies {
    /// Reserves `length` bytes of the share of extra copies, and evicts cooled ones if necessary.
    fn reserve(&self, store: &BlockStore, block: BlockId, length: u64) -> Option<Reservation<'_>> {
        let mut incoming = self.0.lock();
        if incoming.contains_key(&block) {
            return None;
        }
        let limit_bytes = store.evictable_capacity_bytes() / CAPACITY_DIVISOR;
        let stored_bytes_max = limit_bytes.checked_sub(incoming.values().sum::<u64>() + length)?;
        while store.extra_bytes() > stored_bytes_max {
            if !store.evict_coldest_extra() {
                return None;
            }
        }
        incoming.insert(block, length);
        Some(Reservation { incoming: self, block })
    }
}

impl Drop for Reservation<'_> {
    fn drop(&mut self) {
        self.incoming.0.lock().remove(&self.block);
    }
}
