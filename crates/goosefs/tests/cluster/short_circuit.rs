//! Short-circuit reads by clients on the worker's host, and batched reads of small files and ranges.

use crate::support::{Pair, block_files, path, read_all};
use client::{FileSystem, MakeDirectory, WriteOptions};
use futures::stream::{self, StreamExt};
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::time::Duration;
use testkit::data::Data;
use testkit::eventually_async;
use testkit::proxy::{FaultProxy, Protocol};
use types::{ErrorKind, GfsPath, Mode, WriteType};

const TIMEOUT: Duration = Duration::from_secs(30);

pub async fn write(fs: &FileSystem, file: &GfsPath, content: &[u8], write_type: WriteType) {
    let options = WriteOptions { write_type: Some(write_type), ..WriteOptions::default() };
    let mut writer = fs.create(file, options).await.expect("created");
    writer.write(content).await.expect("written");
    writer.close().await.expect("closed");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn short_circuit_reads_are_verified_and_do_not_need_the_worker() {
    let dir = tempfile::tempdir().expect("a directory");
    let blocks = dir.path().join("blocks");
    let pair = Pair::start_with(
        &dir.path().join("goosefs"),
        &[&format!("goosefs.worker.tieredstore.level0.dirs.path={}", blocks.display())],
    );
    let fs = pair.client().await;
    let content = Data::new(68).bytes(0, 3_000_001);
    write(&fs, &path("/file"), &content, WriteType::CacheThrough).await;
    let count = |name: &str| pair.worker_metric(name).expect("the metric exists");
    assert!(read_all(&fs, &path("/file")).await.expect("read") == content);
    assert_eq!((count("lent_blocks_total"), count("read_bytes_total")), (1, 0));

    let files = block_files(&blocks);
    let [file] = &files[..] else { panic!("expected one block file: {files:?}") };
    File::options().write(true).open(file).and_then(|file| file.write_all_at(b"!!!", 1_000_000)).expect("writable");
    assert!(read_all(&fs, &path("/file")).await.expect("the data is fetched again") == content);
    assert_eq!(count("damaged_pieces_total"), 1);

    // The block is soon fully cached again, and can then be leased again.
    eventually_async(TIMEOUT, || async {
        let before = count("read_bytes_total");
        assert!(read_all(&fs, &path("/file")).await.expect("read") == content);
        count("read_bytes_total") == before
    })
    .await;
    let reader = fs.open(&path("/file")).await.expect("opened");
    assert!(reader.read_at(70_000, 10).await.expect("the range is read") == content[70_000..70_010]);
    pair.pause_worker();
    for offset in [0, 65_530, 2_999_000] {
        let end = (offset + 100_000).min(content.len());
        let part = reader
            .read_at(u64::try_from(offset).expect("the number fits"), 100_000)
            .await
            .expect("the read does not need the worker");
        assert!(part == content[offset..end], "at {offset}");
    }
    pair.resume_worker();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_sequential_reader_leases_the_next_block_in_advance() {
    let dir = tempfile::tempdir().expect("a directory");
    let pair = Pair::start(dir.path());
    let fs = pair.client().await;
    let content = Data::new(70).bytes(0, 3 << 20);
    let options =
        WriteOptions { write_type: Some(WriteType::MustCache), block_bytes: Some(1 << 20), ..WriteOptions::default() };
    let mut writer = fs.create(&path("/blocks"), options).await.expect("created");
    writer.write(&content).await.expect("written");
    writer.close().await.expect("closed");
    write(&fs, &path("/other"), b"other", WriteType::MustCache).await;

    // The master learns the block locations a moment later.
    let have_locations = || async {
        let status = fs.status(&path("/blocks")).await.expect("the file exists");
        status.blocks.iter().all(|block| !block.locations.is_empty())
    };
    eventually_async(TIMEOUT, have_locations).await;
    let mut reader = fs.open(&path("/blocks")).await.expect("opened");
    let mut read = Vec::new();
    while read.len() < 1 << 20 {
        read.extend_from_slice(&reader.next_chunk().await.expect("read").expect("not at the end"));
    }
    // The worker responds in order, so this read finishes after the lease of the next block.
    assert!(read_all(&fs, &path("/other")).await.expect("read") == b"other");
    assert_eq!(pair.worker_metric("lent_blocks_total"), Some(3), "two blocks and the other file are leased");
    pair.pause_worker();
    while read.len() < 2 << 20 {
        read.extend_from_slice(
            &reader.next_chunk().await.expect("the read does not need the worker").expect("not at the end"),
        );
    }
    pair.resume_worker();
    while let Some(data) = reader.next_chunk().await.expect("read") {
        read.extend_from_slice(&data);
    }
    assert!(read == content);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn read_many_returns_a_result_per_file_in_order() {
    let dir = tempfile::tempdir().expect("a directory");
    let socket = dir.path().join("socket");
    let setting = format!("goosefs.worker.data.server.domain.socket.address={}", socket.display());
    let pair = Pair::start_with(&dir.path().join("goosefs"), &[&setting]);
    let fs = pair.client().await;
    let data = Data::new(69);
    let mut expected = Vec::new();
    for (n, bytes) in (0..).zip([100_000, 0, 1, 300_000, 65_536, 262_144].into_iter().cycle().take(150)) {
        let (file, content) = (path(&format!("/file-{n}")), data.bytes(n * 1_000, bytes));
        write(&fs, &file, &content, WriteType::MustCache).await;
        expected.push((file, Ok(content)));
    }
    let options = MakeDirectory { recursive: false, allow_exists: false, mode: Mode::new(0o755) };
    fs.make_directory(&path("/dir"), options).await.expect("created");
    expected.insert(70, (path("/dir"), Err(ErrorKind::Precondition)));
    expected.insert(3, (path("/missing"), Err(ErrorKind::NotFound)));
    let paths: Vec<GfsPath> = expected.iter().map(|(path, _)| path.clone()).collect();
    // The second client acts as a remote one, because it cannot reach the socket.
    for is_local in [true, false] {
        if !is_local {
            std::fs::remove_file(&socket).expect("the socket file is removed");
        }
        let leases = pair.worker_metric("lent_blocks_total");
        let fs = pair.client().await;
        let results: Vec<_> = fs.read_many(stream::iter(paths.clone())).collect().await;
        assert_eq!(results.len(), expected.len());
        for ((file, content), (expected_file, expected)) in results.into_iter().zip(&expected) {
            assert_eq!(file, *expected_file);
            assert!(content.map_err(|error| error.kind()) == *expected, "{file}");
        }
        assert_eq!(pair.worker_metric("lent_blocks_total") > leases, is_local);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn read_ranges_returns_the_ranges_in_request_order() {
    let dir = tempfile::tempdir().expect("a directory");
    let (socket, blocks) = (dir.path().join("socket"), dir.path().join("blocks"));
    let settings = [
        format!("goosefs.worker.data.server.domain.socket.address={}", socket.display()),
        format!("goosefs.worker.tieredstore.level0.dirs.path={}", blocks.display()),
    ];
    let pair = Pair::start_with(&dir.path().join("goosefs"), &[&settings[0], &settings[1]]);
    let fs = pair.client().await;
    let content = Data::new(73).bytes(0, 3_000_000);
    let options = WriteOptions {
        write_type: Some(WriteType::CacheThrough),
        block_bytes: Some(1 << 20),
        ..WriteOptions::default()
    };
    let mut writer = fs.create(&path("/file"), options).await.expect("created");
    writer.write(&content).await.expect("written");
    writer.close().await.expect("closed");
    let ranges = [
        2_999_990..3_000_000,
        0..10,
        // A duplicate, an overlapping and an adjacent range.
        0..10,
        5..100,
        100..200,
        // Empty ranges, one of them at the end of the file.
        700..700,
        3_000_000..3_000_000,
        // A range across a block boundary, one too large to batch, and ranges past the end.
        1_048_000..1_049_000,
        300_000..1_900_000,
        2_500_000..9_000_000,
        u64::MAX..u64::MAX,
    ];
    let (out_of_bounds, ranges) = ranges.split_last().expect("the list is not empty");
    // The second client acts as a remote one, because it cannot reach the socket.
    for is_local in [true, false] {
        if !is_local {
            std::fs::remove_file(&socket).expect("the socket file is removed");
            for file in block_files(&blocks) {
                File::options().write(true).open(file).and_then(|file| file.write_all_at(b"!!!", 7)).expect("writable");
            }
        }
        let reader = pair.client().await.open(&path("/file")).await.expect("opened");
        let leases = pair.worker_metric("lent_blocks_total");
        let results = reader.read_ranges(ranges).await.expect("read");
        assert_eq!(results.len(), ranges.len());
        for (data, range) in results.iter().zip(ranges) {
            let index = |offset: u64| usize::try_from(offset).expect("the number fits").min(content.len());
            assert!(*data == content[index(range.start)..index(range.end)], "{range:?}, local: {is_local}");
        }
        assert_eq!(pair.worker_metric("lent_blocks_total") > leases, is_local);
        let error =
            reader.read_ranges(&[0..1, out_of_bounds.clone()]).await.expect_err("the range starts past the end");
        assert_eq!(error.kind(), ErrorKind::Invalid, "{error}");
    }
    assert!(pair.worker_metric("damaged_pieces_total") > Some(0), "the corruption must be detected and repaired");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn local_clients_do_not_send_data_over_the_worker_port() {
    let dir = tempfile::tempdir().expect("a directory");
    // The worker advertises the proxy's address.
    let pair = Pair::start_with(dir.path(), &["goosefs.worker.hostname=127.0.0.2"]);
    let worker = pair.worker_addr();
    let proxy =
        FaultProxy::start_at(([127, 0, 0, 2], worker.port()).into(), worker, Protocol::Tcp).expect("the proxy starts");
    let (fs, content) = (pair.client().await, Data::new(74).bytes(0, 1_000_000));
    write(&fs, &path("/file"), &content, WriteType::MustCache).await;
    std::fs::write(pair.root_store().join("cold"), &content).expect("written");
    for file in ["/file", "/cold"] {
        assert!(read_all(&fs, &path(file)).await.expect("read") == content);
    }
    let stats = proxy.stats();
    assert!(stats.connections > 0 && stats.up_bytes + stats.down_bytes < 100_000, "{stats:?}");
}
