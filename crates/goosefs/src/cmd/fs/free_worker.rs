//! `goosefs fs freeWorker`

use crate::cmd::which_worker::{address, find_by_name};
use crate::cmd::{CommandResult, Context};
use std::process::ExitCode;

#[derive(clap::Args, Debug)]
#[command(
    after_help = "Examples:\n  goosefs fs freeWorker worker3\n  goosefs fs freeWorker worker3:9203\n\nKeeps blocks that are pinned, being read, awaiting upload or written with MUST_CACHE.\nUnpersisted TRY_CACHE and NONE files are lost, as in any eviction; persist them first."
)]
pub struct Args {
    /// Worker host, or host:port if the host runs several workers
    #[arg(value_name = "WORKER")]
    worker: String,
}

pub async fn run(args: &Args, context: &Context) -> CommandResult {
    let fs = context.connect().await?;
    let mut workers = fs.worker_report().await?;
    workers.retain(|worker| worker.alive);
    let worker = find_by_name(&workers, &args.worker)?;
    fs.free_worker(worker).await?;
    println!("Worker {} was successfully freed.", address(worker));
    Ok(ExitCode::SUCCESS)
}
