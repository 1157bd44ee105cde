//! Cached, cold, corrupt, interrupted and slow reads.

use crate::client::{Client, request};
use crate::cluster::{BLOCK, Cluster, MIB, TIMEOUT, file, pattern};
use crate::master::{File, block};
use futures::future::join_all;
use proto::grpc::block::{AsyncCacheRequest, MoveBlockRequest, ReadRequest, RemoveBlockRequest, SyncCacheRequest};
use std::collections::BTreeSet;
use std::io::{Read, Seek, SeekFrom, Write};
use std::sync::Arc;
use testkit::eventually_async;
use tonic::Code;
use types::WriteType;
use worker::{Eviction, Permille, Watermarks};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cold_reads_of_every_size_fill_the_cache() {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    for (container, size) in (1..).zip([1, 65_536, BLOCK - 1, BLOCK, BLOCK + 1, 2 * BLOCK + 100_000]) {
        let data = pattern(container, size);
        cluster.object(container, &data).await;
        for _ in 0..2 {
            let mut all = Vec::new();
            for index in 0..size.div_ceil(BLOCK) {
                all.extend(client.read(block(container, index), 0, BLOCK).await.expect("read"));
            }
            assert!(all == data, "container {container}");
        }
        let before = cluster.worker().metrics().fetch_bytes.get();
        client.read(block(container, 0), 0, BLOCK).await.expect("read");
        assert_eq!(cluster.worker().metrics().fetch_bytes.get(), before, "the second pass was warm");
    }
    cluster.idle().await;
    let total = 1 + 65_536 + BLOCK - 1 + BLOCK + BLOCK + 1 + 2 * BLOCK + 100_000;
    assert_eq!(cluster.worker().metrics().fetch_bytes.get(), total, "each byte is fetched once");
    let resolves = cluster.master.state.lock().resolves;
    client.read(block(1, 0), 0, 1).await.expect("read");
    assert_eq!(cluster.master.state.lock().resolves, resolves, "the permission is cached");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_readers_share_one_fetch() {
    let cluster = Cluster::start().await;
    let data = pattern(1, BLOCK);
    cluster.object(1, &data).await;
    let client = Arc::new(cluster.client().await);
    let readers = (0..64u64).map(|number| {
        let (client, data) = (Arc::clone(&client), data.clone());
        tokio::spawn(async move {
            let offset = number % 4 * 100_000;
            let bytes = client.read(block(1, 0), offset, BLOCK).await.expect("read");
            assert!(bytes == data.slice(usize::try_from(offset).expect("small")..));
        })
    });
    join_all(readers).await.into_iter().for_each(|reader| reader.expect("no panic"));
    cluster.idle().await;
    assert_eq!(cluster.worker().metrics().fetch_bytes.get(), BLOCK);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn random_miss_fetches_a_share_of_the_file_and_sequential_misses_more() {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    cluster.master.state.lock().permission_ttl_ms = 60_000;
    let data = pattern(1, BLOCK);
    cluster.object(1, &data).await;
    let fetched = || cluster.worker().metrics().fetch_bytes.get();
    assert_eq!(client.pread(block(1, 0), 2 * MIB + 5, 100).await.expect("read"), data.slice(2_097_157..2_097_257));
    eventually_async(TIMEOUT, || async { cluster.worker().metrics().active_fetches.get() == 0 }).await;
    assert_eq!(fetched(), BLOCK / 32);
    assert_eq!(client.resident(block(1, 0)).await, i64::try_from(BLOCK / 32).expect("small"));
    client.pread(block(1, 0), 2 * MIB + 100_000, 100).await.expect("read");
    assert_eq!(fetched(), BLOCK / 32, "the range was already fetched");
    client.pread(block(1, 0), 0, 100).await.expect("read");
    client.pread(block(1, 0), 100, 100).await.expect("read");
    client.pread(block(1, 0), 200, 2 * MIB).await.expect("read");
    cluster.idle().await;
    assert!(fetched() <= BLOCK && fetched() >= 3 * MIB, "{}", fetched());
    eventually_async(TIMEOUT, || async {
        cluster.master.reported(block(1, 0)).map(|report| report.resident_bytes) == Some(fetched())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sequential_block_reads_prefetch_the_next_block() {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    let data = pattern(1, 6 * BLOCK);
    cluster.object(1, &data).await;
    let read = async |index: u64| {
        let offset = usize::try_from(index * BLOCK).expect("small");
        assert!(client.read(block(1, index), 0, BLOCK).await.expect("read") == data.slice(offset..offset + 4_194_304));
    };
    read(0).await;
    read(1).await;
    cluster.idle().await;
    assert_eq!(client.resident(block(1, 2)).await, 0, "two blocks are not yet a pattern");
    read(2).await;
    eventually_async(TIMEOUT, || async { client.resident(block(1, 3)).await == i64::try_from(BLOCK).expect("small") })
        .await;
    read(3).await;
    read(4).await;
    read(5).await;
    cluster.idle().await;
    assert_eq!(cluster.worker().metrics().fetch_bytes.get(), 6 * BLOCK, "each byte is fetched once");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_cache_leaves_nothing_behind() {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    let data = pattern(1, BLOCK + 10);
    let stored = cluster.object(1, &data).await;
    assert!(client.read_uncached(block(1, 0), 0, BLOCK).await.expect("read") == data.slice(..4_194_304));
    assert_eq!(client.read_uncached(block(1, 1), 3, 100).await.expect("read"), data.slice(4_194_307..));
    cluster.master.add(2, File { cacheable: false, ..stored });
    assert!(client.read(block(2, 0), 0, BLOCK).await.expect("read") == data.slice(..4_194_304));
    cluster.idle().await;
    assert_eq!(cluster.worker().block_count(), 0);
    assert_eq!(cluster.worker().metrics().passed_bytes.get(), 2 * BLOCK + 10);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn full_cache_does_not_block_reads() {
    let cluster = Cluster::with(|config| config.directories[0].quota_bytes = 4 * MIB).await;
    let client = cluster.client().await;
    cluster.master.add(1, file(WriteType::MustCache));
    client.put(block(1, 0), &pattern(1, 3 * MIB + 500_000)).await.expect("written");
    let data = pattern(2, 3 * BLOCK);
    cluster.object(2, &data).await;
    for index in 0..3 {
        let offset = usize::try_from(index * BLOCK).expect("small");
        assert!(client.read(block(2, index), 0, BLOCK).await.expect("read") == data.slice(offset..offset + 4_194_304));
    }
    cluster.idle().await;
}

/// Reads the 1 MiB files in `before` and then those in `then` through an 8 MiB cache. Returns how many reads of `then`
/// missed.
async fn count_misses(eviction: Eviction, before: &[u64], then: &[u64]) -> u64 {
    let full = Permille::new(1000).expect("at most 1000");
    let cluster = Cluster::with(|config| {
        config.eviction = eviction;
        config.directories[0].quota_bytes = 8 * MIB;
        config.directories[0].watermarks = Watermarks { high: full, low: full };
    })
    .await;
    let client = cluster.client().await;
    let files: BTreeSet<u64> = before.iter().chain(then).copied().collect();
    for file in files {
        cluster.object(file, &pattern(file, MIB)).await;
    }
    let read = async |file: u64| {
        assert!(client.read(block(file, 0), 0, MIB).await.expect("read") == pattern(file, MIB));
        cluster.idle().await;
    };
    for file in before {
        read(*file).await;
    }
    let already = cluster.worker().metrics().fetch_bytes.get();
    for file in then {
        read(*file).await;
    }
    (cluster.worker().metrics().fetch_bytes.get() - already) / MIB
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn scan_evicts_hot_blocks_only_under_lru() {
    let before: Vec<u64> = [1, 2, 3, 4, 1, 2, 3, 4].into_iter().chain(10..30).collect();
    assert_eq!(count_misses(Eviction::Lru, &before, &[1, 2, 3, 4]).await, 4);
    assert_eq!(count_misses(Eviction::S3Fifo, &before, &[1, 2, 3, 4]).await, 0);
    let back_again: Vec<u64> = [5].into_iter().chain(10..30).chain([5]).chain(30..50).collect();
    assert_eq!(count_misses(Eviction::S3Fifo, &back_again, &[5]).await, 0, "a ghost hit protects the block");
    assert_eq!(count_misses(Eviction::Lrfu { step: 0.01, attenuation: 2.0 }, &before, &[1, 2, 3, 4]).await, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn epoch_policy_keeps_part_of_a_cyclic_data_set() {
    let (once, twice) = ((1..17).collect::<Vec<_>>(), (1..17).chain(1..17).collect::<Vec<_>>());
    assert_eq!(count_misses(Eviction::Lru, &once, &twice).await, 32);
    assert_eq!(count_misses(Eviction::Epoch, &once, &twice).await, 2 * (16 - 7), "seven stay, one changes");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unknown_and_forbidden_blocks_have_distinct_errors() {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    let unknown =
        client.read(types::BlockId::from_wire(9_999_999_999).expect("an id"), 0, 10).await.expect_err("unknown");
    assert_eq!(unknown.code(), Code::Internal, "{unknown}");
    let text = unknown.message().to_lowercase();
    for word in ["fallback", "falling back", "fall back", "high-level fs path"] {
        assert!(!text.contains(word), "{text}");
    }
    cluster.master.add(1, File { complete: true, length: 100, ..file(WriteType::MustCache) });
    let lost = client.read(block(1, 0), 0, 10).await.expect_err("no copy anywhere");
    assert_eq!(lost.code(), Code::Internal, "{lost}");
    cluster.master.add(2, file(WriteType::MustCache));
    let open = client.read(block(2, 0), 0, 10).await.expect_err("being written");
    assert_eq!(open.code(), Code::FailedPrecondition);
    assert!(open.message().contains("is incomplete"), "{open}");
    let stored = cluster.object(3, &pattern(3, 100)).await;
    cluster.master.add(3, File { allowed_user: Some("bob".into()), ..stored });
    assert_eq!(client.read(block(3, 0), 0, 10).await.expect_err("bob's file").code(), Code::PermissionDenied);
    Client::connect(cluster.worker().rpc_addr(), "bob").await.read(block(3, 0), 0, 10).await.expect("bob may read it");
    assert_eq!(client.read(block(3, 0), 0, 10).await.expect_err("still denied").code(), Code::PermissionDenied);
    let outside = Client::connect(cluster.worker().rpc_addr(), "bob").await.read(block(3, 0), 500, 10).await;
    assert_eq!(outside.expect_err("outside").code(), Code::InvalidArgument);
    cluster.idle().await;
}

/// Ends streams in every possible way, on a cold and a warm block.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn twelve_reads_in_a_row_leave_no_session_behind() {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    let data = pattern(1, BLOCK);
    cluster.object(1, &data).await;
    for round in 0..12 {
        let first = ReadRequest { chunk_size: Some(100_000), ..request(block(1, 0), 0, BLOCK) };
        let mut read = client.open(first).await.expect("opened");
        match round % 4 {
            0 => assert!(read.read_to_end().await.expect("whole") == data),
            1 => {
                assert!(!read.next().await.expect("a chunk").expect("some").is_empty());
                drop(read);
            }
            2 => {
                read.half_close();
                assert!(read.read_to_end().await.expect("continues after the half-close") == data);
            }
            _ => {
                let ack = |offset| ReadRequest { offset_received: Some(offset), ..ReadRequest::default() };
                let mut offset = 0;
                while let Some(bytes) = read.next().await.expect("a chunk") {
                    offset += i64::try_from(bytes.len()).expect("small");
                    let _ = read.requests.send(Some(ack(offset)));
                }
                assert_eq!(offset, i64::try_from(BLOCK).expect("small"));
            }
        }
        let other = cluster.client().await;
        assert_eq!(other.pread(block(1, 0), 70_000, 5).await.expect("read"), data.slice(70_000..70_005));
    }
    cluster.idle().await;
    assert_eq!(cluster.worker().opens(block(1, 0)), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn chunks_respect_the_requested_size() {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    let data = pattern(1, 3 * MIB + 7);
    cluster.object(1, &data).await;
    for chunk_size in [1000, 65_536, 1 << 20, 16 << 20] {
        let first = ReadRequest { chunk_size: Some(chunk_size), ..request(block(1, 0), 5, BLOCK) };
        let mut read = client.open(first).await.expect("opened");
        let mut all = Vec::new();
        while let Some(bytes) = read.next().await.expect("a chunk") {
            assert!(i64::try_from(bytes.len()).expect("small") <= chunk_size.min(4 << 20));
            all.extend(bytes);
        }
        assert!(all == data.slice(5..));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn flipped_bit_on_disk_is_repaired_from_the_store() {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    let data = pattern(1, BLOCK);
    cluster.object(1, &data).await;
    client.read(block(1, 0), 0, BLOCK).await.expect("cold");
    cluster.idle().await;
    let paths = cluster.files(".data");
    let mut disk = std::fs::File::options().read(true).write(true).open(&paths[0]).expect("the file exists");
    let mut byte = [0];
    disk.seek(SeekFrom::Start(MIB)).and_then(|_| disk.read_exact(&mut byte)).expect("readable");
    disk.seek(SeekFrom::Start(MIB)).and_then(|_| disk.write_all(&[byte[0] ^ 4])).expect("writable");
    assert!(client.read(block(1, 0), 0, BLOCK).await.expect("repaired") == data);
    cluster.idle().await;
    assert_eq!(cluster.worker().metrics().damaged_pieces.get(), 1);
    assert!(client.read(block(1, 0), 0, BLOCK).await.expect("warm again") == data);
    assert_eq!(cluster.worker().metrics().damaged_pieces.get(), 1);
    cluster.master.add(2, file(WriteType::AsyncThrough));
    client.put(block(2, 0), &data).await.expect("written");
    cluster.master.change(2, |file| (file.complete, file.length) = (true, BLOCK));
    let path = cluster.files(".data").into_iter().find(|path| *path != paths[0]).expect("the second");
    let mut disk = std::fs::File::options().write(true).open(path).expect("the file exists");
    disk.seek(SeekFrom::Start(100)).and_then(|_| disk.write_all(b"!!!")).expect("writable");
    let lost = client.read(block(2, 0), 0, BLOCK).await.expect_err("the only copy");
    assert_eq!(lost.code(), Code::DataLoss, "{lost}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn versions_of_a_changed_object_are_never_mixed() {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    cluster.object(1, &pattern(1, BLOCK)).await;
    client.pread(block(1, 0), 0, 10).await.expect("the first mebibyte is fetched");
    cluster.idle().await;
    let new = pattern(9, BLOCK);
    cluster.put("data/1", &new).await;
    // The master finds that the generation has been replaced.
    let stale = client.read(block(1, 0), 0, BLOCK).await.expect_err("another version");
    assert!(matches!(stale.code(), Code::Unavailable | Code::Internal), "{stale}");
    assert_eq!(cluster.master.state.lock().changed.len(), 1);
    // Alternatively, the master learns the real version of a generation whose version it did not know.
    let current = cluster.put("data/2", &new).await;
    cluster.master.add(2, File { fingerprint: "etag:old".into(), ..current.clone() });
    cluster.master.state.lock().after_change.insert(2, current);
    assert!(client.read(block(2, 0), 0, BLOCK).await.expect("resolved again once") == new);
    cluster.idle().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failed_fetch_fails_its_waiters_and_is_forgotten() {
    let cluster = Cluster::start().await;
    let client = Arc::new(cluster.client().await);
    let data = pattern(1, BLOCK);
    let stored = cluster.put("data/1", &data).await;
    cluster.master.add(1, File { length: BLOCK + MIB, block_bytes: 2 * BLOCK, ..stored.clone() });
    let readers = (0..4).map(|_| {
        let client = Arc::clone(&client);
        tokio::spawn(async move { client.read(block(1, 0), 0, 2 * BLOCK).await })
    });
    for outcome in join_all(readers).await {
        outcome.expect("no panic").expect_err("the object is shorter than the file");
    }
    cluster.idle().await;
    cluster.master.add(2, stored);
    assert!(client.read(block(2, 0), 0, BLOCK).await.expect("nothing is remembered") == data);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_reader_continues_with_its_fetch() {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    let data = pattern(1, 24 * MIB);
    let stored = cluster.object(1, &data).await;
    cluster.master.add(1, File { block_bytes: 32 * MIB, ..stored });
    let mut read = client.open(request(block(1, 0), 0, 24 * MIB)).await.expect("opened");
    let mut all = read.next().await.expect("read").expect("not empty").to_vec();
    // Data fetched in the meantime is stored and released from memory before this reader reaches it.
    let ahead = i64::try_from(3 * MIB).expect("small");
    eventually_async(TIMEOUT, || async { client.resident(block(1, 0)).await >= ahead }).await;
    all.extend(read.read_to_end().await.expect("read"));
    assert!(all == data);
    cluster.idle().await;
    let metrics = cluster.worker().metrics();
    assert_eq!((metrics.fetches.get(), metrics.fetch_cancels.get(), metrics.fetch_bytes.get()), (1, 0, 24 * MIB));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_readers_stay_within_the_memory_budget() {
    let cluster = Cluster::with(|config| config.memory_budget_bytes = 48 * MIB).await;
    let data = pattern(1, BLOCK);
    for container in 1..=64 {
        cluster.object(container, &data).await;
    }
    // Open cold reads and never consume them. Each holds as much memory as the transport's window allows.
    let mut stuck = Vec::new();
    for container in 1..=64 {
        let client = cluster.client().await;
        let read = client.open(request(block(container, 0), 0, BLOCK)).await.expect("opened");
        stuck.push((client, read));
        assert!(cluster.worker().held_bytes() <= 24 * MIB);
    }
    let client = cluster.client().await;
    for container in (1..=64).step_by(7) {
        assert!(client.read(block(container, 0), 0, BLOCK).await.expect("other reads make progress") == data);
        assert!(cluster.worker().held_bytes() <= 24 * MIB);
    }
    for (_client, mut read) in stuck {
        assert!(read.read_to_end().await.expect("stalled reads resume") == data);
    }
    cluster.idle().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dropped_reader_stops_the_fetch() {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    let size = 48 * MIB;
    let data = pattern(1, size);
    let stored = cluster.put("big", &data).await;
    cluster.master.add(1, File { block_bytes: 64 * MIB, ..stored });
    let mut read = client.open(request(block(1, 0), 0, size)).await.expect("opened");
    read.next().await.expect("a chunk");
    drop(read);
    cluster.idle().await;
    assert!(cluster.worker().metrics().fetch_bytes.get() < size, "read-ahead is bounded");
    assert!(client.read(block(1, 0), 0, size).await.expect("the rest is fetched") == data);
    cluster.idle().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_explicit_background_load_overrides_the_admission_rules_for_every_block() {
    let cluster = Cluster::with(|config| config.admission.file_bytes_max = Some(1)).await;
    let client = cluster.client().await;
    cluster.object(1, &pattern(1, BLOCK + 5)).await;
    for id in [block(1, 1), block(1, 0)] {
        let mut load = AsyncCacheRequest { block_id: Some(id.to_wire()), ..AsyncCacheRequest::default() };
        load.open_ufs_block_options.get_or_insert_default();
        client.stub.clone().async_cache(load).await.expect("accepted");
        eventually_async(TIMEOUT, || async { client.resident(id).await > 0 }).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn blocks_are_loaded_and_dropped_on_request() {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    let data = pattern(1, BLOCK + 5);
    cluster.object(1, &data).await;
    let load = SyncCacheRequest { block_id: Some(block(1, 1).to_wire()), ..SyncCacheRequest::default() };
    assert_eq!(client.stub.clone().sync_cache(load).await.expect("loaded").into_inner().result, Some(true));
    assert_eq!((client.resident(block(1, 1)).await, client.resident(block(1, 0)).await), (5, 0));
    for (medium, code) in
        [("SSD", None), ("HDD", Some(Code::FailedPrecondition)), ("TAPE", Some(Code::InvalidArgument))]
    {
        let to = MoveBlockRequest { block_id: Some(block(1, 1).to_wire()), medium_type: Some(medium.to_owned()) };
        assert_eq!(client.stub.clone().move_block(to).await.err().map(|status| status.code()), code, "{medium}");
    }
    let remove = |block: types::BlockId| RemoveBlockRequest { block_id: Some(block.to_wire()) };
    client.stub.clone().remove_block(remove(block(1, 1))).await.expect("removed");
    assert_eq!(client.resident(block(1, 1)).await, 0);
    cluster.master.add(2, file(WriteType::AsyncThrough));
    client.put(block(2, 0), &pattern(2, 10)).await.expect("written");
    cluster.master.change(2, |file| (file.complete, file.length) = (true, 10));
    let refused = client.stub.clone().remove_block(remove(block(2, 0))).await.expect_err("the only copy");
    assert_eq!(refused.code(), Code::FailedPrecondition);
}
