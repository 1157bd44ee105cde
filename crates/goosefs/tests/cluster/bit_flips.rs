//! Bit flips on a worker's disk, and on the network between a worker and its readers. Corrupt data is never delivered.
//! Each flip is counted, and intact data replaces it.

use crate::cluster::short_circuit::write;
use crate::support::{Pair, block_files, files, path, read_all};
use client::Remove;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::Duration;
use testkit::data::Data;
use testkit::proxy::{Fault, FaultProxy, Protocol, Rule, Side};
use testkit::{TestRng, eventually_async, rounds};
use types::WriteType;

const TIMEOUT: Duration = Duration::from_secs(60);
/// With the nightly number of rounds, `FILES` and `PASSES` give tens of thousands of flips.
const FILES: u64 = 20;
const PASSES: u64 = 10;

/// Flips one random bit of a file.
fn flip(file: &Path, rng: &mut TestRng) {
    let file = File::options().read(true).write(true).open(file).expect("the file exists");
    let offset = rng.next_u64() % file.metadata().expect("readable").len();
    let mut byte = [0];
    file.read_exact_at(&mut byte, offset).expect("readable");
    file.write_all_at(&[byte[0] ^ 1 << (rng.next_u64() % 8)], offset).expect("writable");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn disk_bit_flips_are_detected_counted_and_repaired() {
    let dir = tempfile::tempdir().expect("a directory");
    let blocks = dir.path().join("blocks");
    let setting = format!("goosefs.worker.tieredstore.level0.dirs.path={}", blocks.display());
    let mut pair = Pair::start_with(&dir.path().join("goosefs"), &[&setting]);
    let fs = pair.client().await;
    let (data, file) = (Data::new(82), |n| path(&format!("/file-{n}")));
    // These blocks are too large for packs.
    let content = |n: u64| data.bytes(n * 1_000, 140_000 + usize::try_from(n * 17_000).expect("the number fits"));
    for n in 0..FILES {
        write(&fs, &file(n), &content(n), WriteType::CacheThrough).await;
    }
    let (mut ids, mut bytes) = (Vec::new(), 0);
    for n in 0..FILES {
        let status = fs.status(&file(n)).await.expect("the file exists");
        ids.extend(status.blocks.iter().map(|block| block.block));
        bytes += status.length;
    }
    let mut rng = TestRng::new(82);
    for pass in 1..=PASSES * rounds(1) {
        // After corruption in a leased block, the worker starts a new copy at the damaged piece. The next reader
        // fetches the rest.
        eventually_async(TIMEOUT, || async {
            for n in 0..FILES {
                assert!(read_all(&fs, &file(n)).await.expect("read") == content(n), "file {n} before pass {pass}");
            }
            let cached = fs.cached_blocks(&ids).await.expect("the worker responds");
            let present: u64 = cached.values().flatten().map(|present| present.bytes).sum();
            if present == bytes { Ok(()) } else { Err(format!("{present} of {bytes} bytes are cached")) }
        })
        .await;
        let files = block_files(&blocks);
        assert_eq!(files.len() as u64, FILES);
        files.iter().for_each(|file| flip(file, &mut rng));
        for n in 0..FILES {
            assert!(
                read_all(&fs, &file(n)).await.expect("the data is fetched again") == content(n),
                "file {n} in pass {pass}"
            );
        }
        let count = pair.worker_metric("damaged_pieces_total");
        assert_eq!(count, i64::try_from(pass * FILES).ok(), "each flip is counted once");
    }
    // A worker verifies the checksum files when it starts.
    pair.stop_worker();
    files(&blocks, "meta").iter().for_each(|file| flip(file, &mut rng));
    pair.start_worker();
    assert_eq!(pair.worker_metric("damaged_blocks_total"), i64::try_from(FILES).ok());
    let fs = pair.client().await;
    for n in 0..FILES {
        assert!(
            read_all(&fs, &file(n)).await.expect("the data is fetched again") == content(n),
            "file {n} without its checksums"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_corrupt_only_copy_is_never_delivered_and_is_listed_until_removed() {
    let dir = tempfile::tempdir().expect("a directory");
    let blocks = dir.path().join("blocks");
    let setting = format!("goosefs.worker.tieredstore.level0.dirs.path={}", blocks.display());
    let mut pair = Pair::start_with(&dir.path().join("goosefs"), &[&setting]);
    let fs = pair.client().await;
    let mut paths: Vec<_> = (0..FILES).map(|n| path(&format!("/file-{n}"))).collect();
    paths.sort();
    for (n, file) in (0..).zip(&paths) {
        write(&fs, file, &Data::new(84).bytes(n, 300_000), WriteType::MustCache).await;
    }
    pair.stop_worker();
    let mut rng = TestRng::new(84);
    for (n, data) in (0..).zip(block_files(&blocks)) {
        flip(&data.with_extension(if n % 2 == 0 { "data" } else { "meta" }), &mut rng);
    }
    pair.start_worker();
    let fs = pair.client().await;
    for file in &paths {
        read_all(&fs, file).await.expect_err("the only copy is damaged");
    }
    let count = ["lost_pieces_total", "damaged_blocks_total"].map(|name| pair.worker_metric(name));
    assert_eq!(count, [i64::try_from(FILES / 2).ok(); 2], "each flip is counted");
    let damaged = || async {
        let mut damaged: Vec<_> =
            fs.damaged_files().await.expect("listed").into_iter().map(|file| path(&file.path)).collect();
        damaged.sort();
        damaged
    };
    eventually_async(TIMEOUT, || async {
        let damaged = damaged().await;
        if damaged == paths { Ok(()) } else { Err(format!("only {damaged:?}")) }
    })
    .await;
    for file in &paths {
        fs.remove(file, Remove::default()).await.expect("removed");
    }
    assert_eq!(damaged().await, []);
}

/// Returns the bytes that a frame adds to `length` bytes of data: the header and a checksum for each piece.
fn overhead(length: u64) -> u64 {
    16 + 4 * length.div_ceil(64 << 10)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn network_bit_flips_are_detected_counted_and_retried() {
    let dir = tempfile::tempdir().expect("a directory");
    let socket = dir.path().join("socket");
    // The worker advertises the proxy's address.
    let settings = [
        format!("goosefs.worker.data.server.domain.socket.address={}", socket.display()),
        "goosefs.worker.hostname=127.0.0.2".to_owned(),
    ];
    let pair = Pair::start_with(&dir.path().join("goosefs"), &settings.each_ref().map(String::as_str));
    let worker = pair.worker_addr();
    let proxy =
        FaultProxy::start_at(([127, 0, 0, 2], worker.port()).into(), worker, Protocol::Tcp).expect("the proxy starts");
    // Disable short-circuit reads.
    std::fs::remove_file(&socket).expect("the socket file is removed");
    let fs = pair.client().await;
    let (data, file) = (Data::new(83), |n| path(&format!("/file-{n}")));
    let length = |n: u64| 100_000 + n * 17_000;
    let content = |n: u64| data.bytes(n * 1_000, usize::try_from(length(n)).expect("the number fits"));
    for n in 0..FILES {
        write(&fs, &file(n), &content(n), WriteType::MustCache).await;
    }
    // Close the writers' connections, then measure the protocol overhead of a connection with a single read.
    drop(fs);
    proxy.cut_all();
    proxy.reset_stats();
    assert!(read_all(&pair.client().await, &file(0)).await.expect("read") == content(0));
    let clean = proxy.stats();
    assert_eq!(clean.connections, 1, "the client needs only a data connection to the worker");
    let handshake_bytes = clean.down_bytes - overhead(length(0)) - length(0);

    let mut rng = TestRng::new(83);
    let mut below = |bound: u64| rng.next_u64() % bound;
    for pass in 1..=PASSES * FILES * rounds(1) {
        let n = below(FILES);
        let flip = match below(8) {
            0 => Fault::Flip { side: Side::Request, at: clean.up_bytes - 1 - below(20) },
            1 => Fault::Flip { side: Side::Response, at: handshake_bytes + below(overhead(length(n))) },
            _ => Fault::Flip { side: Side::Response, at: handshake_bytes + below(overhead(length(n)) + length(n)) },
        };
        let rule = proxy.inject(Rule::once(flip.clone()));
        let read = read_all(&pair.client().await, &file(n)).await;
        assert!(
            read.unwrap_or_else(|error| panic!("pass {pass}, {flip:?}: {error}")) == content(n),
            "pass {pass}, {flip:?}"
        );
        assert_eq!(proxy.hits(rule), 1);
        let count = pair.worker_metric("mistrusted_reads_total");
        assert_eq!(count, i64::try_from(pass).ok(), "{flip:?} is counted once");
        proxy.remove(rule);
    }
    assert_eq!(pair.worker_metric("damaged_pieces_total"), Some(0), "the worker's own copies were intact");
}
