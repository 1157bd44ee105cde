//! Member configuration and its validation.

use crate::{Error, MemberId, Membership};
use std::time::Duration;
use types::{LogIndex, Monotonic, SeededRng};

/// Maximum number of voters. More would slow down commits without adding safety.
pub const MAX_VOTERS: usize = 7;
/// Maximum payload of one append message. The raft-rs default of 0 means one entry per message.
pub(super) const MAX_MESSAGE_BYTES: u64 = 1 << 20;
/// Maximum number of unacknowledged append messages per follower.
pub(super) const MAX_INFLIGHT_MESSAGES: usize = 256;
/// The clock rates of two members may differ by at most `1 / CLOCK_DRIFT_DIVISOR`.
const CLOCK_DRIFT_DIVISOR: u32 = 10;

/// The configuration of a member. All members of a group must use the same timing settings.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NodeConfig {
    pub id: MemberId,
    /// The membership as of the applied index. It lacks this member until the change that adds it is applied.
    pub members: Membership,
    pub tick: Duration,
    pub heartbeat_ticks: u32,
    /// Minimum number of ticks without a leader before a follower campaigns. `draw_timeout` adds up to about 50%.
    pub election_ticks: u32,
    /// How long a leader may serve reads locally after sending a heartbeat that a quorum acknowledged.
    pub lease: Duration,
    pub max_entry_bytes: usize,
    /// Limit on uncommitted proposals; further ones are rejected. With `max_pending_bytes`, it bounds the size of a
    /// batch.
    pub max_pending_entries: usize,
    pub max_pending_bytes: usize,
    /// Limit on the committed payload that one drain returns.
    pub max_committed_bytes: usize,
    /// Size of the cache of persisted entries, used for replication and apply. Older entries are read from the log.
    pub cache_bytes: usize,
    /// Number of applied entries retained for lagging members. A member that lags further receives a snapshot.
    pub retained_entries: u64,
    /// Whether other masters write the same log: see [`crate::Node::follow`].
    pub is_shared: bool,
}

/// Parameters that differ at each start of a member.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Boot {
    /// The last index that the state machine has durably applied.
    pub applied: LogIndex,
    pub now: Monotonic,
    /// A random seed for the election timeouts.
    pub seed: u64,
}

impl NodeConfig {
    /// Returns the configuration of a voter in a new group whose members have no addresses. Uses the production limits
    /// and timing: 100 ms ticks, a heartbeat every 200 ms, an election timeout of 2 to 4 s, and a lease of 1.5 s.
    pub fn new(id: MemberId, voters: Vec<MemberId>) -> NodeConfig {
        NodeConfig {
            id,
            members: Membership::founding(voters.into_iter().map(|id| (id, String::new()))),
            tick: Duration::from_millis(100),
            heartbeat_ticks: 2,
            election_ticks: 20,
            lease: Duration::from_millis(1500),
            max_entry_bytes: 4 << 20,
            max_pending_entries: 16 << 10,
            max_pending_bytes: 32 << 20,
            max_committed_bytes: 4 << 20,
            cache_bytes: 32 << 20,
            retained_entries: 500_000,
            is_shared: false,
        }
    }

    /// Returns the configuration of a member that uses a shared log, whose store grants leases of duration `lease`.
    pub fn shared(lease: Duration) -> NodeConfig {
        let single = NodeConfig::new(MemberId(1), vec![MemberId(1)]);
        // The cache holds every entry that is not applied yet, so the member never reads the log.
        let cache_bytes = single.max_pending_bytes + 2 * single.max_committed_bytes;
        NodeConfig { is_shared: true, lease, cache_bytes, retained_entries: 0, ..single }
    }

    /// Returns how long a member must not vote or campaign after acknowledging a heartbeat: the longest lease that can
    /// depend on the acknowledgement, allowing for clock drift.
    pub(super) fn promise(&self) -> Duration {
        self.lease + self.lease / CLOCK_DRIFT_DIVISOR
    }

    pub(super) fn max_election_ticks(&self) -> u32 {
        2 * self.election_ticks
    }

    /// Draws an election timeout, in ticks. Each voter has its own slot, in order of ids, so two voters that lose their
    /// leader at the same time do not split the vote. Jitter within the slot separates members with identical
    /// histories.
    pub(super) fn draw_timeout(&self, rng: &SeededRng) -> usize {
        let count = |voters: usize| u32::try_from(voters).expect("few members");
        let slot = (self.election_ticks / (2 * count(self.members.voters().count()).max(1))).max(1);
        let rank = count(self.members.voters().filter(|voter| *voter < self.id).count());
        let jitter = u32::try_from(rng.below(u64::from(slot / 2 + 1))).expect("the bound is a u32");
        let ticks = self.election_ticks + (rank * slot + jitter).min(self.election_ticks - 1);
        usize::try_from(ticks).expect("u32 fits usize")
    }

    pub(super) fn check(&self) -> Result<(), Error> {
        let invalid = |message: String| Err(Error::Config { what: message });
        let voters: Vec<MemberId> = self.members.voters().collect();
        if voters.is_empty() || voters.len() > MAX_VOTERS || voters.contains(&MemberId(0)) {
            return invalid(format!("the voters {voters:?} must be 1 to {MAX_VOTERS} members with ids above 0"));
        }
        if self.members.was_removed(self.id) || self.id == MemberId(0) {
            return invalid(format!("{} is not among the members {voters:?}", self.id));
        }
        if self.tick.is_zero() || self.heartbeat_ticks == 0 || self.election_ticks > u32::MAX / 2 {
            return invalid("tick and heartbeat must be above 0, the election timeout below 2^31 ticks".to_owned());
        }
        if self.promise() > self.tick * self.election_ticks.saturating_sub(1) {
            let (lease, ticks, tick) = (self.lease, self.election_ticks, self.tick);
            return invalid(format!(
                "a lease of {lease:?} plus 10% for clock drift must be shorter than the minimum election \
                 timeout, {ticks} - 1 ticks of {tick:?}"
            ));
        }
        if self.tick * self.heartbeat_ticks * 2 > self.lease {
            let (lease, heartbeat_interval) = (self.lease, self.tick * self.heartbeat_ticks);
            return invalid(format!(
                "a lease of {lease:?} must outlast two heartbeats, one every {heartbeat_interval:?}"
            ));
        }
        if self.max_entry_bytes == 0 || self.max_pending_entries == 0 || self.max_pending_bytes < self.max_entry_bytes {
            let (entry, pending) = (self.max_entry_bytes, self.max_pending_bytes);
            return invalid(format!("pending bytes ({pending}) must hold at least one entry ({entry})"));
        }
        Ok(())
    }
}
