//! Records the keys at which GooseFS has recently changed a store, or found an object deleted.
//!
//! A listing that was requested before such a change must not be loaded there, and a lagging one may still show the
//! deleted objects. Every master keeps this record as it applies the log, so it survives a failover.

use hashbrown::HashMap;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use types::{LogIndex, Monotonic, MountId};

const CHANGES_MAX: usize = 100_000;
/// How long a deleted object is expected in lagging listings.
const RETENTION: Duration = Duration::from_secs(120);

pub struct StoreChanges {
    /// Keys have no slash at the end. The delete of a single object is under [`exact`] of its key.
    by_key: HashMap<MountId, HashMap<Arc<str>, Change>>,
    oldest_first: VecDeque<(MountId, Arc<str>, LogIndex, Monotonic)>,
    /// Changes up to this index may have been forgotten.
    forgotten: LogIndex,
}

#[derive(Clone, Copy)]
struct Change {
    index: LogIndex,
    /// The last time that objects were deleted or moved away from this key.
    vacated: Option<Monotonic>,
}

impl StoreChanges {
    pub fn new(applied: LogIndex) -> StoreChanges {
        StoreChanges { by_key: HashMap::new(), oldest_first: VecDeque::new(), forgotten: applied }
    }

    pub fn record(&mut self, mount: MountId, key: &str, is_vacated: bool, index: LogIndex, now: Monotonic) {
        self.forget_old(now);
        let key: Arc<str> = key.into();
        let change =
            self.by_key.entry(mount).or_default().entry(key.clone()).or_insert(Change { index, vacated: None });
        *change = Change { index, vacated: is_vacated.then_some(now).or(change.vacated) };
        self.oldest_first.push_back((mount, key, index, now));
    }

    /// Records the delete of one object or marker, which does not affect the keys below it.
    pub fn record_delete(&mut self, mount: MountId, key: &str, index: LogIndex, now: Monotonic) {
        self.record(mount, &exact(key), true, index, now);
    }

    /// Returns whether [`StoreChanges::record_delete`] has recorded this key after `seen`.
    pub fn was_deleted(&self, mount: MountId, key: &str, seen: LogIndex) -> bool {
        self.delete_of(mount, key).is_some_and(|change| change.index > seen)
    }

    /// Returns whether every change after `seen` is still recorded.
    pub fn covers_since(&self, seen: LogIndex) -> bool {
        seen >= self.forgotten
    }

    /// Returns whether the store may have been changed at or above `key` after `seen`.
    pub fn has_changed(&self, mount: MountId, key: &str, seen: LogIndex) -> bool {
        !self.covers_since(seen) || self.at_or_above(mount, key).any(|change| change.index > seen)
    }

    /// Returns whether a lagging listing may still show deleted objects at `key`.
    pub fn was_vacated(&self, mount: MountId, key: &str, now: Monotonic) -> bool {
        let mut changes = self.at_or_above(mount, key).chain(self.delete_of(mount, key));
        changes.any(|change| change.vacated.is_some_and(|time| now < time + RETENTION))
    }

    fn delete_of(&self, mount: MountId, key: &str) -> Option<Change> {
        self.by_key.get(&mount)?.get(exact(key).as_str()).copied()
    }

    fn at_or_above(&self, mount: MountId, key: &str) -> impl Iterator<Item = Change> {
        let changes = self.by_key.get(&mount);
        let ends = key.match_indices('/').map(|(slash, _)| slash).chain([0, key.len()]);
        ends.filter_map(move |end| changes?.get(&key[..end]).copied())
    }

    fn forget_old(&mut self, now: Monotonic) {
        while let Some((mount, key, index, time)) = self.oldest_first.front()
            && (self.oldest_first.len() >= CHANGES_MAX || now >= *time + RETENTION)
        {
            self.forgotten = *index;
            if let Some(changes) = self.by_key.get_mut(mount)
                && changes.get(key).is_some_and(|change| change.index == *index)
            {
                changes.remove(key);
                // An empty map keeps its capacity, and the id of a deleted namespace is never used again.
                if changes.is_empty() {
                    self.by_key.remove(mount);
                }
            }
            self.oldest_first.pop_front();
        }
    }
}

/// Returns a form of the key that is not a prefix of any other, because no key starts with a slash.
fn exact(key: &str) -> String {
    format!("/{key}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_delete_of_one_object_covers_no_other_key() {
        let (mut changes, mount, now) = (StoreChanges::new(LogIndex(5)), MountId(1), Monotonic::default());
        changes.record_delete(mount, "a", LogIndex(7), now);
        for (key, is_covered) in [("a", true), ("a/", false), ("a/b", false)] {
            assert_eq!(changes.was_deleted(mount, key, LogIndex(6)), is_covered, "{key}");
            assert_eq!(changes.was_vacated(mount, key, now), is_covered, "{key}");
            assert!(!changes.has_changed(mount, key, LogIndex(6)), "{key}");
        }
    }

    #[test]
    fn a_change_covers_the_keys_below_it_and_is_forgotten_safely() {
        let (mut changes, mount, start) = (StoreChanges::new(LogIndex(5)), MountId(1), Monotonic::default());
        changes.record(mount, "a/b", true, LogIndex(7), start);
        for (key, is_covered) in [("a/b", true), ("a/b/", true), ("a/b/c", true), ("a/bc", false), ("a/", false)] {
            assert_eq!(changes.has_changed(mount, key, LogIndex(6)), is_covered, "{key}");
            assert_eq!(changes.was_vacated(mount, key, start), is_covered, "{key}");
            assert!(!changes.has_changed(mount, key, LogIndex(7)), "{key}");
        }
        changes.record(mount, "other", false, LogIndex(9), start + RETENTION);
        assert!(!changes.was_vacated(mount, "a/b", start + RETENTION));
        assert!(changes.has_changed(mount, "unrelated", LogIndex(6)), "an older listing can no longer be checked");
    }

    #[test]
    fn memory_does_not_grow_with_the_namespaces_that_ever_existed() {
        let mut changes = StoreChanges::new(LogIndex(0));
        let mut now = Monotonic::default();
        for number in 1..=100 {
            changes.record(MountId(number), "a", false, LogIndex(number), now);
            changes.record_delete(MountId(number), "b", LogIndex(number), now);
            now = now + RETENTION;
        }
        assert_eq!(changes.by_key.len(), 1);
        assert!(changes.was_deleted(MountId(100), "b", LogIndex(99)));
    }
}
