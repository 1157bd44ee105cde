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

/// A log with one writer. One batch is outstanding at a time: append, then sync, then the next append.
pub trait JournalLog: Send {
    /// Writes a batch behind the log, replacing what `truncate_from` voids. Not safe until [`JournalLog::sync`].
    /// Errors: a gap or a cut at a committed index changes nothing; any other failure stops the log for good.
    fn append(&mut self, batch: &AppendBatch) -> Result<(), Error>;
    /// Makes everything appended survive a crash: one fdatasync. A failure is final, later calls say `Poisoned`.
    fn sync(&mut self) -> Result<(), Error>;
    /// Gives up entries below `index`, in whole segments: some may stay readable.
    fn purge_below(&mut self, index: LogIndex) -> Result<(), Error>;
    /// A handle that reads while the writer writes.
    fn reader(&self) -> Arc<dyn LogReader>;
    /// A bounded step of work that can wait, such as preparing the next file. True while more is left.
    fn prepare(&mut self) -> Result<bool, Error> {
        Ok(false)
    }
    /// Whether [`JournalLog::prepare`] has something to do. Cost: none.
    fn wants_preparing(&self) -> bool {
        false
    }
    /// Whether appends wait for the network. They then run only on the writer's own thread.
    fn is_remote(&self) -> bool {
        false
    }
}

/// Reads entries that were appended.
pub trait LogReader: Send + Sync {
    /// Entries of `[from, to)` in order, stopping once `max_bytes` of payload are exceeded; at least one if the range is
    /// not empty. Errors: `Purged` below the log, `Beyond` past its end. Cost: one sequential read plus at most 64 KiB.
    fn read(&self, from: LogIndex, to: LogIndex, max_bytes: usize) -> Result<Vec<LogEntry>, Error>;
}

/// Refuses a batch that does not continue `terms`, or would void a committed entry.
pub(crate) fn check_continues(terms: &TermRuns, commit: LogIndex, batch: &AppendBatch) -> Result<(), Error> {
    let last = LogIndex(terms.last);
    let Some(first) = batch.entries.first().map(|entry| entry.index) else { return Ok(()) };
    let consecutive = batch.entries.windows(2).all(|pair| pair[0].index.0 + 1 == pair[1].index.0);
    let lands = match batch.truncate_from {
        None => first.0 == last.0 + 1,
        Some(from) => from == first && first <= last && first > commit && first.0 >= terms.first,
    };
    if consecutive && lands {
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
