//! Adds up the lookups in a tree by key range, across its directories. Performs no I/O.
//!
//! A *span* is a range with about one page of known files. The tree is divided only where enough lookups have gathered
//! in a *gap* between spans. Both are hints for the choice of a request, and never make anything fresh.

use super::price::LOOKUPS_PER_LISTING;
use super::ranges::just_before;
use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};
use types::{InodeId, Monotonic};

/// Maximum entries of each table. A full table starts over.
const ENTRIES_MAX: usize = 250_000;
/// With this many lookups in one span, the last of them is replaced by a listing.
const DENSE_LOOKUPS: usize = LOOKUPS_PER_LISTING as usize + 1;

/// A key relative to the root of a tree. The empty position precedes all keys.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct TreeKey {
    pub root: InodeId,
    pub position: String,
}

impl TreeKey {
    fn at(&self, position: &str) -> TreeKey {
        TreeKey { root: self.root, position: position.to_owned() }
    }
}

#[derive(Default)]
pub struct Spans {
    /// The inclusive end of each span by its exclusive start. `None` is the end of the tree. Where spans overlap, a key
    /// belongs to the one that starts last.
    ends: BTreeMap<TreeKey, Option<String>>,
    lookups: BTreeMap<TreeKey, Monotonic>,
}

impl Spans {
    /// Records a file that needs a recheck. It counts until `expiry`.
    pub fn record_lookup(&mut self, key: TreeKey, expiry: Monotonic) {
        if self.lookups.len() >= ENTRIES_MAX {
            self.lookups.clear();
        }
        self.lookups.insert(key, expiry);
    }

    pub fn record_span(&mut self, after: TreeKey, until: Option<String>) {
        if self.ends.len() >= ENTRIES_MAX {
            self.ends.clear();
        }
        self.ends.insert(after, until);
    }

    /// Returns the start of a span to examine, if the span or gap of `key` has enough lookups for a listing.
    pub fn candidate(&mut self, key: &TreeKey, now: Monotonic) -> Option<TreeKey> {
        let previous = self.ends.range(&key.at("")..key).next_back();
        let (gap, follows_unused_span) = match previous.map(|(after, until)| (after.clone(), until.clone())) {
            Some((after, Some(until))) if until < key.position => {
                (key.at(&until), self.first_lookups(&after, Some(&until), now).is_empty())
            }
            Some((after, until)) => return self.is_dense(&after, until.as_deref(), now).then_some(after),
            None => (key.at(""), false),
        };
        let next = self.ends.range(key..).next().filter(|(after, _)| after.root == key.root);
        let gap_end = next.map(|(after, _)| after.position.clone());
        let lookups = self.first_lookups(&gap, gap_end.as_deref(), now);
        if lookups.len() < DENSE_LOOKUPS {
            return None;
        }
        // Adjacent spans need the fewest pages, but the readers may be far away. Starting among their lookups splits
        // them, so that a sparse reader needs several more to cause the next survey.
        let middle = &lookups[DENSE_LOOKUPS / 2].position;
        Some(if follows_unused_span { key.at(&just_before(middle)) } else { gap })
    }

    pub fn is_dense(&mut self, after: &TreeKey, until: Option<&str>, now: Monotonic) -> bool {
        self.first_lookups(after, until, now).len() == DENSE_LOOKUPS
    }

    /// Restarts the count of a span. One lookup remains, which shows that the span is in use.
    pub fn restart_count(&mut self, after: &TreeKey, until: Option<&str>) {
        let keys: Vec<TreeKey> = self.lookups_in(after, until).skip(1).map(|(key, _)| key.clone()).collect();
        for key in keys {
            self.lookups.remove(&key);
        }
    }

    /// Returns up to [`DENSE_LOOKUPS`] lookups of a range, and drops the expired ones before them.
    fn first_lookups(&mut self, after: &TreeKey, until: Option<&str>, now: Monotonic) -> Vec<TreeKey> {
        let mut current = Vec::new();
        let mut expired = Vec::new();
        for (key, expiry) in self.lookups_in(after, until) {
            let list = if now < *expiry { &mut current } else { &mut expired };
            list.push(key.clone());
            if current.len() == DENSE_LOOKUPS {
                break;
            }
        }
        for key in expired {
            self.lookups.remove(&key);
        }
        current
    }

    fn lookups_in(&self, after: &TreeKey, until: Option<&str>) -> impl Iterator<Item = (&TreeKey, &Monotonic)> {
        self.lookups.range((Excluded(after), Unbounded)).take_while(move |(key, _)| {
            key.root == after.root && until.is_none_or(|until| key.position.as_str() <= until)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    const FILES: u64 = 100_000_000;

    #[derive(Default)]
    struct Outcome {
        lookups: usize,
        surveys: usize,
        is_listed: bool,
    }

    /// Reads files with a pause after each, until a span is worth a listing.
    fn read(files: impl Iterator<Item = u64>, pause: Duration) -> Outcome {
        let position = |file: u64| format!("{:08}/{}", file / 5, file % 5);
        let mut spans = Spans::default();
        let mut outcome = Outcome::default();
        let mut now = Monotonic::default();
        for file in files {
            let key = TreeKey { root: InodeId(1), position: position(file) };
            spans.record_lookup(key.clone(), now + Duration::from_secs(60));
            while let Some(after) = spans.candidate(&key, now) {
                let directory = after.position.get(..8).map_or(0, |name| name.parse().expect("a number"));
                let until = position(5 * directory + 999);
                outcome.surveys += 1;
                spans.record_span(after.clone(), Some(until.clone()));
                if spans.is_dense(&after, Some(&until), now) {
                    return Outcome { is_listed: true, ..outcome };
                }
            }
            outcome.lookups += 1;
            now = now + pause;
        }
        outcome
    }

    #[test]
    fn a_dense_reader_is_found_anywhere_in_a_huge_tree() {
        assert_eq!(read(0..1000, Duration::ZERO).lookups, 13);
        let outcome = read(FILES / 2..FILES / 2 + 1000, Duration::ZERO);
        assert_eq!(outcome.lookups, 20);
        assert_eq!(outcome.surveys, 3);
    }

    #[test]
    fn a_sparse_or_slow_reader_starts_no_listing() {
        let outcome = read((1..5000).map(|number| number * 61_803_399 % FILES), Duration::ZERO);
        assert!(!outcome.is_listed);
        assert!(outcome.surveys < outcome.lookups / 3);
        assert_eq!(read(0..1000, Duration::from_secs(5)).surveys, 0);
    }
}
