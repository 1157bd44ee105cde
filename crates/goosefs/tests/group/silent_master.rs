//! A master that accepts connections but never responds must not cut workers off from the leader.

use crate::group::support::{Group, TIMEOUT};
use crate::support::{path, read_all};
use client::{FileSystem, WriteOptions};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_worker_reaches_the_leader_when_the_first_listed_master_is_silent() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut group = Group::start(dir.path(), &[]);
    group.master(0).pause().expect("paused");
    testkit::eventually(TIMEOUT, || [1, 2].iter().any(|n| group.metric(*n, "Master.IsLeader") == Some(1)));
    group.restart_workers();

    let fs = FileSystem::connect(group.client_config()).await.expect("connected");
    let mut writer = fs.create(&path("/file"), WriteOptions::default()).await.expect("created");
    writer.write(b"content").await.expect("written");
    writer.close().await.expect("closed");
    assert_eq!(read_all(&fs, &path("/file")).await.expect("read"), b"content");
}
