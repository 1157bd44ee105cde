//! The table of unevictable files, with totals by user and by namespace.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use types::{ContainerId, MountId};

/// The user and the namespace whose limits a file counts towards.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Account {
    pub user: String,
    /// `None` for a staged file.
    pub mount: Option<MountId>,
}

struct Charge {
    account: Arc<Account>,
    bytes: u64,
}

/// Invariant: each total is the sum of its account's charges, and neither is ever 0.
#[derive(Default)]
pub struct Ledger {
    charges: BTreeMap<ContainerId, Charge>,
    totals: BTreeMap<Arc<Account>, u128>,
    /// The reserved or reported bytes of each incomplete file, by block index.
    open: BTreeMap<ContainerId, BTreeMap<u64, u64>>,
    /// The files that await counting.
    pending: BTreeSet<ContainerId>,
    next_charge: ContainerId,
    next_open: ContainerId,
}

impl Ledger {
    /// Queues a file that may be unevictable for counting.
    pub fn queue(&mut self, container: ContainerId) {
        self.pending.insert(container);
    }

    pub fn forget(&mut self, container: ContainerId) {
        self.pending.remove(&container);
        self.open.remove(&container);
        self.release(container);
    }

    pub fn user_bytes(&self, user: &str) -> u64 {
        self.sum(|account| account.user == user)
    }

    pub fn mount_bytes(&self, mount: MountId) -> u64 {
        self.sum(|account| account.mount == Some(mount))
    }

    pub fn total_bytes(&self) -> u64 {
        self.sum(|_| true)
    }

    pub fn users(&self) -> BTreeSet<String> {
        self.totals.keys().map(|account| account.user.clone()).collect()
    }

    pub fn file_bytes(&self, container: ContainerId) -> u64 {
        self.charges.get(&container).map_or(0, |charge| charge.bytes)
    }

    pub(super) fn block_bytes(&self, container: ContainerId, index: u64) -> u64 {
        self.open.get(&container).and_then(|blocks| blocks.get(&index)).copied().unwrap_or(0)
    }

    pub(super) fn charge_complete(&mut self, container: ContainerId, account: Account, bytes: u64) {
        self.open.remove(&container);
        self.charge(container, account, bytes);
    }

    /// Charges an incomplete file, whose blocks have at least these lengths.
    pub(super) fn charge_open(&mut self, container: ContainerId, account: Account, lengths: BTreeMap<u64, u64>) {
        let blocks = self.open.entry(container).or_default();
        for (index, length) in lengths {
            let bytes = blocks.entry(index).or_default();
            *bytes = length.max(*bytes);
        }
        let bytes = blocks.values().copied().fold(0, u64::saturating_add);
        self.charge(container, account, bytes);
    }

    /// Takes a queued file whose container is below `end`.
    pub(super) fn take_pending(&mut self, end: ContainerId) -> Option<ContainerId> {
        if *self.pending.first()? < end { self.pending.pop_first() } else { None }
    }

    /// Queues the next `count` incomplete files and the next `count` charged ones, in rotation.
    pub(super) fn queue_next(&mut self, count: usize) {
        self.pending.extend(rotate(&self.open, &mut self.next_open, count));
        self.pending.extend(rotate(&self.charges, &mut self.next_charge, count));
    }

    fn charge(&mut self, container: ContainerId, account: Account, bytes: u64) {
        self.release(container);
        if bytes > 0 {
            // The files of an account share its allocation.
            let total = self.totals.entry(Arc::new(account));
            self.charges.insert(container, Charge { account: Arc::clone(total.key()), bytes });
            *total.or_default() += u128::from(bytes);
        }
    }

    fn release(&mut self, container: ContainerId) {
        let Some(charge) = self.charges.remove(&container) else { return };
        let total = self.totals.get_mut(&charge.account).expect("every charge is part of a total");
        *total -= u128::from(charge.bytes);
        if *total == 0 {
            self.totals.remove(&charge.account);
        }
    }

    fn sum(&self, includes: impl Fn(&Account) -> bool) -> u64 {
        let sum: u128 = self.totals.iter().filter(|(account, _)| includes(account)).map(|(_, bytes)| *bytes).sum();
        u64::try_from(sum).unwrap_or(u64::MAX)
    }
}

fn rotate<V>(files: &BTreeMap<ContainerId, V>, next: &mut ContainerId, count: usize) -> Vec<ContainerId> {
    let rotated = files.range(*next..).chain(files.range(..*next));
    let taken: Vec<ContainerId> = rotated.map(|(container, _)| *container).take(count).collect();
    *next = ContainerId(taken.last().map_or(0, |last| last.0 + 1));
    taken
}

#[cfg(test)]
mod tests {
    use super::*;

    fn account(user: &str) -> Account {
        Account { user: user.to_owned(), mount: Some(MountId(1)) }
    }

    #[test]
    fn a_file_counts_once_however_often_it_is_charged() {
        let mut ledger = Ledger::default();
        let file = ContainerId(7);
        ledger.charge_open(file, account("ann"), [(0, 10), (1, 4)].into());
        ledger.charge_open(file, account("ann"), [(0, 3), (1, 6)].into());
        assert_eq!(ledger.user_bytes("ann"), 16);
        ledger.charge_complete(file, account("bob"), 15);
        assert_eq!([ledger.user_bytes("ann"), ledger.user_bytes("bob"), ledger.mount_bytes(MountId(1))], [0, 15, 15]);
        ledger.forget(file);
        assert!(ledger.users().is_empty());
    }

    #[test]
    fn recounts_reach_every_file_in_rotation() {
        let mut ledger = Ledger::default();
        (1..=3).for_each(|id| ledger.charge_complete(ContainerId(id), account("ann"), 1));
        for expected in [[1, 2], [1, 3], [2, 3]] {
            ledger.queue_next(2);
            let queued: Vec<_> = std::iter::from_fn(|| ledger.take_pending(ContainerId(4))).collect();
            assert_eq!(queued, expected.map(ContainerId));
        }
    }
}
