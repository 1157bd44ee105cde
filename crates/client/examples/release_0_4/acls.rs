//! Access control lists.

use client::files::{self, Acl, AclAction, AclChange, AclEntry, AclScope, AclTag, Entry, Files};
use client::{FileStatus, FileSystem, Freshness};
use futures::stream::BoxStream;
use std::fmt::{Debug, Display};
use std::hash::Hash;
use types::{AclError, GfsPath, Mode, Right};

type Listing = BoxStream<'static, client::Result<(FileStatus, Acl)>>;

enums! {
    AclAction: Copy, Eq, Debug { Set, Modify, Remove, RemoveAll, RemoveDefault, RemoveAccess }
    AclScope: Copy, Ord, Hash, Debug { Access, Default }
    AclTag: Clone, Ord, Hash, Debug { Owner, User(name: String), OwningGroup, Group(name: String), Mask, Other }
}

extensible_structs! {
    AclChange: Clone, Eq, Debug, Display { action: AclAction, entries: Vec<AclEntry>, keeps_mask: bool }
    AclEntry: Clone, Eq, Hash, Debug, Display { scope: AclScope, tag: AclTag, right: Right, conditional_execute: bool }
}

traits! {
    Acl: Clone, Eq, Hash, Debug, Default;
    AclError: Clone, Eq, std::error::Error;
}

functions! {
    impl FileSystem {
        async fn list_with_acls(self: &Self, path: &GfsPath, freshness: Option<Freshness>) -> client::Result<Listing>;
        async fn status_with_acl(
            self: &Self, path: &GfsPath, freshness: Option<Freshness>,
        ) -> client::Result<(FileStatus, Acl)>;
    }
    impl Files {
        async fn change_acl(self: &Self, path: &GfsPath, change: &AclChange) -> files::Result<Entry>;
        async fn change_acl_recursively(self: &Self, path: &GfsPath, change: &AclChange) -> files::Result<Entry>;
    }
    impl Acl {
        fn from_entries(entries: Vec<AclEntry>) -> Acl;
        fn is_empty(self: &Self) -> bool;
        fn has(self: &Self, scope: AclScope) -> bool;
        fn extended(self: &Self) -> &[AclEntry];
        fn extended_in(self: &Self, scope: AclScope) -> &[AclEntry];
        fn entries(self: &Self, scope: AclScope, mode: Mode) -> Vec<AclEntry>;
        fn plain_mode(self: &Self, mode: Mode) -> Mode;
        fn mode_of_copy(self: &Self, mode: Mode) -> Mode;
        fn default_mode(self: &Self) -> Option<Mode>;
        fn inherit(self: &Self, requested: Mode, is_directory: bool) -> Option<(Mode, Acl)>;
    }
    impl AclChange {
        fn new(action: AclAction, entries: Vec<AclEntry>) -> AclChange;
        fn check(self: &Self) -> Result<(), AclError>;
        fn for_files(self: &Self) -> AclChange;
        fn apply(self: &Self, mode: Mode, acl: &Acl, is_directory: bool) -> Result<(Mode, Acl), AclError>;
    }
    impl AclEntry {
        fn new(scope: AclScope, tag: AclTag, right: Right) -> AclEntry;
        fn in_scope(self: Self, scope: AclScope) -> AclEntry;
        fn parse_list(spec: &str) -> Result<Vec<AclEntry>, AclError>;
        fn parse_removals(spec: &str) -> Result<Vec<AclEntry>, AclError>;
        fn to_xattr(
            entries: &[AclEntry], user_id: impl FnMut(&str) -> Option<u32>, group_id: impl FnMut(&str) -> Option<u32>,
        ) -> Vec<u8>;
        fn from_xattr(
            bytes: &[u8], scope: AclScope, user_name: impl FnMut(u32) -> String, group_name: impl FnMut(u32) -> String,
        ) -> Result<Vec<AclEntry>, AclError>;
    }
    impl AclTag {
        fn name(self: &Self) -> Option<&str>;
        fn is_masked(self: &Self) -> bool;
    }
    impl Right {
        const fn truncate(bits: u8) -> Right;
        const fn contains(right: Right, other: Right) -> bool;
        fn letters(self: Self) -> &'static str;
    }
}

const _: usize = Acl::ENTRIES_MAX;
const _: Acl = Acl::EMPTY;
const _: Right = Right::NONE;
const _: &[fn(String) -> AclError] = &[AclError::Syntax, AclError::RemovalSyntax, AclError::Name];
const _: &[AclError] = &[
    AclError::MissingEntry,
    AclError::MissingMask,
    AclError::TooManyEntries,
    AclError::NotDirectory,
    AclError::Encoding,
];
