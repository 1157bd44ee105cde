//! A member over a shared log, which is protected by an external election and the log's store instead of a quorum.
//!
//! The member is the only voter of its group, but other masters can lead. It campaigns only when the caller requests
//! it, and its lease comes from the store. Until then it is a follower, and the caller supplies the entries that other
//! masters wrote.

use super::{Node, tail};
use crate::{EntryKind, LogEntry};
use raft::StateRole;
use raft::eraftpb::{Entry, Message, MessageType};
use types::Monotonic;

impl Node {
    /// Appends committed entries that continue the log. They appear in [`super::Output::append`], although they are
    /// already stored. An empty slice only records that there is a log to follow.
    pub fn follow(&mut self, entries: &[LogEntry]) {
        let raft = &self.raft.raft;
        assert!(self.config.is_shared && raft.state == StateRole::Follower, "only a standby follows a shared log");
        let (index, log_term) = (raft.raft_log.last_index(), raft.raft_log.last_term());
        assert!(
            entries
                .iter()
                .zip(index + 1..)
                .all(|(entry, expected)| entry.index.0 == expected && entry.kind == EntryKind::Normal)
        );
        let term = entries.last().map_or(log_term, |last| last.term.0);
        if term == 0 {
            return;
        }
        let entries: Vec<Entry> = entries.iter().map(tail::to_raft).collect();
        let commit = index + entries.len() as u64;
        // Any other id can represent the master that wrote the entries.
        let (to, from) = (raft.id, raft.id + 1);
        let mut message = Message { to, from, term, index, log_term, commit, entries, ..Message::default() };
        message.set_msg_type(MessageType::MsgAppend);
        self.raft.step(message).expect("a follower accepts an append");
        self.after_raft_call();
    }

    /// Becomes the leader in the term after that of the last entry. All entries passed to [`Node::follow`] must have
    /// been applied.
    pub fn lead(&mut self) {
        assert!(self.config.is_shared && self.applied == self.last_index(), "a successor applies the whole log first");
        self.raft.campaign().expect("a single voter wins its election");
        self.after_raft_call();
    }

    /// Extends the lease: the store has confirmed that this leader had no successor at `since`.
    pub fn confirm(&mut self, since: Monotonic) {
        assert!(self.config.is_shared, "a quorum grants the lease of an embedded log");
        self.lease.extend(since);
    }

    pub fn is_shared(&self) -> bool {
        self.config.is_shared
    }
}
