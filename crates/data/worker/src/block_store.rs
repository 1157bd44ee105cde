//! The block store: cached blocks in local directories with quotas.
//!
//! A block may be partly present, and each piece has a checksum. Accounting lives in [`tier::Tiers`], under one briefly
//! held lock, for which reads do not wait. The block store never contacts a master or an under store.
//!
//! Disk IO runs on blocking threads. Callers that cannot wait, such as a dropped lease or an eviction, queue their work
//! for [`BlockStore::run_maintenance`]. This file holds the shared state; the submodules implement the operations.

mod access_log;
mod accesses;
mod assembling;
mod batches;
mod block;
mod closed;
mod corrupt;
mod corruption_flag;
mod demote;
mod disk;
mod evict;
mod extra;
mod health;
mod history;
pub mod io;
mod layout;
mod lease;
mod link;
mod maintenance;
mod migrate;
mod open;
mod pack;
mod prefetch_budget;
mod probe;
mod problems;
mod reconfigure;
mod repair;
mod report;
mod reserve;
mod saved_order;
mod scan;
mod scrub;
mod siblings;
mod sidecar;
mod state_lock;
mod stream;
mod table;
#[cfg(test)]
mod tests;
mod throttle;

pub(crate) use block::pieces_of;
pub use block::{Lease, OpenGuard, ReadOutcome};
pub use corruption_flag::CorruptionFlag;
pub use disk::{DEFAULT_DISK_CALLS, DISK_TIMEOUT};
pub use history::Verdict;
pub use layout::Identity;
pub use link::LinkTarget;
pub use pack::PACKED_BYTES_MAX;
pub use prefetch_budget::PrefetchBudget;
pub use report::{Change, DirectoryReport, Report};
pub use sidecar::Origin;
pub use stream::BlockStream;
pub use table::Unread;
pub use throttle::RateLimit;

use crate::budget::Budget;
use crate::error::WorkerError;
use crate::metrics::Metrics;
use access_log::AccessLog;
use block::{Block, PieceTable};
use corrupt::CorruptPieces;
use io::{BlockFile, BlockIo, DirectoryLock};
use layout::{BlockCopy, Dir};
use pack::{OpenPacks, Packs, Slot};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io::ErrorKind as IoKind;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use stream::StreamSpec;
use table::{BlockTable, Summary};
use tier::{AccessEvent, Class, Medium, Migration, Stage, Tiers};
use tokio::sync::Notify;
use types::{BlockId, DirIndex, Monotonic, MountId};

/// Maximum number of storage directories in one run of a worker, including removed ones.
const DIRECTORIES_MAX: usize = 1024;

/// A handle to the block store. Clones share the same state.
#[derive(Clone)]
pub struct BlockStore {
    inner: Arc<Inner>,
}

pub(crate) struct Inner {
    io: Arc<dyn BlockIo>,
    /// [`DIRECTORIES_MAX`] slots, indexed by directory. Unused slots are empty.
    dirs: Vec<OnceLock<Dir>>,
    /// The worker's identity, as recorded in its directories.
    identity: Mutex<Identity>,
    /// No other lock is taken while this one is held.
    history: Mutex<history::History>,
    state: state_lock::StateLock,
    blocks: Arc<BlockTable>,
    open_packs: Arc<OpenPacks>,
    /// The capacity at the last measurement of a directory's free space.
    measured_capacity_bytes: AtomicU64,
    access_log: AccessLog,
    prefetch_budget: Arc<PrefetchBudget>,
    assemblies: assembling::Assemblies,
    /// The next serial number, which distinguishes the copies of a block on disk.
    serial: AtomicU64,
    /// Notified when there is maintenance work, or a change to report to the masters.
    wake: Arc<Notify>,
    /// Held while directories are added or removed.
    reconfigure_lock: Mutex<()>,
    /// Held by the maintenance run that is evicting.
    planner: tokio::sync::Mutex<tier::BatchPlanner>,
    /// Held by the writer that is demoting a block for space.
    demotion_lock: tokio::sync::Mutex<()>,
    /// Ensures that only one other block migrates at a time.
    migration_lock: tokio::sync::Mutex<()>,
    migration_rate: Mutex<RateLimit>,
    disk_calls_max: OnceLock<usize>,
    reserve_bytes_min: AtomicU64,
    budget: Arc<Budget>,
    metrics: Arc<Metrics>,
    locks: Mutex<BTreeMap<DirIndex, DirectoryLock>>,
}

/// The result of looking up a block for reading, without disk IO.
enum Lookup {
    Missing,
    Open(Lease),
    /// The block must be opened on disk. It already counts as open, until `guard` is dropped.
    Closed {
        copy: BlockCopy,
        dir: DirIndex,
        guard: block::OpenGuard,
        /// `None` if the table must be read from the sidecar.
        table: Option<PieceTable>,
    },
}

/// Identifies the current copy of a block.
#[derive(Clone, Copy, PartialEq, Eq)]
struct CurrentCopy {
    serial: u64,
    /// `None` if the copy has its own files, or no data yet.
    slot: Option<Slot>,
}

/// The files of blocks that were evicted for space. They must not be deleted under the state lock. If this is dropped
/// without [`EvictedFiles::remove`], the next maintenance run deletes them.
struct EvictedFiles {
    inner: Arc<Inner>,
    dir: DirIndex,
    files: Vec<PathBuf>,
}

impl EvictedFiles {
    /// Deletes the files. Blocking.
    fn remove(mut self) {
        for file in std::mem::take(&mut self.files) {
            let _ = self.inner.io.remove(&file);
        }
    }
}

impl Drop for EvictedFiles {
    fn drop(&mut self) {
        if !self.files.is_empty() {
            let files = std::mem::take(&mut self.files);
            self.inner.state.lock().queue_deletion(self.dir, files);
        }
    }
}

/// Files to delete, by directory.
type Trash = BTreeMap<DirIndex, Vec<PathBuf>>;

struct State {
    tiers: Tiers,
    blocks: Arc<BlockTable>,
    packs: BTreeMap<DirIndex, Packs>,
    open_packs: Arc<OpenPacks>,
    /// Blocks with changes that have not been reported to the masters.
    changed: BTreeSet<BlockId>,
    /// Blocks whose sidecar on disk is older than their table.
    dirty: BTreeSet<BlockId>,
    corrupt: CorruptPieces,
    trash: Trash,
    /// The migrations that the last maintenance run planned.
    migrations: VecDeque<Migration>,
    /// Recent failed reads, indexed by directory.
    read_failures: Vec<u32>,
    /// When `read_failures` was last halved.
    failures_decayed_at: Monotonic,
}

impl BlockStore {
    /// Returns the notifier that fires when there is a change to report to the masters, or work for
    /// [`BlockStore::run_maintenance`].
    pub fn wake(&self) -> Arc<Notify> {
        Arc::clone(&self.inner.wake)
    }

    pub fn budget(&self) -> &Arc<Budget> {
        &self.inner.budget
    }

    pub fn prefetch_budget(&self) -> &Arc<PrefetchBudget> {
        &self.inner.prefetch_budget
    }

    #[cfg(test)]
    fn metrics(&self) -> &Metrics {
        &self.inner.metrics
    }

    /// Returns the cached bytes of a committed block, or `None` if there are none.
    pub fn resident_bytes(&self, block: BlockId) -> Option<u64> {
        self.inner.blocks.summary(block).map(|summary| summary.resident_bytes).filter(|bytes| *bytes > 0)
    }

    /// Like [`BlockStore::resident_bytes`], but also returns the block's medium.
    pub fn resident_bytes_and_medium(&self, block: BlockId) -> Option<(u64, Medium)> {
        let state = self.inner.state.lock();
        let info = state.tiers.get(block).filter(|info| info.stage == Stage::Committed && info.resident_bytes > 0)?;
        let medium = state.tiers.directory(info.dir).map(|dir| dir.spec.medium)?;
        Some((info.resident_bytes, medium))
    }

    /// Starts writing a block of at most `limit_bytes`, for a file in `mount`. The block is invisible until it is
    /// committed.
    pub async fn create(
        &self,
        block: BlockId,
        mount: MountId,
        class: Class,
        limit_bytes: u64,
    ) -> Result<BlockStream, WorkerError> {
        BlockStream::create(Arc::clone(&self.inner), StreamSpec { block, mount, class, limit_bytes }).await
    }

    /// Panics if the accounting is inconsistent. Costs O(blocks).
    #[doc(hidden)]
    pub fn check_invariants(&self) {
        let state = self.inner.state.lock();
        state.tiers.check_invariants();
        for (block, info) in state.tiers.blocks() {
            assert!(state.blocks.get(block).is_some(), "{block} is stored");
            let summary = (info.stage == Stage::Committed).then(|| Summary::from(info));
            assert_eq!(state.blocks.summary(block), summary, "summary of {block}");
            if let Some(open) = state.blocks.loaded(block).filter(|_| info.stage == Stage::Committed) {
                let table = open.table.lock();
                table.presence.check_invariants();
                assert_eq!(table.presence.resident_bytes(), info.resident_bytes, "resident bytes of {block}");
            }
        }
        assert_eq!(state.blocks.count(), state.tiers.blocks().count(), "nothing else is stored");
        state.check_packs();
    }

    /// Returns the block's open count.
    #[doc(hidden)]
    pub fn opens(&self, block: BlockId) -> u32 {
        self.inner.state.lock().tiers.get(block).map_or(0, |info| info.opens)
    }
}

impl State {
    /// Returns whether `copy` is the current copy of a cached block.
    fn is_current(&self, copy: BlockCopy) -> bool {
        self.blocks.get(copy.block).is_some_and(|stored| stored.serial == copy.serial)
    }

    /// Makes `copy` the current copy of a block that `Tiers` has just added, committed or moved.
    fn set_current(&mut self, copy: BlockCopy, slot: Option<Slot>, loaded: Option<Arc<Block>>) {
        let info = self.tiers.get(copy.block).expect("the block is in the accounting");
        self.blocks.insert(copy.block, CurrentCopy { serial: copy.serial, slot }, info, loaded);
    }

    /// Shows readers a change that `Tiers` has just recorded for a leased block, and queues its sidecar for writing.
    fn mark_dirty(&mut self, block: BlockId) {
        if let Some(info) = self.tiers.get(block) {
            self.blocks.mark_dirty(block, info);
            self.dirty.insert(block);
        }
    }

    fn packs_of(&mut self, dir: DirIndex) -> &mut Packs {
        self.packs.entry(dir).or_default()
    }

    /// Releases the slot of a copy that is no longer used, or queues its files for deletion.
    fn discard_copy(&mut self, dir: &Dir, block: BlockId, CurrentCopy { serial, slot }: CurrentCopy) {
        let copy = BlockCopy { block, serial };
        match slot {
            Some(slot) => self.release_slot(dir, slot),
            None => self.queue_deletion(dir.index, [dir.meta(copy), dir.data(copy)]),
        }
    }

    /// Queues files of `dir` for deletion by the next maintenance run.
    fn queue_deletion(&mut self, dir: DirIndex, files: impl IntoIterator<Item = PathBuf>) {
        self.trash.entry(dir).or_default().extend(files);
    }
}

impl Inner {
    /// Runs `work` on a blocking thread. Cancel-safe: the work finishes even if the caller is dropped.
    async fn blocking<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> Result<T, WorkerError> {
        let task = match self.io.pace() {
            None => tokio::task::spawn_blocking(work),
            Some(delay) => tokio::spawn(async move {
                io::simulate_delay(delay).await;
                work()
            }),
        };
        task.await.map_err(|error| match error.is_cancelled() {
            true => WorkerError::Stopping,
            false => WorkerError::Bug(format!("a disk task panicked: {error}")),
        })
    }

    fn dir(&self, index: DirIndex) -> &Dir {
        self.dirs[usize::from(index.0)].get().expect("a directory index refers to an open directory")
    }

    fn next_serial(&self) -> u64 {
        self.serial.fetch_add(1, Ordering::Relaxed)
    }

    /// Records an event for the advisor.
    fn record_event(&self, event: AccessEvent) {
        if self.access_log.record(event) {
            self.wake.notify_one();
        }
    }

    /// Creates a block's file. Recreates a deleted shard directory, but not a deleted storage directory. Blocking.
    fn create(&self, dir: &Dir, path: &Path) -> Result<Arc<dyn BlockFile>, WorkerError> {
        let created = self.io.create(path).or_else(|error| {
            let shard =
                path.parent().filter(|_| error.kind() == IoKind::NotFound && self.io.list(&dir.blocks()).is_ok());
            self.io.make_dir(shard.ok_or(error)?)?;
            self.io.create(path)
        });
        created.map_err(|error| WorkerError::disk("create", path, error))
    }
}
