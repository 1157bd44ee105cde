//! Native client writes, cache-only and write-through to a slow store, and a thousand concurrent readers.
//!
//! Page allocation limits writes to a tmpfs that is not mounted with `huge=within_size`. A write-through is slower if
//! the cache and the test store share a disk.

use super::cold::RemoteBucket;
use super::native_reads::{block_files, cache_only};
use super::servers::Servers;
use super::warm::{FILE_BYTES, cost, per_cpu};
use super::{Figure, Setup, baseline, cpu, float, median, quantile};
use anyhow::{Result, ensure};
use client::{FileSystem, Remove, WriteOptions};
use futures::future::try_join_all;
use std::convert::Infallible;
use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tempfile::TempDir;
use testkit::data::Data;
use tokio::sync::Barrier;
use types::{GfsPath, WriteType};

const AREA: &str = "native";
/// The number of writes to each server. The median is reported.
const ROUNDS: u64 = 5;
const THROUGH_ROUNDS: u64 = 3;
/// The size of each write call.
const STEP_BYTES: usize = 4 << 20;
const STREAMS: u64 = 1_000;
/// The number of files, each of which has ten readers.
const STREAM_FILES: u64 = 100;
const STREAM_BYTES: usize = 8 << 20;
/// The default of `goosefs.worker.process.memory.budget`.
const BUDGET_BYTES: u64 = 1 << 30;
const SAMPLE_INTERVAL: Duration = Duration::from_millis(20);
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(30);

pub async fn measure(setup: &Setup) -> Result<Vec<Figure>> {
    let mut figures = on_plain_tmpfs(setup).await?;
    if let Some(ramdisk) = Ramdisk::mount()? {
        let (_servers, _fs, written) =
            cache_writes(setup, "ramdisk", ramdisk.0.path(), "memory mounted with huge=within_size").await?;
        figures.push(written);
    }
    figures.push(write_through(setup).await?);
    Ok(figures)
}

async fn on_plain_tmpfs(setup: &Setup) -> Result<Vec<Figure>> {
    let memory = super::in_memory()?;
    let (servers, fs, written) = cache_writes(setup, "own-writes", memory.path(), "memory").await?;
    let mut figures = vec![written];
    figures.extend(concurrent_readers(&servers, &fs).await?);
    Ok(figures)
}

/// A tmpfs with huge pages, as recommended for a worker's memory tier.
struct Ramdisk(TempDir);

impl Ramdisk {
    /// Returns `None` if the mount fails, which it does without root.
    fn mount() -> Result<Option<Ramdisk>> {
        let dir = tempfile::tempdir()?;
        let mut mount = Command::new("mount");
        mount.args(["-t", "tmpfs", "-o", "size=4g,huge=within_size", "tmpfs"]).arg(dir.path());
        Ok(mount.output()?.status.success().then_some(Ramdisk(dir)))
    }
}

impl Drop for Ramdisk {
    fn drop(&mut self) {
        // A leftover mount is visible and holds only benchmark data, so a failure is ignored.
        let _ = Command::new("umount").arg(self.0.path()).status();
    }
}

/// Compares cache-only writes into `memory` with a bare server that writes there too. Also returns the cluster.
async fn cache_writes(setup: &Setup, name: &str, memory: &Path, medium: &str) -> Result<(Servers, FileSystem, Figure)> {
    let (dir, cache, bare_dir) = (setup.directory(name)?, memory.join("cache"), memory.join("bare"));
    std::fs::create_dir(&bare_dir)?;
    let cache_path = format!("goosefs.worker.tieredstore.level0.dirs.path={}", cache.display());
    let servers =
        Servers::start(&setup.binary, &dir, &[&cache_path, "goosefs.worker.tieredstore.level0.dirs.quota=4GB"])?;
    // Short-circuit reads would bypass the worker in [`concurrent_readers`].
    servers.hide_socket()?;
    let fs = FileSystem::connect(servers.config()).await?;
    let (bare, address) = baseline::start(baseline::Kind::Sink(&bare_dir), &dir)?;
    let (worker, step) = (servers.worker().pid(), Data::new(67).bytes(0, STEP_BYTES));
    let (mut measured, mut baseline) = (Vec::new(), Vec::new());
    for n in 0..ROUNDS {
        let path = GfsPath::parse(&format!("/cached-{n}"))?;
        measured.push(cost(worker, write(&fs, &path, &step, FILE_BYTES, cache_only())).await?);
        fs.remove(&path, Remove::default()).await?;
        wait_until_empty(&cache).await?;
        let (address, step) = (address.clone(), step.clone());
        let written = tokio::task::spawn_blocking(move || write_bare(&address, &step));
        baseline.push(cost(bare.pid(), async { written.await? }).await?);
        wait_until_empty(&bare_dir).await?;
    }
    let (rate, bare_rate) = (per_cpu(&measured), per_cpu(&baseline));
    let workload = format!("1 GiB written into the cache, in {medium}: per CPU-second of both ends");
    let written = Figure::new(AREA, workload, format!("{rate:.2} GB (a bare server: {bare_rate:.2} GB)"));
    Ok((servers, fs, written.with_target("≥ 0.7 GB", rate >= 0.7)))
}

/// Waits until the blocks in `dir` are deleted, so that the deletion is not charged to the next write.
async fn wait_until_empty(dir: &Path) -> Result<()> {
    let is_empty = || async { block_files(dir).is_ok_and(|remaining| remaining.is_empty()) };
    Ok(testkit::try_eventually_async(REMOVAL_TIMEOUT, is_empty).await?)
}

/// Sends [`FILE_BYTES`] to the bare server, checksumming each piece, and returns the bytes that it received.
fn write_bare(address: &str, step: &[u8]) -> Result<u64> {
    let mut stream = TcpStream::connect(address)?;
    for _ in 0..FILE_BYTES / u64::try_from(step.len())? {
        for part in step.chunks(baseline::SEND_BYTES) {
            for piece in part.chunks(baseline::PIECE_BYTES) {
                std::hint::black_box(rpc::crc32c(piece));
            }
            stream.write_all(part)?;
        }
    }
    stream.shutdown(Shutdown::Write)?;
    let mut received = [0; 8];
    stream.read_exact(&mut received)?;
    Ok(u64::from_le_bytes(received))
}

/// Writes a file of `bytes` bytes by repeating `step`.
async fn write(fs: &FileSystem, path: &GfsPath, step: &[u8], bytes: u64, options: WriteOptions) -> Result<u64> {
    let (mut writer, mut written) = (fs.create(path, options).await?, 0);
    while written < bytes {
        writer.write(step).await?;
        written += u64::try_from(step.len())?;
    }
    writer.close().await?;
    Ok(written)
}

/// Measures fairness and worker memory with [`STREAMS`] readers that start together.
async fn concurrent_readers(servers: &Servers, fs: &FileSystem) -> Result<Vec<Figure>> {
    let content = Data::new(68).bytes(0, STREAM_BYTES);
    let path = |n: u64| GfsPath::parse(&format!("/stream-{}", n % STREAM_FILES));
    for n in 0..STREAM_FILES {
        write(fs, &path(n)?, &content, u64::try_from(STREAM_BYTES)?, cache_only()).await?;
    }
    let (start, sent_before) = (Arc::new(Barrier::new(usize::try_from(STREAMS)?)), servers.sent_bytes()?);
    let readers = (0..STREAMS).map(|n| {
        let (fs, path, start) = (fs.clone(), path(n), start.clone());
        tokio::spawn(async move {
            let mut reader = fs.open(&path?).await?;
            start.wait().await;
            let (began, mut bytes) = (Instant::now(), 0);
            while let Some(chunk) = reader.next_chunk().await? {
                bytes += chunk.len();
            }
            ensure!(bytes == STREAM_BYTES, "received {bytes} of {STREAM_BYTES} bytes");
            Ok(began.elapsed())
        })
    });
    let readers = try_join_all(readers.collect::<Vec<_>>());
    let (pid, peak) = (servers.worker().pid(), AtomicU64::new(0));
    let times = tokio::select! {
        times = readers => times?,
        failed = track_peak_memory(pid, &peak) => match failed? {},
    };
    let mut times = times.into_iter().collect::<Result<Vec<Duration>>>()?;
    let sent = servers.sent_bytes()? - sent_before;
    ensure!(sent >= STREAMS * u64::try_from(STREAM_BYTES)?, "the worker sent only {sent} bytes; the rest bypassed it");
    // All readers read the same amount, so the 90th percentile of the times is the 10th percentile of the rates.
    let (p50, p90) = (median(&mut times), quantile(&mut times, 90));
    let ratio = p50.as_secs_f64() / p90.as_secs_f64();
    let peak = peak.into_inner();
    let summary = format!("{:.0} % ({:.1} against {:.1} s)", ratio * 100.0, p90.as_secs_f64(), p50.as_secs_f64());
    Ok(vec![
        Figure::new(AREA, "1000 concurrent readers: 10th percentile rate against the median", summary)
            .with_target("≥ 80 %", ratio >= 0.8),
        Figure::new(AREA, "the same: worker memory", format!("{:.0} MiB", float(peak >> 20)))
            .with_target("≤ 1 GiB", peak <= BUDGET_BYTES),
    ])
}

/// Records a process's peak memory. Returns only with an error, when the process has exited.
async fn track_peak_memory(pid: u32, peak: &AtomicU64) -> Result<Infallible> {
    loop {
        peak.fetch_max(cpu::memory(pid)?, Ordering::Relaxed);
        tokio::time::sleep(SAMPLE_INTERVAL).await;
    }
}

/// Compares write-through with direct writes, on a store with 20 ms of latency and 200 MB/s.
async fn write_through(setup: &Setup) -> Result<Figure> {
    let bucket = RemoteBucket::new(setup, 0).await?;
    let step = Data::new(69).bytes(0, STEP_BYTES);
    let options = WriteOptions { write_type: Some(WriteType::CacheThrough), ..WriteOptions::default() };
    let (mut direct, mut measured) = (Vec::new(), Vec::new());
    for n in 0..THROUGH_ROUNDS {
        direct.push(bucket.write_directly(&format!("large/direct-{n}"), &step, FILE_BYTES).await?);
        let path = |prefix: &str| GfsPath::parse(&format!("{}/{prefix}-{n}", bucket.directory()));
        let began = Instant::now();
        write(&bucket.fs, &path("through")?, &step, FILE_BYTES, options).await?;
        measured.push(began.elapsed());
        for prefix in ["direct", "through"] {
            bucket.fs.remove(&path(prefix)?, Remove::default()).await?;
        }
    }
    let (direct, measured) = (median(&mut direct).as_secs_f64(), median(&mut measured).as_secs_f64());
    let ratio = measured / direct;
    let workload = "1 GiB written through the cache into a store (20 ms, 200 MB/s), against the store alone";
    let figure = Figure::new(AREA, workload, format!("{ratio:.3} ×: {measured:.2} against {direct:.2} s"));
    Ok(figure.with_target("≤ 1.05 ×", ratio <= 1.05))
}
