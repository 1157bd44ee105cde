//! Bounded, repeated and batched reads, and listings that skip unreadable directories.

use bytes::Bytes;
use client::files::{self, Files, List, Page};
use client::guard::Guard;
use client::read_ahead::ChunkReadAhead;
use client::{FileStatus, FileSystem, PathResult, ReadRetry, Reader, Result};
use futures::Stream;
use futures::future::BoxFuture;
use std::borrow::Cow;
use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;
use types::GfsPath;

traits! { ReadRetry; }

functions! {
    impl FileSystem {
        fn with_read_retries(self: &Self) -> FileSystem;
        fn read_retry(self: &Self) -> ReadRetry;
        fn wait_out_outages(self: &Self);
        async fn statuses(self: &Self, paths: &[GfsPath]) -> Result<HashMap<GfsPath, FileStatus>>;
    }
    impl Reader {
        fn with_end(self: Self, end: u64) -> Reader;
    }
    impl ChunkReadAhead<String> {
        async fn read_part(
            self: &Self, range: &Range<u64>, read_end: u64, is_cold: bool,
        ) -> std::result::Result<Vec<Bytes>, String>;
    }
    impl Files {
        async fn list_readable_objects(self: &Self, root: &GfsPath, options: &List) -> files::Result<Page>;
    }
}

fn in_zone<'a>(fs: &FileSystem, file: &'a FileStatus) -> Cow<'a, FileStatus> {
    fs.seen_from_zone(file)
}

fn whole_files<'a>(fs: &'a FileSystem, files: &[&'a Reader]) -> BoxFuture<'a, Vec<Result<Bytes>>> {
    fs.read_whole(files)
}

fn guarded_files(
    fs: &FileSystem,
    paths: Vec<GfsPath>,
    guard: Option<Arc<Guard>>,
) -> impl Stream<Item = PathResult<Bytes>> + Send + use<> {
    fs.read_many_guarded(futures::stream::iter(paths), guard)
}

fn repeats(retry: &ReadRetry) {
    fn yields<T>(_: impl Future<Output = Result<T>> + Send) {}
    yields::<Bytes>(retry.run(|| std::future::ready(Ok(Bytes::new()))));
}
