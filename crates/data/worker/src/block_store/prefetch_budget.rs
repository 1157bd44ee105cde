//! Prefetch budget. Tracks which prefetched pieces are later read, and limits waste to about 10%.
//!
//! A prefetch spends its size from the budget, and reading it refunds 10/9 of that. Waste is therefore at most a tenth
//! of the prefetched bytes plus the initial balance. This module does no IO and reads no clock.

mod totals;

use crate::metrics::Metrics;
use hashbrown::HashMap;
use parking_lot::{Mutex, MutexGuard};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tier::PIECE_BYTES;
use totals::Totals;
use types::{BlockId, Monotonic};

/// The initial balance, which may be wasted before any prefetch has proved useful.
const START_BYTES: u64 = 16 << 20;
/// Upper limit of the balance.
const BALANCE_BYTES_MAX: u64 = 1 << 30;
/// The balance is also limited to 1/N of the cache's capacity.
const CAPACITY_DIVISOR: u64 = 8;
/// A dense reader needs most of its file before it reads much of it. Its account therefore starts full, with half of
/// the cache's capacity up to this limit.
const DENSE_BYTES_MAX: u64 = 64 << 30;
/// A prefetched byte that is read earns 1/N of a byte on top of its refund.
const BONUS_DIVISOR: u64 = 9;
/// Every byte read earns 1/N of a byte, so that prefetching is retried occasionally after the balance was wasted.
const RETRY_DIVISOR: u64 = 128;
/// One fetch gets 1/N of the balance. This leaves some for other readers, and makes prefetches shrink with the balance.
const GRANT_DIVISOR: i64 = 4;
/// Prefetched data that is unread after this time counts as wasted, even if it is still cached.
const UNREAD_TIMEOUT: Duration = Duration::from_secs(600);
/// Maximum number of blocks with unread prefetched pieces. Prefetching stops at this limit.
const BLOCKS_MAX: usize = 1 << 16;

/// The prefetch accounts and their metrics.
pub struct PrefetchBudget {
    account: SharedAccount,
    /// A separate account for whole blocks that clients ask to load in advance.
    load_account: SharedAccount,
    /// A separate account for files that clients read densely.
    dense_account: SharedAccount,
    /// The unread blocks of warming jobs. Its balance limits nothing, because the leader bounds those jobs.
    warming_account: SharedAccount,
    metrics: Arc<Metrics>,
}

impl PrefetchBudget {
    /// Creates a budget for a cache whose directory quotas total `capacity_bytes`.
    pub fn new(capacity_bytes: u64, metrics: Arc<Metrics>) -> PrefetchBudget {
        let account = || SharedAccount::new(Account::new(capacity_bytes));
        let dense_account = SharedAccount::new(Account::full((capacity_bytes / 2).min(DENSE_BYTES_MAX)));
        PrefetchBudget {
            account: account(),
            load_account: account(),
            dense_account,
            warming_account: account(),
            metrics,
        }
    }

    /// Returns how much of `want_bytes` may be prefetched now. Regardless of the balance, it allows `proven_bytes`,
    /// which are small compared with the prefetched data that this reader has already used.
    pub fn grant(&self, want_bytes: u64, proven_bytes: u64) -> u64 {
        self.account.totals.grant(want_bytes, proven_bytes)
    }

    /// Returns whether more prefetched data is unread than the budget allows.
    pub fn is_overdrawn(&self) -> bool {
        self.account.totals.balance_bytes() < 0
    }

    /// Credits prefetched bytes that were read without having been charged.
    pub fn credit(&self, bytes: u64) {
        self.account.totals.deposit(bytes / BONUS_DIVISOR);
        self.metrics.ahead_used_bytes.inc_by(bytes);
    }

    /// Charges the prefetch of `pieces` of a block of `length` bytes.
    pub fn charge(&self, block: BlockId, length: u64, pieces: Range<u32>) {
        self.account.lock().charge(block, length, &pieces);
    }

    /// Returns whether any of `pieces` was charged by [`PrefetchBudget::charge`], and has not been read since.
    pub fn has_unread(&self, block: BlockId, pieces: &Range<u32>) -> bool {
        self.account.totals.may_contain(block)
            && self.account.lock().blocks.get(&block).is_some_and(|unread| unread.overlaps(pieces))
    }

    /// Returns the pieces of `block` for which [`PrefetchBudget::has_unread`] is true.
    pub fn unread_pieces(&self, block: BlockId) -> Vec<Range<u32>> {
        let account = self.account.lock();
        let ranges = account.blocks.get(&block).into_iter().flat_map(|unread| &unread.ranges);
        ranges.map(|(pieces, _)| pieces.clone()).collect()
    }

    /// Returns whether a client may load another whole block in advance. It may not while too many earlier ones went
    /// unread.
    pub fn may_load(&self) -> bool {
        self.load_account.totals.balance_bytes() > 0
    }

    /// Returns the number of blocks that clients have loaded in advance and not read to their end.
    pub fn unread_loads(&self) -> u64 {
        self.load_account.lock().blocks.len() as u64
    }

    /// Charges a whole block that a client loads in advance.
    pub fn charge_load(&self, block: BlockId, length: u64) {
        self.load_account.charge_block(block, length);
    }

    /// Charges a whole block that a warming job loads.
    pub fn charge_warming(&self, block: BlockId, length: u64) {
        self.warming_account.charge_block(block, length);
    }

    /// Returns whether a warming job has loaded `block`, and some of it is still unread.
    pub fn is_warmed(&self, block: BlockId) -> bool {
        self.warming_account.totals.may_contain(block) && self.warming_account.lock().blocks.contains_key(&block)
    }

    /// Returns whether another range of a densely read file may be prefetched.
    pub fn may_prefetch_dense(&self) -> bool {
        self.dense_account.totals.grant(PIECE_BYTES, 0) > 0
    }

    /// Charges the prefetch of `pieces` of a block of `length` bytes in a densely read file.
    pub fn charge_dense(&self, block: BlockId, length: u64, pieces: Range<u32>) {
        self.dense_account.lock().charge(block, length, &pieces);
    }

    /// Refunds pieces that will not be fetched after all.
    pub fn refund(&self, block: BlockId, pieces: Range<u32>) {
        self.accounts().for_each(|account| account.lock().refund(block, &pieces));
    }

    /// Records that a reader received `bytes` of a block.
    pub fn record_read(&self, block: BlockId, bytes: &Range<u64>) {
        let used = self.accounts().map(|account| account.record_read(block, bytes)).sum();
        self.metrics.ahead_used_bytes.inc_by(used);
    }

    /// Counts the unread pieces of a removed block as wasted.
    pub fn record_removal(&self, block: BlockId) {
        let wasted = self.accounts().map(|account| account.lock().record_removal(block)).sum();
        self.metrics.ahead_wasted_bytes.inc_by(wasted);
    }

    /// Sets the current time and expires unread pieces. Call it periodically.
    pub fn advance_time(&self, now: Monotonic) {
        let wasted = self.accounts().map(|account| account.lock().advance_time(now)).sum();
        self.metrics.ahead_wasted_bytes.inc_by(wasted);
    }

    fn accounts(&self) -> impl Iterator<Item = &SharedAccount> {
        [&self.account, &self.load_account, &self.dense_account, &self.warming_account].into_iter()
    }
}

struct SharedAccount {
    account: Mutex<Account>,
    totals: Arc<Totals>,
}

impl SharedAccount {
    fn new(account: Account) -> SharedAccount {
        SharedAccount { totals: Arc::clone(&account.totals), account: Mutex::new(account) }
    }

    fn lock(&self) -> MutexGuard<'_, Account> {
        self.account.lock()
    }

    fn charge_block(&self, block: BlockId, length: u64) {
        let pieces = tier::piece_count(length).unwrap_or(tier::MAX_PIECES);
        let mut account = self.lock();
        if account.blocks.len() < BLOCKS_MAX {
            account.charge(block, length, &(0..pieces));
        }
    }

    fn record_read(&self, block: BlockId, bytes: &Range<u64>) -> u64 {
        if self.totals.may_contain(block) {
            return self.lock().record_read(block, bytes);
        }
        self.totals.deposit(bytes.end.saturating_sub(bytes.start) / RETRY_DIVISOR);
        0
    }
}

/// A balance and the unread pieces charged to it. Invariant: a block's ranges are disjoint and not empty.
struct Account {
    blocks: HashMap<BlockId, UnreadPieces>,
    totals: Arc<Totals>,
    now: Monotonic,
}

/// The prefetched pieces of one block that have not been read.
struct UnreadPieces {
    length: u64,
    /// Piece ranges, each with the time of its prefetch.
    ranges: Vec<(Range<u32>, Monotonic)>,
}

impl UnreadPieces {
    fn bytes_of(&self, pieces: &Range<u32>) -> u64 {
        let byte = |piece: u32| (u64::from(piece) * PIECE_BYTES).min(self.length);
        byte(pieces.end) - byte(pieces.start)
    }

    fn overlaps(&self, pieces: &Range<u32>) -> bool {
        self.ranges.iter().any(|(range, _)| range.start < pieces.end && pieces.start < range.end)
    }

    /// Removes `pieces`, and returns how many unread bytes they contained.
    fn remove(&mut self, pieces: &Range<u32>) -> u64 {
        let mut removed_bytes = 0;
        for (range, since) in std::mem::take(&mut self.ranges) {
            let overlap = range.start.max(pieces.start)..range.end.min(pieces.end);
            if overlap.is_empty() {
                self.ranges.push((range, since));
                continue;
            }
            removed_bytes += self.bytes_of(&overlap);
            let rest = [range.start..overlap.start, overlap.end..range.end];
            self.ranges.extend(rest.into_iter().filter(|part| !part.is_empty()).map(|part| (part, since)));
        }
        removed_bytes
    }
}

impl Account {
    fn new(capacity_bytes: u64) -> Account {
        let max_bytes = (capacity_bytes / CAPACITY_DIVISOR).min(BALANCE_BYTES_MAX);
        Account::with_totals(Totals::new(START_BYTES, max_bytes))
    }

    fn full(max_bytes: u64) -> Account {
        Account::with_totals(Totals::new(max_bytes, max_bytes))
    }

    fn with_totals(totals: Totals) -> Account {
        Account { blocks: HashMap::new(), totals: Arc::new(totals), now: Monotonic::default() }
    }

    fn remove(&mut self, block: BlockId, pieces: &Range<u32>) -> u64 {
        let Some(unread) = self.blocks.get_mut(&block) else { return 0 };
        let removed_bytes = unread.remove(pieces);
        if unread.ranges.is_empty() {
            self.blocks.remove(&block);
            self.totals.remove_block(block);
        }
        removed_bytes
    }

    fn charge(&mut self, block: BlockId, length: u64, pieces: &Range<u32>) {
        if pieces.is_empty() {
            return;
        }
        let already_charged = self.remove(block, pieces);
        let now = self.now;
        let unread = self.blocks.entry(block).or_insert_with(|| {
            self.totals.add_block(block);
            UnreadPieces { length, ranges: Vec::new() }
        });
        unread.ranges.push((pieces.clone(), now));
        self.totals.withdraw(unread.bytes_of(pieces) - already_charged);
    }

    fn refund(&mut self, block: BlockId, pieces: &Range<u32>) {
        let refunded = self.remove(block, pieces);
        self.totals.deposit(refunded);
    }

    fn record_read(&mut self, block: BlockId, bytes: &Range<u64>) -> u64 {
        let piece = |index: u64| u32::try_from(index).unwrap_or(u32::MAX);
        let pieces = piece(bytes.start / PIECE_BYTES)..piece(bytes.end.div_ceil(PIECE_BYTES));
        let used = self.remove(block, &pieces);
        self.totals.deposit(used + used / BONUS_DIVISOR + bytes.end.saturating_sub(bytes.start) / RETRY_DIVISOR);
        used
    }

    fn record_removal(&mut self, block: BlockId) -> u64 {
        self.remove(block, &(0..u32::MAX))
    }

    fn advance_time(&mut self, now: Monotonic) -> u64 {
        if std::mem::replace(&mut self.now, now) == Monotonic::default() {
            // Pieces that were charged before the time was first set count as new.
            self.blocks.values_mut().flat_map(|unread| &mut unread.ranges).for_each(|(_, since)| *since = now);
        }
        let mut wasted = 0;
        self.blocks.retain(|block, unread| {
            let ranges = std::mem::take(&mut unread.ranges);
            let (old, young): (Vec<_>, Vec<_>) =
                ranges.into_iter().partition(|(_, since)| now - *since >= UNREAD_TIMEOUT);
            wasted += old.iter().map(|(range, _)| unread.bytes_of(range)).sum::<u64>();
            if young.is_empty() {
                self.totals.remove_block(*block);
            }
            unread.ranges = young;
            !unread.ranges.is_empty()
        });
        wasted
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeMap;
    use types::ContainerId;

    const CAPACITY_BYTES: u64 = 1 << 30;

    fn block(index: u64) -> BlockId {
        ContainerId(1).block(index).expect("small")
    }

    #[test]
    fn useful_prefetches_grow_the_budget_and_waste_drains_it() {
        let mut account = Account::new(CAPACITY_BYTES);
        let (mib, length) = (1 << 20, 64 << 20);
        assert_eq!(account.totals.grant(16 * mib, 0), 4 * mib);
        account.charge(block(0), length, &(0..64));
        assert_eq!(account.totals.grant(16 * mib, 0), 3 * mib);
        assert_eq!(account.record_read(block(0), &(0..4 * mib)), 4 * mib);
        assert!(account.totals.grant(16 * mib, 0) > 4 * mib);
        for index in 1..100 {
            let granted = account.totals.grant(mib, 0);
            account.charge(block(index), length, &(0..u32::try_from(granted / PIECE_BYTES).expect("small")));
            account.record_removal(block(index));
        }
        assert!(account.totals.grant(16 * mib, 0) < PIECE_BYTES, "the budget is exhausted");
        assert_eq!(account.totals.grant(16 * mib, mib), mib, "proven bytes are still granted");
        for _ in 0..8 {
            account.record_read(block(0), &(0..length));
        }
        assert!(account.totals.grant(16 * mib, 0) >= PIECE_BYTES, "ordinary reads refill the budget");
    }

    #[test]
    fn block_loads_continue_only_while_earlier_ones_are_read() {
        let budget = PrefetchBudget::new(CAPACITY_BYTES, Arc::new(Metrics::default()));
        let length = 64 << 20;
        for index in 0..9 {
            assert!(budget.may_load(), "{index} loaded blocks were read");
            budget.charge_load(block(index), length);
            budget.record_read(block(index), &(0..length));
        }
        let footer = length - PIECE_BYTES..length;
        let load_account = (9..1000).filter(|index| {
            let may_load = budget.may_load();
            if may_load {
                budget.charge_load(block(*index), length);
            }
            budget.record_read(block(*index), &footer);
            may_load
        });
        assert!(load_account.count() < 10);
    }

    #[test]
    fn dense_prefetch_stops_while_half_of_the_cache_is_unread() {
        let (budget, length) = (PrefetchBudget::new(CAPACITY_BYTES, Arc::new(Metrics::default())), 64 << 20);
        for index in 0..8 {
            assert!(budget.may_prefetch_dense());
            budget.charge_dense(block(index), length, 0..1024);
        }
        budget.record_removal(block(0));
        assert!(!budget.may_prefetch_dense(), "waste is not refunded");
        assert!(budget.may_load() && !budget.is_overdrawn(), "other readers keep their prefetch");
        budget.record_read(block(1), &(0..length));
        assert!(budget.may_prefetch_dense());
    }

    #[test]
    fn unread_pieces_expire_with_their_exact_size() {
        let mut account = Account::new(CAPACITY_BYTES);
        // The first time value is far from zero, and must not expire earlier pieces.
        let time = |halves: u32| Monotonic(UNREAD_TIMEOUT * 10 + UNREAD_TIMEOUT / 2 * halves);
        account.charge(block(0), PIECE_BYTES + 5, &(0..2));
        assert_eq!((account.advance_time(time(0)), account.advance_time(time(1))), (0, 0));
        account.charge(block(1), PIECE_BYTES, &(0..1));
        assert_eq!(account.advance_time(time(2)), PIECE_BYTES + 5);
        assert_eq!(account.advance_time(time(3)), PIECE_BYTES);
        assert!(account.blocks.is_empty());
    }

    #[derive(Clone, Debug)]
    enum Step {
        Charge(u64, Range<u32>),
        Refund(u64, Range<u32>),
        Read(u64, Range<u32>),
        Remove(u64),
    }

    fn steps() -> impl Strategy<Value = Vec<Step>> {
        let pieces = || (0u32..40, 0u32..20).prop_map(|(start, length)| start..start + length);
        let step = prop_oneof![
            (0u64..3, pieces()).prop_map(|(block, pieces)| Step::Charge(block, pieces)),
            (0u64..3, pieces()).prop_map(|(block, pieces)| Step::Refund(block, pieces)),
            (0u64..3, pieces()).prop_map(|(block, pieces)| Step::Read(block, pieces)),
            (0u64..3).prop_map(Step::Remove),
        ];
        proptest::collection::vec(step, 0..200)
    }

    proptest! {
        /// Compares the account with a set of pieces, and checks that waste never exceeds the earned budget.
        #[test]
        fn the_account_agrees_with_a_set(steps in steps()) {
            let (mut account, mut model) = (Account::new(CAPACITY_BYTES), BTreeMap::new());
            let (mut used, mut wasted, mut read_bytes) = (0, 0, 0);
            let length = 64 * PIECE_BYTES;
            for step in steps {
                let mut count = |index: u64, pieces: &Range<u32>| {
                    let removed: Vec<_> = pieces.clone().filter(|piece| model.remove(&(index, *piece)).is_some()).collect();
                    removed.len() as u64 * PIECE_BYTES
                };
                match step {
                    Step::Charge(index, pieces) => {
                        account.charge(block(index), length, &pieces);
                        model.extend(pieces.map(|piece| ((index, piece), ())));
                    }
                    Step::Refund(index, pieces) => {
                        account.refund(block(index), &pieces);
                        count(index, &pieces);
                    }
                    Step::Read(index, pieces) => {
                        let bytes = u64::from(pieces.start) * PIECE_BYTES..u64::from(pieces.end) * PIECE_BYTES;
                        let step_bytes = account.record_read(block(index), &bytes);
                        prop_assert_eq!(step_bytes, count(index, &pieces));
                        (used, read_bytes) = (used + step_bytes, read_bytes + bytes.end - bytes.start);
                    }
                    Step::Remove(index) => {
                        let step_bytes = account.record_removal(block(index));
                        prop_assert_eq!(step_bytes, count(index, &(0..64)));
                        wasted += step_bytes;
                    }
                }
                let unread = model.len() as u64 * PIECE_BYTES;
                let earned = used / BONUS_DIVISOR + read_bytes / RETRY_DIVISOR;
                let all = account.totals.balance_bytes() + (unread + wasted).cast_signed();
                prop_assert!(all <= (START_BYTES + earned).cast_signed(), "{} of {}", all, START_BYTES + earned);
            }
        }
    }
}
