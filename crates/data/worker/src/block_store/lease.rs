//! Opens and closes blocks. A lease protects its block from eviction, and recently used files stay open.

use super::block::{self, Block, Lease, PieceTable};
use super::disk::FAILOVER_TIMEOUT;
use super::layout::BlockCopy;
use super::sidecar::{self, Origin, Sidecar};
use super::table::Opened;
use super::{BlockStore, Inner, Lookup};
use crate::error::WorkerError;
use crate::metrics::namespaces::RemovalCause;
use futures::future::join_all;
use rpc::Checksums;
use std::collections::BTreeMap;
use std::sync::Arc;
use tier::{AllocationError, AllocationSize, Class, Presence, Stage};
use tracing::warn;
use types::{BlockId, DirIndex};

/// Number of blocks opened in one call to their disk.
const OPEN_BATCH_SIZE: usize = 8;

impl BlockStore {
    /// Opens a committed block and protects it from eviction while the lease lives. Returns `None` if it is not cached.
    /// An evictable or packed block that cannot be opened is dropped and counts as not cached. Cancel-safe.
    pub async fn lease(&self, block: BlockId) -> Result<Option<Lease>, WorkerError> {
        self.inner.lease(block).await
    }

    /// Like [`BlockStore::lease`], but does not wait for the state lock. An eviction that is already under way may
    /// therefore still remove the block, as a free would.
    pub async fn lease_to_read(&self, block: BlockId) -> Result<Option<Lease>, WorkerError> {
        self.inner.finish_lookup(self.inner.lookup_to_read(block)).await
    }

    /// Like [`BlockStore::lease_to_read`] for several blocks. A block that cannot be opened yields `None`.
    pub async fn leases(&self, blocks: &[BlockId]) -> Vec<Option<Lease>> {
        self.inner.leases(blocks).await
    }

    /// Like [`BlockStore::lease`], for a caller that will fill in missing pieces. Adds an empty block if it is not
    /// cached. A cached copy with another origin or length is dropped first, so that data of two versions never mixes.
    pub async fn lease_to_fill(&self, block: BlockId, length: u64, origin: &Origin) -> Result<Lease, WorkerError> {
        for _ in 0..3 {
            if let Some(lease) = self.inner.lease(block).await? {
                if lease.length() == length && lease.is_compatible_with(origin) {
                    return Ok(lease.into_filler());
                }
                drop(lease);
                self.drop_block(block, RemovalCause::Replaced);
            }
            if let Some(lease) = self.inner.insert_empty(block, length, origin)? {
                return Ok(lease.into_filler());
            }
        }
        Err(WorkerError::Busy { what: "changes to one block", limit: 3 })
    }
}

impl Inner {
    pub(super) async fn lease(self: &Arc<Inner>, block: BlockId) -> Result<Option<Lease>, WorkerError> {
        self.finish_lookup(self.lookup(block)).await
    }

    async fn finish_lookup(self: &Arc<Inner>, lookup: Lookup) -> Result<Option<Lease>, WorkerError> {
        match lookup {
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
        let mut leases = Vec::with_capacity(blocks.len());
        let mut closed = BTreeMap::<_, Vec<_>>::new();
        for (index, block) in blocks.iter().enumerate() {
            leases.push(match self.lookup_to_read(*block) {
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
        let opened = self.state.lock().blocks.open(block);
        self.load_now(opened)
    }

    fn lookup_to_read(self: &Arc<Inner>, block: BlockId) -> Lookup {
        self.load_now(self.blocks.open(block))
    }

    fn load_now(self: &Arc<Inner>, opened: Option<Opened>) -> Lookup {
        let Some(Opened { copy, dir, slot, block: loaded, table }) = opened else { return Lookup::Missing };
        if let Some(loaded) = loaded {
            return Lookup::Open(Lease::new(Arc::clone(self), loaded));
        }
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
        let open = match loaded {
            Ok(loaded) => self.blocks.attach(loaded),
            Err(error) => self.handle_failed_load(copy, error)?,
        };
        let Some(open) = open else { return Ok(None) };
        guard.disarm();
        Ok(Some(Lease::new(Arc::clone(self), open)))
    }

    fn handle_failed_load(&self, copy: BlockCopy, error: WorkerError) -> Result<Option<Arc<Block>>, WorkerError> {
        let block = copy.block;
        let mut state = self.state.lock();
        if !state.is_current(copy) {
            return Ok(None);
        }
        // Another reader may have opened the block meanwhile.
        if let Some(open) = self.blocks.loaded(block) {
            return Ok(Some(open));
        }
        if error.is_transient_disk_error() {
            return Err(error);
        }
        self.metrics.damaged_blocks.inc();
        let is_evictable = state.tiers.get(block).is_some_and(|info| info.class == Class::Evictable);
        if is_evictable || self.blocks.slot_of(copy).is_some() {
            warn!(%block, %error, "dropped a cached block that cannot be opened");
            self.remove_block(&mut state, block, RemovalCause::Damaged);
            return Ok(None);
        }
        if matches!(error, WorkerError::Damaged { .. } | WorkerError::Disk { .. }) {
            self.record_corrupt_piece(&mut state, block, 0);
        }
        Err(error)
    }

    /// Opens the file of a committed block, and reads its table unless `table` is given. Blocking.
    pub(super) fn load(&self, copy: BlockCopy, dir: DirIndex, table: Option<PieceTable>) -> Result<Block, WorkerError> {
        if let Some(slot) = self.blocks.slot_of(copy) {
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
        let issuer = self.issuer_of(block);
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
        let mount = origin.mount;
        let origin = Some(origin.clone());
        let table = PieceTable {
            presence,
            checksums,
            mount,
            issuer,
            origin,
            class: Class::Evictable,
            is_extra: false,
            version: 0,
        };
        let open = Arc::new(Block::new(BlockCopy { block, serial }, placement.dir, None, table));
        state.set_current(open.copy, None, Some(Arc::clone(&open)));
        drop(state);
        Ok(Some(Lease::new(Arc::clone(self), open)))
    }

    /// Ends a lease. `is_client_access` tells whether a client used it.
    pub(super) fn close(&self, copy: BlockCopy, is_client_access: bool) {
        let after = self.blocks.close(copy, is_client_access);
        if after.should_remove {
            return self.remove_if_empty(copy);
        }
        if after.should_save {
            self.wake.notify_one();
        }
        if after.should_apply_uses {
            self.state.try_apply_uses();
        }
    }

    fn remove_if_empty(&self, copy: BlockCopy) {
        let mut state = self.state.lock();
        let is_empty = state.tiers.get(copy.block).is_some_and(|info| info.opens == 0 && info.resident_bytes == 0);
        if is_empty && state.is_current(copy) {
            self.remove_block(&mut state, copy.block, RemovalCause::Freed);
        }
    }
}
