//! Writes one block: appends and flushes, then an atomic commit or a discard.

use super::block::{Block, PieceTable};
use super::disk::{DISK_TIMEOUT, FAILOVER_TIMEOUT};
use super::io::BlockFile;
use super::layout::{BlockCopy, temporary_path};
use super::sidecar::Sidecar;
use super::{EvictedFiles, Inner, Lease, PACKED_BYTES_MAX};
use crate::error::WorkerError;
use crate::metrics::namespaces::RemovalCause;
use bytes::Bytes;
use rpc::Checksums;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tier::{AccessKind, AllocationSize, Class, PIECE_BYTES, Presence, Stage};
use types::{BlockId, DirIndex, ErrorKind, MountId};

/// A stream reserves space in steps of this size, so that small blocks do not each reserve a full block.
const RESERVE_STEP_BYTES: u64 = 1024 * 1024;
/// A block that will be synced is written back in steps of this size, while the next bytes arrive.
const WRITEBACK_BYTES: u64 = 2 * 1024 * 1024;

/// The parameters of a block stream.
#[derive(Clone, Copy)]
pub(super) struct StreamSpec {
    pub block: BlockId,
    /// The mount of the block's file.
    pub mount: MountId,
    pub class: Class,
    pub limit_bytes: u64,
}

/// A block being written. Dropping it without [`BlockStream::commit`] discards it.
pub struct BlockStream {
    inner: Arc<Inner>,
    copy: BlockCopy,
    dir: DirIndex,
    spec: StreamSpec,
    reserved_bytes: u64,
    /// Always present between calls, unless a call was cancelled while it held the state.
    writer: Option<WriterState>,
    is_ended: bool,
    disk_timeout: Duration,
}

/// The state that the writing thread needs.
struct WriterState {
    file: Arc<dyn BlockFile>,
    path: PathBuf,
    /// Checksums of all data written so far.
    checksums: Checksums,
    /// Whether the commit syncs the file.
    is_durable: bool,
}

impl WriterState {
    /// Appends `data`. Reuses `checksums` if they align with the block's pieces, and computes new ones otherwise.
    fn append(&mut self, data: &[u8], checksums: &Checksums) -> Result<(), WorkerError> {
        let position = self.checksums.bytes();
        self.file.write_at(data, position).map_err(|error| WorkerError::disk("write", &self.path, error))?;
        if checksums.is_empty() || !self.checksums.append(checksums) {
            self.checksums.extend(data);
        }
        let [start, end] = [position, self.checksums.bytes()].map(|offset| offset - offset % WRITEBACK_BYTES);
        if self.is_durable && start < end {
            self.file.start_writeback(start..end);
        }
        Ok(())
    }
}

impl BlockStream {
    /// Starts a stream. If a directory fails immediately, it is closed to writes and another one is tried.
    pub(super) async fn create(inner: Arc<Inner>, spec: StreamSpec) -> Result<BlockStream, WorkerError> {
        let StreamSpec { block, limit_bytes, .. } = spec;
        if tier::piece_count(limit_bytes).is_none() {
            return Err(WorkerError::Invalid(format!("{block}: blocks of {limit_bytes} bytes are not supported")));
        }
        let mut tries = inner.state.lock().tiers.directories().count();
        loop {
            match BlockStream::begin(&inner, spec).await {
                Err(WorkerError::Disk { .. } | WorkerError::DiskFull { .. } | WorkerError::Hangs { .. })
                    if tries > 1 =>
                {
                    tries -= 1
                }
                other => return other,
            }
        }
    }

    async fn begin(inner: &Arc<Inner>, spec: StreamSpec) -> Result<BlockStream, WorkerError> {
        let StreamSpec { block, mount, class, limit_bytes } = spec;
        let copy = BlockCopy { block, serial: inner.next_serial() };
        let (dir, evicted, first_bytes) = {
            let mut state = inner.state.lock();
            // Reserve a full step if it fits, and otherwise one piece.
            let size = |first_bytes: u64| AllocationSize {
                first_bytes: limit_bytes.min(first_bytes),
                whole_bytes: limit_bytes,
            };
            let step = size(RESERVE_STEP_BYTES);
            let minimum = size(PIECE_BYTES);
            let (placement, size) = match state.tiers.place(block, step, class) {
                Ok(placement) => (placement, step),
                Err(error) if error.kind() == ErrorKind::Full => {
                    let placement = state.tiers.place(block, minimum, class);
                    (placement.map_err(|error| inner.allocation_error(&state, error))?, minimum)
                }
                Err(other) => return Err(inner.allocation_error(&state, other)),
            };
            let evicted = inner.apply_evictions(&mut state, placement.dir, &placement.moves);
            let namespace = inner.metrics.spaces.index_of(mount);
            state.tiers.begin(block, placement.dir, namespace, class, Stage::Writing, size);
            state.set_current(copy, None, None);
            (placement.dir, evicted, size.first_bytes)
        };
        // From here on, dropping the stream rolls back the accounting.
        let mut stream = BlockStream {
            inner: Arc::clone(inner),
            copy,
            dir,
            spec,
            reserved_bytes: first_bytes,
            writer: None,
            is_ended: false,
            disk_timeout: DISK_TIMEOUT,
        };
        let path = temporary_path(&inner.dir(dir).data(copy));
        let shared = Arc::clone(inner);
        let create = move || {
            evicted.remove();
            let file = shared.create(shared.dir(dir), &path)?;
            Ok(WriterState { file, path, checksums: Checksums::default(), is_durable: class != Class::Evictable })
        };
        let created = inner.on_disk(dir, FAILOVER_TIMEOUT, create).await?;
        stream.writer = Some(created.inspect_err(|error| inner.write_failed(dir, error))?);
        Ok(stream)
    }

    /// Makes the stream fail early on a hung disk, for a write that can succeed without this block.
    pub(crate) fn into_optional(mut self) -> BlockStream {
        self.disk_timeout = FAILOVER_TIMEOUT;
        self
    }

    /// Returns the number of bytes received so far.
    pub fn written_bytes(&self) -> u64 {
        self.writer.as_ref().map_or(0, |writer| writer.checksums.bytes())
    }

    /// Appends `data`. Fails if it exceeds the block's limit, there is no space or the disk fails, which ends the
    /// stream.
    ///
    /// `checksums` are the verified checksums of `data`, or empty if the sender computed none.
    pub async fn append(&mut self, data: Bytes, checksums: Checksums) -> Result<(), WorkerError> {
        let more = u64::try_from(data.len()).expect("a message is smaller than 2^64");
        let end = self.written_bytes() + more;
        if end > self.spec.limit_bytes {
            self.is_ended = true;
            return Err(WorkerError::Invalid(format!(
                "{} received {end} bytes, but its file has blocks of {} bytes",
                self.copy.block, self.spec.limit_bytes
            )));
        }
        if let Some(evicted) = self.reserve(end).await? {
            self.inner.on_disk(self.dir, self.disk_timeout, || evicted.remove()).await?;
        }
        let inner = Arc::clone(&self.inner);
        let dir = self.dir;
        let class = self.spec.class;
        let append = move |writer: &mut WriterState| match inner.guard_reserve(dir, more, class) {
            Ok(()) => writer.append(&data, &checksums).map(Ok),
            // A refusal is not a failure of the disk, which would close the directory.
            refused => Ok(refused),
        };
        self.with_writer(append).await?.inspect_err(|_| self.is_ended = true)?;
        self.inner.state.lock().tiers.fill(self.copy.block, more);
        Ok(())
    }

    /// Syncs the received data to disk if the block is not evictable, and returns its length in bytes.
    pub async fn flush(&mut self) -> Result<u64, WorkerError> {
        // Writers flush before the first byte to check that the stream was accepted. That needs no sync.
        if self.spec.class != Class::Evictable && self.written_bytes() > 0 {
            self.with_writer(|writer| {
                writer.file.sync().map_err(|error| WorkerError::disk("sync", &writer.path, error))
            })
            .await?;
        }
        Ok(self.written_bytes())
    }

    /// Makes the block visible atomically, after syncing it if it is not evictable, and returns a lease on it.
    /// An empty block is discarded. After an error nothing is visible. Not cancel-safe: run it in its own task.
    pub async fn commit(mut self) -> Result<Option<Lease>, WorkerError> {
        let length = self.written_bytes();
        if length == 0 || self.is_ended {
            return Ok(None);
        }
        let inner = Arc::clone(&self.inner);
        let copy = self.copy;
        let dir = self.dir;
        let StreamSpec { mount, class, .. } = self.spec;
        let issuer = self.inner.issuer_of(copy.block);
        let publish = move |writer: &mut WriterState| {
            let bug = || WorkerError::Bug(format!("{} has {} bytes", copy.block, writer.checksums.bytes()));
            let presence = Presence::whole(writer.checksums.bytes()).ok_or_else(bug)?;
            let table = PieceTable {
                presence,
                checksums: writer.checksums.clone(),
                mount,
                issuer,
                origin: None,
                class,
                is_extra: false,
                version: 0,
            };
            inner.publish_files(copy, dir, writer.file.as_ref(), &table.sidecar(copy.block))?;
            Ok(table)
        };
        let table = self.with_writer(publish).await?;
        let Some(writer) = self.writer.take() else { return Err(self.removed_error()) };
        let mut state = self.inner.state.lock();
        if !state.is_current(copy) {
            let directory = self.inner.dir(dir);
            state.queue_deletion(dir, [directory.meta(copy), directory.data(copy)]);
            drop(state);
            self.is_ended = true;
            return Err(self.removed_error());
        }
        state.tiers.commit(copy.block, class);
        if class == Class::Evictable && length <= PACKED_BYTES_MAX {
            state.packs_of(dir).unpacked.push_back(copy.block);
        }
        let open = Arc::new(Block::new(copy, dir, Some(writer.file), table));
        state.set_current(copy, None, Some(Arc::clone(&open)));
        state.changed.insert(copy.block);
        state.corrupt.remove(copy.block, 0..u32::MAX);
        drop(state);
        self.is_ended = true;
        // The lease takes over the stream's open count.
        let lease = Lease::new(Arc::clone(&self.inner), open);
        lease.record_access(AccessKind::Written, 0);
        self.inner.wake.notify_one();
        Ok(Some(lease))
    }

    fn removed_error(&self) -> WorkerError {
        tier::AllocationError::Gone { block: self.copy.block }.into()
    }

    /// Reserves space up to offset `end`. Returns the evicted files that must be deleted first.
    async fn reserve(&mut self, end: u64) -> Result<Option<EvictedFiles>, WorkerError> {
        if end <= self.reserved_bytes {
            return Ok(None);
        }
        let wanted = end.div_ceil(RESERVE_STEP_BYTES).saturating_mul(RESERVE_STEP_BYTES).min(self.spec.limit_bytes);
        let mut state = self.inner.lock_after_demotions(self.dir, wanted - self.reserved_bytes).await;
        if !state.is_current(self.copy) {
            return Err(self.removed_error());
        }
        let mut more = wanted - self.reserved_bytes;
        let moves = match state.tiers.place_more(self.copy.block, more) {
            Err(error) if error.kind() == ErrorKind::Full && wanted > end => {
                more = end - self.reserved_bytes;
                state.tiers.place_more(self.copy.block, more)
            }
            other => other,
        };
        let moves = moves.map_err(|error| self.inner.allocation_error(&state, error))?;
        let evicted = self.inner.apply_evictions(&mut state, self.dir, &moves);
        state.tiers.reserve(self.copy.block, more);
        self.reserved_bytes += more;
        Ok(Some(evicted).filter(|evicted| !evicted.files.is_empty()))
    }

    /// Runs `work` on the writer state. A file in memory is written on the current thread, where the data is still in
    /// the CPU cache. Other files are written on a blocking thread.
    async fn with_writer<T: Send + 'static>(
        &mut self,
        work: impl FnOnce(&mut WriterState) -> Result<T, WorkerError> + Send + 'static,
    ) -> Result<T, WorkerError> {
        let Some(mut writer) = self.writer.take() else { return Err(self.removed_error()) };
        let is_in_memory = writer.file.is_in_memory();
        let work = move || (work(&mut writer), writer);
        let (result, writer) =
            if is_in_memory { work() } else { self.inner.on_disk(self.dir, self.disk_timeout, work).await? };
        self.writer = Some(writer);
        result.inspect_err(|error| {
            self.is_ended = true;
            self.inner.write_failed(self.dir, error);
        })
    }
}

impl Drop for BlockStream {
    fn drop(&mut self) {
        if self.writer.is_none() && self.is_ended {
            return; // committed, or already rolled back
        }
        let mut state = self.inner.state.lock();
        if state.is_current(self.copy) {
            self.inner.remove_block(&mut state, self.copy.block, RemovalCause::Freed);
            state.changed.remove(&self.copy.block);
        }
        state.queue_deletion(self.dir, [temporary_path(&self.inner.dir(self.dir).data(self.copy))]);
        drop(state);
        self.inner.wake.notify_one();
    }
}

impl Inner {
    /// Writes the sidecar of `copy`, and renames it and the temporary data file `file` into place. The result is
    /// durable if the block is not evictable. Blocking.
    pub(super) fn publish_files(
        &self,
        copy: BlockCopy,
        dir: DirIndex,
        file: &dyn BlockFile,
        sidecar: &Sidecar,
    ) -> Result<(), WorkerError> {
        let durable = sidecar.class != Class::Evictable;
        let directory = self.dir(dir);
        let data = directory.data(copy);
        let meta = directory.meta(copy);
        let temporary_data = temporary_path(&data);
        if durable {
            file.sync().map_err(|error| WorkerError::disk("sync", &temporary_data, error))?;
        }
        let bytes = sidecar.encode();
        let temporary_meta = temporary_path(&meta);
        let sidecar =
            self.io.create(&temporary_meta).map_err(|error| WorkerError::disk("create", &temporary_meta, error))?;
        sidecar.write_at(&bytes, 0).map_err(|error| WorkerError::disk("write", &temporary_meta, error))?;
        if durable {
            sidecar.sync().map_err(|error| WorkerError::disk("sync", &temporary_meta, error))?;
        }
        // Rename the data first. A sidecar without data is meaningless, and the startup scan deletes either file if it
        // is alone.
        self.io.rename(&temporary_data, &data).map_err(|error| WorkerError::disk("rename into place", &data, error))?;
        self.io.rename(&temporary_meta, &meta).map_err(|error| WorkerError::disk("rename into place", &meta, error))?;
        if durable {
            let shard = directory.shard_of(copy.block);
            self.io.sync_dir(&shard).map_err(|error| WorkerError::disk("sync", &shard, error))?;
        }
        Ok(())
    }
}
