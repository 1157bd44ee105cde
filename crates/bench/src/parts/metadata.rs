//! Master CPU time for durable creates and warm status calls.
//!
//! The latency baseline is a bare append: one `pwrite` to a preallocated file on the same disk, then `fdatasync`. The
//! slow disk is a preloaded library, `slow_sync.c`, that adds 5 ms to every sync and counts them.

use super::servers::Servers;
use super::{Figure, Setup, cpu, median, ms, quantile, us_each, used_bytes};
use anyhow::{Context, Result};
use goosefs_sdk::client::MasterClient;
use goosefs_sdk::config::GoosefsConfig;
use goosefs_sdk::proto::grpc::file::{CreateFilePOptions, WritePType};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
use testkit::cluster::Cluster;

/// The number of concurrent requests.
pub const IN_FLIGHT: u64 = 64;
const CREATES: u64 = 40_000;
const SERIAL_CREATES: u64 = 3_000;
const SLOW_CREATES: u64 = 6_400;
const STATUSES: u64 = 200_000;
const PER_DIRECTORY: u64 = 1_000;
const SLOW_SYNC: &str = include_str!("slow_sync.c");
const SLOW_SYNC_US: &str = "5000";
/// The space that the baseline file preallocates, like a journal segment.
const PREALLOCATED_BYTES: u64 = 64 << 20;

/// Runs `request(n)` for every n below `count`, `in_flight` at a time, and returns the latencies.
pub async fn run_concurrently<F: Future<Output = Result<()>> + Send + 'static>(
    count: u64,
    in_flight: u64,
    request: impl Fn(u64) -> F + Send + Sync + 'static,
) -> Result<Vec<Duration>> {
    let (next, request) = (Arc::new(AtomicU64::new(0)), Arc::new(request));
    let tasks: Vec<_> = (0..in_flight)
        .map(|_| {
            let (next, request) = (next.clone(), request.clone());
            let work = async move {
                let mut times = Vec::new();
                loop {
                    let n = next.fetch_add(1, Ordering::Relaxed);
                    if n >= count {
                        return Ok::<_, anyhow::Error>(times);
                    }
                    let began = Instant::now();
                    request(n).await?;
                    times.push(began.elapsed());
                }
            };
            tokio::spawn(work)
        })
        .collect();
    let mut times = Vec::new();
    for task in tasks {
        times.extend(task.await??);
    }
    Ok(times)
}

/// Returns the path of file `n` of a tree.
pub fn path(tree: &str, n: u64) -> String {
    format!("/{tree}/{}/file-{n}", n / PER_DIRECTORY)
}

/// Creates files `[0, count)` of a tree, `in_flight` at once, parents included.
pub async fn create(
    master: &Arc<MasterClient>,
    tree: &'static str,
    count: u64,
    in_flight: u64,
) -> Result<Vec<Duration>> {
    let master = master.clone();
    run_concurrently(count, in_flight, move |n| {
        let master = master.clone();
        async move { create_one(&master, tree, n).await }
    })
    .await
}

/// Creates file `n` of a tree.
pub async fn create_one(master: &MasterClient, tree: &str, n: u64) -> Result<()> {
    let options = CreateFilePOptions {
        block_size_bytes: Some(64 << 20),
        recursive: Some(true),
        write_type: Some(WritePType::MustCache.into()),
        ..CreateFilePOptions::default()
    };
    master.create_file(&path(tree, n), options).await?;
    Ok(())
}

pub async fn measure(setup: &Setup) -> Result<Vec<Figure>> {
    let dir = setup.directory("metadata")?;
    let mut servers = Servers::start(&setup.binary, &dir, &[])?;
    servers.stop_worker()?;
    let master = Arc::new(MasterClient::connect(&servers.official()).await?);
    let pid = servers.master().pid();
    create(&master, "warm-up", 2_000, IN_FLIGHT).await?;

    let (before, began) = (cpu::of(pid)?, Instant::now());
    create(&master, "many", CREATES, IN_FLIGHT).await?;
    let (concurrent_us, took) = (us_each(cpu::of(pid)?.saturating_sub(before), CREATES), began.elapsed());

    let (before, used) = (cpu::of(pid)?, used_bytes(&servers.journal())?);
    create(&master, "alone", SERIAL_CREATES, 1).await?;
    let serial_us = us_each(cpu::of(pid)?.saturating_sub(before), SERIAL_CREATES);
    let entry_bytes = used_bytes(&servers.journal())?.saturating_sub(used) / SERIAL_CREATES;
    let config = servers.official();
    let (mut create_times, mut bare, mut status_times) =
        tokio::task::spawn_blocking(move || interleaved_latencies(&config, &dir, entry_bytes)).await??;
    let (p50, bare_p50) = (median(&mut create_times), median(&mut bare));
    let ratio = p50.as_secs_f64() / bare_p50.as_secs_f64();

    let before = cpu::of(pid)?;
    let began = Instant::now();
    let client = master.clone();
    run_concurrently(STATUSES, IN_FLIGHT, move |n| {
        let master = client.clone();
        async move {
            master.get_status(&path("many", n % CREATES)).await?;
            Ok(())
        }
    })
    .await?;
    let (status, status_elapsed) = (us_each(cpu::of(pid)?.saturating_sub(before), STATUSES), began.elapsed());

    let rate = |count: u64, took: Duration| format!("{:.0}/s", super::float(count) / took.as_secs_f64());
    Ok(vec![
        Figure::new(
            "metadata",
            format!("durable create, {IN_FLIGHT} in flight: master CPU per call"),
            format!("{concurrent_us:.0} µs ({})", rate(CREATES, took)),
        )
        .with_target("≤ 120 µs", concurrent_us <= 120.0),
        Figure::new("metadata", "durable create, 1 in flight: master CPU per call", format!("{serial_us:.0} µs")),
        Figure::new(
            "metadata",
            format!("durable create by one client: p50 against a bare append of {entry_bytes} bytes + fdatasync"),
            format!(
                "{:.2} ms against {:.2} ms: {ratio:.1} × (p99 {:.2} ms; a GetStatus takes {:.2} ms)",
                ms(p50),
                ms(bare_p50),
                ms(quantile(&mut create_times, 99)),
                ms(median(&mut status_times))
            ),
        )
        .with_target("≤ 3 ×", ratio <= 3.0),
        slow_disk(setup).await?,
        Figure::new(
            "metadata",
            format!("warm GetStatus, {IN_FLIGHT} in flight: master CPU per call"),
            format!("{status:.1} µs ({})", rate(STATUSES, status_elapsed)),
        )
        .with_target("≤ 40 µs", status <= 40.0),
    ])
}

/// Returns the latencies of serial creates, bare appends and status calls. They are interleaved, so that background
/// load affects all equally. The client has one thread, like a single caller.
fn interleaved_latencies(
    config: &GoosefsConfig,
    dir: &Path,
    entry_bytes: u64,
) -> Result<(Vec<Duration>, Vec<Duration>, Vec<Duration>)> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let mut bare_file = BareAppends::new(dir, usize::try_from(entry_bytes.clamp(1, 4096))?)?;
    runtime.block_on(async {
        let master = MasterClient::connect(config).await?;
        let (mut creates, mut bare, mut statuses) = (Vec::new(), Vec::new(), Vec::new());
        for n in 0..SERIAL_CREATES {
            let began = Instant::now();
            create_one(&master, "turns", n).await?;
            creates.push(began.elapsed());
            bare.push(bare_file.append()?);
            let began = Instant::now();
            master.get_status(&path("turns", n)).await?;
            statuses.push(began.elapsed());
        }
        Ok((creates, bare, statuses))
    })
}

/// The baseline for a journal append: one write into preallocated space, followed by `fdatasync`.
pub struct BareAppends {
    file: std::fs::File,
    data: Vec<u8>,
    offset: u64,
}

impl BareAppends {
    pub fn new(dir: &Path, bytes: usize) -> Result<BareAppends> {
        let file = std::fs::File::create(dir.join("bare"))?;
        file.write_all_at(&vec![0; usize::try_from(PREALLOCATED_BYTES)?], 0)?;
        file.sync_all()?;
        Ok(BareAppends { file, data: vec![7; bytes], offset: 0 })
    }

    /// Returns the time until the bytes were durable.
    pub fn append(&mut self) -> Result<Duration> {
        let began = Instant::now();
        self.file.write_all_at(&self.data, self.offset)?;
        self.file.sync_data()?;
        self.offset += u64::try_from(self.data.len())?;
        Ok(began.elapsed())
    }
}

/// Counts the syncs per batch of creates on a disk that takes 5 ms for each sync.
async fn slow_disk(setup: &Setup) -> Result<Figure> {
    let dir = setup.directory("slow-disk")?;
    let count_file = dir.join("count");
    let mut cluster = Cluster::new(&setup.binary, &dir, 1, 1)?;
    cluster.masters[0].set_env("LD_PRELOAD", testkit::process::compile_preload_library(&dir, "slow_sync", SLOW_SYNC));
    cluster.masters[0].set_env("SLOW_SYNC_US", SLOW_SYNC_US);
    cluster.masters[0].set_env("SLOW_SYNC_COUNT", &count_file);
    let mut servers = Servers::launch(cluster)?;
    servers.stop_worker()?;
    let master = Arc::new(MasterClient::connect(&servers.official()).await?);
    create(&master, "warm-up", 640, IN_FLIGHT).await?;
    let syncs = || -> Result<u64> {
        let bytes = std::fs::read(&count_file)?;
        Ok(u64::from_ne_bytes(bytes.as_slice().try_into().context("the slow disk's counter has 8 bytes")?))
    };
    let before = syncs()?;
    let began = Instant::now();
    create(&master, "slow", SLOW_CREATES, IN_FLIGHT).await?;
    let took = began.elapsed();
    let sync_count = syncs()? - before;
    let per_batch = super::float(sync_count) * super::float(IN_FLIGHT) / super::float(SLOW_CREATES);
    let workload = format!("syncs for {IN_FLIGHT} creates at 5 ms per sync, {IN_FLIGHT} in flight");
    let measured = format!("{per_batch:.1} ({sync_count} for {SLOW_CREATES}, {:.1} s)", took.as_secs_f64());
    Ok(Figure::new("metadata", workload, measured).with_target("≤ 4", per_batch <= 4.0 && sync_count > 0))
}
