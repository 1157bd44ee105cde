//! Record lookups that tolerate missing and corrupt records.

use super::fault::Place;
use crate::key::{ABOVE_ROOT, ROOT, container_key, edge_range, inode_key, intent_key, mount_key, place_key};
use crate::record::{
    Directory, Inode, Intent, IntentKind, MAX_TOMBSTONES, Mount, Node, OperationRecord, Parent, Record,
};
use crate::store::{Family, Read, StoreError};
use crate::txn::for_each;
use crate::walk::MAX_LEVELS;
use std::collections::BTreeMap;
use types::{AgeMs, ContainerId, InodeId, LogIndex, MountId, OperationId, PersistenceState};

/// The result of looking up a record.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum RecordLookup<R> {
    Present(R),
    Absent,
    /// The record exists but cannot be decoded, so no conclusion can be drawn from it.
    Unreadable,
}

impl<R: Record> RecordLookup<R> {
    pub fn fetch(read: &dyn Read, family: Family, key: impl AsRef<[u8]>) -> Result<RecordLookup<R>, StoreError> {
        Ok(match read.get(family, key.as_ref())?.map(|bytes| R::decode(&bytes)) {
            Some(Ok(record)) => RecordLookup::Present(record),
            Some(Err(_)) => RecordLookup::Unreadable,
            None => RecordLookup::Absent,
        })
    }
}

/// Returns the place in an inode's location record. `/` has a fixed place and needs no record.
pub fn recorded_place(read: &dyn Read, inode: InodeId) -> Result<RecordLookup<Place>, StoreError> {
    if inode == ROOT {
        return Ok(RecordLookup::Present(Place { parent: ABOVE_ROOT, name: None }));
    }
    Ok(match RecordLookup::<Parent>::fetch(read, Family::Inodes, inode_key(inode))? {
        RecordLookup::Present(parent) => RecordLookup::Present(parent.into()),
        RecordLookup::Absent => RecordLookup::Absent,
        RecordLookup::Unreadable => RecordLookup::Unreadable,
    })
}

/// Returns the inode whose edge is at `place`.
pub fn edge_at(read: &dyn Read, place: &Place) -> Result<RecordLookup<Inode>, StoreError> {
    RecordLookup::fetch(read, Family::Edges, place_key(place.parent, place.name.as_ref()))
}

/// Returns an inode and its place. Returns `Absent` if it has no location record, or if the recorded place does not
/// hold it.
pub fn find_inode(read: &dyn Read, inode: InodeId) -> Result<RecordLookup<(Place, Inode)>, StoreError> {
    let place = match recorded_place(read, inode)? {
        RecordLookup::Present(place) => place,
        RecordLookup::Absent => return Ok(RecordLookup::Absent),
        RecordLookup::Unreadable => return Ok(RecordLookup::Unreadable),
    };
    Ok(match edge_at(read, &place)? {
        RecordLookup::Present(occupant) if occupant.id == inode => RecordLookup::Present((place, occupant)),
        RecordLookup::Present(_) | RecordLookup::Absent => RecordLookup::Absent,
        RecordLookup::Unreadable => RecordLookup::Unreadable,
    })
}

/// Returns the inode id in a container's owner record.
pub fn owner_of(read: &dyn Read, container: ContainerId) -> Result<RecordLookup<InodeId>, StoreError> {
    let value = read.get(Family::Containers, &container_key(container))?;
    Ok(match value.map(|bytes| <[u8; 8]>::try_from(&bytes[..])) {
        Some(Ok(owner)) => RecordLookup::Present(InodeId(u64::from_be_bytes(owner))),
        Some(Err(_)) => RecordLookup::Unreadable,
        None => RecordLookup::Absent,
    })
}

/// The counters of a directory that show whether its entries have changed since an earlier count.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Counts {
    pub children: u64,
    pub removed_at: LogIndex,
}

impl From<&Directory> for Counts {
    fn from(directory: &Directory) -> Counts {
        Counts { children: directory.children, removed_at: directory.removed_at }
    }
}

/// Returns a directory's counters, or `None` if the inode is missing, unreadable or not a directory.
pub fn counts_of(read: &dyn Read, directory: InodeId) -> Result<Option<Counts>, StoreError> {
    Ok(match find_inode(read, directory)? {
        RecordLookup::Present((_, inode)) => inode.directory().map(Counts::from),
        RecordLookup::Absent | RecordLookup::Unreadable => None,
    })
}

pub fn has_entries(read: &dyn Read, directory: InodeId) -> Result<bool, StoreError> {
    let (start, end) = edge_range(directory, None);
    Ok(!read.scan(Family::Edges, &start, &end, 1)?.is_empty())
}

/// Counts the entries of a directory, up to `limit`. Cost: one scan of the entries.
pub fn count_entries(read: &dyn Read, directory: InodeId, limit: usize) -> Result<u64, StoreError> {
    let (start, end) = edge_range(directory, None);
    let count = read.scan(Family::Edges, &start, &end, limit)?.len();
    Ok(u64::try_from(count).expect("usize is at most 64 bits"))
}

/// Counts the tombstones of a directory's load session, up to one more than the allowed maximum.
pub fn count_tombstones(read: &dyn Read, directory: InodeId) -> Result<u32, StoreError> {
    let (start, end) = edge_range(directory, None);
    let limit = usize::try_from(MAX_TOMBSTONES).expect("the constant fits in usize") + 1;
    let count = read.scan(Family::Loads, &start, &end, limit)?.len();
    Ok(u32::try_from(count).expect("the count is at most the limit"))
}

/// Returns whether the chain of location records leads from an inode to `/`. Cost: one lookup per level.
pub fn reaches_root(read: &dyn Read, inode: InodeId) -> Result<bool, StoreError> {
    let mut current = inode;
    for _ in 0..MAX_LEVELS {
        if current == ROOT {
            return Ok(true);
        }
        match recorded_place(read, current)? {
            RecordLookup::Present(place) => current = place.parent,
            RecordLookup::Absent | RecordLookup::Unreadable => return Ok(false),
        }
    }
    Ok(false)
}

/// Like [`reaches_root`], but also checks that each inode on the chain has an edge at its recorded place. Cost: two
/// lookups per level.
pub fn is_attached_to_root(read: &dyn Read, inode: InodeId) -> Result<bool, StoreError> {
    let mut current = inode;
    for _ in 0..MAX_LEVELS {
        match find_inode(read, current)? {
            RecordLookup::Present(_) if current == ROOT => return Ok(true),
            RecordLookup::Present((place, _)) => current = place.parent,
            RecordLookup::Absent | RecordLookup::Unreadable => return Ok(false),
        }
    }
    Ok(false)
}

/// Returns whether a directory is its own ancestor and has the lowest id in the cycle. Cost: one lookup per level.
pub fn is_lowest_of_loop(read: &dyn Read, directory: InodeId) -> Result<bool, StoreError> {
    let mut current = directory;
    for _ in 0..MAX_LEVELS {
        if current == ROOT {
            return Ok(false);
        }
        match recorded_place(read, current)? {
            RecordLookup::Present(place) => current = place.parent,
            RecordLookup::Absent | RecordLookup::Unreadable => return Ok(false),
        }
        if current <= directory {
            return Ok(current == directory);
        }
    }
    Ok(false)
}

/// Returns the directories that open intents are renaming, with their source keys. Cost: a scan of a small family.
pub fn moving_directories(read: &dyn Read) -> Result<BTreeMap<InodeId, String>, StoreError> {
    let mut moving = BTreeMap::new();
    for_each(read, Family::Intents, |_, value| {
        // The stage for the intents family reports unreadable intents.
        if let Ok(Intent { kind: IntentKind::MoveTree { inode, from, .. }, .. }) = Intent::decode(value) {
            moving.insert(inode, from);
        }
        Ok(())
    })?;
    Ok(moving)
}

/// Returns the place of a mount's root directory.
pub fn place_of_mount(mount: &Mount) -> Place {
    let name = mount.path.names().next().and_then(|name| types::Name::new(name).ok());
    match name {
        Some(name) => Place { parent: ROOT, name: Some(name) },
        None => Place { parent: ABOVE_ROOT, name: None },
    }
}

/// Returns whether `place` is the place of the mount's root. Also returns `true` if the mount record is unreadable.
pub fn is_mounted_at(read: &dyn Read, mount: MountId, place: &Place) -> Result<bool, StoreError> {
    Ok(match RecordLookup::<Mount>::fetch(read, Family::Mounts, mount_key(mount))? {
        RecordLookup::Present(mount) => place_of_mount(&mount) == *place,
        RecordLookup::Absent => false,
        RecordLookup::Unreadable => true,
    })
}

/// Returns whether an outcome is final, or an open intent will decide it.
pub fn is_decidable(read: &dyn Read, operation: OperationId, record: &OperationRecord) -> Result<bool, StoreError> {
    let Some(pending) = record.pending else { return Ok(true) };
    Ok(match RecordLookup::<Intent>::fetch(read, Family::Intents, intent_key(pending))? {
        RecordLookup::Present(intent) => intent.operation == Some(operation),
        RecordLookup::Absent => false,
        RecordLookup::Unreadable => true,
    })
}

/// Returns whether the inode is a file whose content may exist only in the cache.
pub fn is_only_cached(inode: &Inode) -> bool {
    inode.file().is_some_and(|file| !(file.complete && file.persistence == PersistenceState::Persisted))
}

pub fn awaits_persist(inode: &Inode) -> bool {
    inode.file().is_some_and(|file| file.persistence == PersistenceState::ToBePersisted)
}

pub fn is_open_since(inode: &Inode, opened: AgeMs) -> bool {
    matches!(&inode.node, Node::File(file) if !file.complete && file.opened == opened)
}
