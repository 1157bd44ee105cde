//! `goosefs fs touch`

use super::many;
use super::operands;
use crate::cmd::place::{self, Operands, Place};
use crate::cmd::{CommandResult, Context};
use crate::settings::roles;
use client::WriteOptions;
use futures::stream;
use types::{GfsPath, Mode};

#[derive(clap::Args, Debug)]
#[command(after_help = "Example:\n  goosefs fs touch /data/_SUCCESS")]
pub struct Args {
    #[arg(required = true, value_name = "PATH", value_parser = place::explicit)]
    paths: Vec<Place>,
}

pub async fn run(args: &Args, context: &Context) -> CommandResult {
    let Operands { context, fs, paths } = operands::to_create(&args.paths, context).await?;
    if let Some(directory) = paths.iter().find(|path| path.trailing_slash && !path.path.is_root()) {
        anyhow::bail!("{}/ names a directory; create it with `goosefs fs mkdir`", directory.path);
    }
    let mode = Mode::new(0o666 & !roles::umask(&context.settings)?);
    let options = WriteOptions { mode, ..WriteOptions::default() };
    let paths: Vec<GfsPath> = paths.into_iter().map(|path| path.path).collect();
    many::report(fs.create_empty(stream::iter(paths), options), |path| format!("{path} has been created")).await
}
