//! `goosefs fs mkdir`

use super::many;
use super::operands;
use crate::cmd::place::{self, Operands, Place};
use crate::cmd::{CommandResult, Context};
use crate::settings::roles;
use client::MakeDirectory;
use futures::stream;
use types::{GfsPath, Mode};

#[derive(clap::Args, Debug)]
#[command(after_help = "Example:\n  goosefs fs mkdir /data/a/b /data/c")]
pub struct Args {
    #[arg(required = true, value_name = "PATH", value_parser = place::explicit)]
    paths: Vec<Place>,
    /// Succeed if a directory already exists
    #[arg(short = 'p', long)]
    parents: bool,
}

pub async fn run(args: &Args, context: &Context) -> CommandResult {
    let Operands { context, fs, paths } = operands::to_create(&args.paths, context).await?;
    let mode = Mode::new(0o777 & !roles::umask(&context.settings)?);
    let options = MakeDirectory { recursive: true, allow_exists: args.parents, mode };
    let paths: Vec<GfsPath> = paths.into_iter().map(|path| path.path).collect();
    let outcomes = fs.make_directories(stream::iter(paths), options);
    many::report(outcomes, |path| format!("Successfully created directory {path}")).await
}
