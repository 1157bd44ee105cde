//! Parallel prefetch for sequential readers.
//!
//! Object stores limit the throughput of each connection, so a sequential reader is fed by several
//! ranged requests that run ahead of it. Its window opens at the first cache miss and grows with
//! the bytes read. Clients send one request per block or range: when a request ends, the window is
//! parked, and the request that starts at that offset resumes it. A read at any other offset starts
//! with an empty window, and an abandoned window cancels its fetches.
//!
//! Each step of that growth costs a round trip. On a late store, a stream from the start of a file
//! therefore gets a head start, which follows the measured latency and rate.
//!
//! The number of ranges follows the rate that the store's [`Flow`] measures. It rises above its initial
//! value only for a reader that waits for the store, so a slow reader holds no more than it can use.
//!
//! Prefetch never waits for resources. Without a free connection or enough memory a range is not
//! started, and the reader fetches it on demand.

use super::{Fetcher, Subscription};
use crate::block_store::{BlockStore, Lease, pieces_of};
use crate::config::WorkerConfig;
use crate::master_client::resolve::ResolvedFile;
use crate::recent::Recent;
use crate::sharded::{SHARDS, Sharded};
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tier::PIECE_BYTES;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use types::{BlockId, ContainerId};
use ufs::Flow;

/// Size of one ranged request. Ranges are aligned within their block.
pub const RANGE_BYTES: u64 = 4 << 20;
/// Bytes read before prefetch starts: socket buffers accept this much from a client that reads nothing.
const START_BYTES: u64 = 2 << 20;
/// Window size as a multiple of the bytes read.
const GROWTH: u64 = 4;
/// A store that answers sooner gives no head start, because the steps of a ramp cost its readers little time.
const LATE_LATENCY: Duration = Duration::from_millis(150);
/// A head start has the bytes that one connection moves in this many response times.
const HEAD_START_LATENCIES: f64 = 2.0;
/// The window is this many times smaller while too much prefetched data goes unread.
const WASTE_PENALTY: u64 = 8;
/// Maximum memory held by a range that is written to the cache as it arrives.
const CACHED_RANGE_BYTES: u64 = 2 << 20;
/// Prefetch may use 1/N of the memory budget, and one window 1/N of the cache.
const SHARE: u64 = 4;
/// Number of parked windows to keep. The table holds at most twice as many.
const PARKED_MAX: usize = 4096;
/// How long a parked window keeps its fetches.
const PARKED_TIMEOUT: Duration = Duration::from_secs(5);

/// Limits shared by all windows of a worker, and the parked windows.
pub struct Windows {
    /// The number of ranges in every window, if it does not follow the measured rate.
    parallelism: Option<usize>,
    requests: Arc<Semaphore>,
    memory_pieces: Arc<Semaphore>,
    requests_max: usize,
    memory_pieces_max: u64,
    /// Keeps dense prefetch, which waits for `requests`, from taking all of them.
    dense_slots: Semaphore,
    parked: Sharded<Recent<(ContainerId, u64), Parked>>,
    closed: CancellationToken,
}

struct Parked {
    window: Box<Window>,
    _expiry: Option<AbortOnDropHandle<()>>,
}

/// One prefetch request's share of the connections and of the memory budget.
pub struct Reservation {
    _request: OwnedSemaphorePermit,
    _memory: OwnedSemaphorePermit,
}

/// The prefetch state of one sequential reader. Offsets are within the file.
pub struct Window {
    store: BlockStore,
    downloads: Arc<Flow>,
    /// The most ranges that this reader has shown a use for.
    useful_ranges: usize,
    file: Arc<ResolvedFile>,
    position: u64,
    read_bytes: u64,
    /// The window is at least as large as if this many bytes had been read.
    head_start_bytes: u64,
    /// See [`Window::spans_reads`].
    spans_reads: bool,
    /// Everything between the position and this offset is cached or being fetched.
    frontier: u64,
    /// The prefetched ranges that are still unread, in file order.
    ranges: VecDeque<Prefetched>,
}

struct Prefetched {
    block: BlockId,
    bytes: Range<u64>,
    subscription: Subscription,
    /// Keeps the block from eviction until the reader has passed the range.
    _lease: Option<Arc<Lease>>,
}

impl Windows {
    pub fn new(config: &WorkerConfig, store: &BlockStore) -> Windows {
        let pieces = store.budget().total_bytes() / SHARE / PIECE_BYTES;
        // Prefetch may use half of a store's connections. The other half serves readers that are waiting.
        let requests = config.fetches_per_store / 2;
        Windows {
            parallelism: if requests == 0 { Some(1) } else { config.read_parallelism },
            requests: Arc::new(Semaphore::new(requests)),
            dense_slots: Semaphore::new(requests - requests / 4),
            memory_pieces: Arc::new(Semaphore::new(usize::try_from(pieces).expect("a budget is below a TiB"))),
            requests_max: requests,
            memory_pieces_max: pieces,
            parked: Sharded::new(|| Recent::new(PARKED_MAX / SHARDS)),
            closed: CancellationToken::new(),
        }
    }

    pub fn is_enabled(&self) -> bool {
        self.parallelism.is_none_or(|ranges| ranges > 1)
    }

    /// Takes the window of the read that ended at `offset` of the same object version.
    pub fn resume(&self, file: &ResolvedFile, offset: u64) -> Option<Box<Window>> {
        let mut window = self.parked.lock(file.container.0 ^ offset).remove(&(file.container, offset))?.window;
        window.spans_reads |= !offset.is_multiple_of(file.block_bytes);
        (window.file.origin() == file.origin()).then_some(window)
    }

    /// Keeps a window for the read that continues at its position.
    pub fn park(self: &Arc<Windows>, window: Box<Window>) {
        if window.position == window.file.length {
            return;
        }
        let key = (window.file.container, window.position);
        let shard_key = window.file.container.0 ^ window.position;
        let windows = Arc::clone(self);
        let expire = async move {
            windows.wait_for_expiry().await;
            let _expired = windows.parked.lock(shard_key).remove(&key);
        };
        let mut parked = self.parked.lock(shard_key);
        // Several readers can stop at one offset. They still need the fetches of the window that this one replaces.
        if let Some(Parked { window: replaced, .. }) = parked.remove(&key)
            && replaced.is_active()
        {
            let windows = Arc::clone(self);
            tokio::spawn(async move {
                windows.wait_for_expiry().await;
                drop(replaced);
            });
        }
        let expiry = window.is_active().then(|| AbortOnDropHandle::new(tokio::spawn(expire)));
        parked.insert(key, Parked { window, _expiry: expiry });
    }

    async fn wait_for_expiry(&self) {
        let _ = tokio::time::timeout(PARKED_TIMEOUT, self.closed.cancelled()).await;
    }

    /// Cancels the fetches of parked windows, so that a shutdown does not wait for them.
    pub fn close(&self) {
        self.closed.cancel();
    }

    /// Waits until dense prefetch may work on another range. Cancel-safe.
    pub(super) async fn dense_slot(&self) -> SemaphorePermit<'_> {
        self.dense_slots.acquire().await.expect("the semaphore stays open")
    }

    /// Waits for the resources of a range that is written to the cache. Cancel-safe.
    pub(super) async fn reserve(&self) -> Reservation {
        let memory = Arc::clone(&self.memory_pieces).acquire_many_owned(pieces_of(&(0..CACHED_RANGE_BYTES)).end);
        Reservation {
            _request: Arc::clone(&self.requests).acquire_owned().await.expect("the semaphore stays open"),
            _memory: memory.await.expect("the semaphore stays open"),
        }
    }

    fn is_half_used(&self) -> bool {
        self.requests.available_permits() <= self.requests_max / 2
            || (self.memory_pieces.available_permits() as u64) <= self.memory_pieces_max / 2
    }

    fn try_reserve(&self, bytes: u64) -> Option<Reservation> {
        let pieces = pieces_of(&(0..bytes)).end;
        Some(Reservation {
            _request: Arc::clone(&self.requests).try_acquire_owned().ok()?,
            _memory: Arc::clone(&self.memory_pieces).try_acquire_many_owned(pieces).ok()?,
        })
    }
}

impl Window {
    /// Opens a window at `position` for a reader that has already read `read_bytes` sequentially.
    pub fn new(
        store: BlockStore,
        downloads: Arc<Flow>,
        file: Arc<ResolvedFile>,
        position: u64,
        read_bytes: u64,
    ) -> Window {
        Window {
            store,
            downloads,
            useful_ranges: Flow::INITIAL_STREAM_WIDTH,
            file,
            position,
            read_bytes,
            head_start_bytes: 0,
            spans_reads: false,
            frontier: position,
            ranges: VecDeque::new(),
        }
    }

    pub fn read_bytes(&self) -> u64 {
        self.read_bytes
    }

    /// Returns whether the window has been resumed inside a block. Requests that meet only at block boundaries may be
    /// the parts of one range.
    pub fn spans_reads(&self) -> bool {
        self.spans_reads
    }

    /// Returns whether any prefetched range is still unread.
    pub fn is_active(&self) -> bool {
        !self.ranges.is_empty()
    }

    /// Returns whether the byte at the position was prefetched by this window.
    pub fn covers_position(&self) -> bool {
        self.current().is_some()
    }

    /// Subscribes to the fetch of the range at the position, if it can still deliver `piece` of its block.
    pub fn subscribe(&self, piece: u32) -> Option<Subscription> {
        self.current()?.subscription.share(piece)
    }

    fn current(&self) -> Option<&Prefetched> {
        self.ranges.front().filter(|range| range.bytes.contains(&self.position))
    }

    /// Gives the reader the head start that the latest measurements of its store call for.
    pub fn update_head_start(&mut self) {
        self.head_start_bytes = head_start_bytes(self.downloads.latency(), self.downloads.connection_bytes_per_s());
    }

    /// Records that the reader itself fetches everything up to `offset`.
    pub fn skip_to(&mut self, offset: u64) {
        self.frontier = self.frontier.max(offset);
    }

    /// Records that the reader has read up to `position`, and releases the data behind it.
    pub fn advance(&mut self, position: u64) {
        self.read_bytes += position - self.position;
        self.position = position;
        while let Some(range) = self.ranges.front().filter(|range| range.bytes.end <= position) {
            self.store.prefetch_budget().credit(range.bytes.end - range.bytes.start);
            self.ranges.pop_front();
        }
        if let Some(range) = self.current() {
            // The only error is a checksum mismatch, which reaches the reader through its corruption flags.
            let _ = range.subscription.advance_to(self.unread_pieces(range).start);
        }
    }

    /// Starts the ranges that now fit the window and lie before `limit`. Cancel-safe.
    ///
    /// Blocks for which `should_cache` is false are held in memory until they are read. With `is_load`,
    /// fetches wait for a slow disk instead of bypassing the cache.
    pub async fn fill(&mut self, fetcher: &Fetcher, limit: u64, is_load: bool, should_cache: impl Fn(BlockId) -> bool) {
        let windows = fetcher.windows();
        let block_bytes = self.file.block_bytes;
        self.skip_to(self.position);
        let end = limit.min(self.file.length).min(self.position.saturating_add(self.earned_bytes()));
        let width = windows.parallelism.unwrap_or_else(|| self.adapt_width(end));
        let horizon = end.min(self.position.saturating_add(RANGE_BYTES.saturating_mul(width as u64)));
        while self.frontier < horizon && self.range_count() < width {
            let Some(block) = self.file.container.block(self.frontier / block_bytes) else { return };
            let Some(origin) = self.file.origin() else { return };
            let block_range = self.file.range_of(block);
            let start = self.frontier - block_range.start;
            let length = block_range.end - block_range.start;
            if self.store.resident_bytes(block) == Some(length) {
                self.frontier = block_range.end;
                continue;
            }
            if fetcher.is_throttled(&self.file) && windows.is_half_used() {
                return;
            }
            let end = (start + 1).next_multiple_of(RANGE_BYTES).min(length).min(limit - block_range.start);
            let lease = match should_cache(block) {
                true if self.frontier - self.position > self.store.capacity_bytes() / SHARE => return,
                true => self.store.lease_to_fill(block, length, &origin).await.ok().map(Arc::new),
                false => None,
            };
            let memory_bytes = if lease.is_some() { CACHED_RANGE_BYTES } else { RANGE_BYTES };
            let Some(reservation) = windows.try_reserve(memory_bytes) else { return };
            let pieces = pieces_of(&(start..end));
            let offset_of = |piece: u32| (block_range.start + u64::from(piece) * PIECE_BYTES).min(block_range.end);
            self.frontier = offset_of(pieces.end);
            if let Some((pieces, subscription)) =
                fetcher.prefetch_range(&self.file, block, pieces, lease.clone(), is_load, reservation)
            {
                let bytes = offset_of(pieces.start)..offset_of(pieces.end);
                self.frontier = bytes.end;
                self.ranges.push_back(Prefetched { block, bytes, subscription, _lease: lease });
            }
        }
    }

    /// Returns how far ahead of the position the bytes read so far, or the head start, justify a range.
    fn earned_bytes(&self) -> u64 {
        let is_overdrawn = self.store.prefetch_budget().is_overdrawn();
        let credited_bytes = if is_overdrawn { self.read_bytes } else { self.read_bytes.max(self.head_start_bytes) };
        if credited_bytes < START_BYTES.min(2 * self.file.block_bytes) {
            return 0;
        }
        let penalty = if is_overdrawn { WASTE_PENALTY } else { 1 };
        credited_bytes * GROWTH / penalty
    }

    /// Counts the ranges of the window, and the one that the reader fetches on demand.
    fn range_count(&self) -> usize {
        self.ranges.len() + usize::from(!self.covers_position())
    }

    /// Returns the number of ranges for a window that may reach up to the offset `end`. Asks for more if they alone
    /// keep the reader waiting.
    fn adapt_width(&mut self, end: u64) -> usize {
        let allowed = self.downloads.stream_width();
        let width = self.useful_ranges.min(allowed);
        let is_full = self.frontier < end && self.range_count() == width;
        let is_waiting = || self.current().map_or(width == 1, |range| range.subscription.is_downloading());
        if !is_full || !is_waiting() {
            return width;
        }
        if width == allowed {
            self.downloads.record_limited_stream();
            return width;
        }
        self.useful_ranges = allowed;
        allowed
    }

    fn unread_pieces(&self, range: &Prefetched) -> Range<u32> {
        let base = self.file.range_of(range.block).start;
        pieces_of(&(range.bytes.start.max(self.position) - base..range.bytes.end - base))
    }
}

impl Drop for Window {
    /// Charges the unread data to the prefetch budget.
    fn drop(&mut self) {
        while let Some(range) = self.ranges.pop_front() {
            let block_range = self.file.range_of(range.block);
            let unread = self.unread_pieces(&range);
            range.subscription.abandon(
                self.store.prefetch_budget(),
                range.block,
                block_range.end - block_range.start,
                unread,
            );
        }
    }
}

/// Returns the head start for a store with this response time and this rate per connection.
///
/// If the reader stops early, the bytes that it has wasted occupy the link for a few response times. That is also what
/// a ramp would cost a reader that continues.
fn head_start_bytes(latency: Duration, bytes_per_s: f64) -> u64 {
    if latency < LATE_LATENCY {
        return 0;
    }
    (HEAD_START_LATENCIES * latency.as_secs_f64() * bytes_per_s) as u64
}

#[cfg(test)]
mod tests;
