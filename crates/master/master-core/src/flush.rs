//! Flushes the metastore, and truncates the log up to the flushed index.

use super::{Action, Core};
use journal::SnapshotMark;
use meta::Done;
use types::{LogIndex, Term};

impl Core {
    pub(super) fn flush(&mut self) {
        if !self.is_flushing {
            self.is_flushing = true;
            self.actions.push(Action::Flush);
        }
    }

    pub(super) fn flush_done(&mut self, index: LogIndex) {
        self.is_flushing = false;
        // A flushed state can be offered to any member as a snapshot, because its checkpoint needs only hard links.
        if let Some(term) = self.node.term_at(index).filter(|term| *term > Term(0) && index <= self.node.applied()) {
            self.node.set_snapshot(SnapshotMark { index, term });
        }
        self.warn_about_lagging_members(index);
        self.finish_checkpoints();
        if let Some(below) = self.node.compact(index, self.retained_from()) {
            self.actions.push(Action::Purge(below));
        }
        // A follower keeps applying entries while its leader is busy, so it does not wait for a complete flush. The
        // next start replays only the unflushed entries.
        if (index >= self.shared.applied() || !self.is_leading) && self.proposals.is_empty() {
            for ticket in std::mem::take(&mut self.drain_waiters) {
                self.reply(ticket, Ok(Done::Nothing));
            }
        }
    }

    pub(super) fn flush_if_draining(&mut self) {
        if !self.drain_waiters.is_empty() && !self.is_flushing && self.proposals.is_empty() {
            self.flush();
        }
    }
}
