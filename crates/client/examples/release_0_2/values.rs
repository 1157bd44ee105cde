//! The value types that the client accepts and returns.

use std::convert::identity;
use std::fmt::{Debug, Display};
use std::hash::Hash;
use std::ops::Deref;
use std::str::FromStr;
use types::{
    BlockId, CachePolicy, CacheShare, ChecksumKind, ContainerId, ErrorKind, FileId, GfsPath, InodeId, LoadMetadata,
    Mode, Name, PathError, PersistenceState, ReadPolicy, Right, Secret, Text, UnixMs, WorkerId, WriteType,
};

structs! {
    CacheShare: Copy, Eq, Debug { guaranteed_percent: u8, most_percent: u8, policy: Option<CachePolicy> }
}

enums! {
    PathError: std::error::Error, Clone, Eq {
        Empty, Relative(value: String),
        TooLong { bytes: usize, head: String },
        TooDeep { depth: usize, head: String },
        NameTooLong { bytes: usize, head: String },
        BadName(value: String),
    }
    ErrorKind: Copy, Eq, Hash, Debug {
        Invalid, NotFound, AlreadyExists, Denied, Precondition, Unauthenticated, Full, Busy, Unavailable, Timeout,
        Corrupt, Unimplemented, Internal,
    }
    WriteType: Copy, Eq, Hash, Debug { MustCache, TryCache, CacheThrough, Through, AsyncThrough, None }
    ReadPolicy: Copy, Eq, Hash, Debug { NoCache, Cache, CachePromote, CacheConsistentPromote, CacheConsistent }
    CachePolicy: Copy, Eq, Hash, Debug { Lru, Lrfu, S3Fifo, Epoch }
    PersistenceState: Copy, Eq, Hash, Debug { NotPersisted, ToBePersisted, Persisted, Lost }
    LoadMetadata: Copy, Eq, Hash, Debug { Never, Once, Always }
    ChecksumKind: Copy, Eq, Hash, Debug { Null, Crc32, Crc32c }
}

traits! {
    InodeId: Copy, Hash, Ord, Default, Display, Debug;
    ContainerId: Copy, Hash, Ord, Default, Display, Debug;
    WorkerId: Copy, Hash, Ord, Default, Display, Debug;
    String: From<Text>, PartialEq<Text>;
    Name: Clone, Hash, Ord, Display, Debug;
    GfsPath: Clone, Hash, Ord, FromStr<Err = PathError>, Display, Debug;
    Text: Clone, Deref<Target = str>, From<&'static str>, From<String>, PartialEq<str>, PartialEq<&'static str>,
        PartialEq<String>, Ord, Hash, Display, Debug;
    FileId: Copy, Hash, Ord, Display, Debug;
    BlockId: Copy, Hash, Ord, Display, Debug;
    UnixMs: Copy, Hash, Ord, Debug, Default;
    Right: Copy, Eq, Hash, Debug, Display;
    Mode: Copy, Eq, Hash, Debug, Display;
    Secret: Clone, Eq, Default, Debug;
}

functions! {
    impl Name {
        fn new(text: &str) -> Result<Name, PathError>;
        fn as_str(self: &Self) -> &str;
        fn text(self: &Self) -> &Text;
    }
    impl GfsPath {
        fn parse(text: &str) -> Result<GfsPath, PathError>;
        fn root() -> GfsPath;
        fn is_root(self: &Self) -> bool;
        fn as_str(self: &Self) -> &str;
        fn text(self: &Self) -> &Text;
        fn top(self: &Self) -> GfsPath;
        fn names(self: &Self) -> impl Iterator<Item = &str> + Send;
        fn levels(self: &Self) -> impl Iterator<Item = (Name, GfsPath)> + Send;
        fn depth(self: &Self) -> usize;
        fn file_name(self: &Self) -> &str;
        fn parent(self: &Self) -> Option<GfsPath>;
        fn join(self: &Self, name: &Name) -> Result<GfsPath, PathError>;
        fn child(self: &Self, name: &Name) -> GfsPath;
        fn is_within(self: &Self, other: &GfsPath) -> bool;
        fn below(self: &Self, base: &GfsPath) -> Option<&str>;
    }
    impl Text {
        fn beginning(self: &Self) -> Text;
        fn joined(self: &Self, between: &str, next: &Text, end: &str) -> Text;
    }
    impl ErrorKind {
        fn is_transient(self: Self) -> bool;
    }
    impl ContainerId {
        fn file(self: Self) -> FileId;
        fn block(self: Self, index: u64) -> Option<BlockId>;
    }
    impl FileId {
        fn from_wire(raw: i64) -> Option<FileId>;
        fn to_wire(self: Self) -> i64;
        fn container(self: Self) -> ContainerId;
    }
    impl BlockId {
        fn from_wire(raw: i64) -> Option<BlockId>;
        fn to_wire(self: Self) -> i64;
        fn container(self: Self) -> ContainerId;
        fn index(self: Self) -> u64;
    }
    impl Right {
        const fn and(value: Right, other: Right) -> Right;
        const fn bits(value: Right) -> u8;
        fn from_bits(bits: u8) -> Option<Right>;
    }
    impl Mode {
        const fn new(bits: u16) -> Mode;
        const fn bits(value: Mode) -> u16;
        fn owner(self: Self) -> u8;
        fn group(self: Self) -> u8;
        fn other(self: Self) -> u8;
        fn is_sticky(self: Self) -> bool;
    }
    impl Secret {
        fn new(value: impl Into<Vec<u8>>) -> Secret;
        fn expose(self: &Self) -> &[u8];
        fn expose_str(self: &Self) -> Option<&str>;
    }
    impl WriteType {
        fn number(self: Self) -> i32;
        fn from_number(number: i32) -> Option<WriteType>;
        fn name(self: Self) -> &'static str;
        fn from_name(name: &str) -> Option<WriteType>;
        fn is_through(self: Self) -> bool;
    }
    impl ReadPolicy {
        fn number(self: Self) -> i32;
        fn from_number(number: i32) -> Option<ReadPolicy>;
        fn name(self: Self) -> &'static str;
        fn promotes(self: Self) -> bool;
        fn is_consistent(self: Self) -> bool;
    }
    impl CachePolicy {
        fn name(self: Self) -> &'static str;
        fn from_name(name: &str) -> Option<CachePolicy>;
    }
    impl PersistenceState {
        fn name(self: Self) -> &'static str;
    }
    impl ChecksumKind {
        fn number(self: Self) -> u8;
        fn from_number(number: u8) -> Option<ChecksumKind>;
    }
}

const _: fn(InodeId) -> InodeId = |InodeId(raw)| InodeId(identity::<u64>(raw));
const _: fn(ContainerId) -> ContainerId = |ContainerId(raw)| ContainerId(identity::<u64>(raw));
const _: fn(WorkerId) -> WorkerId = |WorkerId(raw)| WorkerId(identity::<u64>(raw));
const _: fn(UnixMs) -> UnixMs = |UnixMs(raw)| UnixMs(identity::<i64>(raw));

const _: ContainerId = ContainerId::MAX;
const _: [Right; 3] = [Right::READ, Right::WRITE, Right::EXECUTE];
const _: [WriteType; 6] = WriteType::ALL;
const _: [ReadPolicy; 5] = ReadPolicy::ALL;
const _: [CachePolicy; 4] = CachePolicy::ALL;
const _: [ChecksumKind; 3] = ChecksumKind::ALL;
