//! `goosefs table load` and `goosefs table free`

use super::print;
use super::selector::{Name, Partitions};
use crate::cmd::CommandResult;
use crate::cmd::job::submit::{FollowOptions, Options};
use crate::settings::value;
use client::FileSystem;
use client::jobs::{JobKind, NewJob};
use proto::admin::{DescribeTableRequest, FollowTableRequest, TableSelector};
use std::process::ExitCode;

/// The options that a rule does not keep.
const SINGLE_LOAD_OPTIONS: [&str; 6] = ["dryrun", "ignore_cap", "active_jobs", "batch_size", "expire_time", "json"];

#[derive(clap::Args, Debug)]
pub struct LoadArgs {
    #[command(flatten)]
    name: Name,
    #[command(flatten)]
    partitions: Partitions,
    /// Keep loading new partitions and snapshots, until `table unfollow`
    #[arg(long, conflicts_with_all = SINGLE_LOAD_OPTIONS)]
    follow: bool,
    /// Pin the followed partitions while they are selected
    #[arg(long, requires = "follow")]
    pin: bool,
    /// Time between the checks of a followed table
    #[arg(long, value_name = "TIME", default_value = "1min", value_parser = parse_interval_ms, requires = "follow")]
    interval: u64,
    /// Number of workers that cache each block
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    replication: u32,
    /// Load even if the data exceeds the cache capacity
    #[arg(long = "ignoreCap", alias = "ignore-cap")]
    ignore_cap: bool,
    /// Accepted for compatibility; every load uses all workers
    #[arg(short = 'g', long = "greedy")]
    _greedy: bool,
    #[command(flatten)]
    options: Options,
}

#[derive(clap::Args, Debug)]
pub struct FreeArgs {
    #[command(flatten)]
    name: Name,
    #[command(flatten)]
    partitions: Partitions,
    #[command(flatten)]
    options: FollowOptions,
}

pub async fn load(args: LoadArgs, fs: &FileSystem) -> CommandResult {
    let selector = args.name.select(args.partitions);
    warn_of_layout(fs, &selector).await?;
    let kind = JobKind::Load.into();
    let job = NewJob { kind, replicas: Some(args.replication), force: args.ignore_cap, ..NewJob::default() };
    let job = args.options.apply(job);
    if !args.follow {
        return submit(fs, selector, job, &args.options.follow_options).await;
    }
    let request = FollowTableRequest {
        operation: None,
        selector: Some(selector),
        replicas: args.replication,
        pin: args.pin,
        interval_ms: args.interval,
        priority: job.priority,
        bytes_per_second: job.bytes_per_second,
    };
    fs.follow_table(request).await?;
    print("The table is followed; `goosefs table ls` shows its state\n")
}

pub async fn free(args: FreeArgs, fs: &FileSystem) -> CommandResult {
    let job = NewJob { kind: JobKind::Free.into(), ..NewJob::default() };
    submit(fs, args.name.select(args.partitions), job, &args.options).await
}

/// Warns if a load includes obsolete files. Only a Hive metastore has such tables.
async fn warn_of_layout(fs: &FileSystem, selector: &TableSelector) -> anyhow::Result<()> {
    let Some(name) = &selector.database else { return Ok(()) };
    if fs.databases().await?.databases.iter().any(|database| database.name == *name && database.kind == "hive") {
        let selector = Some(TableSelector { latest: Some(1), ..selector.clone() });
        // The load itself reports a table that cannot be resolved.
        let described = fs.describe_table(DescribeTableRequest { selector, measure: false }).await.unwrap_or_default();
        if let Some(table) = described.table.filter(|table| !table.problem.is_empty()) {
            eprintln!("goosefs: warning: {}", table.problem);
        }
    }
    Ok(())
}

async fn submit(fs: &FileSystem, selector: TableSelector, job: NewJob, options: &FollowOptions) -> CommandResult {
    let ids = fs.submit_table_jobs(selector, job).await?;
    if ids.is_empty() {
        eprintln!("goosefs: no file of the table needs a job");
    }
    let mut exit_code = ExitCode::SUCCESS;
    for id in ids {
        if options.follow(fs, fs.job(id).await?).await? != ExitCode::SUCCESS {
            exit_code = ExitCode::FAILURE;
        }
    }
    Ok(exit_code)
}

fn parse_interval_ms(text: &str) -> Result<u64, &'static str> {
    let interval = value::duration(text).flatten();
    interval.and_then(|interval| interval.as_millis().try_into().ok()).ok_or("expected a duration such as 5min")
}
