//! Prefetch in a cluster of several workers.

use crate::group::path;
use crate::group::support::{Group, TIMEOUT};
use client::{FileSystem, WriteOptions};
use testkit::{data::Data, eventually_async};
use types::WriteType;

const BLOCK_BYTES: u64 = 12 << 20;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_owner_of_the_next_block_loads_it_before_a_sequential_reader_arrives() {
    let dir = tempfile::tempdir().expect("a directory");
    let group = Group::start(dir.path(), &[]);
    let fs = FileSystem::connect(group.client_config()).await.expect("a leader is elected");
    let options = WriteOptions {
        write_type: Some(WriteType::Through),
        block_bytes: Some(BLOCK_BYTES),
        ..WriteOptions::default()
    };
    let mut writer = fs.create(&path("/cold"), options).await.expect("created");
    writer.write(&Data::new(1).bytes(0, 20 << 20)).await.expect("written");
    writer.close().await.expect("closed");

    let mut reader = fs.open(&path("/cold")).await.expect("opened");
    let (next, owner) =
        (reader.status().blocks[1].block, fs.block_placement(reader.status()).await.expect("placed")[1]);
    while reader.position() < BLOCK_BYTES {
        reader.next_chunk().await.expect("read");
    }
    eventually_async(TIMEOUT, || async {
        let cached = fs.cached_blocks(&[next]).await.expect("the workers respond");
        cached.values().flatten().map(|cached| (cached.worker, cached.bytes)).eq([owner])
    })
    .await;
}
