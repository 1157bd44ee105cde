//! Tracks the files whose blocks are being copied from cached parts, so that reads wait for them instead of fetching.

use super::BlockStore;
use crate::sharded::Sharded;
use hashbrown::HashMap;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::timeout;
use types::{BlockId, ContainerId};

/// A read that is further ahead of the copy gets its data sooner from the under store.
const LEAD_BYTES_MAX: u64 = 512 << 20;
const WAIT_TIMEOUT: Duration = Duration::from_secs(2);

/// The block size and the copied length of each file.
pub(super) type Assemblies = Sharded<HashMap<ContainerId, (u64, watch::Receiver<u64>)>>;

/// A running assembly. Dropping it releases the waiting reads.
pub struct AssemblyProgress {
    store: BlockStore,
    container: ContainerId,
    copied_bytes: watch::Sender<u64>,
}

impl BlockStore {
    /// Announces that the blocks of `container` are about to be filled in ascending order.
    pub fn announce_assembly(&self, container: ContainerId, block_bytes: u64) -> AssemblyProgress {
        let (copied_bytes, receiver) = watch::channel(0);
        self.inner.assemblies.lock(container.0).insert(container, (block_bytes, receiver));
        AssemblyProgress { store: self.clone(), container, copied_bytes }
    }

    /// Returns a future that waits briefly until an assembly has passed `block`, or `None` if none will do so soon.
    pub fn assembly_of(&self, block: BlockId) -> Option<impl Future<Output = ()> + use<>> {
        let (block_bytes, mut copied) =
            self.inner.assemblies.lock(block.container().0).get(&block.container())?.clone();
        let start = block.index().saturating_mul(block_bytes);
        let is_near = start.saturating_sub(*copied.borrow()) <= LEAD_BYTES_MAX;
        let passed =
            async move { copied.wait_for(|copied| *copied >= start.saturating_add(block_bytes)).await.is_ok() };
        is_near.then_some(async move { _ = timeout(WAIT_TIMEOUT, passed).await })
    }
}

impl AssemblyProgress {
    /// Records that nothing before this offset of the file remains to be copied.
    pub fn advance(&self, offset: u64) {
        self.copied_bytes.send_replace(offset);
    }
}

impl Drop for AssemblyProgress {
    fn drop(&mut self) {
        self.store.inner.assemblies.lock(self.container.0).remove(&self.container);
        self.store.inner.wake.notify_one();
    }
}
