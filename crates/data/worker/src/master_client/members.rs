//! Follows the membership of the group: which link reaches which master, and which master leads.

use super::MasterLink;
use proto::admin::MasterList;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;
use types::Term;

impl MasterLink {
    /// Returns one link for each slot of the roster from `first` on. With a single master, its link is this one.
    pub fn links_from(self: &Arc<Self>, first: usize) -> Vec<Arc<MasterLink>> {
        let count = self.roster.lock().slot_count();
        if count <= 1 {
            return if first == 0 { vec![Arc::clone(self)] } else { Vec::new() };
        }
        let link = |slot| MasterLink {
            roster: Arc::clone(&self.roster),
            slot: Some(slot),
            token: Arc::clone(&self.token),
            timeout: self.timeout,
            dial: Arc::clone(&self.dial),
            worker_identity: Arc::clone(&self.worker_identity),
            grant_verifier: Arc::clone(&self.grant_verifier),
            state: tokio::sync::Mutex::default(),
        };
        (first..count).map(link).map(Arc::new).collect()
    }

    /// Returns the first address that this link may use.
    pub fn address(&self) -> Option<String> {
        self.candidates(0).into_iter().next().map(|(_, address)| address)
    }

    /// Returns whether no master currently has an address on this link.
    pub fn is_vacant(&self) -> bool {
        self.slot.is_some() && self.candidates(0).is_empty()
    }

    /// Returns whether this link's master has left the group or the ZooKeeper election.
    pub fn has_left(&self) -> bool {
        self.is_vacant() || self.slot.is_some_and(|slot| self.roster.lock().has_left(slot))
    }

    pub fn update_members(&self, list: &MasterList) {
        self.roster.lock().update(list);
    }

    /// Returns the published addresses of the members that no link reaches.
    pub fn missing_members(&self) -> Vec<String> {
        self.roster.lock().missing()
    }

    /// Adds a member's address if it responds within `limit`. A worker that reaches the group only through a load
    /// balancer must keep its single link, which finds the leader.
    pub async fn add_member(&self, address: String, limit: Duration) {
        if timeout(limit, self.responds(&address)).await.unwrap_or(false) {
            self.dial.enable_pings();
            self.roster.lock().add(address);
        }
    }

    /// Lets the master of `slot` be used at another address. Only the link that registers there can tell.
    pub(super) fn record_unreachable(&self, slot: usize) {
        let mut roster = self.roster.lock();
        if self.slot.is_some() || roster.slot_count() == 1 {
            roster.mark_unreachable(slot);
        }
    }

    /// Moves this link to the master of `link`, which leads in `term`. Calls that wait for a former leader start again.
    pub fn follow(&self, link: &MasterLink, term: Term) {
        // A search that is running needs no help.
        let (Some(slot), Ok(mut state)) = (link.slot, self.state.try_lock()) else { return };
        if term <= state.leader_term {
            return;
        }
        // The first session may predate the discovery of the group, and then sends no pings.
        let is_first = std::mem::replace(&mut state.leader_term, term) == Term::default();
        if let Some(session) = state.session.take_if(|session| session.slot != slot) {
            session.deposed.cancel();
        }
        state.session.take_if(|_| is_first);
        (state.first_master, state.fail_fast_until) = (slot, None);
    }

    /// Returns the slots that this link may use, with their current addresses, starting at `first`.
    pub(super) fn candidates(&self, first: usize) -> Vec<(usize, String)> {
        let (mut slots, count) = {
            let roster = self.roster.lock();
            (roster.in_use(), roster.slot_count())
        };
        slots.retain(|(slot, _)| self.slot.is_none_or(|own| own == *slot));
        slots.sort_by_key(|(slot, _)| *slot < first % count);
        slots.into_iter().filter_map(|(slot, name)| Some((slot, self.dial.resolve(&name)?))).collect()
    }

    /// Applies the list from a handshake. Returns false if this link would register with a master that another link
    /// already reaches.
    pub(super) fn may_use(&self, slot: usize, list: &MasterList) -> bool {
        let mut roster = self.roster.lock();
        if self.slot.is_none() && roster.slot_count() > 1 {
            roster.update(list);
            return true;
        }
        roster.identify(slot, list)
    }
}
