//! `goosefs fs pin` and `unpin`

use super::many;
use crate::cmd::place::{self, Place};
use crate::cmd::{CommandResult, Context};
use futures::stream::{self, StreamExt};
use std::process::ExitCode;

#[derive(clap::Args, Debug)]
#[command(after_help = "Blocks of a pinned file, or of any file below a pinned directory, are never evicted once \
                        cached. Part of each cache directory (goosefs.worker.read.cache.min.ratio) is reserved for other blocks. Pinning does not load data; use `goosefs fs load`.\n\n\
                        Examples:\n  goosefs fs pin /lake/tables/hot\n  goosefs fs pin")]
pub struct Args {
    /// Files and directories to pin, which may be on a mount; omit to list the pinned paths
    #[arg(value_name = "PATH")]
    paths: Vec<Place>,
}

#[derive(clap::Args, Debug)]
#[command(after_help = "Example:\n  goosefs fs unpin /lake/tables/hot")]
pub struct UnpinArgs {
    #[arg(required = true, value_name = "PATH", help = place::HELP)]
    paths: Vec<Place>,
}

pub async fn run(args: &Args, context: &Context) -> CommandResult {
    if !args.paths.is_empty() {
        return set_pinned(&args.paths, true, context).await;
    }
    context.connect().await?.pins().await?.iter().for_each(|path| println!("{path}"));
    Ok(ExitCode::SUCCESS)
}

pub async fn run_unpin(args: &UnpinArgs, context: &Context) -> CommandResult {
    set_pinned(&args.paths, false, context).await
}

async fn set_pinned(paths: &[Place], pinned: bool, context: &Context) -> CommandResult {
    let matches = place::expand(paths, context).await?;
    let action = if pinned { "pinned" } else { "unpinned" };
    let outcomes = stream::iter(&matches).then(async |it| (it.path.clone(), it.fs.pin(&it.path, pinned).await));
    many::report(outcomes, |path| format!("File '{path}' was successfully {action}.")).await
}
