//! Memory, permits and crash recovery of uploads, against an S3 server.

use crate::support::{S3, layered};
use async_trait::async_trait;
use parking_lot::Mutex;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::Semaphore;
use ufs::conformance::{get, key, pattern, put};
use ufs::{Key, LayerOptions, Reservation, UnderStore, UploadBuffers, UploadLog, WriteOptions, Writer};

struct Budget {
    free: Arc<Semaphore>,
    spills: AtomicUsize,
}

impl UploadBuffers for Budget {
    fn try_reserve(&self, bytes: u64) -> Option<Reservation> {
        Some(Box::new(self.free.clone().try_acquire_many_owned(bytes.try_into().ok()?).ok()?))
    }
    fn spill_file(&self) -> io::Result<std::fs::File> {
        self.spills.fetch_add(1, Ordering::Relaxed);
        tempfile::tempfile()
    }
    fn spill_dir(&self) -> &Path {
        Path::new("spills")
    }
}

struct NoSpace;

impl UploadBuffers for NoSpace {
    fn try_reserve(&self, _: u64) -> Option<Reservation> {
        None
    }
    fn spill_file(&self) -> io::Result<std::fs::File> {
        Err(io::ErrorKind::StorageFull.into())
    }
    fn spill_dir(&self) -> &Path {
        Path::new("spills")
    }
}

/// Memory and a disk that each refuse every other request.
#[derive(Default)]
struct Intermittent {
    reservations: AtomicUsize,
    spills: AtomicUsize,
}

impl UploadBuffers for Intermittent {
    fn try_reserve(&self, _: u64) -> Option<Reservation> {
        self.reservations.fetch_add(1, Ordering::Relaxed).is_multiple_of(2).then(|| Box::new(()) as Reservation)
    }
    fn spill_file(&self) -> io::Result<std::fs::File> {
        tempfile::tempfile()
    }
    fn spill_dir(&self) -> &Path {
        Path::new("spills")
    }
    fn can_spare(&self, _: &std::fs::File, _: u64) -> bool {
        self.spills.fetch_add(1, Ordering::Relaxed).is_multiple_of(2)
    }
    fn try_use_reserve(&self) -> bool {
        false
    }
}

#[derive(Default)]
struct Log(Mutex<Vec<(Key, String)>>);

#[async_trait]
impl UploadLog for Log {
    async fn begun(&self, key: &Key, id: &str) -> io::Result<()> {
        self.0.lock().push((key.clone(), id.to_owned()));
        Ok(())
    }
    async fn ended(&self, _: &Key, id: &str) {
        self.0.lock().retain(|(_, open)| open != id);
    }
}

/// Writes the files round-robin from one task, with 1 MiB of memory and two permits of each kind.
async fn write_round_robin(file_count: usize, file_bytes: usize) {
    const BUDGET_BYTES: usize = 1 << 20;
    const STEP_BYTES: usize = 100_003;
    let s3 = S3::start();
    let store = layered(s3.store("s3://bucket"), LayerOptions { streams_max: 2, writes_max: 2, ..Default::default() });
    let budget = Arc::new(Budget { free: Arc::new(Semaphore::new(BUDGET_BYTES)), spills: AtomicUsize::new(0) });
    let options = WriteOptions { buffers: Some(budget.clone()), ..WriteOptions::default() };
    let all = pattern(file_bytes + file_count, 1);
    let content = |file: usize| all.slice(file..file + file_bytes);
    let mut writers = Vec::new();
    for file in 0..file_count {
        writers.push(store.write(&key(&file.to_string()), options.clone()).await.expect("a writer"));
    }
    for start in (0..file_bytes).step_by(STEP_BYTES) {
        for (file, writer) in writers.iter_mut().enumerate() {
            writer.write(content(file).slice(start..file_bytes.min(start + STEP_BYTES))).await.expect("a write");
        }
        assert!(start > 0 || budget.free.available_permits() < BUDGET_BYTES, "buffered bytes are charged");
    }
    put(&store, "other", "x").await;
    assert_eq!(get(&store, "other").await, "x", "open writers hold no permits");
    for (file, writer) in writers.iter_mut().enumerate() {
        writer.finish().await.expect("the upload completes");
        assert!(get(&store, &file.to_string()).await == content(file), "file {file}");
    }
    assert!(budget.spills.load(Ordering::Relaxed) >= file_count);
    assert_eq!(budget.free.available_permits(), BUDGET_BYTES);
}

#[tokio::test]
async fn many_open_files_complete_on_a_small_budget() {
    write_round_robin(256, 150_000).await;
}

#[tokio::test]
async fn parts_larger_than_the_budget_are_streamed_from_disk() {
    write_round_robin(2, 17 << 20).await;
}

#[tokio::test]
async fn a_part_that_alternates_between_memory_and_disk_keeps_its_order() {
    let s3 = S3::start();
    let store = s3.store("s3://bucket");
    let buffers = Arc::new(Intermittent::default());
    let options = WriteOptions { buffers: Some(buffers.clone()), ..WriteOptions::default() };
    let content = pattern(600_000, 1);
    let mut writer = store.write(&key("o"), options).await.expect("a writer");
    for piece in content.chunks(100_000) {
        writer.write(content.slice_ref(piece)).await.expect("a write");
    }
    writer.finish().await.expect("the upload completes");
    assert!(get(&*store, "o").await == content);
    assert!(buffers.spills.load(Ordering::Relaxed) > 2);
}

#[tokio::test]
async fn a_failed_spill_fails_the_upload_and_publishes_nothing() {
    let s3 = S3::start();
    let options = WriteOptions { buffers: Some(Arc::new(NoSpace)), ..WriteOptions::default() };
    let mut writer = s3.store("s3://bucket").write(&key("o"), options).await.expect("a writer");
    let error = writer.write("x".into()).await.expect_err("no space");
    assert_eq!(error.kind(), types::ErrorKind::Full);
    assert!(error.to_string().contains("spills") && !error.to_string().contains("store is full"), "{error}");
    writer.finish().await.expect_err("bytes are missing");
    assert!(s3.server.keys("bucket", "").is_empty());
}

#[tokio::test]
async fn a_logged_upload_can_be_aborted_without_touching_others() {
    let s3 = S3::start();
    let store = layered(s3.store("s3://bucket/prefix"), LayerOptions::default());
    let log = Arc::new(Log::default());
    let begin = async || -> Box<dyn Writer> {
        let options = WriteOptions { log: Some(log.clone()), ..WriteOptions::default() };
        let mut writer = store.write(&key("o"), options).await.expect("a writer");
        writer.write(vec![1; ufs::PART_BYTES_MIN + 1].into()).await.expect("a write");
        writer
    };
    let (crashed, mut other) = (begin().await, begin().await);
    let (name, id) = log.0.lock()[0].clone();
    for _ in 0..2 {
        store.abort_upload(&name, &id).await.expect("aborting is idempotent");
        assert_eq!(s3.server.open_uploads(), 1);
    }
    other.finish().await.expect("the other upload is intact");
    store.abort_upload(&name, "").await.expect_err("an empty id");
    assert_eq!(*log.0.lock(), [(name, id)]);
    drop(crashed);
    let is_empty = async || log.0.lock().is_empty();
    testkit::try_eventually_async(Duration::from_secs(20), is_empty).await.expect("a drop ends the record");
}
