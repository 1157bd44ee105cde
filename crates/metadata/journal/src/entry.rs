//! Log entries, batches, hard state, and the terms of index ranges.

use bytes::Bytes;
use std::collections::VecDeque;
use std::fmt;
use std::path::PathBuf;
use types::{ClusterId, LogIndex, Term};

/// The id of a member of the consensus group. It is never 0 and is never reused for another disk.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct MemberId(pub u64);

impl fmt::Display for MemberId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "member-{}", self.0)
    }
}
impl fmt::Debug for MemberId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// The sequence number of an [`AppendBatch`]. It restarts at 1 for each [`crate::Node`] instance.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Debug, Default)]
pub struct BatchSeq(pub u64);

/// The type of a log entry.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum EntryKind {
    /// A command for the state machine.
    #[default]
    Normal,
    /// A membership change. The payload is an encoded [`crate::Change`].
    Change,
}

/// A log entry. An empty payload marks the no-op entry with which a leader starts its term.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LogEntry {
    pub index: LogIndex,
    pub term: Term,
    pub kind: EntryKind,
    pub payload: Bytes,
}

/// The Raft state that a member must persist: its term, its vote in that term, and its commit index. The stored commit
/// index may lag behind the true one, but never exceeds the last stored entry.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct HardState {
    pub term: Term,
    pub vote: Option<MemberId>,
    pub commit: LogIndex,
}

/// Entries and hard state that must be durable before the caller reports them with [`crate::Node::persisted`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AppendBatch {
    pub seq: BatchSeq,
    /// Set if the entries replace stored ones. All stored entries from this index on are discarded. Equals the index of
    /// the first entry.
    pub truncate_from: Option<LogIndex>,
    /// Entries with consecutive indexes. Empty if only the hard state changed.
    pub entries: Vec<LogEntry>,
    /// The complete hard state as of this batch. Its commit index is at most the log's last index after this batch.
    pub hard_state: HardState,
}

/// The state of a log when it is opened.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Recovered {
    pub cluster: ClusterId,
    pub hard_state: HardState,
    /// The bounds and terms of the retained entries.
    pub terms: TermRuns,
    /// The indexes of the membership changes, in ascending order.
    pub changes: Vec<LogIndex>,
    /// The torn final batch that recovery discarded, if any. The caller can log it.
    pub cut: Option<TornBatch>,
}

impl Recovered {
    /// Returns the state of an empty log that continues after the committed entry at `index`.
    pub fn after(cluster: ClusterId, index: LogIndex, term: Term) -> Recovered {
        let hard_state = HardState { term, vote: None, commit: index };
        Recovered { cluster, hard_state, terms: TermRuns::after(index.0, term.0), changes: Vec::new(), cut: None }
    }

    /// Returns the first readable index, or `last + 1` if the log is empty.
    pub fn first(&self) -> LogIndex {
        LogIndex(self.terms.first)
    }
    /// Returns the last index, or `first - 1` if the log is empty.
    pub fn last(&self) -> LogIndex {
        LogIndex(self.terms.last)
    }
}

/// The location of a torn batch: one that was partly written, and never synced or acknowledged.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TornBatch {
    pub path: PathBuf,
    pub offset: u64,
}

/// The bounds of a log and the term of each entry. Terms are run-length encoded, so the size does not depend on the
/// number of entries.
///
/// Invariants: `first >= 1`; `last + 1 >= first`; the start indexes and terms of the runs strictly increase; the first
/// run starts at or before `first - 1`, so the term of the entry before the log is known too.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TermRuns {
    pub(crate) first: u64,
    pub(crate) last: u64,
    runs: VecDeque<(u64, u64)>,
}

impl TermRuns {
    /// Creates an empty log that follows the entry at `index` with `term`. Both are 0 for a new log.
    pub(crate) fn after(index: u64, term: u64) -> TermRuns {
        TermRuns { first: index + 1, last: index, runs: VecDeque::from([(index, term)]) }
    }

    /// Returns the term of `index`, or `None` outside `[first - 1, last]`.
    pub fn term(&self, index: LogIndex) -> Option<Term> {
        if index.0 + 1 < self.first || index.0 > self.last {
            return None;
        }
        let after = self.runs.partition_point(|&(start, _)| start <= index.0);
        Some(Term(self.runs[after.checked_sub(1)?].1))
    }

    /// Appends one entry at `last + 1`.
    pub(crate) fn push(&mut self, term: u64) {
        self.last += 1;
        if self.runs.back().is_none_or(|&(_, last_term)| last_term != term) {
            self.runs.push_back((self.last, term));
        }
    }

    /// Removes `index` and all later entries. `index` must not be below `first`.
    pub(crate) fn truncate_from(&mut self, index: u64) {
        debug_assert!(index >= self.first, "truncating below the first index needs the preceding term: use `after`");
        self.last = self.last.min(index - 1);
        while self.runs.len() > 1 && self.runs.back().is_some_and(|&(start, _)| start >= index) {
            self.runs.pop_back();
        }
    }

    /// Removes the entries below `first`, but keeps the term of the entry just before it.
    pub(crate) fn drop_below(&mut self, first: u64) {
        let first = first.min(self.last + 1);
        if first <= self.first {
            return;
        }
        self.first = first;
        while self.runs.len() > 1 && self.runs[1].0 < first {
            self.runs.pop_front();
        }
    }

    /// Panics if an invariant of the type is violated.
    pub fn check_invariants(&self) {
        assert!(self.first >= 1 && self.last + 1 >= self.first, "bounds: {self:?}");
        assert!(self.runs.front().is_some_and(|&(start, _)| start < self.first), "base term: {self:?}");
        let pairs = self.runs.iter().zip(self.runs.iter().skip(1));
        assert!(pairs.clone().all(|(a, b)| a.0 < b.0 && a.1 < b.1), "runs ascend: {self:?}");
        assert!(self.runs.back().is_some_and(|&(start, _)| start <= self.last.max(self.first - 1)), "end: {self:?}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn log(terms: &[u64]) -> TermRuns {
        let mut runs = TermRuns::after(0, 0);
        terms.iter().for_each(|&term| runs.push(term));
        runs.check_invariants();
        runs
    }

    #[test]
    fn terms_are_known_from_before_the_first_entry_to_the_last() {
        let runs = log(&[1, 1, 2, 4, 4]);
        let terms: Vec<_> = (0..7).map(|index| runs.term(LogIndex(index)).map(|term| term.0)).collect();
        assert_eq!(terms, [Some(0), Some(1), Some(1), Some(2), Some(4), Some(4), None]);
    }

    #[test]
    fn truncation_and_purge_keep_the_preceding_term() {
        let mut runs = log(&[1, 1, 2, 4, 4]);
        runs.drop_below(4);
        runs.check_invariants();
        assert_eq!((runs.term(LogIndex(2)), runs.term(LogIndex(3))), (None, Some(Term(2))));
        runs.truncate_from(4);
        runs.check_invariants();
        assert_eq!((runs.first, runs.last), (4, 3));
        runs.push(5);
        runs.check_invariants();
        assert_eq!(runs.term(LogIndex(4)), Some(Term(5)));
    }
}
