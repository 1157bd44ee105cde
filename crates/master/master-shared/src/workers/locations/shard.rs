//! The sorted rows of one shard, in pages of bounded length.
//!
//! A page belongs to one chunk, and is stored under an upper bound of its keys. A full page is split and an empty one
//! removed, so changing a row moves at most one page, however large its file is.

use super::{Row, insert, max_capacity, tree_bytes, trim};
use std::collections::{BTreeMap, BTreeSet};

pub(super) const PAGE_ROWS_MAX: usize = 256;

/// A position in a shard: a chunk, and a [`Row::key`] in it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
pub(super) struct Key {
    pub chunk: u64,
    pub row: u64,
}

/// An inclusive range of row keys in one chunk.
#[derive(Clone, Copy)]
pub(super) struct Span {
    pub first: Key,
    pub last_row: u64,
}

/// The result of removing rows from one page.
pub(super) struct Swept {
    pub removed: usize,
    /// The page's last row before the removal.
    pub last: Row,
}

#[derive(Default)]
pub(super) struct Shard {
    pub pages: BTreeMap<Key, Vec<Row>>,
    pub replicas: usize,
    /// The rows that are extra copies. They are too rare to justify a wider row.
    pub extra: BTreeSet<Key>,
}

impl Shard {
    /// Inserts or replaces a row. Returns whether it is new.
    pub fn put(&mut self, chunk: u64, row: Row, is_extra: bool) -> bool {
        let key = Key { chunk, row: row.key() };
        if is_extra {
            self.extra.insert(key);
        } else {
            self.extra.remove(&key);
        }
        let page = match self.pages.range_mut(key..).next() {
            Some((bound, page)) if bound.chunk == chunk => page,
            Some(_) | None => self.pages.entry(Key { chunk, row: u64::MAX }).or_default(),
        };
        // The page is rarely in the CPU's cache. Unlike a binary search, this scan reads only rows that must move.
        let index = page.iter().rposition(|other| other.key() < key.row).map_or(0, |lower| lower + 1);
        if let Some(existing) = page.get_mut(index).filter(|other| other.key() == key.row) {
            *existing = row;
            return false;
        }
        insert(page, index, row);
        if page.len() > PAGE_ROWS_MAX {
            let upper = page.split_off(PAGE_ROWS_MAX / 2);
            let mut lower = std::mem::replace(page, upper);
            lower.shrink_to_fit();
            self.pages.insert(Key { chunk, row: lower[lower.len() - 1].key() }, lower);
        }
        self.replicas += 1;
        true
    }

    /// Returns the rows of a span, in key order.
    pub fn rows(&self, span: Span) -> impl Iterator<Item = &Row> {
        let pages = self.pages.range(span.first..).take_while(move |(bound, _)| bound.chunk == span.first.chunk);
        let rows = pages.flat_map(move |(_, page)| &page[page.partition_point(|row| row.key() < span.first.row)..]);
        #[cfg(test)]
        let rows = rows.inspect(|_| super::tests::VISITED_ROWS.set(super::tests::VISITED_ROWS.get() + 1));
        rows.take_while(move |row| row.key() <= span.last_row)
    }

    /// Removes the rows of a span.
    pub fn remove(&mut self, span: Span) {
        let keys = span.first.row..=span.last_row;
        while self.sweep_page(span, |row| keys.contains(&row.key())).is_some() {}
    }

    /// Removes the matching rows from the page that holds the first row of `span`. Returns `None` if the span is empty.
    pub fn sweep_page(&mut self, span: Span, matches: impl Fn(&Row) -> bool) -> Option<Swept> {
        let chunk = span.first.chunk;
        let first = Key { chunk, row: self.rows(span).next()?.key() };
        let (&bound, page) = self.pages.range_mut(first..).next()?;
        let last = *page.last()?;
        let before = page.len();
        page.retain(|row| {
            let is_removed = matches(row);
            if is_removed {
                self.extra.remove(&Key { chunk, row: row.key() });
            }
            !is_removed
        });
        let removed = before - page.len();
        self.replicas -= removed;
        if page.is_empty() {
            self.pages.remove(&bound);
        } else {
            trim(page);
        }
        Some(Swept { removed, last })
    }

    pub fn memory_bytes(&self) -> usize {
        let rows: usize = self.pages.values().map(|page| page.capacity() * size_of::<Row>()).sum();
        rows + tree_bytes::<Key, Vec<Row>>(self.pages.len()) + tree_bytes::<Key, ()>(self.extra.len())
    }

    pub fn check_invariants(&self) {
        let replicas: usize = self.pages.values().map(Vec::len).sum();
        assert_eq!(replicas, self.replicas, "the count of replicas has drifted");
        let mut previous = None;
        for (bound, page) in &self.pages {
            assert!((1..=PAGE_ROWS_MAX).contains(&page.len()), "page {bound:?} has {} rows", page.len());
            assert!(page.capacity() <= max_capacity(page.len()), "page {bound:?} has too much spare capacity");
            for row in page {
                let key = Key { chunk: bound.chunk, row: row.key() };
                assert!(previous < Some(key) && key <= *bound, "{key:?} is out of order");
                previous = Some(key);
            }
            previous = Some(*bound);
        }
    }
}
