//! Sessions and locks.

use client::files::{
    Draft, Entry, Files, ListedLock, Lock, LockConflict, LockKind, LockOutcome, LockOwner, LockedFile, Lookup, Result,
    Session, SessionId,
};
use std::convert::identity;
use std::fmt::Debug;
use std::hash::Hash;
use std::ops::RangeInclusive;
use std::time::Duration;
use types::{FileId, GfsPath, InodeId};

structs! {
    LockOwner: Copy, Eq, Hash, Debug { kind: LockKind, id: u64 }
    Lock: Clone, Debug { owner: LockOwner, is_exclusive: bool, range: RangeInclusive<u64>, pid: u32 }
}

extensible_structs! {
    LockConflict: Clone, Eq, Debug { is_exclusive: bool, range: RangeInclusive<u64>, pid: u32, is_same_session: bool }
    LockedFile: Clone, Eq, Debug { inode: InodeId, path: Option<String>, locks: Vec<ListedLock> }
    ListedLock: Clone, Eq, Debug {
        kind: LockKind, is_exclusive: bool, range: RangeInclusive<u64>, pid: u32, user: String, session: String,
    }
}

enums! {
    LockKind: Copy, Eq, Hash, Debug { Flock, Posix }
    LockOutcome: Clone, Debug { Granted(value: Option<Box<Entry>>), Refused }
}

traits! {
    Session: Clone;
    SessionId: Copy, Eq, Hash, Debug;
}

functions! {
    impl Files {
        fn session(self: &Self, id: SessionId) -> Session;
        async fn locks(self: &Self) -> Result<Vec<LockedFile>>;
    }
    impl Session {
        async fn open(self: &Self, description: &str, timeout: Duration) -> Result<()>;
        async fn renew(self: &Self, open_generations: &[FileId]) -> Result<()>;
        async fn close(self: &Self) -> Result<()>;
        async fn hold_entry(self: &Self, path: &GfsPath, options: Lookup) -> Result<Entry>;
        async fn lock(self: &Self, inode: InodeId, lock: &Lock) -> Result<LockOutcome>;
        async fn unlock(self: &Self, inode: InodeId, owner: LockOwner, range: RangeInclusive<u64>) -> Result<bool>;
        async fn conflict(self: &Self, inode: InodeId, lock: &Lock, wait: Duration) -> Result<Option<LockConflict>>;
    }
    impl SessionId {
        fn random() -> SessionId;
    }
    impl Draft {
        fn fence(self: &mut Self, session: SessionId);
    }
}

const _: fn(SessionId) -> SessionId = |SessionId(raw)| SessionId(identity::<u128>(raw));
