//! `goosefs fsadmin report`: one file per report.

mod cache;
mod capacity;
mod metadata;
mod metrics;
mod namespace_stats;
mod savings;
mod servers;
mod setting_differences;
mod stores;
mod summary;
mod zones;

use crate::cmd::{CommandResult, Context};
use clap::ValueEnum;
use client::{CacheReport, FileSystem, WorkerStatus};
use futures::stream::{self, StreamExt};
use proto::admin::ListServersResponse;
use std::process::ExitCode;
use std::time::Duration;

const CONCURRENT_WORKERS: usize = 32;

#[derive(clap::Args, Debug)]
#[command(
    after_help = "Examples:\n  goosefs fsadmin report\n  goosefs fsadmin report servers\n  goosefs fsadmin report capacity -live\n  goosefs fsadmin report metrics --json\n  goosefs fsadmin report metadata\n  goosefs fsadmin report cache\n  goosefs fsadmin report savings --period 7d"
)]
pub struct Args {
    /// Report to show
    #[arg(value_enum, default_value = "summary")]
    report: Report,
    /// Only live workers (capacity)
    #[arg(long, conflicts_with = "lost")]
    live: bool,
    /// Only lost workers (capacity)
    #[arg(long)]
    lost: bool,
    /// Period that ends now, such as 30min, 12h or 30d (savings, zones) [default: 1d]
    #[arg(long, value_name = "DURATION", value_parser = savings::parse_period)]
    period: Option<Duration>,
    /// Print one JSON document
    #[arg(long)]
    json: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum, Debug)]
enum Report {
    /// Master status, versions, gateways, worker counts, total capacity and the doctor's verdict
    Summary,
    /// Each master, worker and gateway with its state and version, and the settings that differ between them
    Servers,
    /// Each worker's capacity, recent usage, cache hits, evictions by cause and under-store traffic saved
    Capacity,
    /// All master metrics
    Metrics,
    /// Mounted under stores
    Ufs,
    /// Namespace, metadata cache and metastore statistics
    Metadata,
    /// Cache hit ratios, with estimates for other eviction policies and capacities
    Cache,
    /// Jobs by state, and each worker's tasks
    Jobservice,
    /// Bytes served from the cache, under-store traffic and estimated money saved, by namespace
    Savings,
    /// Each zone's workers and capacity, and the bytes that crossed zones
    Zones,
}

pub async fn run(args: &Args, context: &Context) -> CommandResult {
    if (args.live || args.lost) && args.report != Report::Capacity {
        anyhow::bail!("--live and --lost apply only to `report capacity`");
    }
    if args.period.is_some() && !matches!(args.report, Report::Savings | Report::Zones) {
        anyhow::bail!("--period applies only to `report savings` and `report zones`");
    }
    let fs = context.connect().await?;
    match args.report {
        Report::Summary => summary::run(&fs, args.json).await?,
        Report::Servers => servers::run(&fs, args.json).await?,
        Report::Capacity => capacity::run(&fs, args).await?,
        Report::Metrics => metrics::run(&fs, args.json).await?,
        Report::Ufs => stores::run(&fs, args.json).await?,
        Report::Metadata => metadata::run(&fs, args.json).await?,
        Report::Cache => cache::run(&fs, args.json).await?,
        Report::Savings => savings::run(&fs, args).await?,
        Report::Zones => zones::run(&fs, args).await?,
        Report::Jobservice => crate::cmd::job::report(&fs, args.json).await?,
    }
    Ok(ExitCode::SUCCESS)
}

/// Returns the cache reports of the live workers. Prints an error for each worker that cannot be queried.
async fn fetch_cache_reports(fs: &FileSystem) -> client::Result<Vec<(WorkerStatus, CacheReport)>> {
    // `cache_reports` would wait for a worker to register if the last one has just been lost.
    let live = fs.worker_report().await?.into_iter().filter(|worker| worker.alive);
    let fetch = |worker: WorkerStatus| async move {
        let report = fs.cache_report(&worker).await.inspect_err(|error| eprintln!("{error}")).ok()?;
        Some((worker, report))
    };
    Ok(stream::iter(live).map(fetch).buffered(CONCURRENT_WORKERS).filter_map(std::future::ready).collect().await)
}

/// Returns `None` if the leader is of an earlier release.
async fn fetch_servers(fs: &FileSystem) -> client::Result<Option<ListServersResponse>> {
    match fs.list_servers(false).await {
        Err(error) if error.kind() == types::ErrorKind::Unimplemented => Ok(None),
        response => response.map(Some),
    }
}
