//! `goosefs fs free`

use super::many;
use crate::cmd::place::{self, Place};
use crate::cmd::{CommandResult, Context};
use client::Free;
use futures::stream::{self, StreamExt};

#[derive(clap::Args, Debug)]
#[command(after_help = "Example:\n  goosefs fs free /data/old\n\nUnpersisted files stay in the cache.")]
pub struct Args {
    #[arg(value_name = "PATH", help = place::HELP)]
    path: Place,
    /// Also free pinned files
    #[arg(short = 'f', long)]
    force: bool,
}

pub async fn run(args: &Args, context: &Context) -> CommandResult {
    let matches = place::expand(std::slice::from_ref(&args.path), context).await?;
    let outcomes = stream::iter(&matches)
        .then(async |it| (it.path.clone(), it.fs.free(&it.path, Free { recursive: true, forced: args.force }).await));
    many::report(outcomes, |path| format!("{path} was successfully freed from GooseFS space.")).await
}
