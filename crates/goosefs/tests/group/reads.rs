//! Reads under faults. Cached data stays readable without a quorum of masters, and reads fail over from a slow or hung
//! worker.
//!
//! Tests whose names end in `_timed` depend on measured latency, so `.config/nextest.toml` runs them alone.

use crate::group::support::{Group, MASTERS, TIMEOUT};
use crate::group::{content, path};
use client::{ClientConfig, FileStatus, FileSystem, Reader, WriteOptions};
use futures::future::join_all;
use std::time::Duration;
use testkit::{data::Data, eventually, eventually_async};
use tokio::time::timeout;
use types::{ErrorKind, WriteType};

/// The number of blocks in the test file.
const BLOCKS: u64 = 4;
/// The minimum number of whole-file reads while there is no leader. It exceeds the number of unfinished streams that a
/// connection tolerates.
const READS: usize = 1000;

/// The number of readers that are dropped before the end. It exceeds the number that a connection tolerates by default.
const DROPPED: usize = 5000;

async fn read_all(mut reader: Reader) -> Vec<u8> {
    let mut data = Vec::new();
    while let Some(chunk) =
        reader.next_chunk().await.unwrap_or_else(|error| panic!("cannot read a cached block: {error}"))
    {
        data.extend_from_slice(&chunk);
    }
    data
}

async fn write_cached_blocks(fs: &FileSystem, data: &[u8]) -> FileStatus {
    let block_bytes = Some(u64::try_from(data.len()).expect("the number fits").div_ceil(BLOCKS));
    let options = WriteOptions { write_type: Some(WriteType::MustCache), block_bytes, ..WriteOptions::default() };
    let mut writer = fs.create(&path("/cached"), options).await.expect("created");
    writer.write(data).await.expect("written");
    writer.close().await.expect("closed");
    let status = fs.status(&path("/cached")).await.expect("found");
    assert_eq!(u64::try_from(status.blocks.len()).expect("the count fits"), BLOCKS);
    status
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn thousands_of_dropped_readers_do_not_break_the_connection() {
    let dir = tempfile::tempdir().expect("a directory");
    let group = Group::start(dir.path(), &[]);
    let config = ClientConfig { read_chunk_bytes: 4096, ..group.client_config() };
    let fs = FileSystem::connect(config).await.expect("a leader is elected");
    let data = content(1);
    let status = write_cached_blocks(&fs, &data).await;
    let reader = || fs.open_status(status.clone()).expect("a complete file");
    for number in 0..DROPPED {
        let first = reader().next_chunk().await.unwrap_or_else(|error| panic!("reader {number}: {error}"));
        assert!(first.is_some_and(|first| data.starts_with(&first)));
    }
    assert!(read_all(reader()).await == data);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cached_blocks_are_readable_without_a_leader() {
    let dir = tempfile::tempdir().expect("a directory");
    // The worker's cached permissions expire while there is no leader.
    let mut group = Group::start(dir.path(), &["goosefs.master.right.lifetime=500ms"]);
    let fs = FileSystem::connect(group.client_config()).await.expect("a leader is elected");
    let data = content(1);
    let status = write_cached_blocks(&fs, &data).await;
    let read_now = || read_all(fs.open_status(status.clone()).expect("a complete file"));
    assert!(read_now().await == data);
    // Keep one established connection, and one reader in the middle of the file.
    let mut in_progress = fs.open_status(status.clone()).expect("a complete file");
    let first = in_progress.next_chunk().await.expect("read").expect("not empty");
    let leader = group.leader();
    let killed = [leader, (leader + 1) % MASTERS];
    killed.iter().for_each(|n| group.kill9(*n));
    let survivor = (leader + 2) % MASTERS;
    eventually(TIMEOUT, || group.metric(survivor, "Master.IsLeader") == Some(0));
    let resolves = || group.worker_metric(0, "resolves").expect("the worker responds");
    let before = resolves();
    let mut reads = 0;
    // Continue until the worker has tried twice to renew its permissions without a leader to confirm them.
    while reads < READS || resolves() < before + 2 {
        assert!(read_now().await == data, "read {reads}");
        reads += 1;
    }
    let rest = read_all(in_progress).await;
    assert!([first.to_vec(), rest].concat() == data, "the reader that was in progress");
    assert_eq!(group.metric(survivor, "Master.IsLeader"), Some(0), "there was no leader during the reads");
    killed.iter().for_each(|n| group.start_master(*n));
    group.leader();
    assert!(read_all(fs.open(&path("/cached")).await.expect("there is a leader again")).await == data);
}

/// Writes a file of one block that is replicated on two workers.
async fn write_replicated(group: &Group, data: &[u8]) -> (FileSystem, FileStatus) {
    let ignore_free_space = ClientConfig { worker_remain_bytes: 0, worker_remain_ratio: 0.0, ..group.client_config() };
    let config = ClientConfig { replicas: 2, replicas_min: 2, ..ignore_free_space };
    let fs = FileSystem::connect(config).await.expect("a leader is elected");
    let (write_type, block_bytes) = (Some(WriteType::AsyncThrough), Some(32 << 20));
    let options = WriteOptions { write_type, block_bytes, ..WriteOptions::default() };
    let mut writer = fs.create(&path("/twice"), options).await.expect("created");
    writer.write(data).await.expect("written");
    writer.close().await.expect("closed");
    let status = eventually_async(TIMEOUT, || async {
        let status = fs.status(&path("/twice")).await.expect("found");
        (status.blocks[0].locations.len() == 2).then_some(status).ok_or("the block has only one location")
    })
    .await;
    (fs, status)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn range_reads_are_hedged_when_a_worker_is_slow_timed() {
    const READS: u64 = 1500;
    let dir = tempfile::tempdir().expect("a directory");
    let mut group = Group::format(dir.path(), &[]);
    (group.worker_count, group.remote_workers) = (2, true);
    group.start_all();
    let data = Data::new(73).bytes(0, 4 << 20).to_vec();
    let (fs, status) = write_replicated(&group, &data).await;
    let reader = fs.open_status(status).expect("a complete file");
    let read = async |n: u64| {
        let parts = reader.read_ranges(&[n * 1000..n * 1000 + 10, 3_000_000..3_000_100]).await.expect("read");
        let offset = usize::try_from(n * 1000).expect("the number fits");
        assert!(parts[0] == data[offset..offset + 10] && parts[1] == data[3_000_000..3_000_100]);
    };
    // Let the client measure the usual response time.
    for n in 0..READS {
        read(n).await;
    }
    // The client prefers one of the two workers, so try both.
    for slow in 0..2 {
        let served = || group.worker_metric(1 - slow, "read_streams").expect("the worker responds");
        let before = served();
        // A response takes 100 ms, a tenth of the delay after which the client always tries another worker.
        group.worker_links[slow].set_delay(Duration::from_millis(50));
        eventually_async(TIMEOUT, || async {
            read(7).await;
            if served() > before { Ok(()) } else { Err(format!("only worker {slow} gets requests")) }
        })
        .await;
        group.worker_links[slow].set_delay(Duration::ZERO);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_read_fails_over_to_another_replica_when_a_worker_hangs() {
    let dir = tempfile::tempdir().expect("a directory");
    // The cache is too small for the worker to lease the block. A client with a lease would not need the worker.
    let mut group = Group::format(dir.path(), &["goosefs.worker.tieredstore.level0.dirs.quota=90MB"]);
    group.worker_count = 2;
    group.start_all();
    // The file exceeds the socket buffers between a worker and its client.
    let data = Data::new(71).bytes(0, 24 << 20).to_vec();
    let (fs, status) = write_replicated(&group, &data).await;
    // The client prefers one of the two workers, so try both.
    for hung in 0..2 {
        let mut reader = fs.open_status(status.clone()).expect("a complete file");
        let first = reader.next_chunk().await.expect("read").expect("not empty");
        group.pause_worker(hung);
        let rest = timeout(TIMEOUT, read_all(reader)).await.expect("the stream fails over in time");
        assert!([first.to_vec(), rest].concat() == data, "while worker {hung} hangs");
        let reader = fs.open_status(status.clone()).expect("a complete file");
        let part =
            timeout(TIMEOUT, reader.read_at(9_000_000, 100_000)).await.expect("the positioned read fails over in time");
        assert!(part.expect("read") == data[9_000_000..9_100_000]);
        let parts = reader.read_ranges(&[20_000_000..20_000_009, 1_000_000..1_200_000]);
        let parts = timeout(TIMEOUT, parts).await.expect("the range reads fail over in time").expect("read");
        assert!(parts[0] == data[20_000_000..20_000_009] && parts[1] == data[1_000_000..1_200_000]);
        group.resume_worker(hung);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_only_copy_is_readable_as_soon_as_its_worker_is_back() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut group = Group::format(dir.path(), &["goosefs.master.worker.list.lifetime=1s"]);
    group.worker_count = 2;
    group.start_all();
    let fs = FileSystem::connect(group.client_config()).await.expect("a leader is elected");
    let data = content(5);
    let options = WriteOptions { write_type: Some(WriteType::MustCache), ..WriteOptions::default() };
    let mut writer = fs.create(&path("/once"), options).await.expect("created");
    writer.write(&data).await.expect("written");
    writer.close().await.expect("closed");
    let status = eventually_async(TIMEOUT, || async {
        let status = fs.status(&path("/once")).await.expect("found");
        (!status.blocks[0].locations.is_empty()).then_some(status).ok_or("the block has no location")
    })
    .await;
    let read = || async { fs.open_status(status.clone()).expect("a complete file").read_at(0, status.length).await };
    let holder = group.worker_at(status.blocks[0].locations[0].port);
    group.stop_worker(holder);
    read().await.expect_err("no other worker has the block");
    group.start_worker_again(holder);
    assert!(read().await.expect("the restarted worker serves the read") == data);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_persisted_file_is_read_through_another_worker_when_its_worker_hangs() {
    let dir = tempfile::tempdir().expect("a directory");
    // The cache is too small for the worker to lease the block.
    let mut group = Group::format(dir.path(), &["goosefs.worker.tieredstore.level0.dirs.quota=90MB"]);
    group.worker_count = 2;
    group.start_all();
    // The file exceeds the socket buffers between a worker and its client.
    let data = Data::new(72).bytes(0, 24 << 20).to_vec();
    std::fs::write(dir.path().join("ufs/stored"), &data).expect("written");
    (0..8).for_each(|n| std::fs::write(dir.path().join(format!("ufs/small{n}")), "small").expect("written"));
    let config = ClientConfig { connect_timeout: Duration::from_secs(3), ..group.client_config() };
    let fs = FileSystem::connect(config).await.expect("a leader is elected");
    fs.load(&fs.status(&path("/stored")).await.expect("found"), |_| ()).await.expect("loaded");
    let status = eventually_async(TIMEOUT, || async {
        let status = fs.status(&path("/stored")).await.expect("found");
        (status.blocks[0].locations.len() == 1).then_some(status).ok_or("the block has no location")
    })
    .await;
    let open = || fs.open_status(status.clone()).expect("a complete file");
    let (mut reader, part) = (open(), 9_000_000..9_100_000);
    let read_part = || async { open().read_at(9_000_000, 100_000).await };
    let first = reader.next_chunk().await.expect("read").expect("not empty");
    assert!(read_part().await.expect("the read leaves a pooled connection") == data[part.clone()]);

    let holder = group.worker_at(status.blocks[0].locations[0].port);
    group.pause_worker(holder);
    let other_client = FileSystem::connect(fs.config().clone()).await.expect("a leader is elected");
    let load = async |n| other_client.load(&other_client.status(&path(&format!("/small{n}"))).await?, |_| ()).await;
    let loads = timeout(TIMEOUT, join_all((0..8).map(load))).await.expect("the loads fail over in time");
    loads.into_iter().for_each(|loaded| loaded.expect("the other worker loads the file"));
    let read = timeout(TIMEOUT, read_part()).await.expect("the positioned read fails over in time");
    assert!(read.expect("read") == data[part]);
    let rest = timeout(TIMEOUT, read_all(reader)).await.expect("the stream fails over in time");
    assert!([first.to_vec(), rest].concat() == data);

    group.pause_worker(1 - holder);
    let error = timeout(TIMEOUT, read_part()).await.expect("the read fails in time").expect_err("both workers hang");
    assert_eq!(error.kind(), ErrorKind::Unavailable, "{error}");
    (0..2).for_each(|n| group.resume_worker(n));
}
