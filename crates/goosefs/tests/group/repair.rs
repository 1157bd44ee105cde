//! A worker repairs a damaged block of an unpersisted file from another worker's copy. A read that was corrupted on its
//! way from the store must fail instead of continuing on another worker.

use crate::group::path;
use crate::group::support::Group;
use crate::group::writes::write;
use crate::support::{BUCKET, Bucket, block_files, files, read_all};
use client::{ClientConfig, FileSystem};
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::time::Duration;
use testkit::data::Data;
use testkit::eventually_async;
use testkit::proxy::{Fault, Rule, Side};
use types::WriteType;

const TIMEOUT: Duration = Duration::from_secs(60);
const FILES: usize = 6;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_replica_of_an_unpersisted_file_is_repaired_from_the_other() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut group = Group::format(dir.path(), &["goosefs.master.worker.list.lifetime=1s"]);
    group.worker_count = 2;
    group.start_all();
    // Disable automatic persisting.
    let config = ClientConfig { replicas: 2, replicas_min: 2, persist_wait: None, ..group.client_config() };
    let fs = FileSystem::connect(config).await.expect("a leader is elected");
    let data = Data::new(85).bytes(0, 300_000).to_vec();
    for n in 0..FILES {
        write(&fs, &format!("/file-{n}"), &data, WriteType::AsyncThrough).await.expect("written");
    }
    group.stop_worker(0);
    let blocks = dir.path().join("worker0");
    let mut files = [block_files(&blocks), files(&blocks, "meta")].concat();
    files.sort();
    assert_eq!(files.len(), 2 * FILES);
    // Corrupt the checksums of every second block, and a piece of each other block.
    for (n, file) in files.iter().enumerate().filter(|(n, _)| n % 4 == 0 || n % 4 == 3) {
        let file = File::options().read(true).write(true).open(file).expect("the file exists");
        let mut byte = [0];
        file.read_exact_at(&mut byte, 20).expect("readable");
        file.write_all_at(&[byte[0] ^ 1 << (n % 8)], 20).expect("writable");
    }
    group.start_worker_again(0);
    eventually_async(TIMEOUT, || async { group.worker_metric(0, "healed_pieces") == Some(FILES as u64) }).await;
    assert!(fs.damaged_files().await.expect("listed").is_empty());
    // The repaired worker has all the data without the other worker.
    group.stop_worker(1);
    for n in 0..FILES {
        let reader = fs.open(&path(&format!("/file-{n}"))).await.expect("found");
        assert!(reader.read_at(0, 300_000).await.expect("read") == data, "file {n}");
    }
}

/// The worker detects the corruption only at the end of the object, when it has delivered most of it. If the read
/// continued on the other worker, intact bytes would follow corrupt ones.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_object_corrupted_in_transit_must_be_read_again_from_the_start() {
    let dir = tempfile::tempdir().expect("a directory");
    let bucket = Bucket::start(&dir.path().join("s3"));
    let mut group = Group::format(&dir.path().join("group"), &[]);
    group.worker_count = 2;
    group.start_all();
    let fs = FileSystem::connect(group.client_config()).await.expect("a leader is elected");
    fs.create_namespace(bucket.namespace("ns")).await.expect("the namespace is created");
    // These reads teach each worker that the store's ETags are checksums.
    for n in 0..20 {
        bucket.store.put(BUCKET, &format!("short-{n}"), &[n]).expect("put");
        assert_eq!(read_all(&fs, &path(&format!("/ns/short-{n}"))).await.expect("read"), [n]);
    }
    let content = Data::new(88).bytes(0, 5 << 20).to_vec();
    bucket.store.put(BUCKET, "long", &content).expect("put");
    // Throttle the store, so that the first bytes are delivered long before the end arrives.
    bucket.proxy.set_bandwidth(Some(10 << 20));
    let flip = Fault::Flip { side: Side::Response, at: 70_000 };
    let flip = bucket.proxy.inject(Rule::once(flip).method("GET").path("/long"));
    let mut reader = fs.open(&path("/ns/long")).await.expect("opened");
    let error = loop {
        match reader.next_chunk().await {
            Ok(more) => assert!(more.is_some(), "the read ended without an error after {} bytes", reader.position()),
            Err(error) => break error,
        }
    };
    assert!(reader.position() > 0 && error.to_string().contains("read it again from its beginning"), "{error}");
    assert_eq!(bucket.proxy.hits(flip), 1);
    assert!(read_all(&fs, &path("/ns/long")).await.expect("a new read succeeds") == content);
}
