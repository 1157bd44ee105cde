//! Decides whether known names are rechecked one by one, or by listing their page.
//!
//! A lookup costs as much as the read that the cache saves, whereas a listing costs many reads. A page that has saved
//! its own price is renewed by a listing. Any other listing is a bet on further reads. It is made only after lookups
//! have cost as much, and only while the earlier listings of that store have paid off.

use super::spans::TreeKey;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use types::{InodeId, Monotonic, MountId};

/// The price of a listing, in lookups. S3 charges 12.5.
pub const LOOKUPS_PER_LISTING: u32 = 13;
/// A listing of fewer entries cannot save its price after the lookups that precede it.
pub const LISTED_ENTRIES_MIN: u32 = 2 * LOOKUPS_PER_LISTING;
/// The readers of a recursive page that has served this many entries are expected to need the next page too.
pub const SERVED_BEFORE_NEXT_PAGE: u32 = 64;
/// The size of the bitmap in [`Served`], in words of 64 bits.
const SERVED_WORDS: usize = 4;
/// The credit for one saved lookup. A lookup that is sent earns 1, so that a lost bet is not the last one.
const SAVED_LOOKUP: i64 = 64;
const LISTING: i64 = LOOKUPS_PER_LISTING as i64 * SAVED_LOOKUP;
/// The pages of a data set expire together, so the credit must last for all of their renewals.
const CREDIT_MAX: i64 = 10_000 * LISTING;
/// Maximum number of pages whose lookups are counted at once.
const PAGES_MAX: usize = 100_000;

/// A lower bound for the number of different entries that one listing has served.
#[derive(Clone, Default, Debug)]
pub struct Served(Arc<ServedEntries>);

#[derive(Default, Debug)]
struct ServedEntries {
    bitmap: [AtomicU64; SERVED_WORDS],
    count: AtomicU32,
    tree_page: Option<Box<TreePage>>,
}

/// A recursive page, which is renewed as a whole.
#[derive(Debug)]
pub struct TreePage {
    pub after: TreeKey,
    /// The start of the next page.
    pub next: Option<TreeKey>,
    pub is_renewal_queued: AtomicBool,
}

impl Served {
    /// Returns the count that all directories of a recursive page share.
    pub fn of_tree(after: TreeKey, next: Option<TreeKey>) -> Served {
        let page = TreePage { after, next, is_renewal_queued: AtomicBool::new(false) };
        Served(Arc::new(ServedEntries { tree_page: Some(Box::new(page)), ..ServedEntries::default() }))
    }

    pub fn tree_page(&self) -> Option<&TreePage> {
        self.0.tree_page.as_deref()
    }

    /// Returns the new number, if it has grown.
    pub fn add(&self, inode: InodeId) -> Option<u32> {
        let [low_byte, ..] = inode.0.to_le_bytes();
        let word = &self.0.bitmap[usize::from(low_byte / 64)];
        let bit = 1 << (low_byte % 64);
        let is_new = word.load(Ordering::Relaxed) & bit == 0 && word.fetch_or(bit, Ordering::Relaxed) & bit == 0;
        is_new.then(|| self.0.count.fetch_add(1, Ordering::Relaxed) + 1)
    }

    pub fn has_paid_off(&self) -> bool {
        self.0.count.load(Ordering::Relaxed) >= LOOKUPS_PER_LISTING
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

    pub fn record_sent_lookup(&mut self, mount: MountId) {
        self.earn(mount, 1);
    }

    pub fn is_solvent(&self, mount: MountId) -> bool {
        self.credit.get(&mount).is_none_or(|credit| *credit >= 0)
    }

    /// Pays for a listing. Returns false, and pays nothing, if the earlier ones have not paid off.
    pub fn place(&mut self, mount: MountId) -> bool {
        let is_solvent = self.is_solvent(mount);
        if is_solvent {
            self.earn(mount, -LISTING);
        }
        is_solvent
    }

    /// Records a recheck in a directory with this many entries, and returns whether to list the page for it. Lookups
    /// from before `since` have expired.
    pub fn record_recheck(&mut self, page: &Page, entries: u64, since: Monotonic, now: Monotonic) -> bool {
        if entries < u64::from(LISTED_ENTRIES_MIN) {
            return false;
        }
        if self.lookups.len() >= PAGES_MAX {
            self.lookups.clear();
        }
        let earlier = self.lookups.remove(page).filter(|lookups| lookups.first_at >= since);
        let lookups = earlier.unwrap_or(Lookups { first_at: now, count: 0 });
        if lookups.count >= LOOKUPS_PER_LISTING && self.place(page.mount) {
            return true;
        }
        self.lookups.insert(page.clone(), Lookups { count: lookups.count.saturating_add(1), ..lookups });
        false
    }

    fn earn(&mut self, mount: MountId, amount: i64) {
        let credit = self.credit.entry(mount).or_default();
        *credit = CREDIT_MAX.min(*credit + amount);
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
                match &listing {
                    Some(served) if served.add(InodeId(file.into())).is_some() => bets.record_saved_lookup(page.mount),
                    Some(_) => {}
                    None => bets.record_sent_lookup(page.mount),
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
