//! `goosefs fsadmin worker activate`

use super::ls;
use crate::cmd::{CommandResult, Context};
use std::process::ExitCode;

#[derive(clap::Args, Debug)]
#[command(after_help = "Example:\n  goosefs fsadmin worker activate worker3")]
pub struct Args {
    /// HOST:PORT, or HOST for all its workers
    worker: String,
    /// Print one JSON document
    #[arg(long)]
    json: bool,
}

pub async fn run(args: &Args, context: &Context) -> CommandResult {
    ls::print(&context.connect().await?.activate_worker(&args.worker).await?, args.json);
    Ok(ExitCode::SUCCESS)
}
