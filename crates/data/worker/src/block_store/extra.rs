//! Marks blocks as extra copies, which are evicted first once they have cooled. The mark survives a restart.

use super::{BlockStore, Lease};
use crate::error::WorkerError;
use crate::metrics::namespaces::RemovalCause;
use types::BlockId;

impl BlockStore {
    /// Like [`Lease::set_extra`]. Does nothing if the block is not cached.
    pub async fn set_extra(&self, block: BlockId, is_extra: bool) -> Result<(), WorkerError> {
        if let Some(lease) = self.lease(block).await? {
            lease.set_extra(is_extra);
        }
        Ok(())
    }

    /// Evicts an extra copy that has cooled. Returns false if there is none.
    pub fn evict_coldest_extra(&self) -> bool {
        let mut state = self.inner.state.lock();
        let Some(step) = state.tiers.plan_extra_eviction() else { return false };
        self.inner.evict(&mut state, &step, RemovalCause::NoSpace);
        self.inner.wake.notify_one();
        true
    }

    pub fn extra_bytes(&self) -> u64 {
        self.inner.state.lock().tiers.extra_bytes()
    }
}

impl Lease {
    /// Marks the block as an extra copy or as an ordinary one, and reports the change to the masters.
    pub fn set_extra(&self, is_extra: bool) {
        let mut state = self.inner.state.lock();
        let mut table = self.block.table.lock();
        if !state.is_current(self.block.copy) || table.is_extra == is_extra {
            return;
        }
        table.is_extra = is_extra;
        table.version += 1;
        state.tiers.set_extra(self.id(), is_extra);
        state.mark_dirty(self.id());
        state.changed.insert(self.id());
        self.inner.wake.notify_one();
    }
}
