//! Reads a block from the cache, or from the under store while filling the cache.
//!
//! A [`BlockRead`] is a cursor over one block. It returns only bytes that the master allows the caller to read, all
//! from one version. Each call of [`BlockRead::next_part`] takes a chunk from the current [`Source`]. If the source
//! cannot supply the chunk, the read switches to another one and tries again.
//!
//! - `lookup` finds a piece in the cache, or subscribes to a fetch on a miss.
//! - `prefetch` fetches ahead of sequential and strided readers.
//! - `bypass` avoids a disk that hangs.
//! - `refresh` resolves the file again when its metadata turns out to be stale.
//! - `stats` counts hits and misses.
//! - `activity` attributes bytes and waits to the reader and the directory.
//! - `first_reads` collects the reads that drive automatic warming.
//! - `throttle` applies the rate limits.

mod activity;
mod bypass;
pub mod first_reads;
mod lookup;
mod prefetch;
mod refresh;
mod stats;
mod throttle;

use crate::activity::ActivityRecorder;
use crate::block_store::{BlockStore, CorruptionFlag, Lease};
use crate::error::WorkerError;
use crate::hot::HotBlocks;
use crate::hot::extra::IncomingCopies;
use crate::master_client::resolve::{ResolvedFile, Resolver};
use crate::metrics::Metrics;
use crate::peers::Peers;
use crate::under_store::fetch::{AccessHistory, Fetcher, Received, Subscription, UNREAD_PIECES_MAX};
use bypass::DiskState;
use bytes::Bytes;
use first_reads::FirstReadLog;
use parking_lot::Mutex;
use prefetch::PrefetchState;
use refresh::Refreshes;
use rpc::{Content, Part};
use smallvec::SmallVec;
use stats::{CacheOutcome, ReadStats};
use std::ops::Range;
use std::sync::Arc;
use throttle::Allowance;
use tier::{Admission, PIECE_BYTES};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;
use types::history::Issuer;
use types::{BlockId, Principal, RateKind, WriteType};
use ufs::{Priority, RateLimits};

/// Queued reads may use 1/N of the memory budget.
const QUEUED_SHARE: u64 = 4;
/// Maximum attempts to get one chunk. An attempt fails if, for example, the block is evicted during the read.
const CHUNK_ATTEMPTS_MAX: usize = 64;

/// The components that all reads of a worker share.
pub struct Reads {
    pub store: BlockStore,
    pub resolver: Arc<Resolver>,
    pub fetcher: Fetcher,
    pub peers: Arc<dyn Peers>,
    pub history: AccessHistory,
    pub first_reads: FirstReadLog,
    pub hot_blocks: Arc<HotBlocks>,
    pub activity: Arc<ActivityRecorder>,
    pub incoming_copies: IncomingCopies,
    pub admission: Mutex<Admission>,
    pub metrics: Arc<Metrics>,
    pub rates: Arc<RateLimits>,
    /// Limits the memory, in pieces, that is fetched for reads queued behind another read. Without a limit they could
    /// use up the budget and deadlock the active read.
    pub queued_pieces: Arc<Semaphore>,
}

impl Reads {
    /// Creates the semaphore for [`Reads::queued_pieces`].
    pub fn queued_pieces_limit(store: &BlockStore) -> Arc<Semaphore> {
        let pieces = store.budget().total_bytes() / QUEUED_SHARE / PIECE_BYTES;
        Arc::new(Semaphore::new(usize::try_from(pieces).expect("a budget is below a TiB")))
    }
}

/// The range and options of a read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ReadSpec {
    pub block: BlockId,
    /// The issuer of the block's id, if the caller knows it.
    pub issuer: Option<Issuer>,
    /// Offset of the first byte within the block.
    pub offset: u64,
    /// `None` reads to the end of the block.
    pub length: Option<u64>,
    /// The read is positioned, so the caller may not need the bytes that follow it.
    pub positioned: bool,
    /// Missing bytes are fetched without being cached.
    pub no_cache: bool,
    /// The worker itself loads the block. A load overrides the admission rules and is not counted as a client's read.
    pub is_load: bool,
    /// The caller verifies checksums, so whole cached pieces are returned unverified, along with their checksums.
    pub unchecked: bool,
    /// The load follows a client's hint that it will read the block later. It is charged to the prefetch budget.
    pub is_hinted: bool,
    /// The load belongs to a warming job, so its bytes count as prefetched.
    pub is_warming: bool,
    /// Another worker reads the block, so the limits on clients do not apply.
    pub is_for_peer: bool,
}

impl ReadSpec {
    /// Describes a sequential read of the whole block.
    pub fn whole(block: BlockId) -> ReadSpec {
        ReadSpec {
            block,
            issuer: None,
            offset: 0,
            length: None,
            positioned: false,
            no_cache: false,
            is_load: false,
            unchecked: false,
            is_hinted: false,
            is_warming: false,
            is_for_peer: false,
        }
    }
}

/// A read in progress. It holds its lease on the block and its subscription to a fetch until it is dropped.
pub struct BlockRead {
    reads: Arc<Reads>,
    caller: Arc<Principal>,
    file: Arc<ResolvedFile>,
    spec: ReadSpec,
    /// The block's byte range within the file.
    block_range: Range<u64>,
    /// Offset within the block of the next byte to return.
    next_offset: u64,
    /// Offset within the block at which the read ends, exclusive.
    end_offset: u64,
    /// The cached copy of the block, which may lack pieces.
    lease: Option<Arc<Lease>>,
    /// The flags of the cached copies from which bytes have been returned.
    used_copies: SmallVec<CorruptionFlag, 1>,
    source: Source,
    /// Time of the first miss since the read last used the cache.
    missed_at: Option<Instant>,
    /// The admission policy's decision to cache the block or not. It is made once, at the first miss.
    admitted: Option<bool>,
    prefetch: PrefetchState,
    disk: DiskState,
    refreshes: Refreshes,
    stats: ReadStats,
    allowance: Allowance,
    phase: Phase,
}

/// The progress of a read, as its caller sees it.
enum Phase {
    /// The read is queued behind others, and holds a share of [`Reads::queued_pieces`] for its early fetch.
    Queued { _memory: OwnedSemaphorePermit },
    /// No bytes have been returned, so the read can still switch to another version of the file.
    Starting,
    /// The caller is sending the last chunk to the client.
    Sending,
    /// The caller has sent all chunks so far and waits for the next one.
    Waiting,
}

/// The place from which a read takes its next chunk.
enum Source {
    /// The read looks in the cache, and subscribes to a fetch if the piece is missing.
    Cache,
    /// The read takes chunks from the memory of a fetch.
    Fetch(Subscription),
    /// The read has fallen behind its fetch and takes the fetched pieces from the cache. It stays subscribed, because
    /// a fetch without readers is cancelled, and the remaining pieces would need a second request.
    CatchingUp(Subscription),
}

impl Source {
    /// Resets the source to the cache and returns the subscription that it held.
    fn take_subscription(&mut self) -> Option<Subscription> {
        match std::mem::replace(self, Source::Cache) {
            Source::Cache => None,
            Source::Fetch(subscription) | Source::CatchingUp(subscription) => Some(subscription),
        }
    }
}

struct Chunk {
    data: Content,
    /// Checksums of the pieces, for the caller to verify. Empty if the caller need not verify them.
    crcs: Vec<u32>,
}

impl From<Bytes> for Chunk {
    fn from(bytes: Bytes) -> Chunk {
        Chunk { data: bytes.into(), crcs: Vec::new() }
    }
}

impl BlockRead {
    /// Checks the caller's permission and the range. A range that extends beyond the block is truncated.
    pub async fn open(
        reads: Arc<Reads>,
        caller: impl Into<Arc<Principal>>,
        spec: ReadSpec,
    ) -> Result<BlockRead, WorkerError> {
        let caller = caller.into();
        let opened_at = Instant::now();
        let file = reads.resolver.for_issued_read(&caller, spec.block.container(), spec.issuer).await?;
        let mut read = BlockRead {
            block_range: 0..0,
            next_offset: spec.offset,
            end_offset: 0,
            lease: None,
            used_copies: SmallVec::new(),
            source: Source::Cache,
            missed_at: None,
            admitted: None,
            prefetch: PrefetchState::default(),
            disk: DiskState::Responsive,
            refreshes: Refreshes::default(),
            stats: ReadStats::start(&reads.metrics, file.mount, opened_at),
            allowance: Allowance::default(),
            phase: Phase::Starting,
            reads,
            caller,
            file,
            spec,
        };
        read.compute_range()?;
        read.init_prefetch();
        Ok(read)
    }

    /// Opens a read that is queued behind others. If its first piece is missing, the fetch starts now, provided that
    /// [`Reads::queued_pieces`] has memory for the result.
    pub async fn open_queued(
        reads: Arc<Reads>,
        caller: impl Into<Arc<Principal>>,
        spec: ReadSpec,
    ) -> Result<BlockRead, WorkerError> {
        let mut read = BlockRead::open(reads, caller, spec).await?;
        if read.is_finished() || !read.may_fetch_early() {
            return Ok(read);
        }
        let pieces = (read.block_length() - read.next_offset).div_ceil(PIECE_BYTES) + 1;
        let pieces = u32::try_from(pieces).unwrap_or(u32::MAX).min(UNREAD_PIECES_MAX);
        let Ok(memory) = Arc::clone(&read.reads.queued_pieces).try_acquire_many_owned(pieces) else { return Ok(read) };
        // An error is ignored, because the lookup is repeated when the read becomes active.
        if let Ok(None) = read.look_up(piece_of(read.next_offset)).await {
            read.phase = Phase::Queued { _memory: memory };
        }
        Ok(read)
    }

    /// Returns false if a read that rate limits may delay would take from the last half of [`Reads::queued_pieces`].
    fn may_fetch_early(&self) -> bool {
        let reads = &self.reads;
        let half = reads.store.budget().total_bytes() / QUEUED_SHARE / PIECE_BYTES / 2;
        !reads.rates.has_own(self.file.mount, &RateKind::ALL) || reads.queued_pieces.available_permits() as u64 > half
    }

    /// Returns the next 1 byte to 1 MiB, or `None` at the end. An error ends the read. Cancel-safe.
    pub async fn next(&mut self) -> Result<Option<Bytes>, WorkerError> {
        assert!(!self.spec.unchecked, "this read must verify checksums");
        let part = self.next_part().await?;
        Ok(part.map(|part| match part.data {
            Content::Bytes(bytes) => bytes,
            Content::File { .. } => unreachable!("only reads that the client verifies return file ranges"),
        }))
    }

    /// Works like [`BlockRead::next`], but also returns the checksums that the caller must verify.
    pub async fn next_part(&mut self) -> Result<Option<Part>, WorkerError> {
        if self.is_finished() {
            return Ok(None);
        }
        if self.has_returned_bytes() {
            self.phase = Phase::Waiting;
            self.report_access_pattern();
        } else {
            self.phase = Phase::Starting;
        }
        self.begin_wait();
        self.throttle().await;
        for _ in 0..CHUNK_ATTEMPTS_MAX {
            self.fill_window().await;
            match self.try_next_chunk().await {
                Ok(Some(chunk)) => {
                    if self.accept_chunk()? {
                        return Ok(Some(self.deliver(chunk)));
                    }
                }
                Ok(None) => {}
                Err(error) if error.is_transient_disk_error() => Box::pin(self.bypass_disk(error)).await?,
                // The store keeps a corrupt block that was pinned or was the only copy, but the under store has it.
                Err(WorkerError::Damaged { .. }) if self.file.key.is_some() => {
                    self.reads.store.drop_damaged(self.spec.block);
                    self.lease = None;
                }
                Err(error) => return Err(error),
            }
        }
        Err(WorkerError::Busy { what: "changes to a block during a read", limit: CHUNK_ATTEMPTS_MAX })
    }

    /// Returns the arguments for a read of the bytes that have not been returned yet.
    pub fn remainder(&self) -> (Arc<Reads>, Arc<Principal>, ReadSpec) {
        let spec = ReadSpec { offset: self.next_offset, length: Some(self.end_offset - self.next_offset), ..self.spec };
        (Arc::clone(&self.reads), Arc::clone(&self.caller), spec)
    }

    /// Returns whether all bytes of the range have been returned.
    pub fn is_finished(&self) -> bool {
        self.next_offset >= self.end_offset
    }

    /// Makes one attempt to get the next chunk. `None` means that the state has changed and the caller should retry.
    async fn try_next_chunk(&mut self) -> Result<Option<Chunk>, WorkerError> {
        if let Source::Fetch(subscription) = &self.source {
            let max_bytes = (self.end_offset - self.next_offset).min(self.allowance.chunk_bytes);
            // The fetch may have begun as a prefetch, but this read now waits for it.
            subscription.promote(if self.spec.is_load { Priority::Bulk } else { Priority::Reader });
            match subscription.receive(self.next_offset, max_bytes).await {
                Received::Bytes(bytes) => {
                    self.count_chunk(bytes.len(), CacheOutcome::Miss);
                    return Ok(Some(bytes.into()));
                }
                Received::Unavailable => {
                    self.source = self.source.take_subscription().map_or(Source::Cache, Source::CatchingUp);
                    self.missed_at = None;
                }
                Received::Failed(error) => {
                    let may_retry = self.may_retry_fetch(subscription, &error);
                    self.source = Source::Cache;
                    if !may_retry {
                        self.refresh_after_failed_fetch(error).await?;
                    }
                }
            }
        }
        match self.look_up(piece_of(self.next_offset)).await? {
            Some(lease) => self.read_cached(&lease).await,
            None => Ok(None),
        }
    }

    /// Decides whether the chunk that was just obtained may be returned. A cached copy can turn out to be corrupt at any
    /// time, through another reader's fetch. That fails a read that has returned bytes of the copy. Any other read
    /// drops the copy and the chunk, and tries again.
    fn accept_chunk(&mut self) -> Result<bool, WorkerError> {
        self.used_copies.iter().try_for_each(CorruptionFlag::check)?;
        let Some(flag) = self.lease.as_deref().map(Lease::corruption) else { return Ok(true) };
        if flag.check().is_err() {
            self.lease = None;
            self.source = Source::Cache;
            return Ok(false);
        }
        if !self.used_copies.iter().any(|used| used.is_same(flag)) {
            self.used_copies.push(flag.clone());
        }
        Ok(true)
    }

    /// Returns whether a failed fetch should be replaced by a new one.
    ///
    /// If the request was sent before this read missed, the under store may have recovered since. Few fetches are that
    /// old, which bounds the retries. A retry cannot help once bytes of a corrupt response have been returned.
    fn may_retry_fetch(&self, subscription: &Subscription, error: &WorkerError) -> bool {
        let returned_corrupt_bytes = self.has_returned_bytes() && error.is_store_corruption();
        if returned_corrupt_bytes || matches!(error, WorkerError::Stopping) {
            return false;
        }
        self.missed_at.is_some_and(|missed_at| subscription.was_requested_before(missed_at))
    }

    /// Moves the cursor past a chunk and wraps the chunk for the caller.
    fn deliver(&mut self, Chunk { data, crcs }: Chunk) -> Part {
        self.next_offset += u64::try_from(data.len()).expect("a chunk is at most a MiB");
        self.phase = Phase::Sending;
        self.disk.reset_timeout();
        self.advance_window();
        Part { data, crcs, is_last: self.is_finished(), is_hit: self.stats.is_last_chunk_hit }
    }

    /// Computes `block_range` and `end_offset` from the file's metadata, and discards the prefetch window.
    fn compute_range(&mut self) -> Result<(), WorkerError> {
        let file = &self.file;
        let spec = &self.spec;
        self.prefetch.window = None;
        self.block_range = if file.complete {
            file.range_of(spec.block)
        } else if matches!(file.write_type, WriteType::TryCache | WriteType::AsyncThrough)
            && (file.owner == self.caller.user || file.draft.is_some())
        {
            // The master resolves a draft only for its writer, who need not own the file that it replaces.
            // If a file does not fit the cache, its writer reads the committed blocks back to upload them.
            let start = spec.block.index().saturating_mul(file.block_bytes);
            start..start.saturating_add(self.reads.store.resident_bytes(spec.block).unwrap_or(0))
        } else {
            return Err(WorkerError::Incomplete { container: file.container });
        };
        let length = self.block_length();
        if length == 0 {
            return Err(WorkerError::NotHere { block: spec.block });
        }
        if spec.offset > length {
            return Err(WorkerError::Invalid(format!(
                "{} has {length} bytes, the read begins at {}; read within the block",
                spec.block, spec.offset
            )));
        }
        self.end_offset = spec.length.map_or(length, |requested| spec.offset.saturating_add(requested).min(length));
        Ok(())
    }

    fn has_returned_bytes(&self) -> bool {
        matches!(self.phase, Phase::Sending | Phase::Waiting)
    }

    fn block_length(&self) -> u64 {
        self.block_range.end - self.block_range.start
    }

    /// Converts an offset within the block to an offset within the file.
    fn file_offset(&self, block_offset: u64) -> u64 {
        self.block_range.start + block_offset
    }

    /// Returns the index after the last piece that the read touches.
    fn end_piece(&self) -> u32 {
        piece_of(self.end_offset - 1) + 1
    }
}

impl Drop for BlockRead {
    /// Does the bookkeeping of a read, whether it finished, failed or was abandoned. No step waits.
    fn drop(&mut self) {
        self.report_access_pattern();
        self.record_block_access();
        self.count_read();
        self.record_unfinished_wait();
        self.record_first_read();
        self.settle_prefetch_budget();
        self.reads.metrics.active_reads.dec();
    }
}

fn piece_of(offset: u64) -> u32 {
    tier::piece_of(offset).expect("the offset lies within the block")
}
