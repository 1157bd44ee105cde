//! Appends, objects, and the uploads and copies that a store carries out.

use client::files::{
    Begin, CopyDirectives, Draft, Entry, Files, List, Lookup, ObjectKey, Page, PartWriter, Reason, Result, StoredPart,
};
use client::{FileStatus, MakeDirectory};
use futures::future::BoxFuture;
use std::collections::BTreeMap;
use std::convert::identity;
use std::fmt::{Debug, Display};
use std::hash::Hash;
use std::ops::Range;
use std::time::Duration;
use types::{FileId, GfsPath, Mode, OperationId};

structs! {
    ObjectKey: Clone, Eq, Debug { path: GfsPath, is_marker: bool }
    CopyDirectives: Clone, Default, Debug { replaces_headers: bool, tagging: Option<String> }
    StoredPart: Clone, Eq, Debug { number: u32, file: FileId, length: u64, etag: String, crc32c: Option<u32> }
}

extensible_structs! {
    Entry: Clone { origin: FileId, stable_for: Duration }
}

traits! {
    PartWriter;
    OperationId: Copy, Hash, Ord, Debug, Display;
}

functions! {
    impl Files {
        fn with_operation(self: &Self, id: OperationId) -> Files;
        async fn begin_append(self: &Self, path: &GfsPath, base: &Entry, options: Begin) -> Result<Draft>;
        async fn was_committed(self: &Self, path: &GfsPath, draft: FileId) -> Result<bool>;
        async fn remove_placeholder(self: &Self, path: &GfsPath, file: FileId) -> Result<()>;
        async fn list_objects(self: &Self, root: &GfsPath, options: &List, recursive: bool) -> Result<Page>;
        async fn object(self: &Self, key: &ObjectKey, options: Lookup) -> Result<Entry>;
        async fn put_marker(
            self: &Self, path: &GfsPath, options: MakeDirectory, headers: BTreeMap<String, String>,
        ) -> Result<Entry>;
        async fn delete_objects(self: &Self, keys: &[ObjectKey], directory_mode: Mode) -> Result<Vec<Result<()>>>;
        async fn tags(self: &Self, key: &ObjectKey) -> Result<BTreeMap<String, String>>;
        async fn readable_tags(self: &Self, key: &ObjectKey) -> Result<BTreeMap<String, String>>;
        async fn set_tags(self: &Self, key: &ObjectKey, tags: BTreeMap<String, String>) -> Result<()>;
        async fn abort_store_upload(self: &Self, directory: &GfsPath) -> Result<()>;
    }
    impl Entry {
        fn to_bytes(self: &Self) -> Vec<u8>;
        fn from_bytes(bytes: &[u8]) -> Result<Entry>;
    }
    impl PartWriter {
        async fn write(self: &mut Self, data: &[u8]) -> Result<()>;
        fn finish(self: Self, md5: [u8; 16]) -> BoxFuture<'static, Result<StoredPart>>;
    }
    impl OperationId {
        fn of_item(self: Self, number: u32) -> OperationId;
    }
}

/// These futures borrow several arguments, which `functions!` cannot express.
fn boxed_futures(files: &Files, draft: &mut Draft, path: &GfsPath, source: &Entry, parts: &[StoredPart]) {
    fn yields<T>(_: BoxFuture<'_, Result<T>>) {}
    let status: &FileStatus = &source.status;
    let range: Range<u64> = 0..1;
    yields::<Option<Draft>>(files.begin_copy(path, source, Begin::default(), CopyDirectives::default()));
    yields::<bool>(draft.begin_store_upload(path, path.as_str()));
    yields::<PartWriter>(draft.write_part(path, 1_u32, 1_u64));
    yields::<Option<StoredPart>>(draft.copy_part(path, 1_u32, status, range));
    yields::<BoxFuture<'static, ()>>(draft.complete_upload(path, parts, true));
}

const _: fn(OperationId) -> OperationId = |OperationId(raw)| OperationId(identity::<u128>(raw));

const _: &[Reason] = &[
    Reason::IsSymlink,
    Reason::Reserved,
    Reason::StoreDenied,
    Reason::NoSpace,
    Reason::Busy,
    Reason::WriteExpired,
    Reason::SessionEnded,
    Reason::Unsupported,
];
