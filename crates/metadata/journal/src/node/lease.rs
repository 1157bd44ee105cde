//! The leader lease, which lets the leader serve reads without contacting a quorum.
//!
//! Each heartbeat carries a sequence number in its context, which raft-rs echoes. The lease runs from the send time of
//! the latest heartbeat that a quorum acknowledged. The raft-rs lease is not used, because it counts ticks.
//!
//! Safety: a member that receives a heartbeat does not vote or campaign for `promise`, which exceeds the lease by the
//! drift of two clocks. Receipt follows sending, so no other leader can be elected before `sent + lease`.

use crate::Error;
use raft::eraftpb::Message;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;
use types::Monotonic;

/// Maximum number of unacknowledged heartbeats that are tracked. Older ones could only grant expired leases.
const MAX_TRACKED_HEARTBEATS: usize = 256;
const SEQ_BYTES: usize = 8;

#[derive(Default)]
pub(super) struct Lease {
    /// The term to which the lease belongs, or 0 if this member has never been the leader.
    term: u64,
    first_index: u64,
    relinquished: bool,
    /// The sequence number of the last heartbeat. It continues across terms, so that a response from an earlier term
    /// never matches.
    last_seq: u64,
    /// The sequence number and send time of each heartbeat that a quorum has not acknowledged yet.
    sent: VecDeque<(u64, Monotonic)>,
    /// The highest sequence number that each member has acknowledged.
    acknowledged: BTreeMap<u64, u64>,
    /// The start of the current lease period.
    since: Option<Monotonic>,
}

impl Lease {
    /// Resets the lease for a new term as leader, whose first entry is at `first_index`.
    pub(super) fn begin(&mut self, term: u64, first_index: u64) {
        *self = Lease { term, first_index, last_seq: self.last_seq, ..Lease::default() };
    }

    pub(super) fn term(&self) -> u64 {
        self.term
    }

    pub(super) fn first_index(&self) -> Option<u64> {
        (self.term != 0).then_some(self.first_index)
    }

    /// Gives up the lease for the rest of the term. Required for a leadership transfer, because voters ignore their
    /// promise for such a campaign.
    pub(super) fn relinquish(&mut self) {
        self.relinquished = true;
    }

    pub(super) fn is_relinquished(&self) -> bool {
        self.relinquished
    }

    /// Returns the sequence number for the heartbeats that are about to be sent. `now` must not be later than their
    /// send time.
    pub(super) fn next_heartbeat(&mut self, now: Monotonic) -> u64 {
        self.last_seq += 1;
        self.sent.push_back((self.last_seq, now));
        if self.sent.len() > MAX_TRACKED_HEARTBEATS {
            self.sent.pop_front();
        }
        self.last_seq
    }

    /// Records that `member` acknowledged heartbeat `seq`. `is_quorum` returns whether the given members and the leader
    /// form a quorum.
    pub(super) fn record_ack(&mut self, member: u64, seq: u64, is_quorum: impl Fn(&[u64]) -> bool) {
        if seq > self.last_seq {
            return;
        }
        let latest = self.acknowledged.entry(member).or_default();
        *latest = seq.max(*latest);
        let mut seqs: Vec<u64> = self.acknowledged.values().copied().collect();
        seqs.sort_unstable_by(|a, b| b.cmp(a));
        let has_quorum = |seq: &u64| {
            let members: Vec<u64> = self
                .acknowledged
                .iter()
                .filter(|(_, acknowledged_seq)| *acknowledged_seq >= seq)
                .map(|(id, _)| *id)
                .collect();
            is_quorum(&members)
        };
        let Some(seq) = seqs.into_iter().find(has_quorum) else { return };
        while self.sent.front().is_some_and(|&(number, _)| number <= seq) {
            self.since = self.sent.pop_front().map(|(_, sent)| sent);
        }
    }

    /// Moves the start of the lease forward to `since`, unless it is already later.
    pub(super) fn extend(&mut self, since: Monotonic) {
        self.since = self.since.max(Some(since));
    }

    pub(super) fn is_valid(&self, now: Monotonic, lease: Duration) -> bool {
        !self.relinquished && self.since.is_some_and(|since| now - since < lease)
    }

    /// Returns the expiry time, or `None` if no lease is held.
    pub(super) fn expires_at(&self, lease: Duration) -> Option<Monotonic> {
        self.since.filter(|_| !self.relinquished).map(|since| since + lease)
    }
}

/// Prepends the sequence number to the context that raft-rs gave the heartbeat.
pub(super) fn prepend_seq(message: &mut Message, seq: u64) {
    let mut context = seq.to_le_bytes().to_vec();
    context.extend_from_slice(&message.context);
    message.context = context;
}

/// Removes the sequence number from the context of a heartbeat response, and returns it.
pub(super) fn strip_seq(message: &mut Message) -> Result<u64, Error> {
    let (prefix, rest) = message
        .context
        .split_first_chunk::<SEQ_BYTES>()
        .ok_or_else(|| Error::BadMessage { why: "the heartbeat response has no sequence number".to_owned() })?;
    let (seq, rest) = (u64::from_le_bytes(*prefix), rest.to_vec());
    message.context = rest;
    Ok(seq)
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEASE: Duration = Duration::from_millis(100);

    fn at(ms: u64) -> Monotonic {
        Monotonic(Duration::from_millis(ms))
    }

    /// Returns the lease of a leader of three members, for which one acknowledgement is a quorum.
    fn leader() -> Lease {
        let mut lease = Lease::default();
        lease.begin(1, 1);
        lease
    }
    fn quorum_of_three(members: &[u64]) -> bool {
        !members.is_empty()
    }

    #[test]
    fn lease_starts_when_the_acknowledged_heartbeat_was_sent() {
        let mut lease = leader();
        let (first, second) = (lease.next_heartbeat(at(0)), lease.next_heartbeat(at(50)));
        assert!(!lease.is_valid(at(1), LEASE), "no member has acknowledged a heartbeat");
        lease.record_ack(2, first, quorum_of_three);
        assert!(lease.is_valid(at(99), LEASE) && !lease.is_valid(at(100), LEASE));
        lease.record_ack(3, second, quorum_of_three);
        lease.record_ack(2, first, quorum_of_three);
        assert!(
            lease.is_valid(at(149), LEASE) && !lease.is_valid(at(150), LEASE),
            "a late acknowledgement does not shorten the lease"
        );
    }

    #[test]
    fn group_of_five_needs_two_acknowledgements() {
        let mut lease = leader();
        let (first, second) = (lease.next_heartbeat(at(0)), lease.next_heartbeat(at(50)));
        let quorum_of_five = |members: &[u64]| members.len() >= 2;
        lease.record_ack(2, second, quorum_of_five);
        assert!(!lease.is_valid(at(60), LEASE));
        lease.record_ack(3, first, quorum_of_five);
        assert!(
            lease.is_valid(at(60), LEASE) && !lease.is_valid(at(100), LEASE),
            "only the first heartbeat has two acknowledgements"
        );
    }

    #[test]
    fn transfer_ends_the_lease_and_a_new_term_starts_without_one() {
        let mut lease = leader();
        let seq = lease.next_heartbeat(at(0));
        lease.relinquish();
        lease.record_ack(2, seq, quorum_of_three);
        assert!(!lease.is_valid(at(1), LEASE));
        lease.begin(2, 5);
        lease.record_ack(2, seq, quorum_of_three);
        assert!(!lease.is_valid(at(1), LEASE), "an acknowledgement from the old term is ignored");
        let seq = lease.next_heartbeat(at(10));
        lease.record_ack(2, seq + 1, quorum_of_three);
        assert!(!lease.is_valid(at(11), LEASE), "an unissued sequence number is ignored");
        lease.record_ack(2, seq, quorum_of_three);
        assert!(lease.is_valid(at(11), LEASE));
    }

    #[test]
    fn sequence_number_is_prepended_to_the_context() {
        let mut message = Message { context: b"read".to_vec(), ..Message::default() };
        prepend_seq(&mut message, 77);
        assert_eq!(strip_seq(&mut message).expect("the context has a sequence number"), 77);
        assert_eq!(message.context, b"read");
        assert!(strip_seq(&mut message).is_err());
    }
}
