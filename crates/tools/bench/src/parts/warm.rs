//! A warm sequential read by the official Rust client, compared with a minimal tonic server.
//!
//! The official client's own copies limit the bytes per CPU-second.

use super::baseline::{self, BLOCK_BYTES};
use super::cluster::{official_config, start_masters};
use super::{Figure, Setup, cpu, median, relative_rate};
use anyhow::{Result, ensure};
use goosefs_sdk::client::WorkerClient;
use goosefs_sdk::config::GoosefsConfig;
use goosefs_sdk::context::FileSystemContext;
use goosefs_sdk::fs::options::OpenFileOptions;
use goosefs_sdk::io::reader::ReadTuning;
use goosefs_sdk::io::{GoosefsFileInStream, GoosefsFileReader, GoosefsFileWriter, GrpcBlockReader};
use std::sync::Arc;
use std::time::{Duration, Instant};
use testkit::data::Data;

const FILE_BYTES: u64 = 1 << 30;
/// [`FILE_BYTES`] in GB.
const GIGABYTES: f64 = 1.073_741_824;
/// The number of reads from each server. The median is reported.
const ROUNDS: usize = 25;
/// The size of the application's buffer, which must hold a chunk.
const BUFFER_BYTES: usize = 1 << 20;
const PATH: &str = "/warm";

/// The wall time of one transfer, and the CPU time of client and server together.
#[derive(Clone, Copy)]
struct Cost {
    wall: Duration,
    cpu: Duration,
}

pub async fn measure(setup: &Setup) -> Result<Vec<Figure>> {
    let data = Data::new(83);
    let file = setup.dir.join("source");
    {
        use std::io::Write as _;
        let mut source = std::fs::File::create(&file)?;
        for block in 0..FILE_BYTES / BLOCK_BYTES {
            source.write_all(&data.bytes(block * BLOCK_BYTES, usize::try_from(BLOCK_BYTES)?))?;
        }
    }
    let (bare, bare_address) = baseline::start(Some(&file), &setup.dir)?;
    let mut cluster = start_masters(setup.cluster("warm", 1)?)?;
    cluster.start_worker(0)?;
    let config = official_config(&cluster.masters[0]);
    let context = FileSystemContext::connect(config.clone()).await?;
    let mut writer = GoosefsFileWriter::create_with_context(context.clone(), PATH, None).await?;
    for block in 0..FILE_BYTES / BLOCK_BYTES {
        writer.write(&data.bytes(block * BLOCK_BYTES, usize::try_from(BLOCK_BYTES)?)).await?;
    }
    writer.close().await?;

    let mut reader = GoosefsFileReader::open_with_context(context.clone(), PATH).await?;
    let mut position = 0;
    while let Some(block) = reader.read_next_block().await? {
        data.verify(position, &block).map_err(|mismatch| anyhow::anyhow!("{mismatch}"))?;
        position += u64::try_from(block.len())?;
    }
    ensure!(position == FILE_BYTES, "received {position} of {FILE_BYTES} bytes");

    let (bare_pid, worker_pid) = (bare.pid(), cluster.workers[0].process().pid());
    let (mut measured, mut baseline) = (Vec::new(), Vec::new());
    // Alternate, so that background load affects both servers equally.
    for _ in 0..ROUNDS {
        baseline.push(cost(bare_pid, read_bare(&bare_address, &config)).await?);
        measured.push(cost(worker_pid, read_from_worker(&context)).await?);
    }
    let (ratio, summary) = compare_rates(&measured, &baseline);
    let (rate, bare_rate) = (per_cpu(&measured), per_cpu(&baseline));
    Ok(vec![
        Figure::new("warm sequential read of 1 GiB, official Rust client, against a bare tonic server", summary)
            .with_target("≥ 95 %", ratio >= 0.95),
        Figure::new("the same per CPU-second of both ends", format!("{rate:.2} GB (bare: {bare_rate:.2} GB)"))
            .with_target("≥ 0.6 GB", rate >= 0.6),
    ])
}

/// Returns the measured rate as a fraction of the bare server's, and a summary for the report.
fn compare_rates(measured: &[Cost], bare: &[Cost]) -> (f64, String) {
    let ratio = relative_rate(&wall_times(measured), &wall_times(bare));
    (ratio, format!("{:.0} %: {:.2} against {:.2} GB/s", ratio * 100.0, rate(measured), rate(bare)))
}

fn wall_times(costs: &[Cost]) -> Vec<Duration> {
    costs.iter().map(|cost| cost.wall).collect()
}

/// Returns the median rate in GB/s.
fn rate(costs: &[Cost]) -> f64 {
    GIGABYTES / median(&mut wall_times(costs)).as_secs_f64()
}

/// Returns the median GB per CPU-second of both ends.
fn per_cpu(costs: &[Cost]) -> f64 {
    let mut cpu: Vec<Duration> = costs.iter().map(|cost| cost.cpu).collect();
    GIGABYTES / median(&mut cpu).as_secs_f64()
}

/// Measures a transfer of [`FILE_BYTES`] between this process and the process `server`.
async fn cost(server: u32, read: impl Future<Output = Result<u64>>) -> Result<Cost> {
    let (before, server_before, began) = (cpu::own(), cpu::of(server)?, Instant::now());
    let bytes = read.await?;
    ensure!(bytes == FILE_BYTES, "received {bytes} of {FILE_BYTES} bytes");
    let wall = began.elapsed();
    Ok(Cost { wall, cpu: (cpu::own() - before) + cpu::of(server)?.saturating_sub(server_before) })
}

/// Reads the file as a streaming application does, through the official client's stream into one buffer.
async fn read_from_worker(context: &Arc<FileSystemContext>) -> Result<u64> {
    let mut stream = GoosefsFileInStream::open_with_context(context.clone(), PATH, OpenFileOptions::default()).await?;
    let mut buffer = vec![0; BUFFER_BYTES];
    let mut bytes = 0;
    loop {
        let count = stream.read(&mut buffer).await?;
        if count == 0 {
            return Ok(bytes);
        }
        bytes += u64::try_from(count)?;
    }
}

/// Sends the bare server the same block requests as the official client's stream.
async fn read_bare(address: &str, config: &GoosefsConfig) -> Result<u64> {
    let worker = WorkerClient::connect_simple(address, Duration::from_secs(10)).await?;
    let mut buffer = vec![0; BUFFER_BYTES];
    let mut bytes = 0;
    for block in 0..FILE_BYTES / BLOCK_BYTES {
        let (block, length) = (i64::try_from(block)?, i64::try_from(BLOCK_BYTES)?);
        let (chunk, tuning) = (i64::try_from(config.chunk_size)?, ReadTuning::from_config(config));
        let mut reader = GrpcBlockReader::open_sequential(&worker, block, 0, length, chunk, None, tuning).await?;
        while let Some(chunk) = reader.read_chunk().await? {
            buffer[..chunk.len()].copy_from_slice(&chunk);
            bytes += u64::try_from(chunk.len())?;
        }
    }
    Ok(bytes)
}
