//! Warm reads by the native client: remote reads compared with a plain socket transfer, and short-circuit reads
//! compared with a plain file read.
//!
//! The socket baseline uses `sendfile`, and the file baseline is a loop of `pread` and CRC32C. Round trips limit random
//! reads over TCP. The absolute targets depend on the speed of the cores.

use super::baseline::{self, BLOCK_BYTES, PIECE_BYTES};
use super::servers::Servers;
use super::warm::{FILE_BYTES, compare_rates, cost, per_cpu};
use super::{Figure, Setup, as_task, cpu, float, median};
use anyhow::{Context, Result, ensure};
use bytes::BytesMut;
use client::{FileSystem, Reader, WriteOptions};
use futures::stream::{self, StreamExt};
use std::fs::File;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use testkit::data::Data;
use types::{GfsPath, WriteType};

const AREA: &str = "native";
/// The number of sequential reads by each method. The median is reported.
const ROUNDS: usize = 9;
/// The smallest range that a worker reads and verifies for a request.
const MIN_READ_BYTES: usize = 16 << 10;
/// The number of positioned reads of each size.
const RANDOM_READS: u64 = 5_000;
const SMALL_FILES: u64 = 10_000;
const SMALL_BYTES: u64 = 100 << 10;
/// The size of the bare client's reads, which equals the size of a worker's frames.
const STEP_BYTES: usize = 1 << 20;

pub async fn measure(setup: &Setup) -> Result<Vec<Figure>> {
    let dir = setup.directory("own-reads")?;
    let data = Data::new(66);
    let servers = Servers::start(&setup.binary, &dir, &[])?;
    servers.hide_socket()?;
    let fs = FileSystem::connect(servers.config()).await?;
    let large = GfsPath::parse("/large")?;
    let mut writer = fs.create(&large, cache_only()).await?;
    for block in 0..FILE_BYTES / BLOCK_BYTES {
        writer.write(&data.bytes(block * BLOCK_BYTES, usize::try_from(BLOCK_BYTES)?)).await?;
    }
    writer.close().await?;
    // Serve the worker's own block files. A copy might be in smaller pages, which are slower to copy and send.
    let blocks = block_files(&dir)?;
    let (bare, address) = baseline::start(baseline::Kind::Socket(&blocks), &dir)?;
    let (bare_pid, worker_pid) = (bare.pid(), servers.worker().pid());

    let (mut measured, mut baseline) = (Vec::new(), Vec::new());
    // Alternate, so that background load affects both servers equally.
    for _ in 0..ROUNDS {
        let address = address.clone();
        let read = tokio::task::spawn_blocking(move || read_bare(&address));
        baseline.push(cost(bare_pid, async { read.await? }).await?);
        measured.push(cost(worker_pid, as_task(read_to_end(fs.open(&large).await?))).await?);
    }
    let (ratio, summary) = compare_rates(&measured, &baseline);
    let rate = per_cpu(&measured);
    let mut figures = vec![
        Figure::new(AREA, "warm sequential read of 1 GiB, native client, against a bare socket", summary)
            .with_target("≥ 85 %", ratio >= 0.85),
        Figure::new(
            AREA,
            "the same per CPU-second of both ends",
            format!("{rate:.2} GB (bare: {:.2} GB)", per_cpu(&baseline)),
        )
        .with_target("≥ 2.0 GB", rate >= 2.0),
    ];
    figures.extend(random_reads(fs.open(&large).await?, "", Some((&blocks, [60, 150]))).await?);
    let small = small_files(&servers, &fs, &data).await?;
    figures.push(small.read_serially("opened and read one by one", &fs).await?);
    figures.extend(small.read_batched("by a remote client", &fs, None).await?);

    servers.show_socket()?;
    let local = FileSystem::connect(servers.config()).await?;
    read_to_end(local.open(&large).await?).await?;
    let (mut measured, mut baseline) = (Vec::new(), Vec::new());
    for _ in 0..ROUNDS {
        let blocks = blocks.clone();
        let read = tokio::task::spawn_blocking(move || read_files(&blocks));
        baseline.push(cost(worker_pid, async { read.await? }).await?);
        measured.push(cost(worker_pid, read_to_end(local.open(&large).await?)).await?);
    }
    let (ratio, summary) = compare_rates(&measured, &baseline);
    let workload = "the same on the worker's host, against a loop of pread and CRC32C";
    figures.push(Figure::new(AREA, workload, summary).with_target("≥ 90 %", ratio >= 0.9));
    figures.extend(random_reads(local.open(&large).await?, " on the worker's host", None).await?);
    figures.extend(small.read_batched("on the worker's host", &local, Some(10_000.0)).await?);
    Ok(figures)
}

/// Measures the latency of warm positioned reads of 4 and 128 KiB.
///
/// `baseline` has the block files for a bare comparison, and the target in µs for each size.
async fn random_reads(reader: Reader, location: &str, baseline: Option<(&[PathBuf], [u64; 2])>) -> Result<Vec<Figure>> {
    let (reader, mut figures) = (Arc::new(reader), Vec::new());
    for (index, bytes) in [4 << 10, 128 << 10].into_iter().enumerate() {
        let reader = reader.clone();
        let reads = async move {
            let mut times = Vec::new();
            for offset in offsets(bytes) {
                let began = Instant::now();
                let read = reader.read_at(offset, bytes).await?;
                times.push(began.elapsed());
                ensure!(u64::try_from(read.len())? == bytes, "received {} of {bytes} bytes", read.len());
            }
            Ok(median(&mut times))
        };
        let p50 = as_task(reads).await?;
        let workload = format!("random {} KiB read{location}, warm, p50", bytes >> 10);
        figures.push(match baseline {
            Some((blocks, limit)) => {
                let (blocks, limit) = (blocks.to_vec(), Duration::from_micros(limit[index]));
                let bare = tokio::task::spawn_blocking(move || bare_random_reads(&blocks, bytes)).await??;
                let summary = format!("{} µs (two bare threads: {} µs)", p50.as_micros(), bare.as_micros());
                Figure::new(AREA, workload, summary).with_target(format!("≤ {} µs", limit.as_micros()), p50 <= limit)
            }
            None => Figure::new(AREA, workload, format!("{} µs", p50.as_micros())),
        });
    }
    Ok(figures)
}

/// Returns scattered offsets in the file that are multiples of `bytes`.
fn offsets(bytes: u64) -> impl Iterator<Item = u64> {
    (0..RANDOM_READS).map(move |n| n.wrapping_mul(0x9E37_79B9_7F4A_7C15) % (FILE_BYTES / bytes) * bytes)
}

/// Returns the median latency of the same reads between two bare threads. The server thread reads and checksums the
/// same aligned range as a worker.
fn bare_random_reads(blocks: &[PathBuf], bytes: u64) -> Result<Duration> {
    let files = blocks.iter().map(File::open).collect::<std::io::Result<Vec<_>>>()?;
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let mut client_end = TcpStream::connect(listener.local_addr()?)?;
    let (mut server_end, _) = listener.accept()?;
    client_end.set_nodelay(true).and(server_end.set_nodelay(true))?;
    let length = usize::try_from(bytes)?;
    let aligned_length = length.next_multiple_of(MIN_READ_BYTES);
    let server = std::thread::spawn(move || -> Result<()> {
        let (mut request, mut pieces) = ([0; 8], buffer());
        while server_end.read_exact(&mut request).is_ok() {
            let offset = u64::from_le_bytes(request);
            let skip = offset % MIN_READ_BYTES as u64;
            let begin = offset % BLOCK_BYTES - skip;
            files[usize::try_from(offset / BLOCK_BYTES)?].read_exact_at(&mut pieces[..aligned_length], begin)?;
            for piece in pieces[..aligned_length].chunks(PIECE_BYTES) {
                std::hint::black_box(rpc::crc32c(piece));
            }
            let skip = usize::try_from(skip)?;
            server_end.write_all(&pieces[skip..skip + length])?;
        }
        Ok(())
    });
    let (mut part, mut times) = (vec![0; length], Vec::new());
    for offset in offsets(bytes) {
        let began = Instant::now();
        client_end.write_all(&offset.to_le_bytes())?;
        client_end.read_exact(&mut part)?;
        std::hint::black_box(rpc::crc32c(&part));
        times.push(began.elapsed());
    }
    drop(client_end);
    server.join().expect("the server thread does not panic")?;
    Ok(median(&mut times))
}

pub(super) fn cache_only() -> WriteOptions {
    WriteOptions { write_type: Some(WriteType::MustCache), ..WriteOptions::default() }
}

async fn read_to_end(mut reader: Reader) -> Result<u64> {
    let mut bytes = 0;
    while let Some(data) = reader.next_chunk().await? {
        bytes += u64::try_from(data.len())?;
    }
    Ok(bytes)
}

/// Returns a buffer that is allocated like the native client's, so that copies into it are equally fast.
fn buffer() -> BytesMut {
    let mut buffer = BytesMut::new();
    rpc::reserve_for_read(&mut buffer, STEP_BYTES);
    buffer.resize(STEP_BYTES, 0);
    buffer
}

/// Reads the whole file from the bare server into one reused buffer, and checksums each piece.
fn read_bare(address: &str) -> Result<u64> {
    let mut stream = TcpStream::connect(address).context("connect to the bare server")?;
    let mut buffer = buffer();
    let mut bytes = 0;
    while bytes < FILE_BYTES {
        stream.read_exact(&mut buffer)?;
        for piece in buffer.chunks(PIECE_BYTES) {
            std::hint::black_box(rpc::crc32c(piece));
        }
        bytes += u64::try_from(buffer.len())?;
    }
    Ok(bytes)
}

/// Returns the files of full-size blocks anywhere below `dir`.
pub(super) fn block_files(dir: &Path) -> Result<Vec<PathBuf>> {
    let (mut found, mut dirs) = (Vec::new(), vec![dir.to_owned()]);
    while let Some(dir) = dirs.pop() {
        for entry in std::fs::read_dir(dir)? {
            let entry = entry?;
            let (path, metadata) = (entry.path(), entry.metadata()?);
            if metadata.is_dir() {
                dirs.push(path);
            } else if metadata.len() == BLOCK_BYTES && path.extension().is_some_and(|kind| kind == "data") {
                found.push(path);
            }
        }
    }
    Ok(found)
}

/// Reads the block files into one reused buffer, and checksums each piece.
fn read_files(blocks: &[PathBuf]) -> Result<u64> {
    let mut buffer = buffer();
    let mut bytes = 0;
    for block in blocks {
        let source = File::open(block)?;
        for offset in (0..BLOCK_BYTES).step_by(STEP_BYTES) {
            source.read_exact_at(&mut buffer, offset)?;
            for piece in buffer.chunks(PIECE_BYTES) {
                std::hint::black_box(rpc::crc32c(piece));
            }
            bytes += u64::try_from(buffer.len())?;
        }
    }
    Ok(bytes)
}

/// Cached files of [`SMALL_BYTES`]. Reads are charged the CPU time of client, master and worker.
struct SmallFiles<'a> {
    servers: &'a Servers,
    paths: Vec<GfsPath>,
}

async fn small_files<'a>(servers: &'a Servers, fs: &FileSystem, data: &Data) -> Result<SmallFiles<'a>> {
    let path = |n: u64| GfsPath::parse(&format!("/small-{n}"));
    let content = data.bytes(0, usize::try_from(SMALL_BYTES)?);
    let paths = (0..SMALL_FILES).map(path).collect::<Result<Vec<_>, _>>()?;
    for path in &paths {
        let mut writer = fs.create(path, cache_only()).await?;
        writer.write(&content).await?;
        writer.close().await?;
    }
    Ok(SmallFiles { servers, paths })
}

impl SmallFiles<'_> {
    fn cpu(&self) -> Result<Duration> {
        Ok(cpu::own() + cpu::of(self.servers.master().pid())? + cpu::of(self.servers.worker().pid())?)
    }

    fn figure(&self, method: &str, spent: Duration, minimum: Option<f64>) -> Figure {
        let rate = float(SMALL_FILES) / spent.as_secs_f64();
        let workload = format!("{SMALL_FILES} files of 100 KiB, warm, {method}, per total CPU-second");
        let figure = Figure::new(AREA, workload, format!("{rate:.0}"));
        match minimum {
            Some(minimum) => figure.with_target(format!("≥ {minimum:.0}"), rate >= minimum),
            None => figure,
        }
    }

    /// Opens each file by its path and reads it, one at a time.
    async fn read_serially(&self, method: &str, fs: &FileSystem) -> Result<Figure> {
        let before = self.cpu()?;
        for path in &self.paths {
            let bytes = fs.open(path).await?.read_at(0, SMALL_BYTES).await?.len();
            ensure!(u64::try_from(bytes)? == SMALL_BYTES, "received {bytes} of {SMALL_BYTES} bytes");
        }
        Ok(self.figure(method, self.cpu()?.saturating_sub(before), None))
    }

    /// Reads all files with [`FileSystem::read_many`], in two passes.
    async fn read_batched(&self, client: &str, fs: &FileSystem, minimum: Option<f64>) -> Result<Vec<Figure>> {
        let mut figures = Vec::new();
        for pass in ["first", "second"] {
            let before = self.cpu()?;
            let mut contents = Box::pin(fs.read_many(stream::iter(self.paths.clone())));
            while let Some((_, content)) = contents.next().await {
                ensure!(u64::try_from(content?.len())? == SMALL_BYTES, "short read");
            }
            let spent = self.cpu()?.saturating_sub(before);
            figures.push(self.figure(&format!("batch read {client}, {pass} pass"), spent, minimum));
        }
        Ok(figures)
    }
}
