//! Batches read-index requests into rounds.
//!
//! A read never joins a round that may have started before it; it waits for the next one.

use super::Refused;
use types::LogIndex;

/// Maximum number of reads that wait for the next round.
const MAX_WAITING: usize = 64 << 10;

#[derive(Default)]
pub(super) struct ReadIndexQueue {
    waiting: Vec<u64>,
    round: Option<Round>,
    last_round: u64,
}

struct Round {
    number: u64,
    term: u64,
    tickets: Vec<u64>,
}

impl ReadIndexQueue {
    pub(super) fn push(&mut self, ticket: u64) -> Result<(), Refused> {
        if self.waiting.len() >= MAX_WAITING {
            return Err(Refused::FullOfReads { waiting: self.waiting.len() });
        }
        self.waiting.push(ticket);
        Ok(())
    }

    /// Starts a round for all waiting reads, unless one is in progress. Returns the request context to pass to raft-rs.
    pub(super) fn start(&mut self, term: u64) -> Option<Vec<u8>> {
        if self.waiting.is_empty() || self.round.is_some() {
            return None;
        }
        self.last_round += 1;
        let number = self.last_round;
        self.round = Some(Round { number, term, tickets: std::mem::take(&mut self.waiting) });
        Some(number.to_le_bytes().to_vec())
    }

    /// Completes the round identified by `context`, which a quorum has confirmed, and appends its reads to `reads`.
    pub(super) fn complete(&mut self, context: &[u8], index: u64, reads: &mut Vec<(u64, LogIndex)>) {
        if let Some(round) = self.round.take_if(|round| round.number.to_le_bytes() == context) {
            reads.extend(round.tickets.into_iter().map(|ticket| (ticket, LogIndex(index))));
        }
    }

    /// Drops the reads that this member can no longer serve. `leader_term` is the term in which it is the leader, if
    /// any.
    pub(super) fn drop_stale(&mut self, leader_term: Option<u64>, dropped: &mut Vec<u64>) {
        if let Some(round) = self.round.take_if(|round| Some(round.term) != leader_term) {
            dropped.extend(round.tickets);
        }
        if leader_term.is_none() {
            dropped.append(&mut self.waiting);
        }
    }
}
