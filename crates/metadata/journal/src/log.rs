//! The log storage trait (append, sync, purge, read), its in-memory implementation and its conformance tests.
//!
//! [`crate::SegmentLog`] is the on-disk implementation. A failed sync must not be retried.

#[cfg(any(test, feature = "test-support"))]
pub mod conformance;
#[cfg(any(test, feature = "test-support"))]
mod mem;

#[cfg(any(test, feature = "test-support"))]
pub use mem::MemLog;

use crate::{AppendBatch, Error, LogEntry, TermRuns};
use std::sync::Arc;
use types::LogIndex;

/// A log with a single writer. Only one batch is outstanding at a time: each append is followed by a sync.
pub trait JournalLog: Send {
    /// Appends a batch, first discarding the entries from `truncate_from` on. The batch is not durable until
    /// [`JournalLog::sync`] returns.
    ///
    /// Errors: a batch that leaves a gap or truncates a committed entry is rejected without effect. Any other failure
    /// stops the log permanently.
    fn append(&mut self, batch: &AppendBatch) -> Result<(), Error>;
    /// Makes all appended batches durable with one fdatasync. A failure is final: later calls return `Poisoned`.
    fn sync(&mut self) -> Result<(), Error>;
    /// Discards entries below `index`. Only whole segments are removed, so some of those entries may remain readable.
    fn purge_below(&mut self, index: LogIndex) -> Result<(), Error>;
    /// Returns a handle that can read concurrently with the writer.
    fn reader(&self) -> Arc<dyn LogReader>;
    /// Performs one bounded step of background work, such as preallocating the next file. Returns whether work remains.
    fn prepare(&mut self) -> Result<bool, Error> {
        Ok(false)
    }
    /// Returns whether [`JournalLog::prepare`] has work to do. Performs no IO.
    fn wants_preparing(&self) -> bool {
        false
    }
    /// Returns whether appends wait for the network. Such appends run only on the writer thread.
    fn is_remote(&self) -> bool {
        false
    }
}

/// Reads entries that were appended.
pub trait LogReader: Send + Sync {
    /// Returns the entries in `[from, to)` in order, up to `max_bytes` of payload. Returns at least one entry if the
    /// range is not empty.
    ///
    /// Errors: `Purged` if the range starts before the log, `Beyond` if it ends after the log. Cost: one sequential
    /// read, with at most 64 KiB of extra scanning.
    fn read(&self, from: LogIndex, to: LogIndex, max_bytes: usize) -> Result<Vec<LogEntry>, Error>;
}

/// Rejects a batch that does not continue the log described by `terms`, or that would truncate a committed entry.
pub(crate) fn check_continues(terms: &TermRuns, commit: LogIndex, batch: &AppendBatch) -> Result<(), Error> {
    let last = LogIndex(terms.last);
    let Some(first) = batch.entries.first().map(|entry| entry.index) else { return Ok(()) };
    let consecutive = batch.entries.windows(2).all(|pair| pair[0].index.0 + 1 == pair[1].index.0);
    let continues_log = match batch.truncate_from {
        None => first.0 == last.0 + 1,
        Some(from) => from == first && first <= last && first > commit && first.0 >= terms.first,
    };
    if consecutive && continues_log {
        return Ok(());
    }
    Err(Error::Gap { found: first, last, commit })
}

/// Checks the bounds of a read.
pub(crate) fn check_range(terms: &TermRuns, from: LogIndex, to: LogIndex) -> Result<(), Error> {
    if from.0 < terms.first {
        return Err(Error::Purged { index: from, first: LogIndex(terms.first) });
    }
    if to.0 > terms.last + 1 {
        return Err(Error::Beyond { index: to, last: LogIndex(terms.last) });
    }
    Ok(())
}
