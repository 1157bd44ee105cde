//! Tells hits from fetched bytes, and reports clients' accesses to the eviction policy and the advisor.
//!
//! A hit is a byte that the under store did not have to send. Each block counts its fetched bytes that have not been
//! read, and a read uses those up before it has any hit. Every fetched byte is therefore one miss at most, whether it
//! was fetched on demand, prefetched or loaded, and however many readers waited for it.

use super::{BlockStore, Lease, Unread};
use std::ops::Range;
use std::sync::atomic::Ordering;
use tier::{AccessEvent, AccessKind, Class};
use types::{BlockId, MountId};

/// Hints for blocks that were evicted recently may hold 1/N of the cache. The data set does not fit, so more would take
/// the space of blocks that can stay.
const REPEATED_HINTS_DIVISOR: u64 = 50;

impl BlockStore {
    /// Counts bytes of a block that have arrived from its under store. Call it before any reader can receive them.
    pub fn count_fetched(&self, block: BlockId, fetched: Unread) {
        self.inner.blocks.add_unread(block, fetched);
    }

    /// Counts `bytes` as read, and returns those that were no hits. Returns `None` if the block is not cached.
    pub fn count_read(&self, block: BlockId, bytes: u64) -> Option<Unread> {
        self.inner.blocks.take_unread(block, bytes)
    }

    /// Returns the bytes of a block that have arrived from its under store and have not been read.
    pub fn unread_bytes(&self, block: BlockId) -> u64 {
        self.inner.blocks.unread(block)
    }

    /// Records that a user's load includes `bytes` of a block, if it is cached. A slow load takes several steps.
    pub fn record_load(&self, block: BlockId, bytes: u64) {
        if let Some(summary) = self.inner.blocks.summary(block).filter(|summary| summary.class == Class::Evictable) {
            let event = AccessEvent::whole(block, AccessKind::Loaded, summary.resident_bytes);
            let mut state = self.inner.state.lock();
            // The fixed policies count opens.
            state.tiers.open(block);
            state.tiers.record(&AccessEvent { bytes: bytes.min(event.bytes), ..event });
            state.tiers.record_client_access(block);
            state.tiers.close(block);
            drop(state);
            self.inner.record_event(event);
        }
    }

    /// See [`tier::Tiers::may_start_warming`].
    pub fn may_start_warming(&self, mount: MountId, bytes: u64) -> bool {
        let namespace = self.inner.metrics.spaces.index_of(mount);
        self.inner.state.lock().tiers.may_start_warming(namespace, bytes)
    }

    /// See [`tier::Tiers::may_warm`].
    pub fn may_warm(&self, mount: MountId, bytes: u64) -> bool {
        let namespace = self.inner.metrics.spaces.index_of(mount);
        self.inner.state.lock().tiers.may_warm(namespace, bytes)
    }

    /// Returns whether warming a block of `bytes` would only undo its recent eviction.
    pub fn would_undo_eviction(&self, block: BlockId, mount: MountId, bytes: u64) -> bool {
        let namespace = self.inner.metrics.spaces.index_of(mount);
        let tiers = &self.inner.state.lock().tiers;
        tiers.was_evicted(block) && !tiers.may_warm_again(namespace, bytes)
    }

    /// See [`tier::Tiers::yield_place`].
    pub fn yield_place(&self, block: BlockId) -> u64 {
        self.inner.state.lock().tiers.yield_place(block)
    }

    /// See [`tier::Tiers::keep`].
    pub fn keep(&self, block: BlockId) {
        self.inner.state.lock().tiers.keep(block);
    }

    /// Returns whether the cache has space for a client's hint to load a block of `length` bytes.
    pub fn has_space_for_hint(&self, block: BlockId, length: u64) -> bool {
        let hinted_bytes = self.prefetch_budget().unread_loads() * length;
        hinted_bytes < self.measured_capacity_bytes() / REPEATED_HINTS_DIVISOR
            || !self.inner.state.lock().tiers.was_evicted(block)
    }
}

impl Lease {
    /// Records an access that returned the first `read_bytes` of the block, if any.
    pub fn record_access(&self, kind: AccessKind, read_bytes: u64) {
        self.record(kind, 0..read_bytes, if kind == AccessKind::Missed { read_bytes } else { 0 });
    }

    /// Records a client's read of `range`, of which `missed_bytes` were no hits.
    pub fn record_read(&self, range: Range<u64>, missed_bytes: u64) {
        let kind = if missed_bytes > 0 { AccessKind::Missed } else { AccessKind::Found };
        self.record(kind, range, missed_bytes);
    }

    fn record(&self, what: AccessKind, range: Range<u64>, missed_bytes: u64) {
        self.is_client_access.store(true, Ordering::Relaxed);
        let read_bytes = range.end - range.start;
        let table = self.block.table.lock();
        if table.class != Class::Evictable {
            return;
        }
        let event = AccessEvent {
            block: self.id(),
            what,
            length: self.length(),
            // The bytes that were sent count as cached even if they are not stored yet.
            bytes: table.presence.resident_bytes().max(read_bytes).min(self.length()),
            unread_bytes: 0,
            offset: range.start,
            read_bytes,
            missed_bytes: missed_bytes.min(read_bytes),
        };
        drop(table);
        self.inner.blocks.record(event);
        self.inner.record_event(event);
    }
}
