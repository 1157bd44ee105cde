//! `goosefs fs mkdir`

use super::many;
use crate::cmd::{CommandResult, Context, PathArg, place};
use crate::settings::roles;
use client::MakeDirectory;
use futures::stream;
use types::{GfsPath, Mode};

#[derive(clap::Args, Debug)]
#[command(after_help = "Example:\n  goosefs fs mkdir /data/a/b /data/c")]
pub struct Args {
    #[arg(required = true, value_name = "PATH", value_parser = place::explicit)]
    pub(super) paths: Vec<PathArg>,
    /// Succeed if a directory already exists
    #[arg(short = 'p', long)]
    parents: bool,
}

pub async fn run(args: &Args, context: &Context) -> CommandResult {
    let mode = Mode::new(0o777 & !roles::umask(&context.settings)?);
    let fs = context.connect_at(&args.paths.iter().collect::<Vec<_>>()).await?;
    let options = MakeDirectory { recursive: true, allow_exists: args.parents, mode };
    let paths: Vec<GfsPath> = args.paths.iter().map(|path| path.path.clone()).collect();
    let outcomes = fs.make_directories(stream::iter(paths), options);
    many::report(outcomes, |path| format!("Successfully created directory {path}")).await
}
