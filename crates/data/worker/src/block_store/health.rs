//! Storage directory health: counts IO errors, measures free space, and closes, reopens or abandons directories.

use super::batches::BLOCKS_PER_HOLD;
use super::layout::Dir;
use super::problems::is_shrunken;
use super::{BlockStore, Inner, State};
use crate::error::{WorkerError, is_resource_exhaustion};
use crate::metrics::namespaces::RemovalCause;
use parking_lot::MutexGuard;
use std::io::ErrorKind as IoKind;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tier::{Class, Directory, ReadOnlyReason};
use tracing::{error, info, warn};
use types::{BlockId, DirIndex, Monotonic};

/// Failed reads after which a directory is closed to writes. It is abandoned once it holds no non-evictable blocks.
const READ_FAILURES_MAX: u32 = 16;
/// Interval at which the counts of failed reads are halved. Occasional bad sectors are repaired individually and are no
/// reason to abandon a disk.
const FAILURE_DECAY_INTERVAL: Duration = Duration::from_secs(60);
/// A directory that was closed because its file system was full reopens when 1/N of its capacity is free there.
const REOPEN_DIVISOR: u64 = 100;
/// A directory is full when its file system's free space and its own evictable blocks add up to less than 1/N of its
/// capacity, and to less than `FULL_BYTES_MAX`.
const FULL_DIVISOR: u64 = 20;
const FULL_BYTES_MAX: u64 = 128 << 20;
const FILE_SYSTEM_FULL: &str = "its file system is full";

impl BlockStore {
    /// Sets the time of subsequent block accesses, and decays the counts of failed reads. Call it at least every few
    /// minutes.
    pub fn advance_time(&self, now: Monotonic) {
        let mut state = self.inner.state.lock();
        state.tiers.advance_time(now);
        if now - state.failures_decayed_at >= FAILURE_DECAY_INTERVAL {
            state.failures_decayed_at = now;
            state.read_failures.iter_mut().filter(|count| **count < READ_FAILURES_MAX).for_each(|count| *count /= 2);
        }
    }
}

impl Inner {
    /// Records a corrupt piece that no under store can replace.
    pub(super) fn record_corrupt_piece(&self, state: &mut State, block: BlockId, piece: u32) {
        if state.corrupt.add(block, piece) {
            self.metrics.lost_pieces.inc();
            error!(%block, piece, "a piece of an unpersisted block is corrupt");
        }
    }

    /// Closes a directory to writes after a write error. Its blocks can still be read.
    pub(super) fn write_failed(&self, dir: DirIndex, error: &WorkerError) {
        let (WorkerError::Disk { source, .. } | WorkerError::DiskFull { source, .. }) = error else { return };
        match source.kind() {
            IoKind::NotFound => return self.abandon_if_deleted(dir),
            IoKind::AlreadyExists | IoKind::UnexpectedEof => return,
            _ => {}
        }
        let is_full = matches!(error, WorkerError::DiskFull { .. });
        self.close_to_writes(&mut self.state.lock(), dir, ReadOnlyReason { why: error.sentence(), may_pass: is_full });
    }

    /// Closes a directory to writes, unless it is closed already. A lasting reason replaces a temporary one.
    pub(super) fn close_to_writes(&self, state: &mut State, dir: DirIndex, reason: ReadOnlyReason) {
        let is_temporary = |it: &Directory| !it.is_lost() && it.shut.as_ref().is_some_and(|current| current.may_pass);
        if state.tiers.directory(dir).is_some_and(|it| it.is_writable() || (is_temporary(it) && !reason.may_pass)) {
            error!(dir = %self.dir(dir).root.display(), why = reason.why, "storage directory closed to writes");
            state.tiers.set_read_only(dir, Some(reason));
            self.metrics.failed_directories.inc();
            self.wake.notify_one();
        }
    }

    /// Counts a failed read. After repeated failures the directory is closed to writes, so that its non-evictable
    /// blocks migrate away while they are readable. Once none remain, it is abandoned with all its blocks.
    pub(super) fn read_failed(&self, dir: DirIndex, error: &std::io::Error) {
        match error.kind() {
            IoKind::NotFound => return self.abandon_if_deleted(dir),
            IoKind::UnexpectedEof => return,
            _ if is_resource_exhaustion(error) => return,
            _ => {}
        }
        let mut state = self.state.lock();
        let failures = &mut state.read_failures[usize::from(dir.0)];
        *failures += 1;
        if *failures < READ_FAILURES_MAX {
            return;
        }
        let why = format!("{failures} reads failed; last error: {error}");
        let Some(directory) = state.tiers.directory(dir) else { return };
        if directory.kept_bytes == 0 {
            self.abandon(&mut state, dir, &why);
        } else {
            self.close_to_writes(&mut state, dir, ReadOnlyReason { why, may_pass: false });
        }
    }

    /// Abandons a directory if it was deleted or unmounted as a whole.
    pub(super) fn abandon_if_deleted(&self, dir: DirIndex) {
        let blocks = self.dir(dir).blocks();
        if self.io.list(&blocks).is_err_and(|error| error.kind() == IoKind::NotFound) {
            let why = "it was deleted or unmounted; restore it, then run goosefs fsadmin reloadWorker";
            self.abandon(&mut self.state.lock(), dir, why);
        }
    }

    /// Returns the directories that are not lost.
    pub(super) fn working_directories(&self) -> Vec<DirIndex> {
        let state = self.state.lock();
        state.tiers.directories().filter(|dir| !dir.is_lost()).map(|dir| dir.spec.index).collect()
    }

    /// Abandons a directory and drops all its blocks. Readers that have one open can continue.
    pub(super) fn abandon(&self, state: &mut MutexGuard<'_, State>, dir: DirIndex, why: &str) {
        let mut blocks = 0_usize;
        let mut only_there = 0_usize;
        loop {
            if state.tiers.directory(dir).is_none_or(Directory::is_lost) {
                return;
            }
            let batch: Vec<_> = state.tiers.drain_order(dir).take(BLOCKS_PER_HOLD).collect();
            for &(block, info) in &batch {
                state.tiers.remove(block);
                self.count_removal(&info, RemovalCause::Lost);
                state.blocks.remove(block);
                self.clear_block_state(state, block);
                if info.class != Class::Evictable {
                    state.corrupt.add(block, 0);
                    only_there += 1;
                }
            }
            blocks += batch.len();
            if batch.len() < BLOCKS_PER_HOLD {
                break;
            }
            state.tiers.set_read_only(dir, Some(ReadOnlyReason { why: why.to_owned(), may_pass: false }));
            self.state.bump(state);
        }
        state.tiers.mark_lost(dir, why);
        state.forget_packs(dir);
        error!(dir = %self.dir(dir).root.display(), blocks, only_there, why, "storage directory abandoned");
        self.metrics.failed_directories.inc();
        self.wake.notify_one();
    }

    /// Measures the free bytes and inodes of a directory's file system, which other programs may use and which may be
    /// smaller than the quota. Closes the directory if eviction cannot make space there, so that the masters place
    /// blocks elsewhere. Reopens a temporarily closed directory if it has space, since its disk has just responded.
    pub(super) fn measure_space(&self, dir: &Dir) {
        let Ok(space) = self.io.space(&dir.root) else { return };
        let mut state = self.state.lock();
        let was_shrunken = state.tiers.directory(dir.index).is_some_and(is_shrunken);
        let reclaimable_bytes = state.packs_of(dir.index).reclaimable_bytes();
        state.tiers.set_file_system_size(dir.index, space.total_bytes);
        let Some(directory) = state.tiers.directory(dir.index).filter(|directory| !directory.is_lost()) else { return };
        let allocated_bytes = directory.used_bytes + directory.reserved_bytes;
        let is_temporarily_closed = directory.shut.as_ref().is_some_and(|reason| reason.may_pass);
        let is_short_of_inodes = space.is_short_of_files();
        // A directory that was closed here needs no free space to reopen, because it can evict.
        let can_evict = directory.shut.as_ref().is_some_and(|reason| reason.why == FILE_SYSTEM_FULL);
        let has_space =
            (can_evict || space.free_bytes > directory.capacity_bytes() / REOPEN_DIVISOR) && !is_short_of_inodes;
        // When inodes run short, report slightly less than the current usage, so that evictions free some.
        let available_bytes = if is_short_of_inodes {
            allocated_bytes - allocated_bytes / 50
        } else {
            // Reserved bytes are not written yet, so they are part of the free space.
            directory.used_bytes + space.free_bytes + reclaimable_bytes
        };
        let spare_bytes = available_bytes.saturating_sub(directory.kept_bytes);
        let reserve_bytes = self.update_reserve(dir, directory.spec.medium, space, spare_bytes);
        let usable_bytes =
            if is_short_of_inodes { available_bytes } else { available_bytes.saturating_sub(reserve_bytes) };
        let spare_bytes_min = (directory.capacity_bytes() / FULL_DIVISOR).min(FULL_BYTES_MAX);
        state.tiers.set_disk_capacity(dir.index, usable_bytes);
        self.measured_capacity_bytes.store(state.tiers.capacity_bytes(), Ordering::Relaxed);
        if spare_bytes < spare_bytes_min {
            let why = if is_short_of_inodes { "its file system is out of inodes" } else { FILE_SYSTEM_FULL };
            self.close_to_writes(&mut state, dir.index, ReadOnlyReason { why: why.to_owned(), may_pass: true });
        } else if is_temporarily_closed && has_space && spare_bytes >= spare_bytes_min + spare_bytes_min / 2 {
            info!(dir = %dir.root.display(), "storage directory accepts writes again");
            state.tiers.set_read_only(dir.index, None);
            self.wake.notify_one();
        }
        if !was_shrunken && state.tiers.directory(dir.index).is_some_and(is_shrunken) {
            warn!(dir = %dir.root.display(), usable_bytes, "other files leave a storage directory less than half of its quota");
        }
    }
}
