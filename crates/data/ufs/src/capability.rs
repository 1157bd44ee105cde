//! Optional capabilities of an under store.

use std::sync::atomic::{AtomicU32, Ordering};
use types::Quirks;

/// The resolution of a store's modification times.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Precision {
    Nanosecond,
    Millisecond,
    Second,
}

/// The optional features of a store. If one is missing, the caller uses a fallback or does without it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Capabilities {
    /// The store renames a file or a whole directory atomically. Otherwise a rename copies and deletes each object.
    pub rename: bool,
    /// The store can append to an object. No implementation supports this yet.
    pub append: bool,
    /// The resolution of [`crate::ObjectInfo::mtime_ns`].
    pub mtime_precision: Precision,
    /// Fingerprints are ETags derived from the content. Otherwise they consist of modification time and length, which
    /// two versions written within one clock tick could share.
    pub etags: bool,
    /// The store can retain old versions of an object. GooseFS neither reads nor removes them.
    pub versions: bool,
    /// The store checks the fingerprint when a read begins. Otherwise this crate checks the response.
    pub conditional_read: bool,
    /// The store checks a [`crate::Condition`] atomically when a write becomes visible. Otherwise a preceding stat
    /// checks it, and a write that lands in between is overwritten.
    pub conditional_write: bool,
    /// At most one of several concurrent writes with [`crate::Condition::Absent`] succeeds.
    pub exclusive_create: bool,
    /// The store checks the fingerprint atomically with a delete. Otherwise a preceding stat checks it.
    pub conditional_delete: bool,
    /// Objects have their own owner, group and permission bits, and [`crate::UnderStore::set_attributes`] works.
    pub modes: bool,
    /// The store has real directories. Otherwise directories are key prefixes, made visible by marker objects.
    pub directories: bool,
    /// A listing may miss recent writes and show recently deleted objects. A lookup of one key is always current.
    pub lagging_listings: bool,
    /// The differences from Amazon S3 that are known so far. Empty for other kinds of store.
    pub quirks: Quirks,
}

/// The quirks that a store has revealed to this process or to another one, beyond those of its provider.
#[derive(Default, Debug)]
pub struct LearnedQuirks(AtomicU32);

impl LearnedQuirks {
    pub fn get(&self) -> Quirks {
        Quirks::from_bits(self.0.load(Ordering::Relaxed))
    }

    /// Makes the store try these features again.
    pub fn remove(&self, quirks: Quirks) {
        self.0.fetch_and(!quirks.bits(), Ordering::Relaxed);
    }

    pub fn add(&self, quirks: Quirks) {
        self.0.fetch_or(quirks.bits(), Ordering::Relaxed);
    }
}
