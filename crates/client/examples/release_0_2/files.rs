//! The `files` module.

use client::files::{
    Begin, Change, Commit, Condition, Draft, Entry, Existing, FileError, Files, List, Lookup, Page, Reason, Result,
    Summary, Time, XattrMode,
};
use client::{Error, FileStatus, FileSystem, Freshness, MakeDirectory, Remove, WriteOptions};
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::hash::Hash;
use types::{ErrorKind, FileId, GfsPath, InodeId, Mode, PathError, Right, UnixMs};

structs! {
    Change: Clone, Default, Debug {
        mode: Option<Mode>, owner: Option<String>, group: Option<String>, modified: Option<Time>,
        accessed: Option<Time>,
    }
    Begin: Clone, Default, Debug {
        write: WriteOptions, condition: Condition, headers: Option<BTreeMap<String, String>>,
    }
    Commit: Clone, Default, Debug {
        etag: Option<String>, modified: Option<UnixMs>, xattrs: BTreeMap<String, Option<Vec<u8>>>,
    }
    Lookup: Copy, Default, Debug { freshness: Option<Freshness>, headers: bool, access: Option<Right> }
    List: Clone, Default, Debug {
        prefix: String, after: Option<String>, limit: usize, locations: bool, freshness: Option<Freshness>,
    }
    Page: Clone, Default, Debug { entries: Vec<Entry>, next: Option<String> }
    Summary: Copy, Default, Eq, Debug { files: u64, directories: u64, bytes: u64 }
}

enums! {
    Time: Copy, Eq, Debug { Now, At(value: UnixMs) }
    XattrMode: Copy, Default, Eq, Debug { Any, Create, Replace }
    Condition: Copy, Default, Eq, Debug { Any, Absent, Generation(value: FileId) }
    Existing: Copy, Default, Eq, Debug { Refuse, Replace }
}

traits! {
    Files: Clone;
    Draft;
    Entry: Clone, PartialEq, Debug;
    FileError: From<Error>, From<PathError>, std::error::Error;
    Reason: Copy, Eq, Hash, Debug;
}

functions! {
    impl FileSystem {
        fn files(self: &Self) -> Files;
    }
    impl Files {
        async fn change(self: &Self, path: &GfsPath, change: Change) -> Result<Entry>;
        async fn set_xattr(self: &Self, path: &GfsPath, name: &str, value: &[u8], mode: XattrMode) -> Result<()>;
        async fn remove_xattr(self: &Self, path: &GfsPath, name: &str) -> Result<()>;
        async fn begin(self: &Self, path: &GfsPath, options: Begin) -> Result<Draft>;
        async fn entry(self: &Self, path: &GfsPath) -> Result<Entry>;
        async fn entry_with(self: &Self, path: &GfsPath, options: Lookup) -> Result<Entry>;
        async fn entry_by_inode(self: &Self, inode: InodeId) -> Result<Entry>;
        async fn list(self: &Self, directory: &GfsPath, options: &List) -> Result<Page>;
        async fn list_keys(self: &Self, root: &GfsPath, options: &List, recursive: bool) -> Result<Page>;
        async fn summary(self: &Self, path: &GfsPath) -> Result<Summary>;
        async fn make_directory(self: &Self, path: &GfsPath, options: MakeDirectory) -> Result<Entry>;
        async fn symlink(self: &Self, path: &GfsPath, target: &str) -> Result<Entry>;
        async fn remove(self: &Self, path: &GfsPath, options: Remove) -> Result<()>;
        async fn rename(self: &Self, from: &GfsPath, to: &GfsPath, existing: Existing) -> Result<()>;
        async fn staging_directory(self: &Self) -> Result<GfsPath>;
    }
    impl Draft {
        async fn write(self: &mut Self, data: &[u8]) -> Result<()>;
        async fn flush(self: &mut Self) -> Result<()>;
        fn written(self: &Self) -> u64;
        fn file(self: &Self) -> FileId;
        fn inode(self: &Self) -> InodeId;
        async fn commit(self: Self, options: Commit) -> Result<Entry>;
        async fn abort(self: Self) -> Result<()>;
    }
    impl FileError {
        fn reason(self: &Self) -> Reason;
        fn kind(self: &Self) -> ErrorKind;
    }
}

aliases! { Result<u8> = std::result::Result<u8, FileError>; }

// `Entry` and `Reason` are non-exhaustive, so they may gain fields and variants.

fn entry_fields(Entry { status, inode, changed, accessed, etag, headers, implicit, .. }: Entry) {
    let _: (FileStatus, InodeId, UnixMs, UnixMs, bool) = (status, inode, changed, accessed, implicit);
    let _: (Option<String>, Option<BTreeMap<String, String>>) = (etag, headers);
}

const _: &[Reason] = &[
    Reason::NotFound,
    Reason::AlreadyExists,
    Reason::Denied,
    Reason::NotOwner,
    Reason::ReadOnly,
    Reason::NotEmpty,
    Reason::IsDirectory,
    Reason::NotDirectory,
    Reason::CrossMount,
    Reason::MountRoot,
    Reason::IntoItself,
    Reason::Incomplete,
    Reason::ConditionFailed,
    Reason::Stale,
    Reason::NoAttribute,
    Reason::NameTooLong,
    Reason::TooLarge,
    Reason::Other,
];
