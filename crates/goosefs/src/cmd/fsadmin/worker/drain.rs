//! `goosefs fsadmin worker drain`

use super::ls;
use crate::cmd::{CommandResult, Context};
use anyhow::bail;
use client::{FileSystem, WorkerDetails, WorkerPhase};
use std::process::ExitCode;
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The shortest interval between two progress lines.
const REPORT_INTERVAL: Duration = Duration::from_secs(5);

#[derive(clap::Args, Debug)]
#[command(
    after_help = "The worker gets no new blocks and keeps serving. Its pending uploads finish, and blocks that exist only on it are copied to other workers. The drain continues if this command is interrupted, and lasts across restarts until `worker activate`.\n\nExamples:\n  goosefs fsadmin worker drain --wait worker3\n  goosefs fsadmin worker drain --wait --hand-over worker3:9203"
)]
pub struct Args {
    /// HOST:PORT, or HOST for all its workers
    worker: String,
    /// Also copy its cached blocks to the workers that take over, so that reads stay warm
    #[arg(long)]
    hand_over: bool,
    /// Show progress, and return when it is safe to stop the worker
    #[arg(long)]
    wait: bool,
    /// Print one JSON document
    #[arg(long)]
    json: bool,
}

pub async fn run(args: &Args, context: &Context) -> CommandResult {
    let fs = context.connect().await?;
    let mut workers = fs.drain_worker(&args.worker, args.hand_over).await?;
    if args.wait {
        workers = wait(&fs, &args.worker).await?;
    }
    ls::print(&workers, args.json);
    Ok(ExitCode::SUCCESS)
}

async fn wait(fs: &FileSystem, name: &str) -> anyhow::Result<Vec<WorkerDetails>> {
    let (mut last_report, mut reported_at) = (String::new(), None::<Instant>);
    loop {
        let workers = fs.list_workers(name).await?;
        let mut report = String::new();
        for worker in workers.iter().filter(|worker| worker.phase() != WorkerPhase::Drained) {
            let address = ls::address(worker);
            if !worker.drain_requested {
                bail!("{address} was activated before its drain had finished");
            }
            if worker.phase() == WorkerPhase::Lost {
                bail!(
                    "{address} is lost, so its drain cannot finish; start it to continue, or run goosefs fsadmin worker forget"
                );
            }
            report.push_str(&format!("{address}: {}\n", ls::describe(worker)));
        }
        if report.is_empty() {
            return Ok(workers);
        }
        let has_progress = workers.iter().any(|worker| worker.progress.is_some());
        if has_progress && report != last_report && reported_at.is_none_or(|at| at.elapsed() >= REPORT_INTERVAL) {
            eprint!("{report}");
            (last_report, reported_at) = (report, Some(Instant::now()));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
