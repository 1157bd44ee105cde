//! Moves an edit's data to a draft, and committed data to the spool.

use super::Editor;
use super::commit::{Failure, Uploaded};
use super::pipeline::Pipeline;
use crate::budget::{CHUNK_BYTES, Reservation, length_of, to_usize};
use crate::error::{Result, inode_errno};
use crate::spool::SpoolFile;
use bytes::Bytes;
use client::files::{Begin, Condition, Entry, FileError};
use client::{Reader, WriteOptions};
use fuser::Errno;
use std::ops::Range;
use std::sync::Arc;

pub(super) struct Upload {
    pub pipeline: Pipeline,
    /// The file as it was when the draft began.
    pub replaces: Arc<Entry>,
    /// The offset of the edit's content from which the draft has it, and the offset that it has in the draft.
    pub from: u64,
    pub at: u64,
    _memory: Reservation,
}

impl Editor<'_> {
    /// Starts a draft that follows `current`, and sends it the content up to `end`.
    pub(super) async fn begin(&self, current: Arc<Entry>, memory: Reservation) -> Uploaded<Box<Upload>> {
        let (edit, status, files) = (&*self.edit, &current.status, self.fs.files());
        let is_expected = status.file == edit.expected;
        let overwrites = edit.overwrites && !self.is_early;
        if !is_expected && !edit.only_appends && !overwrites {
            tracing::warn!(path = %status.path, "another client has replaced the file while this mount was changing it");
            return Err(Errno::ESTALE.into());
        }
        // The master lets an owner replace a read-only file only if the commit is conditional on the file's generation.
        // A substitute user must not replace a file that has taken the name.
        let is_unconditional = overwrites && !self.is_substitute && status.mode.bits() & 0o200 != 0;
        let condition = if is_unconditional { Condition::Any } else { Condition::Generation(status.file) };
        let write = WriteOptions { mode: status.mode, recursive: false, ..WriteOptions::default() };
        // The old object's headers are dropped, because they describe the old content: tools such as rclone keep a
        // checksum and a time there.
        let begin = Begin { write, condition, headers: Some(Default::default()) };
        let appends_from = edit.extends.filter(|length| match edit.only_appends {
            true => edit.end > *length,
            false => is_expected && *length > 0,
        });
        self.vfs.hold_if_write_only(&self.fs, &current).await;
        let (draft, from, at) = match appends_from {
            Some(from) => (files.begin_append(&status.path, &current, begin).await?, from, status.length),
            None => (files.begin(&status.path, begin).await?, 0, 0),
        };
        let pipeline = Pipeline::new(draft);
        let mut upload = Box::new(Upload { pipeline, replaces: current, from, at, _memory: memory });
        self.send(&mut upload, from..edit.end).await?;
        Ok(upload)
    }

    pub(super) async fn send(&self, upload: &mut Upload, range: Range<u64>) -> Uploaded<()> {
        let mut chunks = self.chunks(range)?;
        while let Some(chunk) = chunks.next().await? {
            upload.pipeline.write(&chunk, &self.vfs.budget.write_behind).await?;
        }
        Ok(())
    }

    /// Copies the first `length` bytes of a generation.
    pub(super) async fn download(&self, entry: &Entry, length: u64, copy: &mut SpoolFile) -> Result<()> {
        let _memory = self.vfs.budget.copies.reserve(length.min(2 * CHUNK_BYTES)).await;
        self.vfs.hold_if_write_only(&self.fs, entry).await;
        let mut reader = self.fs.open_pinned(entry.status.clone()).map_err(inode_errno)?;
        while reader.position() < length {
            let offset = reader.position();
            copy.write(offset, &next_chunk(&mut reader, length - offset).await.map_err(Failure::errno)?)?;
        }
        Ok(())
    }

    /// Returns whether a generation has the content of `range` at the offset `at`.
    pub(super) async fn is_stored_in(&self, entry: &Entry, range: Range<u64>, mut at: u64) -> Uploaded<bool> {
        let _memory = self.vfs.budget.copies.reserve(2 * CHUNK_BYTES).await;
        let (reader, mut chunks) = (self.fs.open_pinned(entry.status.clone())?, self.chunks(range)?);
        while let Some(chunk) = chunks.next().await? {
            if at >= entry.status.length || reader.read_at(at, length_of(&chunk)).await? != chunk {
                return Ok(false);
            }
            at += length_of(&chunk);
        }
        Ok(true)
    }

    fn chunks(&self, range: Range<u64>) -> Result<Chunks<'_>> {
        let mut committed = self.fs.open_pinned(self.node.entry().status.clone()).map_err(inode_errno)?;
        committed.seek(range.start.min(self.edit.start));
        Ok(Chunks { edit: self.edit, committed, range })
    }
}

/// Reads a range of an edit's content in order.
struct Chunks<'a> {
    edit: &'a super::Edit,
    committed: Reader,
    range: Range<u64>,
}

impl Chunks<'_> {
    async fn next(&mut self) -> Uploaded<Option<Bytes>> {
        let Range { start, end } = self.range;
        let chunk = if start >= end {
            return Ok(None);
        } else if start < self.edit.start {
            next_chunk(&mut self.committed, end.min(self.edit.start) - start).await?
        } else {
            self.edit.read(start..end.min(start + CHUNK_BYTES))?.swap_remove(0)
        };
        self.range.start += length_of(&chunk);
        Ok(Some(chunk))
    }
}

async fn next_chunk(reader: &mut Reader, bytes_max: u64) -> Uploaded<Bytes> {
    let mut chunk = reader.next_chunk().await.map_err(FileError::from)?.ok_or(Errno::ESTALE)?;
    chunk.truncate(to_usize(bytes_max));
    Ok(chunk)
}
