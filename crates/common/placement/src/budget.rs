//! Places the blocks of a load within the capacity of each worker, and finds the limits that the load exceeds.

use crate::Ring;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use types::{BlockId, MountId, WorkerId, size};

/// Maximum number of workers that a description of shortfalls names.
const MAX_DESCRIBED_WORKERS: usize = 3;

/// The space of one worker.
#[derive(Clone, Debug)]
pub struct Room {
    pub address: String,
    /// The amount of cached data above which the worker starts to evict.
    pub usable_bytes: u64,
    /// The capacity that unpersisted data does not occupy. Namespace shares are percentages of this.
    pub evictable_bytes: u64,
    /// The capacity of the largest storage directory. A block must fit in a single directory.
    pub directory_bytes: u64,
}

/// The space that one load has assigned on each worker.
#[derive(Clone, Default, Debug)]
pub struct Budget {
    workers: BTreeMap<WorkerId, Account>,
    /// The path and the maximum percentage of each namespace that has a cache share.
    shares: BTreeMap<MountId, (String, u32)>,
}

#[derive(Clone, Debug)]
struct Account {
    room: Room,
    bytes: BTreeMap<MountId, u64>,
    largest_block: u64,
}

/// A demand that exceeds one of a worker's limits.
#[derive(Clone, Debug)]
pub struct Shortfall {
    pub address: String,
    pub needed_bytes: u64,
    pub usable_bytes: u64,
    pub description: String,
}

impl Budget {
    /// Returns whether a worker that holds `bytes` may have to evict. Its watermarks are unknown, so half counts as full.
    pub fn may_evict(bytes: u64, capacity_bytes: u64) -> bool {
        bytes > capacity_bytes / 2
    }

    pub fn new(
        rooms: impl IntoIterator<Item = (WorkerId, Room)>,
        shares: impl IntoIterator<Item = (MountId, (String, u32))>,
    ) -> Budget {
        let account = |(id, room)| (id, Account { room, bytes: BTreeMap::new(), largest_block: 0 });
        Budget { workers: rooms.into_iter().map(account).collect(), shares: shares.into_iter().collect() }
    }

    pub fn usable_bytes(&self) -> u64 {
        self.workers.values().map(|account| account.room.usable_bytes).sum()
    }

    /// Counts a block against a worker, whether or not it fits.
    pub fn add(&mut self, worker: WorkerId, mount: MountId, bytes: u64) {
        if let Some(account) = self.workers.get_mut(&worker) {
            *account.bytes.entry(mount).or_default() += bytes;
            account.largest_block = account.largest_block.max(bytes);
        }
    }

    /// Returns the space of a block that could not be loaded.
    pub fn refund(&mut self, worker: WorkerId, mount: MountId, bytes: u64) {
        if let Some(used) = self.workers.get_mut(&worker).and_then(|account| account.bytes.get_mut(&mount)) {
            *used = used.saturating_sub(bytes);
        }
    }

    /// Returns whether another block fits on a worker. It does on one that has joined since the load began.
    pub fn has_room(&self, worker: WorkerId, mount: MountId, bytes: u64) -> bool {
        let Some(account) = self.workers.get(&worker) else { return true };
        let in_namespace = account.bytes.get(&mount).copied().unwrap_or(0) + bytes;
        bytes <= account.room.directory_bytes
            && account.total() + bytes <= account.room.usable_bytes
            && self.shares.get(&mount).is_none_or(|(_, percent)| in_namespace <= account.share(*percent))
    }

    /// Assigns a block to the first worker with room: one of `preferred`, else the next on the ring. If none has room,
    /// the first worker gets the block and will evict others. `taken` are the workers of the block's other replicas.
    pub fn place(
        &mut self,
        ring: &Ring,
        (block, mount, bytes): (BlockId, MountId, u64),
        preferred: &[WorkerId],
        taken: &[WorkerId],
    ) -> Option<WorkerId> {
        let choose = |fits: &dyn Fn(WorkerId) -> bool| {
            let holder = preferred.iter().copied().find(|id| !taken.contains(id) && fits(*id));
            holder.or_else(|| ring.next_owner(block, taken, fits))
        };
        let worker = choose(&|id| self.has_room(id, mount, bytes)).or_else(|| choose(&|_| true))?;
        self.add(worker, mount, bytes);
        Some(worker)
    }

    /// Returns the largest shortfall of each worker that lacks capacity, the worst first.
    pub fn shortfalls(&self) -> Vec<Shortfall> {
        let mut shortfalls: Vec<_> = self.workers.values().filter_map(|account| self.shortfall(account)).collect();
        shortfalls.sort_by_key(|shortfall| Reverse(shortfall.missing_bytes()));
        shortfalls
    }

    fn shortfall(&self, account: &Account) -> Option<Shortfall> {
        let Room { address, usable_bytes, directory_bytes, .. } = &account.room;
        let limit = |what: &str, needed_bytes, usable_bytes, limit: String| Shortfall {
            address: address.clone(),
            needed_bytes,
            usable_bytes,
            description: format!("{what}{} would be placed on {address}, {limit}", size(needed_bytes)),
        };
        let total = limit("", account.total(), *usable_bytes, format!("which can hold {}", size(*usable_bytes)));
        let directory = format!("whose largest directory has {}", size(*directory_bytes));
        let block = limit("a block of ", account.largest_block, *directory_bytes, directory);
        let shares = account.bytes.iter().filter_map(|(mount, bytes)| {
            let (path, percent) = self.shares.get(mount)?;
            let share = account.share(*percent);
            Some(limit("", *bytes, share, format!("where {path} is limited to {} (ns setCacheShare)", size(share))))
        });
        shares.chain([block, total]).max_by_key(Shortfall::missing_bytes).filter(|worst| worst.missing_bytes() > 0)
    }
}

impl Account {
    fn total(&self) -> u64 {
        self.bytes.values().sum()
    }

    fn share(&self, percent: u32) -> u64 {
        self.room.evictable_bytes / 100 * u64::from(percent)
    }
}

impl Shortfall {
    fn missing_bytes(&self) -> u64 {
        self.needed_bytes.saturating_sub(self.usable_bytes)
    }

    /// Describes the first few shortfalls, and counts the rest.
    pub fn describe_all(shortfalls: &[Shortfall]) -> String {
        let described = shortfalls.iter().take(MAX_DESCRIBED_WORKERS);
        let mut parts: Vec<String> = described.map(|shortfall| shortfall.description.clone()).collect();
        if shortfalls.len() > MAX_DESCRIBED_WORKERS {
            parts.push(format!("and {} more workers lack capacity", shortfalls.len() - MAX_DESCRIBED_WORKERS));
        }
        parts.join(", ")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Member;
    use types::ContainerId;

    /// Places blocks of 1 MiB on workers that have equal weights and room for these numbers of blocks.
    fn load(rooms: [u64; 3], blocks: u64) -> Budget {
        let room = |(id, mib): (u64, u64)| {
            let (address, bytes) = (format!("h{id}:9203"), mib << 20);
            (WorkerId(id), Room { address, usable_bytes: bytes, evictable_bytes: bytes, directory_bytes: bytes })
        };
        let ring = Ring::new(&[1, 2, 3].map(|id| Member { id: WorkerId(id), host: "h".into(), virtual_nodes: 100 }));
        let mut budget = Budget::new((1..).zip(rooms).map(room), []);
        for block in (0..blocks).filter_map(|index| ContainerId(7).block(index)) {
            assert!(budget.place(&ring, (block, MountId(1), 1 << 20), &[], &[]).is_some());
        }
        budget
    }

    #[test]
    fn blocks_move_on_from_full_workers_until_all_are_full() {
        assert!(load([90, 20, 10], 120).shortfalls().is_empty());
        let shortfalls = load([90, 20, 10], 121).shortfalls();
        assert_eq!(shortfalls.iter().map(Shortfall::missing_bytes).collect::<Vec<_>>(), [1 << 20]);
        assert!(Shortfall::describe_all(&shortfalls).contains(":9203, which can hold "));
    }
}
