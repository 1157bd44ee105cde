//! The read path: file data from workers, with a fallback to the under store.
//!
//! This file holds the state of an open file, and `reader` wraps it in the public API. `sequential` and `positioned`
//! implement the two kinds of read, and both get their data through `selector`.

mod batch;
pub(crate) mod copies;
pub(crate) mod dense;
pub(crate) mod fallback;
pub(crate) mod fallback_usage;
pub(crate) mod grants;
mod hedge;
pub(crate) mod hints;
mod integrity;
pub(crate) mod latency;
mod locality;
mod long_lived;
mod many;
mod opens;
mod plan;
mod positioned;
mod reader;
mod retry;
mod selector;
mod sequential;
mod throughput;

pub(crate) use hedge::Hedges;
pub use integrity::Integrity;
pub use reader::Reader;
pub use retry::ReadRetry;

use crate::error::tag;
use crate::transport::{BATCHED_BYTES_MAX, FdLease, ReadSpec};
use crate::units::signed;
use crate::{Error, FileStatus, FileSystem, Result, WorkerStatus};
use copies::Copies;
use parking_lot::Mutex;
use plan::BlockRange;
use proto::shared::dataserver::OpenUfsBlockOptions;
use sequential::Cursor;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use types::{ErrorKind, PersistenceState, Reason};

/// The number of concurrent under-store reads that a gRPC request allows a worker for one block.
const STORE_CONCURRENCY: i32 = 8;
/// The first read of an uncached file up to this size asks for no lease. The master learns of new blocks late, and a
/// larger file that has just been cached would lose more by that than the request costs.
const SMALL_MISS_BYTES_MAX: u64 = 1 << 20;

/// One generation of a file, opened on behalf of a [`Reader`].
struct Generation {
    fs: FileSystem,
    status: Arc<FileStatus>,
    /// See [`Reader::with_own_read_ahead`].
    caller_reads_ahead: bool,
    /// See [`Reader::with_end`].
    end: Option<u64>,
    cursor: Cursor,
    copies: Copies,
    integrity: Integrity,
    /// The leases of recent positioned reads, least recently used first.
    leases: Mutex<Vec<Arc<FdLease>>>,
    /// Whether the next read is the first one of a small file that no worker was known to cache.
    expects_miss: AtomicBool,
}

impl FileSystem {
    fn open_generation(&self, status: FileStatus) -> Result<Generation> {
        let path = || status.path.to_string();
        if status.folder {
            return Err(Error::IsDirectory { verb: "read", path: path() });
        }
        if let Some(target) = &status.symlink {
            let message = format!("it is a symbolic link to {target:?}; read the target, or use a FUSE mount");
            let verb = tag("read", Reason::Other);
            return Err(Error::Refused { verb, subject: path(), kind: ErrorKind::Precondition, message });
        }
        if !status.completed {
            return Err(Error::Incomplete { verb: "read", path: path() });
        }
        let covered = status.blocks.last().map_or(0, |block| block.offset + block.length);
        if covered != status.length {
            let what = format!("its blocks cover {covered} of {} bytes", status.length);
            return Err(Error::Message { verb: "read", subject: path(), what });
        }
        let is_uncached = status.persistence == PersistenceState::Persisted
            && status.cached_percent == 0
            && status.blocks.iter().all(|block| block.locations.is_empty());
        Ok(Generation {
            expects_miss: AtomicBool::new(is_uncached && status.length <= SMALL_MISS_BYTES_MAX),
            fs: self.clone(),
            status: Arc::new(status),
            caller_reads_ahead: false,
            end: None,
            cursor: Cursor::default(),
            copies: Copies::default(),
            integrity: Integrity::default(),
            leases: Mutex::default(),
        })
    }
}

impl Generation {
    /// Returns whether workers cache the data that they fetch for this reader.
    fn populates_cache(&self) -> bool {
        self.fs.config().read_caches && self.status.cacheable
    }

    /// Returns whether `worker` was reported to cache the block of `part`, when the file was opened or since.
    fn is_cached_on(&self, worker: &WorkerStatus, part: BlockRange) -> bool {
        self.status.blocks[part.index].locations.iter().any(|location| location.worker == worker.worker)
            || self.copies.has_found(worker, part)
    }

    /// Returns whether a read that is merely slow may be repeated on `worker`.
    fn can_hedge_on(&self, worker: &WorkerStatus, part: BlockRange) -> bool {
        self.is_cached_on(worker, part) && !self.fs.shared.workers.is_foreign(worker.worker)
    }

    /// Returns whether a worker may lease the block at `index`. Asking for a packed one would waste a round trip.
    fn may_lease(&self, index: usize) -> bool {
        self.status.blocks[index].length > types::PACKED_BYTES_MAX
            || self.status.persistence != PersistenceState::Persisted
    }

    /// Returns the offset at which sequential reads end.
    fn stream_end(&self) -> u64 {
        self.end.unwrap_or(u64::MAX).min(self.status.length)
    }

    /// Returns whether sequential reads end before the file does.
    fn ends_early(&self) -> bool {
        self.stream_end() < self.status.length
    }

    fn read_spec(&self, part: BlockRange, is_sequential: bool) -> ReadSpec {
        let config = self.fs.config();
        // A worker prefetches past the end of a stream's request, but not past that of a positioned read.
        let is_stream = is_sequential && !self.ends_early();
        let is_part_of_scan = self.caller_reads_ahead && part.length > BATCHED_BYTES_MAX;
        let expects_miss = self.expects_miss.swap(false, Ordering::Relaxed);
        ReadSpec {
            block: part.block,
            issuer: self.status.issuer,
            offset: part.offset,
            length: part.length,
            chunk_bytes: config.read_chunk_bytes,
            bypasses_cache: !self.status.ufs_path.is_empty() && !self.populates_cache(),
            may_lease: self.may_lease(part.index) && !expects_miss,
            grant: self.fs.shared.grants.take(self.status.file),
            prefetch_window: (is_stream || is_part_of_scan).then_some(config.prefetch_window),
        }
    }

    /// Returns the error for a stream that ended before it delivered `missing`.
    fn short_block_error(&self, missing: BlockRange) -> Error {
        Error::Short {
            path: self.status.path.to_string(),
            block: missing.block.to_string(),
            got: missing.offset,
            expected: self.status.blocks[missing.index].length,
        }
    }
}

/// Returns the under-store location of the block at `index` for a gRPC request, or `None` if the file has none.
pub(crate) fn store_options(status: &FileStatus, index: usize, populates_cache: bool) -> Option<OpenUfsBlockOptions> {
    let block = status.blocks.get(index)?;
    (!status.ufs_path.is_empty()).then(|| OpenUfsBlockOptions {
        ufs_path: Some(status.ufs_path.clone()),
        offset_in_file: Some(signed(block.offset)),
        block_size: Some(signed(block.length)),
        max_ufs_read_concurrency: Some(STORE_CONCURRENCY),
        mount_id: Some(status.mount_id),
        no_cache: Some(!populates_cache),
        file_length: Some(signed(status.length)),
        ..OpenUfsBlockOptions::default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{BlockStatus, ClientConfig};
    use proto::grpc::file::FileInfo;
    use types::ContainerId;

    /// Returns whether the first two reads of a persisted file ask for a lease.
    fn asks_for_leases(length: u64, cached_percent: u8) -> [bool; 2] {
        let block = ContainerId(7).block(0).expect("a small index");
        let info = FileInfo { file_id: Some((8 << 24) - 1), path: Some("/file".to_owned()), ..FileInfo::default() };
        let status = FileStatus {
            length,
            cached_percent,
            completed: true,
            persistence: PersistenceState::Persisted,
            blocks: vec![BlockStatus { block, offset: 0, length, locations: Vec::new() }],
            ..FileStatus::from_wire(info).expect("a valid status")
        };
        let fs =
            FileSystem::lazy(ClientConfig { masters: vec![("127.0.0.1".to_owned(), 0)], ..ClientConfig::default() });
        let file = fs.open_generation(status).expect("a readable file");
        [(); 2].map(|()| file.read_spec(BlockRange { index: 0, block, offset: 0, length }, false).may_lease)
    }

    #[tokio::test]
    async fn only_the_first_read_of_a_small_uncached_file_skips_the_lease() {
        assert_eq!(asks_for_leases(256 << 10, 0), [false, true]);
        assert_eq!(asks_for_leases(256 << 10, 100), [true, true]);
        assert_eq!(asks_for_leases(SMALL_MISS_BYTES_MAX + 1, 0), [true, true]);
    }
}
