//! Sync points, and the comparison of the namespace with observations of an under store.

use crate::entry::{LEVEL_FRESHNESS, LEVEL_STORE_TIMES, UfsEntry};
use crate::index::reserved_keys;
use crate::key::StateKey;
use crate::lock::is_locked;
use crate::op::sync::{has_new_attributes, is_fully_persisted, is_same_version};
use crate::permission::Caller;
use crate::placeholder::is_abandoned_placeholder;
use crate::read::{by_inode, intents, mount, pins};
use crate::record::{Counters, Inode, Intent, Node, Record};
use crate::rights::inherit::is_inherited;
use crate::store::{Family, Read, StoreError};
use crate::store_time::TimeChange;
use crate::system::SystemDirectory;
use crate::ttl::own_ttl;
use crate::txn::fetch;
use crate::walk::{Resolved, resolve};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use types::{GfsPath, InodeId, LogIndex, MountId, Right, UnixMs};

/// Proposed only from [`crate::LEVEL_JOBS`] on.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum ActiveSyncOp {
    /// Adds a sync point, or changes its options.
    Start {
        path: GfsPath,
        prefetch: bool,
    },
    Stop {
        path: GfsPath,
    },
    /// Applies observations in order, and skips those that are older than a namespace change. Ids: one per observation.
    Apply {
        mount: MountId,
        observations: Vec<Observation>,
    },
}

/// A directory that the leader keeps equal to its under store. It stays at its path if the directory is removed.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SyncPoint {
    pub path: GfsPath,
    pub mount: MountId,
    /// Load new and overwritten files into the cache, as `owner`.
    pub prefetch: bool,
    pub owner: Caller,
    pub created: UnixMs,
}

/// All sync points, sorted by path.
#[derive(Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct SyncPoints(pub Vec<SyncPoint>);

impl Record for SyncPoints {
    const VERSION: u8 = 1;
    const WHAT: &'static str = "sync points";
}

/// The state of one path in the under store.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Observation {
    pub path: GfsPath,
    pub found: Option<UfsEntry>,
    /// The applied index before the request was sent to the store.
    pub seen: LogIndex,
}

/// How the under store differs from the namespace at one path.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Difference {
    /// The namespace lacks the information, but a lookup or listing would load it.
    NotLoaded,
    /// The entry is missing from a directory that is considered complete.
    Added,
    /// The store has another version or a later write, or a file in place of a directory or the reverse.
    Changed,
    Deleted,
}

impl SyncPoint {
    pub fn covers(&self, mount: MountId, path: &GfsPath) -> bool {
        self.mount == mount && path.is_within(&self.path)
    }
}

/// Returns the sync points of the mounted stores, sorted by path.
pub fn sync_points(read: &dyn Read) -> Result<Vec<SyncPoint>, StoreError> {
    let mut mounted = Vec::new();
    for point in fetch::<SyncPoints>(read, Family::State, StateKey::SyncPoints)?.unwrap_or_default().0 {
        if mount(read, point.mount)?.is_some() {
            mounted.push(point);
        }
    }
    Ok(mounted)
}

/// Returns whether an inode is exempt from metadata expiry, because it would lose its TTL or the next poll would load
/// it again.
pub fn is_synced_or_has_ttl(read: &dyn Read, inode: InodeId) -> Result<bool, StoreError> {
    let points = sync_points(read)?;
    let status = if points.is_empty() { None } else { by_inode(read, inode)? };
    let is_synced =
        status.is_some_and(|status| points.iter().any(|point| point.covers(status.spot.mount, &status.spot.path)));
    Ok(is_synced || own_ttl(read, inode)?.is_some())
}

/// The keys of one mount that GooseFS is changing in the store right now.
pub struct ReservedKeys(BTreeSet<String>);

impl ReservedKeys {
    /// Collects the keys that the open intents of `mount` reserve. Cost: a scan of the open intents.
    pub fn of(read: &dyn Read, mount: MountId) -> Result<ReservedKeys, StoreError> {
        Ok(ReservedKeys::among(&intents(read)?, mount))
    }

    /// Collects the keys that those of `intents` reserve which belong to `mount`.
    pub fn among(intents: &[Intent], mount: MountId) -> ReservedKeys {
        let keys = intents.iter().filter(|intent| intent.mount == mount).flat_map(reserved_keys);
        ReservedKeys(keys.map(|(_, key)| key).collect())
    }

    /// Returns whether `key` or a directory above it is reserved.
    pub fn covers(&self, key: &str) -> bool {
        key.match_indices('/')
            .map(|(position, _)| position)
            .chain([0, key.len()])
            .any(|end| self.0.contains(&key[..end]))
    }

    /// Returns whether a change in progress may account for a difference at `key`. A write records its parents as
    /// persisted before its object makes them appear in the store.
    fn explains(&self, key: &str, difference: Difference) -> bool {
        self.covers(key) || (difference == Difference::Deleted && self.has_key_below(key))
    }

    fn has_key_below(&self, directory: &str) -> bool {
        let prefix = format!("{directory}/");
        self.0.range(prefix.clone()..).next().is_some_and(|key| key.starts_with(&prefix))
    }
}

/// Returns the observations that require a change. Skips keys that GooseFS is itself changing in the store.
pub fn differences(
    read: &dyn Read,
    id: MountId,
    observations: &[Observation],
) -> Result<Vec<(Observation, Difference)>, StoreError> {
    differences_outside(read, id, observations, &ReservedKeys::of(read, id)?)
}

/// Like [`differences`], for a caller that has the reserved keys already.
pub fn differences_outside(
    read: &dyn Read,
    id: MountId,
    observations: &[Observation],
    reserved: &ReservedKeys,
) -> Result<Vec<(Observation, Difference)>, StoreError> {
    let Some(mount) = mount(read, id)? else { return Ok(Vec::new()) };
    let level = fetch::<Counters>(read, Family::State, StateKey::Counters)?.map_or(0, |counters| counters.rules);
    let mut differences = Vec::new();
    for observation in observations {
        if let Some(difference) = difference(read, id, level, observation)?
            && !observation.path.below(&mount.path).is_some_and(|key| reserved.explains(key, difference))
        {
            differences.push((observation.clone(), difference));
        }
    }
    Ok(differences)
}

/// Returns whether an inode may have to change to match the store's entry of the same name.
pub fn may_differ(inode: &Inode, found: &UfsEntry) -> bool {
    let has_same_content = match &inode.node {
        Node::File(file) => !found.directory && is_same_version(inode, file, found),
        Node::Directory(_) => found.directory,
    };
    !has_same_content || has_new_attributes(inode, found) || inode.time_change(found).is_some()
}

/// Compares one path. An unpersisted file differs only if it is an abandoned placeholder. A locked inode is never
/// deleted, and a directory is deleted only after all its entries.
pub(crate) fn difference(
    read: &dyn Read,
    mount: MountId,
    feature_level: u32,
    observation: &Observation,
) -> Result<Option<Difference>, StoreError> {
    let Observation { path, found, .. } = observation;
    let Ok(resolved) = resolve(read, &Caller::system(), path)? else { return Ok(None) };
    if resolved.mount.id != mount || resolved.is_hidden() {
        return Ok(None);
    }
    let inode = &resolved.last().inode;
    if !resolved.missing.is_empty() {
        let is_reserved = SystemDirectory::contains(path);
        let is_listed = inode.directory().is_some_and(|directory| directory.loaded);
        let difference = if is_listed { Difference::Added } else { Difference::NotLoaded };
        return Ok((found.is_some() && !is_reserved).then_some(difference));
    }
    let has_other_attributes = |found| feature_level >= LEVEL_FRESHNESS && has_new_attributes(inode, found);
    let time_change =
        found.as_ref().filter(|_| feature_level >= LEVEL_STORE_TIMES).and_then(|it| inode.time_change(it));
    let differs = match (&inode.node, found) {
        (Node::File(_), Some(_)) if is_abandoned_placeholder(read, inode)? => true,
        (Node::File(file), _) if !is_fully_persisted(file) => false,
        (Node::File(file), Some(found)) => {
            let has_changed = found.directory || !is_same_version(inode, file, found) || has_other_attributes(found);
            if !has_changed && time_change == Some(TimeChange::Corrected) {
                return Ok(Some(Difference::NotLoaded));
            }
            has_changed || time_change.is_some()
        }
        (Node::File(_), None) => true,
        (Node::Directory(directory), _) if directory.mount.is_some() => false,
        (Node::Directory(_), Some(found)) if found.directory && has_other_attributes(found) => true,
        (Node::Directory(directory), Some(found)) if found.directory => {
            return Ok((!directory.persisted || time_change.is_some()).then_some(Difference::NotLoaded));
        }
        (Node::Directory(directory), _) => {
            directory.persisted && directory.children == 0 && (found.is_some() || !outlives_store(read, &resolved)?)
        }
    };
    let would_drop = found.as_ref().is_none_or(|found| found.directory != inode.is_directory());
    if differs && would_drop && is_locked(read, inode.id)? {
        return Ok(None);
    }
    Ok(differs.then_some(if found.is_some() { Difference::Changed } else { Difference::Deleted }))
}

/// Returns whether an empty directory is kept although the store lacks it. That is the case if the store may never
/// have had it, if a client has emptied it and expects to use it again, or if it has a TTL, a pin or restrictive rights
/// that it has not inherited.
fn outlives_store(read: &dyn Read, directory: &Resolved) -> Result<bool, StoreError> {
    let inode = &directory.last().inode;
    let is_private = !directory.mount.has_modes()
        && !inode.access().is_public(Right::READ.and(Right::EXECUTE))
        && !is_inherited(read, directory)?;
    let is_emptied = !directory.mount.has_modes() && inode.extension().emptied;
    let is_expected = is_emptied || inode.extension().presumed;
    Ok(is_private || is_expected || own_ttl(read, inode.id)?.is_some() || pins(read)?.inodes.contains(&inode.id))
}
