//! In-memory index of open intents, load sessions, granted persists, mounts, workers, client sessions and operation
//! outcomes.
//!
//! Derived entirely from the records: built by a scan at start-up and updated with each entry's changes.

use crate::key::{Key, OUTCOME_TAG, OUTCOMES_BY_AGE, StateKey, operation_key, parse_u64};
use crate::outcomes::OutcomeIndex;
use crate::record::{Intent, IntentKind, Load, Mount, OperationRecord, Persist, Record, WorkerRecord};
use crate::session::SessionIndex;
use crate::store::{Family, Read, StoreError};
use crate::txn::{after, fetch, for_each, for_each_between};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;
use types::{ContainerId, InodeId, IntentId, MountId, OperationId, UserTable, WorkerId};

/// The families that the index reads in full at start-up.
const FAMILIES: [Family; 5] = [Family::Mounts, Family::Intents, Family::Loads, Family::Persists, Family::Workers];

/// A mount and a store key without its trailing slash, so that a file and a directory with the same name are equal.
type MountKey = (MountId, String);

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Index {
    pub intents: BTreeMap<IntentId, Intent>,
    pub loads: BTreeMap<InodeId, Load>,
    pub mounts: BTreeMap<MountId, Mount>,
    pub workers: BTreeMap<WorkerId, WorkerRecord>,
    pub sessions: SessionIndex,
    pub users: Arc<UserTable>,
    /// All leaderships, oldest first.
    pub leaderships: Vec<types::history::Leadership>,
    /// The keys that open intents reserve. Invariant: no key is at or below another.
    reserved: BTreeMap<MountKey, IntentId>,
    /// The keys whose upload has been granted and may complete at any time.
    granted: BTreeMap<MountKey, ContainerId>,
    pub grants: BTreeMap<ContainerId, MountKey>,
    outcomes: OutcomeIndex,
    pub cleanup: CleanupCursors,
}

/// The positions at which garbage collection and outcome expiry resume. All records before a cursor are deleted.
/// Without the cursors, each scan would step over the database's deletion markers and take longer than the previous
/// scan.
///
/// The cursors are not part of the replicated state: a step without them finds the same records, only more slowly. All
/// values therefore compare equal.
#[derive(Clone, Debug, Default)]
pub(crate) struct CleanupCursors {
    /// The last deleted edge of each detached directory.
    collected: BTreeMap<InodeId, Bytes>,
    /// The key up to which all outcomes, in age order, are deleted.
    expired_outcomes: Option<Bytes>,
}

impl PartialEq for CleanupCursors {
    fn eq(&self, _: &CleanupCursors) -> bool {
        true
    }
}

impl Eq for CleanupCursors {}

/// The position that a clean-up step reached.
pub(crate) enum CleanupProgress {
    /// The last deleted edge of a detached directory, or `None` if the directory is now empty.
    Collected(InodeId, Option<Bytes>),
    /// The key up to which all outcomes are deleted.
    OutcomesExpired(Bytes),
}

impl CleanupCursors {
    pub fn advance(&mut self, result: CleanupProgress) {
        match result {
            CleanupProgress::Collected(directory, Some(last)) => drop(self.collected.insert(directory, last)),
            CleanupProgress::Collected(directory, None) => drop(self.collected.remove(&directory)),
            CleanupProgress::OutcomesExpired(last) => self.expired_outcomes = Some(last),
        }
    }

    /// Returns the key from which to scan the remaining edges of a detached directory, or `start` if it has no cursor.
    pub fn edges_from(&self, directory: InodeId, start: Bytes) -> Bytes {
        self.collected.get(&directory).map_or(start, |last| after(last))
    }

    /// Returns the key from which to scan the outcomes in age order.
    pub fn outcomes_from(&self) -> Bytes {
        self.expired_outcomes.as_ref().map_or_else(|| Bytes::copy_from_slice(&OUTCOMES_BY_AGE.0), |last| after(last))
    }

    /// Returns whether outcomes recorded below [`crate::entry::LEVEL_ORDERED_OUTCOMES`] may remain.
    fn may_have_legacy_outcomes(&self) -> bool {
        self.expired_outcomes.as_ref().is_none_or(|last| last[..] < [OUTCOME_TAG][..])
    }

    /// Resets the cursor of the edge's parent. No edge should be written below a detached directory, but the next scan
    /// must find any that is.
    fn on_edge_written(&mut self, key: &[u8]) {
        if let Some(parent) = key.first_chunk().filter(|_| !self.collected.is_empty()) {
            self.collected.remove(&InodeId(u64::from_be_bytes(*parent)));
        }
    }

    /// Resets the cursor if `key` is at or before it, so that the next scan finds the record. Only a repair writes an
    /// outcome that is older than the deleted ones.
    fn on_outcome_written(&mut self, key: &[u8]) {
        if self.expired_outcomes.as_ref().is_some_and(|last| OUTCOMES_BY_AGE.0[..] <= *key && *key <= last[..]) {
            self.expired_outcomes = None;
        }
    }
}

impl Index {
    /// Builds the index. Cost: a scan of the small families, the pending persists and the recorded outcomes.
    pub fn open(read: &dyn Read) -> Result<Index, StoreError> {
        let users = Arc::new(crate::user_table(read)?);
        let leaderships = crate::leaderships(read)?;
        let mut index = Index { users, leaderships, sessions: SessionIndex::load(read)?, ..Index::default() };
        for family in FAMILIES {
            for_each(read, family, |key, value| index.apply_change(family, key, Some(value)))?;
        }
        if read.scan(Family::Operations, &[], &[OUTCOME_TAG], 1)?.is_empty() {
            index.cleanup.expired_outcomes = Some(Bytes::from_static(&[OUTCOME_TAG]));
        }
        let ordered = (&[OUTCOME_TAG][..], &OUTCOMES_BY_AGE.1[..]);
        for_each_between(read, Family::Operations, ordered, |key, _| {
            index.outcomes.apply_change(key, true);
            Ok::<_, StoreError>(())
        })?;
        Ok(index)
    }

    /// Returns the key under which an operation's outcome is stored, if it may have one. Cost: only an in-memory lookup
    /// for an operation that never ran.
    pub fn outcome_key(&self, read: &dyn Read, operation: OperationId) -> Result<Option<Key>, StoreError> {
        let legacy_key = || self.cleanup.may_have_legacy_outcomes().then(|| operation_key(operation).into());
        Ok(self.outcomes.key(read, operation)?.or_else(legacy_key))
    }

    /// Returns the key and the record of an operation's outcome.
    pub fn outcome(
        &self,
        read: &dyn Read,
        operation: OperationId,
    ) -> Result<Option<(Key, OperationRecord)>, StoreError> {
        let Some(key) = self.outcome_key(read, operation)? else { return Ok(None) };
        Ok(fetch(read, Family::Operations, &key)?.map(|record| (key, record)))
    }

    /// Updates the index for one written or deleted record.
    pub fn apply_change(&mut self, family: Family, key: &[u8], value: Option<&Bytes>) -> Result<(), StoreError> {
        match family {
            Family::Mounts => replace(&mut self.mounts, MountId(parse_u64("mounts", key)?), value),
            Family::Workers => replace(&mut self.workers, WorkerId(parse_u64("workers", key)?), value),
            Family::Intents => self.update_intent(IntentId(parse_u64("intents", key)?), value),
            Family::Persists => self.update_persist(ContainerId(parse_u64("persists", key)?), value),
            // A longer key is the tombstone of a name that was removed during the load.
            Family::Loads if key.len() > size_of::<u64>() => Ok(()),
            Family::Loads => replace(&mut self.loads, InodeId(parse_u64("loads", key)?), value),
            Family::Edges => {
                if value.is_some() {
                    self.cleanup.on_edge_written(key);
                }
                Ok(())
            }
            Family::Operations => {
                self.outcomes.apply_change(key, value.is_some());
                if value.is_some() {
                    self.cleanup.on_outcome_written(key);
                }
                Ok(())
            }
            Family::State if key == StateKey::Users.bytes() => {
                self.users = Arc::new(value.map(|bytes| UserTable::decode(bytes)).transpose()?.unwrap_or_default());
                Ok(())
            }
            Family::State if StateKey::Leadership.covers(key) => {
                if let Some(begun) = crate::leaderships::parse_key(key).filter(|_| value.is_some()) {
                    self.leaderships.push(begun);
                }
                Ok(())
            }
            Family::State => self.sessions.apply_change(key, value),
            Family::Inodes | Family::Containers | Family::Detached | Family::Incomplete => Ok(()),
        }
    }

    fn update_intent(&mut self, id: IntentId, value: Option<&Bytes>) -> Result<(), StoreError> {
        if let Some(old) = self.intents.get(&id) {
            for mount_key in reserved_keys(old) {
                self.reserved.remove(&mount_key);
            }
        }
        replace(&mut self.intents, id, value)?;
        if let Some(new) = self.intents.get(&id) {
            self.reserved.extend(reserved_keys(new).into_iter().map(|mount_key| (mount_key, id)));
        }
        Ok(())
    }

    fn update_persist(&mut self, container: ContainerId, value: Option<&Bytes>) -> Result<(), StoreError> {
        if let Some(mount_key) = self.grants.remove(&container) {
            self.granted.remove(&mount_key);
        }
        let granted = value.map(|bytes| Persist::decode(bytes)).transpose()?.filter(|persist| persist.granted);
        if let Some(persist) = granted {
            let mount_key = (persist.mount, trim_slash(&persist.key).to_owned());
            self.grants.insert(container, mount_key.clone());
            self.granted.insert(mount_key, container);
        }
        Ok(())
    }

    /// Returns the intent that reserves `key` or one of its ancestors or, if `key` is a directory's, one of its
    /// descendants. Cost: one lookup per level of the key.
    pub fn covering(&self, mount: MountId, key: &str) -> Option<IntentId> {
        covering(&self.reserved, mount, key)
    }

    /// Returns the intent that reserves `key` or one of its ancestors. Ignores descendants.
    pub fn covering_above(&self, mount: MountId, key: &str) -> Option<IntentId> {
        match key {
            "" => self.reserved.get(&(mount, String::new())).copied(),
            key => covering(&self.reserved, mount, trim_slash(key)),
        }
    }

    /// Like [`Index::covering`], but for granted uploads, which may complete at any time.
    pub fn granted(&self, mount: MountId, key: &str) -> Option<ContainerId> {
        covering(&self.granted, mount, key)
    }
}

/// Returns the key without its trailing slash.
pub(crate) fn trim_slash(key: &str) -> &str {
    key.strip_suffix('/').unwrap_or(key)
}

fn covering<T: Copy>(keys: &BTreeMap<MountKey, T>, mount: MountId, key: &str) -> Option<T> {
    if keys.is_empty() {
        return None;
    }
    let name = trim_slash(key);
    // An intent on the root of the mount has the empty key.
    let ends = name.match_indices('/').map(|(position, _)| position).chain([name.len(), 0]);
    if let Some(value) = ends.filter_map(|end| keys.get(&(mount, name[..end].to_owned()))).next() {
        return Some(*value);
    }
    let is_directory = key.is_empty() || key.ends_with('/');
    let start = Bound::Included((mount, key.to_owned()));
    let next = keys.range((start, Bound::Unbounded)).next().filter(|_| is_directory);
    next.filter(|((candidate_mount, candidate), _)| *candidate_mount == mount && candidate.starts_with(key))
        .map(|(_, value)| *value)
}

pub(crate) fn reserved_keys(intent: &Intent) -> Vec<MountKey> {
    let keys: &[&String] = match &intent.kind {
        IntentKind::DeleteFile { key, .. }
        | IntentKind::DeleteTree { key, .. }
        | IntentKind::DeleteAgain { key, .. }
        | IntentKind::SetAttributes { key, .. }
        | IntentKind::ChangeAccess { key, .. }
        | IntentKind::Publish { key, .. }
        | IntentKind::MakeDirectory { key, .. } => &[key],
        IntentKind::Tree(tree) => &[&tree.source.key, &tree.target().unwrap_or(&tree.source).key],
        IntentKind::RenameFile { from, to, .. } | IntentKind::MoveTree { from, to, .. } => &[from, to],
    };
    let mut mount_keys: Vec<MountKey> = keys.iter().map(|key| (intent.mount, trim_slash(key).to_owned())).collect();
    mount_keys.dedup();
    mount_keys
}

fn replace<K: Ord, R: Record>(records: &mut BTreeMap<K, R>, key: K, value: Option<&Bytes>) -> Result<(), StoreError> {
    match value {
        Some(bytes) => records.insert(key, R::decode(bytes)?),
        None => records.remove(&key),
    };
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_covered_by_ancestors_and_directories_also_by_descendants() {
        let mount = MountId(3);
        let keys = BTreeMap::from([((mount, "a/b".to_owned()), 1), ((mount, "c".to_owned()), 2)]);
        for (key, expected) in [
            ("a/b", Some(1)),
            ("a/b/", Some(1)),
            ("a/b/x/y", Some(1)),
            ("a/", Some(1)),
            ("", Some(1)),
            ("a", None),
            ("a/bc", None),
            ("a/b!", None),
            ("c/", Some(2)),
            ("b/", None),
            ("d/", None),
        ] {
            assert_eq!(covering(&keys, mount, key), expected, "{key}");
            assert_eq!(covering(&keys, MountId(4), key), None, "{key}");
        }
        assert_eq!(covering(&keys, MountId(2), ""), None, "the keys of the next mount do not match");
    }
}
