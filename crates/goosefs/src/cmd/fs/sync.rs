//! `goosefs fs startSync`, `stopSync` and `getSyncPathList`

use crate::cmd::place::{self, Operand, Place};
use crate::cmd::{CommandResult, Context};
use crate::output;
use client::{FileSystem, SyncPoint};
use serde_json::json;
use std::process::ExitCode;
use types::GfsPath;

#[derive(clap::Args, Debug)]
#[command(
    after_help = "The master lists the directory's objects every goosefs.master.ufs.active.sync.interval, and follows \
                        event notifications in between. Run the command again to change its options.\n\n\
                        Example:\n  goosefs fs startSync --prefetch /lake/events"
)]
pub struct StartArgs {
    #[arg(value_name = "PATH")]
    pub(super) path: Place,
    /// Load new and overwritten files into the cache as they appear
    #[arg(long)]
    prefetch: bool,
}

#[derive(clap::Args, Debug)]
#[command(after_help = "Example:\n  goosefs fs stopSync /lake/events")]
pub struct StopArgs {
    #[arg(value_name = "PATH")]
    pub(super) path: Place,
}

#[derive(clap::Args, Debug)]
#[command(
    after_help = "The lag is the time since the last successful poll began.\n\nExample:\n  goosefs fs getSyncPathList"
)]
pub struct ListArgs {
    /// Print one JSON document per line
    #[arg(long)]
    json: bool,
}

pub async fn run_start(args: &StartArgs, fs: &FileSystem, path: &GfsPath) -> CommandResult {
    fs.start_sync(path, args.prefetch).await?;
    println!("Started automatic syncing of '{path}'. `{} fs getSyncPathList` shows its status.", place::program());
    Ok(ExitCode::SUCCESS)
}

pub async fn run_stop(args: &StopArgs, context: &Context) -> CommandResult {
    // The path is taken literally, because a sync point may outlive its directory.
    let Operand { fs, path } = args.path.connect(context).await?;
    fs.stop_sync(&path.path).await?;
    println!("Stopped automatic syncing of '{}'.", path.path);
    Ok(ExitCode::SUCCESS)
}

pub async fn run_list(args: &ListArgs, context: &Context) -> CommandResult {
    let points = context.connect().await?.sync_points().await?;
    if args.json {
        points.iter().for_each(|point| println!("{}", to_json(point)));
    } else if points.is_empty() {
        println!("There are no sync points; add one with `goosefs fs startSync`.");
    } else {
        print!("{}", table(&points));
    }
    Ok(ExitCode::SUCCESS)
}

pub fn table(points: &[SyncPoint]) -> String {
    let mut rows = vec![["path", "state", "lag", "changes", "prefetch", "lastError"].map(str::to_owned).to_vec()];
    rows.extend(points.iter().map(|point| {
        let lag = format!("{}s", point.lag_ms / 1000);
        vec![
            point.path.clone(),
            state(point).into(),
            lag,
            point.changes.to_string(),
            point.prefetch.to_string(),
            point.last_error.clone(),
        ]
    }));
    output::columns(&rows)
}

pub fn to_json(point: &SyncPoint) -> serde_json::Value {
    json!({
        "path": point.path,
        "state": state(point),
        "lagMs": point.lag_ms,
        "lastSyncTimeMs": point.synced_unix_ms,
        "polls": point.polls,
        "changes": point.changes,
        "prefetch": point.prefetch,
        "lastError": Some(&point.last_error).filter(|error| !error.is_empty()),
    })
}

fn state(point: &SyncPoint) -> &'static str {
    if !point.last_error.is_empty() {
        "FAILING"
    } else if point.overdue {
        "OVERDUE"
    } else if point.polls == 0 {
        "SYNCING"
    } else {
        "SYNCED"
    }
}
