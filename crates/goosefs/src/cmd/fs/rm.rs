//! `goosefs fs rm`

use super::{many, tree_progress};
use crate::cmd::{CommandResult, Context, PathArg, place};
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
    pub(super) paths: Vec<PathArg>,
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
    let fs = context.connect_at(&args.paths.iter().collect::<Vec<_>>()).await?;
    let unchecked = args.unchecked || context.settings.switch(UNCHECKED);
    let options = Remove { recursive: args.recursive, goosefs_only: args.goosefs_only, unchecked };
    let paths: Vec<GfsPath> = args.paths.iter().map(|path| path.path.clone()).collect();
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
