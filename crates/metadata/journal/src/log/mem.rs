//! An in-memory log, used as a reference model and in tests that need no disk.

use super::{JournalLog, LogReader, check_continues, check_range};
use crate::{AppendBatch, EntryKind, Error, HardState, LogEntry, Recovered, ResetPoint, TermRuns};
use std::sync::{Arc, Mutex};
use types::{ClusterId, LogIndex};

/// A log that stores its entries in a `Vec`. A simulated crash discards unsynced entries.
pub struct MemLog {
    cluster: ClusterId,
    state: Arc<Mutex<Content>>,
    synced: Content,
}

#[derive(Clone)]
struct Content {
    entries: Vec<LogEntry>,
    terms: TermRuns,
    hard_state: HardState,
}

impl MemLog {
    /// Creates an empty log.
    pub fn new(cluster: ClusterId) -> MemLog {
        let empty = Content { entries: Vec::new(), terms: TermRuns::after(0, 0), hard_state: HardState::default() };
        MemLog { cluster, state: Arc::new(Mutex::new(empty.clone())), synced: empty }
    }

    /// Discards all changes since the last sync.
    pub fn crash(&mut self) {
        *self.lock() = self.synced.clone();
    }

    /// Returns the state that opening the log would report.
    pub fn recovered(&self) -> Recovered {
        let content = self.lock();
        let changes = content.entries.iter().filter(|entry| entry.kind == EntryKind::Change);
        Recovered {
            cluster: self.cluster,
            hard_state: content.hard_state,
            terms: content.terms.clone(),
            changes: changes.map(|entry| entry.index).collect(),
            cut: None,
        }
    }

    /// Resets the log to start after a snapshot, like `SegmentLog::reset`.
    pub fn reset(&mut self, start: ResetPoint) {
        let content = Content {
            entries: Vec::new(),
            terms: TermRuns::after(start.after.0, start.after_term.0),
            hard_state: HardState { commit: start.after, ..start.hard_state },
        };
        *self.lock() = content.clone();
        self.synced = content;
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, Content> {
        self.state.lock().expect("the lock is not poisoned")
    }
}

impl JournalLog for MemLog {
    fn append(&mut self, batch: &AppendBatch) -> Result<(), Error> {
        let mut content = self.lock();
        check_continues(&content.terms, content.hard_state.commit, batch)?;
        if let Some(from) = batch.truncate_from {
            content.entries.retain(|entry| entry.index < from);
            content.terms.truncate_from(from.0);
        }
        content.entries.extend_from_slice(&batch.entries);
        batch.entries.iter().for_each(|entry| content.terms.push(entry.term.0));
        content.hard_state = batch.hard_state;
        Ok(())
    }

    fn sync(&mut self) -> Result<(), Error> {
        let content = self.lock().clone();
        self.synced = content;
        Ok(())
    }

    fn purge_below(&mut self, index: LogIndex) -> Result<(), Error> {
        let purged = {
            let mut content = self.lock();
            content.entries.retain(|entry| entry.index >= index);
            content.terms.drop_below(index.0);
            content.clone()
        };
        self.synced = purged;
        Ok(())
    }

    fn reader(&self) -> Arc<dyn LogReader> {
        Arc::new(MemReader(self.state.clone()))
    }
}

struct MemReader(Arc<Mutex<Content>>);

impl LogReader for MemReader {
    fn read(&self, from: LogIndex, to: LogIndex, max_bytes: usize) -> Result<Vec<LogEntry>, Error> {
        let content = self.0.lock().expect("the lock is not poisoned");
        check_range(&content.terms, from, to)?;
        let mut bytes = 0;
        let in_range = content.entries.iter().filter(|entry| from <= entry.index && entry.index < to);
        let within_limit = in_range.take_while(|entry| {
            let is_first = bytes == 0;
            bytes += entry.payload.len() + 1;
            is_first || bytes <= max_bytes
        });
        Ok(within_limit.cloned().collect())
    }
}
