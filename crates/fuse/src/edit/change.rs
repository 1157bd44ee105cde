//! Applies writes, appends and truncations to an edit.

use super::commit::Uploaded;
use super::{EARLY_COMMIT_BYTES_MAX, Edit, Editor, header};
use crate::budget::{CHUNK_BYTES, length_of};
use crate::error::Result;
use crate::node::Link;
use crate::process::Caller;
use crate::spool::SpoolFile;
use fuser::Errno;
use std::ops::Range;
use std::time::{Duration, Instant};

/// The largest object of S3.
const FILE_BYTES_MAX: u64 = 5 << 40;
/// Uncommitted sequential data starts to stream at this length.
const STREAM_AFTER_BYTES: u64 = 4 << 20;
/// After a stream has failed, data goes to the spool for this long before another one starts.
const STREAM_RETRY_DELAY: Duration = Duration::from_secs(5);
/// Memory of one stream: the pipeline's next chunk and the client's.
const STREAM_BYTES: u64 = 2 * CHUNK_BYTES;
const WRITTEN_RANGES_MAX: usize = 4096;
/// With more processes than this, the latest ones count.
const PROCESSES_MAX: usize = 256;

impl Editor<'_> {
    /// Notes that a process takes part in the next change.
    pub fn add_process(&mut self, process: u32) {
        let processes = &mut self.edit.processes;
        if !processes.contains(&process) {
            processes.drain(..processes.len().saturating_sub(PROCESSES_MAX - 1));
            processes.push(process);
        }
    }

    /// Makes the next commit replace whatever other clients have written.
    pub fn overwrite(&mut self) {
        self.edit.overwrites = true;
    }

    /// Starts the life of a file that this mount has created.
    pub fn create(&mut self) {
        self.edit.is_placeholder = true;
        self.mark_dirty(self.length());
    }

    pub async fn write(&mut self, offset: u64, data: &[u8]) -> Result<()> {
        let range = offset..offset.saturating_add(length_of(data));
        check_length(range.end)?;
        if offset < self.length() {
            self.settle().await?;
        }
        let is_sequential = offset == self.edit.end && self.edit.is_sequential && self.node.link() != Link::Unlinked;
        if !is_sequential {
            self.spool_from(offset).await?;
        }
        let was_clean = self.node.dirty().is_none();
        let edit = &mut *self.edit;
        (edit.only_appends, edit.is_sequential) = (false, is_sequential);
        edit.expects_patch |= offset == 0 && header::is_provisional(data);
        edit.extends.take_if(|committed| offset < *committed);
        edit.written = edit.written.take().and_then(|written| with_range(written, range.clone()));
        self.mark_dirty(self.length());
        let written = if is_sequential { self.extend(data).await } else { self.spool(offset, data) };
        self.finish_write(written, range, was_clean)
    }

    /// Writes at the end of the file, wherever that is when the data is committed.
    pub async fn append(&mut self, caller: Caller, data: &[u8]) -> Result<()> {
        let bytes = length_of(data);
        // The previous daemon may have written all or part of the data.
        if let Some([request, offset]) = self.edit.last_append
            && request == caller.request
            && offset < self.length()
        {
            let written = if offset + bytes <= self.length() { return Ok(()) } else { self.spool(offset, data) };
            return self.finish_write(written, offset..offset + bytes, false);
        }
        // A stream could not move to a new end, so large appends are committed in parts of growing size.
        let is_large = self.edit.new_bytes() >= EARLY_COMMIT_BYTES_MAX.max(self.edit.start);
        if self.edit.only_appends && self.edit.new_bytes() > 0 && (is_large || !self.vfs.spool.has_space_for(bytes)) {
            self.commit().await?;
        }
        let offset = self.length();
        self.edit.last_append = Some([caller.request, offset]);
        if !self.edit.only_appends || !self.vfs.spool.has_space_for(bytes) {
            return self.write(offset, data).await;
        }
        check_length(offset + bytes)?;
        let was_clean = self.node.dirty().is_none();
        self.edit.written = None;
        self.mark_dirty(offset);
        let written = self.spool(offset, data);
        self.finish_write(written, offset..offset + bytes, was_clean)
    }

    pub async fn truncate(&mut self, length: u64) -> Result<()> {
        check_length(length)?;
        if length == 0 {
            self.empty();
            return Ok(());
        }
        self.settle().await?;
        if length < self.edit.end {
            self.end_stream().await?;
        }
        let edit = &mut *self.edit;
        (edit.only_appends, edit.written) = (false, None);
        edit.extends.take_if(|committed| length < *committed);
        let mut _unused = None;
        if length <= edit.start {
            (edit.start, edit.end, _unused) = (length, length, edit.copy.take());
        } else if length < edit.end {
            self.mark_dirty(self.length());
            self.edit.copy.as_mut().ok_or(Errno::EIO)?.resize(self.edit.start..length)?;
            self.edit.end = length;
        }
        self.mark_dirty(length);
        Ok(())
    }

    pub fn empty(&mut self) {
        let committed = self.node.entry();
        let edit = Edit {
            start: 0,
            end: 0,
            extends: Some(0).filter(|_| committed.status.length == 0 && self.edit.attempt.is_none()),
            only_appends: false,
            overwrites: true,
            written: None,
            is_placeholder: self.edit.is_placeholder,
            processes: std::mem::take(&mut self.edit.processes),
            ..Edit::new(&committed)
        };
        self.node.state.lock().mark_dirty(0);
        self.replace(edit);
    }

    /// Ends any stream, and copies the committed content to the spool if `offset` lies in it. Errors: `ENOSPC`.
    pub async fn spool_from(&mut self, offset: u64) -> Result<()> {
        self.end_stream().await?;
        let Edit { start, end, .. } = *self.edit;
        if offset < start {
            self.copy()?.resize(0..end)?;
            let (entry, mut copy) = (self.node.entry(), self.edit.copy.take().expect("the copy was just used"));
            let mut downloaded = Box::pin(self.download(&entry, start, &mut copy)).await;
            if downloaded.is_err_and(|errno| self.overcomes(errno)) {
                downloaded = Box::pin(self.download(&entry, start, &mut copy)).await;
            }
            self.edit.start = if downloaded.is_ok() { 0 } else { start };
            self.edit.copy.insert(copy).resize(self.edit.start..end)?;
            self.save();
            downloaded?;
        }
        Ok(())
    }

    /// Makes all data available outside the stream, and ends it. Errors: `ENOSPC` if that would commit half a rewrite.
    pub async fn end_stream(&mut self) -> Result<()> {
        if self.edit.is_unspooled() {
            if self.edit.is_rewrite() || self.node.link() == Link::Unlinked {
                let path = self.node.path();
                tracing::warn!(%path, "the file did not fit the spool, so it can only be written in order until it is closed");
                return Err(Errno::ENOSPC);
            }
            self.commit().await?;
        }
        self.edit.stream = None;
        Ok(())
    }

    fn mark_dirty(&self, length: u64) {
        self.node.state.lock().mark_dirty(length);
        self.save();
    }

    fn finish_write(&mut self, written: Result<()>, range: Range<u64>, was_clean: bool) -> Result<()> {
        if written.is_ok() {
            let mut state = self.node.state.lock();
            let length = state.length().max(range.end);
            state.mark_dirty(length);
        } else if was_clean {
            self.node.state.lock().dirty = None;
            self.replace(Edit::new(&self.node.entry()));
        } else {
            self.edit.written = None;
            self.save();
        }
        written
    }

    /// Writes at `end`, to the stream or the spool or both.
    async fn extend(&mut self, data: &[u8]) -> Result<()> {
        let offset = self.edit.end;
        if self.edit.stream.is_none() {
            let is_small = self.edit.new_bytes() < STREAM_AFTER_BYTES && !self.vfs.spool.is_half_full();
            let is_waiting = self.edit.stream_failed.is_some_and(|failed| failed.elapsed() < STREAM_RETRY_DELAY);
            if (is_small || is_waiting) && self.spool(offset, data).is_ok() {
                return Ok(());
            }
            while let Some(memory) = self.vfs.budget.streams.try_reserve(STREAM_BYTES) {
                let begun = Box::pin(self.begin_stream(memory)).await;
                if !begun.as_ref().is_err_and(|failure| self.overcomes(failure.errno())) {
                    self.keep_stream(begun).await?;
                    break;
                }
            }
        }
        if let Some(mut stream) = self.edit.stream.take() {
            let written = Box::pin(stream.pipeline.write(data, &self.vfs.budget.write_behind)).await;
            self.keep_stream(written.map(|()| Some(stream))).await?;
        }
        if self.edit.stream.is_none() {
            return self.spool(offset, data);
        }
        if !self.edit.is_unspooled() && (self.gives_up_copy() || self.spool(offset, data).is_err()) {
            // A failure of the queued chunks must be noticed while the copy can still replace them.
            self.drain_stream().await?;
            if self.edit.stream.is_none() {
                return self.spool(offset, data);
            }
            self.edit.unspooled = Some(self.vfs.spool.mark_unspooled());
            let _unused = self.edit.copy.take();
            self.save();
        }
        self.edit.end = offset + length_of(data);
        Ok(())
    }

    async fn drain_stream(&mut self) -> Result<()> {
        let Some(mut stream) = self.edit.stream.take() else { return Ok(()) };
        let drained = stream.pipeline.drain().await.map(|_| ());
        self.keep_stream(drained.map(|()| Some(stream))).await
    }

    /// Continues without a stream that has failed, if the spool has its data and another upload may succeed.
    async fn keep_stream(&mut self, stream: Uploaded<Option<Box<super::Upload>>>) -> Result<()> {
        match stream {
            Ok(stream) => self.edit.stream = stream,
            Err(failure) if self.edit.is_unspooled() || failure.is_refusal() => {
                return Err(Box::pin(self.fail(failure.errno())).await);
            }
            Err(_) => self.edit.stream_failed = Some(Instant::now()),
        }
        Ok(())
    }

    /// A rewrite keeps its copy as long as it can, because without one it can be neither read nor patched.
    pub(super) fn gives_up_copy(&self) -> bool {
        let spool = &self.vfs.spool;
        if self.edit.is_rewrite() || self.edit.expects_patch || spool.keeps_all_copies() {
            return spool.is_nearly_full();
        }
        spool.is_half_full() || self.edit.end - self.edit.start >= self.vfs.config.stream_copy_bytes
    }

    fn spool(&mut self, offset: u64, data: &[u8]) -> Result<()> {
        let copy = self.copy()?;
        copy.write(offset, data)?;
        self.edit.end = copy.end();
        Ok(())
    }

    fn copy(&mut self) -> Result<&mut SpoolFile> {
        if self.edit.copy.is_none() {
            self.edit.copy = Some(self.vfs.spool.create(self.edit.start)?);
            self.save();
        }
        Ok(self.edit.copy.as_mut().expect("the copy was just created"))
    }
}

fn check_length(length: u64) -> Result<()> {
    if length > FILE_BYTES_MAX { Err(Errno::EFBIG) } else { Ok(()) }
}

/// Adds a range to a list of possibly overlapping ranges. Returns `None` if the list gets too long.
fn with_range(mut ranges: Vec<Range<u64>>, new: Range<u64>) -> Option<Vec<Range<u64>>> {
    match ranges.last_mut().filter(|last| last.start <= new.end && new.start <= last.end) {
        Some(last) => *last = last.start.min(new.start)..last.end.max(new.end),
        None => ranges.push(new),
    }
    (ranges.len() <= WRITTEN_RANGES_MAX).then_some(ranges)
}
