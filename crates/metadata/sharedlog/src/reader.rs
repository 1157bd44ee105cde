//! Reads the log in order, for standbys, successors and the migration.
//!
//! Each batch is an object that is named after its first index. A *run* is the consecutive batches that one read
//! returns. The *boundary* ([`crate::Manifest::boundary`]) is the index below which the writer may delete batches.
//!
//! Below the boundary a name may be free although the log continues, or hold a batch that a former writer created after
//! the original was deleted. The reader therefore trusts a read only if, afterwards, the boundary has still not passed
//! the position at which the read began.

use crate::batch::{self, MAX_BYTES, MAX_ENTRIES};
use crate::{Batch, Error, Fence, Log, Position};
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use types::LogIndex;

/// A reader that finds this many batches in a row is far behind, and switches to listing and concurrent reads.
const SHORT_RUN: usize = 16;
/// Maximum number of batches in a run while the reader is far behind.
const LONG_RUN: usize = 1024;
const CONCURRENT_READS: usize = 32;
/// A run ends with the batch that exceeds this size.
const RUN_BYTES: u64 = 8 << 20;

pub struct Reader {
    pub(crate) log: Log,
    /// The last entry returned, or skipped by [`Reader::seek`].
    pub(crate) last: Position,
    /// The rest of the batch that `seek` landed in.
    remainder: Option<Batch>,
    is_far_behind: bool,
}

impl Reader {
    /// Returns a reader of the entries after `applied`.
    ///
    /// Errors: `Truncated` if the caller must install the checkpoint first.
    pub async fn seek(log: Log, applied: LogIndex) -> Result<Reader, Error> {
        let mut reader = Reader { last: log.manifest().origin, log, remainder: None, is_far_behind: false };
        if applied == reader.last.index {
            reader.check_boundary(applied).await?;
            return Ok(reader);
        }
        let found = reader.containing(applied).await;
        reader.check_boundary(applied).await?;
        let Some(mut batch) = found?.filter(|batch| batch.after.index < applied && applied <= batch.last().index)
        else {
            return Err(reader.damaged(applied.0, "is missing, although this master has applied that entry"));
        };
        batch.payloads.drain(..usize::try_from(applied.0 - batch.after.index.0).expect("within the batch"));
        batch.after = Position { index: applied, term: batch.term };
        reader.last = batch.after;
        reader.remainder = Some(batch).filter(|batch| !batch.payloads.is_empty());
        Ok(reader)
    }

    pub fn last(&self) -> Position {
        self.last
    }

    /// Returns whether the last read suggests that more batches are waiting.
    pub fn is_far_behind(&self) -> bool {
        self.is_far_behind
    }

    /// Returns the next batches, or none at the end of the log. They are permanent, even if never acknowledged.
    pub async fn read(&mut self) -> Result<Vec<Batch>, Error> {
        if let Some(batch) = self.remainder.take() {
            (self.last, self.is_far_behind) = (batch.last(), true);
            return Ok(vec![batch]);
        }
        let run = self.fetch().await;
        self.check_boundary(self.last.index).await?;
        let (run, mut last) = (run?, self.last);
        for batch in &run {
            if batch.after != last {
                return Err(self.damaged(last.index.0 + 1, "does not continue the batch before it"));
            }
            last = batch.last();
        }
        let bytes: usize = run.iter().flat_map(|batch| &batch.payloads).map(Bytes::len).sum();
        (self.last, self.is_far_behind) = (last, run.len() >= SHORT_RUN || bytes as u64 >= RUN_BYTES / 2);
        Ok(run)
    }

    /// Like [`Reader::read`], but ends the previous writer's batches with a no-op. Returns none only after that no-op.
    pub async fn read_to(&mut self, fence: Fence) -> Result<Vec<Batch>, Error> {
        while self.last.term != fence.closing_term() {
            let run = self.read().await?;
            self.check_fence(fence)?;
            if !run.is_empty() {
                return Ok(run);
            }
            self.close(fence).await?;
        }
        Ok(Vec::new())
    }

    /// Tries to create the closing no-op under the next name. The previous writer may have one more batch in flight;
    /// the next read shows which one was stored.
    async fn close(&self, fence: Fence) -> Result<(), Error> {
        let next = self.last.index.0 + 1;
        let (objects, name) = (&self.log.objects, batch::name(next));
        let has_successor = !self.list(next, 1).await?.is_empty();
        if has_successor && objects.length(&name).await?.is_none() {
            self.check_boundary(self.last.index).await?;
            return Err(self.damaged(next, "is missing, although later batches exist"));
        }
        let no_op = Batch { after: self.last, term: fence.closing_term(), payloads: vec![Bytes::new()] };
        objects.create(&name, no_op.encode(self.log.journal())).await.map(drop)
    }

    /// Fails if a later fence is known. The batches that were just read are then lost, so the reader must be dropped.
    fn check_fence(&self, fence: Fence) -> Result<(), Error> {
        match self.log.manifest().term {
            term if term == fence.term => Ok(()),
            term => self.log.check_unsealed().and(Err(Error::Fenced { term })),
        }
    }

    async fn check_boundary(&self, applied: LogIndex) -> Result<(), Error> {
        let boundary = self.log.refresh().await?.boundary();
        if applied < boundary { Err(Error::Truncated { applied, boundary }) } else { Ok(()) }
    }

    async fn fetch(&self) -> Result<Vec<Batch>, Error> {
        let mut run = if self.is_far_behind { self.fetch_listed().await? } else { Vec::new() };
        if !run.is_empty() {
            return Ok(run);
        }
        let (mut next, mut bytes) = (self.last.index.0 + 1, 0);
        while run.len() < SHORT_RUN && bytes < RUN_BYTES {
            let Some(length) = self.log.objects.length(&batch::name(next)).await? else { break };
            let batch = self.batch(next, length).await?;
            (next, bytes) = (batch.last().index.0 + 1, bytes + length);
            run.push(batch);
        }
        Ok(run)
    }

    async fn fetch_listed(&self) -> Result<Vec<Batch>, Error> {
        let mut listed = self.list(self.last.index.0, LONG_RUN).await?;
        let mut bytes = 0;
        listed.retain(|(_, length)| {
            let fits = bytes < RUN_BYTES;
            bytes = bytes.saturating_add(*length);
            fits
        });
        let reads: Vec<_> = listed.into_iter().map(|(first, length)| self.batch(first, length)).collect();
        let mut run: Vec<Batch> = stream::iter(reads).buffered(CONCURRENT_READS).try_collect().await?;
        // A listing may skip batches that were created while it ran.
        let mut expected = self.last.index;
        let gap =
            run.iter().position(|batch| std::mem::replace(&mut expected, batch.last().index) != batch.after.index);
        run.truncate(gap.unwrap_or(run.len()));
        Ok(run)
    }

    /// Returns the last batch that starts at or before `index`.
    async fn containing(&self, index: LogIndex) -> Result<Option<Batch>, Error> {
        let found = match self.log.objects.length(&batch::name(index.0)).await? {
            Some(length) => Some((index.0, length)),
            None => {
                let listed = self.list(index.0.saturating_sub(MAX_ENTRIES as u64), MAX_ENTRIES).await?;
                listed.into_iter().rfind(|(first, _)| *first <= index.0)
            }
        };
        let Some((first, length)) = found else { return Ok(None) };
        self.batch(first, length).await.map(Some)
    }

    /// Returns the first indexes and lengths of the batches that start after `index`.
    async fn list(&self, index: u64, limit: usize) -> Result<Vec<(u64, u64)>, Error> {
        let listed = self.log.objects.list_after(&batch::name(index), limit).await?;
        Ok(listed.into_iter().filter_map(|(name, length)| Some((batch::first_index(&name)?, length))).collect())
    }

    async fn batch(&self, first: u64, length: u64) -> Result<Batch, Error> {
        if length > MAX_BYTES {
            return Err(self.damaged(first, "is too large"));
        }
        let bytes = self.log.objects.read(&batch::name(first), length).await?;
        match Batch::decode(bytes, self.log.journal()) {
            Ok(batch) if batch.after.index.0 + 1 == first => Ok(batch),
            Ok(_) => Err(self.damaged(first, "holds other entries than its name says")),
            Err(why) => Err(self.damaged(first, why)),
        }
    }

    fn damaged(&self, first: u64, why: &str) -> Error {
        Error::damaged(self.log.uri(), &batch::name(first), why)
    }
}
