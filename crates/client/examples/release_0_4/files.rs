//! Connection options, error reasons, and the additions to entries and drafts.

use client::files::{Acl, Begin, Draft, Entry, FileError, Files, Reason, Result};
use client::{ClientConfig, ClientOptions, Error, FileSystem, Security, ZooKeeper};
use std::collections::BTreeMap;
use std::fmt::Debug;
use types::{FileId, GfsPath, InodeId, Mode, UnixMs};

extensible_structs! {
    ClientOptions: Clone, Debug, Default, From<ClientConfig> {
        client: ClientConfig, zookeeper: Option<ZooKeeper>, short_circuit: bool, passive_cache: bool,
        node: Option<String>,
    }
    Entry: Clone {
        parent: Option<InodeId>, patch_origin: FileId, stored: Option<UnixMs>, is_stored_estimated: bool,
        is_in_table_log: bool, acl: Acl, storage: BTreeMap<String, String>,
    }
}

aliases! { Reason = types::Reason; }

functions! {
    impl ClientOptions {
        async fn connect(self: Self, security: &Security) -> client::Result<FileSystem>;
        fn lazy(self: Self, security: &Security) -> FileSystem;
    }
    impl Security {
        fn set_revoked_serials(self: &Self, serials: Vec<String>);
    }
    impl Files {
        fn with_umask(self: &Self, umask: u16) -> Files;
        fn with_directory_group(self: &Self) -> Files;
        fn for_reading(self: &Self) -> Files;
        async fn change_mode_recursively(self: &Self, path: &GfsPath, mode: Mode) -> Result<()>;
        async fn begin_patch(self: &Self, path: &GfsPath, base: FileId, options: Begin) -> Result<Draft>;
        async fn uses_kms_key(self: &Self, path: &GfsPath, key_id: &str) -> Result<bool>;
    }
    impl Draft {
        fn entry(self: &Self) -> &Entry;
    }
    impl Error {
        fn reason(self: &Self) -> Reason;
    }
    impl FileError {
        fn is_login_refused(self: &Self) -> bool;
    }
    impl Reason {
        fn to_wire(self: Self) -> u8;
        fn from_wire(number: i32) -> Option<Reason>;
    }
}

const _: &[Reason] = &[Reason::InProgress, Reason::InvalidTag, Reason::InvalidPart, Reason::QuotaExceeded];
