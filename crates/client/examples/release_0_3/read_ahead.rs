//! The `read_ahead` module, which is exported but not documented.

use bytes::Bytes;
use client::read_ahead::{ChunkPolicy, ChunkReadAhead, RangePolicy, RangeReader, StreamPolicy, StreamReadAhead};
use client::{Reader, Result};
use futures::future::BoxFuture;
use std::fmt::Debug;
use std::ops::Range;
use std::sync::Arc;
use tokio::sync::Semaphore;

type Fetched<T> = std::result::Result<T, String>;

structs! {
    RangePolicy: Copy, Debug { tail_bytes_max: u64, inner_bytes_max: u64 }
    StreamPolicy: Copy, Debug { chunk_bytes: u64, queued_chunks: usize, run_bytes: u64, first_run_bytes: u64 }
    ChunkPolicy: Copy, Debug { chunk_bytes: u64, window_bytes: u64, small_read_bytes: u64 }
}

traits! {
    ChunkReadAhead<String>;
    RangeReader;
    StreamReadAhead;
}

functions! {
    impl ChunkReadAhead<String> {
        fn new(
            policy: ChunkPolicy, file_bytes: u64, budget: &'static Semaphore,
            spawn_fetch: impl Fn(Range<u64>) -> BoxFuture<'static, Fetched<Bytes>> + Send + Sync + 'static,
        ) -> ChunkReadAhead<String>;
        async fn read(self: &Self, range: &Range<u64>, is_cold: bool) -> Fetched<Vec<Bytes>>;
        async fn read_exactly(self: &Self, range: &Range<u64>) -> Fetched<Vec<Bytes>>;
        fn reset(self: &Self);
        fn release_if_idle(self: &Self);
    }
    impl RangePolicy {
        fn is_single_read(self: &Self, range: &Range<u64>, file_bytes: u64) -> bool;
    }
    impl RangeReader {
        fn new(reader: Reader, range: Range<u64>, policy: &RangePolicy) -> RangeReader;
        async fn next_chunk(self: &mut Self) -> Result<Option<Bytes>>;
    }
    impl StreamReadAhead {
        fn new(policy: StreamPolicy, reader: &Reader, budget: Arc<Semaphore>) -> StreamReadAhead;
        async fn read(
            self: &mut Self, range: &Range<u64>, open: impl FnOnce() -> Result<Reader> + Send,
        ) -> Result<Option<Vec<Bytes>>>;
    }
}
