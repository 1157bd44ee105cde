//! `goosefs fs touch`

use super::many;
use crate::cmd::{CommandResult, Context, PathArg, place};
use crate::settings::roles;
use client::WriteOptions;
use futures::stream;
use types::{GfsPath, Mode};

#[derive(clap::Args, Debug)]
#[command(after_help = "Example:\n  goosefs fs touch /data/_SUCCESS")]
pub struct Args {
    #[arg(required = true, value_name = "PATH", value_parser = place::explicit)]
    pub(super) paths: Vec<PathArg>,
}

pub async fn run(args: &Args, context: &Context) -> CommandResult {
    if let Some(directory) = args.paths.iter().find(|path| path.trailing_slash && !path.path.is_root()) {
        anyhow::bail!("{}/ names a directory; create it with `goosefs fs mkdir`", directory.path);
    }
    let mode = Mode::new(0o666 & !roles::umask(&context.settings)?);
    let fs = context.connect_at(&args.paths.iter().collect::<Vec<_>>()).await?;
    let options = WriteOptions { mode, ..WriteOptions::default() };
    let paths: Vec<GfsPath> = args.paths.iter().map(|path| path.path.clone()).collect();
    many::report(fs.create_empty(stream::iter(paths), options), |path| format!("{path} has been created")).await
}
