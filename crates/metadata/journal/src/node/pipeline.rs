//! Group commit: one batch is being written while the next accumulates.
//!
//! Holds back messages until the batch that they depend on is durable, and acknowledges each Ready in order.

use super::Outgoing;
use crate::{AppendBatch, BatchSeq, HardState, LogEntry};
use raft::eraftpb;
use types::{LogIndex, Term};

pub(super) struct Pipeline {
    outstanding: Option<OutstandingBatch>,
    next: Option<NextBatch>,
    last_seq: u64,
    /// The last index passed to the writer.
    last_submitted: u64,
}

struct OutstandingBatch {
    seq: BatchSeq,
    completion: BatchCompletion,
}

#[derive(Default)]
struct NextBatch {
    entries: Vec<LogEntry>,
    last_ready: u64,
    messages: Vec<Outgoing>,
}

/// The Ready number and messages that are released when a batch becomes durable.
#[derive(Default)]
pub(super) struct BatchCompletion {
    pub last_ready: u64,
    /// The term that the batch stores.
    pub term: u64,
    /// The index of the batch's last entry, if it has entries.
    pub last_index: Option<u64>,
    pub messages: Vec<Outgoing>,
}

impl Pipeline {
    /// Creates a pipeline for a log whose last index is `last`.
    pub(super) fn new(last: LogIndex) -> Pipeline {
        Pipeline { outstanding: None, next: None, last_seq: 0, last_submitted: last.0 }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.outstanding.is_none() && self.next.is_none()
    }

    /// Adds the Ready with this `number`. If it has nothing to write and no write is pending, returns its messages:
    /// they can be sent now, and the Ready counts as persisted.
    ///
    /// A change of only the commit index does not cause a write; the next batch stores it.
    /// [`Pipeline::force_commit_write`] is the exception.
    pub(super) fn add(
        &mut self,
        number: u64,
        must_sync: bool,
        entries: Vec<LogEntry>,
        messages: Vec<Outgoing>,
    ) -> Option<Vec<Outgoing>> {
        assert!(must_sync || entries.is_empty(), "entries must be synced");
        if must_sync || self.next.is_some() {
            let next = self.next.get_or_insert_default();
            if let Some(first) = entries.first() {
                next.entries.retain(|entry| entry.index < first.index);
            }
            next.entries.extend(entries);
            next.last_ready = number;
            next.messages.extend(messages);
            return None;
        }
        let Some(outstanding) = &mut self.outstanding else { return Some(messages) };
        outstanding.completion.last_ready = number;
        outstanding.completion.messages.extend(messages);
        None
    }

    /// Forces a write of the commit index, because the Ready with this `number` committed a membership change. If a
    /// restart lost that commit index, the member would use the old membership and could wait forever for the vote of a
    /// removed member.
    pub(super) fn force_commit_write(&mut self, number: u64) {
        let next = self.next.get_or_insert_default();
        next.last_ready = next.last_ready.max(number);
    }

    /// Returns the next batch, unless one is outstanding or there is nothing to write. `state` is the current hard
    /// state of raft-rs.
    pub(super) fn start(&mut self, state: &eraftpb::HardState) -> Option<AppendBatch> {
        if self.outstanding.is_some() {
            return None;
        }
        let NextBatch { entries, last_ready, messages } = self.next.take()?;
        let first = entries.first().map(|entry| entry.index);
        let truncate_from = first.filter(|first| first.0 <= self.last_submitted);
        let last_index = entries.last().map(|entry| entry.index.0);
        self.last_submitted = last_index.unwrap_or(self.last_submitted);
        self.last_seq += 1;
        let seq = BatchSeq(self.last_seq);
        self.outstanding = Some(OutstandingBatch {
            seq,
            completion: BatchCompletion { last_ready, term: state.term, last_index, messages },
        });
        // A leader's commit index can be ahead of its own disk, but the stored commit index must not be.
        let commit = LogIndex(state.commit.min(self.last_submitted));
        let hard_state = HardState { term: Term(state.term), vote: super::output::member(state.vote), commit };
        Some(AppendBatch { seq, truncate_from, entries, hard_state })
    }

    /// Completes the outstanding batch, which is now durable.
    pub(super) fn finish(&mut self, seq: BatchSeq) -> BatchCompletion {
        let outstanding = self.outstanding.take().expect("a persisted batch was outstanding");
        assert_eq!(outstanding.seq, seq, "batches are persisted in order");
        outstanding.completion
    }
}
