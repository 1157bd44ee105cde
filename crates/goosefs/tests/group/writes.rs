//! A hung worker blocks no write for long. New writes go to another worker, and writes in progress fail with an error
//! that names the worker.

use crate::group::path;
use crate::group::support::{Group, TIMEOUT};
use client::{ClientConfig, FileSystem, Result, WriteOptions};
use futures::future::join_all;
use testkit::data::Data;
use tokio::time::timeout;
use types::{ErrorKind, WriteType};

const TYPES: [WriteType; 4] =
    [WriteType::MustCache, WriteType::CacheThrough, WriteType::Through, WriteType::AsyncThrough];
/// Enough files that each of two workers gets some.
const FILES: usize = 16;
/// The size of the large file. It exceeds the socket buffers between a worker and its client.
const LARGE_BYTES: usize = 24 << 20;

pub async fn write(fs: &FileSystem, name: &str, data: &[u8], write_type: WriteType) -> Result<()> {
    let options = WriteOptions { write_type: Some(write_type), ..WriteOptions::default() };
    let mut writer = fs.create(&path(name), options).await?;
    writer.write(data).await?;
    writer.close().await
}

async fn write_all(fs: &FileSystem, name: &str, data: &[u8]) {
    let write = async |n: usize| write(fs, &format!("{name}-{n}"), data, TYPES[n % TYPES.len()]).await;
    let written = timeout(TIMEOUT, join_all((0..FILES).map(write))).await.expect("the writes finish in time");
    written.into_iter().for_each(|written| written.expect("written"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_writes_avoid_a_hung_worker_and_open_writes_name_it() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut group = Group::format(dir.path(), &[]);
    group.worker_count = 2;
    group.start_all();
    let config = ClientConfig { worker_remain_bytes: 0, worker_remain_ratio: 0.0, ..group.client_config() };
    let data = Data::new(73).bytes(0, LARGE_BYTES).to_vec();
    let small = &data[..100_000];
    for hung in 0..2 {
        let [fs, another] = [(); 2].map(|()| FileSystem::connect(config.clone()));
        let (fs, another) = (fs.await.expect("a leader is elected"), another.await.expect("a leader is elected"));
        // Create pooled connections, which give no sign that a worker hangs.
        write_all(&another, &format!("/before-{hung}"), small).await;
        let mut open_writers = Vec::new();
        for n in 0..FILES {
            let options = WriteOptions { write_type: Some(WriteType::MustCache), ..WriteOptions::default() };
            let mut writer = fs.create(&path(&format!("/begun-{hung}-{n}")), options).await.expect("created");
            writer.write(small).await.expect("written");
            writer.flush().await.expect("flushed");
            open_writers.push(writer);
        }

        group.pause_worker(hung);
        write_all(&another, &format!("/small-{hung}"), small).await;
        write(&another, &format!("/large-{hung}"), &data, WriteType::CacheThrough).await.expect("written");
        let closed = join_all(open_writers.into_iter().map(|writer| writer.close()));
        let closed = timeout(TIMEOUT, closed).await.expect("the open writes finish in time");
        let failed: Vec<_> = closed.into_iter().filter_map(Result::err).collect();
        assert!((1..FILES).contains(&failed.len()), "{} of {FILES} writes were on the hung worker", failed.len());
        for error in failed {
            assert_eq!(error.kind(), ErrorKind::Unavailable, "{error}");
            let address = group.worker_addr(hung).to_string();
            let assert_mentions = |words: &str| assert!(error.to_string().contains(words), "{error}");
            [address.as_str(), "it hangs", "restart it"].into_iter().for_each(assert_mentions);
        }
        // The names of the failed files can be reused.
        for n in 0..FILES {
            let name = format!("/begun-{hung}-{n}");
            if fs.status(&path(&name)).await.is_err() {
                write(&fs, &name, small, WriteType::MustCache).await.expect("the other worker accepts the write");
            }
        }
        group.resume_worker(hung);
        for (name, data) in [(format!("/small-{hung}-1"), small), (format!("/large-{hung}"), &data)] {
            let reader = fs.open(&path(&name)).await.expect("found");
            let length = u64::try_from(data.len()).expect("the number fits");
            assert!(reader.read_at(0, length).await.expect("read") == data, "{name}");
        }
    }
}
