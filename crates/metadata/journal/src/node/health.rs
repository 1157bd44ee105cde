//! Keeps a member with a slow disk in touch with its leader, and exchanges health reports in heartbeats.
//!
//! A report uses fields that Raft ignores in heartbeats and their responses. Earlier releases send zeros there.

use super::Node;
use crate::MemberId;
use raft::eraftpb::{Message, MessageType};
use std::time::Duration;
use types::{Monotonic, MountId, UnixMs};

const IMPAIRED_FLAG: i64 = 1;
const PROBED_FLAG: i64 = 2;
const REACHABLE_FLAG: i64 = 4;
/// A member whose write takes this long stops responding to heartbeats, so that the leader stops sending entries.
const MAX_WRITE_TIME: Duration = Duration::from_secs(10);

/// A member's report about itself. The node only transports it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Health {
    /// Whether the member should not be given the leadership.
    pub is_impaired: bool,
    pub clock: Option<UnixMs>,
    pub probe: Option<StoreProbe>,
}

/// The result of a member's latest test of an under store.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StoreProbe {
    pub mount: MountId,
    pub is_reachable: bool,
}

pub(super) struct Report {
    health: Health,
    received_at: Monotonic,
}

impl Node {
    /// Sets the report that this member sends from now on.
    pub fn set_health(&mut self, health: Health) {
        self.health = health;
    }

    /// Returns another member's report, or an empty one if none has arrived within the election timeout.
    pub fn health_of(&self, member: MemberId) -> Health {
        let lifetime = self.config.tick * self.config.election_ticks;
        let report = self.reports.get(&member).filter(|report| self.now - report.received_at < lifetime);
        report.map(|report| report.health).unwrap_or_default()
    }

    /// Returns whether this member's disk was far slower than the majority's while it led, and has not recovered.
    pub fn is_outpaced(&self) -> bool {
        self.disk_watch.is_outpaced()
    }

    /// Returns the start time of the outstanding write.
    pub fn writing_since(&self) -> Option<Monotonic> {
        self.disk_watch.writing_since()
    }

    pub(super) fn attach_health(&self, message: &mut Message) {
        if !carries_health(message) {
            return;
        }
        message.priority = i64::from(self.health.is_impaired) * IMPAIRED_FLAG;
        message.commit_term = self.health.clock.map_or(0, |clock| clock.0.max(1).unsigned_abs());
        if let Some(probe) = self.health.probe {
            message.priority += PROBED_FLAG + i64::from(probe.is_reachable) * REACHABLE_FLAG;
            message.reject_hint = probe.mount.0;
        }
    }

    pub(super) fn record_health(&mut self, message: &Message) {
        if !carries_health(message) {
            return;
        }
        let has = |flag: i64| message.priority & flag != 0;
        let probe = StoreProbe { mount: MountId(message.reject_hint), is_reachable: has(REACHABLE_FLAG) };
        let health = Health {
            is_impaired: has(IMPAIRED_FLAG),
            clock: i64::try_from(message.commit_term).ok().filter(|ms| *ms > 0).map(UnixMs),
            probe: has(PROBED_FLAG).then_some(probe),
        };
        self.reports.insert(MemberId(message.from), Report { health, received_at: self.now });
    }

    /// Takes the heartbeat responses that need not wait for a slow write out of `deferred`. They depend only on the
    /// term being durable, and without them a leader whose followers have slow disks would lose its quorum.
    pub(super) fn take_heartbeat_responses(&self, deferred: &mut Vec<Message>) -> Vec<Message> {
        let write_time = self.writing_since().map_or(Duration::ZERO, |since| self.now - since);
        let is_response = |message: &Message| message.get_msg_type() == MessageType::MsgHeartbeatResponse;
        if write_time < self.config.tick * self.config.heartbeat_ticks {
            return Vec::new();
        }
        if write_time >= MAX_WRITE_TIME {
            deferred.retain(|message| !is_response(message));
        }
        deferred.extract_if(.., |message| is_response(message) && message.term == self.durable_term.0).collect()
    }

    /// Delays the next campaign after a write during an election, because the other voters may need as long to store
    /// their votes. Disks that are slower than the election timeout would otherwise never elect a leader.
    pub(super) fn wait_for_slow_voters(&mut self, write_time: Duration) {
        if self.leader().is_none() {
            self.campaign_after = self.now + (write_time * 2).min(MAX_WRITE_TIME);
        }
    }
}

fn carries_health(message: &Message) -> bool {
    matches!(message.get_msg_type(), MessageType::MsgHeartbeat | MessageType::MsgHeartbeatResponse)
}
