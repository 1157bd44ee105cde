//! Finds the index that a member must apply after its start to be up to date.
//!
//! Raft caps a heartbeat's commit index at the end of the follower's log. The leader therefore puts its own commit
//! index in the heartbeat's `index`, which Raft ignores.

use raft::eraftpb::{Message, MessageType};
use types::LogIndex;

/// A leader before 0.7.0 sends only the capped index. It is trusted after this many heartbeats, because the leader
/// answers a lagging follower's first response with entries or a snapshot.
const HEARTBEATS_TO_TRUST: u32 = 3;

#[derive(Default)]
pub(super) struct CatchUp {
    /// The first commit index that a leader announced.
    target: Option<LogIndex>,
    heartbeats: u32,
}

impl CatchUp {
    /// Examines a message of the current or a later term.
    pub(super) fn observe(&mut self, message: &Message) {
        if self.target.is_some() {
            return;
        }
        self.target = match message.get_msg_type() {
            MessageType::MsgAppend => Some(LogIndex(message.commit)),
            MessageType::MsgSnapshot => Some(LogIndex(message.get_snapshot().get_metadata().index)),
            MessageType::MsgHeartbeat if message.index > 0 => Some(LogIndex(message.index)),
            MessageType::MsgHeartbeat => {
                self.heartbeats += 1;
                (self.heartbeats >= HEARTBEATS_TO_TRUST).then_some(LogIndex(message.commit))
            }
            _ => None,
        };
    }

    pub(super) fn is_complete(&self, applied: LogIndex) -> bool {
        self.target.is_some_and(|target| applied >= target)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(kind: MessageType, commit: u64) -> Message {
        let mut message = Message { commit, ..Message::default() };
        message.set_msg_type(kind);
        message
    }

    #[test]
    fn a_lagging_member_must_apply_the_first_commit_index_of_an_append() {
        let mut catch_up = CatchUp::default();
        catch_up.observe(&message(MessageType::MsgHeartbeat, 5));
        assert!(!catch_up.is_complete(LogIndex(5)));
        catch_up.observe(&message(MessageType::MsgAppend, 900));
        catch_up.observe(&message(MessageType::MsgAppend, 950));
        assert!(!catch_up.is_complete(LogIndex(899)) && catch_up.is_complete(LogIndex(900)));
    }

    #[test]
    fn heartbeats_of_an_earlier_release_suffice_in_an_idle_group() {
        let mut catch_up = CatchUp::default();
        (0..HEARTBEATS_TO_TRUST).for_each(|_| catch_up.observe(&message(MessageType::MsgHeartbeat, 5)));
        assert!(catch_up.is_complete(LogIndex(5)));
    }
}
