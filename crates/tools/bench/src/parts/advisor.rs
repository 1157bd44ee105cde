//! CPU cost of the cache advisor, relative to a worker's read of a small file.

use super::cluster::{client_config, start_masters};
use super::{Figure, Setup, cpu, us_each};
use anyhow::Result;
use client::{FileStatus, FileSystem, WriteOptions};
use testkit::TestRng;
use tier::{AccessEvent, AccessKind, Advisor, CacheCapacity, Settings, Watermarks};
use types::GfsPath;

const FILES: usize = 2_000;
const FILE_BYTES: u64 = 64 << 10;
const PART_BYTES: u64 = 4 << 10;
const READS: u64 = 40_000;
/// The reads before the measurement, during which the advisor settles on its sampling rate.
const WARM_UP_READS: u64 = 400_000;

pub async fn measure(setup: &Setup) -> Result<Vec<Figure>> {
    let mut cluster = start_masters(setup.cluster("advisor", 1)?)?;
    cluster.start_worker(0)?;
    let fs = FileSystem::connect(client_config(&cluster)).await?;
    // Short-circuit reads would bypass the worker.
    fs.set_short_circuit(false);
    let (content, mut files) = (vec![7; usize::try_from(FILE_BYTES)?], Vec::new());
    for number in 0..FILES {
        let path = GfsPath::parse(&format!("/advisor/{number}"))?;
        let mut writer = fs.create(&path, WriteOptions::default()).await?;
        writer.write(&content).await?;
        writer.close().await?;
        files.push(fs.status(&path).await?);
    }
    let mut rng = TestRng::new(7);
    for file in &files {
        read(&fs, file).await?;
    }
    let worker = cluster.workers[0].process().pid();
    let before = cpu::of(worker)?;
    for _ in 0..READS {
        read(&fs, rng.pick(&files)).await?;
    }
    let read = us_each(cpu::of(worker)? - before, READS);

    let reader = fs.open_status(rng.pick(&files).clone())?;
    let before = cpu::of(worker)?;
    for _ in 0..READS {
        let offset = u64::try_from(rng.below(15))? * PART_BYTES;
        reader.read_at(offset, PART_BYTES).await?;
    }
    let read_part = us_each(cpu::of(worker)? - before, READS);

    let figure = |workload: &str, read: f64, block_bytes: u64, read_bytes: u64| {
        let advisor_us = advisor_us(&files, block_bytes, read_bytes);
        let percent = 100.0 * advisor_us / read;
        let workload = format!("advisor CPU per read of {workload}, relative to worker CPU");
        let measured = format!("{percent:.2} %: {advisor_us:.2} against {read:.0} µs");
        Figure::new(&workload, measured).with_target("≤ 1 %", percent <= 1.0)
    };
    Ok(vec![
        figure("a file of 64 KiB", read, FILE_BYTES, FILE_BYTES),
        figure("4 KiB at a random offset", read_part, 64 << 20, PART_BYTES),
    ])
}

/// Returns the advisor's CPU time in µs for one read of `read_bytes` from a block of `block_bytes`.
fn advisor_us(files: &[FileStatus], block_bytes: u64, read_bytes: u64) -> f64 {
    let capacity_bytes = u64::try_from(FILES).expect("the count fits 64 bits") * block_bytes;
    let capacity = CacheCapacity { capacity_bytes, kept_bytes: 0, watermarks: Watermarks::default() };
    let (mut advisor, mut rng) = (Advisor::new(&Settings::default(), capacity), TestRng::new(7));
    let mut record = |reads: u64| {
        for _ in 0..reads {
            let block = rng.pick(files).blocks[0].block;
            advisor.record(AccessEvent { read_bytes, ..AccessEvent::whole(block, AccessKind::Found, block_bytes) });
        }
    };
    record(WARM_UP_READS);
    let before = cpu::own();
    record(READS);
    us_each(cpu::own() - before, READS)
}

async fn read(fs: &FileSystem, file: &FileStatus) -> Result<()> {
    let mut reader = fs.open_status(file.clone())?;
    while reader.next_chunk().await?.is_some() {}
    Ok(())
}
