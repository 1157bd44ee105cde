//! Prefetch of the ranges that a client requests for a densely read file.
//!
//! The ranges are fetched like those of a window, and within the same limits. No reader waits for them, so they queue
//! for a connection instead of being skipped.

use super::Fetcher;
use crate::master_client::resolve::ResolvedFile;
use std::ops::Range;
use std::sync::Arc;
use types::{BlockId, RateKind};

impl Fetcher {
    /// Caches those of `pieces` that are neither cached nor being fetched. Returns false if the prefetch budget or the
    /// cache is exhausted, or if a fetch fails. Dropping the future cancels the fetch.
    pub async fn prefetch_dense(&self, file: &ResolvedFile, block: BlockId, mut pieces: Range<u32>) -> bool {
        let store = &self.inner.store;
        let windows = self.windows();
        let block_range = file.range_of(block);
        let length = block_range.end - block_range.start;
        if store.resident_bytes(block) == Some(length) {
            return true;
        }
        // Without a version, separate requests could return bytes of different objects.
        let Some(origin) = file.origin().filter(|origin| origin.fingerprint.is_some()) else { return false };
        // A range that waits for a rate limit would keep the ranges of other namespaces queued.
        if !windows.is_enabled() || self.inner.mounts.rates.has_own(file.mount, &RateKind::STORE) {
            return false;
        }
        let _slot = windows.dense_slot().await;
        if !store.prefetch_budget().may_prefetch_dense() {
            return false;
        }
        let Ok(lease) = store.lease_to_fill(block, length, &origin).await.map(Arc::new) else { return false };
        while !pieces.is_empty() {
            let reservation = windows.reserve().await;
            let is_load = true;
            let started = self.prefetch_range(file, block, pieces.clone(), Some(lease.clone()), is_load, reservation);
            let Some((mut fetched, subscription)) = started else { break };
            store.prefetch_budget().charge_dense(block, length, fetched.clone());
            subscription.skip_to_end().await;
            pieces.start = fetched.end;
            if !fetched.all(|piece| lease.has(piece)) {
                return false;
            }
        }
        true
    }
}
