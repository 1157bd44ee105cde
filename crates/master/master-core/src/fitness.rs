//! Moves the leadership away from a master with a stalled disk, a wrong clock or no route to an under store.
//!
//! A transfer needs evidence that the successor does better, so a fault that all masters share changes nothing.

use super::{Core, Now};
use journal::{Follower, Health, MemberId, StoreProbe};
use master_shared::fitness::Fitness;
use std::collections::BTreeMap;
use std::time::Duration;
use types::{Monotonic, MountId, UnixMs};

/// A clock is wrong if it is this far from the median, and a majority of the voters is within half of that.
const WRONG_CLOCK_MS: u64 = 60_000;
/// How long the leader's clock must be wrong. The followers' reports lag when all clocks are set at once.
const WRONG_CLOCK_DELAY: Duration = Duration::from_millis(500);
/// How long a follower must reach a store that the leader cannot. It outlasts one probe, so that the end of an outage
/// does not count.
const CUT_OFF_DELAY: Duration = Duration::from_secs(8);
/// Minimum interval between transfers.
const TRANSFER_INTERVAL: Duration = Duration::from_secs(3);

#[derive(Default)]
pub(super) struct FitnessTimers {
    wrong_clock_since: Option<Monotonic>,
    cut_off_since: Option<Monotonic>,
    transferred_at: Option<Monotonic>,
}

impl Core {
    /// Updates this master's health report, and transfers its leadership if it is unfit.
    pub(super) fn tick_fitness(&mut self, now: Now) {
        let mut followers = self.node.followers();
        let fitness = self.assess(now, &followers);
        let is_impaired = fitness.is_journal_stalled(now.mono)
            || fitness.metastore_behind_since.is_some()
            || fitness.cut_off_from.is_some();
        self.node.set_health(Health { is_impaired, clock: Some(now.unix), probe: fitness.probe });

        let has_wrong_clock = fitness.wrong_clocks.contains(&self.node.id());
        let wrong_clock_time = track(&mut self.fitness_timers.wrong_clock_since, has_wrong_clock, now);
        // A stalled disk stops all writes, so any master with a working disk is better.
        let cause = if fitness.is_outpaced {
            "the journal disk is stalled or slow"
        } else if fitness.is_metastore_stalled(now.mono) {
            followers.retain(|follower| !follower.health.is_impaired);
            "the metastore disk is stalled or slow"
        } else if wrong_clock_time >= WRONG_CLOCK_DELAY {
            followers.retain(|follower| self.is_fit(follower));
            "the clock disagrees with those of the other masters"
        } else if let Some(mount) = fitness.cut_off_from {
            followers.retain(|follower| self.is_fit(follower) && reaches(follower, mount));
            "an under store is unreachable from this master"
        } else {
            return;
        };
        if self.fitness_timers.transferred_at.is_none_or(|at| now.mono - at >= TRANSFER_INTERVAL)
            && let Some(to) = self.successor(now, &followers)
            && self.node.transfer_leadership(to).is_ok()
        {
            self.fitness_timers.transferred_at = Some(now.mono);
            tracing::warn!(%to, "transferring leadership: {cause}");
        }
    }

    /// Returns whether nothing speaks against giving the leadership to `follower`.
    pub(super) fn is_fit(&self, follower: &Follower) -> bool {
        !follower.health.is_impaired && !self.shared.fitness.lock().wrong_clocks.contains(&follower.id)
    }

    /// Publishes the state of the journal's disk. It must precede a write, which may block this thread.
    pub(super) fn publish_journal_fitness(&self) {
        let mut fitness = self.shared.fitness.lock();
        fitness.writing_since = self.node.writing_since();
        fitness.is_outpaced = self.node.is_outpaced();
    }

    /// Updates the published conditions, and returns a copy.
    fn assess(&mut self, now: Now, followers: &[Follower]) -> Fitness {
        // A leader has checked its metastore at the previous tick.
        let is_behind =
            if self.is_leading { self.behind_since.is_some() } else { self.shared.state.store().is_behind() };
        let voters = followers.iter().filter(|follower| follower.voter);
        let clocks = voters.filter_map(|follower| Some((follower.id, follower.health.clock?)));
        let clocks: BTreeMap<MemberId, UnixMs> = clocks.chain([(self.node.id(), now.unix)]).collect();

        let mut fitness = self.shared.fitness.lock();
        track(&mut fitness.metastore_behind_since, is_behind, now);
        fitness.wrong_clocks = wrong_clocks(&clocks, self.node.members().voters().count());
        fitness.requested_probe = self.node.leader().and_then(|id| unreachable_store(self.node.health_of(id).probe));
        let store = unreachable_store(fitness.probe);
        let is_cut_off = store.is_some_and(|mount| followers.iter().any(|follower| reaches(follower, mount)));
        if track(&mut self.fitness_timers.cut_off_since, is_cut_off, now) >= CUT_OFF_DELAY || store.is_none() {
            fitness.cut_off_from = store;
        }
        Fitness::clone(&fitness)
    }
}

/// Records in `since` when a condition began to hold, and returns for how long it has held.
fn track(since: &mut Option<Monotonic>, holds: bool, now: Now) -> Duration {
    let start = since.unwrap_or(now.mono);
    *since = holds.then_some(start);
    if holds { now.mono - start } else { Duration::ZERO }
}

fn unreachable_store(probe: Option<StoreProbe>) -> Option<MountId> {
    probe.filter(|probe| !probe.is_reachable).map(|probe| probe.mount)
}

fn reaches(follower: &Follower, mount: MountId) -> bool {
    follower.health.probe == Some(StoreProbe { mount, is_reachable: true })
}

/// Returns the members whose clocks disagree with a majority of the voters.
fn wrong_clocks(clocks: &BTreeMap<MemberId, UnixMs>, voter_count: usize) -> Vec<MemberId> {
    let mut times: Vec<UnixMs> = clocks.values().copied().collect();
    times.sort_unstable();
    let Some(median) = times.get(times.len() / 2) else { return Vec::new() };
    let agreeing = times.iter().filter(|time| time.0.abs_diff(median.0) <= WRONG_CLOCK_MS / 2).count();
    if agreeing <= voter_count / 2 {
        return Vec::new();
    }
    clocks.iter().filter(|(_, time)| time.0.abs_diff(median.0) > WRONG_CLOCK_MS).map(|(id, _)| *id).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wrong_of_three(seconds: &[i64]) -> Vec<MemberId> {
        let times = seconds.iter().map(|seconds| UnixMs(seconds * 1000));
        wrong_clocks(&(1..).map(MemberId).zip(times).collect(), 3)
    }

    #[test]
    fn only_a_majority_can_call_a_clock_wrong() {
        assert_eq!(wrong_of_three(&[900, 100, 101]), [MemberId(1)]);
        assert_eq!(wrong_of_three(&[900, 100, 901]), [MemberId(2)]);
        assert!(wrong_of_three(&[100, 101, 150]).is_empty());
        assert!(wrong_of_three(&[100, 500, 900]).is_empty());
        assert!(wrong_of_three(&[100, 900]).is_empty());
    }
}
