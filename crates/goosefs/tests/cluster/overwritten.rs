//! First reads of objects that were overwritten in the bucket after they were listed.

use crate::support::{BUCKET, Bucket, Local, path, read_all};
use client::{Remove, WriteOptions};
use futures::{StreamExt, stream};
use types::WriteType;

const NEW: &[u8] = b"the new, longer content";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_read_path_follows_an_overwritten_object() {
    let dir = tempfile::tempdir().expect("a directory");
    let (bucket, local) = (Bucket::start(&dir.path().join("s3")), Local::start(&dir.path().join("goosefs")));
    let fs = local.client().await;
    fs.create_namespace(bucket.namespace("ns")).await.expect("created");
    let overwritten = async |key: &str| {
        bucket.store.put(BUCKET, key, b"old content").expect("put");
        let old = fs.status(&path(&format!("/ns/{key}"))).await.expect("loaded");
        bucket.store.put(BUCKET, key, NEW).expect("put");
        old
    };
    let open = async |key: &str| fs.open(&overwritten(key).await.path).await.expect("opened");

    assert_eq!(read_all(&fs, &overwritten("a/stream").await.path).await.expect("read"), NEW);

    let reader = open("b/positioned").await;
    let (first, second) = tokio::join!(reader.read_at(0, 100), reader.read_at(4, 3));
    assert_eq!([first.expect("read"), second.expect("read")], [NEW, b"new"]);
    assert_eq!(reader.status().length, NEW.len() as u64);

    assert_eq!(open("c/ranges").await.read_ranges(&[0..3, 4..7]).await.expect("read"), ["the", "new"]);

    let many: Vec<_> = fs.read_many(stream::iter([overwritten("d/many").await.path])).collect().await;
    assert_eq!(many[0].1.as_ref().expect("read"), NEW);

    let mut loaded = 0;
    fs.load(&overwritten("e/load").await, |block| loaded += block.bytes).await.expect("loaded");
    assert_eq!(loaded, NEW.len() as u64);

    // The master already knows the new version when the second reader starts.
    let early = open("f/shared").await;
    read_all(&fs, &path("/ns/f/shared")).await.expect("read");
    assert_eq!(early.read_at(0, 100).await.expect("read"), NEW);

    let reader = open("g/length").await;
    let error = reader.read_at(0, reader.status().length).await.expect_err("the result would be truncated");
    assert!(error.is_stale(), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reader_does_not_follow_another_file_that_took_the_name() {
    let dir = tempfile::tempdir().expect("a directory");
    let (bucket, local) = (Bucket::start(&dir.path().join("s3")), Local::start(&dir.path().join("goosefs")));
    let (fs, name) = (local.client().await, path("/ns/f"));
    fs.create_namespace(bucket.namespace("ns")).await.expect("created");
    bucket.store.put(BUCKET, "f", b"old").expect("put");
    let reader = fs.open(&name).await.expect("opened");

    fs.remove(&name, Remove::default()).await.expect("removed");
    let options = WriteOptions { write_type: Some(WriteType::CacheThrough), ..WriteOptions::default() };
    let mut writer = fs.create(&name, options).await.expect("created");
    writer.write(b"new").await.expect("written");
    writer.close().await.expect("closed");

    let error = reader.read_at(0, 3).await.expect_err("the opened file was removed");
    assert!(error.is_stale(), "{error}");
}
