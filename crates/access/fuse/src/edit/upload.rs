//! Moves an edit's data to a draft, and committed data to the spool.

use super::Editor;
use super::host::{Guard, Host, LocalCopy, Source, Uploaded};
use super::state::{Attempt, Basis, DraftPlan, Generation};
use crate::budget::{CHUNK_BYTES, length_of, to_usize};
use bytes::Bytes;
use fuser::Errno;
use std::ops::Range;

pub(super) struct Upload<S> {
    pub stream: S,
    /// The file as it was when the draft began.
    pub replaces: Generation,
    /// The offset of the edit's content from which the draft has it, and the offset that it has in the draft.
    pub from: u64,
    pub at: u64,
    pub is_merge: bool,
    pub _memory: Guard,
}

/// The position of a sequential read of an edit's content.
struct Cursor<R> {
    remaining: Range<u64>,
    base: Option<R>,
}

impl<H: Host> Editor<'_, H> {
    /// Starts a stream, unless an earlier attempt is not settled. The data then waits in the spool.
    pub(super) async fn begin_stream(&self, memory: Guard) -> Uploaded<Option<Box<Upload<H::Stream>>>> {
        if self.edit().attempt().is_some() {
            return Ok(None);
        }
        self.begin(self.host.locate().await?, memory).await.map(Some)
    }

    /// Returns a draft that follows `current` and has all content. It continues `stream` if it can.
    pub(super) async fn upload(
        &self,
        current: H::Entry,
        stream: Option<Box<Upload<H::Stream>>>,
    ) -> Uploaded<Box<Upload<H::Stream>>> {
        // A stream may be unconditional.
        let may_replace = !self.is_early || self.edit().expects(H::generation(&current));
        let mut upload = match stream.filter(|upload| may_replace && H::has_same_path(&upload.stream, &current)) {
            Some(upload) => upload,
            None if self.edit().is_unspooled() => return Err(Errno::ESTALE.into()),
            None => {
                let memory = self.host.reserve_memory(2 * self.length().min(CHUNK_BYTES)).await;
                self.begin(current, memory).await?
            }
        };
        self.send(&mut upload.stream, self.edit().data().end..self.length()).await?;
        Ok(upload)
    }

    /// Starts a draft that follows `current`, and sends it the content up to the end of the data.
    async fn begin(&self, current: H::Entry, memory: Guard) -> Uploaded<Box<Upload<H::Stream>>> {
        let replaces = H::generation(&current);
        let Some(DraftPlan { basis, from }) = self.edit().plan_draft(replaces, self.length(), self.is_early) else {
            self.host.warn("another client has replaced the file while this mount was changing it");
            return Err(Errno::ESTALE.into());
        };
        let mut stream = self.host.begin(current, basis).await?;
        self.send(&mut stream, from..self.edit().data().end).await?;
        let at = if basis == Basis::Append { replaces.length } else { 0 };
        Ok(Box::new(Upload { stream, replaces, from, at, is_merge: false, _memory: memory }))
    }

    async fn send(&self, stream: &mut H::Stream, range: Range<u64>) -> Uploaded<()> {
        let mut cursor = Cursor { remaining: range, base: None };
        while let Some(chunk) = self.next_chunk(&mut cursor).await? {
            self.host.send(stream, &chunk).await?;
        }
        Ok(())
    }

    /// Copies the first `length` bytes of the base.
    pub(super) async fn copy_base(&self, length: u64, copy: &mut H::Copy) -> Uploaded<()> {
        let _memory = self.host.reserve_memory(length.min(2 * CHUNK_BYTES)).await;
        let mut cursor = Cursor { remaining: 0..length, base: None };
        while let Some(chunk) = self.next_chunk(&mut cursor).await? {
            copy.write(cursor.remaining.start - length_of(&chunk), &chunk)?;
        }
        Ok(())
    }

    /// Returns whether a generation has the data of an attempt where its draft had it.
    pub(super) async fn is_stored_in(&self, entry: H::Entry, attempt: Attempt) -> Uploaded<bool> {
        let _memory = self.host.reserve_memory(2 * CHUNK_BYTES).await;
        let length = H::generation(&entry).length;
        let reader = self.host.open(entry, 0).await?;
        let mut cursor = Cursor { remaining: attempt.from..attempt.end, base: None };
        let mut at = attempt.at;
        while let Some(chunk) = self.next_chunk(&mut cursor).await? {
            if at >= length || reader.read_range(at..at + length_of(&chunk)).await? != chunk {
                return Ok(false);
            }
            at += length_of(&chunk);
        }
        Ok(true)
    }

    async fn next_chunk(&self, cursor: &mut Cursor<H::Reader>) -> Uploaded<Option<Bytes>> {
        let Range { start, end } = cursor.remaining;
        let local_start = self.changes.local_start();
        let chunk = if start >= end {
            return Ok(None);
        } else if start < local_start {
            let base = match &mut cursor.base {
                Some(base) => base,
                unopened => unopened.insert(self.host.open(self.host.entry(), start).await?),
            };
            let mut chunk = base.read_next().await?;
            chunk.truncate(to_usize(end.min(local_start) - start));
            chunk
        } else {
            self.changes.read(start..end.min(start + CHUNK_BYTES))?.swap_remove(0)
        };
        cursor.remaining.start += length_of(&chunk);
        Ok(Some(chunk))
    }
}
