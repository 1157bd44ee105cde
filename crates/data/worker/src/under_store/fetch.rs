//! Fetches missing pieces from under stores, once for all concurrent readers.
//!
//! A fetch is a ranged read of one object version. On a miss, a reader subscribes to the fetch that covers its piece
//! or starts one. [`Fetcher`] keeps the table of running fetches, and `shared` implements a single fetch. `window`
//! prefetches for sequential readers, `pattern` predicts positioned reads, and `dense` fetches the ranges that a client
//! expects to read.

mod dense;
mod history;
mod pattern;
mod shared;
#[cfg(test)]
mod tests;
mod verify;
mod window;

pub use history::AccessHistory;
pub use pattern::{FileLayout, ISOLATED_PIECES, MISS_PIECES};
pub use shared::{Received, Subscription, UNREAD_PIECES_MAX};
pub use window::{RANGE_BYTES, Window, Windows};

use crate::activity::Requester;
use crate::block_store::{BlockStore, Lease, Origin};
use crate::budget::Budget;
use crate::error::WorkerError;
use crate::master_client::resolve::{ResolvedFile, Resolver};
use crate::metrics::Metrics;
use crate::recent::Recent;
use crate::under_store::mounts::{Mounts, parse_key};
use hashbrown::HashMap;
use parking_lot::{Mutex, MutexGuard};
use shared::{AHEAD_PIECES, FetchPlan, SharedFetch};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use tier::PIECE_BYTES;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio_util::task::TaskTracker;
use types::{BlockId, Fingerprint, MountId};
use ufs::{Flow, Priority};
use verify::ObjectChecks;
use window::Reservation;

/// Maximum concurrent prefetches of predicted reads. The limit leaves most connections for demand reads.
const PREDICTED_FETCHES_MAX: usize = 16;
/// Number of loads whose object headers are remembered. The master requests lost ones from the store.
const REMEMBERED_HEADERS: usize = 1_024;

/// The pieces that a reader needs after a miss. Piece indexes are within the block, and ends are exclusive.
pub struct FetchRequest {
    pub block: BlockId,
    pub origin: Origin,
    /// The block's byte range within the object.
    pub block_range: Range<u64>,
    /// The piece that the reader needs next.
    pub first_piece: u32,
    /// End of the pieces that the reader has requested. All other fetched pieces are charged to the prefetch budget.
    /// For a pure prefetch this equals `first_piece`.
    pub demand_end: u32,
    /// End of the pieces to fetch. An excess beyond the end of the block is fetched from before `first_piece` instead,
    /// because many file formats keep their metadata in a footer.
    pub readahead_end: u32,
    /// The block that caches the pieces. With `None` they are not cached, and the fetch is not shared.
    pub lease: Option<Arc<Lease>>,
    /// The fetch waits for a slow disk instead of bypassing the cache.
    pub is_load: bool,
    pub requester: Option<Requester>,
}

/// The result of [`Fetcher::attach`].
pub enum Attached {
    Subscribed(Subscription),
    /// The piece has been cached since the reader missed it.
    Cached,
}

/// A handle to all fetches of a worker.
#[derive(Clone)]
pub struct Fetcher {
    inner: Arc<Inner>,
}

struct Inner {
    budget: Arc<Budget>,
    metrics: Arc<Metrics>,
    mounts: Arc<Mounts>,
    resolver: Arc<Resolver>,
    runtime: Handle,
    tasks: TaskTracker,
    /// This lock is taken before the lock of any single fetch.
    running: Mutex<FetchTable>,
    windows: Arc<Windows>,
    store: BlockStore,
    predicted_slots: Arc<Semaphore>,
    checks: ObjectChecks,
    /// The headers of recently loaded objects, by their first block.
    loaded_headers: Mutex<Recent<BlockId, BTreeMap<String, String>>>,
}

/// The running fetches that fill the cache, by block.
#[derive(Default)]
struct FetchTable(HashMap<BlockId, Vec<Arc<SharedFetch>>>);

impl FetchTable {
    fn of_block(&self, block: BlockId) -> &[Arc<SharedFetch>] {
        self.0.get(&block).map_or(&[], Vec::as_slice)
    }

    /// Returns whether a fetch holds the piece in memory or will download it.
    fn covers(&self, block: BlockId, piece: u32) -> bool {
        self.of_block(block).iter().any(|fetch| fetch.covers(piece))
    }

    fn insert(&mut self, block: BlockId, fetch: Arc<SharedFetch>) {
        self.0.entry(block).or_default().push(fetch);
    }

    fn remove(&mut self, block: BlockId, fetch: &Arc<SharedFetch>) {
        let Some(fetches) = self.0.get_mut(&block) else { return };
        fetches.retain(|other| !Arc::ptr_eq(other, fetch));
        if fetches.is_empty() {
            self.0.remove(&block);
        }
    }
}

impl Fetcher {
    /// Creates a fetcher whose downloads run on the current runtime and are tracked by `tasks`.
    pub fn new(
        store: &BlockStore,
        metrics: Arc<Metrics>,
        mounts: Arc<Mounts>,
        resolver: Arc<Resolver>,
        tasks: TaskTracker,
        windows: Windows,
    ) -> Fetcher {
        let inner = Inner {
            budget: Arc::clone(store.budget()),
            metrics,
            mounts,
            resolver,
            runtime: Handle::current(),
            tasks,
            running: Mutex::default(),
            windows: Arc::new(windows),
            store: store.clone(),
            predicted_slots: Arc::new(Semaphore::new(PREDICTED_FETCHES_MAX)),
            checks: ObjectChecks::new(),
            loaded_headers: Mutex::new(Recent::new(REMEMBERED_HEADERS)),
        };
        Fetcher { inner: Arc::new(inner) }
    }

    /// Removes and returns the object headers that a load of `block` has received. Only a file's first block has any.
    pub fn take_headers(&self, block: BlockId) -> Option<BTreeMap<String, String>> {
        self.inner.loaded_headers.lock().remove(&block)
    }

    /// Subscribes to the fetch that covers the request's first piece, or starts one. Never waits.
    pub fn attach(&self, request: FetchRequest) -> Result<Attached, WorkerError> {
        let key = parse_key(&request.origin.key)?;
        let block = request.block;
        let piece = request.first_piece;
        let origin = &request.origin;
        // The table stays locked until a new fetch is in it, so that concurrent misses send one request.
        let table = self.inner.running.lock();
        let running = table.of_block(block);
        if let Some(lease) = &request.lease {
            if let Some(subscription) = running.iter().find_map(|fetch| fetch.try_subscribe(piece, origin)) {
                return Ok(Attached::Subscribed(subscription));
            }
            // A fetch releases a piece only after caching it, so checking the cache second cannot overlook a piece.
            if lease.has(piece) {
                return Ok(Attached::Cached);
            }
        }
        let is_caching = request.lease.is_some();
        let pieces = request.claim_pieces(running);
        // A fetch stays close to its reader, so it cannot waste more than this beyond the demand.
        let readahead = request.demand_end..pieces.end.min(request.demand_end + AHEAD_PIECES);
        if is_caching {
            let prefetch_budget = self.inner.store.prefetch_budget();
            prefetch_budget.charge(block, request.block_length(), pieces.start..piece);
            prefetch_budget.charge(block, request.block_length(), readahead.clone());
        }
        // A pure prefetch must run without a reader. The readahead of a demand read is short enough to finish anyway.
        let is_prefetch = request.demand_end <= piece;
        let detached_end = if is_prefetch { readahead.end } else { pieces.start };
        // Stores limit each connection, so large concurrent fetches are faster as separate requests.
        let wanted_end = if is_prefetch { request.readahead_end } else { request.demand_end };
        let is_small = wanted_end < piece + MISS_PIECES;
        let may_merge = is_caching && !running.is_empty() && is_small;
        if may_merge && let Some(fetch) = running.iter().find(|fetch| fetch.try_extend(&pieces, detached_end, origin)) {
            return Ok(Attached::Subscribed(fetch.subscribe(piece)));
        }
        let FetchRequest { origin, block_range, lease, is_load, requester, .. } = request;
        let plan = FetchPlan { block, origin, key, block_range, lease, may_merge, is_load, requester };
        let fetch = SharedFetch::new(pieces, detached_end, plan.origin.clone(), plan.cache_mode(), plan.priority());
        if !is_prefetch && !is_load {
            fetch.priority.raise(Priority::Reader);
        }
        Ok(Attached::Subscribed(self.start(table, fetch, plan, piece)))
    }

    /// Starts a fetch for a prefetch window. It covers the first run of `pieces` that is neither cached nor being
    /// fetched. Returns that run and the window's subscription.
    fn prefetch_range(
        &self,
        file: &ResolvedFile,
        block: BlockId,
        mut pieces: Range<u32>,
        lease: Option<Arc<Lease>>,
        is_load: bool,
        reservation: Reservation,
    ) -> Option<(Range<u32>, Subscription)> {
        let origin = file.origin()?;
        let key = parse_key(&origin.key).ok()?;
        let table = self.inner.running.lock();
        if let Some(lease) = &lease {
            let is_missing = |piece: &u32| !table.covers(block, *piece) && !lease.has(*piece);
            pieces.start = pieces.clone().find(is_missing)?;
            pieces.end = pieces.clone().skip(1).find(|piece| !is_missing(piece)).unwrap_or(pieces.end);
        }
        let block_range = file.range_of(block);
        let plan = FetchPlan { block, origin, key, block_range, lease, may_merge: false, is_load, requester: None };
        let fetch =
            SharedFetch::new(pieces.clone(), pieces.start, plan.origin.clone(), plan.cache_mode(), plan.priority());
        let subscription = self.start(table, fetch.with_reservation(reservation), plan, pieces.start);
        Some((pieces, subscription))
    }

    /// Subscribes the first reader at `piece`, registers the fetch if it fills the cache, and spawns its download.
    fn start(
        &self,
        mut table: MutexGuard<'_, FetchTable>,
        fetch: SharedFetch,
        plan: FetchPlan,
        piece: u32,
    ) -> Subscription {
        let fetch = Arc::new(fetch);
        // A fetch without readers is cancelled, so the first reader subscribes before the task starts.
        let subscription = fetch.subscribe(piece);
        if plan.lease.is_some() {
            table.insert(plan.block, Arc::clone(&fetch));
        }
        drop(table);
        // The download has its own task, because it must outlive this reader if others have joined.
        self.inner.tasks.spawn_on(shared::run(Arc::clone(&self.inner), fetch, plan), &self.inner.runtime);
        subscription
    }

    /// Returns whether rate limits may keep the fetches of a namespace waiting while those of others proceed. Its
    /// prefetch then leaves half of every shared pool to the others.
    fn is_throttled(&self, file: &ResolvedFile) -> bool {
        self.inner.mounts.rates.has_own(file.mount, &types::RateKind::ALL)
    }

    pub fn checks(&self) -> &ObjectChecks {
        &self.inner.checks
    }

    pub fn windows(&self) -> &Arc<Windows> {
        &self.inner.windows
    }

    /// Returns whether an object can be read in ranges without losing a checksum verification.
    pub async fn splits_whole_read(&self, mount: MountId, version: &Fingerprint) -> Result<bool, WorkerError> {
        Ok(self.inner.mounts.get_unchecked(mount).await?.store.splits_whole_read(version))
    }

    /// Returns the downloads from the store of a mount.
    pub async fn downloads(&self, mount: MountId) -> Result<Arc<Flow>, WorkerError> {
        Ok(Arc::clone(self.inner.mounts.get_unchecked(mount).await?.layered.downloads()))
    }

    /// Prefetches a byte range of a file in the background. Parts that fail or exceed [`PREDICTED_FETCHES_MAX`] are
    /// left for the reader to fetch on demand.
    pub fn prefetch_predicted(&self, file: &ResolvedFile, range: Range<u64>) {
        let mut offset = range.start;
        while offset < range.end {
            let Some(block) = file.container.block(offset / file.block_bytes) else { return };
            let Some(origin) = file.origin() else { return };
            let block_range = file.range_of(block);
            let end = range.end.min(block_range.end).min(offset + u64::from(AHEAD_PIECES) * PIECE_BYTES);
            let to_piece = |index: u64| u32::try_from(index).unwrap_or(tier::MAX_PIECES);
            let first_piece = to_piece((offset - block_range.start) / PIECE_BYTES);
            let end_piece = to_piece((end - block_range.start).div_ceil(PIECE_BYTES));
            offset = end;
            if self.inner.store.resident_bytes(block) == Some(block_range.end - block_range.start) {
                continue;
            }
            if self.is_throttled(file) && self.inner.predicted_slots.available_permits() <= PREDICTED_FETCHES_MAX / 2 {
                return;
            }
            let Ok(slot) = Arc::clone(&self.inner.predicted_slots).try_acquire_owned() else { return };
            let fetcher = self.clone();
            let prefetch = async move {
                let subscription = fetcher.attach_prefetch(block, origin, block_range, first_piece..end_piece).await;
                // The fetch continues without a subscriber, and occupies the slot until it ends.
                if let Some(subscription) = subscription {
                    subscription.detach().finished().await;
                }
                drop(slot);
            };
            self.inner.tasks.spawn_on(prefetch, &self.inner.runtime);
        }
    }

    /// Starts a prefetch at the first of `pieces` that is neither cached nor being fetched.
    async fn attach_prefetch(
        &self,
        block: BlockId,
        origin: Origin,
        block_range: Range<u64>,
        pieces: Range<u32>,
    ) -> Option<Subscription> {
        let lease = self.inner.store.lease_to_fill(block, block_range.end - block_range.start, &origin).await.ok()?;
        let first_piece = {
            let table = self.inner.running.lock();
            pieces.clone().find(|piece| !lease.has(*piece) && !table.covers(block, *piece))?
        };
        let request = FetchRequest {
            block,
            origin,
            block_range,
            first_piece,
            demand_end: first_piece,
            readahead_end: pieces.end,
            lease: Some(Arc::new(lease)),
            is_load: false,
            requester: None,
        };
        match self.attach(request) {
            Ok(Attached::Subscribed(subscription)) => Some(subscription),
            Ok(Attached::Cached) | Err(_) => None,
        }
    }

    /// Counts the readers that are subscribed to fetches of a block.
    #[cfg(test)]
    fn subscriber_count(&self, block: BlockId) -> usize {
        self.inner.running.lock().of_block(block).iter().map(|fetch| fetch.subscriber_count()).sum()
    }

    /// Waits until the block has no running fetch. By then every fetched piece that could be cached is cached.
    pub async fn wait_for_fetches(&self, block: BlockId) {
        loop {
            let fetch = self.inner.running.lock().of_block(block).first().cloned();
            let Some(fetch) = fetch else { return };
            fetch.finished().await;
        }
    }
}

impl FetchRequest {
    fn block_length(&self) -> u64 {
        self.block_range.end - self.block_range.start
    }

    /// Chooses the pieces for a new fetch. The range stops at pieces that are cached or belong to one of the block's
    /// `running` fetches. A running fetch that is still far from the first piece is shortened instead.
    fn claim_pieces(&self, running: &[Arc<SharedFetch>]) -> Range<u32> {
        let piece_count = tier::piece_count(self.block_length()).unwrap_or(tier::MAX_PIECES);
        let first = self.first_piece;
        let Some(lease) = &self.lease else { return first..self.demand_end.min(piece_count) };
        let readahead_end = self.readahead_end.max(first + 1);
        let excess_pieces = if running.is_empty() { readahead_end.saturating_sub(piece_count).min(first) } else { 0 };
        let missing_before = (first - excess_pieces..first).rev().take_while(|piece| !lease.has(*piece));
        let start = missing_before.last().unwrap_or(first);
        let mut end = readahead_end.min(piece_count);
        for fetch in running {
            end = fetch.resolve_overlap(first..end);
        }
        start..lease.missing_until(first, end).max(first + 1)
    }
}
