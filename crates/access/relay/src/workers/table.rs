//! Maps worker ids to loopback hosts. The saved form is a JSON array, whose entry `n` has the host 127.92.0.1 + `n`.

use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::net::Ipv4Addr;

/// Beyond this number, a new worker takes the host of the worker that has gone unmentioned the longest.
pub(super) const WORKERS_MAX: usize = rpc::MAX_ADDRESSES;
const FIRST_HOST: Ipv4Addr = Ipv4Addr::new(127, 92, 0, 1);

#[derive(Default)]
pub(super) struct Table {
    entries: Vec<Entry>,
    indexes: HashMap<i64, usize>,
    /// A logical clock that counts assignments.
    clock: u64,
    /// Whether an id or address has changed since the table was saved.
    pub is_dirty: bool,
}

#[derive(Serialize, Deserialize, Default)]
struct Entry {
    id: i64,
    /// The worker's real `host:port`.
    address: String,
    last_use: u64,
}

impl Table {
    pub fn decode(bytes: &[u8]) -> Option<Table> {
        let entries: Vec<Entry> = serde_json::from_slice(bytes).ok()?;
        let indexes: HashMap<_, _> = entries.iter().enumerate().map(|(index, entry)| (entry.id, index)).collect();
        let clock = entries.iter().map(|entry| entry.last_use).max().unwrap_or(0);
        let is_valid = indexes.len() == entries.len() && entries.len() <= WORKERS_MAX;
        is_valid.then_some(Table { entries, indexes, clock, is_dirty: false })
    }

    pub fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(&self.entries).expect("numbers and strings can be encoded")
    }

    /// Records the worker's current address, and returns its loopback host.
    pub fn assign(&mut self, id: i64, address: String) -> Ipv4Addr {
        let index = self.indexes.get(&id).copied().unwrap_or_else(|| self.allocate(id));
        self.clock = self.clock.saturating_add(1);
        self.is_dirty |= self.entries[index].address != address;
        self.entries[index] = Entry { id, address, last_use: self.clock };
        host(index)
    }

    pub fn address_of(&self, host: Ipv4Addr) -> Option<&str> {
        let index = usize::try_from(host.to_bits().checked_sub(FIRST_HOST.to_bits())?).ok()?;
        Some(&self.entries.get(index)?.address)
    }

    /// Returns the assigned hosts, oldest first.
    pub fn hosts(&self) -> impl Iterator<Item = Ipv4Addr> + use<> {
        (0..self.entries.len()).map(host)
    }

    fn allocate(&mut self, id: i64) -> usize {
        let mut index = self.entries.len();
        if index < WORKERS_MAX {
            self.entries.push(Entry::default());
        } else {
            index = (0..index).min_by_key(|&index| self.entries[index].last_use).expect("the table is full");
            self.indexes.remove(&self.entries[index].id);
        }
        self.indexes.insert(id, index);
        self.is_dirty = true;
        index
    }
}

fn host(index: usize) -> Ipv4Addr {
    Ipv4Addr::from_bits(FIRST_HOST.to_bits() + u32::try_from(index).expect("the table is bounded"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_worker_keeps_its_host_when_it_moves_and_after_a_restart() {
        let mut table = Table::default();
        let hosts = [7, 8].map(|id| table.assign(id, format!("a:{id}")));
        assert_ne!(hosts[0], hosts[1]);
        let mut table = Table::decode(&table.encode()).unwrap();
        assert_eq!((table.assign(8, "a:8".into()), table.is_dirty), (hosts[1], false));
        assert_eq!((table.assign(7, "b:7".into()), table.is_dirty), (hosts[0], true));
        assert_eq!(table.address_of(hosts[0]), Some("b:7"));
        assert_eq!(table.address_of(Ipv4Addr::LOCALHOST), None);
    }

    #[test]
    fn a_full_table_reuses_the_least_recently_used_host() {
        let mut table = Table::default();
        let hosts: Vec<_> = (0..).take(WORKERS_MAX).map(|id| table.assign(id, "a:1".into())).collect();
        table.assign(0, "a:1".into());
        assert_eq!(table.assign(-1, "b:1".into()), hosts[1]);
        assert_eq!(table.assign(1, "a:1".into()), hosts[2]);
        assert!(table.hosts().eq(hosts));
    }

    #[test]
    fn fuzz_relay_table() {
        let sample = br#"[{"id":1,"address":"a:1","last_use":2},{"id":2,"address":"b:1","last_use":1}]"#;
        testkit::fuzz::fuzz("relay_table", &[sample.to_vec()], |bytes| {
            let Some(mut table) = Table::decode(bytes) else { return };
            let host = table.assign(1, "c:1".into());
            assert!(host.is_loopback());
            assert_eq!(table.address_of(host), Some("c:1"));
        });
    }
}
