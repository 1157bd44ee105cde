//! File status, and operations on one path or a stream of paths.

use bytes::Bytes;
use client::{
    BlockStatus, FileStatus, FileSystem, ForPath, Free, Freshness, Location, MakeDirectory, Remove, Result,
    SetAttributes, WorkerState, WorkerStatus, WriteOptions, Writer,
};
use futures::Stream;
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::time::Duration;
use types::{BlockId, FileId, GfsPath, LoadMetadata, Mode, PersistenceState, UnixMs, WorkerId, WriteType};

structs! {
    FileStatus: Clone, PartialEq, Debug {
        file: FileId, path: GfsPath, ufs_path: String, length: u64, block_bytes: u64, created: UnixMs, modified: UnixMs,
        completed: bool, folder: bool, cacheable: bool, persistence: PersistenceState, mount_point: bool, mount_id: i64,
        owner: String, group: String, mode: Mode, blocks: Vec<BlockStatus>, cached_percent: u8, fingerprint: String,
        xattr: BTreeMap<String, Vec<u8>>, symlink: Option<String>, issuer: Option<types::history::Issuer>,
    }
    BlockStatus: Clone, PartialEq, Debug { block: BlockId, offset: u64, length: u64, locations: Vec<Location> }
    Location: Clone, Eq, Debug { worker: WorkerId, host: String, port: u16 }
    WorkerStatus: Clone, PartialEq, Debug {
        worker: WorkerId, host: String, port: u16, state: WorkerState, alive: bool, last_contact_s: u32,
        capacity_bytes: u64, used_bytes: u64, persist_used_bytes: u64, started: UnixMs, virtual_nodes: u32,
        forbid_write: bool,
    }
    Freshness: Copy, Eq, Debug { load: LoadMetadata, sync_interval: Option<Duration> }
    MakeDirectory: Copy, Debug, Default { recursive: bool, allow_exists: bool, mode: Mode }
    Remove: Copy, Default, Debug { recursive: bool, goosefs_only: bool, unchecked: bool }
    SetAttributes: Clone, Default, Debug {
        owner: Option<String>, group: Option<String>, mode: Option<Mode>, recursive: bool,
    }
    Free: Copy, Default, Debug { recursive: bool, forced: bool }
}

enums! {
    WorkerState: Copy, Eq, Debug { Starting, Active, Inactive, WarmingUp }
}

functions! {
    impl FileStatus {
        fn inner_write_type(self: &Self) -> Option<WriteType>;
        fn crc32c(self: &Self) -> Option<u32>;
    }
    impl FileSystem {
        async fn status(self: &Self, path: &GfsPath) -> Result<FileStatus>;
        async fn status_with(self: &Self, path: &GfsPath, freshness: Freshness) -> Result<FileStatus>;
        async fn find(self: &Self, path: &GfsPath) -> Result<Option<FileStatus>>;
        async fn load_listing(self: &Self, path: &GfsPath, freshness: Freshness) -> Result<()>;
        async fn list_all(self: &Self, path: &GfsPath) -> Result<Vec<FileStatus>>;
        async fn make_directory(self: &Self, path: &GfsPath, how: MakeDirectory) -> Result<()>;
        async fn remove(self: &Self, path: &GfsPath, how: Remove) -> Result<()>;
        async fn rename(self: &Self, from: &GfsPath, to: &GfsPath) -> Result<()>;
        async fn set_attributes(self: &Self, path: &GfsPath, change: SetAttributes) -> Result<()>;
        async fn free(self: &Self, path: &GfsPath, how: Free) -> Result<()>;
    }
}

const _: Freshness = Freshness::NOW;

aliases! { ForPath<u8> = (GfsPath, Result<u8>); }

// The streams are `Send`, and borrow neither the client nor the path.

trait Listing: Stream<Item = Result<FileStatus>> + Send + Unpin + 'static {}
impl<S: Stream<Item = Result<FileStatus>> + Send + Unpin + 'static> Listing for S {}

fn list(fs: &FileSystem, path: &GfsPath) -> impl Future<Output = Result<impl Listing + use<>>> + Send {
    fs.list(path)
}

fn list_with(
    fs: &FileSystem,
    path: &GfsPath,
    freshness: Freshness,
) -> impl Future<Output = Result<impl Listing + use<>>> + Send {
    fs.list_with(path, freshness)
}

fn batches<S: Stream<Item = GfsPath> + Send + 'static>(
    fs: &FileSystem,
    paths: fn() -> S,
    remove: Remove,
    make: MakeDirectory,
    write: WriteOptions,
) {
    fn yields<T>(_: impl Stream<Item = ForPath<T>> + Send + 'static) {}
    yields::<Bytes>(fs.read_many::<S>(paths()));
    yields::<()>(fs.remove_many::<S>(paths(), remove));
    yields::<()>(fs.remove_many_as_listed::<S>(paths()));
    yields::<()>(fs.make_directories::<S>(paths(), make));
    yields::<Writer>(fs.create_many::<S>(paths(), write));
    yields::<()>(fs.create_empty::<S>(paths(), write));
}

fn read_many_is_unpin<S>(fs: &FileSystem, paths: S) -> impl Unpin
where
    S: Stream<Item = GfsPath> + Send + Unpin + 'static,
{
    fs.read_many(paths)
}
