//! Reads and writes over the native protocol.

use crate::cluster::{BLOCK, Cluster, MIB, TIMEOUT, file, length, pattern};
use crate::master::{File, block};
use futures::future::join_all;
use proto::internal::{ReadBlock, WriteBytes};
use rpc::wire::PIECE_BYTES;
use rpc::{AuthType, BlockConnection, Identity};
use std::io::{Seek, SeekFrom, Write};
use tokio::time::{Instant, timeout};
use tonic::{Code, Status};
use types::{BlockId, WriteType};

pub async fn connect(cluster: &Cluster) -> BlockConnection {
    let (address, ann) =
        (cluster.worker().rpc_addr(), Identity { user: "ann".to_owned(), auth: AuthType::Simple, acting_as: None });
    let opened = BlockConnection::open(&address.to_string(), &ann, Instant::now() + TIMEOUT).await;
    opened.expect("connects").expect("the worker speaks the native protocol")
}

pub fn read_request(block: BlockId, offset: u64, length: u64) -> ReadBlock {
    ReadBlock { block: block.to_wire().cast_unsigned(), offset, length, ..ReadBlock::default() }
}

async fn read(connection: &mut BlockConnection, request: &ReadBlock) -> Result<Vec<u8>, Status> {
    connection.send_read(request).await?;
    let mut all = Vec::new();
    while let Some(data) = connection.next().await? {
        all.extend_from_slice(&data);
    }
    Ok(all)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cold_and_warm_reads_return_the_same_bytes() {
    let cluster = Cluster::start().await;
    let data = pattern(1, BLOCK + 100_000);
    cluster.object(1, &data).await;
    let mut connection = connect(&cluster).await;
    for _ in 0..2 {
        for (index, offset, length) in
            [(0, 0, BLOCK), (1, 0, BLOCK), (0, 5, 10), (0, 65_536, 131_072), (0, MIB + 3, 2 * MIB), (1, 99_999, 7)]
        {
            let all = read(&mut connection, &read_request(block(1, index), offset, length)).await.expect("read");
            let begin = usize::try_from(index * BLOCK + offset).expect("small");
            let end = usize::try_from((index * BLOCK + offset + length).min(BLOCK + 100_000).min((index + 1) * BLOCK));
            assert!(all == data[begin..end.expect("small")], "{length} bytes at {offset} of block {index}");
        }
        cluster.idle().await;
    }
    assert_eq!(cluster.worker().metrics().fetch_bytes.get(), BLOCK + 100_000, "each byte is fetched once");
    let missing = read(&mut connection, &read_request(block(1, 2), 0, 1)).await.expect_err("the file has two blocks");
    assert_eq!(missing.code(), Code::Internal, "{missing}");
    assert!(connection.is_idle());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_cold_reads_complete_with_the_minimum_budget() {
    const FILES: u64 = 60;
    // Zero selects the minimum budget.
    let cluster = Cluster::with(|config| config.memory_budget_bytes = 0).await;
    let data = pattern(2, 300_000);
    for container in 1..=FILES {
        cluster.object(container, &data).await;
    }
    // Data that bypasses the cache stays in memory until the client receives it.
    for passes in [true, false] {
        let read = async || {
            let mut connection = connect(&cluster).await;
            let request_for = |container| ReadBlock { passes, ..read_request(block(container, 0), 0, 300_000) };
            connection
                .send_reads(&(1..=FILES).map(request_for).collect::<Vec<_>>())
                .await
                .expect("the requests are sent");
            for container in 1..=FILES {
                let mut all = Vec::new();
                while let Some(part) = connection.next().await.expect("read") {
                    all.extend_from_slice(&part);
                }
                assert!(all == data, "file {container}");
            }
        };
        let all = timeout(TIMEOUT, join_all((0..8).map(|_| read()))).await;
        all.expect("readers do not deadlock on the memory budget");
        cluster.idle().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_detects_disk_corruption_and_a_checked_read_repairs_it() {
    let cluster = Cluster::start().await;
    let data = pattern(1, BLOCK);
    cluster.object(1, &data).await;
    let mut connection = connect(&cluster).await;
    let whole = read_request(block(1, 0), 0, BLOCK);
    assert!(read(&mut connection, &whole).await.expect("cold") == data);
    cluster.idle().await;
    let path = cluster.files(".data").pop().expect("one block");
    let mut disk = std::fs::File::options().write(true).open(path).expect("the file exists");
    disk.seek(SeekFrom::Start(2 * MIB + 100)).and_then(|_| disk.write_all(b"!!!")).expect("writable");
    let damaged = read(&mut connection, &whole).await.expect_err("three wrong bytes");
    assert_eq!(damaged.code(), Code::DataLoss, "{damaged}");
    assert_eq!(cluster.worker().metrics().damaged_pieces.get(), 0, "the worker did not verify the data");
    let mut connection = connect(&cluster).await;
    let checked = ReadBlock { checked: true, ..whole.clone() };
    assert!(read(&mut connection, &checked).await.expect("fetched again") == data);
    assert_eq!(cluster.worker().metrics().damaged_pieces.get(), 1);
    assert!(read(&mut connection, &whole).await.expect("repaired") == data);
    cluster.idle().await;
}

/// Writes `data` to the under store at key `a`, and asks the worker to cache the blocks with the indexes in `cached`.
async fn write_through(cluster: &Cluster, data: &[u8], cached: &[usize]) -> Result<u64, Status> {
    cluster.master.add(1, File { key: "a".to_owned(), ..file(WriteType::CacheThrough) });
    let mut connection = connect(cluster).await;
    let store_path = format!("{}/a", cluster.uri);
    connection.write(&WriteBytes { mount: 1, store_path, ..WriteBytes::default() });
    for (index, block) in data.chunks(usize::try_from(BLOCK).expect("small")).enumerate() {
        if cached.contains(&index) {
            connection.cache_next_block();
        }
        for part in block.chunks(rpc::SEND_BYTES) {
            let crcs: Vec<u32> = part.chunks(PIECE_BYTES).map(crc32c::crc32c).collect();
            connection.send(part, &crcs).await?;
        }
    }
    connection.commit().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn write_through_caches_the_requested_blocks() {
    let cluster = Cluster::start().await;
    let data = pattern(1, 2 * BLOCK + 100_000);
    assert_eq!(write_through(&cluster, &data, &[0, 2]).await.expect("written"), length(&data));
    assert!(cluster.stored("a").await.expect("an object") == data);
    let client = cluster.client().await;
    let mut resident = Vec::new();
    for index in 0..3 {
        resident.push(client.resident(block(1, index)).await);
    }
    assert_eq!(resident, [i64::try_from(BLOCK).expect("small"), 0, 100_000]);
    cluster.master.change(1, |file| (file.complete, file.length) = (true, length(&data)));
    let last = read(&mut connect(&cluster).await, &read_request(block(1, 2), 0, BLOCK)).await.expect("from the cache");
    assert!(last == data[data.len() - 100_000..]);
    assert_eq!(cluster.worker().metrics().fetch_bytes.get(), 0);
    cluster.idle().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn full_cache_does_not_block_a_write_through() {
    let cluster = Cluster::with(|config| config.directories[0].quota_bytes = 8 * MIB).await;
    cluster.master.add(2, file(WriteType::MustCache));
    cluster.client().await.put(block(2, 0), &pattern(2, BLOCK)).await.expect("half of the quota");
    let data = pattern(1, 2 * BLOCK);
    let mut leased = Vec::new();
    for index in 1..4 {
        // The reservations of open writes leave no space for other blocks.
        let mut write = connect(&cluster).await;
        write.write(&WriteBytes { block: block(2, index).to_wire().cast_unsigned(), ..WriteBytes::default() });
        let sent = write.send(&data[..rpc::SEND_BYTES], &[]).await;
        sent.expect("sent");
        let _ = write.flush().await;
        leased.push(write);
    }
    assert_eq!(write_through(&cluster, &data, &[0, 1]).await.expect("written"), length(&data));
    assert!(cluster.stored("a").await.expect("an object") == data);
    assert_eq!(cluster.client().await.resident(block(1, 1)).await, 0);
    drop(leased);
    cluster.idle().await;
}
