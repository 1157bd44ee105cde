//! Store operations that are in progress when the leader dies continue under the next leader: persists, and the rename
//! of a tree.

use crate::group::support::{Group, TIMEOUT};
use crate::group::{content, path};
use crate::support::Bucket;
use client::{FileSystem, WriteOptions};
use std::time::Duration;
use testkit::eventually_async;
use types::WriteType;

const FILES: u64 = 30;
/// The store's latency, which keeps operations in progress long enough.
const LATENCY: Duration = Duration::from_millis(30);

async fn write(fs: &FileSystem, name: &str, kind: WriteType, data: &[u8]) {
    let options = WriteOptions { write_type: Some(kind), recursive: true, ..WriteOptions::default() };
    let mut writer = fs.create(&path(name), options).await.expect("created");
    writer.write(data).await.expect("written");
    writer.close().await.expect("closed");
}

async fn read(fs: &FileSystem, name: &str) -> Vec<u8> {
    let mut reader = fs.open(&path(name)).await.expect("found");
    let mut data = Vec::new();
    while let Some(chunk) = reader.next_chunk().await.expect("read") {
        data.extend_from_slice(&chunk);
    }
    data
}

/// Kills the leader, and restarts it once another master leads.
fn fail_over(group: &mut Group) {
    let leader = group.leader();
    group.kill9(leader);
    group.leader();
    group.start_master(leader);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pending_persists_finish_under_the_next_leader() {
    let dir = tempfile::tempdir().expect("a directory");
    let bucket = Bucket::start(&dir.path().join("s3"));
    let mut group = Group::start(&dir.path().join("group"), &[]);
    let fs = FileSystem::connect(group.client_config()).await.expect("a leader is elected");
    fs.create_namespace(bucket.namespace("ns")).await.expect("the namespace is created");
    bucket.proxy.set_latency(LATENCY);
    for n in 0..FILES {
        write(&fs, &format!("/ns/f{n}"), WriteType::AsyncThrough, &content(n)).await;
        // Fail over halfway, and again when all writes are acknowledged.
        if n == FILES / 2 {
            fail_over(&mut group);
        }
    }
    fail_over(&mut group);
    for n in 0..FILES {
        eventually_async(TIMEOUT, || async {
            bucket.object(&format!("f{n}")).is_some_and(|object| object == content(n))
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_tree_rename_finishes_under_the_next_leader() {
    let dir = tempfile::tempdir().expect("a directory");
    let bucket = Bucket::start(&dir.path().join("s3"));
    let mut group = Group::start(&dir.path().join("group"), &[]);
    let fs = FileSystem::connect(group.client_config()).await.expect("a leader is elected");
    fs.create_namespace(bucket.namespace("ns")).await.expect("the namespace is created");
    for n in 0..FILES {
        write(&fs, &format!("/ns/old/f{n}"), WriteType::Through, &content(n)).await;
    }
    bucket.proxy.set_latency(LATENCY * 10);
    let renaming = fs.clone();
    let rename = tokio::spawn(async move { renaming.rename(&path("/ns/old"), &path("/ns/new")).await });
    let is_recorded = || async { fs.tree_operations().await.expect("listed").iter().any(|it| it.objects > 0) };
    eventually_async(TIMEOUT, is_recorded).await;
    fail_over(&mut group);
    bucket.proxy.set_latency(Duration::ZERO);
    rename.await.expect("no panic").expect("renamed");
    for n in 0..FILES {
        assert!(bucket.object(&format!("new/f{n}")).is_some_and(|object| object == content(n)), "object {n}");
        assert!(bucket.object(&format!("old/f{n}")).is_none(), "source {n}");
    }
    for n in 0..FILES {
        assert!(read(&fs, &format!("/ns/new/f{n}")).await == content(n), "file {n}");
    }
    assert!(fs.find(&path("/ns/old")).await.expect("the request succeeds").is_none(), "the old name must be gone");
}
