//! Write types, read policies and cache policies.

use serde::{Deserialize, Serialize};

/// The destination of written data. The numbers are those of the official protocol and of `ns create --wPolicy`.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum WriteType {
    /// Writes to the cache only. The data is never evicted, and is lost with the worker's tier.
    MustCache,
    /// Writes to the cache if it has space. The data may be evicted.
    TryCache,
    /// Writes to both the cache and the under store before the close returns.
    CacheThrough,
    /// Writes to the under store only.
    Through,
    /// Writes durably to the cache before the close returns, and to the under store afterwards.
    AsyncThrough,
    /// Guarantees neither a cached nor a persisted copy. The data may be evicted.
    None,
}

impl WriteType {
    pub const ALL: [WriteType; 6] = [
        WriteType::MustCache,
        WriteType::TryCache,
        WriteType::CacheThrough,
        WriteType::Through,
        WriteType::AsyncThrough,
        WriteType::None,
    ];
    pub fn number(self) -> i32 {
        match self {
            WriteType::MustCache => 1,
            WriteType::TryCache => 2,
            WriteType::CacheThrough => 3,
            WriteType::Through => 4,
            WriteType::AsyncThrough => 5,
            WriteType::None => 6,
        }
    }
    pub fn from_number(number: i32) -> Option<WriteType> {
        WriteType::ALL.into_iter().find(|kind| kind.number() == number)
    }
    pub fn name(self) -> &'static str {
        match self {
            WriteType::MustCache => "MUST_CACHE",
            WriteType::TryCache => "TRY_CACHE",
            WriteType::CacheThrough => "CACHE_THROUGH",
            WriteType::Through => "THROUGH",
            WriteType::AsyncThrough => "ASYNC_THROUGH",
            WriteType::None => "NONE",
        }
    }
    pub fn from_name(name: &str) -> Option<WriteType> {
        WriteType::ALL.into_iter().find(|kind| kind.name() == name)
    }
    /// Returns whether the data is written to the under store before the close returns.
    pub fn is_through(self) -> bool {
        matches!(self, WriteType::CacheThrough | WriteType::Through)
    }
}

/// The caching and freshness rule for a namespace's reads. The numbers are those of `ns create --rPolicy`.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum ReadPolicy {
    NoCache,
    Cache,
    CachePromote,
    CacheConsistentPromote,
    CacheConsistent,
}

impl ReadPolicy {
    pub const ALL: [ReadPolicy; 5] = [
        ReadPolicy::NoCache,
        ReadPolicy::Cache,
        ReadPolicy::CachePromote,
        ReadPolicy::CacheConsistentPromote,
        ReadPolicy::CacheConsistent,
    ];
    pub fn number(self) -> i32 {
        match self {
            ReadPolicy::NoCache => 1,
            ReadPolicy::Cache => 2,
            ReadPolicy::CachePromote => 3,
            ReadPolicy::CacheConsistentPromote => 4,
            ReadPolicy::CacheConsistent => 5,
        }
    }
    pub fn from_number(number: i32) -> Option<ReadPolicy> {
        ReadPolicy::ALL.into_iter().find(|policy| policy.number() == number)
    }
    pub fn name(self) -> &'static str {
        match self {
            ReadPolicy::NoCache => "NO_CACHE",
            ReadPolicy::Cache => "CACHE",
            ReadPolicy::CachePromote => "CACHE_PROMOTE",
            ReadPolicy::CacheConsistentPromote => "CACHE_CONSISTENT_PROMOTE",
            ReadPolicy::CacheConsistent => "CACHE_CONSISTENT",
        }
    }
    /// Returns whether a read moves its blocks to the fastest tier.
    pub fn promotes(self) -> bool {
        matches!(self, ReadPolicy::CachePromote | ReadPolicy::CacheConsistentPromote)
    }
    /// Returns whether metadata is checked against the under store on every access.
    pub fn is_consistent(self) -> bool {
        matches!(self, ReadPolicy::CacheConsistentPromote | ReadPolicy::CacheConsistent)
    }
}

/// An eviction policy. The names are those of `goosefs.worker.block.annotator.class`.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum CachePolicy {
    Lru,
    Lrfu,
    S3Fifo,
    Epoch,
}

impl CachePolicy {
    pub const ALL: [CachePolicy; 4] = [CachePolicy::Lru, CachePolicy::Lrfu, CachePolicy::S3Fifo, CachePolicy::Epoch];
    pub fn name(self) -> &'static str {
        match self {
            CachePolicy::Lru => "LRUAnnotator",
            CachePolicy::Lrfu => "LRFUAnnotator",
            CachePolicy::S3Fifo => "S3FIFOAnnotator",
            CachePolicy::Epoch => "EpochAnnotator",
        }
    }
    pub fn from_name(name: &str) -> Option<CachePolicy> {
        CachePolicy::ALL.into_iter().find(|policy| policy.name() == name)
    }
}

/// A namespace's share of each worker's capacity for evictable blocks.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct CacheShare {
    /// The percentage that other namespaces cannot take from this one.
    pub guaranteed_percent: u8,
    /// The maximum percentage that the namespace may use, even if more space is free.
    pub most_percent: u8,
    /// The eviction policy for the namespace's blocks. `None` selects the worker's configured policy.
    pub policy: Option<CachePolicy>,
}

/// Whether the under store holds a file's content.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum PersistenceState {
    NotPersisted,
    ToBePersisted,
    Persisted,
    Lost,
}

impl PersistenceState {
    /// Returns the state's name in the official protocol.
    pub fn name(self) -> &'static str {
        match self {
            PersistenceState::NotPersisted => "NOT_PERSISTED",
            PersistenceState::ToBePersisted => "TO_BE_PERSISTED",
            PersistenceState::Persisted => "PERSISTED",
            PersistenceState::Lost => "LOST",
        }
    }
}

/// The rule for when a request loads metadata from the under store.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum LoadMetadata {
    /// Uses only the metadata that the master already has. This is also the meaning of a request that omits the option.
    Never,
    /// Loads the names that the master does not have yet.
    Once,
    /// Loads on every request, unless the existing metadata is newer than the sync interval.
    Always,
}

/// The algorithm with which a client computed the checksum of a whole file.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum ChecksumKind {
    /// The client computed no checksum.
    Null,
    Crc32,
    Crc32c,
}

impl ChecksumKind {
    pub const ALL: [ChecksumKind; 3] = [ChecksumKind::Null, ChecksumKind::Crc32, ChecksumKind::Crc32c];
    /// Returns the number in the official protocol, which is also the value of the `CrcType` attribute.
    pub fn number(self) -> u8 {
        match self {
            ChecksumKind::Null => 0,
            ChecksumKind::Crc32 => 1,
            ChecksumKind::Crc32c => 2,
        }
    }
    pub fn from_number(number: u8) -> Option<ChecksumKind> {
        ChecksumKind::ALL.into_iter().find(|kind| kind.number() == number)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_and_names_round_trip() {
        for kind in WriteType::ALL {
            assert_eq!(WriteType::from_number(kind.number()), Some(kind));
            assert_eq!(WriteType::from_name(kind.name()), Some(kind));
        }
        for policy in ReadPolicy::ALL {
            assert_eq!(ReadPolicy::from_number(policy.number()), Some(policy));
        }
        assert_eq!(WriteType::from_number(0), None);
    }
}
