//! The shared journal as the [`JournalLog`] of the journal thread.

use super::supervisor::Context;
use super::with_retries;
use bytes::Bytes;
use journal::{AppendBatch, Error, JournalLog, LogEntry, LogReader};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use types::LogIndex;

pub struct SharedLog {
    pub(super) context: Arc<Context>,
    pub(super) runtime: tokio::runtime::Handle,
}

impl JournalLog for SharedLog {
    /// Writes the entries of this master's own term. All others were read from the journal.
    fn append(&mut self, batch: &AppendBatch) -> Result<(), Error> {
        let context = &self.context;
        let Some(writer) = context.writer.get().filter(|_| !batch.entries.is_empty()) else { return Ok(()) };
        let first = &batch.entries[0];
        assert_eq!(
            (first.index.0, first.term),
            (writer.last().index.0 + 1, writer.term()),
            "the batch continues the log"
        );
        let payloads: Vec<Bytes> = batch.entries.iter().map(|entry| entry.payload.clone()).collect();
        let append = async {
            tokio::select! {
                biased;
                _ = context.halted() => Err("this master is no longer the leader".to_owned()),
                outcome = with_retries(context.log.uri(), || writer.append(&payloads)) => outcome.map_err(|error| {
                    let why = types::sentence(&error);
                    context.halt(error.into());
                    why
                }),
            }
        };
        self.runtime.block_on(append).map_err(|why| Error::Shared { why })?;
        context.batches.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }

    /// Does nothing, because an append is already durable when it returns.
    fn sync(&mut self) -> Result<(), Error> {
        Ok(())
    }

    /// Does nothing. The journal is truncated after its own checkpoints, not after local flushes.
    fn purge_below(&mut self, _index: LogIndex) -> Result<(), Error> {
        Ok(())
    }

    fn reader(&self) -> Arc<dyn LogReader> {
        Arc::new(NoReader)
    }

    fn is_remote(&self) -> bool {
        true
    }
}

/// A reader that has no entries. The node keeps every unapplied entry in memory and has no followers, so it never reads
/// the log.
pub struct NoReader;

impl LogReader for NoReader {
    fn read(&self, from: LogIndex, to: LogIndex, _max_bytes: usize) -> Result<Vec<LogEntry>, Error> {
        Err(Error::Purged { index: from, first: to })
    }
}
