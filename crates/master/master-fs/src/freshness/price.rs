//! Decides whether known names are rechecked one by one, or by listing their page.
//!
//! A lookup costs as much as the read that the cache saves, whereas a listing costs many reads. A page that has saved
//! its own price is renewed by a listing. Any other listing is a bet on further reads. It is made only after lookups
//! have cost as much, and only while the earlier listings of that store have paid off.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use types::{InodeId, Monotonic, MountId};

/// The price of a listing, in lookups. S3 charges 12.5.
const LOOKUPS_PER_LISTING: u32 = 13;
/// The credit for one saved lookup. A lookup that is sent earns 1, so that a lost bet is not the last one.
const SAVED_LOOKUP: i64 = 64;
const LISTING: i64 = LOOKUPS_PER_LISTING as i64 * SAVED_LOOKUP;
const CREDIT_MAX: i64 = 8 * LISTING;
/// Maximum number of pages whose lookups are counted at once.
const PAGES_MAX: usize = 100_000;

/// A lower bound for the number of different entries that one listing has served.
#[derive(Clone, Default, Debug)]
pub struct Served(Arc<AtomicU64>);

impl Served {
    /// Returns whether the number has grown.
    pub fn add(&self, inode: InodeId) -> bool {
        let bit = 1 << (inode.0 % u64::from(u64::BITS));
        self.0.load(Ordering::Relaxed) & bit == 0 && self.0.fetch_or(bit, Ordering::Relaxed) & bit == 0
    }

    pub fn has_paid_off(&self) -> bool {
        self.0.load(Ordering::Relaxed).count_ones() >= LOOKUPS_PER_LISTING
    }
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Page {
    pub mount: MountId,
    pub directory: InodeId,
    /// The position after which the page starts. `None` stands for all pages that this leader has not listed.
    pub after: Option<String>,
}

#[derive(Default)]
pub struct Bets {
    credit: BTreeMap<MountId, i64>,
    lookups: BTreeMap<Page, Lookups>,
}

/// The lookups that one listing would have replaced.
struct Lookups {
    first_at: Monotonic,
    count: u32,
}

impl Bets {
    pub fn record_saved_lookup(&mut self, mount: MountId) {
        self.earn(mount, SAVED_LOOKUP);
    }

    /// Records a recheck in a directory with this many entries, and returns whether to list the page for it. Lookups
    /// from before `since` have expired.
    pub fn record_recheck(&mut self, page: &Page, entries: u64, since: Monotonic, now: Monotonic) -> bool {
        if entries < u64::from(2 * LOOKUPS_PER_LISTING) {
            return false;
        }
        if self.lookups.len() >= PAGES_MAX {
            self.lookups.clear();
        }
        let earlier = self.lookups.remove(page).filter(|lookups| lookups.first_at >= since);
        let lookups = earlier.unwrap_or(Lookups { first_at: now, count: 0 });
        let is_solvent = self.earn(page.mount, 1) >= 0;
        if is_solvent && lookups.count >= LOOKUPS_PER_LISTING {
            self.earn(page.mount, -LISTING);
            return true;
        }
        self.lookups.insert(page.clone(), Lookups { count: lookups.count.saturating_add(1), ..lookups });
        false
    }

    /// Returns the new credit.
    fn earn(&mut self, mount: MountId, amount: i64) -> i64 {
        let credit = self.credit.entry(mount).or_default();
        *credit = CREDIT_MAX.min(*credit + amount);
        *credit
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// Returns the price, in lookups, of reading this many different files in each of some full pages.
    fn price(reads: &[u32]) -> u32 {
        let mut bets = Bets::default();
        let mut price = 0;
        let now = Monotonic::default();
        for (count, number) in reads.iter().zip(0..) {
            let page = Page { mount: MountId(1), directory: InodeId(number), after: None };
            let mut listing = None;
            for file in 0..*count {
                if listing.is_none() {
                    listing = bets.record_recheck(&page, 1000, now, now).then(Served::default);
                    price += if listing.is_some() { LOOKUPS_PER_LISTING } else { 1 };
                }
                if listing.as_ref().is_some_and(|served| served.add(InodeId(file.into()))) {
                    bets.record_saved_lookup(page.mount);
                }
            }
        }
        price
    }

    #[test]
    fn sparse_reads_use_lookups_and_dense_reads_listings() {
        assert_eq!(price(&[2; 30]), 60);
        assert_eq!(price(&[1000; 20]), 20 * 2 * LOOKUPS_PER_LISTING);
    }

    proptest! {
        #[test]
        fn no_pattern_costs_much_more_than_direct_reads(reads in prop::collection::vec(0..30_u32, 0..200)) {
            let direct: u32 = reads.iter().sum();
            prop_assert!(price(&reads) <= direct + direct / 64 + LOOKUPS_PER_LISTING);
        }
    }
}
