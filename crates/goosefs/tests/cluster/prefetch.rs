//! Prefetching for a job that reads the files of a directory in name order.

use crate::support::{BUCKET, Bucket, Pair, path, read_all};
use client::{FileStatus, FileSystem};
use std::time::Duration;
use testkit::eventually_async;

const TIMEOUT: Duration = Duration::from_secs(30);
const FILES: usize = 40;

fn content(number: usize) -> Vec<u8> {
    format!("{number} ").repeat(20_000).into_bytes()
}

async fn read(fs: &FileSystem, file: &FileStatus, number: usize) {
    assert!(read_all(fs, &file.path).await.expect("read") == content(number), "{}", file.path);
}

/// Returns how many of the files are cached.
async fn cached_count(fs: &FileSystem, files: &[FileStatus]) -> usize {
    let blocks: Vec<_> = files.iter().flat_map(|file| &file.blocks).map(|block| block.block).collect();
    fs.cached_blocks(&blocks).await.expect("the worker responds").len()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reading_a_directory_in_order_prefetches_the_next_files() {
    let dir = tempfile::tempdir().expect("a directory");
    let bucket = Bucket::start(&dir.path().join("s3"));
    for number in 0..FILES {
        for prefix in ["in-order", "anywhere"] {
            bucket.store.put(BUCKET, &format!("{prefix}/part-{number:05}"), &content(number)).expect("put");
        }
    }
    let pair = Pair::start(&dir.path().join("goosefs"));
    let fs = pair.client().await;
    fs.create_namespace(bucket.namespace("ns")).await.expect("the namespace is created");

    let files = fs.list_all(&path("/ns/anywhere")).await.expect("listed");
    for number in [7, 30, 2, 19, 38, 11, 25, 3] {
        read(&fs, &files[number], number).await;
    }
    // The worker sends fetched bytes before it has cached them.
    eventually_async(TIMEOUT, || async { cached_count(&fs, &files).await >= 8 }).await;
    assert_eq!(cached_count(&fs, &files).await, 8, "only the files that were read are cached");

    let files = fs.list_all(&path("/ns/in-order")).await.expect("listed");
    for (number, file) in files.iter().enumerate() {
        if number >= 4 {
            eventually_async(TIMEOUT, || async { cached_count(&fs, &files[..=number]).await == number + 1 }).await;
        }
        read(&fs, file, number).await;
    }
    let used = || pair.worker_metric("ahead_used_bytes_total").expect("the metric exists");
    let prefetched_bytes: usize = (4..FILES).map(|number| content(number).len()).sum();
    let prefetched_bytes = i64::try_from(prefetched_bytes).expect("the number fits");
    // The worker counts a read when it ends, which can be after the client has its bytes.
    eventually_async(TIMEOUT, || async { used() >= prefetched_bytes }).await;
    assert_eq!(used(), prefetched_bytes);
}
