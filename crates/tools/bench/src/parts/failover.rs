//! The pause that a leader's death causes for a client that writes files through to a directory store and renames them.
//!
//! A silent leader has its link taken down. The longest pauses are waits for a rename that the former leader may have
//! sent to the store. The official client gives up a call whose connection broke, and goes on with its next file.
//!
//! The targets apply to a further client, which creates directories and so never waits for an intent.

use super::cluster::{MASTERS, client_config, settle, start_masters};
use super::prober::Prober;
use super::{Figure, Setup, median, ms};
use anyhow::{Context, Result, ensure};
use client::{FileSystem, MakeDirectory, WriteOptions};
use goosefs_sdk::config::GoosefsConfig;
use goosefs_sdk::fs::options::CreateFileOptions;
use goosefs_sdk::fs::{BaseFileSystem, FileSystem as _};
use std::time::{Duration, Instant};
use testkit::cluster::{Cluster, lan_node};
use testkit::netns::{self, Lan};
use testkit::process::{STALLED_SYNC_SOURCE, compile_preload_library};
use types::{GfsPath, Mode, WriteType};

const KILLED_LIMIT: Duration = Duration::from_secs(1);
const SILENT_LIMIT: Duration = Duration::from_millis(2_500);
const STALLED_LIMIT: Duration = Duration::from_secs(5);
/// The files that a client writes before and after each fault.
const SETTLE_FILES: usize = 20;
/// How long a returning master gets to reconnect to the others and to the worker, whose retries are up to 5 s apart.
const REJOIN_TIME: Duration = Duration::from_secs(6);
/// The files that an official client may give up in a row, because it does not retry a call whose connection broke.
const GIVEN_UP_MAX: usize = 100;
/// The clients of a run, in the order of their pauses.
const CLIENTS: [&str; 3] = [
    "native client: pause of changes without an open intent",
    "native client: pause of write-through files and renames",
    "official client: pause of write-through files and renames",
];
const CONTENT: &[u8] = &[7; 50_000];

pub async fn measure_kills(setup: &Setup) -> Result<Vec<Figure>> {
    let mut cluster = start_masters(setup.cluster("killed", MASTERS)?)?;
    cluster.start_worker(0)?;
    let fs = FileSystem::connect(client_config(&cluster)).await?;
    let addresses = cluster.masters.iter().map(|master| master.rpc_addr().to_string()).collect();
    let config = GoosefsConfig::new_ha(addresses).with_auth_username("root").with_metrics_enabled(false);
    let official = BaseFileSystem::connect(config).await?;
    let mut pauses = Vec::new();
    for run in 0..setup.failovers {
        let official = official.clone();
        let mut files = 0_u64;
        let write_official = async move || {
            for attempt in 1.. {
                files += 1;
                match write_and_rename(&official, &format!("/official-{run}-{files}")).await {
                    Ok(()) => break,
                    Err(error) => ensure!(attempt < GIVEN_UP_MAX, error),
                }
            }
            Ok(())
        };
        let probers = [start_writer(&fs, "killed", run), start_native(&fs, run), Prober::start(write_official)];
        let leader = cluster.leader()?;
        pauses.push(measure_pauses(probers, || Ok(cluster.masters[leader].kill9()?)).await?);
        cluster.spawn_master(leader, &[])?;
        rejoin(&cluster).await?;
    }
    Ok(figures("killed leader", &pauses, KILLED_LIMIT))
}

/// Takes the leader's link down. Each master has its own network namespace.
pub async fn measure_silences(setup: &Setup) -> Result<Vec<Figure>> {
    let fault = "silent leader";
    if !netns::available() || !Lan::available() {
        return Ok(vec![Figure::new(fault, "not measured: requires root and iproute2's `ip`")]);
    }
    let setup = setup.clone();
    let measured = move || {
        netns::isolated(|| {
            let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
            runtime.block_on(silence_pauses(&setup))
        })
    };
    Ok(figures(fault, &tokio::task::spawn_blocking(measured).await???, SILENT_LIMIT))
}

async fn silence_pauses(setup: &Setup) -> Result<Vec<Vec<Duration>>> {
    let lan = Lan::new(u8::try_from(MASTERS)?)?;
    let mut cluster = start_masters(setup.cluster("silent", MASTERS)?.on_lan(lan))?;
    cluster.start_worker(0)?;
    let fs = FileSystem::connect(client_config(&cluster)).await?;
    let (lan, mut pauses) = (cluster.lan().context("the masters are on a LAN")?, Vec::new());
    for run in 0..setup.failovers {
        let leader = lan_node(cluster.leader()?);
        let probers = [start_writer(&fs, "silent", run), start_native(&fs, run)];
        pauses.push(measure_pauses(probers, || Ok(lan.cut(leader)?)).await?);
        lan.repair(leader)?;
        rejoin(&cluster).await?;
    }
    Ok(pauses)
}

/// Blocks every sync in the leader's process.
pub async fn measure_stalls(setup: &Setup) -> Result<Vec<Figure>> {
    let stall_file = |n: usize| setup.dir.join(format!("master{n}.stall"));
    let mut cluster = setup.cluster("stalled", MASTERS)?;
    let library = compile_preload_library(&setup.dir, "stalled_sync", STALLED_SYNC_SOURCE);
    for (n, master) in cluster.masters.iter_mut().enumerate() {
        master.set_env("LD_PRELOAD", &library);
        master.set_env("STALL_FILE", stall_file(n));
    }
    let mut cluster = start_masters(cluster)?;
    cluster.start_worker(0)?;
    let fs = FileSystem::connect(client_config(&cluster)).await?;
    let mut pauses = Vec::new();
    for run in 0..setup.failovers {
        let file = stall_file(cluster.leader()?);
        let probers = [start_writer(&fs, "stalled", run), start_native(&fs, run)];
        pauses.push(measure_pauses(probers, || Ok(std::fs::write(&file, "")?)).await?);
        std::fs::remove_file(file)?;
        rejoin(&cluster).await?;
    }
    Ok(figures("stalled disk", &pauses, STALLED_LIMIT))
}

async fn rejoin(cluster: &Cluster) -> Result<()> {
    tokio::time::sleep(REJOIN_TIME).await;
    settle(cluster)
}

/// Starts a client that creates directories.
fn start_writer(fs: &FileSystem, prefix: &str, n: usize) -> Prober {
    let (fs, name, mut created) = (fs.clone(), format!("{prefix}-{n}"), 0_u64);
    let options = MakeDirectory { recursive: true, allow_exists: true, mode: Mode::new(0o755) };
    Prober::start(async move || {
        fs.make_directory(&GfsPath::parse(&format!("/{name}/d{created}"))?, options).await?;
        created += 1;
        Ok(())
    })
}

fn start_native(fs: &FileSystem, run: usize) -> Prober {
    let (fs, mut files) = (fs.clone(), 0_u64);
    let options = WriteOptions { write_type: Some(WriteType::CacheThrough), ..WriteOptions::default() };
    Prober::start(async move || {
        files += 1;
        let path = GfsPath::parse(&format!("/native-{run}-{files}"))?;
        let mut writer = fs.create(&path, options).await?;
        writer.write(CONTENT).await?;
        writer.close().await?;
        Ok(fs.rename(&path, &GfsPath::parse(&format!("{path}-renamed"))?).await?)
    })
}

async fn write_and_rename(fs: &BaseFileSystem, path: &str) -> Result<()> {
    let options = CreateFileOptions::with_write_type(goosefs_sdk::config::WriteType::CacheThrough);
    fs.write_file(path, CONTENT, options).await?;
    Ok(fs.rename(path, &format!("{path}-renamed")).await?)
}

/// Injects a fault while the clients work, and returns each client's longest gap between two operations.
async fn measure_pauses<const N: usize>(
    probers: [Prober; N],
    inject: impl FnOnce() -> Result<()>,
) -> Result<Vec<Duration>> {
    for prober in &probers {
        prober.wait_for_more(SETTLE_FILES).await?;
    }
    // The fault must not always hit the same step of a file.
    let jitter = Duration::from_micros(types::Entropy::next_u64(&rpc::SystemEntropy) % 100_000);
    tokio::time::sleep(jitter).await;
    let began = Instant::now();
    inject()?;
    let mut pauses = Vec::new();
    for prober in probers {
        let progress = prober.wait_for_more(SETTLE_FILES).await;
        pauses.push(prober.done.longest_gap(began));
        prober.finish().await?;
        progress?;
    }
    Ok(pauses)
}

/// Returns one figure for each client. `by_run` must not be empty.
fn figures(fault: &str, by_run: &[Vec<Duration>], limit: Duration) -> Vec<Figure> {
    (0..by_run[0].len()).map(|client| figure(fault, client, by_run, limit)).collect()
}

fn figure(fault: &str, client: usize, by_run: &[Vec<Duration>], limit: Duration) -> Figure {
    let mut pauses: Vec<Duration> = by_run.iter().map(|run| run[client]).collect();
    let p50 = median(&mut pauses);
    let (runs, in_time) = (pauses.len(), pauses.iter().filter(|pause| **pause < limit).count());
    let [p50, second, longest] = [p50, pauses[runs.saturating_sub(2)], pauses[runs - 1]].map(ms);
    let measured = format!(
        "{in_time} of {runs} in time: median {p50:.0} ms, second longest {second:.0} ms, longest {longest:.0} ms"
    );
    let figure = Figure::new(format!("{fault}, {}", CLIENTS[client]), measured);
    if client > 0 {
        return figure;
    }
    figure.with_target(format!("49 of 50 < {} s", limit.as_secs_f64()), in_time * 50 >= 49 * runs)
}
