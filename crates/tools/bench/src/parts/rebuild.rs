//! The time and the bytes that it takes to rebuild a follower that lost its disk.

use super::cluster::{MASTERS, client_config, official_config, settle, start_masters};
use super::metadata::{IN_FLIGHT, create};
use super::{Figure, Setup, cpu};
use anyhow::{Result, ensure};
use client::FileSystem;
use goosefs_sdk::client::MasterClient;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
const TIMEOUT: Duration = Duration::from_secs(1800);

pub async fn measure(setup: &Setup) -> Result<Vec<Figure>> {
    let mut cluster = start_masters(setup.cluster("rebuild", MASTERS)?)?;
    let leader = cluster.leader()?;
    let master = Arc::new(MasterClient::connect(&official_config(&cluster.masters[leader])).await?);
    create(&master, "tree", setup.files, IN_FLIGHT).await?;
    settle(&cluster)?;
    let fs = FileSystem::connect(client_config(&cluster)).await?;
    // A checkpoint truncates the log, so that the follower needs a snapshot.
    fs.checkpoint_now().await?;
    wait_until_idle(cluster.masters[leader].process().pid()).await?;

    let lost = (leader + 1) % MASTERS;
    let work_dir = cluster.work_dir(&cluster.masters[lost]);
    cluster.masters[lost].kill9()?;
    std::fs::remove_dir_all(&work_dir)?;
    cluster.format_master(lost, &["--join"])?;
    cluster.spawn_master(lost, &[])?;
    let began = Instant::now();
    fs.replace_master(&cluster.masters[lost].journal_addr().to_string()).await?;
    while !has_rejoined(&fs).await? {
        ensure!(began.elapsed() < TIMEOUT, "the follower does not catch up");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    settle(&cluster)?;
    let seconds = began.elapsed().as_secs_f64();
    let bytes_per_file = bytes_below(&work_dir.join("metastore"))? / setup.files.max(1);
    let workload = format!("rebuild of an empty follower, {} files", setup.files);
    Ok(vec![Figure::new(workload, format!("{seconds:.1} s, {bytes_per_file} bytes of metadata per file"))])
}

async fn has_rejoined(fs: &FileSystem) -> Result<bool> {
    let members = fs.master_info().await?.members;
    // The initial members have the ids 1 to 3, and the rebuilt one joins with a new id.
    Ok(members.len() == MASTERS && members.iter().any(|member| member.id > 3 && !member.learner && member.active))
}

/// Waits until the leader has finished the compactions that the initial creates caused.
async fn wait_until_idle(pid: u32) -> Result<()> {
    for _ in 0..300 {
        let before = cpu::of(pid)?;
        tokio::time::sleep(Duration::from_secs(1)).await;
        if cpu::of(pid)?.saturating_sub(before) <= Duration::from_millis(30) {
            return Ok(());
        }
    }
    anyhow::bail!("the leader did not become idle")
}

fn bytes_below(dir: &Path) -> Result<u64> {
    let mut bytes = 0;
    for entry in std::fs::read_dir(dir)? {
        let (entry, meta) = entry.and_then(|entry| entry.metadata().map(|meta| (entry, meta)))?;
        bytes += if meta.is_dir() { bytes_below(&entry.path())? } else { meta.len() };
    }
    Ok(bytes)
}
