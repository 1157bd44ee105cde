//! Reading and writing file data.

use bytes::Bytes;
use client::{
    BlockStatus, FileStatus, FileSystem, LocalCopy, Location, Reader, Result, VerifiedCopy, WriteOptions, Writer,
};
use std::fmt::Debug;
use std::ops::Range;
use std::os::fd::AsFd;
use types::{FileId, GfsPath, Mode, WriteType};

structs! {
    WriteOptions: Copy, Debug, Default {
        write_type: Option<WriteType>, block_bytes: Option<u64>, mode: Mode, recursive: bool,
    }
}

traits! {
    Reader;
    Writer;
    LocalCopy: AsFd;
    VerifiedCopy: Copy, Eq, Debug;
}

functions! {
    impl FileSystem {
        async fn open(self: &Self, path: &GfsPath) -> Result<Reader>;
        fn open_status(self: &Self, status: FileStatus) -> Result<Reader>;
        fn open_pinned(self: &Self, status: FileStatus) -> Result<Reader>;
        async fn locate(self: &Self, block: &BlockStatus) -> Result<Vec<Location>>;
        async fn cached_bytes(self: &Self, block: &BlockStatus) -> u64;
        async fn ping_workers(self: &Self) -> Result<()>;
        async fn local_copy(self: &Self, status: FileStatus, known: Option<VerifiedCopy>) -> Option<LocalCopy>;
        async fn authorize_reads(self: &Self, status: FileStatus) -> Result<()>;
        async fn report_fallback_reads(self: &Self) -> ();
        async fn create(self: &Self, path: &GfsPath, options: WriteOptions) -> Result<Writer>;
    }
    impl Reader {
        fn status(self: &Self) -> &FileStatus;
        fn with_own_read_ahead(self: Self) -> Reader;
        fn position(self: &Self) -> u64;
        fn seek(self: &mut Self, position: u64);
        async fn next_chunk(self: &mut Self) -> Result<Option<Bytes>>;
        async fn read_at(self: &Self, offset: u64, length: u64) -> Result<Bytes>;
        async fn read_ranges(self: &Self, ranges: &[Range<u64>]) -> Result<Vec<Bytes>>;
    }
    impl Writer {
        fn path(self: &Self) -> &GfsPath;
        fn file(self: &Self) -> FileId;
        fn written(self: &Self) -> u64;
        fn write_type(self: &Self) -> WriteType;
        async fn write(self: &mut Self, data: &[u8]) -> Result<()>;
        async fn flush(self: &mut Self) -> Result<()>;
        async fn close(self: Self) -> Result<()>;
        async fn cancel(self: Self) -> Result<()>;
    }
    impl LocalCopy {
        fn verified(self: &Self) -> VerifiedCopy;
    }
}
