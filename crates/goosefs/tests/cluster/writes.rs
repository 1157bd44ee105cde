//! Writes while the only worker is full or waits for its store.

use crate::cluster::short_circuit::write;
use crate::support::{Bucket, Pair, path, read_all};
use client::{ClientConfig, FileSystem, Result, WriteOptions};
use std::time::Duration;
use testkit::data::Data;
use testkit::proxy::{Fault, Rule};
use types::{ErrorKind, WriteType};

async fn try_write(fs: &FileSystem, name: &str, data: &[u8]) -> Result<()> {
    let options = WriteOptions { write_type: Some(WriteType::MustCache), ..WriteOptions::default() };
    let mut writer = fs.create(&path(name), options).await?;
    match writer.write(data).await {
        Ok(()) => writer.close().await,
        Err(error) => writer.cancel().await.and(Err(error)),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_asynchronous_write_goes_to_the_store_when_every_worker_is_full() {
    let dir = tempfile::tempdir().expect("a directory");
    let pair = Pair::start_with(dir.path(), &["goosefs.worker.tieredstore.level0.dirs.quota=16MB"]);
    // Make the client try the worker regardless of the free space that it reports.
    let config = ClientConfig { worker_remain_bytes: 0, worker_remain_ratio: 0.0, ..pair.client_config() };
    let fs = FileSystem::connect(config).await.expect("the master responds");
    let data = Data::new(74).bytes(0, 5_000_000).to_vec();
    for n in 0..5 {
        try_write(&fs, &format!("/cached-{n}"), &data[..3_000_000]).await.expect("the file fits");
    }
    let mut refused = None;
    for n in 5..64 {
        // The worker may accept this write and then refuse it after some of its bytes.
        write(&fs, &path(&format!("/async-{n}")), &data[..500_000], WriteType::AsyncThrough).await;
        // Fill the cache to the last piece, so that no other block fits.
        refused = try_write(&fs, &format!("/cached-{n}"), &data[..60_000]).await.err();
        if refused.is_some() {
            break;
        }
    }
    let error = refused.expect("64 files must not fit");
    assert_eq!(error.kind(), ErrorKind::Full, "{error}");
    assert!(error.to_string().contains(&pair.worker_addr().to_string()), "{error}");
    for (name, length) in [("small", 100_000), ("large", data.len())] {
        write(&fs, &path(&format!("/{name}")), &data[..length], WriteType::AsyncThrough).await;
        let stored = std::fs::read(pair.root_store().join(name)).expect("the object exists immediately");
        assert!(stored == data[..length], "{name}");
        assert!(read_all(&fs, &path(&format!("/{name}"))).await.expect("read") == data[..length], "{name}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_worker_that_waits_for_a_slow_store_is_not_treated_as_hung() {
    let dir = tempfile::tempdir().expect("a directory");
    let (bucket, pair) = (Bucket::start(&dir.path().join("s3")), Pair::start(&dir.path().join("goosefs")));
    let fs = pair.client().await;
    fs.create_namespace(bucket.namespace("ns")).await.expect("the namespace is created");
    // The delay exceeds the client's timeout for a hung worker.
    bucket.proxy.inject(Rule::once(Fault::Delay(Duration::from_secs(16))).method("PUT"));
    let data = Data::new(75).bytes(0, 3_000_000).to_vec();
    write(&fs, &path("/ns/slow"), &data, WriteType::Through).await;
    assert!(bucket.object("slow").expect("the object exists") == data);
}
