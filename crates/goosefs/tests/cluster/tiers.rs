//! A worker with a memory tier above an SSD tier.

use crate::cluster::short_circuit::write;
use crate::support::{Bucket, Pair, block_files, path, read_all};
use client::NewNamespace;
use std::path::{Path, PathBuf};
use std::time::Duration;
use testkit::data::Data;
use testkit::eventually_async;
use types::{ReadPolicy, WriteType};

const TIMEOUT: Duration = Duration::from_secs(60);
const FILES: u64 = 16;
const HOT_FILES: u64 = 4;

/// Starts a worker with 16 MB of memory above 200 MB of SSD. Also returns the directories of the two tiers.
fn start_with_two_tiers(dir: &Path) -> (Pair, [PathBuf; 2]) {
    let tier = |level: u8, alias: &str, quota: &str| {
        let key = format!("goosefs.worker.tieredstore.level{level}");
        let path = dir.join(alias);
        [
            format!("{key}.alias={alias}"),
            format!("{key}.dirs.path={}", path.display()),
            format!("{key}.dirs.quota={quota}"),
        ]
    };
    let settings = [tier(0, "MEM", "16MB"), tier(1, "SSD", "200MB")].concat();
    let settings = settings.iter().map(String::as_str).chain(["goosefs.worker.tieredstore.levels=2"]);
    let pair = Pair::start_with(&dir.join("goosefs"), &settings.collect::<Vec<_>>());
    (pair, ["MEM", "SSD"].map(|alias| dir.join(alias)))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn blocks_are_demoted_to_the_ssd_and_promoted_when_read_again() {
    let dir = tempfile::tempdir().expect("a directory");
    let (pair, _) = start_with_two_tiers(dir.path());
    let fs = pair.client().await;
    let (data, count) = (Data::new(77), |name: &str| pair.worker_metric(name).expect("the metric exists"));
    let (file, content) = (|n| path(&format!("/file-{n}")), |n| data.bytes(n * 1_000, 2_000_000));
    for n in 0..FILES {
        write(&fs, &file(n), &content(n), WriteType::CacheThrough).await;
    }
    eventually_async(TIMEOUT, || async { count("demoted_blocks_total") > 0 }).await;
    for n in 0..FILES {
        assert!(read_all(&fs, &file(n)).await.expect("read") == content(n), "file {n}");
    }
    assert_eq!((count("evicted_blocks_total"), count("fetch_bytes_total")), (0, 0), "all files must stay cached");
    // Read a small group of files twice in a row. The group rotates, so that some of its files eventually start on the
    // SSD.
    let mut first = 0;
    eventually_async(TIMEOUT, || {
        first = (first + HOT_FILES) % FILES;
        let (fs, file, content, count) = (&fs, &file, &content, &count);
        async move {
            for n in (first..first + HOT_FILES).chain(first..first + HOT_FILES) {
                assert!(read_all(fs, &file(n)).await.expect("read") == content(n), "file {n}");
            }
            count("promoted_blocks_total") > 0
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cache_only_files_fill_memory_and_then_the_ssd() {
    let dir = tempfile::tempdir().expect("a directory");
    let (pair, dirs) = start_with_two_tiers(dir.path());
    let fs = pair.client().await;
    let (data, file) = (Data::new(79), |n| path(&format!("/file-{n}")));
    let content = |n| data.bytes(n * 1_000, 3_000_000);
    for n in 0..FILES {
        write(&fs, &file(n), &content(n), WriteType::MustCache).await;
    }
    for n in 0..FILES {
        assert!(read_all(&fs, &file(n)).await.expect("read") == content(n), "file {n}");
    }
    assert!(dirs.iter().all(|dir| !block_files(dir).is_empty()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cache_promote_moves_read_blocks_to_memory() {
    let dir = tempfile::tempdir().expect("a directory");
    let bucket = Bucket::start(&dir.path().join("s3"));
    let (pair, [memory, ssd]) = start_with_two_tiers(dir.path());
    let fs = pair.client().await;
    let namespace = NewNamespace { read_policy: Some(ReadPolicy::CachePromote), ..bucket.namespace("ns") };
    fs.create_namespace(namespace).await.expect("the namespace is created");
    let (data, file) = (Data::new(78), |n| path(&format!("/ns/file-{n}")));
    let content = |n| data.bytes(n * 1_000, 2_000_000);
    for n in 0..FILES {
        write(&fs, &file(n), &content(n), WriteType::CacheThrough).await;
    }
    let is_in = |dir: &Path, n| {
        let content = content(n);
        block_files(dir).iter().any(|file| std::fs::read(file).is_ok_and(|bytes| bytes == content))
    };
    eventually_async(TIMEOUT, || async { is_in(&ssd, 0) }).await;
    // Read each file once. Together they exceed the memory tier.
    for n in 0..FILES {
        assert!(read_all(&fs, &file(n)).await.expect("read") == content(n), "file {n}");
        eventually_async(TIMEOUT, || async { is_in(&memory, n) }).await;
    }
}
