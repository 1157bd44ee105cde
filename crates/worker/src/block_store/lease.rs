//! Opens and closes blocks. A lease protects its block from eviction, and recently used files stay open.

use super::block::{self, Block, Lease, PieceTable};
use super::disk::FAILOVER_TIMEOUT;
use super::layout::BlockCopy;
use super::sidecar::{self, Origin, Sidecar};
use super::{BlockStore, CurrentCopy, Inner, Lookup, State};
use crate::error::WorkerError;
use crate::metrics::namespaces::RemovalCause;
use futures::future::join_all;
use rpc::Checksums;
use std::collections::BTreeMap;
use std::sync::Arc;
use tier::{AllocationError, AllocationSize, Class, Presence, Stage};
use tracing::warn;
use types::{BlockId, DirIndex};

/// Maximum number of unused blocks whose files stay open.
pub(super) const IDLE_FILES_MAX: usize = 256;
/// Number of blocks opened in one call to their disk.
const OPEN_BATCH_SIZE: usize = 8;

impl BlockStore {
    /// Opens a committed block and protects it from eviction while the lease lives. Returns `None` if it is not cached.
    /// An evictable or packed block that cannot be opened is dropped and counts as not cached. Cancel-safe.
    pub async fn lease(&self, block: BlockId) -> Result<Option<Lease>, WorkerError> {
        self.inner.lease(block).await
    }

    /// Like [`BlockStore::lease`], but takes no worker-wide lock for a whole block that is read repeatedly.
    pub async fn lease_to_read(&self, block: BlockId) -> Result<Option<Lease>, WorkerError> {
        if let Some(lease) = Lease::warm(&self.inner, block) {
            return Ok(Some(lease));
        }
        self.inner.lease(block).await
    }

    /// Like [`BlockStore::lease`] for several blocks. A block that cannot be opened yields `None`.
    pub async fn leases(&self, blocks: &[BlockId]) -> Vec<Option<Lease>> {
        self.inner.leases(blocks).await
    }

    /// Like [`BlockStore::lease`], for a caller that will fill in missing pieces. Adds an empty block if it is not
    /// cached. A cached copy with another origin or length is dropped first, so that data of two versions never mixes.
    pub async fn lease_to_fill(&self, block: BlockId, length: u64, origin: &Origin) -> Result<Lease, WorkerError> {
        for _ in 0..3 {
            if let Some(lease) = self.inner.lease(block).await? {
                if lease.length() == length && lease.is_compatible_with(origin) {
                    return Ok(lease);
                }
                drop(lease);
                self.drop_block(block, RemovalCause::Replaced);
            }
            if let Some(lease) = self.inner.insert_empty(block, length, origin)? {
                return Ok(lease);
            }
        }
        Err(WorkerError::Busy { what: "changes to one block", limit: 3 })
    }
}

impl Inner {
    pub(super) async fn lease(self: &Arc<Inner>, block: BlockId) -> Result<Option<Lease>, WorkerError> {
        match self.lookup(block) {
            Lookup::Missing => Ok(None),
            Lookup::Open(lease) => Ok(Some(lease)),
            Lookup::Closed { copy, dir, guard, table } => {
                let inner = Arc::clone(self);
                let loaded = self.on_disk(dir, FAILOVER_TIMEOUT, move || inner.load(copy, dir, table)).await?;
                self.finish_open(copy, guard, loaded)
            }
        }
    }

    /// Leases several blocks, opening them in concurrent batches per disk. A block that cannot be opened yields `None`.
    async fn leases(self: &Arc<Inner>, blocks: &[BlockId]) -> Vec<Option<Lease>> {
        let (mut leases, mut closed) = (Vec::with_capacity(blocks.len()), BTreeMap::<_, Vec<_>>::new());
        for (index, block) in blocks.iter().enumerate() {
            leases.push(match self.lookup(*block) {
                Lookup::Missing => None,
                Lookup::Open(lease) => Some(lease),
                Lookup::Closed { copy, dir, guard, table } => {
                    closed.entry((dir, index / OPEN_BATCH_SIZE)).or_default().push((index, copy, guard, table));
                    None
                }
            });
        }
        let load = |((dir, _), closed): ((DirIndex, usize), Vec<_>)| {
            let inner = Arc::clone(self);
            let load = move || {
                let load = |(index, copy, guard, table)| (index, copy, guard, inner.load(copy, dir, table));
                closed.into_iter().map(load).collect::<Vec<_>>()
            };
            self.on_disk(dir, FAILOVER_TIMEOUT, load)
        };
        for (index, copy, guard, loaded) in join_all(closed.into_iter().map(load)).await.into_iter().flatten().flatten()
        {
            leases[index] = self.finish_open(copy, guard, loaded).unwrap_or_default();
        }
        leases
    }

    /// Looks up a block without waiting for a disk. A cached block is counted as open, so it cannot be evicted.
    pub(super) fn lookup(self: &Arc<Inner>, block: BlockId) -> Lookup {
        let mut state = self.state.lock();
        let Some(info) = state.tiers.get(block).filter(|info| info.stage == Stage::Committed) else {
            return Lookup::Missing;
        };
        let dir = info.dir;
        state.tiers.open(block);
        if let Some(open) = state.open.get(&block) {
            if info.resident_bytes == open.length {
                state.warm.offer(open);
            }
            return Lookup::Open(Lease::new(Arc::clone(self), Arc::clone(open)));
        }
        let CurrentCopy { serial, slot } = state.stored[&block];
        let copy = BlockCopy { block, serial };
        let table = state.closed.take(copy);
        drop(state);
        let guard = block::OpenGuard::new(Arc::clone(self), copy);
        match slot.and_then(|slot| self.load_packed_now(copy, dir, slot)) {
            Some(loaded) => {
                self.finish_open(copy, guard, Ok(loaded)).ok().flatten().map_or(Lookup::Missing, Lookup::Open)
            }
            None => Lookup::Closed { copy, dir, guard, table },
        }
    }

    /// Turns the result of [`Inner::load`] into a lease, or handles the failure.
    fn finish_open(
        self: &Arc<Inner>,
        copy: BlockCopy,
        guard: block::OpenGuard,
        loaded: Result<Block, WorkerError>,
    ) -> Result<Option<Lease>, WorkerError> {
        let block = copy.block;
        let mut state = self.state.lock();
        if !state.is_current(copy) {
            return Ok(None);
        }
        // Another reader may have opened the block meanwhile.
        match state.open.get(&block).cloned().map_or_else(|| loaded.map(Arc::new), Ok) {
            Ok(open) => {
                state.open.insert(block, Arc::clone(&open));
                guard.disarm();
                Ok(Some(Lease::new(Arc::clone(self), open)))
            }
            Err(error) if error.is_transient_disk_error() => Err(error),
            Err(error) => {
                self.metrics.damaged_blocks.inc();
                let is_evictable = state.tiers.get(block).is_some_and(|info| info.class == Class::Evictable);
                if is_evictable || state.slot_of(copy).is_some() {
                    warn!(%block, %error, "dropped a cached block that cannot be opened");
                    self.remove_block(&mut state, block, RemovalCause::Damaged);
                    return Ok(None);
                }
                if matches!(error, WorkerError::Damaged { .. } | WorkerError::Disk { .. }) {
                    self.record_corrupt_piece(&mut state, block, 0);
                }
                Err(error)
            }
        }
    }

    /// Opens the file of a committed block, and reads its table unless `table` is given. Blocking.
    pub(super) fn load(&self, copy: BlockCopy, dir: DirIndex, table: Option<PieceTable>) -> Result<Block, WorkerError> {
        let slot = self.state.lock().slot_of(copy);
        if let Some(slot) = slot {
            return self.load_packed(copy, dir, slot);
        }
        let table = table.map_or_else(|| self.read_table(copy, dir), Ok)?;
        let data = self.dir(dir).data(copy);
        let file = self.io.open(&data).map_err(|error| {
            self.read_failed(dir, &error);
            WorkerError::disk("open", &data, error)
        })?;
        Ok(Block::new(copy, dir, Some(file), table))
    }

    fn read_table(&self, copy: BlockCopy, dir: DirIndex) -> Result<PieceTable, WorkerError> {
        let meta = self.dir(dir).meta(copy);
        let bytes = self.io.read(&meta, sidecar::SIDECAR_BYTES_MAX).map_err(|error| {
            self.read_failed(dir, &error);
            WorkerError::disk("read", &meta, error)
        })?;
        let sidecar = Sidecar::decode(&bytes).ok().filter(|sidecar| sidecar.block == copy.block);
        sidecar.map(PieceTable::from).ok_or(WorkerError::Damaged { block: copy.block, offset: 0 })
    }

    /// Adds an empty block. Returns `None` if another task added it first.
    fn insert_empty(
        self: &Arc<Inner>,
        block: BlockId,
        length: u64,
        origin: &Origin,
    ) -> Result<Option<Lease>, WorkerError> {
        let invalid = || WorkerError::Invalid(format!("{block} of {length} bytes exceeds the maximum block size"));
        let presence = Presence::empty(length).ok_or_else(invalid)?;
        let checksums = Checksums::blank(length);
        let first_bytes = presence.bytes_of(0);
        let serial = self.next_serial();
        let mut state = self.state.lock();
        let size = AllocationSize { first_bytes, whole_bytes: length };
        let placement = match state.tiers.place_fetched(block, size) {
            Ok(placement) => placement,
            Err(AllocationError::Exists { .. }) => return Ok(None),
            Err(error) => return Err(error.into()),
        };
        placement.moves.iter().for_each(|step| self.evict(&mut state, step, RemovalCause::NoSpace));
        let namespace = self.metrics.spaces.index_of(origin.mount);
        let size = AllocationSize { first_bytes: 0, ..size };
        state.tiers.begin(block, placement.dir, namespace, Class::Evictable, Stage::Committed, size);
        state.stored.insert(block, CurrentCopy { serial, slot: None });
        let (mount, origin) = (origin.mount, Some(origin.clone()));
        let table =
            PieceTable { presence, checksums, mount, origin, class: Class::Evictable, is_extra: false, version: 0 };
        let open = Arc::new(Block::new(BlockCopy { block, serial }, placement.dir, None, table));
        state.open.insert(block, Arc::clone(&open));
        drop(state);
        Ok(Some(Lease::new(Arc::clone(self), open)))
    }

    /// Ends a lease. `is_client_access` tells whether a client used it.
    pub(super) fn close(&self, copy: BlockCopy, is_client_access: bool) {
        let mut state = self.state.lock();
        if !state.is_current(copy) {
            return;
        }
        if is_client_access {
            state.tiers.record_client_access(copy.block);
        }
        state.tiers.close(copy.block);
        let Some(info) = state.tiers.get(copy.block).filter(|info| info.opens == 0) else { return };
        if info.resident_bytes == 0 {
            self.remove_block(&mut state, copy.block, RemovalCause::Freed);
            return;
        }
        state.idle.push_back(copy);
        state.close_idle_files();
        if state.dirty.contains(&copy.block) {
            drop(state);
            self.wake.notify_one();
        }
    }
}

impl State {
    /// Closes the least recently used files beyond [`IDLE_FILES_MAX`].
    pub(super) fn close_idle_files(&mut self) {
        while self.idle.len() > IDLE_FILES_MAX {
            let Some(oldest) = self.idle.pop_front() else { break };
            self.close_if_unused(oldest);
        }
    }

    /// Closes the file of a block, unless the block is in use, was used recently or has an outdated sidecar.
    pub(super) fn close_if_unused(&mut self, copy: BlockCopy) {
        let is_unused = |state: &State| state.tiers.get(copy.block).is_some_and(|info| info.opens == 0);
        if !is_unused(self) || self.idle.contains(&copy) {
            return;
        }
        self.withdraw_warm(copy.block);
        if is_unused(self)
            && !self.dirty.contains(&copy.block)
            && let Some(block) = self.open.remove(&copy.block)
            && self.slot_of(block.copy).is_none()
        {
            self.closed.insert(block);
        }
    }
}
