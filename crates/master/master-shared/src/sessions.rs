//! The leader's soft state of client sessions: when each one expires, and which generations it has open.
//!
//! Renewals and the decision to expire a session take the same lock. A renewal therefore either postpones the expiry or
//! is refused.

use super::open_generations::OpenGenerations;
use meta::SessionId;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use types::{ContainerId, Monotonic};

/// The maximum number of generations that one session lists in a renewal, or holds between two renewals.
pub const SESSION_HOLDS_MAX: usize = 200_000;
/// The maximum number of holds that all sessions list. Longer lists are truncated.
const CLUSTER_HOLDS_MAX: usize = 10_000_000;
/// A longer interval between two ticks means that the master was paused, and counts only this much.
const TICK_CREDIT_MAX: Duration = Duration::from_millis(250);
/// The number of renewals after which a new leader knows all holds of a session. The first one may have been prepared
/// before a lookup that the previous leader answered.
const RENEWALS_TO_LEARN_HOLDS: u8 = 2;

/// Empty unless this master leads.
#[derive(Default)]
pub struct SessionTable {
    sessions: BTreeMap<SessionId, LiveSession>,
    generations: OpenGenerations,
    /// The total length of the sessions' lists.
    listed_count: usize,
    /// The sessions of earlier leaders whose holds are not known yet, with the number of renewals still needed.
    inherited: BTreeMap<SessionId, u8>,
    /// The time for which this leader has been able to receive renewals.
    listened: Duration,
    last_tick: Monotonic,
}

struct LiveSession {
    timeout: Duration,
    /// The time of the last renewal, and the value of [`SessionTable::listened`] then.
    renewed: (Monotonic, Duration),
    /// An entry that ends the session has been queued.
    is_expiring: bool,
    /// The generations of the last renewal, sorted.
    listed: Vec<ContainerId>,
    /// The generations that lookups returned since the last renewal, and between the last two.
    looked_up: [BTreeSet<ContainerId>; 2],
}

impl SessionTable {
    /// Creates the table of a new leader, in which every session has its full timeout.
    pub fn inheriting(sessions: impl Iterator<Item = (SessionId, Duration)>, now: Monotonic) -> SessionTable {
        let mut table = SessionTable { last_tick: now, ..SessionTable::default() };
        for (id, timeout) in sessions {
            table.insert(id, timeout, now);
            table.inherited.insert(id, RENEWALS_TO_LEARN_HOLDS);
        }
        table
    }

    pub fn insert(&mut self, id: SessionId, timeout: Duration, now: Monotonic) {
        self.remove(id);
        let (renewed, looked_up) = ((now, self.listened), Default::default());
        self.sessions.insert(id, LiveSession { timeout, renewed, is_expiring: false, listed: Vec::new(), looked_up });
    }

    pub fn remove(&mut self, id: SessionId) {
        let Some(session) = self.sessions.remove(&id) else { return };
        self.inherited.remove(&id);
        self.listed_count -= session.listed.len();
        for container in session.listed.into_iter().chain(session.looked_up.into_iter().flatten()) {
            self.generations.release(container);
        }
    }

    /// Restarts a session's timeout. Returns false if the session is unknown or is being expired.
    pub fn renew(&mut self, id: SessionId, now: Monotonic) -> bool {
        let Some(session) = self.sessions.get_mut(&id).filter(|session| !session.is_expiring) else { return false };
        session.renewed = (session.renewed.0.max(now), self.listened);
        true
    }

    pub fn is_expiring(&self, id: SessionId) -> bool {
        self.sessions.get(&id).is_some_and(|session| session.is_expiring)
    }

    /// Records the open generations of a renewal. `listed` must be sorted and free of duplicates.
    pub fn set_open(&mut self, id: SessionId, mut listed: Vec<ContainerId>) {
        let Some(session) = self.sessions.get_mut(&id) else { return };
        self.listed_count -= session.listed.len();
        listed.truncate(CLUSTER_HOLDS_MAX - self.listed_count);
        self.listed_count += listed.len();
        self.generations.replace(&session.listed, &listed);
        session.listed = listed;
        session.looked_up.swap(0, 1);
        std::mem::take(&mut session.looked_up[0]).into_iter().for_each(|container| self.generations.release(container));
        if let Some(needed) = self.inherited.remove(&id).filter(|needed| *needed > 1) {
            self.inherited.insert(id, needed - 1);
        }
    }

    /// Holds a generation until the session's second renewal from now. Ignores an unknown session.
    pub fn hold(&mut self, id: SessionId, container: ContainerId) {
        if let Some(LiveSession { looked_up: [latest, _], .. }) = self.sessions.get_mut(&id)
            && latest.len() < SESSION_HOLDS_MAX
            && self.generations.held_count() < 2 * CLUSTER_HOLDS_MAX
            && latest.insert(container)
        {
            self.generations.acquire(container);
        }
    }

    /// Returns whether any session may have the generation open.
    pub fn may_hold(&self, container: ContainerId) -> bool {
        !self.inherited.is_empty() || self.generations.is_held(container)
    }

    /// Queues a retired generation for [`SessionTable::take_unheld`].
    pub fn add_retired(&mut self, container: ContainerId) {
        self.generations.add_retired(container);
    }

    /// Returns up to `limit` retired generations that no session has open.
    pub fn take_unheld(&mut self, limit: usize) -> Vec<ContainerId> {
        if self.inherited.is_empty() { self.generations.take_unheld(limit) } else { Vec::new() }
    }

    /// Advances the time, and returns the sessions that have just timed out. They can no longer be renewed.
    pub fn take_expired(&mut self, now: Monotonic) -> Vec<SessionId> {
        self.listened += (now - std::mem::replace(&mut self.last_tick, now)).min(TICK_CREDIT_MAX);
        let mut expired = Vec::new();
        for (id, session) in self.sessions.iter_mut().filter(|(_, session)| !session.is_expiring) {
            let (renewed_at, listened_then) = session.renewed;
            if now >= renewed_at + session.timeout && self.listened >= listened_then + session.timeout {
                session.is_expiring = true;
                expired.push(*id);
            }
        }
        expired
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: SessionId = SessionId(1);
    const TIMEOUT: Duration = Duration::from_secs(2);

    fn at(ms: u64) -> Monotonic {
        Monotonic(Duration::from_millis(ms))
    }

    /// Ticks every 20 ms, and returns the time at which the session expires.
    fn expiry_ms(table: &mut SessionTable, ms: std::ops::Range<u64>) -> Option<u64> {
        ms.step_by(20).find(|ms| table.take_expired(at(*ms)) == [ID])
    }

    #[test]
    fn a_renewal_postpones_the_expiry_or_is_refused() {
        let mut table = SessionTable::inheriting([(ID, TIMEOUT)].into_iter(), at(0));
        assert_eq!(expiry_ms(&mut table, 0..2_000), None);
        assert!(table.renew(ID, at(1_990)));
        assert_eq!(expiry_ms(&mut table, 2_000..9_000), Some(4_000));
        assert!(!table.renew(ID, at(4_001)));
    }

    #[test]
    fn a_pause_of_the_leader_does_not_count() {
        let mut table = SessionTable::inheriting([(ID, TIMEOUT)].into_iter(), at(0));
        assert_eq!(expiry_ms(&mut table, 60_000..70_000), Some(61_760));
    }

    #[test]
    fn a_lookup_holds_until_the_second_renewal_and_a_list_until_the_next() {
        let (mut table, [looked_up, listed, closed]) = (SessionTable::default(), [1, 2, 3].map(ContainerId));
        table.insert(ID, TIMEOUT, at(0));
        table.hold(ID, looked_up);
        table.set_open(ID, vec![listed]);
        [looked_up, listed, closed].into_iter().for_each(|container| table.add_retired(container));
        assert_eq!(table.take_unheld(10), [closed]);
        table.set_open(ID, vec![listed]);
        assert_eq!(table.take_unheld(10), [looked_up]);
        table.remove(ID);
        assert_eq!(table.take_unheld(10), [listed]);
    }

    #[test]
    fn a_new_leader_discards_nothing_until_it_knows_all_holds() {
        let (other, container) = (SessionId(2), ContainerId(1));
        let mut table = SessionTable::inheriting([(ID, TIMEOUT), (other, TIMEOUT)].into_iter(), at(0));
        table.add_retired(container);
        table.remove(other);
        for _ in 0..RENEWALS_TO_LEARN_HOLDS {
            assert!(table.may_hold(container) && table.take_unheld(10).is_empty());
            table.set_open(ID, Vec::new());
        }
        assert_eq!(table.take_unheld(10), [container]);
    }
}
