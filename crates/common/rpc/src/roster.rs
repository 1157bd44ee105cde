//! The addresses at which a worker or client reaches the masters of a group.
//!
//! It starts with the configured addresses, which may be proxies or other names, and adds the published address of each
//! member that none of them reaches. Masters are told apart by member id, never by address.

use bytes::Bytes;
use proto::admin::{MasterAddress, MasterList};
use std::collections::{BTreeMap, BTreeSet};

/// The port of the masters that a [`Roster`] follows.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MasterPort {
    Clients,
    Workers,
}

/// A list of addresses that only grows, so that an index (a slot) keeps its meaning.
#[derive(Debug)]
pub struct Roster {
    port: MasterPort,
    /// The configured addresses, then the learned ones.
    addresses: Vec<String>,
    configured: usize,
    /// The cluster of the first list. Lists of other clusters are ignored.
    cluster: Option<Bytes>,
    /// The incarnation and index of the newest list.
    version: (u64, u64),
    /// The members in the newest list, each with its published address if any list had one.
    members: BTreeMap<u64, Option<String>>,
    /// For each member that has responded, the slot at which it is reached.
    slots: BTreeMap<u64, usize>,
    /// The slots whose last connection attempt failed. Their members may move to another slot.
    unreachable: BTreeSet<usize>,
    /// The slots from which a member has moved, until one responds there again.
    vacated: BTreeSet<usize>,
    /// The addresses that an earlier process learned. They stand in for the members until the first list arrives.
    remembered: Vec<String>,
}

impl Roster {
    pub fn new(port: MasterPort, addresses: Vec<String>) -> Roster {
        let (configured, (members, slots, unreachable, vacated)) = (addresses.len(), Default::default());
        Roster {
            port,
            configured,
            addresses,
            cluster: None,
            version: (0, 0),
            members,
            slots,
            unreachable,
            vacated,
            remembered: Vec::new(),
        }
    }

    /// Adds the result of an earlier process's [`Roster::learned`] to the missing addresses.
    pub fn remember(&mut self, addresses: Vec<String>) {
        self.remembered = addresses;
    }

    /// Returns the addresses of the members that no configured address reaches, or `None` before the first list.
    pub fn learned(&self) -> Option<Vec<String>> {
        let in_use = self.in_use().into_iter().skip(self.configured).map(|(_, address)| address);
        self.cluster.is_some().then(|| in_use.chain(self.missing()).collect())
    }

    /// Returns the number of slots, including those that are no longer in use.
    pub fn slot_count(&self) -> usize {
        self.addresses.len()
    }

    /// Returns the address of a slot. A learned address is in use only while a member needs it.
    pub fn address(&self, slot: usize) -> Option<&str> {
        let address = self.addresses.get(slot)?;
        let is_needed = self.members.iter().any(|(member, published)| {
            self.slots.get(member) == Some(&slot) || (!self.is_reached(*member) && published.as_ref() == Some(address))
        });
        (slot < self.configured || is_needed || self.remembered.contains(address)).then_some(address)
    }

    /// Returns the slots that are in use, with their addresses.
    pub fn in_use(&self) -> Vec<(usize, String)> {
        (0..self.addresses.len()).filter_map(|slot| Some((slot, self.address(slot)?.to_owned()))).collect()
    }

    /// Returns whether any address has been added to the configured ones.
    pub fn has_learned(&self) -> bool {
        self.addresses.len() > self.configured
    }

    /// Returns whether the master that last responded at this slot has left the group, or has moved to another slot.
    pub fn has_left(&self, slot: usize) -> bool {
        self.vacated.contains(&slot)
            || self.slots.iter().any(|(member, at)| *at == slot && !self.members.contains_key(member))
    }

    pub fn is_foreign(&self, list: &MasterList) -> bool {
        self.cluster.as_ref().is_some_and(|cluster| *cluster != list.cluster)
    }

    /// Applies a master's list, unless it comes from another cluster or an abandoned incarnation.
    pub fn update(&mut self, list: &MasterList) {
        if !self.accepts(list) {
            return;
        }
        self.remembered.clear();
        self.cluster.get_or_insert_with(|| list.cluster.clone());
        if list.incarnation > self.version.0 {
            // A restored cluster assigns its member ids anew.
            self.members.clear();
            self.slots.clear();
        }
        if (list.incarnation, list.index) >= self.version {
            self.version = (list.incarnation, list.index);
            self.members.retain(|member, _| list.masters.iter().any(|master| master.member == *member));
            for master in &list.masters {
                self.members.entry(master.member).or_default();
            }
        }
        for master in &list.masters {
            if let Some(address) = self.published_address(master)
                && let Some(known) = self.members.get_mut(&master.member)
            {
                *known = Some(address);
            }
        }
    }

    /// Applies the list of the master that responded at `slot`. Returns false if that master is already reached at
    /// another slot.
    pub fn identify(&mut self, slot: usize, list: &MasterList) -> bool {
        if !self.accepts(list) {
            return true;
        }
        self.unreachable.remove(&slot);
        if let Some(&former) = self.slots.get(&list.sender).filter(|former| self.unreachable.contains(former)) {
            self.slots.remove(&list.sender);
            self.vacated.insert(former);
            // It may be another restore of the same backup, which has the same incarnation and a shorter log.
            self.version.1 = 0;
        }
        self.update(list);
        self.slots.retain(|member, at| *at != slot || *member == list.sender);
        let is_own = *self.slots.entry(list.sender).or_insert(slot) == slot;
        if is_own {
            self.vacated.remove(&slot);
        }
        is_own
    }

    /// Records that no master could be reached at `slot`.
    pub fn mark_unreachable(&mut self, slot: usize) {
        self.unreachable.insert(slot);
    }

    fn is_reached(&self, member: u64) -> bool {
        self.slots.get(&member).is_some_and(|slot| !self.unreachable.contains(slot))
    }

    /// Returns the published addresses that are not in the roster, of the members that no slot reaches.
    pub fn missing(&self) -> Vec<String> {
        let unreached = self.members.iter().filter(|(member, _)| !self.is_reached(**member));
        unreached
            .filter_map(|(_, address)| address.clone())
            .chain(self.remembered.iter().cloned())
            .filter(|address| !self.addresses.contains(address))
            .collect()
    }

    /// Adds an address from [`Roster::missing`].
    pub fn add(&mut self, address: String) {
        if !self.addresses.contains(&address) {
            tracing::info!(%address, "learned the address of a master");
            self.addresses.push(address);
        }
    }

    fn accepts(&self, list: &MasterList) -> bool {
        !self.is_foreign(list) && list.incarnation >= self.version.0
    }

    fn published_address(&self, master: &MasterAddress) -> Option<String> {
        let port = match self.port {
            MasterPort::Clients => master.rpc_port,
            MasterPort::Workers => master.internal_port,
        };
        (port != 0).then(|| format!("{}:{port}", master.host))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(index: u64, sender: u64, members: &[u64]) -> MasterList {
        let address =
            |member: &u64| MasterAddress { member: *member, host: format!("m{member}"), rpc_port: 1, internal_port: 2 };
        let masters = members.iter().map(address).collect();
        MasterList { cluster: Bytes::from_static(b"ours"), incarnation: 1, index, sender, masters }
    }

    fn roster(addresses: &[&str]) -> Roster {
        Roster::new(MasterPort::Clients, addresses.iter().map(|address| (*address).to_owned()).collect())
    }

    fn learn(roster: &mut Roster) -> Vec<String> {
        for address in roster.missing() {
            roster.add(address);
        }
        roster.in_use().into_iter().map(|(_, address)| address).collect()
    }

    #[test]
    fn adds_only_members_that_no_configured_address_reaches() {
        let mut roster = roster(&["proxy:1", "alias:1", "m2:1"]);
        assert!(roster.identify(0, &list(5, 1, &[1, 2, 3])));
        assert!(!roster.identify(1, &list(5, 1, &[1, 2, 3])), "a second name of the same master");
        assert_eq!(learn(&mut roster), ["proxy:1", "alias:1", "m2:1", "m3:1"]);
    }

    #[test]
    fn a_learned_address_is_dropped_when_its_member_leaves_or_a_configured_address_reaches_it() {
        let mut roster = roster(&["m1:1", "proxy:1"]);
        roster.identify(0, &list(5, 1, &[1, 2, 3]));
        assert_eq!(learn(&mut roster), ["m1:1", "proxy:1", "m2:1", "m3:1"]);
        assert!(roster.identify(1, &list(6, 2, &[2, 4])));
        assert_eq!(learn(&mut roster), ["m1:1", "proxy:1", "m4:1"]);
        assert!(roster.has_left(0) && !roster.has_left(1));
    }

    #[test]
    fn a_member_moves_to_another_slot_only_when_its_own_is_unreachable() {
        let mut roster = roster(&["proxy:1"]);
        assert!(roster.identify(0, &list(9, 1, &[1])));
        assert_eq!(learn(&mut roster), ["proxy:1"]);
        roster.mark_unreachable(0);
        assert_eq!(learn(&mut roster), ["proxy:1", "m1:1"]);
        assert!(roster.identify(1, &list(3, 1, &[1, 2])), "a restore may have shortened its log");
        assert_eq!(learn(&mut roster), ["proxy:1", "m1:1", "m2:1"]);
        assert!(!roster.identify(0, &list(4, 1, &[1, 2])) && roster.has_left(0));
    }

    #[test]
    fn remembered_addresses_serve_until_a_master_lists_the_members() {
        let mut roster = roster(&["m1:1"]);
        roster.remember(vec!["m2:1".into(), "m3:1".into()]);
        assert_eq!(learn(&mut roster), ["m1:1", "m2:1", "m3:1"]);
        assert_eq!(roster.learned(), None);
        roster.identify(2, &list(5, 3, &[3, 4]));
        assert_eq!(roster.learned().expect("a list has arrived"), ["m3:1", "m4:1"]);
    }

    #[test]
    fn ignores_older_lists_and_other_clusters() {
        let mut roster = roster(&["m1:1"]);
        roster.identify(0, &list(5, 1, &[1, 2]));
        roster.update(&list(4, 1, &[1, 3]));
        roster.update(&MasterList { incarnation: 0, ..list(9, 1, &[1, 4]) });
        roster.identify(0, &MasterList { cluster: Bytes::from_static(b"theirs"), ..list(9, 5, &[5]) });
        assert_eq!(learn(&mut roster), ["m1:1", "m2:1"]);
    }
}
