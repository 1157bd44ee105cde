//! `goosefs job`

mod list;
mod show;
pub(super) mod submit;

pub(super) use list::report;

use super::place::{self, Operands, Place};
use super::{CommandResult, Context};
use client::jobs::{JobKind, JobState, NewJob};
use serde_json::json;
use std::process::ExitCode;
use submit::{FollowOptions, Options};

#[derive(clap::Subcommand, Debug)]
pub enum Command {
    /// List queued, running and recent jobs
    #[command(after_help = "Example:\n  goosefs job ls")]
    Ls(Format),
    /// Show a job's progress and failed files
    #[command(after_help = "Example:\n  goosefs job stat 12")]
    Stat(JobArgs),
    /// Wait for a job; exit with 1 unless it completes
    #[command(after_help = "Example:\n  goosefs job wait 12")]
    Wait(JobArgs),
    /// Stop a job without undoing its work
    #[command(after_help = "Example:\n  goosefs job cancel 12")]
    Cancel(JobArgs),
    /// Run a failed or canceled job again
    #[command(after_help = "Example:\n  goosefs job retry 12")]
    Retry {
        id: u64,
        #[command(flatten)]
        follow_options: FollowOptions,
    },
    /// Show the master that schedules jobs
    #[command(after_help = "Example:\n  goosefs job leader")]
    Leader(Format),
    /// Start a job that uploads unpersisted files to the under store
    #[command(after_help = "Example:\n  goosefs job persist /data/results")]
    Persist(TreeArgs),
    /// Start a job that evicts persisted files from the cache
    #[command(after_help = "Example:\n  goosefs job free /data/2025")]
    Free {
        #[command(flatten)]
        tree: TreeArgs,
        /// Also evict pinned files
        #[arg(short, long)]
        force: bool,
    },
}

#[derive(clap::Args, Debug)]
pub struct Format {
    /// Print one JSON document
    #[arg(long)]
    json: bool,
}

#[derive(clap::Args, Debug)]
pub struct JobArgs {
    id: u64,
    #[command(flatten)]
    format: Format,
}

#[derive(clap::Args, Debug)]
pub struct TreeArgs {
    #[arg(required = true, value_name = "PATH", value_parser = place::explicit)]
    paths: Vec<Place>,
    #[command(flatten)]
    options: Options,
}

impl Command {
    pub async fn run(self, context: &Context) -> CommandResult {
        match self {
            Command::Ls(format) => list::run(&context.connect().await?, format.json).await?,
            Command::Stat(args) => show::print(&context.connect().await?.job(args.id).await?, args.format.json)?,
            Command::Cancel(args) => cancel(&args, context).await?,
            Command::Leader(format) => {
                let leader = context.connect().await?.master_info().await?.rpc_address;
                println!("{}", if format.json { json!({ "leader": leader }).to_string() } else { leader });
            }
            Command::Wait(args) => {
                let fs = context.connect().await?;
                return submit::wait(&fs, fs.job(args.id).await?, args.format.json).await;
            }
            Command::Retry { id, follow_options } => {
                let fs = context.connect().await?;
                return follow_options.follow(&fs, fs.retry_job(id).await?).await;
            }
            Command::Persist(tree) => return tree.submit(JobKind::Persist, false, context).await,
            Command::Free { tree, force } => return tree.submit(JobKind::Free, force, context).await,
        }
        Ok(ExitCode::SUCCESS)
    }
}

impl TreeArgs {
    async fn submit(self, kind: JobKind, force: bool, context: &Context) -> CommandResult {
        let Operands { fs, paths, .. } = super::fs::operands::existing(&self.paths, context).await?;
        let paths = paths.iter().map(|path| path.path.to_string()).collect();
        self.options.submit(&fs, NewJob { kind: kind.into(), paths, force, ..NewJob::default() }).await
    }
}

async fn cancel(args: &JobArgs, context: &Context) -> anyhow::Result<()> {
    let job = context.connect().await?.cancel_job(args.id).await?;
    match job.state() {
        _ if args.format.json => show::print(&job, true)?,
        JobState::Canceled => println!("Canceled job {}", job.id),
        state => println!("Job {} had already finished as {}", job.id, show::state_name(state)),
    }
    Ok(())
}
