//! Cold reads from a store with 20 ms latency and 200 MB/s total bandwidth, compared with one direct GET.
//!
//! The store is an in-process S3 server behind a proxy. The direct GET passes through the same proxy.

use super::baseline::BLOCK_BYTES;
use super::servers::Servers;
use super::{Figure, Setup, float, in_memory, median, ms};
use crate::bucket;
use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use client::{FileSystem, NewNamespace};
use futures::TryStreamExt;
use goosefs_sdk::context::FileSystemContext;
use goosefs_sdk::io::GoosefsFileReader;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tempfile::TempDir;
use testkit::data::Data;
use testkit::proxy::{FaultProxy, Protocol};
use testkit::s3::{Options, S3Server};
use types::GfsPath;
use ufs::{Key, UnderStore, WriteOptions};

const BUCKET: &str = "bench";
const LATENCY: Duration = Duration::from_millis(20);
const BYTES_PER_S: u64 = 200_000_000;
pub const LARGE_BYTES: u64 = 1 << 30;
/// The number of large objects. Each is read once directly and once through a cold cache.
const LARGE_OBJECTS: u64 = 3;
const SMALL_BYTES: u64 = 256 << 10;
const SMALL_OBJECTS: u64 = 40;
/// The number of concurrent readers of the unlisted objects.
const READERS: usize = 8;
const UNLISTED_OBJECTS: u64 = 400;

/// A bucket behind a slow proxy, and a cluster that mounts it.
pub struct RemoteBucket {
    store: Arc<dyn UnderStore>,
    pub proxy: FaultProxy,
    pub fs: FileSystem,
    official: Arc<FileSystemContext>,
    /// Declared after the clients, so that it is dropped after them.
    pub servers: Servers,
    s3: S3Server,
    /// The store's directory, which is in memory. A real store has its own disks, whereas on this machine's disk both
    /// direct and cached reads would wait for that disk.
    _objects: TempDir,
}

impl RemoteBucket {
    /// Starts a store with `large` objects of [`LARGE_BYTES`] and the small objects, and a cluster that mounts it.
    pub async fn new(setup: &Setup, large: u64) -> Result<RemoteBucket> {
        let objects = in_memory()?;
        let s3 = S3Server::start(objects.path(), Options::default())?;
        s3.create_bucket(BUCKET)?;
        for n in 0..large {
            s3.put(BUCKET, &format!("large/{n}"), &Data::new(n).bytes(0, usize::try_from(LARGE_BYTES)?))?;
        }
        for (group, count) in [("first", SMALL_OBJECTS), ("many", UNLISTED_OBJECTS)] {
            for n in 0..count {
                s3.put(BUCKET, &format!("{group}/{n}"), &Data::new(n).bytes(0, usize::try_from(SMALL_BYTES)?))?;
            }
        }
        let proxy = FaultProxy::start(s3.addr(), Protocol::Http1)?;
        proxy.set_latency(LATENCY);
        proxy.set_bandwidth(Some(BYTES_PER_S));
        let servers = Servers::start(&setup.binary, &setup.directory("cold")?, &[])?;
        let fs = FileSystem::connect(servers.config()).await?;
        let new = bucket::namespace(BUCKET, &s3, &proxy);
        let store = ufs::open(&new.ufs_uri, &new.properties, &new.secrets)?;
        fs.create_namespace(new).await.context("create the namespace")?;
        let official = FileSystemContext::connect(servers.official()).await?;
        Ok(RemoteBucket { store, proxy, fs, official, servers, s3, _objects: objects })
    }

    /// Creates an object of `count` blocks below [`RemoteBucket::directory`].
    pub fn put_blocks(&self, name: &str, count: u64) -> Result<()> {
        let block = Data::new(count).bytes(0, usize::try_from(BLOCK_BYTES)?);
        self.s3.put_repeated(BUCKET, &format!("large/{name}"), &block, usize::try_from(count)?)?;
        Ok(())
    }

    /// Creates an object of `bytes` bytes.
    pub fn put(&self, key: &str, bytes: u64) -> Result<()> {
        self.s3.put(BUCKET, key, &Data::new(bytes).bytes(0, usize::try_from(bytes)?))?;
        Ok(())
    }

    /// Returns the namespace that reaches the store through the proxy.
    pub fn namespace(&self) -> NewNamespace {
        bucket::namespace(BUCKET, &self.s3, &self.proxy)
    }

    /// Returns the GooseFS directory of the large objects.
    pub fn directory(&self) -> String {
        format!("/{BUCKET}/large")
    }

    /// Reads a whole object with one GET, and returns the times to the first and the last byte.
    pub async fn read_directly(&self, key: &str, bytes: u64) -> Result<(Duration, Duration)> {
        let began = Instant::now();
        let mut body = self.store.read(&Key::parse(key)?, 0..bytes, None).await?.body;
        let mut first = None;
        let mut received = 0;
        while let Some(chunk) = body.try_next().await? {
            first.get_or_insert_with(|| began.elapsed());
            received += u64::try_from(chunk.len())?;
        }
        ensure!(received == bytes, "{key}: received {received} of {bytes} bytes from the store");
        Ok((first.context("received no data")?, began.elapsed()))
    }

    /// Writes an object of `bytes` bytes directly to the store by repeating `step`, and returns the time.
    pub async fn write_directly(&self, key: &str, step: &Bytes, bytes: u64) -> Result<Duration> {
        let began = Instant::now();
        let mut writer = self.store.write(&Key::parse(key)?, WriteOptions::default()).await?;
        let mut written = 0;
        while written < bytes {
            writer.write(step.clone()).await?;
            written += u64::try_from(step.len())?;
        }
        writer.finish().await?;
        Ok(began.elapsed())
    }

    /// Reads a large object with the official client, and verifies it after the clock has stopped.
    async fn read_official(&self, n: u64) -> Result<Duration> {
        let began = Instant::now();
        let path = format!("/{BUCKET}/large/{n}");
        let mut reader = GoosefsFileReader::open_with_context(self.official.clone(), &path).await?;
        let mut blocks = Vec::new();
        while let Some(block) = reader.read_next_block().await? {
            blocks.push(block);
        }
        let took = began.elapsed();
        let mut position = 0;
        for block in blocks {
            Data::new(n).verify(position, &block).map_err(|mismatch| anyhow::anyhow!("{path}: {mismatch}"))?;
            position += u64::try_from(block.len())?;
        }
        ensure!(position == LARGE_BYTES, "{path}: received {position} of {LARGE_BYTES} bytes");
        Ok(took)
    }

    /// Reads a file with the native client, and returns the times to the first and the last byte.
    async fn read_native(&self, path: &str) -> Result<(Duration, Duration)> {
        let path = GfsPath::parse(path)?;
        let began = Instant::now();
        let mut reader = self.fs.open(&path).await?;
        let mut first = None;
        while reader.next_chunk().await?.is_some() {
            first.get_or_insert_with(|| began.elapsed());
        }
        Ok((first.context("received no data")?, began.elapsed()))
    }
}

pub async fn measure(setup: &Setup) -> Result<Vec<Figure>> {
    let bucket = RemoteBucket::new(setup, LARGE_OBJECTS).await?;
    let (mut direct, mut cold) = (Vec::new(), Vec::new());
    bucket.read_directly("first/0", SMALL_BYTES).await?;
    bucket.read_native(&format!("/{BUCKET}/first/0")).await?;
    for n in 0..LARGE_OBJECTS {
        direct.push(bucket.read_directly(&format!("large/{n}"), LARGE_BYTES).await?.1);
        bucket.proxy.reset_stats();
        cold.push(bucket.read_official(n).await?);
    }
    let requests = bucket.proxy.stats().total_requests();
    let (direct, cold) = (median(&mut direct), median(&mut cold));
    let overhead = cold.as_secs_f64() / direct.as_secs_f64() - 1.0;

    // Load the metadata first, so that only the data miss is measured.
    bucket.fs.list_all(&GfsPath::parse(&format!("/{BUCKET}/first"))?).await?;
    let (mut bare, mut missed) = (Vec::new(), Vec::new());
    for n in 1..SMALL_OBJECTS {
        bare.push(bucket.read_directly(&format!("first/{n}"), SMALL_BYTES).await?.0);
        missed.push(bucket.read_native(&format!("/{BUCKET}/first/{n}")).await?.0);
    }
    let (bare, missed) = (median(&mut bare), median(&mut missed));
    let added = ms(missed) - ms(bare);

    Ok(vec![
        Figure::new(
            "cold",
            "cold sequential read of 1 GiB, official Rust client, against one direct GET (20 ms, 200 MB/s)",
            format!(
                "{:+.1} %: {:.2} against {:.2} s, {requests} requests",
                overhead * 100.0,
                cold.as_secs_f64(),
                direct.as_secs_f64()
            ),
        )
        .with_target("≤ +10 %", overhead <= 0.1),
        Figure::new(
            "cold",
            "cache miss: time to first byte of 256 KiB, against a direct GET",
            format!("{added:+.1} ms: {:.1} against {:.1} ms", ms(missed), ms(bare)),
        )
        .with_target("≤ +5 ms", added <= 5.0),
        unlisted_files(&bucket).await?,
    ])
}

/// Reads a directory with [`READERS`] readers while neither its metadata nor its data is cached.
async fn unlisted_files(bucket: &RemoteBucket) -> Result<Figure> {
    use futures::StreamExt;
    let began = Instant::now();
    let names = futures::stream::iter(0..UNLISTED_OBJECTS);
    names
        .map(|n| async move { bucket.read_directly(&format!("many/{n}"), SMALL_BYTES).await })
        .buffer_unordered(READERS)
        .try_collect::<Vec<_>>()
        .await?;
    let direct = began.elapsed();
    bucket.proxy.reset_stats();
    let began = Instant::now();
    futures::stream::iter(0..UNLISTED_OBJECTS)
        .map(|n| async move { bucket.read_native(&format!("/{BUCKET}/many/{n}")).await })
        .buffer_unordered(READERS)
        .try_collect::<Vec<_>>()
        .await?;
    let cold = began.elapsed();
    let requests = bucket.proxy.stats().total_requests();
    let workload = format!("{UNLISTED_OBJECTS} unlisted files of 256 KiB, {READERS} readers, cold against direct");
    let measured = format!(
        "{:.2} against {:.2} s, {:.2} requests each",
        cold.as_secs_f64(),
        direct.as_secs_f64(),
        float(requests) / float(UNLISTED_OBJECTS)
    );
    Ok(Figure::new("cold", workload, measured))
}
