//! The metastore interface that the namespace requires.

mod sorted;

use crate::key::Key;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use sorted::SortedMap;
use types::{ErrorKind, LogIndex};

/// A group of records with one key layout. The number is part of the on-disk format.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[repr(u8)]
pub enum Family {
    /// The keys that [`crate::StateKey`] lists.
    State = 0,
    /// `parent inode id (8, big endian) ‖ name` → [`crate::Inode`].
    Edges = 1,
    /// `inode id (8)` → [`crate::Parent`], the location of the inode's edge.
    Inodes = 2,
    /// `container (8)` → inode id (8).
    Containers = 3,
    /// `2 ‖ log index (8) ‖ operation id (16)` → [`crate::OperationRecord`]. Below feature level 5, the record's key is
    /// `0 ‖ operation id (16)`, and an age index has the keys `1 ‖ age (8) ‖ operation id (16)` with empty values.
    Operations = 4,
    /// `mount id (8)` → [`crate::Mount`].
    Mounts = 5,
    /// `intent id (8)` → [`crate::Intent`].
    Intents = 6,
    /// `inode id (8)` of a detached directory → [`crate::Detached`].
    Detached = 7,
    /// `directory inode id (8)` → [`crate::Load`]. `directory inode id (8) ‖ name` with an empty value is the tombstone
    /// of a name that was removed during the load.
    Loads = 8,
    /// `container (8)` → [`crate::Persist`].
    Persists = 9,
    /// `worker id (8)` → [`crate::WorkerRecord`].
    Workers = 10,
    /// `age opened (8) ‖ container (8)` of an incomplete file → empty value.
    Incomplete = 11,
}

impl Family {
    pub const ALL: [Family; 12] = [
        Family::State,
        Family::Edges,
        Family::Inodes,
        Family::Containers,
        Family::Operations,
        Family::Mounts,
        Family::Intents,
        Family::Detached,
        Family::Loads,
        Family::Persists,
        Family::Workers,
        Family::Incomplete,
    ];
    /// Returns the name of the column family on disk.
    pub fn name(self) -> &'static str {
        match self {
            Family::State => "state",
            Family::Edges => "edges",
            Family::Inodes => "inodes",
            Family::Containers => "containers",
            Family::Operations => "operations",
            Family::Mounts => "mounts",
            Family::Intents => "intents",
            Family::Detached => "detached",
            Family::Loads => "loads",
            Family::Persists => "persists",
            Family::Workers => "workers",
            Family::Incomplete => "incomplete",
        }
    }
}

/// A metastore failure. The state machine cannot handle it deterministically, so the member stops.
#[derive(thiserror::Error, Debug, Clone)]
#[error("{what}")]
pub struct StoreError {
    /// The complete message: the action, the family, the key and the database's own error.
    pub what: String,
    /// [`ErrorKind::Corrupt`] for a record that cannot be decoded. Otherwise the kind of the database's error.
    pub kind: ErrorKind,
}

/// A consistent view of the records.
pub trait Read {
    /// Returns the record under `key`. Cost: one point lookup.
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, StoreError>;

    /// Returns up to `limit` records with `start <= key < end`, in key order. Cost: one seek and `limit` steps.
    fn scan(&self, family: Family, start: &[u8], end: &[u8], limit: usize) -> Result<Vec<(Bytes, Bytes)>, StoreError>;
}

/// A write (`Some`) or deletion (`None`) of one record.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Change {
    pub family: Family,
    pub key: Key,
    pub value: Option<Bytes>,
}

/// All changes of a batch of entries, at most one per key, with the index of the last entry.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Changes {
    pub applied: LogIndex,
    pub changes: Vec<Change>,
}

/// A database with these crash guarantees:
/// - Each commit is atomic.
/// - A crash may lose commits made after the last flush, and the lost commits are always a suffix.
/// - A checkpoint is a complete point-in-time copy.
pub trait Store: Read + Send + Sync {
    /// Atomically writes all changes and the applied index.
    fn commit(&self, changes: &Changes) -> Result<(), StoreError>;

    /// Like [`Read::get`], but returns `None` instead of waiting for a disk.
    fn get_resident(&self, family: Family, key: &[u8]) -> Option<Result<Option<Bytes>, StoreError>> {
        Some(self.get(family, key))
    }

    /// Like [`Read::scan`], but returns `None` instead of waiting for a disk.
    fn scan_resident(
        &self,
        family: Family,
        start: &[u8],
        end: &[u8],
        limit: usize,
    ) -> Option<Result<Vec<(Bytes, Bytes)>, StoreError>> {
        Some(self.scan(family, start, end, limit))
    }

    /// Returns the applied index of the last commit, or zero for an empty store.
    fn applied(&self) -> LogIndex;

    /// Makes all earlier commits durable, and returns the applied index that they cover. May run concurrently with
    /// commits and reads.
    fn flush(&self) -> Result<LogIndex, StoreError>;

    /// Returns the applied index covered by the last completed flush.
    fn flushed(&self) -> LogIndex;

    /// Writes a complete copy to `dir`, which must not exist. The copy reflects the last flush or a later commit.
    /// Returns the applied index of the copy.
    fn checkpoint(&self, dir: &std::path::Path) -> Result<LogIndex, StoreError>;

    /// Returns resource usage and health statistics for operators. Cost: a few microseconds per family, and no IO.
    fn usage(&self) -> Usage;

    /// Returns whether background disk work is so far behind that commits will soon stall. The caller should then
    /// accept no new changes, but can still commit those in progress. Cost: a few microseconds.
    fn is_behind(&self) -> bool {
        false
    }

    /// Rewrites the data on disk to reclaim the space of deleted and overwritten records, in steps of bounded size.
    /// Runs concurrently with commits and reads.
    ///
    /// Calls `should_continue` before each step, and stops if it returns `false`. Returns whether the compaction
    /// finished. A database error loses no data.
    ///
    /// Cost: reads and writes the whole database, and needs extra disk space for one step.
    fn compact(&self, should_continue: &mut dyn FnMut() -> bool) -> Result<bool, StoreError> {
        Ok(should_continue())
    }

    /// Returns the database's own metrics. Their names lack the prefix of the server's role.
    fn samples(&self) -> Vec<types::Sample> {
        Vec::new()
    }

    /// Returns the names and values of [`Store::samples`].
    fn figures(&self) -> Vec<(String, u64)> {
        self.samples().into_iter().map(|sample| (sample.name, sample.value as u64)).collect()
    }
}

/// The current disk usage, memory usage and health of a database. Sizes are in bytes, and "files" are table files.
/// Values that the database does not track are 0.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Usage {
    /// The usage of each family, in family order.
    pub families: Vec<FamilyUsage>,
    /// The size of the memtables that accept commits.
    pub active_memtable_bytes: u64,
    /// The number of memtables that are waiting to be flushed.
    pub waiting_memtables: u64,
    /// The size of the cached blocks, indexes and filters, the cache's capacity, and the part that cannot currently be
    /// evicted.
    pub block_cache_bytes: u64,
    pub block_cache_capacity_bytes: u64,
    pub block_cache_pinned_bytes: u64,
    /// The memory that open files use outside the block cache.
    pub table_reader_bytes: u64,
    pub pending_compactions: u64,
    pub running_compactions: u64,
    pub pending_flushes: u64,
    pub running_flushes: u64,
    /// The rate to which commits are throttled because compaction is behind, or 0 if they are not throttled.
    pub delayed_to_bytes_per_s: u64,
    /// Commits are blocked until a compaction or flush has caught up.
    pub is_stopped: bool,
    /// The number of database versions that readers or compactions still hold.
    pub live_versions: u64,
    /// The number of errors in background work. Any value other than 0 needs an operator's attention.
    pub background_errors: u64,
}

/// The resource usage of one family.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FamilyUsage {
    pub family: Family,
    /// The number of records. If the database does not count them, this is an estimate that may include deleted and
    /// overwritten records that await compaction.
    pub keys: u64,
    /// The size of all files, including those of old versions that a reader or checkpoint still holds.
    /// `live_disk_bytes` counts only the files of the newest version.
    pub disk_bytes: u64,
    pub live_disk_bytes: u64,
    /// The size of the commits that are not on disk yet, including those being flushed.
    pub memtable_bytes: u64,
    /// The bytes that compaction still has to rewrite. A growing value means that compaction is falling behind.
    pub pending_compaction_bytes: u64,
    /// The number of level-0 files. A high number slows down reads, and then commits.
    pub level0_files: u64,
}

impl FamilyUsage {
    /// Returns the usage of a family for which only the number of records is known.
    pub fn with_key_count(family: Family, keys: u64) -> FamilyUsage {
        FamilyUsage {
            family,
            keys,
            disk_bytes: 0,
            live_disk_bytes: 0,
            memtable_bytes: 0,
            pending_compaction_bytes: 0,
            level0_files: 0,
        }
    }
}

impl Usage {
    pub fn keys(&self) -> u64 {
        self.sum(|family| family.keys)
    }
    pub fn disk_bytes(&self) -> u64 {
        self.sum(|family| family.disk_bytes)
    }
    pub fn live_disk_bytes(&self) -> u64 {
        self.sum(|family| family.live_disk_bytes)
    }
    pub fn memtable_bytes(&self) -> u64 {
        self.sum(|family| family.memtable_bytes)
    }
    /// Returns the total memory usage.
    pub fn memory_bytes(&self) -> u64 {
        self.block_cache_bytes + self.table_reader_bytes + self.memtable_bytes()
    }

    fn sum(&self, field: impl Fn(&FamilyUsage) -> u64) -> u64 {
        self.families.iter().map(field).sum()
    }
}

/// A sorted in-memory map of records, with no durability.
#[derive(Clone, Default, Debug, PartialEq, Eq)]
pub struct MemoryStore {
    families: [SortedMap; Family::ALL.len()],
}

impl MemoryStore {
    /// Applies all `changes`.
    pub fn apply(&mut self, changes: &Changes) {
        changes.changes.iter().cloned().for_each(|change| self.change(change));
    }

    pub fn change(&mut self, change: Change) {
        let records = &mut self.families[change.family as usize];
        match change.value {
            Some(value) => records.insert(change.key, value),
            None => records.remove(&change.key),
        }
    }

    /// Converts every record to a change that writes it, ordered by family and key.
    pub fn into_changes(self) -> Vec<Change> {
        let all = Family::ALL.into_iter().zip(self.families);
        all.flat_map(|(family, records)| {
            records.into_records().map(move |(key, value)| Change { family, key, value: Some(value) })
        })
        .collect()
    }

    /// Returns the number of records in `family`.
    pub fn count(&self, family: Family) -> usize {
        self.families[family as usize].len()
    }
}

impl Read for MemoryStore {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        Ok(self.families[family as usize].get(&Key::new(key)).cloned())
    }

    fn scan(&self, family: Family, start: &[u8], end: &[u8], limit: usize) -> Result<Vec<(Bytes, Bytes)>, StoreError> {
        if start >= end {
            return Ok(Vec::new());
        }
        let (start, end) = (Key::new(start), Key::new(end));
        let records = self.families[family as usize].range(&start, &end).take(limit);
        Ok(records.map(|(key, value)| (Bytes::from(key), value.clone())).collect())
    }
}
