//! The leader's side of the log: appends batches, publishes checkpoints and deletes old batches.

use crate::batch;
use crate::{Batch, Checkpoint, Error, Fence, Log, Manifest, Position, Reader};
use bytes::Bytes;
use futures::future::try_join_all;
use parking_lot::Mutex;
use types::Term;

const LIST_PAGE: usize = 10_000;
const CONCURRENT_DELETES: usize = 8;

/// Appends must not overlap each other, nor checkpoints each other. All other calls may overlap.
pub struct Writer {
    log: Log,
    fence: Fence,
    last: Mutex<Position>,
}

impl Writer {
    /// Continues the log after `reader`, which must have finished [`Reader::read_to`]. The caller must wait for
    /// [`crate::TAKEOVER_DELAY`] after the fence before it appends.
    pub fn new(reader: Reader, fence: Fence) -> Writer {
        assert_eq!(reader.last.term, fence.closing_term(), "the previous term is closed");
        Writer { log: reader.log, fence, last: Mutex::new(reader.last) }
    }

    pub fn term(&self) -> Term {
        self.fence.term
    }

    /// Returns the last entry that is known to be in the log.
    pub fn last(&self) -> Position {
        *self.last.lock()
    }

    /// Appends one batch. When this succeeds, every later writer will read the batch.
    ///
    /// After an error or a cancellation the outcome is unknown: repeat the call with the same payloads, or stop
    /// writing.
    pub async fn append(&self, payloads: &[Bytes]) -> Result<(), Error> {
        let batch = Batch { after: self.last(), term: self.term(), payloads: payloads.to_vec() };
        let (name, bytes) = (batch::name(batch.after.index.0 + 1), batch.encode(self.log.journal()));
        let is_stored = self.log.objects.create(&name, bytes.clone()).await? || self.has_content(&name, &bytes).await?;
        // A successor may have written this name and deleted it again. Only the manifest can rule that out.
        self.confirm().await?;
        if !is_stored {
            return Err(Error::damaged(self.log.uri(), &name, "was not written by the leader"));
        }
        *self.last.lock() = batch.last();
        Ok(())
    }

    /// Checks whether an earlier attempt created the object.
    async fn has_content(&self, name: &str, bytes: &Bytes) -> Result<bool, Error> {
        let length = bytes.len() as u64;
        let objects = &self.log.objects;
        Ok(objects.length(name).await? == Some(length) && objects.read(name, length).await? == *bytes)
    }

    /// Verifies that this writer had no successor when the call began. That grants a [`crate::LEASE`] from that moment.
    pub async fn confirm(&self) -> Result<(), Error> {
        self.log.confirm(self.fence).await.map(drop)
    }

    /// Makes an uploaded checkpoint the current one, and moves the boundary to its predecessor. Ignores a checkpoint
    /// older than the current one, because the boundary must never move back.
    pub async fn publish(&self, checkpoint: &Checkpoint) -> Result<(), Error> {
        assert!(checkpoint.index <= self.last().index, "a checkpoint holds only entries of the log");
        loop {
            let (number, current) = self.log.confirm(self.fence).await?;
            if current.checkpoint.as_ref().is_some_and(|newest| newest == checkpoint || newest.index > checkpoint.index)
            {
                return Ok(());
            }
            let (previous, checkpoint) = (current.checkpoint.clone(), Some(checkpoint.clone()));
            self.log.replace(number, Manifest { checkpoint, previous, ..current }).await?;
        }
    }

    /// Deletes the batches that end before the boundary. That is safe even if this writer has been replaced.
    pub async fn truncate(&self) -> Result<(), Error> {
        let (objects, boundary) = (&self.log.objects, self.log.manifest().boundary());
        loop {
            let listed = objects.list_after(&batch::name(0), LIST_PAGE).await?;
            let firsts = listed.iter().filter_map(|(name, _)| batch::first_index(name));
            let mut names: Vec<String> = firsts.filter(|first| *first <= boundary.0).map(batch::name).collect();
            // The last of them contains the boundary, or is left for the next page.
            names.pop();
            if names.is_empty() {
                return Ok(());
            }
            for names in names.chunks(CONCURRENT_DELETES) {
                try_join_all(names.iter().map(|name| objects.delete(name))).await?;
            }
        }
    }
}
