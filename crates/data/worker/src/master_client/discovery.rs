//! Finds the masters through ZooKeeper.
//!
//! A worker keeps one link for each entry in a fixed list of masters. In ZooKeeper mode the entries are slots, and each
//! registered master is assigned one. A master keeps its slot across restarts, so that no two links lead to it.

use crate::error::WorkerError;
use crate::master_client::dial::{Dial, MasterChannel, TcpDialer};
use election::{Participant, ZooKeeper};
use parking_lot::Mutex;

/// Maximum number of masters that a worker reports to. The first ones in the election have precedence.
const SLOTS: usize = 7;

pub struct Discovery {
    election: Participant,
    tcp: TcpDialer,
    slots: Mutex<Vec<String>>,
}

impl Discovery {
    /// Starts to watch the election on the current runtime.
    pub fn new(zookeeper: ZooKeeper, tcp: TcpDialer) -> Discovery {
        Discovery { election: Participant::observer(zookeeper), tcp, slots: Mutex::default() }
    }

    /// Returns the entries that stand in for the configured masters.
    pub fn slots() -> Vec<String> {
        (0..SLOTS).map(|slot| slot.to_string()).collect()
    }
}

#[tonic::async_trait]
impl Dial for Discovery {
    async fn dial(&self, address: &str) -> Result<MasterChannel, WorkerError> {
        self.tcp.dial(address).await
    }

    fn uses_certificates(&self) -> bool {
        self.tcp.uses_certificates()
    }

    fn enable_pings(&self) {
        self.tcp.enable_pings();
    }

    fn resolve(&self, slot: &str) -> Option<String> {
        let members = self.election.members().into_iter().take(SLOTS);
        let registered: Vec<String> =
            members.map(|master| format!("{}:{}", master.host, master.internal_port)).collect();
        let mut slots = self.slots.lock();
        assign(&mut slots, &registered);
        slots.get(slot.parse::<usize>().ok()?).filter(|address| registered.contains(address)).cloned()
    }
}

/// Gives each new master an unused slot, or else the slot of a master that has left.
fn assign(slots: &mut Vec<String>, registered: &[String]) {
    for address in registered {
        if slots.contains(address) {
            continue;
        }
        if slots.len() < SLOTS {
            slots.push(address.clone());
        } else if let Some(slot) = slots.iter_mut().find(|slot| !registered.contains(slot)) {
            slot.clone_from(address);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn masters_keep_their_slots_until_new_masters_need_them() {
        let names = |letters: &str| letters.chars().map(String::from).collect::<Vec<_>>();
        let mut slots = Vec::new();
        for (registered, expected) in [("abc", "abc"), ("cbd", "abcd"), ("aefg", "abcdefg"), ("ahb", "abhdefg")] {
            assign(&mut slots, &names(registered));
            assert_eq!(slots, names(expected));
        }
    }
}
