//! `goosefs fs setReplication`

use crate::cmd::CommandResult;
use crate::cmd::place::Place;
use client::FileSystem;
use client::jobs::SetReplication;
use std::process::ExitCode;
use types::GfsPath;

#[derive(clap::Args, Debug)]
#[command(
    after_help = "Copies are added and removed in the background. Without --min and --max, prints the bounds.\n\n\
                        Examples:\n  goosefs fs setReplication -R --min 2 /data/hot\n  \
                        goosefs fs setReplication -R --min 0 --max -1 /data/hot"
)]
pub struct Args {
    #[arg(value_name = "PATH")]
    pub(super) path: Place,
    /// Minimum number of cached copies of each block
    #[arg(long, value_name = "N")]
    min: Option<u32>,
    /// Maximum number of cached copies; -1 for no limit
    #[arg(long, value_name = "N", allow_negative_numbers = true, value_parser = clap::value_parser!(i32).range(-1..))]
    max: Option<i32>,
    /// Apply to all present and future files below a directory
    #[arg(short = 'R', long)]
    recursive: bool,
}

pub async fn run(args: &Args, fs: &FileSystem, path: &GfsPath) -> CommandResult {
    let Args { min, max, recursive, .. } = *args;
    let change = SetReplication { operation: None, path: path.to_string(), min, max, recursive };
    let bounds = fs.set_replication(change).await?;
    println!("{path}: replicationMin {}, replicationMax {}", bounds.min, bounds.max.map_or(-1, i64::from));
    warn_if_unattainable(fs, bounds.min).await?;
    Ok(ExitCode::SUCCESS)
}

pub(super) async fn warn_if_unattainable(fs: &FileSystem, copies: u32) -> client::Result<()> {
    // The master's count of live workers includes those that have stopped and may return.
    let workers = match fs.workers().await {
        Err(client::Error::NoWorker { .. }) => 0,
        listed => listed?.len(),
    };
    if workers < copies as usize {
        eprintln!("goosefs: the replication ({copies}) is limited by the number of live workers ({workers})");
    }
    Ok(())
}
