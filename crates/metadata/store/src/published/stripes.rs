//! Striped version counters for optimistic reads, with a proof of consistency.
//!
//! Every key maps to one slot. A slot's version is odd while a commit that touches one of its keys is in progress, and
//! even otherwise. `sequence` counts commits. The writer, which holds the exclusive latch of [`super::Published`], runs
//! these steps:
//!
//! ```text
//!   W1 Increment the version of each touched slot, which makes it odd (relaxed).
//!   W2 Increment `sequence` (release).
//!   W3 Issue a release fence.
//!   W4 Commit to the store, then update the cache. Both use their own atomics and locks.
//!   W5 Increment the same versions again, which makes them even (release).
//! ```
//!
//! A reader first loads `seen = sequence` (acquire), and then runs these steps for each record:
//!
//! ```text
//!   R1 Load the version of the record's slot (acquire). If it is odd, abort the attempt. Otherwise add the slot and
//!      its version to the read set.
//!   R2 Read the record from the cache or the store.
//!   R3 Issue an acquire fence.
//!   R4 Load `sequence` (acquire). If it differs from `seen`, store it in `seen`, and abort the attempt unless every
//!      slot in the read set still has its recorded version.
//! ```
//!
//! Claim: after each successful R4, all records read so far belong to the state after a single commit.
//!
//! The proof is by induction over the reads. Assume that the earlier records belong to commit C, and that R2 now
//! returns another record. That record cannot be older than C: the reader has observed either an effect of C or its end
//! (W5), and the store exposes commits in order. Suppose that it is newer, written by commit D > C in its W4, and that
//! an earlier record is outdated because a commit E in (C, D] touched its slot s. R2 read a value that D wrote after
//! its W3, so the fences W3 and R3 guarantee that R4 observes D's W2. There are two cases:
//!
//! - The reader had not observed D's W2 before. Then the sequence differs from `seen`, and R4 checks s. E's W1 precedes
//!   D's W3 and is therefore visible, so the version of s has changed and the check fails.
//! - The reader had already observed D's W2. Then the release in W2 and the acquire in R4 (or in the first load) made
//!   E's W1 visible at that check, or at the R1 of s. So either that check failed, or s was odd, or that R1 came after
//!   E's W5, in which case the earlier record was not older than E.
//!
//! Hence the records belong to the state after D.
//!
//! A version never repeats, because 2⁶³ commits are out of reach. Two keys that share a slot only cause extra retries.
//!
//! The cache preserves these guarantees. The writer changes it only within W4, and a reader fills it under the
//! segment's lock, only if the slot still has the even version loaded at R1. If the reader takes that lock before the
//! writer, the writer corrects the entry. If it takes the lock afterwards, the lock makes W1 visible and the fill is
//! dropped. Cached listing pages are never corrected. Each page carries the version at which it was filled, and a
//! reader uses it only if its R1 loaded the same version, which implies the same directory contents.

use crate::key;
use crate::mix::mix;
use meta::{Changes, Family};
use std::sync::atomic::{AtomicU64, Ordering, fence};

/// Number of slots for keys (512 KiB). With 64 operations per batch and about four keys per operation, a reader of ten
/// records has a 4% probability of a false conflict with a batch.
const STRIPES: usize = 1 << 16;
const _: () = assert!(STRIPES.is_power_of_two());

/// The index of a version counter. The stripes are followed by one slot per family, for scans that span several
/// directories.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Slot(u32);

pub(super) struct Stripes {
    sequence: AtomicU64,
    versions: Box<[AtomicU64]>,
}

impl Slot {
    /// Returns whether this slot covers a whole family.
    pub(super) fn is_family_wide(self) -> bool {
        usize::try_from(self.0).expect("a u32 fits in usize") >= STRIPES
    }
}

/// Returns whether `version` is even, which means that no commit to its slot is in progress.
pub(super) fn is_stable(version: u64) -> bool {
    version.is_multiple_of(2)
}

impl Stripes {
    pub(super) fn new() -> Stripes {
        let versions = (0..STRIPES + Family::ALL.len()).map(|_| AtomicU64::new(0)).collect();
        Stripes { sequence: AtomicU64::new(0), versions }
    }

    /// Returns the slot of one key. Edges, loads and inodes are hashed by inode id, so that a directory and its entries
    /// share a slot.
    pub(super) fn of_key(family: Family, key: &[u8]) -> Slot {
        let by_inode = key::is_prefixed(family) || family == Family::Inodes;
        match key.first_chunk::<{ key::PREFIX_BYTES }>() {
            Some(inode) if by_inode => Stripes::of_hash(mix(u64::from_be_bytes(*inode))),
            Some(_) | None => {
                let seed = mix(!u64::from(family as u8));
                Stripes::of_hash(key.chunks(8).fold(seed, |hash, chunk| {
                    let mut padded = [0; 8];
                    padded[..chunk.len()].copy_from_slice(chunk);
                    mix(hash ^ u64::from_be_bytes(padded))
                }))
            }
        }
    }

    /// Returns a slot whose version changes whenever a record in `[start, end)` changes.
    pub(super) fn of_range(family: Family, start: &[u8], end: &[u8]) -> Slot {
        match key::common_prefix(start, end) {
            Some(inode) if key::is_prefixed(family) => Stripes::of_hash(mix(inode)),
            Some(_) | None => Stripes::of_family(family),
        }
    }

    fn of_family(family: Family) -> Slot {
        Slot(u32::try_from(STRIPES).expect("the number of stripes fits in u32") + u32::from(family as u8))
    }

    fn of_hash(hash: u64) -> Slot {
        let mask = u64::try_from(STRIPES - 1).expect("the number of stripes fits in u64");
        Slot(u32::try_from(hash & mask).expect("a stripe index fits in u32"))
    }

    /// Returns the distinct slots that a commit of `changes` touches.
    pub(super) fn touched(changes: &Changes) -> Vec<Slot> {
        let applied = (Family::State, key::APPLIED_KEY);
        let keys = changes.changes.iter().map(|change| (change.family, &*change.key)).chain([applied]);
        let mut slots: Vec<Slot> =
            keys.flat_map(|(family, key)| [Stripes::of_key(family, key), Stripes::of_family(family)]).collect();
        slots.sort_unstable();
        slots.dedup();
        slots
    }

    pub(super) fn version(&self, slot: Slot) -> u64 {
        self.counter(slot).load(Ordering::Acquire)
    }

    /// Returns the number of the last commit that began.
    pub(super) fn sequence(&self) -> u64 {
        self.sequence.load(Ordering::Acquire)
    }

    /// Performs R3 and R4. If a commit began since `seen`, updates `seen` and returns whether all versions in
    /// `read_set` are unchanged. Otherwise returns true.
    pub(super) fn validate(&self, seen: &mut u64, read_set: &[(Slot, u64)]) -> bool {
        fence(Ordering::Acquire);
        let sequence = self.sequence();
        if sequence == *seen {
            return true;
        }
        *seen = sequence;
        read_set.iter().all(|(slot, version)| self.version(*slot) == *version)
    }

    /// Performs W1 to W3. Dropping the guard performs W5. `slots` must be distinct, and the caller must hold the latch.
    pub(super) fn begin_commit<'a>(&'a self, slots: &'a [Slot]) -> CommitGuard<'a> {
        self.advance(slots, Ordering::Relaxed);
        self.sequence.fetch_add(1, Ordering::Release);
        fence(Ordering::Release);
        CommitGuard { stripes: self, slots }
    }

    fn advance(&self, slots: &[Slot], order: Ordering) {
        for slot in slots {
            let version = self.counter(*slot);
            version.store(version.load(Ordering::Relaxed) + 1, order);
        }
    }

    fn counter(&self, slot: Slot) -> &AtomicU64 {
        &self.versions[usize::try_from(slot.0).expect("a u32 fits in usize")]
    }
}

/// Marks a commit as in progress until it is dropped.
pub(super) struct CommitGuard<'a> {
    stripes: &'a Stripes,
    slots: &'a [Slot],
}

impl Drop for CommitGuard<'_> {
    fn drop(&mut self) {
        self.stripes.advance(self.slots, Ordering::Release);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use meta::Change;

    fn edge(directory: u64, name: &str) -> Vec<u8> {
        [&directory.to_be_bytes()[..], name.as_bytes()].concat()
    }

    #[test]
    fn listing_shares_a_slot_only_with_its_own_entries() {
        let id = |id: u64| id.to_be_bytes();
        let listing = Stripes::of_range(Family::Edges, &id(7), &id(8));
        assert_eq!(listing, Stripes::of_key(Family::Edges, &edge(7, "a")));
        assert_eq!(listing, Stripes::of_range(Family::Edges, &edge(7, "m"), &edge(7, "z")));
        assert_eq!(listing, Stripes::of_key(Family::Inodes, &id(7)));
        assert_ne!(listing, Stripes::of_key(Family::Edges, &edge(8, "a")));
        for (family, start, end) in [(Family::Edges, id(7), id(9)), (Family::Inodes, id(7), id(8))] {
            assert_eq!(Stripes::of_range(family, &start, &end), Stripes::of_family(family));
        }
    }

    #[test]
    fn commit_advances_each_slot_once() {
        let change = |family, key: &[u8]| Change { family, key: key.into(), value: None };
        let changes = Changes {
            changes: vec![change(Family::Edges, &edge(7, "a")), change(Family::Edges, &edge(7, "b"))],
            ..Changes::default()
        };
        let (stripes, slots) = (Stripes::new(), Stripes::touched(&changes));
        let listing = Stripes::of_key(Family::Edges, &edge(7, "a"));
        assert_eq!(slots.len(), 4, "one directory, its family, the applied index, its family");
        let guard = stripes.begin_commit(&slots);
        assert!(!is_stable(stripes.version(listing)));
        drop(guard);
        assert_eq!((stripes.version(listing), stripes.sequence()), (2, 1));
        assert_eq!(stripes.version(Stripes::of_key(Family::Edges, &edge(8, "a"))), 0);
    }
}
