//! `read`: from the spool, the read-ahead stream or a positioned read.

use super::Vfs;
use super::cache::note_cached;
use super::followers::lock_between_appends;
use crate::budget::{CHUNK_BYTES, Reservation, length_of, to_usize};
use crate::edit::Editor;
use crate::error::{Result, inode_errno};
use crate::handle::Handle;
use crate::node::Content;
use crate::process::Caller;
use bytes::Bytes;
use client::Reader;
use client::files::Entry;
use client::read_ahead::{StreamPolicy, StreamReadAhead};
use fuser::{Errno, FileHandle};
use std::ops::Range;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use tokio::sync::RwLockReadGuard;

const READ_AHEAD: StreamPolicy =
    StreamPolicy { chunk_bytes: CHUNK_BYTES, queued_chunks: 2, run_bytes: 4 << 20, first_run_bytes: 256 << 10 };

/// From this size on, a direct read gains more from a stream than the stream's thread switch costs.
const LARGE_DIRECT_READ_BYTES: u64 = CHUNK_BYTES / 2;

/// A read as the kernel has requested it.
#[derive(Clone, Copy)]
pub(crate) struct ReadRequest {
    pub handle: FileHandle,
    pub offset: u64,
    pub size: u64,
    /// Whether the read bypasses the page cache, and with it the kernel's read-ahead.
    pub is_direct: bool,
}

/// A handle's state for reading one generation.
pub(crate) struct Reading {
    reader: Arc<Reader>,
    read_ahead: StreamReadAhead,
}

impl Vfs {
    /// Returns the data in parts, with the reservation that covers it.
    pub async fn read(&self, caller: Caller, request: ReadRequest) -> Result<(Vec<Bytes>, Reservation)> {
        let ReadRequest { handle, offset, size, is_direct } = request;
        let handle = self.handles.get(handle)?;
        self.note_use(&handle);
        handle.has_read.store(true, Relaxed);
        if !is_direct {
            note_cached(&handle.node, offset..offset + size);
        }
        self.check_integrity(&handle)?;
        self.check_file_locks(&handle).await?;
        // With direct I/O, the kernel does not ask for the length.
        if offset >= handle.node.state.lock().length() {
            self.follow_appends(&handle.fs, &handle.node).await;
        }
        let content = self.readable(caller, &handle, offset..offset + size).await?;
        let (entry, length) = {
            let mut state = handle.node.state.lock();
            state.read_count = state.read_count.wrapping_add(1);
            // The next daemon must not go back to a generation before the appends that this read returns.
            self.records.save_node(&handle.node, &mut state, []);
            (state.entry.clone(), state.length())
        };
        let end = length.clamp(offset, offset + size);
        let memory = self.budget.reads.reserve(end - offset).await;
        let changes = content.changes.as_ref().filter(|changes| changes.edit.is_based_on(entry.status.file));
        let committed_end = changes.map_or(end, |changes| changes.local_start().clamp(offset, end));
        let mut parts = Vec::new();
        if offset < committed_end {
            let read = pin!(self.read_committed(&handle, &entry, offset..committed_end, is_direct));
            parts = tokio::select! {
                biased;
                read = self.with_read_timeout(&handle, &entry.status, offset..committed_end, read) => {
                    self.check_integrity(&handle).and(read)?
                }
                // A read of data that never returns would otherwise hold its memory for good.
                () = self.wait_for_exit(caller), if self.config.options.hard => return Err(Errno::EIO),
            };
        }
        if let Some(changes) = changes {
            parts.extend(changes.read(committed_end..end)?);
        }
        self.metrics.read_bytes.inc_by(end - offset);
        Ok((parts, memory))
    }

    /// Fails a handle that may have returned corrupt bytes, and drops the pages that may hold them.
    ///
    /// The error must last: the kernel ignores a failure of its read-ahead, and requests the page again.
    pub(super) fn check_integrity(&self, handle: &Handle) -> Result<()> {
        if !handle.integrity.is_violated() {
            return Ok(());
        }
        let is_new = handle.node.state.lock().take_violation();
        if is_new {
            let path = handle.node.path();
            tracing::warn!(%path, "a download did not match the store's checksum; the file's open descriptors now fail");
            self.discard_pages(&handle.node);
        }
        Err(Errno::EIO)
    }

    async fn wait_for_exit(&self, caller: Caller) {
        loop {
            tokio::time::sleep(self.config.timeout).await;
            if caller.has_exited() {
                return;
            }
        }
    }

    /// Locks the content for reading. Data that exists only in a stream, or that could move, is committed first.
    async fn readable<'a>(
        &self,
        caller: Caller,
        handle: &'a Handle,
        range: Range<u64>,
    ) -> Result<RwLockReadGuard<'a, Content>> {
        let node = &handle.node;
        let content = node.content.read().await;
        if !content
            .edit()
            .is_some_and(|edit| edit.is_unreadable(&range) || self.is_follower(caller, handle, edit, &range))
        {
            return Ok(content);
        }
        drop(content);
        let mut content = lock_between_appends(node).await;
        if let Some(writer) = self.handles.writers(node).pop() {
            if content.edit().is_some_and(|edit| edit.is_unreadable(&range)) {
                Box::pin(Editor::of(self, &writer, &mut content).end_stream()).await?;
            } else if content.edit().is_some_and(|edit| self.is_follower(caller, handle, edit, &range)) {
                Box::pin(self.commit_for_follower(&writer, &mut content)).await;
            }
        }
        Ok(content.downgrade())
    }

    /// Cancel-safe: the handle then starts a new stream.
    async fn read_committed(
        &self,
        handle: &Handle,
        entry: &Entry,
        range: Range<u64>,
        is_direct: bool,
    ) -> Result<Vec<Bytes>> {
        if let Some(data) = take_preread(handle, entry.status.file, &range) {
            return Ok(vec![data]);
        }
        let open = || handle.fs.with_read_retries().open_pinned(entry.status.clone());
        let mut slot = handle.reading.lock().await;
        let mut reading = match slot.take().filter(|reading| reading.reader.status().file == entry.status.file) {
            Some(reading) => reading,
            None => {
                if range.start == 0 {
                    handle.fs.record_open(&entry.status);
                }
                let reader = Arc::new(open().map_err(inode_errno)?.with_integrity(handle.integrity.clone()));
                Reading {
                    read_ahead: StreamReadAhead::new(READ_AHEAD, &reader, self.budget.prefetch.semaphore()),
                    reader,
                }
            }
        };
        // A stream hides the wait for a network or a disk. For data in memory, it usually only adds a thread switch.
        // A direct reader has one request in flight, so only a stream verifies the next chunk while the kernel copies.
        let is_large_and_direct = is_direct && range.end - range.start >= LARGE_DIRECT_READ_BYTES;
        let uses_stream = is_large_and_direct || !reading.reader.is_in_memory_at(range.start);
        let streamed = if uses_stream { reading.read_ahead.read(&range, open).await } else { Ok(None) };
        let reading = slot.insert(reading);
        if let Some(parts) = streamed.map_err(inode_errno)? {
            return Ok(parts);
        }
        let reader = reading.reader.clone();
        drop(slot);
        let data = Box::pin(reader.read_at(range.start, range.end - range.start)).await.map_err(inode_errno);
        // Even with nocto, the next open must look for a newer version.
        data.map(|data| vec![data]).inspect_err(|_| handle.node.invalidate())
    }
}

/// Serves a range from the content that `open` has read, and frees that content with its last byte.
fn take_preread(handle: &Handle, file: types::FileId, range: &Range<u64>) -> Option<Bytes> {
    let mut slot = handle.preread.lock();
    let preread = slot.take().filter(|preread| preread.file == file && range.end <= length_of(&preread.data))?;
    let data = preread.data.slice(to_usize(range.start)..to_usize(range.end));
    *slot = (range.end < length_of(&preread.data)).then_some(preread);
    Some(data)
}
