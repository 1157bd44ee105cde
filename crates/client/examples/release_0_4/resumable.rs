//! The `resumable` module, which is exported but not documented.

use bytes::Bytes;
use client::files::{Begin, Draft, Entry, FileError, Files, Result};
use client::resumable::{Flush, Pipeline, Spool, SpoolFile, Writer, WriterConfig, policy};
use futures::future::BoxFuture;
use std::fmt::Debug;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use types::{Backoff, GfsPath};

structs! {
    WriterConfig: Clone {
        spool: Arc<Spool>, write_behind: Arc<Semaphore>, copy_bytes: u64, commit_interval: Option<Duration>,
        retry_timeout: Duration,
    }
}

enums! { Flush: Copy, Eq, Debug { UnlessReplacing, Always } }

traits! {
    Pipeline;
    Spool;
    SpoolFile: AsFd;
    Writer;
}

functions! {
    impl Pipeline {
        fn new(draft: Draft) -> Pipeline;
        async fn make_irreplaceable(self: &mut Self) -> Result<()>;
        fn finish(self: Self) -> BoxFuture<'static, Result<Box<Draft>>>;
    }
    impl Spool {
        fn new(directory: PathBuf, limit_bytes: u64, limit_key: &'static str) -> Arc<Spool>;
        fn open_in(directory: &Path) -> io::Result<File>;
        fn create(self: &Arc<Self>, start: u64) -> io::Result<SpoolFile>;
        fn restore(self: &Arc<Self>, file: File, start: u64) -> io::Result<SpoolFile>;
        fn used_bytes(self: &Self) -> u64;
        fn has_space_for(self: &Self, bytes: u64) -> bool;
        fn is_half_full(self: &Self) -> bool;
        fn is_nearly_full(self: &Self) -> bool;
    }
    impl SpoolFile {
        fn range(self: &Self) -> Range<u64>;
        fn read(self: &Self, range: Range<u64>) -> io::Result<Bytes>;
        fn write(self: &mut Self, offset: u64, data: &[u8]) -> io::Result<()>;
        fn resize(self: &mut Self, range: Range<u64>) -> io::Result<()>;
    }
    impl Writer {
        async fn create(files: Files, path: GfsPath, options: Begin, config: WriterConfig) -> Result<Writer>;
        fn append(files: Files, file: &Entry, options: Begin, config: WriterConfig) -> Writer;
        fn flush(self: &mut Self, flush: Flush) -> BoxFuture<'_, bool>;
        fn flush_due_in(self: &Self) -> Option<Duration>;
        fn publish_flushed(self: &mut Self) -> BoxFuture<'_, Result<Option<FileError>>>;
        fn publish(self: &mut Self) -> BoxFuture<'_, Result<()>>;
        fn set_path(self: &mut Self, path: GfsPath);
    }
}

fn writes(pipeline: &mut Pipeline, writer: &mut Writer, data: &[u8], memory: &Arc<Semaphore>) {
    fn completes(_: BoxFuture<'_, Result<()>>) {}
    completes(pipeline.write(data, memory));
    completes(writer.write(data));
}

const _: u64 = policy::STREAM_AFTER_BYTES;
const _: Duration = policy::STREAM_RETRY_DELAY;
const _: Backoff = policy::RETRY;
const _: fn(Duration, u64) -> Duration = policy::commit_delay;
const _: fn(&FileError) -> bool = policy::is_transient;
