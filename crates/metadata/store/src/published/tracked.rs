//! A reader's consistent view, which tracks the versions that it has read.

use super::loader::Loader;
use super::stripes::{self, Slot, Stripes};
use super::{Published, Store};
use bytes::Bytes;
use meta::{Family, Read, StoreError};
use smallvec::SmallVec;
use std::cell::{Cell, RefCell};
use types::ErrorKind;

/// Read set entries stored without allocating. This suffices for a path of ten components and its related records.
const READ_SET_INLINE: usize = 16;
/// Length at which the read set is first deduplicated. It is deduplicated again each time it doubles. The number of
/// slots bounds the distinct entries.
const DEDUP_THRESHOLD: usize = 1024;

/// A consistent view for one attempt of [`Published::read`].
///
/// All records and pages that it returns belong to the same commit. Once that cannot be guaranteed, every further read
/// returns a `Busy` error.
pub struct Tracked<'a, S: ?Sized> {
    published: &'a Published<S>,
    loader: Loader<'a, S>,
    /// The reader holds the latch, so no commit can interfere.
    latched: bool,
    conflicted: Cell<bool>,
    read_set: RefCell<ReadSet>,
}

struct ReadSet {
    /// The commit sequence at which the read set was last validated.
    seen: u64,
    versions: SmallVec<(Slot, u64), READ_SET_INLINE>,
    /// Length of `versions` that triggers the next deduplication.
    dedup_at: usize,
}

impl<'a, S: Store + ?Sized> Tracked<'a, S> {
    pub(super) fn new(loader: Loader<'a, S>) -> Tracked<'a, S> {
        let published = loader.published;
        let read_set =
            ReadSet { seen: published.stripes.sequence(), versions: SmallVec::new(), dedup_at: DEDUP_THRESHOLD };
        Tracked { published, loader, latched: false, conflicted: Cell::new(false), read_set: RefCell::new(read_set) }
    }

    pub(super) fn latched(loader: Loader<'a, S>) -> Tracked<'a, S> {
        Tracked { latched: true, ..Tracked::new(loader) }
    }

    /// Returns whether a commit may have made the results of this view inconsistent.
    pub(super) fn has_conflict(&self) -> bool {
        self.conflicted.get()
    }

    /// Performs R1, and returns the version of `slot`.
    fn begin_read(&self, slot: Slot) -> Result<u64, StoreError> {
        let version = self.published.stripes.version(slot);
        if self.latched {
            return Ok(version);
        }
        if self.conflicted.get() || !stripes::is_stable(version) {
            return Err(self.mark_conflict());
        }
        self.read_set.borrow_mut().record(slot, version);
        Ok(version)
    }

    /// Performs R3 and R4.
    fn end_read(&self) -> Result<(), StoreError> {
        let read_set = &mut *self.read_set.borrow_mut();
        if self.latched || self.published.stripes.validate(&mut read_set.seen, &read_set.versions) {
            return Ok(());
        }
        Err(self.mark_conflict())
    }

    fn mark_conflict(&self) -> StoreError {
        self.conflicted.set(true);
        StoreError { what: "the records changed during the read; retry".into(), kind: ErrorKind::Busy }
    }
}

impl ReadSet {
    fn record(&mut self, slot: Slot, version: u64) {
        if self.versions.last() == Some(&(slot, version)) {
            return;
        }
        if self.versions.len() >= self.dedup_at {
            // A slot that was read at two versions keeps both entries, so validation will fail.
            self.versions.sort_unstable();
            self.versions.dedup();
            self.dedup_at = DEDUP_THRESHOLD.max(2 * self.versions.len());
        }
        self.versions.push((slot, version));
    }
}

impl<S: Store + ?Sized> Read for Tracked<'_, S> {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        let slot = Stripes::of_key(family, key);
        let version = self.begin_read(slot)?;
        let result = self.published.look_up(&self.loader, family, key, slot, version);
        self.end_read()?;
        result
    }

    fn scan(&self, family: Family, start: &[u8], end: &[u8], limit: usize) -> Result<Vec<(Bytes, Bytes)>, StoreError> {
        let slot = Stripes::of_range(family, start, end);
        let version = self.begin_read(slot)?;
        let result = if family == Family::Edges && !slot.is_family_wide() {
            self.published.page(&self.loader, (start, end), limit, slot, version)
        } else {
            self.loader.scan(family, start, end, limit)
        };
        self.end_read()?;
        result
    }
}

#[cfg(test)]
impl<S: ?Sized> Tracked<'_, S> {
    pub(super) fn read_set_len(&self) -> usize {
        self.read_set.borrow().versions.len()
    }
}
