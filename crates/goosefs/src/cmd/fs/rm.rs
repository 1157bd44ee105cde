//! `goosefs fs rm`

use super::{many, operands, tree_progress};
use crate::cmd::place::{self, Operands, Place};
use crate::cmd::{CommandResult, Context};
use crate::settings::Source;
use client::Remove;
use futures::{StreamExt, stream};
use types::GfsPath;

const UNCHECKED: &str = "goosefs.user.file.delete.unchecked";

#[derive(clap::Args, Debug)]
#[command(
    after_help = "Examples:\n  goosefs fs rm /data/f\n  goosefs fs rm -R /data/old\n  goosefs fs rm --goosefsOnly /data/f    the under store keeps its copy"
)]
pub struct Args {
    #[arg(required = true, value_name = "PATH", value_parser = place::explicit)]
    paths: Vec<Place>,
    /// Delete directories and their contents
    #[arg(short = 'R', long, short_alias = 'r')]
    recursive: bool,
    /// Also delete objects that other programs added to a directory after it was listed
    #[arg(short = 'U', long)]
    unchecked: bool,
    /// Remove from GooseFS only; the under store keeps its objects
    #[arg(long = "goosefsOnly", alias = "goosefs-only")]
    goosefs_only: bool,
}

pub async fn run(args: &Args, context: &Context) -> CommandResult {
    let Operands { fs, paths, .. } = operands::existing(&args.paths, context).await?;
    let unchecked = args.unchecked || context.settings.switch(UNCHECKED);
    let options = Remove { recursive: args.recursive, goosefs_only: args.goosefs_only, unchecked };
    let paths: Vec<GfsPath> = paths.into_iter().map(|path| path.path).collect();
    let is_default = !args.unchecked && matches!(context.settings.source(UNCHECKED), Source::Default);
    let outcomes = match is_default && args.recursive && !args.goosefs_only {
        true => fs.remove_many_as_listed(stream::iter(paths.clone())).boxed(),
        false => fs.remove_many(stream::iter(paths.clone()), options).boxed(),
    };
    // The progress line is cleared before each outcome is printed.
    let outcomes = stream::unfold(outcomes, async |mut outcomes| {
        Some((tree_progress::with_progress(&fs, &paths, outcomes.next()).await?, outcomes))
    });
    many::report(outcomes, |path| format!("{path} has been removed")).await
}
