//! The kinds of metadata inconsistency, with their descriptions and remedies.

use crate::record::Parent;
use crate::store::Family;
use serde::{Deserialize, Serialize};
use std::fmt::{self, Display, Formatter};
use types::{AgeMs, ContainerId, InodeId, IntentId, LogIndex, MountId, Name, OperationId};

/// The location of an edge: a parent directory and a name. Only `/` has no name.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct Place {
    pub parent: InodeId,
    pub name: Option<Name>,
}

impl From<Parent> for Place {
    fn from(parent: Parent) -> Place {
        Place { parent: parent.parent, name: Some(parent.name) }
    }
}

impl Display for Place {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match &self.name {
            Some(name) => write!(f, "{:?} in {}", name.as_str(), self.parent),
            None => f.write_str("/"),
        }
    }
}

/// One inconsistency. Repairable faults are written to the journal, and variants are serialized by position, so new
/// ones must be added at the end.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum Fault {
    /// A record or its key cannot be decoded.
    Unreadable { family: Family, key: Vec<u8>, why: String },
    /// `/` is missing, or its edge holds a different inode.
    RootMissing,
    /// An inode has no location record.
    PlaceMissing { inode: InodeId, place: Place },
    /// An inode's location record points to a place that does not hold the inode.
    PlaceWrong { inode: InodeId, place: Place },
    /// An inode has an edge at `place` in addition to the edge at its recorded location.
    TwoEdges { inode: InodeId, place: Place },
    /// A location record exists for an inode that has no edge.
    PlaceWithoutEdge { inode: InodeId },
    /// The container of the inode at `place` has no owner record, or the record names an inode that does not use it.
    ContainerMissing { container: ContainerId, place: Place },
    /// The container of the inode at `place` belongs to another inode. `only_cached` is true for an unpersisted file,
    /// in which case the content could belong to either inode.
    ContainerShared { container: ContainerId, place: Place, only_cached: bool },
    /// A container's recorded owner does not exist or uses a different container.
    ContainerWithoutInode { container: ContainerId },
    /// A directory's recorded entry count (`says`) differs from the actual count (`counted`). `removed_at` is the
    /// directory's value at the time of the count.
    Miscounted { directory: InodeId, says: u64, counted: u64, removed_at: LogIndex },
    /// Edges exist below a directory that neither exists nor awaits garbage collection.
    Orphans { directory: InodeId },
    /// Edges exist below a file.
    BelowFile { file: InodeId },
    /// A directory is its own ancestor. `directory` is the lowest id in the cycle.
    Loop { directory: InodeId },
    /// An incomplete file is missing from the index of incomplete files, so it would never expire.
    IncompleteMissing { place: Place },
    /// An entry in the index of incomplete files matches no incomplete file.
    IncompleteStale { opened: AgeMs, container: ContainerId },
    /// A file is to be persisted but has no persist record, so it would never be uploaded.
    PersistMissing { place: Place },
    /// A persist record matches no file that is to be persisted.
    PersistStale { container: ContainerId },
    /// A directory is both in the tree and queued for garbage collection.
    DetachedAttached { directory: InodeId },
    /// A directory is queued for garbage collection but has no entries.
    DetachedEmpty { directory: InodeId },
    /// An operation outcome is missing from the age index, so it would never be dropped.
    OutcomeUnindexed { operation: OperationId },
    /// An entry of the age index has no matching outcome.
    IndexStale { age: AgeMs, operation: OperationId },
    /// An outcome waits for an intent that is not open.
    OutcomeUndecided { operation: OperationId },
    /// A load session's removal count differs from its number of tombstones.
    LoadMiscounted { directory: InodeId },
    /// A load session is open for an inode that is missing or is not a directory.
    LoadOfNothing { directory: InodeId },
    /// Tombstones exist for a directory that has no load session.
    RemovalsWithoutLoad { directory: InodeId },
    /// An inode overrides its store key, but no open rename explains the override.
    KeyWithoutMove { place: Place },
    /// A directory is being renamed, but its store key is not the source key of the rename.
    MoveWithoutKey { intent: IntentId },
    /// An entry is in the under store, but its parent is not marked as persisted.
    NotMarked { place: Place },
    /// A mount has no root directory. `is_free` is true if no other entry has its name.
    MountWithoutDirectory { mount: MountId, is_free: bool },
    /// A directory is marked as the root of a mount that does not exist.
    RootOfNoMount { place: Place },
    /// An intent refers to a mount that does not exist.
    IntentOfNoMount { intent: IntentId },
    /// The id in a record differs from the id in its key.
    Misplaced { family: Family, key: Vec<u8> },
    /// Ids that are in use would be allocated again. The fields are the highest ids in use.
    IdsBehind { inode: InodeId, container: ContainerId },
}

impl Fault {
    /// Returns a one-word name for this kind of fault, for searches and scripts.
    pub fn kind(&self) -> &'static str {
        match self {
            Fault::Unreadable { .. } => "unreadable-record",
            Fault::RootMissing => "root-missing",
            Fault::PlaceMissing { .. } => "place-missing",
            Fault::PlaceWrong { .. } => "place-wrong",
            Fault::TwoEdges { .. } => "two-edges",
            Fault::PlaceWithoutEdge { .. } => "place-without-edge",
            Fault::ContainerMissing { .. } => "container-missing",
            Fault::ContainerShared { .. } => "container-shared",
            Fault::ContainerWithoutInode { .. } => "container-without-inode",
            Fault::Miscounted { .. } => "miscounted",
            Fault::Orphans { .. } => "orphans",
            Fault::BelowFile { .. } => "below-file",
            Fault::Loop { .. } => "loop",
            Fault::IncompleteMissing { .. } => "incomplete-missing",
            Fault::IncompleteStale { .. } => "incomplete-stale",
            Fault::PersistMissing { .. } => "persist-missing",
            Fault::PersistStale { .. } => "persist-stale",
            Fault::DetachedAttached { .. } => "detached-attached",
            Fault::DetachedEmpty { .. } => "detached-empty",
            Fault::OutcomeUnindexed { .. } => "outcome-unindexed",
            Fault::IndexStale { .. } => "outcome-index-stale",
            Fault::OutcomeUndecided { .. } => "outcome-undecided",
            Fault::LoadMiscounted { .. } => "load-miscounted",
            Fault::LoadOfNothing { .. } => "load-of-nothing",
            Fault::RemovalsWithoutLoad { .. } => "removals-without-load",
            Fault::KeyWithoutMove { .. } => "key-without-move",
            Fault::MoveWithoutKey { .. } => "move-without-key",
            Fault::NotMarked { .. } => "not-marked",
            Fault::MountWithoutDirectory { .. } => "mount-without-directory",
            Fault::RootOfNoMount { .. } => "root-of-no-mount",
            Fault::IntentOfNoMount { .. } => "intent-of-no-mount",
            Fault::Misplaced { .. } => "misplaced-record",
            Fault::IdsBehind { .. } => "ids-behind",
        }
    }

    /// Returns whether the correct state can be derived from the other records. Other faults are only reported, because
    /// a guess could lose data.
    pub fn is_repairable(&self) -> bool {
        match self {
            Fault::Unreadable { .. }
            | Fault::RootMissing
            | Fault::BelowFile { .. }
            | Fault::KeyWithoutMove { .. }
            | Fault::MoveWithoutKey { .. }
            | Fault::RootOfNoMount { .. }
            | Fault::Misplaced { .. } => false,
            Fault::ContainerShared { only_cached, .. } => !only_cached,
            Fault::MountWithoutDirectory { is_free, .. } => *is_free,
            Fault::PlaceMissing { .. }
            | Fault::PlaceWrong { .. }
            | Fault::TwoEdges { .. }
            | Fault::PlaceWithoutEdge { .. }
            | Fault::ContainerMissing { .. }
            | Fault::ContainerWithoutInode { .. }
            | Fault::Miscounted { .. }
            | Fault::Orphans { .. }
            | Fault::Loop { .. }
            | Fault::IncompleteMissing { .. }
            | Fault::IncompleteStale { .. }
            | Fault::PersistMissing { .. }
            | Fault::PersistStale { .. }
            | Fault::DetachedAttached { .. }
            | Fault::DetachedEmpty { .. }
            | Fault::OutcomeUnindexed { .. }
            | Fault::IndexStale { .. }
            | Fault::OutcomeUndecided { .. }
            | Fault::LoadMiscounted { .. }
            | Fault::LoadOfNothing { .. }
            | Fault::RemovalsWithoutLoad { .. }
            | Fault::NotMarked { .. }
            | Fault::IntentOfNoMount { .. }
            | Fault::IdsBehind { .. } => true,
        }
    }

    /// Returns a description of the repair, or of the manual remedy if the fault cannot be repaired.
    pub fn advice(&self) -> &'static str {
        match self {
            Fault::Unreadable { .. } | Fault::Misplaced { .. } => {
                "its contents cannot be recovered; restore a backup, or replace this master if it is one of several"
            }
            Fault::RootMissing => "restore a backup, or replace this master if it is one of several",
            Fault::PlaceMissing { .. } | Fault::PlaceWrong { .. } => "a repair records its location",
            Fault::TwoEdges { .. } => {
                "a repair removes this name, or gives it a new inode if the two entries have different contents"
            }
            Fault::PlaceWithoutEdge { .. } => "a repair drops the location record",
            Fault::ContainerMissing { .. } => "a repair records the owner",
            Fault::ContainerShared { only_cached: false, .. } => {
                "a repair assigns a new container; the data is read from the under store again"
            }
            Fault::ContainerShared { only_cached: true, .. } => {
                "the file is not persisted, and the cached blocks may belong to either file; inspect both and \
                 remove one"
            }
            Fault::ContainerWithoutInode { .. } => "a repair drops the record and frees its blocks",
            Fault::Miscounted { .. } => "a repair corrects the count",
            Fault::Orphans { .. } => "a repair recreates the directory as /lost+found-inode-N",
            Fault::BelowFile { .. } => "either record may be wrong; compare with an older backup and move the entries",
            Fault::Loop { .. } => "a repair moves it to /lost+found-inode-N",
            Fault::IncompleteMissing { .. } => "a repair adds the index entry",
            Fault::IncompleteStale { .. }
            | Fault::PersistStale { .. }
            | Fault::DetachedAttached { .. }
            | Fault::DetachedEmpty { .. }
            | Fault::IndexStale { .. }
            | Fault::RemovalsWithoutLoad { .. } => "a repair drops the record",
            Fault::PersistMissing { .. } => "a repair schedules the persist again",
            Fault::OutcomeUnindexed { .. } => "a repair adds it to the index",
            Fault::OutcomeUndecided { .. } => "a repair drops the outcome; the client can retry",
            Fault::LoadMiscounted { .. } | Fault::LoadOfNothing { .. } => "a repair ends the session",
            Fault::KeyWithoutMove { .. } => "the location of its data is unknown; compare with the under store",
            Fault::MoveWithoutKey { .. } => "the progress of the rename is unknown; compare with the under store",
            Fault::NotMarked { .. } => "a repair marks the directory and its ancestors as persisted",
            Fault::MountWithoutDirectory { is_free: true, .. } => {
                "a repair recreates the directory; its entries are loaded from the under store again"
            }
            Fault::MountWithoutDirectory { is_free: false, .. } => {
                "another entry has its name; rename that entry first"
            }
            Fault::RootOfNoMount { .. } => "the address of its under store is lost; restore a backup",
            Fault::IntentOfNoMount { .. } => "a repair drops it, because its under store is unknown",
            Fault::IdsBehind { .. } => "a repair raises the counters",
        }
    }
}

impl Display for Fault {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Fault::Unreadable { family, key, why } => {
                write!(f, "the record {} of family {} cannot be read: {why}", key.escape_ascii(), family.name())
            }
            Fault::RootMissing => f.write_str("/ is missing"),
            Fault::PlaceMissing { inode, place } => write!(f, "{inode} is {place} but has no location record"),
            Fault::PlaceWrong { inode, place } => {
                write!(f, "{inode} is {place} but its location record points elsewhere")
            }
            Fault::TwoEdges { inode, place } => write!(f, "{inode} has a second directory entry, {place}"),
            Fault::PlaceWithoutEdge { inode } => write!(f, "{inode} is not at its recorded location"),
            Fault::ContainerMissing { container, place } => {
                write!(f, "{container} of {place} has no owner record")
            }
            Fault::ContainerShared { container, place, .. } => {
                write!(f, "{container} of {place} belongs to another inode")
            }
            Fault::ContainerWithoutInode { container } => {
                write!(f, "{container} is assigned to an inode that does not use it")
            }
            Fault::Miscounted { directory, says, counted, .. } => {
                write!(f, "{directory} counts {says} entries but has {counted}")
            }
            Fault::Orphans { directory } => write!(f, "{directory} has entries but does not exist"),
            Fault::BelowFile { file } => write!(f, "{file} has entries but is a file"),
            Fault::Loop { directory } => write!(f, "{directory} is its own ancestor"),
            Fault::IncompleteMissing { place } => {
                write!(f, "{place} is incomplete but missing from the index of incomplete files")
            }
            Fault::IncompleteStale { opened, container } => {
                write!(f, "{container} is wrongly indexed as incomplete since age {}", opened.0)
            }
            Fault::PersistMissing { place } => {
                write!(f, "{place} is to be persisted, but no persist is scheduled")
            }
            Fault::PersistStale { container } => {
                write!(f, "{container} has a persist scheduled, but no file needs it")
            }
            Fault::DetachedAttached { directory } => {
                write!(
                    f,
                    "{directory} is in the tree but queued for garbage collection, which would delete its contents"
                )
            }
            Fault::DetachedEmpty { directory } => {
                write!(f, "{directory} is queued for garbage collection but is empty")
            }
            Fault::OutcomeUnindexed { operation } => {
                write!(f, "the outcome of {operation} is missing from the outcome index")
            }
            Fault::IndexStale { age, operation } => {
                write!(f, "the outcome index lists {operation} at age {}, but there is no such outcome", age.0)
            }
            Fault::OutcomeUndecided { operation } => {
                write!(f, "the outcome of {operation} waits for an intent that is not open")
            }
            Fault::LoadMiscounted { directory } => {
                write!(f, "the load session of {directory} has a wrong count of removals")
            }
            Fault::LoadOfNothing { directory } => {
                write!(f, "a load session is open for {directory}, which is not a directory")
            }
            Fault::RemovalsWithoutLoad { directory } => {
                write!(f, "removals in {directory} are recorded for a load session that is not open")
            }
            Fault::KeyWithoutMove { place } => {
                write!(f, "{place} overrides its under-store key but is not being renamed")
            }
            Fault::MoveWithoutKey { intent } => {
                write!(f, "{intent} renames a directory that does not have the source key")
            }
            Fault::NotMarked { place } => {
                write!(f, "{place} is persisted, but its directory is not marked as persisted")
            }
            Fault::MountWithoutDirectory { mount, .. } => write!(f, "{mount} has no directory"),
            Fault::RootOfNoMount { place } => write!(f, "{place} is the root of a mount that does not exist"),
            Fault::IntentOfNoMount { intent } => write!(f, "{intent} refers to a mount that does not exist"),
            Fault::Misplaced { family, key } => {
                write!(
                    f,
                    "the record {} of family {} contains an id that differs from its key",
                    key.escape_ascii(),
                    family.name()
                )
            }
            Fault::IdsBehind { inode, container } => {
                write!(f, "{inode} and {container} are in use but would be allocated again")
            }
        }
    }
}
