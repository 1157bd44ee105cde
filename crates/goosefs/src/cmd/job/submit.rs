//! The options of commands that start a job, and their progress display.

use super::show;
use crate::cmd::CommandResult;
use crate::progress;
use crate::settings::value;
use anyhow::Context as _;
use client::FileSystem;
use client::jobs::{JobState, JobStatus, NewJob};
use indicatif::ProgressFinish;
use std::process::ExitCode;

/// The most files that a master keeps in progress for one job.
const BATCH_SIZE_MAX: i64 = 4096;

#[derive(clap::Args, Debug)]
pub struct Options {
    /// Only count the files and bytes; for a load, also check that they fit
    #[arg(long, alias = "dry-run")]
    dryrun: bool,
    /// From -100 to 100; higher runs first
    #[arg(long, value_name = "N", default_value_t = 0, allow_negative_numbers = true)]
    priority: i32,
    /// Bytes per second for the whole job, such as 200MB
    #[arg(long, value_name = "SIZE", value_parser = parse_rate)]
    bandwidth: Option<u64>,
    /// Maximum number of tasks that run at once, over all workers
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    active_jobs: Option<u32>,
    /// Maximum number of files in progress, up to 4096 [default: 1024 for a load, otherwise 64; at least 4 per worker]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=BATCH_SIZE_MAX))]
    batch_size: Option<u32>,
    /// Fail the job if it has not finished after this time, such as 30min; -1 for no limit
    #[arg(long, value_name = "TIME", default_value = "24h", allow_negative_numbers = true, value_parser = parse_lifetime)]
    expire_time: LifetimeMs,
    #[command(flatten)]
    pub follow_options: FollowOptions,
}

#[derive(clap::Args, Debug)]
pub struct FollowOptions {
    /// Print the job's id and return without waiting
    #[arg(long = "async")]
    detach: bool,
    /// Print one JSON document
    #[arg(long)]
    json: bool,
}

#[derive(Clone, Copy, Debug)]
struct LifetimeMs(Option<u64>);

fn parse_rate(text: &str) -> Result<u64, &'static str> {
    let rate = value::bytes(text.strip_suffix("/s").unwrap_or(text));
    rate.filter(|rate| *rate > 0).ok_or("expected a positive size such as 200MB")
}

fn parse_lifetime(text: &str) -> Result<LifetimeMs, &'static str> {
    let lifetime = value::duration(text)
        .filter(|lifetime| lifetime.is_none_or(|time| !time.is_zero()))
        .ok_or("expected a positive duration such as 30min, or -1")?;
    Ok(LifetimeMs(lifetime.and_then(|lifetime| lifetime.as_millis().try_into().ok())))
}

impl Options {
    pub async fn submit(&self, fs: &FileSystem, job: NewJob) -> CommandResult {
        self.follow_options.follow(fs, fs.submit_job(self.apply(job)).await?).await
    }

    pub fn apply(&self, job: NewJob) -> NewJob {
        NewJob {
            priority: self.priority,
            bytes_per_second: self.bandwidth,
            tasks_max: self.active_jobs,
            files_max: self.batch_size,
            lifetime_ms: self.expire_time.0,
            dry_run: self.dryrun,
            ..job
        }
    }
}

impl FollowOptions {
    pub async fn follow(&self, fs: &FileSystem, job: JobStatus) -> CommandResult {
        if !self.json && (self.detach || !job.dry_run) {
            println!(
                "Submitted job {0}; it runs until it ends or `{1} job cancel {0}` stops it",
                job.id,
                crate::cmd::place::program()
            );
        }
        if !self.detach {
            return wait(fs, job, self.json).await;
        }
        if self.json {
            show::print(&job, true)?;
        }
        Ok(ExitCode::SUCCESS)
    }
}

/// Shows a job's progress until it ends, and then its result.
pub async fn wait(fs: &FileSystem, mut job: JobStatus, json: bool) -> CommandResult {
    let counter = progress::counter("scan").with_finish(ProgressFinish::AndClear);
    while job.scanning {
        counter.set_message(show::activity(&job));
        counter.set_position(job.total.unwrap_or_default().files);
        job = poll(fs, job.id).await?;
    }
    drop(counter);
    if !show::is_finished(&job) && show::fits(&job) == Some(false) {
        eprintln!("goosefs: {}", show::capacity(&job));
    }
    let bar = progress::bytes(job.total.unwrap_or_default().bytes, "").with_finish(ProgressFinish::AndClear);
    bar.set_position(job.processed_bytes);
    bar.reset_eta();
    while !show::is_finished(&job) {
        bar.set_message(show::activity(&job));
        bar.set_position(job.processed_bytes);
        job = poll(fs, job.id).await?;
    }
    drop(bar);
    if json {
        show::print(&job, true)?
    } else {
        show::print_result(&job)
    }
    Ok(if job.state() == JobState::Completed { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

async fn poll(fs: &FileSystem, id: u64) -> anyhow::Result<JobStatus> {
    fs.poll_job(id).await.with_context(|| {
        format!("the job was not canceled (follow it with `{} job wait {id}`)", crate::cmd::place::program())
    })
}
