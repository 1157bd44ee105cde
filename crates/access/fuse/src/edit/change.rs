//! Applies writes, appends and truncations to an edit.

use super::Editor;
use super::host::{Failure, Host, LocalCopy, Uploaded};
use super::upload::Upload;
use crate::budget::length_of;
use crate::error::Result;
use crate::node::Link;
use client::resumable::policy::{Cause, STREAM_RETRY_DELAY};
use fuser::Errno;

/// The largest object of S3.
const FILE_BYTES_MAX: u64 = 5 << 40;

impl<H: Host> Editor<'_, H> {
    /// Notes that a process takes part in the next change.
    pub fn add_process(&mut self, process: u32) {
        self.changes.edit.add_process(process);
    }

    /// Makes the next commit replace whatever other clients have written, unless both sides are changes in place.
    pub fn overwrite(&mut self) {
        self.changes.edit.allow_overwrite();
    }

    /// Starts the life of a file that this mount has created.
    pub fn create(&mut self) {
        self.changes.edit.mark_placeholder();
        self.mark_dirty(self.length());
    }

    pub async fn write(&mut self, offset: u64, data: &[u8]) -> Result<()> {
        let end = offset.saturating_add(length_of(data));
        check_length(end)?;
        if offset < self.length() || self.edit().attempt().is_some_and(|attempt| attempt.is_merge) {
            self.settle().await?;
        }
        let is_in_order =
            offset == self.edit().data().end && self.edit().is_in_order() && self.host.link() != Link::Unlinked;
        if !is_in_order {
            self.spool_from(offset).await?;
        }
        if offset < self.length() && end <= self.length() {
            self.keep_base().await;
        }
        let was_clean = !self.is_dirty();
        self.changes.edit.begin_write(offset, data, is_in_order);
        self.mark_dirty(self.length());
        let written = if is_in_order { self.extend(data).await } else { self.spool(offset, data) };
        if let Err(errno) = written
            && is_in_order
            && !was_clean
            && self.is_dirty()
            && self.edit().is_rewrite()
        {
            // The writer closes the file next, which would replace the old content by the first part of the new one.
            return Err(self.fail(errno).await);
        }
        self.finish_write(written, end, was_clean)
    }

    /// Writes at the end of the file, wherever that is when the data is committed.
    pub async fn append(&mut self, request: u64, data: &[u8]) -> Result<()> {
        let bytes = length_of(data);
        // The previous daemon may have written all or part of the data.
        if let Some(offset) = self.edit().offset_of_append(request).filter(|offset| *offset < self.length()) {
            let written = if offset + bytes <= self.length() { return Ok(()) } else { self.spool(offset, data) };
            return self.finish_write(written, offset + bytes, false);
        }
        let edit = self.edit();
        if edit.is_append() && edit.new_bytes() > 0 && (edit.is_full_part() || !self.host.has_spool_space(bytes)) {
            self.commit().await?;
        }
        let offset = self.length();
        self.changes.edit.begin_append(request, offset);
        if !self.edit().is_append() || !self.host.has_spool_space(bytes) {
            return self.write(offset, data).await;
        }
        check_length(offset + bytes)?;
        let was_clean = !self.is_dirty();
        self.changes.edit.forget_ranges();
        self.mark_dirty(offset);
        let written = self.spool(offset, data);
        self.finish_write(written, offset + bytes, was_clean)
    }

    pub async fn truncate(&mut self, length: u64) -> Result<()> {
        check_length(length)?;
        if length == 0 {
            self.empty();
            return Ok(());
        }
        self.settle().await?;
        if length < self.edit().data().end {
            self.end_stream().await?;
        }
        self.changes.edit.begin_truncation(length);
        let data = self.edit().data();
        let mut _unused = None;
        if length <= data.start {
            _unused = self.changes.copy.take();
            self.changes.edit.set_data(length..length);
        } else if length < data.end {
            self.mark_dirty(self.length());
            self.changes.copy.as_mut().ok_or(Errno::EIO)?.resize(data.start..length)?;
            self.changes.edit.set_data(data.start..length);
        }
        self.mark_dirty(length);
        Ok(())
    }

    pub fn empty(&mut self) {
        self.host.mark_dirty(0);
        self.restart_with(self.edit().emptied());
        self.release_base();
    }

    /// Ends any stream, and copies the committed content to the spool if `offset` lies in it. Errors: `ENOSPC`.
    pub async fn spool_from(&mut self, offset: u64) -> Result<()> {
        self.end_stream().await?;
        while offset < self.edit().data().start {
            match Box::pin(self.complete_copy()).await {
                Err(failure) if failure.errno == Errno::ENOSPC && self.release_base() => {}
                copied => copied.map_err(|failure| failure.errno)?,
            }
        }
        Ok(())
    }

    /// Adds the content before the data to the copy.
    pub(super) async fn complete_copy(&mut self) -> Uploaded<()> {
        let data = self.edit().data();
        if data.start == 0 {
            return Ok(());
        }
        self.copy()?.resize(0..data.end)?;
        let mut copy = self.changes.copy.take().expect("the copy was just used");
        let mut copied = self.copy_base(data.start, &mut copy).await;
        if copied.is_err_and(|failure| self.host.overcomes(failure.errno)) {
            copied = self.copy_base(data.start, &mut copy).await;
        }
        let copy = self.changes.copy.insert(copy);
        if copied.is_ok() {
            self.changes.edit.set_data(0..data.end);
            self.save();
        } else {
            copy.resize(data)?;
        }
        copied
    }

    /// Makes all data available outside the stream, and ends it. Errors: `ENOSPC` if that would commit half a rewrite.
    pub async fn end_stream(&mut self) -> Result<()> {
        if self.edit().is_unspooled() {
            if self.edit().is_rewrite() || self.host.link() == Link::Unlinked {
                self.host.warn("the file did not fit the spool, so it can only be written in order until it is closed");
                return Err(Errno::ENOSPC);
            }
            self.commit().await?;
        }
        self.changes.stream = None;
        Ok(())
    }

    fn mark_dirty(&self, length: u64) {
        self.host.mark_dirty(length);
        self.save();
    }

    fn finish_write(&mut self, written: Result<()>, end: u64, was_clean: bool) -> Result<()> {
        if written.is_ok() {
            self.host.mark_dirty(self.length().max(end));
        } else if was_clean {
            self.revert();
        } else {
            self.changes.edit.forget_ranges();
            self.save();
        }
        written
    }

    /// Writes at the end of the data, to the stream or the spool or both.
    async fn extend(&mut self, data: &[u8]) -> Result<()> {
        let offset = self.edit().data().end;
        if self.changes.stream.is_none() {
            let is_waiting = self.changes.stream_failed.is_some_and(|at| self.host.now() < at + STREAM_RETRY_DELAY);
            // The data waits in the spool while there is little of it, or after a recent failure. If the spool cannot
            // take it, only a stream can.
            if (is_waiting || !self.host.prefers_stream(self.edit().new_bytes())) && self.spool(offset, data).is_ok() {
                return Ok(());
            }
            while let Some(memory) = self.host.try_reserve_stream() {
                let begun = Box::pin(self.begin_stream(memory)).await;
                if !begun.as_ref().is_err_and(|failure| self.host.overcomes(failure.errno)) {
                    self.keep_stream(begun).await?;
                    break;
                }
            }
        }
        if let Some(mut upload) = self.changes.stream.take() {
            let written = self.host.send(&mut upload.stream, data).await;
            self.keep_stream(written.map(|()| Some(upload))).await?;
        }
        if self.changes.stream.is_none() {
            return self.spool(offset, data);
        }
        // Streamed data also goes to the spool, so that it can be sent again if a worker fails.
        if !self.edit().is_unspooled() && (self.gives_up_copy() || self.spool(offset, data).is_err()) {
            // A failure of the queued chunks must be noticed while the copy can still replace them.
            self.drain_stream().await?;
            if self.changes.stream.is_none() {
                return self.spool(offset, data);
            }
            self.changes.unspooled = Some(self.host.mark_unspooled());
            self.changes.edit.mark_unspooled();
            let _unused = self.changes.copy.take();
            self.save();
        }
        self.set_data_end(offset + length_of(data));
        Ok(())
    }

    async fn drain_stream(&mut self) -> Result<()> {
        let Some(mut upload) = self.changes.stream.take() else { return Ok(()) };
        let drained = self.host.make_irreplaceable(&mut upload.stream).await;
        self.keep_stream(drained.map(|()| Some(upload))).await
    }

    /// Continues without a stream that has failed, if the spool has its data and another upload may succeed.
    async fn keep_stream(&mut self, stream: Uploaded<Option<Box<Upload<H::Stream>>>>) -> Result<()> {
        match stream {
            Ok(stream) => self.changes.stream = stream,
            Err(failure) if self.edit().is_unspooled() || is_lasting(failure) => {
                return Err(self.fail(failure.errno).await);
            }
            Err(_) => self.changes.stream_failed = Some(self.host.now()),
        }
        Ok(())
    }

    pub(super) fn gives_up_copy(&self) -> bool {
        let data = self.edit().data();
        self.host.gives_up_copy(data.end - data.start, self.edit().needs_copy())
    }

    pub(super) fn spool(&mut self, offset: u64, data: &[u8]) -> Result<()> {
        match self.copy()?.write(offset, data) {
            Err(Errno::ENOSPC) if self.release_base() => self.copy()?.write(offset, data)?,
            written => written?,
        }
        let end = self.copy()?.end();
        self.set_data_end(end);
        Ok(())
    }

    fn set_data_end(&mut self, end: u64) {
        let start = self.edit().data().start;
        self.changes.edit.set_data(start..end);
    }

    fn copy(&mut self) -> Result<&mut H::Copy> {
        if self.changes.copy.is_none() {
            self.changes.copy = Some(self.host.create_copy(self.edit().data().start)?);
            self.save();
        }
        Ok(self.changes.copy.as_mut().expect("the copy was just created"))
    }
}

/// Returns whether a later commit would fail too. By then a master may be back, or a conflict may be resolvable.
fn is_lasting(failure: Failure) -> bool {
    failure.cause == Cause::Refusal && ![Errno::EIO, Errno::ESTALE].contains(&failure.errno)
}

fn check_length(length: u64) -> Result<()> {
    if length > FILE_BYTES_MAX { Err(Errno::EFBIG) } else { Ok(()) }
}
